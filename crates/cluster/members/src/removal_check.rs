//! Before a member is removed, its shards must show that they work.
//!
//! Root knows which members are up, but not which replicas vote. After a lost disk, a member votes in root before it votes in
//! its shards. A removal cannot be undone, and a shard that needed the member's vote would never have a leader again.
//! So each shard of the member must answer a linearizable read. The member may take part, if only root's leader misses it.
//! So the other members must also report a majority of working replicas.
//!
//! Eventual keys have no leader to ask, so the members say what they have of them.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_etcd_keyspace::client::RangesClient;
use quorate_frontend::node_client::NodeClient;
use quorate_node::error::Error;
use quorate_node::health::can_do_without;
use quorate_redis::Command;
use quorate_redis_duties::SlotsClient;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::survey::Surveyor;

/// Long enough for an election, and less than a client waits for the removal.
const ANSWERS_WITHIN: Duration = Duration::from_secs(3);
const ASK_EVERY: Duration = Duration::from_millis(200);

/// Checks that each shard with a replica at `member` works without it.
///
/// # Errors
/// [`Error::MemberHasReplicas`] if one does not show that in time.
pub(crate) async fn check_shards_of(member: NodeId, surveyor: &Surveyor) -> Result<(), Error> {
    let deadline = Instant::now() + ANSWERS_WITHIN;
    // The reads wake the shards that sleep, so that their reports are current.
    read_shards_of(member, &surveyor.node).await?;
    loop {
        let directory = surveyor.first_loop().await?.directory;
        if !directory.placed().any(|shard| shard.is_at(member)) {
            return Ok(());
        }
        let reports = surveyor.vitals.ask_members().await.ok_or(Error::NoLeader)?;
        if can_do_without(member, &directory, &reports) {
            return Ok(());
        } else if Instant::now() >= deadline {
            return Err(Error::MemberHasReplicas);
        }
        sleep(ASK_EVERY).await;
    }
}

async fn read_shards_of(member: NodeId, client: &NodeClient) -> Result<(), Error> {
    let mut reads = JoinSet::new();
    for shard in SlotsClient(client).shards().await? {
        if shard.nodes.contains(&member) || shard.leaving.contains(&member) {
            let (client, slot) = (client.clone(), shard.slots.first);
            let read = Command::Count { from: slot, upto: slot };
            reads.spawn(async move { SlotsClient(&client).command(slot, read).await.is_ok() });
        }
    }
    let client = client.clone();
    reads.spawn(async move { RangesClient(&client).confirm(member).await.is_ok() });
    match timeout(ANSWERS_WITHIN, reads.join_all()).await {
        Ok(answered) if !answered.contains(&false) => Ok(()),
        _ => Err(Error::MemberHasReplicas),
    }
}

/// Asks all members whether the eventual keys can do without `member`. With `may_lose_keys` a silent one may go in any case.
///
/// # Errors
/// [`Error::Refused`] with the reason if they cannot.
pub(crate) async fn check_eventual_keys_of(
    member: NodeId,
    may_lose_keys: bool,
    surveyor: &Surveyor,
) -> Result<(), Error> {
    if surveyor.first_loop().await?.directory.eventual().is_none() {
        return Ok(());
    }
    surveyor.node.members(true).await?;
    let known = surveyor.first_loop().await?;
    let Some(keys) = known.directory.eventual() else { return Ok(()) };
    let reports = surveyor.vitals.ask_members().await.ok_or(Error::NoLeader)?;
    let memory = surveyor.vitals.ring_memory.borrow();
    keys.check_removal(member, may_lose_keys, &known.members, &reports, &memory)
        .map_err(Error::Refused)
}
