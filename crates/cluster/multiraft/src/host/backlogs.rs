//! Shares one memory limit among the [backlogs](quorate_raft::backlog) of all groups.
//!
//! Larger backlogs have priority. So if the groups cannot all catch up together, the one that has come furthest finishes.

use quorate_core::{GroupId, SortedMap};
use quorate_raft::Raft;

use super::Host;
use crate::memory::{Part, ReplicaMemory};

/// The backlogs of one event loop.
#[derive(Debug)]
pub(super) struct Backlogs {
    /// The size of each backlog at its group's last tick, in bytes.
    sizes: SortedMap<GroupId, usize>,
    sum: Part,
}

impl Backlogs {
    pub(super) fn new(memory: &ReplicaMemory) -> Self {
        Backlogs { sizes: SortedMap::new(), sum: memory.backlog_part() }
    }

    /// This loop's share of a limit: what the other loops leave, and at least an equal part.
    fn share(&self, bytes_max: usize, loops: u32) -> usize {
        bytes_max.saturating_sub(self.sum.others()).max(bytes_max / loops as usize)
    }

    pub(super) fn set(&mut self, group: GroupId, bytes: usize) {
        match bytes {
            0 => self.sizes.remove(&group),
            _ => self.sizes.insert(group, bytes),
        };
        self.sum.set(self.sizes.values().sum());
    }

    /// The memory of the backlogs that have priority over a group's backlog of `bytes`.
    fn bytes_ahead_of(&self, group: GroupId, bytes: usize) -> usize {
        let others = self.sizes.iter().filter(|(other, _)| **other != group);
        others.map(|(_, size)| *size).filter(|size| *size >= bytes).sum()
    }
}

impl Host {
    /// Makes a leader abandon a backlog that does not fit into this event loop's share of the limit.
    pub(crate) fn limit_backlog(&mut self, group: GroupId, raft: &mut Raft) {
        let share =
            self.backlogs.share(self.config.raft.backlog_bytes_max, self.loops().unwrap_or(1));
        let taken = self.backlogs.bytes_ahead_of(group, raft.backlog_bytes());
        raft.limit_backlog(share.saturating_sub(taken));
        self.backlogs.set(group, raft.backlog_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loop_may_use_the_memory_that_the_others_leave() {
        let memory = ReplicaMemory::default();
        let (mut first, second) = (Backlogs::new(&memory), Backlogs::new(&memory));
        first.set(GroupId(1), 90);
        assert_eq!((first.share(100, 4), second.share(100, 4)), (100, 25));
    }

    #[test]
    fn a_backlog_yields_only_to_other_backlogs_that_are_no_smaller() {
        let mut backlogs = Backlogs::new(&ReplicaMemory::default());
        for (group, bytes) in [(1, 60), (2, 30), (3, 30)] {
            backlogs.set(GroupId(group), bytes);
        }
        assert_eq!(backlogs.bytes_ahead_of(GroupId(1), 50), 0);
        assert_eq!(backlogs.bytes_ahead_of(GroupId(2), 30), 90);
        backlogs.set(GroupId(2), 0);
        assert_eq!(backlogs.bytes_ahead_of(GroupId(3), 30), 60);
    }
}
