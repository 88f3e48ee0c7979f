//! Finishes the Redis transactions whose coordinators have gone. It runs outside the event loops, because the shards of a
//! transaction may be in several.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_frontend::node_client::NodeClient;
use quorate_node::event_loops::LoopRequest;
use quorate_node::service::NodeResponse;
use quorate_redis::cross_shard::Orphan;
use quorate_redis::{Command, Reply, Slot};
use quorate_redis_transaction::{Transport, recover};
use quorate_runtime::tasks;
use quorate_tls::LogThrottle;
use tokio::task::JoinSet;

use crate::event_loops::{Loop, request};

const ASK_EVERY: Duration = Duration::from_millis(250);

struct Shards(NodeClient);

impl Transport for Shards {
    async fn ask(&self, slot: Slot, command: Command) -> Result<Reply, String> {
        self.0.command_slot(slot, command).await.map_err(|error| error.to_string())
    }
}

/// Runs until the node stops.
pub(crate) async fn run(first: Loop, client: NodeClient) {
    let (mut recoveries, mut in_flight, throttle) =
        (JoinSet::new(), BTreeSet::new(), LogThrottle::default());
    while let Some(mut orphans) = orphans_of(&first).await {
        for other in client.event_loops().running() {
            orphans.extend(orphans_of(&other.node).await.unwrap_or_default());
        }
        for orphan in orphans.into_iter().filter(|orphan| in_flight.insert(orphan.clone())) {
            if !orphan.is_decided && throttle.is_news(&orphan.decider.to_string()) {
                tracing::info!(slot = %orphan.decider, "a Redis transaction has lost its coordinator; asking the shard of this slot");
            }
            let shards = Shards(client.clone());
            recoveries.spawn(tasks::supervised("Redis recovery", async move {
                recover(&shards, orphan.clone()).await;
                orphan
            }));
        }
        tokio::time::sleep(ASK_EVERY).await;
        while let Some(Ok(orphan)) = recoveries.try_join_next() {
            in_flight.remove(&orphan);
        }
    }
}

async fn orphans_of(event_loop: &Loop) -> Option<Vec<Orphan>> {
    match event_loop.ask(request(LoopRequest::Orphans)).await.ok()? {
        NodeResponse::Orphans(orphans) => Some(orphans),
        other => unreachable!("a loop was asked for orphans, and answered {other:?}"),
    }
}
