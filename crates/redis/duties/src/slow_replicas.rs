//! Drops a [Redis replica](quorate_redis::replication) whose waiting changes would cause this node to refuse writes.
//!
//! The changes may take half of the room that the data leaves in the quota. The other half takes the writes that arrive until
//! the space of the changes is free again.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Fuse, FusedFuture, join_all, select};
use quorate_core::SortedMap;
use quorate_duties::rest::Changing;
use quorate_duties::{LocalNode, replicas};
use quorate_engine::Effort;
use quorate_multiraft::directory::Kind;
use quorate_redis::capture::Capture;
use quorate_root::error::Error;

use crate::{ShardStatus, SlotsClient};

const CHECK_QUOTA_EVERY: Duration = Duration::from_millis(50);
const CHECK_DISK_EVERY: Duration = Duration::from_secs(1);
/// A replica that keeps up may have so many bytes in flight. It must be able to follow a cluster that is full.
const IN_FLIGHT_BYTES: u64 = 1 << 20;

/// Watches the outboxes on this node until it stops.
pub(crate) fn start(node: &LocalNode, quota_bytes: Option<u64>) {
    node.spawn("slow Redis replicas", run(node.clone(), quota_bytes));
}

async fn run(node: LocalNode, quota_bytes: Option<u64>) -> Result<(), Error> {
    let period = if quota_bytes.is_some() { CHECK_QUOTA_EVERY } else { CHECK_DISK_EVERY };
    // The largest backlog since the last reclaim began. It takes space even after it was sent or dropped.
    let (mut peak_bytes, mut reclaiming) = (0, Fuse::terminated());
    // The distance at which the shards were last listed.
    let mut listed_at = None;
    loop {
        select(node.rest_if(peak_bytes == 0, period, Changing::STORAGE), &mut reclaiming).await;
        let distance = distance_from_limit(&node, quota_bytes).await?;
        let Some(distance) = distance else { continue };
        // Listing the shards costs more than measuring them, and a backlog that counts changes the size.
        let is_steady = listed_at.is_some_and(|it| distance.abs_diff(it) < IN_FLIGHT_BYTES);
        if peak_bytes == 0 && distance > 0 && is_steady {
            continue;
        }
        let Ok(shards) = SlotsClient(&node).shards().await else { continue };
        listed_at = Some(distance);
        let mut backlogs = SortedMap::<u64, u64>::new();
        for (id, bytes) in shards.iter().flat_map(|shard| &shard.backlogs) {
            *backlogs.entry(*id).or_default() += bytes;
        }
        let (bytes, bytes_max) = (backlogs.values().sum(), distance.max(IN_FLIGHT_BYTES));
        peak_bytes = u64::max(peak_bytes, bytes);
        let largest = backlogs.iter().max_by_key(|(_, bytes)| **bytes);
        if let Some((id, _)) =
            largest.filter(|_| bytes > bytes_max && !node.mutants().has("keeps_a_slow_replica"))
        {
            detach(&node, &shards, *id).await;
        } else if peak_bytes - bytes > bytes_max / 2 && reclaiming.is_terminated() {
            (peak_bytes, reclaiming) = (bytes, reclaim(node.clone()).boxed().fuse());
        }
    }
}

/// By how many bytes the keyspace is below or above its quota; 0 if the disk is full. None while half of the quota is free.
///
/// Far above the quota, writes are refused with or without a replica.
async fn distance_from_limit(
    node: &LocalNode,
    quota_bytes: Option<u64>,
) -> Result<Option<u64>, Error> {
    let Some(quota_bytes) = quota_bytes.filter(|_| !node.is_disk_full()) else {
        return Ok(node.is_disk_full().then_some(0));
    };
    let used_bytes = node.disk_usage().await?.bytes_of(Kind::SLOTS);
    Ok((used_bytes > quota_bytes / 2).then_some(quota_bytes.abs_diff(used_bytes)))
}

/// Drops a replica's outboxes in the shards of this node. Its link then ends, and drops the others.
async fn detach(node: &LocalNode, shards: &[ShardStatus], feed: u64) {
    let has_outbox = |shard: &&ShardStatus| shard.backlogs.iter().any(|(id, _)| *id == feed);
    let slots = shards.iter().filter(has_outbox).map(|shard| shard.slots.first);
    let ask = |shard| SlotsClient(node).command(shard, Capture::Detach { shard, feed }.into());
    // The next round repeats a request that has failed.
    join_all(slots.map(ask)).await;
}

/// Frees the space of the changes that are gone. After an error, the duty of the quota tries again when that is exceeded.
async fn reclaim(node: LocalNode) {
    let mut replicas = node.replicas().await.unwrap_or_default();
    replicas.retain(|replica| replica.info.kind == Some(Kind::SLOTS));
    for replica in &replicas {
        replica.await_collection().await;
    }
    replicas::reclaim(replicas, Effort::IfWorthwhile).await;
}
