//! A Redis replica that reads none of its changes. It must be dropped before its outbox fills the quota, so no write is refused.
//!
//! The keyspace also has a memory limit, so each write needs the credit that only the duty of key counts can bring. The script
//! needs a run without faults, because the outbox would otherwise end with its lease.

use std::time::Duration;

use futures_util::FutureExt;
use quorate_core::NodeId;
use quorate_duties::LocalNode;
use quorate_node::error::Error;
use quorate_redis::capture::Capture;
use quorate_redis::eviction::{Eviction, Policy, Settings};
use quorate_redis::{Reply, Slot};
use quorate_redis_duties::{CreateSlots, SlotsClient};

use super::{AllDuties, ballast};

pub(super) const QUOTA_BYTES: u64 = 4 << 20;
const VALUE_BYTES: usize = 16 << 10;
const PAUSE: Duration = Duration::from_millis(30);
const KEY: &[u8] = b"key";
const OUTBOX: u64 = 1 << 63;
const DROPPED: &str = "slow Redis replicas dropped";

pub(super) fn start(duties: &AllDuties) {
    let node = duties.member(NodeId(1)).expect("the processes start first").node;
    let (local, duties) = (node.clone(), duties.clone());
    let script = async move {
        match fall_behind(&local).await {
            Ok(()) => duties.count(DROPPED),
            Err(why) => duties.complain(why.into()),
        }
    };
    node.spawn("slow Redis replica", script.boxed());
}

pub(super) fn unsettled(duties: &AllDuties) -> Option<&'static str> {
    let is_due = duties.hazards.has_slow_replica && !duties.world().tallies.contains_key(DROPPED);
    is_due.then_some("a slow Redis replica is not dropped")
}

async fn fall_behind(node: &LocalNode) -> Result<(), &'static str> {
    let (client, slot) = (SlotsClient(node), Slot::of(KEY));
    let send = |slot, command| client.command(slot, command).boxed();
    let shard = loop {
        node.call(CreateSlots { shards: 2, replicas: 3 }).await.ok();
        node.sleep(PAUSE).await;
        if let Some(shard) = attach(client, slot).boxed().await {
            break shard;
        }
    };
    let mut written_bytes = 0;
    while send(shard, Capture::Renew { shard, feed: OUTBOX }.into()).await != Ok(Reply::Missing) {
        match send(slot, ballast::set(KEY.into(), VALUE_BYTES)).await {
            Err(Error::NoSpace) => return Err("a slow Redis replica has filled the quota"),
            _ => written_bytes += VALUE_BYTES as u64,
        }
        node.sleep(PAUSE).await;
    }
    (written_bytes > QUOTA_BYTES / 4)
        .then_some(())
        .ok_or("a Redis replica is dropped far from the quota")
}

/// Gives all shards the memory limit, and the shard of a slot the outbox. Returns the first slot of that shard.
async fn attach(client: SlotsClient<'_>, slot: Slot) -> Option<Slot> {
    let shards = Vec::from_iter(client.shards().await.ok()?.iter().map(|it| it.slots.first));
    let settings = Settings { version: 1, bytes_max: 4 * QUOTA_BYTES, policy: Policy::default() };
    for &slot in &shards {
        client.command(slot, Eviction::Adopt { slot, settings }.into()).await.ok()?;
    }
    let shard = *shards.iter().rfind(|first| **first <= slot)?;
    let attach = Capture::Attach { shard, feed: OUTBOX, bytes_max: u64::MAX };
    matches!(client.command(shard, attach.into()).await, Ok(Reply::Integer(_))).then_some(shard)
}
