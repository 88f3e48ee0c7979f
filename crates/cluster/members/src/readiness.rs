//! Finds out when a starting node has [regained its votes](quorate_multiraft::host::readiness) in all its event loops.

use std::time::Duration;

use quorate_core::StableSort;
use quorate_duties::LocalNode;
use quorate_duties::event_loops::GetVotes;
use quorate_multiraft::ROOT;
use quorate_multiraft::host::readiness::Votes;
use tracing::info;

use crate::LocalMember;

const CHECK_EVERY: Duration = Duration::from_millis(25);
/// A check visits all replicas, so the pause is at least this for each shard of the cluster.
const PAUSE_PER_SHARD: Duration = Duration::from_micros(20);
/// How long a node waits for the first shards of an API that it serves. They never come while another member runs without that
/// API, as when it is switched on node by node.
const KEYSPACE_WITHIN: Duration = Duration::from_secs(5);

/// Keeps the missing votes up to date until there are none. The node is unready when this returns. `is_api_pending` says whether
/// an API other than Redis has yet to set up its shards.
pub fn start(local: &LocalMember, is_api_pending: impl Fn() -> bool + Send + 'static) {
    let LocalMember { node, vitals, serves_redis, .. } = local.clone();
    vitals.missing_votes.send_replace(vec![ROOT]);
    local.node.spawn("readiness", async move {
        let mut caught_up_at = None;
        loop {
            // Before the votes, so that these include that API's shards.
            let is_pending = is_api_pending();
            let Some(Votes { mut missing, needs_loops, has_slots, .. }) = all_votes(&node).await
            else {
                return;
            };
            let lacks_keyspace = missing.is_empty() && (is_pending || (serves_redis && !has_slots));
            if lacks_keyspace
                && node.uptime() < *caught_up_at.get_or_insert(node.uptime()) + KEYSPACE_WITHIN
            {
                missing.push(ROOT);
            }
            let is_ready = missing.is_empty();
            vitals.missing_votes.send_replace(missing);
            if is_ready {
                info!("this node has caught up, and has the votes that it should have");
                if !needs_loops {
                    // A guest machine learns from this call that root has caught up, so loops that start later need it too.
                    node.loops_started().await;
                    all_votes(&node).await;
                }
                return;
            }
            let shards = node.cluster(false).await.map_or(0, |it| it.directory.shard_count());
            node.sleep(CHECK_EVERY.max(PAUSE_PER_SHARD * shards as u32)).await;
        }
    });
}

/// None if the node has stopped.
async fn all_votes(node: &LocalNode) -> Option<Votes> {
    let Votes { mut missing, directory_version, needs_loops, has_slots } =
        node.call(GetVotes { directory_version: 0 }).await.ok()?;
    if needs_loops && missing != [ROOT] {
        node.loops_started().await;
        for other in node.loops().skip(1) {
            missing
                .extend(node.call_loop(other, GetVotes { directory_version }).await.ok()?.missing);
        }
    }
    missing.stable_sort();
    missing.dedup();
    Some(Votes { missing, directory_version, needs_loops, has_slots })
}
