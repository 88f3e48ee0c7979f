//! Copies of replicas, on which a coordinator predicts the replies to its script's commands, or an export reads.

use quorate_core::{GroupId, UnixMillis};
use quorate_multiraft::{Context, Host};
use quorate_redis::Slot;
use quorate_redis::cross_shard::TransactionId;
use quorate_redis::store::Fork;

use crate::Slots;

impl Slots {
    /// A fork of this event loop's replica of a slot, unless that replica is known to be far behind.
    pub fn copy_replica(&mut self, slot: Slot, at: UnixMillis, host: &Host) -> Option<Fork> {
        let replica = self.shards.get_mut(host.directory().shard_of(slot.number())?.group())?;
        let is_usable = replica.why_unusable().is_none()
            && replica.has_caught_up()
            && replica.state.participant.verdicts.are_in_store();
        is_usable.then(|| replica.state.store.fork_at(at))
    }

    /// A fork that can walk all keys, of a replica that has applied at least so many entries.
    pub fn fork_whole(&mut self, group: GroupId, applied: u64, at: UnixMillis) -> Option<Fork> {
        let replica = self.shards.get_mut(group)?;
        let is_usable = replica.why_unusable().is_none() && replica.applied().0 >= applied;
        is_usable.then(|| replica.state.store.fork(at, true))
    }

    /// Tells the followers what is committed, because a coordinator on one of their nodes is about to copy its replica.
    pub(super) fn update_followers(
        &mut self,
        group: GroupId,
        id: TransactionId,
        cx: &mut Context<'_>,
    ) {
        let Some(replica) = self.shards.get_mut(group) else { return };
        let coordinator =
            replica.state.participant.workspaces.get(&id).and_then(|it| it.coordinator);
        // The followers of a sleeping group know the last commit.
        if coordinator.is_some_and(|node| node != self.config.raft.me)
            && replica.raft.sleeps_under(&self.config.raft).is_none()
        {
            replica.spread_commit(cx);
        }
    }
}
