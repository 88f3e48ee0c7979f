//! When the alarms of the members make a replica [full](crate::Replica::is_full).
//!
//! The process measures quotas and disks, because they span all event loops, and raises an alarm.
//!
//! - While any member exceeds the quota of a data model, all its replicas are full: any leader's writes reach that member.
//! - A node with a full disk refuses its own clients, and transfers the leadership of its shards. Once a majority of a shard's
//!   voters is full, its leader refuses too. That stops the clients of other nodes, and writes that only the leader can tell
//!   from deletions.

use quorate_core::{NodeId, SortedSet};
use quorate_raft::Raft;

use crate::member::{self, Alarm};
use crate::{Host, Shards};

/// What root's members say of their space.
#[derive(Default)]
pub(super) struct Space {
    members_version: u64,
    is_over_quota: bool,
    full_disks: SortedSet<NodeId>,
}

impl Space {
    pub(super) fn has_full_disk(&self, node: NodeId) -> bool {
        self.full_disks.contains(&node)
    }

    pub(super) fn is_used_up(&self, raft: &Raft) -> bool {
        let is_full = |voters: &SortedSet<NodeId>| {
            self.full_disks.intersection(voters).count() * 2 > voters.len()
        };
        self.is_over_quota || (!self.full_disks.is_empty() && is_full(&raft.membership().voters()))
    }
}

impl Shards {
    /// Whether some member has raised the alarm for this data model's quota.
    pub fn is_over_quota(&self) -> bool {
        self.space.is_over_quota
    }

    pub(super) fn follow_alarms(&mut self, host: &Host) {
        let (members_version, members) = (host.members_version(), &host.root().members);
        if self.space.members_version != members_version {
            self.space = Space {
                members_version,
                is_over_quota: !member::with_alarm(members, Alarm::OverQuota(self.kind)).is_empty(),
                full_disks: member::with_alarm(members, Alarm::DiskFull),
            };
            for replica in self.replicas.values_mut() {
                replica.has_space_alarm = self.space.is_used_up(&replica.raft);
            }
        }
    }
}
