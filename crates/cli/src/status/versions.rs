//! The version that each node runs. etcd's status cannot carry it: clients read etcd's version there.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use quorate_client::proto::shards::VersionResponse;
use serde_json::{Value, json};

use crate::endpoints::Nodes;
use crate::survey::SurveyedNode;

/// The answers by endpoint. A node that does not know the call has `None`, and a node that gave no answer has no entry.
#[derive(Debug, Default)]
pub(crate) struct Versions(pub(crate) BTreeMap<String, Option<VersionResponse>>);

impl Versions {
    /// Asks the nodes that have told their status.
    pub(crate) async fn of(nodes: &Nodes, seen: &[SurveyedNode]) -> Self {
        let answering = seen.iter().filter(|seen| seen.status.is_ok());
        let answers = join_all(answering.map(|seen| ask(nodes, seen.endpoint.clone()))).await;
        Versions(answers.into_iter().flatten().collect())
    }

    /// A node's cell of the table. `etcd_version` is the version in its status.
    pub(super) fn cell(&self, endpoint: &str, etcd_version: &str) -> String {
        match self.0.get(endpoint) {
            Some(Some(VersionResponse {
                number,
                commit,
                feature_level_known,
                has_lab,
                holds_level,
                ..
            })) => {
                let lab = if *has_lab { ", lab" } else { "" };
                let held = if *holds_level { ", upgrade held" } else { "" };
                format!("{number} ({commit}, level {feature_level_known}{lab}){held}")
            }
            Some(None) => format!("before 0.4.0, or etcd {etcd_version}"),
            None => "unknown".into(),
        }
    }

    /// The time at which the cluster holds time, if some node says so.
    pub(super) fn held_time_ms(&self) -> Option<u64> {
        self.0.values().flatten().find_map(|it| it.held_time_ms)
    }

    /// How many event loops a node runs, if it has told that.
    pub(super) fn event_loops(&self, endpoint: &str) -> Option<u32> {
        self.0.get(endpoint)?.as_ref().map(|it| it.event_loops).filter(|loops| *loops > 0)
    }

    /// Null unless the node has told its version.
    pub(super) fn as_json(&self, endpoint: &str) -> Value {
        let Some(Some(version)) = self.0.get(endpoint) else { return Value::Null };
        json!({
            "number": version.number,
            "commit": version.commit,
            "feature_level_known": version.feature_level_known,
            "has_lab": version.has_lab,
        })
    }
}

async fn ask(nodes: &Nodes, endpoint: String) -> Option<(String, Option<VersionResponse>)> {
    let urls = nodes.at(std::slice::from_ref(&endpoint)).ok()?;
    let client = nodes.client_of_found(&urls, nodes.options).ok()?;
    let version = client.version().await.ok()?;
    Some((endpoint, version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_the_call_differs_from_a_node_without_an_answer() {
        let told = VersionResponse {
            number: "0.5.1".into(),
            commit: "abc".into(),
            feature_level_known: 15,
            has_lab: false,
            event_loops: 3,
            ..VersionResponse::default()
        };
        let versions =
            Versions(BTreeMap::from([("a:1".to_string(), Some(told)), ("b:2".to_string(), None)]));
        assert_eq!(versions.cell("a:1", "3.7.4"), "0.5.1 (abc, level 15)");
        assert_eq!(versions.cell("b:2", "3.7.4"), "before 0.4.0, or etcd 3.7.4");
        assert_eq!(versions.cell("c:3", "3.7.4"), "unknown");
        assert!(versions.as_json("b:2").is_null() && versions.as_json("c:3").is_null());
    }
}
