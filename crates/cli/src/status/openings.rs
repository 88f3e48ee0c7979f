//! What the nodes leave open, and the commands that close it.

use futures_util::future::join_all;
use quorate_client::proto::shards::Opening;
use serde_json::{Value, json};

use crate::endpoints::Nodes;
use crate::quoting::printable;
use crate::survey::SurveyedNode;
use crate::user::grants::IDLE_ACLS;

/// The answers in the order of the survey. A node that is silent, or of an earlier release, has `None`.
pub(super) struct Openings(Vec<Option<Vec<Opening>>>);

impl Openings {
    pub(super) async fn of(nodes: &Nodes, seen: &[SurveyedNode]) -> Self {
        Openings(join_all(seen.iter().map(|node| ask(nodes, node))).await)
    }

    /// Adds the field `open` to the row of each node that has answered.
    pub(super) fn add_to(&self, mut rows: Vec<Value>) -> Vec<Value> {
        for (row, openings) in rows.iter_mut().zip(&self.0) {
            if let Some(openings) = openings {
                row["open"] = openings.iter().map(as_json).collect();
            }
        }
        rows
    }

    /// Two lines for each risk: the nodes that have it, and how to close it. Loopback ports may be open on purpose, so their
    /// risks share one line.
    pub(super) fn lines(&self, seen: &[SurveyedNode]) -> String {
        let mut risks: Vec<(&Opening, Vec<&str>)> = Vec::new();
        for (node, openings) in seen.iter().zip(&self.0) {
            let name = node.member.as_ref().map_or(&node.endpoint, |member| &member.name).as_str();
            for opening in openings.iter().flatten() {
                match risks
                    .iter_mut()
                    .find(|(it, _)| it.kind == opening.kind && it.is_local == opening.is_local)
                {
                    Some((_, names)) => names.push(name),
                    None => risks.push((opening, vec![name])),
                }
            }
        }
        let mut lines = String::new();
        if risks.extract_if(.., |(it, _)| it.is_local && it.kind != IDLE_ACLS).count() > 0 {
            lines.push_str("open to the same machine: `quorate doctor --strict` says what, and how to close it\n");
        }
        for (Opening { risk, fix, is_local, .. }, names) in risks {
            let reach = if *is_local { "the same machine" } else { "the network" };
            let (names, risk, fix) =
                (printable(&names.join(", ")), printable(risk), printable(fix));
            lines.push_str(&format!("open to {reach} ({names}): {risk}\n  to close it, {fix}\n"));
        }
        lines
    }
}

async fn ask(nodes: &Nodes, node: &SurveyedNode) -> Option<Vec<Opening>> {
    let client = super::client_at(nodes, node)?;
    client.openings().await.ok()
}

fn as_json(Opening { kind, risk, fix, addresses, is_local }: &Opening) -> Value {
    json!({ "kind": kind, "risk": risk, "fix": fix, "addresses": addresses, "is_local": is_local })
}
