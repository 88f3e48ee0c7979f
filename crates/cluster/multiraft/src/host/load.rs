//! What the driver of an event loop needs to know to pace batches and syncs (see [`quorate_raft::thrift`]).

use quorate_core::GroupId;
use quorate_raft::Raft;

use super::Host;

/// The load is read in every turn, so only so many groups are counted. With more, a turn carries enough without waiting.
const GROUPS_MAX: usize = 16;

impl Host {
    /// How many requests wait for [`Timer::Batch`](super::Timer::Batch). `raft` finds the member of a group.
    pub fn held_requests<'a>(&self, raft: impl Fn(GroupId) -> Option<&'a Raft>) -> usize {
        let rafts = self.batches.iter().take(GROUPS_MAX).filter_map(|group| raft(*group));
        rafts.map(Raft::held_requests).sum()
    }

    /// How many requests are in flight in the groups of the last batch.
    pub fn requests_in_flight<'a>(&self, raft: impl Fn(GroupId) -> Option<&'a Raft>) -> usize {
        let rafts = self.batched.iter().take(GROUPS_MAX).filter_map(|group| raft(*group));
        rafts.map(Raft::requests_in_flight).sum()
    }

    /// Whether all records after the one numbered `durable` are entries that are committed already.
    pub fn may_sync_late<'a>(
        &self,
        durable: u64,
        raft: impl Fn(GroupId) -> Option<&'a Raft>,
    ) -> bool {
        self.last_urgent_record <= durable
            && self.unsynced.len() <= GROUPS_MAX
            && self.unsynced.keys().all(|group| raft(*group).is_some_and(Raft::may_sync_late))
    }

    /// The groups with records after the one numbered `durable`, if all of those are entries.
    pub fn groups_with_unsynced_entries(&self, durable: u64) -> impl Iterator<Item = GroupId> {
        let are_entries = self.last_urgent_record <= durable && self.unsynced.len() <= GROUPS_MAX;
        self.unsynced.keys().copied().take_while(move |_| are_entries)
    }

    /// Whether a group that this node leads waits for the sync, and has followers that answer meanwhile.
    pub fn leads_unsynced<'a>(&self, raft: impl Fn(GroupId) -> Option<&'a Raft>) -> bool {
        let mut rafts = self.unsynced.keys().take(GROUPS_MAX).filter_map(|group| raft(*group));
        rafts.any(|it| it.is_leader() && it.membership().members.len() > 1)
    }

    /// Counts up whenever a replica opens or confirms a round of reads.
    pub fn read_rounds(&self) -> u64 {
        self.read_rounds
    }

    /// Counts a read that has needed no round as if it had one.
    pub fn note_read(&mut self) {
        self.read_rounds += 1;
    }
}
