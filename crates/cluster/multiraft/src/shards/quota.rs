//! The quota of a keyspace.
//!
//! It limits the replicas of one node together, in all event loops, so the process measures it and raises an alarm. While any member
//! has the alarm, all replicas of the data model [are full](crate::Replica::is_full): a write reaches that member through any leader.

use crate::member::{self, Alarm};
use crate::{Host, Model, Shards};

/// What root's members say of the quota.
#[derive(Default)]
pub(super) struct Quota {
    members_version: u64,
    pub(super) is_exceeded: bool,
}

impl<M: Model> Shards<M> {
    pub(super) fn follow_quota(&mut self, host: &Host) {
        let members_version = host.members_version();
        if self.quota.members_version != members_version {
            let is_exceeded = member::is_raised(&host.root().members, Alarm::OverQuota(M::KIND));
            self.quota = Quota { members_version, is_exceeded };
            self.replicas.values_mut().for_each(|it| it.is_keyspace_full = is_exceeded);
        }
    }
}
