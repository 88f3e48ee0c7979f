//! The console's views of the Redis API and the Kafka API: turns their calls from JSON, and their answers into it.

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use quorate_admin::console::{self, Answering, DataView, PAGE_ITEMS, Refusal, ViewRequest};
use quorate_api_kafka::browse::{self as kafka, Browser, GroupSummary, PartitionSummary};
use quorate_api_redis::browse::{self as redis, Browsed};
use quorate_core::NodeId;
use quorate_frontend::users::{Credential, Login};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::watch;

/// How much of a string in a Redis reply is sent. No key, field or member is longer.
const STRING_BYTES_MAX: usize = 32 << 10;
/// How many consumer groups one call reads.
const GROUPS_MAX: usize = 200;

pub(crate) struct RedisView {
    pub(crate) service: Arc<quorate_api_redis::Service>,
    /// Changes when the Redis ports open. Before that, a password of the configuration may not be in force.
    pub(crate) opened: watch::Receiver<()>,
}

pub(crate) struct KafkaView(pub(crate) Arc<quorate_api_kafka::Service>);

/// Redis has passwords of its own, so the console's token is no login here. The words of the commands are in base64.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RedisRequest {
    login: Option<(String, String)>,
    commands: Vec<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct KafkaRequest {
    /// The first topic or group of a list.
    from: String,
    /// The topics whose offsets are wanted.
    topics: Vec<String>,
}

impl DataView for RedisView {
    fn name(&self) -> &'static str {
        "redis"
    }

    fn answer(&self, request: ViewRequest) -> Answering<'_> {
        Box::pin(async move {
            if request.call != "read" {
                return Err(Refusal::UnknownCall);
            }
            let RedisRequest { login, commands } = console::parse(&request.body)?;
            let commands = commands.into_iter().map(decode).collect::<Result<Vec<_>, _>>()?;
            let is_open = self.opened.clone().changed().await;
            is_open.map_err(|_| Refusal::Unavailable("the node is stopping".into()))?;
            match redis::browse(&self.service, request.caller, login, commands).await {
                Ok(replies) => Ok(json!({ "replies": reply(&Browsed::List(replies)) })),
                Err(redis::BrowseError::Login(text)) => Err(Refusal::Denied(text)),
                Err(error) => Err(Refusal::Invalid(error.to_string())),
            }
        })
    }
}

impl DataView for KafkaView {
    fn name(&self) -> &'static str {
        "kafka"
    }

    /// Only a partition's leader knows its offsets, so the page asks all members for them.
    fn is_open_to_other_origins(&self, call: &str) -> bool {
        call == "offsets"
    }

    fn answer(&self, request: ViewRequest) -> Answering<'_> {
        Box::pin(async move {
            let KafkaRequest { from, topics } = console::parse(&request.body)?;
            // A certificate logs no Kafka client in.
            let login = request.user.and_then(|it| {
                Some(Login {
                    revision: it.checked_at?,
                    user: it.user,
                    credential: Credential::Cluster,
                })
            });
            let browser = Browser::open(self.0.clone(), request.caller, login).await;
            let browser = browser.map_err(kafka_refusal)?;
            let answer = match request.call.as_str() {
                "topics" => topic_page(browser.topics(&from, PAGE_ITEMS + 1).await),
                "groups" => {
                    let listed = browser.groups(&from, GROUPS_MAX).await;
                    let (groups, next) = listed.map_err(kafka_refusal)?;
                    json!({ "items": Vec::from_iter(groups.iter().map(group)), "next": next })
                }
                "offsets" => {
                    let extents = browser.extents(topics).await.into_iter();
                    let extents =
                        extents.map(|it| json!([it.topic, it.partition, it.start, it.end]));
                    json!({ "items": Vec::from_iter(extents) })
                }
                _ => return Err(Refusal::UnknownCall),
            };
            browser.confirm().await.map(|()| answer).map_err(kafka_refusal)
        })
    }
}

impl fmt::Debug for RedisView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisView").finish_non_exhaustive()
    }
}

impl fmt::Debug for KafkaView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaView").finish_non_exhaustive()
    }
}

fn decode(words: Vec<String>) -> Result<Vec<Bytes>, Refusal> {
    let words = words.into_iter().map(|word| BASE64.decode(word).map(Bytes::from));
    let words: Result<_, _> = words.collect();
    words.map_err(|_| Refusal::Invalid("a word of a command is not in base64".into()))
}

fn reply(browsed: &Browsed) -> Value {
    match browsed {
        Browsed::Null => Value::Null,
        Browsed::Integer(number) => json!(number),
        Browsed::Text(bytes) => {
            let head = &bytes[..bytes.len().min(STRING_BYTES_MAX)];
            json!({ "base64": BASE64.encode(head), "length": bytes.len() })
        }
        Browsed::Error(text) => json!({ "error": text }),
        Browsed::List(replies) => replies.iter().map(reply).collect(),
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

fn group(GroupSummary { name, state, offsets }: &GroupSummary) -> Value {
    json!({ "name": name, "state": state, "offsets": offsets.as_ref().ok(), "error": offsets.as_ref().err() })
}

fn kafka_refusal(error: kafka::BrowseError) -> Refusal {
    match error {
        kafka::BrowseError::NoLogin => Refusal::Denied(error.to_string()),
        kafka::BrowseError::Unavailable(why) => Refusal::Unavailable(why),
    }
}
