//! Puts etcd's keyspace into shards if `--shards` asks for that, and logs how they change, and which have no leader.

use std::time::Duration;

use quorate_core::{GroupId, SortedMap, SortedSet};
use quorate_duties::log_start_wait;
use quorate_duties::service::Role;
use quorate_etcd_keyspace::RangeStatus;
use quorate_etcd_keyspace::client::RangesClient;
use quorate_frontend::node_client::NodeClient;
use quorate_kv::request::Level;
use quorate_root::error::Error;
use quorate_root::levels::{RANGES, RESERVATIONS};
use quorate_tls::LogThrottle;
use tracing::{info, warn};

/// The interval between checks of the shards, and the interval while the node waits for the first shards.
const CHECK_EVERY: Duration = Duration::from_secs(2);
const WAIT_EVERY: Duration = Duration::from_millis(100);
/// After so many checks without shards, the log says what they wait for.
const PATIENCE: u32 = 100;
/// After so many further checks, the log repeats it.
const REPEAT_AFTER: u32 = 4000;

/// Runs until the node stops. `wanted` is the number of first shards; 0 leaves the keys where they are.
pub(crate) async fn maintain(client: NodeClient, wanted: u32, event_loops: u32, has_zone: bool) {
    // A shard stays in the event loop in which it begins.
    let level = if event_loops > 1 { RESERVATIONS } else { RANGES };
    let (mut known, throttle) = (SortedMap::new(), LogThrottle::default());
    for checks in 1.. {
        let shards = match RangesClient(&client).list(SortedSet::new()).await {
            Err(Error::Stopped) => return,
            Err(_) => None,
            Ok(shards) => Some(shards),
        };
        let is_waiting = wanted > 0 && known.is_empty();
        match shards {
            Some(shards) if !shards.is_empty() => log_changes(&mut known, shards, &throttle),
            Some(_) if is_waiting => {
                if has_zone {
                    client.await_zones().await;
                }
                begin(&client, wanted, level, checks % REPEAT_AFTER == PATIENCE).await;
            }
            _ => {}
        }
        // New shards get a whole interval for their first election.
        client
            .next_round(if is_waiting && known.is_empty() { WAIT_EVERY } else { CHECK_EVERY })
            .await;
    }
}

/// Only the leader begins, since that takes a pass over all keys.
async fn begin(client: &NodeClient, shards: u32, level: Level, is_late: bool) {
    let Ok(status) = client.status().await else { return };
    if client.flags_allow(level).await != Ok(true) {
        if is_late {
            log_start_wait!(
                client.uptime(),
                "the keys are not in shards yet; all members must run with --shards, and answer; with --event-loops, they must also run this version"
            );
        }
    } else if status.role == Role::Leader
        && let Err(error) = RangesClient(client).begin(shards).await
    {
        // It is tried again.
        tracing::debug!(%error, "the first shards were not made");
    }
}

fn log_changes(
    known: &mut SortedMap<GroupId, RangeStatus>,
    shards: Vec<RangeStatus>,
    throttle: &LogThrottle,
) {
    let before = std::mem::replace(known, shards.into_iter().map(|it| (it.group, it)).collect());
    if !known.keys().eq(before.keys()) {
        let split: Vec<u32> =
            before.keys().filter(|it| !known.contains_key(it)).map(|it| it.0).collect();
        info!(shards = known.len(), ?split, "etcd's keyspace is in shards");
    }
    // A shard without a leader at two checks in a row is not just electing one.
    let is_leaderless = |shard: &RangeStatus| shard.leader.is_none() && !shard.is_beginning;
    let lost = known
        .values()
        .filter(|now| is_leaderless(now) && before.get(&now.group).is_some_and(is_leaderless));
    let lost: Vec<u32> = lost.map(|shard| shard.group.0).collect();
    if !lost.is_empty() && throttle.is_news("no leader") {
        warn!(shards = ?lost, "shards have no leader, and their keys can't be written; start their members, which quorate shards list names");
    }
    let has_moved =
        |now: &&RangeStatus| before.get(&now.group).is_some_and(|it| it.nodes != now.nodes);
    let moved: Vec<u32> = known.values().filter(has_moved).map(|shard| shard.group.0).collect();
    if !moved.is_empty() {
        info!(shards = ?moved, "replicas are being added or removed; see quorate shards list");
    }
}
