//! What the directory says about merges of the shards with slots. All of it belongs to feature level 21.
//!
//! The lower shard's log decides, and the directory follows. The upper shard then stays for a moment as a *former* shard: it has
//! no slots, but its replicas still tell the senders of late requests that nothing has happened.

use quorate_core::GroupId;

use super::{Directory, ShardEntry};

/// A merge that is to be made. Both of its shards have it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct MergePlan {
    /// A number that is allocated like a group, so that it is above those of all earlier splits and merges.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// Whether this shard gives its slots to the one before it.
    #[prost(bool, tag = "2")]
    pub is_upper: bool,
    /// Whether an operator wants it not to happen.
    #[prost(bool, tag = "3")]
    pub is_cancelled: bool,
}

impl Directory {
    /// The planned merges, each with its lower and its upper shard.
    pub fn merges(&self) -> impl Iterator<Item = (MergePlan, &ShardEntry, &ShardEntry)> {
        self.shards.windows(2).filter_map(|pair| {
            Some((pair[0].merge().filter(|it| !it.is_upper)?, &pair[0], &pair[1]))
        })
    }

    /// The next directory, in which a shard is to give its slots to the one before it. The error says what is refused.
    pub fn plan_merge(&self, upper: GroupId) -> Result<Directory, &'static str> {
        let place = self.shards.iter().position(|it| it.group() == upper);
        let place =
            place.ok_or("a merge of a shard that is no Redis shard; see quorate shards list")?;
        let lower = place.checked_sub(1).ok_or(
            "a merge of the first shard; name the second one, which then merges into the first",
        )?;
        for shard in &self.shards[lower..=place] {
            self.idle_shard(shard.group())?;
        }
        let mut next = self.successor();
        let id = next.allocate_groups(1);
        for (shard, is_upper) in next.shards[lower..].iter_mut().zip([false, true]) {
            shard.merge = Some(Box::new(MergePlan { id, is_upper, is_cancelled: false }));
        }
        Ok(next)
    }

    /// The next directory, in which the lower shard of a merge has the slots of both.
    pub fn complete_merge(&self, id: u32) -> Directory {
        let mut next = self.drop_merge(id);
        let is_upper = |it: &ShardEntry| it.merge().is_some_and(|it| it.id == id && it.is_upper);
        if let Some(place) = self.shards.iter().position(is_upper).filter(|place| *place > 0) {
            let upper = next.shards.remove(place);
            let lower = &mut next.shards[place - 1];
            (lower.last_slot, lower.merged) = (upper.last_slot, id);
            lower.bytes = lower.bytes.saturating_add(upper.bytes);
            lower.load = lower.load.saturating_add(upper.load);
            lower.is_pinned |= upper.is_pinned;
            next.former.push(upper);
        }
        next
    }

    /// The next directory, without a merge that its lower shard has cancelled.
    pub fn drop_merge(&self, id: u32) -> Directory {
        let mut next = self.successor();
        next.forget_merge(id);
        next
    }

    /// Whether this directory has had the plan of a merge, and has it no more. A shard that it still lists has not merged.
    pub fn has_ended_merge(&self, id: u32) -> bool {
        id < self.next_group && self.merges().all(|(plan, ..)| plan.id != id)
    }

    /// The shards that have just lost all their slots.
    pub fn former(&self) -> &[ShardEntry] {
        &self.former
    }

    /// The next directory, by which the replicas of a former shard are deleted.
    pub fn drop_former(&self, group: GroupId) -> Directory {
        let mut next = self.successor();
        next.former.retain(|it| it.group() != group);
        next
    }

    pub(super) fn former_shard(&self, group: GroupId) -> Option<&ShardEntry> {
        self.former.iter().find(|it| it.group() == group)
    }

    pub(super) fn with_cancelled_merge(&self, id: u32) -> Directory {
        let mut next = self.successor();
        let plans = next.shards.iter_mut().filter_map(|it| it.merge.as_mut());
        plans.filter(|it| it.id == id).for_each(|it| it.is_cancelled = true);
        next
    }

    pub(super) fn forget_merge(&mut self, id: u32) {
        for shard in &mut self.shards {
            shard.merge.take_if(|it| it.id == id);
        }
    }
}

impl ShardEntry {
    /// The same shard with the only slot that no split and no merge changes.
    pub(crate) fn with_first_slot_only(&self) -> Self {
        self.with_only_slot(self.first_slot)
    }

    pub(crate) fn with_only_slot(&self, slot: u32) -> Self {
        ShardEntry { first_slot: slot, last_slot: slot, ..self.clone() }
    }

    /// The merge that it takes part in.
    pub fn merge(&self) -> Option<MergePlan> {
        self.merge.as_deref().copied()
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::NodeId;
    use quorate_raft::Membership;

    use super::*;
    use crate::backup::{Description, StateInfo};
    use crate::{EventLoop, LoopLayout};

    const GROUPS: [GroupId; 3] = [GroupId(1024), GroupId(1025), GroupId(1026)];
    const ID: u32 = 1027;

    fn root() -> Membership {
        Membership::of_voters([NodeId(1)])
    }

    fn three_shards() -> Directory {
        Directory::default().create_slots(3, 0, &root())
    }

    #[test]
    fn the_upper_shard_of_a_merge_is_dropped_only_after_its_time_as_a_former_one()
    -> Result<(), &'static str> {
        assert!(three_shards().plan_merge(GROUPS[0]).is_err());
        let planned = three_shards().plan_merge(GROUPS[1])?;
        assert!(
            planned.plan_merge(GROUPS[2]).is_err() && planned.plan_split(GROUPS[0], None).is_err()
        );
        assert!(!three_shards().has_ended_merge(ID) && !planned.has_ended_merge(ID));
        let merged = planned.complete_merge(ID);
        assert!(merged.shards().iter().map(ShardEntry::slots).eq([0..=10921, 10922..=16383]));
        assert!(merged.shards().iter().all(ShardEntry::is_idle) && !merged.was_dropped(GROUPS[1]));
        assert_eq!(Directory::read(merged.to_bytes()), Ok(merged.clone()));
        assert!(merged.drop_former(GROUPS[1]).was_dropped(GROUPS[1]));
        Ok(())
    }

    #[test]
    fn either_shard_names_a_merge_that_is_to_be_cancelled() -> Result<(), &'static str> {
        let planned = three_shards().plan_merge(GROUPS[1])?;
        assert!(planned.plan_cancellation(GROUPS[2]).is_err());
        for group in &GROUPS[..2] {
            let cancelled = planned.plan_cancellation(*group)?;
            assert!(cancelled.merges().map(|it| it.0.is_cancelled).eq([true]));
            assert_eq!(cancelled.drop_merge(ID).shards(), three_shards().shards());
        }
        Ok(())
    }

    #[test]
    fn slots_follow_their_shard_into_another_loop() -> Result<(), &'static str> {
        let layout = LoopLayout::balanced(&three_shards(), 3);
        let merged = three_shards().plan_merge(GROUPS[1])?.complete_merge(ID);
        assert_eq!(layout.of_slot(&merged, 6000), EventLoop(1));
        assert_eq!(layout.of_group(&merged, GROUPS[1]), Some(EventLoop(2)));
        let moving = merged.plan_loop_move(GROUPS[0], 5)?;
        assert_eq!(layout.of_slot(&moving, 6000), EventLoop(1));
        assert_eq!(layout.of_group(&moving, GroupId(ID + 1)), Some(EventLoop(3)));
        assert_eq!(layout.of_slot(&moving.complete_split(GROUPS[0]), 6000), EventLoop(3));
        Ok(())
    }

    #[test]
    fn a_restore_prefers_a_merged_state_to_the_one_that_it_has_taken_in() {
        let state = |group, first_slot, last_slot, merged| {
            let description =
                Description { first_slot, last_slot, merged, ..Description::default() };
            StateInfo { group, description, ..StateInfo::default() }
        };
        let states = [state(1024, 0, 10921, ID), state(1025, 5461, 10921, 0)];
        let (_, shards) = three_shards().restored(&states, &root());
        assert!(shards.iter().map(|it| it.state).eq([Some(0), Some(0), None]));
    }
}
