//! The directory: the keyspaces, their shards, and the nodes that have a replica of each. A keyspace is divided by hash slots
//! (this file), by ranges of keys (`ranges.rs`), or into numbered partitions (`keyspaces.rs`).
//!
//! It is a part of the root group's state, and every node has a copy in its own replica of root. It says which replicas there
//! are to be. For requests it is only a hint: a shard's own store knows which slots the shard owns, and checks that when an
//! entry is applied.
//!
//! A change names the version that it was made from. It counts only if that is still the newest one, so two nodes that change
//! the directory at the same time never undo each other's changes. Root logs only the parts that differ (`records.rs`).

mod assignments;
mod catalog;
mod keyspaces;
mod loads;
mod merges;
mod placement;
mod ranges;
mod records;
mod recoveries;
mod restored;
mod shared_map;
mod splits;
mod standby;
mod table;

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_catalog::ClusterRecord;
pub use quorate_catalog::archive::ArchiveOmissions;
pub use quorate_catalog::{Kind, RANGE_KEYSPACE, SLOT_KEYSPACE};
use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_placement::balancer::Step;
use quorate_raft::{Member, Membership, Standing};

use crate::EVENT_LOOPS_MAX;
use crate::wire::WireError;
use assignments::ReplicaAssignment;
pub use keyspaces::{Keyspace, KeyspaceRef};
use loads::MemberDisk;
pub use merges::MergePlan;
pub use placement::{Placement, PlacementChange, REPLICAS};
pub use ranges::{Halves, RANGE_GROUPS, RANGES_MAX};
pub use records::DirectoryRecords;
use recoveries::Floor;
pub use recoveries::Recovery;
pub use restored::RestoredShard;
pub use shared_map::SharedMap;
pub use splits::Plan;
pub use standby::ChooseNodes;
use table::KeyspaceTable;

/// The number of hash slots.
pub const SLOTS: u16 = 16_384;

/// The first group that can be a shard of the slot keyspace. Those below are for the node's configuration.
const FIRST_GROUP: u32 = 1 << 10;

/// The most shards that the keyspace begins with.
pub const SHARDS_MAX: u32 = 1 << 10;

/// The most partitions that a named keyspace begins with. One entry of root's log creates them all.
pub const KEYSPACE_PARTITIONS_MAX: u32 = 10_000;

/// The shards of all keyspaces.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Directory {
    /// Counts the changes; 0 while there are no shards.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// The group that the next new shard gets. No group is used twice.
    #[prost(uint32, tag = "2")]
    next_group: u32,
    /// In the order of their slots, which they share out without a gap.
    #[prost(message, repeated, tag = "3")]
    shards: Vec<ShardEntry>,
    /// Among how many event loops a node with the uniform layout divides the slots; 0 for one. It never changes.
    #[prost(uint32, tag = "15")]
    event_loops: u32,
    /// How many shards the slot keyspace began with; 0 if it began below level 17, or from a backup.
    #[prost(uint32, tag = "47")]
    first_shards: u32,
    /// How they are placed.
    #[prost(message, optional, tag = "4")]
    placement: Option<Placement>,
    /// The live shards of the range keyspace, in the order of their keys.
    #[prost(message, repeated, tag = "5")]
    ranges: Vec<ShardEntry>,
    /// Those that were split, and are kept until their children run.
    #[prost(message, repeated, tag = "6")]
    retired: Vec<ShardEntry>,
    /// The keyspaces with numbered partitions.
    #[prost(oneof = "KeyspaceTable", tags = "7")]
    keyspaces: Option<KeyspaceTable>,
    /// The replica count of the slot keyspace, if it is not [`Placement::replicas`]. Since level 8.
    #[prost(uint32, optional, tag = "8")]
    slot_replicas: Option<u32>,
    /// The same for the range keyspace.
    #[prost(uint32, optional, tag = "9")]
    range_replicas: Option<u32>,
    /// The voters and data nodes that root's leader last found not to be up. New shards avoid them. Since level 8.
    #[prost(uint64, repeated, tag = "10")]
    unavailable: Vec<u64>,
    /// Where the last recovery of a shard has begun. Since level 9.
    #[prost(message, optional, tag = "11")]
    recovered: Option<Floor>,
    /// The members' disks, in the order of their nodes. There are none until their sizes differ. Since level 21.
    #[prost(message, repeated, tag = "102")]
    disks: Vec<MemberDisk>,
    /// The shards whose slots a merge or a move to another loop has just taken. Since level 21.
    #[prost(message, repeated, tag = "103")]
    former: Vec<ShardEntry>,
    /// The highest group of a range when a split of one was last cancelled. Since level 21.
    #[prost(uint32, tag = "104")]
    cancelled_range: u32,
    /// These fields belong to the data models.
    #[prost(oneof = "ClusterRecord", tags = "16, 38, 81, 91")]
    catalog: Option<ClusterRecord>,
}

/// One shard.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct ShardEntry {
    #[prost(uint32, tag = "1")]
    group: u32,
    #[prost(uint32, tag = "2")]
    first_slot: u32,
    #[prost(uint32, tag = "3")]
    last_slot: u32,
    /// The nodes that are to have a replica.
    #[prost(uint64, repeated, tag = "4")]
    nodes: Vec<u64>,
    /// How the shard began, if it began empty.
    #[prost(message, optional, tag = "5")]
    bootstrap: Option<Bootstrap>,
    /// How it is to be split.
    #[prost(message, optional, tag = "6")]
    plan: Option<Plan>,
    /// The nodes that have had a replica, and may still be members.
    #[prost(uint64, repeated, tag = "7")]
    leaving: Vec<u64>,
    /// The one of `nodes` that is being given its replica. This and what follows is set only if there is a [`Placement`].
    #[prost(uint64, optional, tag = "8")]
    joining_node: Option<u64>,
    /// The node that should lead.
    #[prost(uint64, optional, tag = "9")]
    leader: Option<u64>,
    /// Whether a replica was moved by hand.
    #[prost(bool, tag = "10")]
    is_pinned: bool,
    /// The first key of a shard of the range keyspace.
    #[prost(bytes = "bytes", tag = "11")]
    start: Bytes,
    /// The group that such a shard comes from, as long as that is kept; else 0.
    #[prost(uint32, tag = "12")]
    parent: u32,
    /// The size that its leader has last reported. Since level 8.
    #[prost(uint64, tag = "13")]
    bytes: u64,
    /// How its group begins, while it is being recovered. Since level 9.
    #[prost(message, optional, tag = "14")]
    recovery: Option<Recovery>,
    /// What a partition with leader epochs adds to its terms. Since level 9.
    #[prost(uint64, tag = "16")]
    epoch_base: u64,
    /// The last ranges that it comes from by splits, oldest first. Since level 9.
    #[prost(uint32, repeated, tag = "17")]
    origins: Vec<u32>,
    /// The two ranges that are being copied from it, and will take its place. Since level 12.
    #[prost(message, optional, boxed, tag = "28")]
    halves: Option<Box<Halves>>,
    /// The group of a partition before its first recovery; else 0. Versions before level 17 may drop it, and never need it.
    #[prost(uint32, tag = "47")]
    first_group: u32,
    /// The nodes that a user has chosen for a partition. Since level 18.
    #[prost(message, optional, boxed, tag = "48")]
    assignment: Option<Box<ReplicaAssignment>>,
    /// The term whose leader a user has asked to yield to the preferred leader; else 0. Since level 18.
    #[prost(uint64, tag = "49")]
    yielding_term: u64,
    /// Whether its only replica is damaged, and so cannot be copied. Since level 21.
    #[prost(bool, tag = "62")]
    is_damaged: bool,
    /// A second node that is being given its replica, and gets its vote together with `joining_node`. Since level 21.
    #[prost(uint64, optional, tag = "73")]
    second_joining_node: Option<u64>,
    /// The load that was last recorded for it. Since level 21.
    #[prost(uint32, tag = "74")]
    load: u32,
    /// Whether an automatic split has made its first slot. Since level 21.
    #[prost(bool, tag = "75")]
    is_split_off_automatically: bool,
    /// The [data loop](ShardEntry::given_loop) of a shard with slots, if its first slot does not decide. Since level 21.
    #[prost(uint32, optional, tag = "76")]
    data_loop: Option<u32>,
    /// The merge that it takes part in. Since level 21.
    #[prost(message, optional, boxed, tag = "77")]
    merge: Option<Box<MergePlan>>,
    /// The last merge that has given this group slots; else 0. Since level 21.
    #[prost(uint32, tag = "78")]
    merged: u32,
}

/// How an empty shard begins. This never changes, so that a replica that begins late begins in the same way.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Bootstrap {
    #[prost(uint32, tag = "1")]
    first_slot: u32,
    #[prost(uint32, tag = "2")]
    last_slot: u32,
    #[prost(message, repeated, tag = "3")]
    members: Vec<InitialMember>,
}

/// A member that a shard begins with.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct InitialMember {
    #[prost(uint64, tag = "1")]
    /// The node.
    pub node: u64,
    /// The incarnation of the node's memory in the root group at that time.
    #[prost(uint64, tag = "2")]
    pub incarnation: u64,
}

impl Directory {
    /// Reads what root has; the empty directory if it has none.
    ///
    /// # Errors
    /// If it is not well formed, or contradicts itself.
    pub fn read(bytes: Bytes) -> Result<Self, WireError> {
        // From a slice, so that no field keeps all the bytes in memory.
        let mut directory = Directory::decode(&bytes[..])?;
        directory.join_records();
        if directory.event_loops > EVENT_LOOPS_MAX {
            return Err(WireError::Unknown("number of event loops"));
        }
        if !directory.has_ranges_in_order() {
            return Err(WireError::Unknown("order of keys"));
        }
        let mut next = 0;
        for shard in &directory.shards {
            let is_in_order = shard.first_slot == next
                && shard.first_slot <= shard.last_slot
                && shard.last_slot < u32::from(SLOTS);
            if !is_in_order {
                return Err(WireError::Unknown("order of slots"));
            }
            next = shard.last_slot + 1;
        }
        Ok(directory)
    }

    /// In one piece, as root keeps it before level 8.
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// This directory as the next version.
    pub fn successor(&self) -> Directory {
        Directory { version: self.version + 1, ..self.clone() }
    }

    /// Whether groups were created since an earlier version, even if they are gone again.
    pub fn has_new_groups_since(&self, earlier: &Directory) -> bool {
        self.next_group > earlier.next_group
    }

    /// No group that a later directory adds has a lower id.
    pub fn next_group(&self) -> u32 {
        self.next_group
    }

    /// Whether root has all data of the cluster. The settings of an archive alone do not change that.
    pub fn is_unused(&self) -> bool {
        self.version == 0
            || (self.catalog().has_only_settings()
                && self.placement.is_none()
                && self.placed().next().is_none())
    }

    /// Whether there is a slot keyspace.
    pub fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }

    /// Whether the number of event loops is fixed: there are slots or partitions, or ranges in several loops.
    pub fn has_event_loops(&self) -> bool {
        !self.shards.is_empty()
            || self.keyspaces.is_some()
            || (self.event_loops > 1 && !self.ranges.is_empty())
    }

    /// The shards, in the order of their slots.
    pub fn shards(&self) -> &[ShardEntry] {
        &self.shards
    }

    /// The shard that should own a slot.
    pub fn shard_of(&self, slot: u16) -> Option<&ShardEntry> {
        let slot = u32::from(slot);
        let place = self.shards.partition_point(|shard| shard.last_slot < slot);
        self.shards.get(place).filter(|shard| shard.first_slot <= slot)
    }

    /// Among how many event loops a node with the uniform layout divides the slots.
    pub fn event_loops(&self) -> u32 {
        self.event_loops.max(1)
    }

    /// The slots form so many equal parts, and each shard lies within one part.
    pub(crate) fn first_shards(&self) -> u32 {
        self.first_shards.clamp(1, SLOTS.into())
    }

    /// This directory, which notes that its slot keyspace has just been created. It needs feature level 17.
    #[must_use]
    pub fn with_first_shards(mut self) -> Self {
        self.first_shards = self.shards.len() as u32;
        self
    }

    /// This directory, for a keyspace that is to have so many event loops. Once it is [fixed](Directory::has_event_loops) the
    /// number stays, because it says where replicas are.
    pub fn with_event_loops(self, count: u32) -> Self {
        let count = if self.has_event_loops() { self.event_loops } else { count };
        // Earlier versions must be able to keep a directory of one loop.
        Directory { event_loops: if count > 1 { count } else { 0 }, ..self }
    }

    /// The live shards of all keyspaces: those that the balancer places.
    pub fn placed(&self) -> impl Iterator<Item = &ShardEntry> {
        self.shards.iter().chain(&self.ranges).chain(self.partitioned().flat_map(|it| &it.shards))
    }

    /// All shards, the retired ones too.
    pub fn all(&self) -> impl Iterator<Item = &ShardEntry> {
        self.placed().chain(&self.retired)
    }

    /// The shard that is a group.
    pub fn shard(&self, group: GroupId) -> Option<&ShardEntry> {
        self.placed_shard(group).or_else(|| self.retired.iter().find(|it| it.group == group.0))
    }

    /// The shard that is a group, unless it is retired.
    pub(crate) fn placed_shard(&self, group: GroupId) -> Option<&ShardEntry> {
        let partition = self.partition(group).map(|(_, shard)| shard);
        // The shards of slots are in the order of their groups until one is split or recovered.
        let in_order =
            || self.shards.get(self.shards.binary_search_by_key(&group.0, |it| it.group).ok()?);
        partition
            .or_else(in_order)
            .or_else(|| self.shards.iter().chain(&self.ranges).find(|it| it.group == group.0))
    }

    /// The nodes that may have a replica of a group, also of one that a planned split will make.
    pub fn replicas_of(&self, group: GroupId) -> Vec<NodeId> {
        let shard = self
            .shards_with(group)
            .map(|(_, shard)| shard)
            .find(|shard| shard.groups().any(|it| it == group))
            .or_else(|| self.former_shard(group));
        shard.into_iter().flat_map(|shard| shard.nodes().chain(shard.leaving())).collect()
    }

    /// Whether a group was in an earlier directory, and is gone for good. Any other unknown group is of a later one.
    pub fn was_dropped(&self, group: GroupId) -> bool {
        let was_allocated = match RANGE_GROUPS.contains(&group.0) {
            true => self.ranges.iter().any(|shard| shard.group > group.0),
            false => (FIRST_GROUP..self.next_group).contains(&group.0),
        };
        was_allocated
            && self.shards_with(group).next().is_none()
            && self.former_shard(group).is_none()
    }

    /// The first directory: so many empty shards of about the same size, each with so many replicas, or one at every voter of
    /// the root group if that is 0. Their number is rounded up, so that each event loop has the same number.
    pub fn create_slots(&self, shards: u32, replicas: u32, root: &Membership) -> Directory {
        let mut next = self.clone();
        next.shards = next.new_shards(
            Kind::SLOTS,
            shards.next_multiple_of(self.event_loops()),
            replicas,
            root,
        );
        next.version += 1;
        next
    }

    /// Empty shards with new groups, which share out the slots.
    fn new_shards(
        &mut self,
        kind: Kind,
        shards: u32,
        replicas: u32,
        root: &Membership,
    ) -> Vec<ShardEntry> {
        let placed = self.place_new(kind, shards as usize, replicas, root);
        let first_of = |place: u32| place * u32::from(SLOTS) / shards;
        let first_group = self.allocate_groups(shards);
        let entry = |(place, nodes): (u32, Vec<NodeId>)| {
            let (first_slot, last_slot) = (first_of(place), first_of(place + 1) - 1);
            let members = initial_members(nodes, root);
            ShardEntry {
                group: first_group + place,
                first_slot,
                last_slot,
                nodes: members.iter().map(|member| member.node).collect(),
                bootstrap: Some(Bootstrap { first_slot, last_slot, members }),
                ..ShardEntry::default()
            }
        };
        (0..).zip(placed).map(entry).collect()
    }

    /// Takes so many consecutive groups, and returns the first.
    fn allocate_groups(&mut self, count: u32) -> u32 {
        let first = self.next_group.max(FIRST_GROUP);
        let first = if RANGE_GROUPS.contains(&(first + count)) { RANGE_GROUPS.end } else { first };
        self.next_group = first + count;
        first
    }
}

impl Directory {
    /// A shard that is not being changed.
    fn idle_shard(&self, group: GroupId) -> Result<&ShardEntry, &'static str> {
        let shard = self.placed_shard(group);
        let shard =
            shard.ok_or("a change of a shard that does not exist; see quorate shards list")?;
        if !shard.is_idle() {
            return Err(
                "two changes of one shard at a time; try again when its split, merge, move or recovery is over",
            );
        }
        Ok(shard)
    }

    /// The next directory, in which a replica is moved by hand. The error says what is refused.
    pub fn plan_move(
        &self,
        group: GroupId,
        from: NodeId,
        to: NodeId,
    ) -> Result<Directory, &'static str> {
        let mut next = self.clone();
        let shard = self.idle_shard(group)?;
        if shard.is_damaged {
            return Err("a move of a shard whose only replica is damaged; see quorate doctor");
        }
        if !shard.is_at(from) {
            return Err(
                "a move from a member that has no replica of the shard; see quorate shards list",
            );
        }
        if shard.is_at(to) {
            return Err("a move to a member that has a replica of the shard already");
        }
        if self.placement().is_some_and(|placement| placement.is_draining(to)) {
            return Err("a move to a member that is draining; run quorate shards undrain first");
        }
        next.change_shard(group, &mut |shard| {
            shard.begin(Step::Move { from, to });
            shard.replace_assigned(from, to);
            shard.is_pinned = self.placement.is_some();
            shard.joining_node = shard.joining_node.filter(|_| self.placement.is_some());
        });
        next.version += 1;
        Ok(next)
    }

    /// The next directory, in which the nodes that were to join or to leave these shards have done so.
    pub fn complete_moves(&self, groups: &SortedSet<GroupId>) -> Directory {
        let mut next = self.clone();
        for group in groups {
            next.change_shard(*group, &mut |shard| {
                shard.leaving.clear();
                (shard.joining_node, shard.second_joining_node) = (None, None);
                shard.finish_reassignment();
            });
        }
        next.version += 1;
        next
    }
}

impl ShardEntry {
    /// Gives a partition or a range its event loop. They take turns in the loops beside the first, so that their syncs do not
    /// delay root.
    fn place_in_loops(&mut self, loops: u32) {
        if loops > 1 {
            let slot = (1 + self.group % (loops - 1)) * u32::from(SLOTS) / loops;
            (self.first_slot, self.last_slot) = (slot, slot);
        }
    }

    /// Its group.
    pub fn group(&self) -> GroupId {
        GroupId(self.group)
    }

    /// The group that a partition was created with.
    pub(crate) fn first_group(&self) -> GroupId {
        GroupId(if self.first_group == 0 { self.group } else { self.first_group })
    }

    /// Its group, and those that its planned split will make.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        let own = std::iter::once(self.group).chain(self.plan.map(|plan| plan.group)).map(GroupId);
        own.chain(self.halves().into_iter().flat_map(Halves::groups))
    }

    /// Its slots, as far as root knows.
    pub fn slots(&self) -> RangeInclusive<u16> {
        range(self.first_slot, self.last_slot)
    }

    /// The nodes that are to have a replica.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = NodeId> + Clone + '_ {
        self.nodes.iter().copied().map(NodeId)
    }

    /// Whether a node is to have a replica, or may still be a member.
    pub fn is_at(&self, node: NodeId) -> bool {
        self.nodes.iter().chain(&self.leaving).any(|other| *other == node.0)
    }

    /// Whether a replica is being added, removed or moved.
    pub fn is_moving(&self) -> bool {
        self.joining_node.is_some() || !self.leaving.is_empty()
    }

    /// How it began, if it began empty.
    pub fn bootstrap(&self) -> Option<&Bootstrap> {
        self.bootstrap.as_ref()
    }
}

impl Bootstrap {
    /// The slots that it began with.
    pub fn slots(&self) -> RangeInclusive<u16> {
        range(self.first_slot, self.last_slot)
    }

    /// The members that it began with.
    pub fn membership(&self) -> Arc<Membership> {
        Arc::new(membership_of(&self.members))
    }
}

/// Those of some nodes that are members, with their present incarnations.
fn initial_members(
    nodes: impl IntoIterator<Item = NodeId>,
    root: &Membership,
) -> Vec<InitialMember> {
    let member = |node: NodeId| {
        Some(InitialMember { node: node.0, incarnation: root.get(node)?.incarnation })
    };
    let mut members: Vec<InitialMember> = nodes.into_iter().filter_map(member).collect();
    members.sort_unstable_by_key(|member| member.node);
    members
}

/// Voters that a shard begins with.
pub fn membership_of(founders: &[InitialMember]) -> Membership {
    let members = founders.iter().map(|founder| {
        let (standing, context) = (Standing::Voter, Bytes::new());
        (NodeId(founder.node), Member { standing, incarnation: founder.incarnation, context })
    });
    Membership { members: members.collect::<SortedMap<_, _>>(), outgoing: SortedMap::new() }
}

/// Slots by their numbers, cut to those that exist.
fn range(first: u32, last: u32) -> RangeInclusive<u16> {
    let slot = |number: u32| number.min(u32::from(SLOTS) - 1) as u16;
    slot(first)..=slot(last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EventLoop;

    fn root(nodes: &[u64]) -> Membership {
        let founders = nodes.iter().map(|node| InitialMember { node: *node, incarnation: 0 });
        membership_of(&founders.collect::<Vec<_>>())
    }

    fn slots(directory: &Directory) -> Vec<(u32, u16, u16)> {
        let shards = directory.shards().iter();
        let row = |shard: &ShardEntry| (shard.group, *shard.slots().start(), *shard.slots().end());
        shards.map(row).collect()
    }

    #[test]
    fn shards_share_out_all_slots_and_a_split_gives_the_upper_ones_to_a_new_shard() {
        let first = Directory::default().create_slots(3, 0, &root(&[1, 2, 3]));
        assert_eq!(slots(&first), [(1024, 0, 5460), (1025, 5461, 10921), (1026, 10922, 16383)]);
        let planned = first.plan_split(GroupId(1025), Some(6000)).expect("it can be split");
        assert_eq!(slots(&planned), slots(&first), "the shard decides when it is split");
        assert!(planned.plan_split(GroupId(1025), None).is_err(), "it is being split");
        let split = planned.complete_split(GroupId(1025));
        let expected =
            [(1024, 0, 5460), (1025, 5461, 5999), (1027, 6000, 10921), (1026, 10922, 16383)];
        assert_eq!(slots(&split), expected);
        assert_eq!(Directory::read(split.to_bytes()), Ok(split.clone()));
        for (at, group) in [(0, 1024), (5999, 1025), (6000, 1027), (16383, 1026)] {
            assert_eq!(split.shard_of(at).map(ShardEntry::group), Some(GroupId(group)), "{at}");
        }
    }

    #[test]
    fn a_replica_moves_to_a_node_without_one_and_the_old_node_has_it_until_it_has_left() {
        let first = Directory::default().create_slots(2, 2, &root(&[1, 2, 3]));
        let nodes = |directory: &Directory| -> Vec<u64> {
            directory.shards()[0].nodes().map(|node| node.0).collect()
        };
        assert_eq!(nodes(&first), [1, 2]);
        let group = GroupId(1024);
        assert!(first.plan_move(group, NodeId(1), NodeId(2)).is_err(), "there is one already");
        let planned = first.plan_move(group, NodeId(1), NodeId(3)).expect("it can move");
        assert_eq!(nodes(&planned), [2, 3]);
        assert!(planned.shards()[0].is_at(NodeId(1)));
        assert!(!planned.complete_moves(&[group].into()).shards()[0].is_at(NodeId(1)));
    }

    #[test]
    fn one_version_completes_several_moves() {
        let mut moving = Directory::default().create_slots(3, 1, &root(&[1]));
        for group in 1024..1027 {
            moving = moving.plan_move(GroupId(group), NodeId(1), NodeId(2)).expect("it can move");
        }
        let next = moving.complete_moves(&[1024, 1026].map(GroupId).into());
        assert!(next.placed().map(ShardEntry::is_moving).eq([false, true, false]));
        assert_eq!(next.version, moving.version + 1);
    }

    #[test]
    fn each_event_loop_has_whole_shards_and_as_many_as_the_others() {
        for loops in 1..=EVENT_LOOPS_MAX {
            for shards in [1, 4, 7, 100, SHARDS_MAX] {
                let directory = Directory::default().with_event_loops(loops).create_slots(
                    shards,
                    0,
                    &root(&[1]),
                );
                let each = directory.shards().len() / loops as usize;
                for (place, shard) in directory.shards().iter().enumerate() {
                    for slot in [*shard.slots().start(), *shard.slots().end()] {
                        let expected = EventLoop((place / each) as u32);
                        assert_eq!(EventLoop::of(slot, loops), expected, "{loops}, {shards}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_directory_with_a_gap_is_refused() {
        let mut directory = Directory::default().create_slots(2, 0, &root(&[1]));
        directory.shards.remove(0);
        assert!(Directory::read(directory.to_bytes()).is_err());
    }
}
