//! The nodes and leaders that users choose for partitions. All of it belongs to feature level 18.
//!
//! An assignment is only a goal. The balancer reaches it one replica at a time, with the steps that also repair a shard.
//! The changes here keep the directory's version, so that one version can hold many of them.

use quorate_core::{GroupId, NodeId};
use quorate_placement::balancer::Step;
use quorate_raft::Membership;

use super::placement::checked_replicas;
use super::{Directory, ShardEntry, initial_members};
use crate::member::holders;

/// The nodes that a user has chosen for a partition.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(super) struct ReplicaAssignment {
    /// The first node should lead.
    #[prost(uint64, repeated, tag = "1")]
    nodes: Vec<u64>,
    /// The replica count, which may be [higher](Directory::wanted_replicas) than the number of those nodes.
    #[prost(uint32, tag = "2")]
    replicas: u32,
    /// The nodes that a cancellation goes back to. There are none once the reassignment is complete.
    #[prost(uint64, repeated, tag = "3")]
    original: Vec<u64>,
}

impl Directory {
    /// Assigns a partition to distinct nodes. With `original` nodes, it counts as being reassigned until it has moved.
    ///
    /// # Errors
    /// If there is no such partition, or the number of nodes is invalid. Nothing changes then.
    pub fn assign(
        &mut self,
        group: GroupId,
        nodes: &[NodeId],
        original: &[NodeId],
    ) -> Result<(), &'static str> {
        let (keyspace, number) =
            self.partition_of(group).ok_or("a partition that does not exist")?;
        let given = checked_replicas(nodes.len() as u32)?;
        let replicas = self.catalog().wanted_replicas(keyspace.kind(), keyspace, given, true);
        let mut next = keyspace.shards[number as usize].clone();
        // A copy that only the replaced assignment needs ends now, provided that the replica which it replaces can stay.
        let is_needless = next.assigned().any(|it| next.is_joining(it) && !nodes.contains(&it));
        let stays = next.leaving().find(|it| !self.is_unavailable(*it));
        if is_needless && (stays.is_some() || next.leaving.is_empty()) {
            next.begin(Step::Cancel { stays });
        }
        let (nodes, original) = (numbers(nodes), numbers(original));
        next.assignment = Some(Box::new(ReplicaAssignment { nodes, replicas, original }));
        next.finish_reassignment();
        self.change_shard(group, &mut |shard| shard.clone_from(&next));
        Ok(())
    }

    /// Has a partition that this version creates begin on distinct members.
    ///
    /// # Errors
    /// As [`Directory::assign`], and if the partition could not elect a leader. The directory must be dropped then.
    pub fn assign_new(
        &mut self,
        group: GroupId,
        nodes: &[NodeId],
        root: &Membership,
    ) -> Result<(), &'static str> {
        self.assign(group, nodes, &[])?;
        let shard = self.placed_shard(group).ok_or("a partition that does not exist")?;
        let holders = holders(root);
        let zone_of = |node: NodeId| holders.iter().find(|it| it.node == node)?.zone;
        let zones = Vec::from_iter(nodes.iter().filter_map(|it| zone_of(*it)));
        // Only an assignment of two nodes needs a spare one.
        let spare = shard.nodes().filter(|it| !nodes.contains(it)).min_by_key(|it| {
            (self.is_unavailable(*it), zone_of(*it).is_some_and(|zone| zones.contains(&zone)))
        });
        let count = shard.assigned_replicas().unwrap_or_default() as usize;
        let members = initial_members(nodes.iter().copied().chain(spare).take(count), root);
        if 2 * members.iter().filter(|it| self.unavailable.contains(&it.node)).count()
            >= members.len()
        {
            return Err("a new partition without a majority of its replicas on nodes that are up");
        }
        self.change_shard(group, &mut |shard| {
            shard.nodes = members.iter().map(|it| it.node).collect();
            shard.leader = nodes.first().map(|it| it.0);
            shard.bootstrap.iter_mut().for_each(|it| it.members.clone_from(&members));
        });
        Ok(())
    }

    /// Ends the reassignments that wait only for removed members, which never return. The partitions keep their replicas.
    pub(super) fn end_stranded_reassignments(&mut self, root: &Membership) {
        let is_stranded = |shard: &&ShardEntry| {
            let mut awaited = shard.assigned().filter(|it| !shard.nodes.contains(&it.0)).peekable();
            shard.original().next().is_some()
                && !shard.is_moving()
                && awaited.peek().is_some()
                && awaited.all(|node| root.get(node).is_none())
        };
        let stranded = Vec::from_iter(self.placed().filter(is_stranded).map(ShardEntry::group));
        for group in stranded {
            self.change_shard(group, &mut |shard| {
                shard.assignment.iter_mut().for_each(|it| it.original.clear());
            });
        }
    }

    /// Asks the leader of a term to yield to a node, also while the balancer is off.
    pub fn request_election(&mut self, group: GroupId, term: u64, node: NodeId) {
        self.change_shard(group, &mut |shard| {
            if shard.nodes.contains(&node.0) {
                (shard.leader, shard.yielding_term) = (Some(node.0), term);
            }
        });
    }
}

impl ShardEntry {
    /// The nodes that a user has chosen, in the user's order; none if the balancer chooses.
    pub fn assigned(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.assignment.iter().flat_map(|it| &it.nodes).copied().map(NodeId)
    }

    /// The nodes from before a reassignment that is in progress; else none.
    pub fn original(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.assignment.iter().flat_map(|it| &it.original).copied().map(NodeId)
    }

    /// The replica count of its assignment, which replaces that of its keyspace.
    pub fn assigned_replicas(&self) -> Option<u32> {
        self.assignment.as_ref().map(|it| it.replicas)
    }

    /// Whether the leader of a term was [asked to yield](Directory::request_election).
    pub(crate) fn is_election_requested(&self, term: u64) -> bool {
        self.yielding_term == term
    }

    /// Has the assignment follow a move by hand. The balancer would undo the move otherwise.
    pub(super) fn replace_assigned(&mut self, from: NodeId, to: NodeId) {
        if let Some(assignment) = self.assignment.as_mut().filter(|it| !it.nodes.contains(&to.0)) {
            assignment.nodes.iter_mut().filter(|it| **it == from.0).for_each(|it| *it = to.0);
        }
    }

    /// Ends the reassignment if the replicas are where it wants them.
    pub(super) fn finish_reassignment(&mut self) {
        if !self.is_moving()
            && let Some(assignment) = &mut self.assignment
            && self.nodes.len() <= assignment.replicas as usize
            && assignment.nodes.iter().all(|it| self.nodes.contains(it))
        {
            assignment.original.clear();
        }
    }
}

fn numbers(nodes: &[NodeId]) -> Vec<u64> {
    nodes.iter().map(|node| node.0).collect()
}
