//! Asks the members for all that the checks need. A question that fails becomes a finding, so silence means that all was checked.

use futures_util::future::join_all;
use quorate_client::proto::shards::{
    ArchiveResponse, Checkup, Feed, Finding, Opening, VersionRequest, VersionResponse,
};
use quorate_client::{Client, ClientError};
use quorate_server::hung_disk_in;

use crate::diagnosis::explain;
use crate::endpoints::Nodes;
use crate::error::CliError;
use crate::shard_health::ShardReport;
use crate::status::{client_at, failure};
use crate::survey::{SurveyedNode, main_cluster, survey};
use crate::topology::Topology;

/// The reason in the error of a node whose answer was discarded.
pub(super) const OTHER_CLUSTER: &str = "a node of another cluster answers there";

/// The answers of a cluster.
#[derive(Default)]
pub(super) struct Facts {
    pub(super) nodes: Vec<NodeFacts>,
    pub(super) topology: Topology,
    pub(super) shards: ShardReport,
    pub(super) archive: Option<ArchiveResponse>,
    pub(super) feeds: Vec<Feed>,
    /// The questions about the whole cluster that have failed.
    pub(super) failures: Vec<Finding>,
}

/// The answers of one node.
pub(super) struct NodeFacts {
    pub(super) seen: SurveyedNode,
    /// Is `Ok(None)` if the node is silent, an etcd, or older than 0.4.0.
    pub(super) version: Result<Option<VersionResponse>, ClientError>,
    pub(super) openings: Result<Vec<Opening>, ClientError>,
    /// The node's JSON for a bundle; empty if it gave none.
    pub(super) bundle_part: String,
}

impl Facts {
    /// Fails if the flags are wrong, or the cluster refuses the login.
    pub(super) async fn gather(nodes: &Nodes, is_for_bundle: bool) -> Result<Facts, CliError> {
        let (mut seen, mut facts) = (survey(nodes).await?, Facts::default());
        let cluster_of = |it: &SurveyedNode| Some(it.status.as_ref().ok()?.header?.cluster_id);
        let Some(cluster) = main_cluster(&Vec::from_iter(seen.iter().filter_map(cluster_of)))
        else {
            facts.failures = why_none_answers(nodes, seen).await?;
            return Ok(facts);
        };
        seen.iter_mut().for_each(|it| check_identity(it, cluster));
        if seen.iter().any(|it| it.member.is_some()) {
            // An endpoint that answers and has no member is a second address of a listed member.
            let listed = Vec::from_iter(
                seen.iter().filter(|it| it.member.is_some()).map(|it| it.endpoint.clone()),
            );
            seen.retain(|it| {
                it.member.is_some() || (it.status.is_err() && !listed.contains(&it.endpoint))
            });
        }
        let progress = |it: &&SurveyedNode| {
            it.status.as_ref().ok().map(|it| (it.leader != 0, it.raft_applied_index))
        };
        let best_informed = seen.iter().max_by_key(progress).and_then(|it| client_at(nodes, it));
        facts.nodes =
            join_all(seen.into_iter().map(|it| NodeFacts::gather(nodes, it, is_for_bundle))).await;
        if let Some(client) = best_informed {
            facts.ask_about_cluster(&client).await;
        }
        Ok(facts)
    }

    pub(super) fn has_leader(&self) -> bool {
        self.nodes.iter().any(|it| it.seen.status.as_ref().is_ok_and(|status| status.leader != 0))
    }

    async fn ask_about_cluster(&mut self, client: &Client) {
        self.topology = Topology(self.note("zones", client.topology().await).unwrap_or_default());
        self.shards = self.note("shards", ShardReport::of(client).await).unwrap_or_default();
        self.archive = self.note("backups", client.archive().await);
        // The list of feeds would wait for a leader.
        if self.has_leader() && self.shards.outages().is_empty() {
            self.feeds = self.note("feeds", client.feeds(None).await).unwrap_or_default();
        }
    }

    fn note<T>(&mut self, subject: &str, answer: Result<T, ClientError>) -> Option<T> {
        answer.inspect_err(|error| self.failures.push(not_checked(subject, error))).ok()
    }
}

impl NodeFacts {
    pub(super) fn unasked(seen: SurveyedNode) -> NodeFacts {
        NodeFacts { seen, version: Ok(None), openings: Ok(Vec::new()), bundle_part: String::new() }
    }

    async fn gather(nodes: &Nodes, seen: SurveyedNode, is_for_bundle: bool) -> NodeFacts {
        let mut facts = NodeFacts::unasked(seen);
        let Some(client) = client_at(nodes, &facts.seen) else { return facts };
        facts.version =
            client.version_with(VersionRequest { wants_checkup: true, ..Default::default() }).await;
        if facts.checkup().is_none() {
            return facts;
        }
        facts.openings = client.openings().await;
        // The metrics wait for all event loops. In a call of their own, a loop that hangs does not hide the findings.
        let request = VersionRequest { wants_bundle_part: true, ..Default::default() };
        if is_for_bundle {
            facts.bundle_part = match client.version_with(request).await {
                Ok(Some(answer)) => answer.bundle_part,
                _ => r#"{"missing":"the member has not sent its metrics and events"}"#.into(),
            };
        }
        facts
    }

    pub(super) fn id(&self) -> Option<u64> {
        self.seen.member.as_ref().map(|it| it.id)
    }

    /// The member's name, or else its id, or else the endpoint.
    pub(super) fn name(&self) -> String {
        match &self.seen.member {
            Some(member) if member.name.is_empty() => format!("{:x}", member.id),
            Some(member) => member.name.clone(),
            None => self.seen.endpoint.clone(),
        }
    }

    pub(super) fn known_version(&self) -> Option<&VersionResponse> {
        self.version.as_ref().ok()?.as_ref()
    }

    pub(super) fn checkup(&self) -> Option<&Checkup> {
        self.known_version()?.checkup.as_ref()
    }

    /// The node's build in words, if the node has answered.
    pub(super) fn build(&self) -> Option<String> {
        self.seen.status.as_ref().ok()?;
        Some(match self.version.as_ref().ok()? {
            Some(it) => format!("{} ({}, level {})", it.number, it.commit, it.feature_level_known),
            None => "a version before 0.4.0".into(),
        })
    }
}

/// Tells nodes that hang from those that are down. Fails if the cluster refuses the login.
async fn why_none_answers(
    nodes: &Nodes,
    mut seen: Vec<SurveyedNode>,
) -> Result<Vec<Finding>, CliError> {
    let mut findings = Vec::new();
    seen.retain(|node| {
        let hung = node.status.as_ref().err().and_then(|it| hung_disk_in(&it.to_string()));
        hung.map(|it| findings.push(it.on(&node.endpoint))).is_none()
    });
    if !findings.is_empty() && (seen.is_empty() || !nodes.are_named) {
        return Ok(findings);
    }
    let is_silent = seen.iter().any(|it| {
        matches!(&it.status, Err(ClientError::Uncertain { message, .. }) if message.starts_with("no answer within"))
    });
    let error = failure(seen);
    if matches!(error, ClientError::Refused { .. }) {
        return Err(error.into());
    }
    findings.push(if is_silent {
        let fix = "the process there hangs or is stopped; check its disk, its machine and its log, and restart it";
        let details = match &error {
            ClientError::AllFailed(all) => all.iter().map(cause).collect(),
            one => vec![cause(one)],
        };
        Finding { details, ..Finding::error("no-answer", "an endpoint takes connections, but none answers", fix) }
    } else {
        let fix = "start the members, or name others with --endpoints";
        let details = explain(error, nodes).await.to_string();
        Finding::error("no-answer", "no endpoint answers", fix).with_details(&details)
    });
    Ok(findings)
}

pub(super) fn not_checked(subject: &str, error: &ClientError) -> Finding {
    let fix = "solve the other problems, check the login, or try a longer --timeout";
    Finding::warning("not-checked", &format!("the {subject} could not be checked"), fix)
        .with_details(&cause(error))
}

/// The error in words. The command only reads, so the words do not warn that a request may have happened.
pub(super) fn cause(error: &ClientError) -> String {
    match error {
        ClientError::Uncertain { endpoint, message } => format!("{endpoint}: {message}"),
        _ => error.to_string(),
    }
}

/// Discards the answer of a wrong node. For example, all members may advertise `localhost`.
fn check_identity(seen: &mut SurveyedNode, cluster: u64) {
    let Some(header) = seen.status.as_ref().ok().and_then(|it| it.header) else { return };
    let reason = if header.cluster_id != cluster {
        OTHER_CLUSTER
    } else if seen.member.as_ref().is_some_and(|it| it.id != header.member_id) {
        "another member answers there"
    } else {
        return;
    };
    seen.status =
        Err(ClientError::Unreachable { endpoint: seen.endpoint.clone(), reason: reason.into() });
}
