//! Raises the feature level on demand. Beside earlier versions, a cluster without shards rises only for a feature that is used.

use std::time::Duration;

use quorate_duties::LocalNode;
use quorate_duties::service::MemberChange;
use quorate_kv::request::Level;
use quorate_root::error::Error;
use quorate_root::levels::GRANTS;

const RETRY_EVERY: Duration = Duration::from_millis(50);
/// How long a change waits for the feature level.
const LEVEL_WITHIN: Duration = Duration::from_secs(4);

/// The change that makes all members ask for [`GRANTS`], which includes quotas. Root's leader must make it.
pub fn demand(node: &LocalNode) -> MemberChange {
    demand_level(node, GRANTS)
}

/// The change that makes all members ask for a level. Root's leader must make it.
pub fn demand_level(node: &LocalNode, level: Level) -> MemberChange {
    MemberChange::demand(node.me(), level)
}

/// Waits a few seconds for a feature level that the cluster may be about to reach. Returns whether it has the level.
pub async fn await_level(node: &LocalNode, level: Level) -> Result<bool, Error> {
    let deadline = node.uptime() + LEVEL_WITHIN;
    while node.status().await?.level < level {
        if node.uptime() >= deadline {
            return Ok(false);
        }
        node.sleep(RETRY_EVERY).await;
    }
    Ok(true)
}
