//! Carries each event loop's questions about the memory limit to the shards, which may be in other loops.

use std::time::Duration;

use quorate_duties::event_loops::EventLoop;
use quorate_duties::{LocalNode, calls};
use quorate_redis::{Command, Reply, Slot};

use crate::SlotsClient;

/// The least time between two rounds of a loop. Writes that wait for an eviction ask for one round after another.
const PAUSE: Duration = Duration::from_millis(1);
const NAME: &str = "key counts";

calls! {
    /// Waits until a loop has questions: commands for the shards of some slots. A loop takes one such call at a time.
    AwaitQuestions -> Vec<(Slot, Command)>;
    /// Gives the loop the answer to one question.
    ReportCounts {
        /// The slot that was asked.
        slot: Slot,
        /// The shard's reply; none if the request has failed.
        reply: Option<Reply>,
    } -> ();
}

/// Serves all loops until the node stops.
pub fn start(node: &LocalNode) {
    node.spawn(NAME, serve(node.clone(), EventLoop::FIRST));
    let local = node.clone();
    node.spawn(NAME, async move {
        local.loops_started().await;
        for other in local.loops().skip(1) {
            local.spawn_on(other, NAME, Box::pin(serve(local.clone(), other)));
        }
    });
}

async fn serve(node: LocalNode, event_loop: EventLoop) {
    while let Ok(questions) = node.call_loop(event_loop, AwaitQuestions).await {
        for (slot, command) in questions {
            let local = node.clone();
            let ask = async move {
                let reply = SlotsClient(&local).command(slot, command).await.ok();
                local.call_loop(event_loop, ReportCounts { slot, reply }).await.ok();
            };
            node.spawn_on(event_loop, NAME, Box::pin(ask));
        }
        node.sleep(PAUSE).await;
    }
}
