//! Finishes the Redis transactions whose coordinators have gone. The shards of a transaction may be in several event loops, so
//! no loop does that by itself.

use std::sync::mpsc;
use std::time::Duration;

use quorate_core::{SortedMap, SortedSet};
use quorate_duties::rest::Changing;
use quorate_duties::{LocalNode, calls};
use quorate_redis::cross_shard::Orphan;
use quorate_redis_transaction::recover;

use crate::SlotsClient;

const ASK_EVERY: Duration = Duration::from_millis(250);
const LOG_EVERY: Duration = Duration::from_secs(60);
const NAME: &str = "Redis recovery";

calls! {
    /// Asks a loop which transactions need recovery.
    GetOrphans -> Vec<Orphan>;
}

/// Recovers transactions until the node stops.
pub fn start(node: &LocalNode) {
    node.spawn(NAME, run(node.clone()));
}

async fn run(node: LocalNode) {
    let (mut in_flight, mut logged_at) = (SortedSet::new(), SortedMap::new());
    let (finish, finished) = mpsc::channel();
    while let Ok(orphans) = node.call_loops(GetOrphans).await {
        logged_at.retain(|_, at| node.uptime() < *at + LOG_EVERY);
        for orphan in orphans.into_iter().flatten().filter(|it| in_flight.insert(it.clone())) {
            if !orphan.is_decided {
                logged_at.entry(orphan.decider).or_insert_with(|| {
                    tracing::info!(slot = %orphan.decider, "a Redis transaction has lost its coordinator; asking the shard of this slot");
                    node.uptime()
                });
            }
            let (local, finish) = (node.clone(), finish.clone());
            node.spawn(NAME, async move {
                recover(&SlotsClient(&local), orphan.clone()).await;
                finish.send(orphan)
            });
        }
        node.rest_if(in_flight.is_empty(), ASK_EVERY, Changing::SHARDS).await;
        for orphan in finished.try_iter() {
            in_flight.remove(&orphan);
        }
    }
}
