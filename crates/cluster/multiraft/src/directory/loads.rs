//! The [loads](crate::load) of shards and the sizes of disks, as the balancer knows them. All of it belongs to feature level 21.

use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_placement::balancer;

use super::{Directory, ShardEntry};

/// The disk of a member's data directory.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(super) struct MemberDisk {
    #[prost(fixed64, tag = "1")]
    pub(super) node: u64,
    #[prost(uint64, tag = "2")]
    bytes: u64,
}

impl Directory {
    /// Members for the balancer, with what this directory knows of them: their drains and their disks.
    pub fn complete_members(&self, mut members: Vec<balancer::Member>) -> Vec<balancer::Member> {
        for member in &mut members {
            member.is_draining = self.placement().is_some_and(|it| it.is_draining(member.node));
            member.disk_bytes = self.disk_bytes(member.node);
        }
        members
    }

    /// Whether the operator lets busy shards split.
    pub(crate) fn splits_by_load(&self) -> bool {
        self.placement()
            .is_some_and(|it| it.is_balancing && it.split_bytes > 0 && it.split_load != Some(0))
    }

    /// Whether the sizes of disks are recorded.
    pub(crate) fn has_disks(&self) -> bool {
        !self.disks.is_empty()
    }

    /// The recorded size of a member's disk; 0 if there is none.
    pub(crate) fn disk_bytes(&self, node: NodeId) -> u64 {
        let place = self.disks.binary_search_by_key(&node.0, |it| it.node);
        place.map_or(0, |place| self.disks[place].bytes)
    }

    /// This directory, with new loads of some shards. The version stays.
    pub(crate) fn with_loads(mut self, loads: &[(GroupId, u32)]) -> Directory {
        for (group, load) in loads {
            self.change_shard(*group, &mut |shard| shard.load = *load);
        }
        self
    }

    /// This directory, with new sizes of some disks. The version stays.
    pub(crate) fn with_disks(self, disks: &[(NodeId, u64)]) -> Directory {
        let old = self.disks.iter().map(|it| (NodeId(it.node), it.bytes));
        let mut all = SortedMap::from_iter(old);
        all.extend(disks.iter().copied());
        let disks = all.into_iter().map(|(node, bytes)| MemberDisk { node: node.0, bytes });
        Directory { disks: disks.collect(), ..self }
    }
}

impl ShardEntry {
    /// Its recorded load; 0 if it is quiet.
    pub fn load(&self) -> u32 {
        self.load
    }

    /// Whether the cluster has split it off its lower neighbour by itself. Any other boundary may be an operator's choice.
    pub fn is_split_off_automatically(&self) -> bool {
        self.is_split_off_automatically
    }
}
