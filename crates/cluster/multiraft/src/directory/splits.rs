//! What the directory says about splits of the shards with slots. The shard's own log decides, and the directory follows.
//!
//! A split that takes all slots *replaces* its shard. So a shard moves to another event loop: the new group begins there.

use quorate_core::GroupId;

use super::{Directory, ShardEntry};
use crate::EVENT_LOOPS_MAX;

/// A split that is to be made.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct Plan {
    /// The first slot of the new shard.
    #[prost(uint32, tag = "1")]
    pub at: u32,
    /// The group of the new shard.
    #[prost(uint32, tag = "2")]
    pub group: u32,
    /// Whether the cluster has chosen it, and no operator. Since level 21.
    #[prost(bool, tag = "13")]
    is_automatic: bool,
    /// The new shard's [data loop](ShardEntry::given_loop). Since level 21.
    #[prost(uint32, optional, tag = "14")]
    pub data_loop: Option<u32>,
    /// Whether an operator wants it not to happen. Since level 21.
    #[prost(bool, tag = "15")]
    pub is_cancelled: bool,
}

impl Directory {
    /// The shards that are to be split.
    pub fn planned(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.shards.iter().filter(|shard| shard.plan.is_some()).map(ShardEntry::group)
    }

    /// The next directory, in which a shard is to be split: at a slot, or in the middle. The error says what is refused.
    pub fn plan_split(&self, group: GroupId, at: Option<u16>) -> Result<Directory, &'static str> {
        let shard = self.shard_to_split(group)?;
        let middle = (shard.first_slot + shard.last_slot).div_ceil(2);
        let at = at.map_or(middle, u32::from);
        if at <= shard.first_slot || at > shard.last_slot {
            return Err(
                "a split that leaves a half without slots; choose a slot of the shard other than its first",
            );
        }
        Ok(self.with_split(shard, at))
    }

    /// The next directory, in which a shard is to be split for its size or its load. See [`Directory::plan_split`].
    pub fn plan_automatic_split(
        &self,
        group: GroupId,
        at: Option<u16>,
    ) -> Result<Directory, &'static str> {
        Ok(self.plan_split(group, at)?.change_plan(group, &|plan| plan.is_automatic = true))
    }

    /// The next directory, in which a shard is to be replaced by one in a [data loop](ShardEntry::given_loop). It needs level 21.
    pub fn plan_loop_move(&self, group: GroupId, to: u32) -> Result<Directory, &'static str> {
        let shard = self.shard_to_split(group)?;
        if to >= EVENT_LOOPS_MAX {
            return Err("an event loop that no node can have; they are counted from 1 to 16");
        }
        Ok(self.with_split(shard, shard.first_slot).with_split_to_loop(group, to))
    }

    /// This directory, in which the new shard of a planned split is to begin in a data loop. It needs level 21.
    #[must_use]
    pub fn with_split_to_loop(self, group: GroupId, to: u32) -> Directory {
        self.change_plan(group, &|plan| plan.data_loop = Some(to))
    }

    /// The next directory, in which a split or a merge is to be cancelled. Its shard may have decided it already.
    pub fn plan_cancellation(&self, group: GroupId) -> Result<Directory, &'static str> {
        let shard = self.placed_shard(group);
        let shard = shard.ok_or("a shard that does not exist; see quorate shards list")?;
        match (shard.plan, shard.merge()) {
            (Some(_), _) => Ok(self.successor().change_plan(group, &|it| it.is_cancelled = true)),
            (_, Some(merge)) => Ok(self.with_cancelled_merge(merge.id)),
            _ if shard.halves.is_some() => Ok(self.without_halves(group)),
            _ => Err(
                "a cancellation while the shard neither splits nor merges; see quorate shards list",
            ),
        }
    }

    /// The next directory, without a split that its shard has cancelled.
    pub fn drop_split(&self, group: GroupId) -> Directory {
        let mut next = self.successor();
        next.change_shard(group, &mut |shard| shard.plan = None);
        next
    }

    /// The next directory, in which a split that was planned is made.
    pub fn complete_split(&self, group: GroupId) -> Directory {
        let mut next = self.clone();
        let Some(place) = next.shards.iter().position(|shard| shard.group == group.0) else {
            return next;
        };
        let old = &mut next.shards[place];
        let Some(Plan { at, group, is_automatic, data_loop, .. }) = old.plan.take() else {
            return next;
        };
        next.version += 1;
        if at == old.first_slot {
            let new = ShardEntry { group, data_loop, bootstrap: None, merged: 0, ..old.clone() };
            next.former.push(std::mem::replace(old, new));
            return next;
        }
        let last_slot = std::mem::replace(&mut old.last_slot, at - 1);
        (old.bytes, old.load) = (old.bytes / 2, old.load / 2);
        // A repair may have begun after the entry of the split. The new shard has the members of that entry.
        let new = ShardEntry {
            group,
            first_slot: at,
            last_slot,
            nodes: old.nodes.clone(),
            joining_node: old.joining_node,
            second_joining_node: old.second_joining_node,
            leaving: old.leaving.clone(),
            is_pinned: old.is_pinned,
            bytes: old.bytes,
            load: old.load,
            is_split_off_automatically: is_automatic,
            data_loop,
            ..ShardEntry::default()
        };
        next.shards.insert(place + 1, new);
        next
    }

    fn shard_to_split(&self, group: GroupId) -> Result<&ShardEntry, &'static str> {
        if self.shard(group).is_some() && self.shards.iter().all(|it| it.group() != group) {
            return Err(
                "a split of a shard without slots; name a key for etcd's, or add partitions with quorate topic alter",
            );
        }
        self.idle_shard(group)
    }

    fn with_split(&self, shard: &ShardEntry, at: u32) -> Directory {
        let mut next = self.successor();
        let (group, data_loop) = (next.allocate_groups(1), shard.data_loop);
        let plan = Plan { at, group, data_loop, ..Plan::default() };
        next.change_shard(shard.group(), &mut |shard| shard.plan = Some(plan));
        next
    }

    fn change_plan(mut self, group: GroupId, change: &dyn Fn(&mut Plan)) -> Directory {
        self.change_shard(group, &mut |shard| shard.plan.iter_mut().for_each(change));
        self
    }
}

impl ShardEntry {
    /// How it is to be split, if it is.
    pub fn plan(&self) -> Option<Plan> {
        self.plan
    }

    /// Whether a state of its group has made the planned split, by the state's last slot and its last merge. A state that has
    /// missed a merge lacks the upper slots too.
    pub fn is_split_in(&self, last_slot: u32, merged: u32) -> bool {
        self.plan.is_some_and(|plan| last_slot < plan.at) && merged >= self.merged
    }

    /// The data loop that it was given, counted from 0. A node with fewer data loops counts round. It never changes for a group.
    pub fn given_loop(&self) -> Option<u32> {
        self.data_loop
    }
}
