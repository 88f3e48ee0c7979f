//! Carries each event loop's questions about the Redis memory limit to the shards, which may be in other loops.

use std::time::Duration;

use quorate_frontend::node_client::NodeClient;
use quorate_node::event_loops::LoopRequest;
use quorate_node::service::NodeResponse;
use quorate_runtime::tasks;

use crate::event_loops::{Loop, request};

/// The least time between two censuses of a loop. Writes that wait for an eviction ask for one after another.
const PAUSE: Duration = Duration::from_millis(1);

/// Serves all loops until the node stops.
pub(crate) async fn run(first: Loop, client: NodeClient) {
    tasks::spawn("key counts", serve(first, client.clone()));
    client.event_loops().started().await;
    for other in client.event_loops().running() {
        other
            .thread
            .spawn(tasks::supervised("key counts", serve(other.node.clone(), client.clone())));
    }
}

async fn serve(event_loop: Loop, client: NodeClient) {
    while let Ok(NodeResponse::Census(questions)) =
        event_loop.ask(request(LoopRequest::Census)).await
    {
        for (slot, command) in questions {
            let (event_loop, client) = (event_loop.clone(), client.clone());
            tokio::spawn(async move {
                let reply = client.command_slot(slot, command).await.ok();
                event_loop.ask(request(LoopRequest::Report { slot, reply })).await.ok();
            });
        }
        tokio::time::sleep(PAUSE).await;
    }
}
