//! The console's view of the Kafka API: decodes its calls from JSON, and encodes their replies.

use std::fmt;
use std::sync::Arc;

use quorate_access::users::{Credential, VerifiedLogin};
use quorate_admin::console::{self, Answering, DataView, PAGE_ITEMS, Refusal, ViewRequest};
use quorate_core::NodeId;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::browse::{BrowseError, Browser, GroupSummary, PartitionSummary};
use crate::service::Service;

/// How many consumer groups one call reads.
const GROUPS_MAX: usize = 200;

/// The topics and consumer groups in the console.
pub struct KafkaView {
    pub(crate) service: Arc<Service>,
    /// Whether a listener keeps strangers out by SASL or by its own certificates, also while authentication is off.
    pub(crate) has_guarded_listener: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ListCall {
    /// The first topic or group of a list.
    from: String,
    /// The topics whose offsets or sizes are wanted.
    topics: Vec<String>,
    /// The topic or group of the other calls.
    name: String,
    partition: i32,
    offset: i64,
}

impl DataView for KafkaView {
    fn name(&self) -> &'static str {
        "kafka"
    }

    /// Only a partition's leader knows its offsets, so the page asks all members for them.
    fn is_open_to_other_origins(&self, call: &str) -> bool {
        call == "offsets" || call == "sizes"
    }

    fn is_open_to_members(&self, call: &str) -> bool {
        call == "records"
    }

    fn answer(&self, request: ViewRequest) -> Answering<'_> {
        Box::pin(async move {
            let ListCall { from, topics, name, partition, offset } = console::parse(&request.body)?;
            // No new password ends the login of a certificate or a token.
            let login = request.user.map(|it| VerifiedLogin {
                revision: it.checked_at.unwrap_or(u64::MAX),
                user: it.user,
                credential: Credential::Cluster,
                groups: it.groups,
            });
            let browser = Browser::open(
                self.service.clone(),
                (request.caller, request.credential),
                login,
                request.certificate,
            )
            .await;
            let browser = browser.map_err(refusal)?;
            let answer = match request.call.as_str() {
                "topics" => topic_page(browser.topics(&from, PAGE_ITEMS + 1).await),
                "groups" => {
                    let listed = browser.groups(&from, GROUPS_MAX).await;
                    let (groups, next) = listed.map_err(refusal)?;
                    json!({ "items": Vec::from_iter(groups.iter().map(group)), "next": next })
                }
                "offsets" => {
                    let extents = browser.extents(topics).await.into_iter();
                    let extents =
                        extents.map(|it| json!([it.topic, it.partition, it.start, it.end]));
                    json!({ "items": Vec::from_iter(extents) })
                }
                "sizes" => browser.sizes(topics).await.map_err(refusal)?,
                "configs" => browser.configs(name).await.map_err(refusal)?,
                "members" => browser.members(name).await.map_err(refusal)?,
                "records"
                    if self.has_guarded_listener && !self.service.table.current().is_enabled() =>
                {
                    let why = "a Kafka listener demands a login, so records are shown only after `quorate auth enable`";
                    return Err(Refusal::Denied(why.into()));
                }
                "records" => browser.records(name, partition, offset).await.map_err(refusal)?,
                _ => return Err(Refusal::UnknownCall),
            };
            browser.confirm().await.map(|()| answer).map_err(refusal)
        })
    }
}

impl fmt::Debug for KafkaView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaView").finish_non_exhaustive()
    }
}

fn topic_page(topics: Vec<(String, Vec<PartitionSummary>)>) -> Value {
    let id = |node: &NodeId| node.0.to_string();
    let partition = |it: &PartitionSummary| {
        let replicas = Vec::from_iter(it.replicas.iter().map(id));
        json!({ "shard": it.shard.to_string(), "leader": it.leader.as_ref().map(id), "replicas": replicas })
    };
    let items = topics.iter().take(PAGE_ITEMS).map(|(name, partitions)| {
        json!({ "name": name, "partitions": Vec::from_iter(partitions.iter().map(partition)) })
    });
    json!({ "items": Vec::from_iter(items), "next": topics.get(PAGE_ITEMS).map(|(name, _)| name) })
}

fn group(GroupSummary { name, state, protocol, offsets }: &GroupSummary) -> Value {
    json!({ "name": name, "state": state, "protocol": protocol, "offsets": offsets.as_ref().ok(), "error": offsets.as_ref().err() })
}

fn refusal(error: BrowseError) -> Refusal {
    match error {
        BrowseError::Refused(_) => Refusal::Invalid(error.to_string()),
        BrowseError::NoLogin | BrowseError::Denied(_) => Refusal::Denied(error.to_string()),
        BrowseError::Unavailable(why) => Refusal::Unavailable(why),
    }
}
