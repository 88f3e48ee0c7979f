//! What the directory says about the shards of the range keyspace. It belongs to feature level 5.
//!
//! Here the directory is the authority: root commits a write only to shards that are live at that place of its log. The keys of
//! a shard never change. A split *retires* it, and gives its keys to new ones. The split of a large shard is planned first, so
//! that its nodes can copy the [`Halves`] while it still serves.

use std::ops::Range;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId};
use quorate_raft::Membership;

use super::{Bootstrap, Directory, REPLICAS, ShardEntry, initial_members};
use crate::ROOT;

/// The groups that are reserved for ranges.
pub const RANGE_GROUPS: Range<u32> = 1_000_000..2_000_000;

/// The most shards that the range keyspace begins with.
pub const RANGES_MAX: u32 = 64;

/// How many of its origins a range remembers.
const ORIGINS_MAX: usize = 8;

const NOT_PLANNED: &str = "a split that is no longer planned";

/// The planned split of a range.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Halves {
    /// The first key of the upper half.
    #[prost(bytes = "bytes", tag = "1")]
    pub at: Bytes,
    /// The group of the lower half. The upper half has the next.
    #[prost(uint32, tag = "2")]
    lower: u32,
    /// The nodes that have copied both.
    #[prost(uint64, repeated, tag = "3")]
    ready: Vec<u64>,
    /// Whether the cluster has chosen it, and no operator. Since level 21.
    #[prost(bool, tag = "14")]
    is_automatic: bool,
}

impl Halves {
    /// The groups of the lower and the upper half.
    pub fn groups(&self) -> [GroupId; 2] {
        [self.lower, self.lower.saturating_add(1)].map(GroupId)
    }

    /// Whether a node has copied both.
    pub fn is_ready_at(&self, node: NodeId) -> bool {
        self.ready.contains(&node.0)
    }
}

impl Directory {
    /// The live shards of the range keyspace, in the order of their keys; none while root has the keys.
    pub fn ranges(&self) -> &[ShardEntry] {
        &self.ranges
    }

    /// The shards that were split, and are kept until their children run.
    pub fn retired(&self) -> &[ShardEntry] {
        &self.retired
    }

    /// Whether the shards share out all keys.
    pub(super) fn has_ranges_in_order(&self) -> bool {
        self.ranges.first().is_none_or(|first| first.start.is_empty())
            && self.ranges.is_sorted_by(|lower, upper| lower.start < upper.start)
    }

    /// Refuses to begin with shards twice.
    pub fn check_unsharded(&self) -> Result<(), &'static str> {
        let refusal = "first shards for a keyspace that has some; use quorate shards split";
        if self.ranges.is_empty() { Ok(()) } else { Err(refusal) }
    }

    /// The next directory, in which root's keys are in shards that are divided at these keys.
    pub fn first_ranges(
        &self,
        bounds: &[Bytes],
        replicas: u32,
        root: &Membership,
    ) -> Result<Directory, &'static str> {
        self.check_unsharded()?;
        let mut next = match &self.placement {
            Some(_) => self.clone(),
            None if self.is_empty() => {
                self.clone().with_placement(if replicas == 0 { REPLICAS } else { replicas })
            }
            None => self.adopt(),
        };
        let placed = next.place_new(
            super::Kind::RANGES,
            bounds.len() + 1,
            next.replicas_or_default(next.range_replicas),
            root,
        );
        for (place, (start, nodes)) in [Bytes::new()].iter().chain(bounds).zip(placed).enumerate() {
            let shard = child(RANGE_GROUPS.start + place as u32, start, ROOT, nodes, root)?;
            next.ranges.push(shard);
        }
        next.version = self.version + 1;
        Ok(next)
    }

    /// This directory, whose first ranges are spread over the event loops. There are so many, unless another keyspace has fixed
    /// their number. It needs feature level 12.
    #[must_use]
    pub fn with_ranges_in_loops(self, count: u32) -> Directory {
        let mut next = self.with_event_loops(count);
        let loops = next.event_loops();
        next.ranges.iter_mut().for_each(|shard| shard.place_in_loops(loops));
        next
    }

    /// The next directory, in which the shard of a key is split before that key. If a shard is named, it must be that one.
    pub fn split_range(
        &self,
        named: Option<GroupId>,
        at: &Bytes,
        root: &Membership,
    ) -> Result<Directory, &'static str> {
        let (mut next, place) = self.with_halves(named, at)?;
        next.retire(place, root)?;
        Ok(next)
    }

    /// As [`Directory::split_range`], but the split is only planned. It needs feature level 12.
    pub fn plan_range_split(
        &self,
        named: Option<GroupId>,
        at: &Bytes,
    ) -> Result<Directory, &'static str> {
        Ok(self.with_halves(named, at)?.0)
    }

    /// This directory, which notes that the split before a key is automatic. That split has just been planned or made. It needs
    /// feature level 21.
    #[must_use]
    pub fn with_automatic_range_split(mut self, at: &Bytes) -> Directory {
        for shard in &mut self.ranges {
            shard.is_split_off_automatically |= shard.start == *at;
            shard.halves.iter_mut().for_each(|halves| halves.is_automatic |= halves.at == *at);
        }
        self
    }

    /// The next directory, in which a node has copied the halves of a range; none if that is nothing new.
    pub fn with_ready_halves(&self, group: GroupId, node: NodeId) -> Option<Directory> {
        let place = self.ranges.iter().position(|shard| shard.group() == group)?;
        self.ranges[place].halves().filter(|halves| !halves.is_ready_at(node))?;
        let mut next = Directory { version: self.version + 1, ..self.clone() };
        next.ranges[place].halves.as_mut()?.ready.push(node.0);
        Some(next)
    }

    /// The next directory, without the planned split of a range. Volumes of its halves may be left, so their groups stay used.
    pub(super) fn without_halves(&self, group: GroupId) -> Directory {
        let mut next = Directory { cancelled_range: self.youngest_range(), ..self.successor() };
        next.change_shard(group, &mut |shard| shard.halves = None);
        next
    }

    /// The next directory, in which the planned split of a range is made.
    pub fn complete_range_split(
        &self,
        group: GroupId,
        root: &Membership,
    ) -> Result<Directory, &'static str> {
        let place =
            self.ranges.iter().position(|shard| shard.group() == group && !shard.is_moving());
        let mut next = Directory { version: self.version + 1, ..self.clone() };
        next.retire(place.ok_or(NOT_PLANNED)?, root)?;
        Ok(next)
    }

    /// The next directory, in which the shard of a key has a planned split; and the place of that shard.
    fn with_halves(
        &self,
        named: Option<GroupId>,
        at: &Bytes,
    ) -> Result<(Directory, usize), &'static str> {
        let group = self
            .ranges
            .iter()
            .rfind(|shard| shard.start <= *at)
            .map(ShardEntry::group)
            .ok_or("a split before the keyspace has shards; start all members with --shards")?;
        let mut next = self.clone();
        let parent = self.idle_shard(named.unwrap_or(group))?;
        if parent.group != group.0 {
            return Err(
                "a split before a key of another shard; leave the id out, or see quorate shards list",
            );
        }
        if parent.start == *at {
            return Err("a split before a key at which a shard begins already");
        }
        let (at, lower) = (Bytes::copy_from_slice(at), self.youngest_range() + 1);
        let place = self.ranges.partition_point(|shard| shard.start < parent.start);
        next.ranges[place].halves = Some(Box::new(Halves { at, lower, ..Halves::default() }));
        next.version += 1;
        Ok((next, place))
    }

    /// Replaces the range at a place by its halves.
    fn retire(&mut self, place: usize, root: &Membership) -> Result<(), &'static str> {
        let mut parent = self.ranges[place].clone();
        let planned = parent.halves.take().ok_or(NOT_PLANNED)?;
        let [lower, upper] = planned.groups();
        let half = |group: GroupId, start, is_split_off_automatically| {
            let half = child(group.0, start, parent.group(), parent.nodes(), root)?;
            // The halves are copied from a replica of their own event loop.
            let ShardEntry { is_pinned, first_slot, last_slot, .. } = parent;
            let (bytes, load) = (parent.bytes / 2, parent.load / 2);
            Ok(ShardEntry {
                is_pinned,
                first_slot,
                last_slot,
                bytes,
                load,
                is_split_off_automatically,
                ..half
            })
        };
        let halves = [
            half(lower, &parent.start, parent.is_split_off_automatically),
            half(upper, &planned.at, planned.is_automatic),
        ]
        .into_iter()
        .collect::<Result<Vec<_>, &'static str>>()?;
        self.ranges.splice(place..=place, halves);
        self.retired.push(ShardEntry { leader: None, ..parent });
        Ok(())
    }

    /// This directory, in which the halves of each split remember where they come from. It needs feature level 9.
    #[must_use]
    pub fn with_origins(mut self) -> Directory {
        for parent in &self.retired {
            let older = &parent.origins[parent.origins.len().saturating_sub(ORIGINS_MAX - 1)..];
            for half in self.ranges.iter_mut().filter(|it| it.parent == parent.group) {
                half.origins = [older, &[parent.group]].concat();
            }
        }
        self
    }

    /// The highest group that a range has had. That shard is live or planned, so no higher group was ever used.
    pub(super) fn youngest_range(&self) -> u32 {
        self.ranges
            .iter()
            .flat_map(ShardEntry::groups)
            .map(|group| group.0)
            .fold(RANGE_GROUPS.start.max(self.cancelled_range), u32::max)
    }

    /// The next directory, without the parents whose children are all established; none if there is no such parent.
    pub fn drop_parents(&self, is_established: impl Fn(GroupId) -> bool) -> Option<Directory> {
        let is_needed = |parent: u32| {
            self.ranges.iter().any(|it| it.parent == parent && !is_established(it.group()))
        };
        let mut next = self.clone();
        for shard in next.ranges.iter_mut().filter(|it| it.parent != 0 && !is_needed(it.parent)) {
            (shard.parent, shard.bootstrap) = (0, None);
        }
        next.retired.retain(|parent| is_needed(parent.group));
        (next != *self).then(|| Directory { version: self.version + 1, ..next })
    }
}

/// A new shard, whose initial members are those of some nodes that are members.
fn child(
    group: u32,
    start: &Bytes,
    parent: GroupId,
    nodes: impl IntoIterator<Item = NodeId>,
    root: &Membership,
) -> Result<ShardEntry, &'static str> {
    let members = initial_members(nodes, root);
    if members.is_empty() {
        return Err("a new shard while no member can have it");
    }
    Ok(ShardEntry {
        group,
        start: Bytes::copy_from_slice(start),
        parent: parent.0,
        nodes: members.iter().map(|member| member.node).collect(),
        leader: Some(members[group as usize % members.len()].node),
        bootstrap: Some(Bootstrap { members, ..Bootstrap::default() }),
        ..ShardEntry::default()
    })
}

impl ShardEntry {
    /// The first key of a range.
    pub fn start(&self) -> &Bytes {
        &self.start
    }

    /// The planned split of a range.
    pub fn halves(&self) -> Option<&Halves> {
        self.halves.as_deref()
    }

    /// The shard that it comes from, as long as that is kept.
    pub fn parent(&self) -> Option<GroupId> {
        (self.parent != 0).then_some(GroupId(self.parent))
    }

    /// The last ranges that it comes from, also if they were dropped. A node that has missed their splits may still have one.
    pub(crate) fn origins(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.origins.iter().copied().map(GroupId)
    }

    /// Whether it is neither being split or recovered, nor beginning, nor moving.
    pub fn is_idle(&self) -> bool {
        self.plan.is_none()
            && self.merge.is_none()
            && self.halves.is_none()
            && self.recovery.is_none()
            && self.parent == 0
            && !self.is_moving()
    }
}
