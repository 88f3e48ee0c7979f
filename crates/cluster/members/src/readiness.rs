//! Finds out when a starting node has [regained its votes](quorate_node::readiness) in all its event loops.

use std::time::{Duration, Instant};

use quorate_duties::LocalNode;
use quorate_frontend::vitals::Vitals;
use quorate_node::DEFAULT_GROUP;
use quorate_node::event_loops::GetVotes;
use quorate_node::readiness::Votes;
use quorate_runtime::tasks;
use tracing::info;

use crate::config::Listener;

const CHECK_EVERY: Duration = Duration::from_millis(25);
/// How long a node that serves Redis or Kafka waits for the first shards. They never come while another member runs without that
/// API, as when it is switched on node by node.
const KEYSPACE_WITHIN: Duration = Duration::from_secs(5);

/// Keeps `vitals` up to date until no vote is missing. The node is unready when this returns.
pub(crate) fn start(
    node: LocalNode,
    vitals: Vitals,
    serves_redis: bool,
    awaits_broker: impl Fn() -> bool + Send + 'static,
) {
    vitals.missing_votes.send_replace(vec![DEFAULT_GROUP]);
    tasks::spawn("readiness", async move {
        let mut caught_up_at = None;
        loop {
            // Before the votes, so that these include the coordinators.
            let is_no_broker = awaits_broker();
            let Some(Votes { mut missing, has_slots, .. }) = all_votes(&node).await else {
                return;
            };
            let lacks_keyspace =
                missing.is_empty() && (is_no_broker || (serves_redis && !has_slots));
            if lacks_keyspace
                && caught_up_at.get_or_insert_with(Instant::now).elapsed() < KEYSPACE_WITHIN
            {
                missing.push(DEFAULT_GROUP);
            }
            let is_ready = missing.is_empty();
            vitals.missing_votes.send_replace(missing);
            if is_ready {
                return info!("this node has caught up, and has the votes that it should have");
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    });
}

/// Logs etcd's lines once the node is ready. Test harnesses and scripts wait for these words.
pub(crate) async fn announce(vitals: Vitals, listeners: Vec<Listener>) {
    if vitals.missing_votes.subscribe().wait_for(Vec::is_empty).await.is_err() {
        return;
    }
    info!("ready to serve client requests");
    for Listener { address, is_tls } in listeners {
        match is_tls {
            true => info!(%address, "serving client traffic securely"),
            false => info!(%address, "serving client traffic insecurely"),
        }
    }
}

/// None if the node has stopped.
async fn all_votes(node: &LocalNode) -> Option<Votes> {
    let Votes { mut missing, directory_version, event_loops, has_slots } =
        node.call(GetVotes { directory_version: 0 }).await.ok()?;
    if event_loops > Some(1) && missing != [DEFAULT_GROUP] {
        node.loops_started().await;
        for other in node.loops().skip(1) {
            missing
                .extend(node.call_loop(other, GetVotes { directory_version }).await.ok()?.missing);
        }
    }
    missing.sort();
    missing.dedup();
    Some(Votes { missing, directory_version, event_loops, has_slots })
}
