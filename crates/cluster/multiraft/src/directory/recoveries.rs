//! What the directory says about [shards that are being recovered](crate::recovery). All of it belongs to feature level 9.

use std::sync::Arc;

use quorate_core::{GroupId, NodeId, SortedSet};
use quorate_raft::{Index, Snapshot, Term};

use super::{Directory, InitialMember, Kind, RANGE_GROUPS, ShardEntry, membership_of};
use crate::ROOT;
use crate::recovery::TOKEN_MARGIN;

/// How far apart the first indexes of successive recoveries are. No log grows by so much, so a shard's indexes never go back, and
/// a reader that remembers one finds out that it has missed something.
const INDEX_STEP: u64 = 1 << 48;

/// Tokens are sent as signed numbers, and must have room to rise.
const LAST_TOKEN_MAX: u64 = 1 << 62;

/// Where the last recovery has begun. Each one begins beyond all earlier ones, of which nothing else may be left.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(super) struct Floor {
    #[prost(uint64, tag = "1")]
    first_index: u64,
    #[prost(uint64, tag = "2")]
    pub(super) last_token: u64,
}

/// How the new group of a shard begins. The shard has it until that group has a leader.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Recovery {
    /// The only member.
    #[prost(message, required, tag = "1")]
    member: InitialMember,
    /// The group whose replica at that member is copied; none if the shard begins empty.
    #[prost(uint32, optional, tag = "2")]
    copied: Option<u32>,
    /// The groups whose replicas are kept meanwhile, in case that member is lost too.
    #[prost(uint32, repeated, tag = "3")]
    kept: Vec<u32>,
    #[prost(message, required, tag = "4")]
    floor: Floor,
}

impl Recovery {
    pub(crate) fn member(&self) -> InitialMember {
        self.member
    }

    pub(crate) fn source(&self) -> Option<GroupId> {
        self.copied.map(GroupId)
    }

    pub(crate) fn kept(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.kept.iter().copied().map(GroupId)
    }

    /// The group's fencing tokens are above this one.
    pub(crate) fn last_token(&self) -> u64 {
        self.floor.last_token
    }

    /// What the first state stands for.
    pub(crate) fn first(&self) -> Snapshot {
        let membership = Arc::new(membership_of(&[self.member]));
        Snapshot { index: Index(self.floor.first_index), term: Term(1), membership }
    }
}

impl ShardEntry {
    /// How it is being recovered, if it is.
    pub fn recovery(&self) -> Option<&Recovery> {
        self.recovery.as_ref()
    }

    /// Its [groups](ShardEntry::groups), and those that its recovery keeps.
    pub fn all_groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.groups().chain(self.recovery.iter().flat_map(Recovery::kept))
    }

    /// The groups whose replicas may have its data: [all](ShardEntry::all_groups) of its own, and those that a range comes from.
    pub fn ancestry(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.all_groups()
            .chain(self.parent().filter(|parent| *parent != ROOT))
            .chain(self.origins())
    }
}

impl Directory {
    /// Whether root's leader has last found a member not to be up.
    pub fn is_unavailable(&self, node: NodeId) -> bool {
        self.unavailable.contains(&node.0)
    }

    /// This directory, ready for the recoveries of one decision. `highest` is the highest fencing token that any replica knows.
    pub(crate) fn before_recoveries(&self, highest: u64) -> Result<Directory, &'static str> {
        let Floor { first_index, last_token } = self.recovered.unwrap_or_default();
        let first_index = first_index.saturating_add(INDEX_STEP);
        let last_token = last_token.max(highest).saturating_add(TOKEN_MARGIN);
        if first_index >= Index::END.0 || last_token > LAST_TOKEN_MAX {
            return Err("a recovery that would leave too few fencing tokens or log indexes");
        }
        Ok(Directory { recovered: Some(Floor { first_index, last_token }), ..self.clone() })
    }

    /// Gives a shard a new group, and cancels its split, merge or move. Returns the group and the token that its own exceed.
    pub(crate) fn begin_recovery(
        &mut self,
        old: GroupId,
        member: InitialMember,
        source: Option<GroupId>,
    ) -> Option<(GroupId, u64)> {
        let floor = self.recovered?;
        let group = match RANGE_GROUPS.contains(&old.0) {
            true => self.youngest_range() + 1,
            false => self.allocate_groups(1),
        };
        let unnamed = if RANGE_GROUPS.contains(&old.0) { Kind::RANGES } else { Kind::SLOTS };
        let kind = self.partition_of(old).map_or(unnamed, |(it, _)| it.kind());
        self.note_recovery(old, kind);
        if let Some(merge) = self.placed_shard(old)?.merge() {
            self.forget_merge(merge.id);
        }
        let shard = self.placed_shard(old)?;
        let kept: SortedSet<u32> = shard.ancestry().chain(source).map(|it| it.0).collect();
        let (kept, copied) = (kept.into_iter().collect(), source.map(|it| it.0));
        let new = ShardEntry {
            group,
            first_group: if kind == unnamed { 0 } else { shard.first_group().0 },
            first_slot: shard.first_slot,
            last_slot: shard.last_slot,
            start: shard.start.clone(),
            nodes: vec![member.node],
            bytes: shard.bytes,
            is_split_off_automatically: shard.is_split_off_automatically,
            data_loop: shard.data_loop,
            assignment: shard.assignment.clone(),
            epoch_base: shard.next_epoch_base(kind, 0),
            recovery: Some(Recovery { member, copied, kept, floor }),
            ..ShardEntry::default()
        };
        self.change_shard(old, &mut |shard| shard.clone_from(&new));
        Some((GroupId(group), floor.last_token))
    }

    /// Has a shard whose recovery has just begun run in the data loop of its source.
    pub(crate) fn recover_in_loop(&mut self, group: GroupId, data_loop: u32) {
        self.change_shard(group, &mut |shard| shard.data_loop = Some(data_loop));
    }

    /// The next directory, in which these shards are recovered. Their former groups are dropped.
    pub(crate) fn complete_recoveries(&self, groups: &SortedSet<GroupId>) -> Directory {
        let mut next = self.clone();
        for group in groups {
            next.change_shard(*group, &mut |shard| {
                shard.recovery = None;
                shard.finish_reassignment();
            });
        }
        next.version += 1;
        next
    }
}
