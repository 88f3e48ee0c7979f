//! Runs a [planned stop](quorate_multiraft::host::drain) in all event loops.

use std::time::Duration;

use quorate_core::StableSort;
use quorate_duties::LocalNode;
use quorate_duties::event_loops::Drain;
use quorate_multiraft::host::drain::Remaining;
use tracing::warn;

/// The longest that a stopping node waits for its peers.
const DRAIN_WITHIN: Duration = Duration::from_secs(10);
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// Returns when other nodes need nothing more from this one and `are_clients_gone` says so, or when the time is up. The peers
/// are reminded of the stop until then.
pub async fn run(node: &LocalNode, mut are_clients_gone: impl FnMut() -> bool) {
    let mut remaining = Remaining::default();
    let drained = async {
        loop {
            remaining = drain_once(node).await;
            if remaining.is_empty() && are_clients_gone() {
                return;
            }
            node.sleep(CHECK_EVERY).await;
        }
    };
    if node.timeout(DRAIN_WITHIN, drained).await.is_none() {
        warn!(
            groups_led = remaining.led.len(),
            peers_waiting = remaining.peers.len(),
            "this node stops before it has passed on all its work; clients of other nodes may see errors"
        );
    }
}

async fn drain_once(node: &LocalNode) -> Remaining {
    let mut all = Remaining::default();
    for event_loop in node.loops() {
        // A loop that has failed has nothing to pass on.
        if let Ok(remaining) = node.call_loop(event_loop, Drain).await {
            all.led.extend(remaining.led);
            all.peers.extend(remaining.peers);
        }
    }
    all.peers.stable_sort();
    all.peers.dedup();
    all
}
