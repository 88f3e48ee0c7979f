//! Shares one memory limit among the [backlogs](quorate_raft::backlog) of all groups.
//!
//! Larger backlogs have priority. So if the groups cannot all catch up together, the one that has come furthest finishes.

use std::collections::BTreeMap;

use quorate_core::GroupId;
use quorate_raft::Raft;

use super::Host;

/// The size of each backlog at its group's last tick, in bytes.
#[derive(Debug, Default)]
pub(super) struct Backlogs(BTreeMap<GroupId, usize>);

impl Backlogs {
    pub(super) fn set(&mut self, group: GroupId, bytes: usize) {
        match bytes {
            0 => self.0.remove(&group),
            _ => self.0.insert(group, bytes),
        };
    }

    /// The memory of the backlogs that have priority over a group's backlog of `bytes`.
    fn bytes_ahead_of(&self, group: GroupId, bytes: usize) -> usize {
        let others = self.0.iter().filter(|(other, _)| **other != group);
        others.map(|(_, size)| *size).filter(|size| *size >= bytes).sum()
    }
}

impl Host {
    /// Makes a leader abandon a backlog that does not fit into this event loop's share of the limit.
    pub(crate) fn limit_backlog(&mut self, group: GroupId, raft: &mut Raft) {
        let share = self.config.raft.backlog_bytes_max / self.loops().unwrap_or(1) as usize;
        let taken = self.backlogs.bytes_ahead_of(group, raft.backlog_bytes());
        raft.limit_backlog(share.saturating_sub(taken));
        self.backlogs.set(group, raft.backlog_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_yields_only_to_other_backlogs_that_are_no_smaller() {
        let mut backlogs = Backlogs::default();
        for (group, bytes) in [(1, 60), (2, 30), (3, 30)] {
            backlogs.set(GroupId(group), bytes);
        }
        assert_eq!(backlogs.bytes_ahead_of(GroupId(1), 50), 0);
        assert_eq!(backlogs.bytes_ahead_of(GroupId(2), 30), 90);
        backlogs.set(GroupId(2), 0);
        assert_eq!(backlogs.bytes_ahead_of(GroupId(3), 30), 60);
    }
}
