//! Logs when `--lease-reads` has no effect, because the followers give no [promises](quorate_raft::lease).

use std::time::Duration;

use quorate_duties::LocalNode;
use quorate_root::levels::LEASE_READS;
use tracing::warn;

const CHECK_EVERY: Duration = Duration::from_secs(5);
/// Promises are missing for a moment while a cluster starts, or after a lost message.
const WARN_AFTER_CHECKS: u64 = 3;

/// Warns once for each period in which this node leads root and gets no lease. Runs until the node stops.
pub(crate) async fn log_missing_promises(node: LocalNode) {
    let mut checks = 0;
    while let Ok(status) = node.status().await {
        checks = if status.lacks_promises { checks + 1 } else { 0 };
        if checks == WARN_AFTER_CHECKS {
            let fix = match status.level < LEASE_READS {
                true => "upgrade all members, and start them without --hold-feature-level",
                false => "give all members this flag and the same --election-timeout",
            };
            warn!("--lease-reads has no effect, so reads still ask a majority; {fix}");
        }
        node.sleep(CHECK_EVERY).await;
    }
}
