//! Decides which event loop of a node hosts a shard.

use std::sync::Arc;

use quorate_core::GroupId;

use crate::directory::{Directory, Kind, RANGE_GROUPS, SLOTS, ShardEntry};
use crate::{EVENT_LOOPS_MAX, EventLoop, GUEST, ROOT};

/// The feature level from which each node has a layout of its own.
pub const LEVEL: u32 = 17;
/// The feature level from which ranges share no loop with the shards of other keyspaces.
pub const RANGE_LOOPS_LEVEL: u32 = 18;
/// Stands for a range loop among the stored first slots.
const RANGE_LOOP: u16 = u16::MAX;

/// How one node divides its replicas among its event loops. A layout changes only while the node is stopped.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LoopLayout {
    /// The layout from before [`LEVEL`]: the directory fixes the number of loops for all nodes, and root's loop has shards too.
    Uniform,
    /// Root has the first loop, *range loops* follow it, and *data loops* come last.
    Own {
        /// How many loops have only ranges. They have the same numbers on all nodes, so no data loop reads their messages.
        ///
        /// A layout from before [`RANGE_LOOPS_LEVEL`] has none. Its data loops have the ranges that are not beside root.
        range_loops: u32,
        /// The first hash slot of each data loop, ascending from 0. Each was the first slot of a shard, or else
        /// [`SLOTS`] for a loop without slots. A shard goes by its first slot, unless the directory gives it a loop.
        ///
        /// All are 0 if the layout is older than the slot keyspace. The loops then share that keyspace's first shards evenly.
        first_slots: Arc<[u16]>,
    },
}

impl LoopLayout {
    /// The first layout of a node. There is none while all shards belong beside root.
    pub fn choose(level: u32, directory: &Directory, data_loops: u32) -> Option<Self> {
        let has_spread_ranges = directory.ranges().iter().any(|it| *it.slots().start() > 0);
        directory.has_event_loops().then(|| match level {
            RANGE_LOOPS_LEVEL.. if has_spread_ranges => {
                let range_loops = (directory.event_loops() - 1).clamp(1, EVENT_LOOPS_MAX / 2);
                let has_data = directory.placed().count() > directory.ranges().len();
                let data_loops =
                    if has_data { data_loops.min(EVENT_LOOPS_MAX - range_loops) } else { 1 };
                LoopLayout::Own { range_loops, first_slots: even_slots(directory, data_loops) }
            }
            _ if level >= LEVEL => LoopLayout::balanced(directory, data_loops),
            _ => LoopLayout::Uniform,
        })
    }

    /// A layout without range loops, whose data loops have about the same number of shards. It needs [`LEVEL`].
    pub fn balanced(directory: &Directory, data_loops: u32) -> Self {
        LoopLayout::Own { range_loops: 0, first_slots: even_slots(directory, data_loops) }
    }

    /// The layout that was stored as these [numbers](LoopLayout::numbers).
    pub fn from_numbers(numbers: &[u16]) -> Self {
        let range_loops = numbers.iter().take_while(|it| **it == RANGE_LOOP).count();
        LoopLayout::Own {
            range_loops: range_loops as u32,
            first_slots: numbers[range_loops..].into(),
        }
    }

    /// A number to store for each loop beside root's. A uniform layout has none, so that earlier versions can open it.
    pub fn numbers(&self) -> Option<Vec<u16>> {
        let LoopLayout::Own { range_loops, first_slots } = self else { return None };
        Some((0..*range_loops).map(|_| RANGE_LOOP).chain(first_slots.iter().copied()).collect())
    }

    /// How many loops after root's have only ranges.
    pub fn range_loops(&self) -> u32 {
        match self {
            LoopLayout::Uniform => 0,
            LoopLayout::Own { range_loops, .. } => *range_loops,
        }
    }

    /// The number of loops, with root's.
    pub fn loops(&self, directory: &Directory) -> u32 {
        match self {
            LoopLayout::Uniform => directory.event_loops(),
            LoopLayout::Own { range_loops, first_slots } => {
                1 + range_loops + first_slots.len() as u32
            }
        }
    }

    /// The loop of the shard that has a hash slot.
    pub fn of_slot(&self, directory: &Directory, slot: u16) -> EventLoop {
        match directory.shard_of(slot) {
            Some(shard) => self.of_shard(directory, Kind::SLOTS, shard),
            None => self.of_first_slot(directory, slot, None),
        }
    }

    /// The loop of a shard with this first slot and this [data loop](ShardEntry::given_loop).
    pub fn of_first_slot(
        &self,
        directory: &Directory,
        slot: u16,
        data_loop: Option<u32>,
    ) -> EventLoop {
        if let (LoopLayout::Own { range_loops, first_slots }, Some(given)) = (self, data_loop) {
            return EventLoop(1 + range_loops + given % first_slots.len() as u32);
        }
        match self {
            LoopLayout::Uniform => EventLoop::of(slot, directory.event_loops()),
            LoopLayout::Own { range_loops, first_slots } if first_slots.last() == Some(&0) => {
                let shards = directory.first_shards();
                let EventLoop(place) = EventLoop::of(slot, shards);
                EventLoop(1 + range_loops + place * shards.min(first_slots.len() as u32) / shards)
            }
            LoopLayout::Own { range_loops, first_slots } => {
                EventLoop(range_loops + first_slots.partition_point(|first| *first <= slot) as u32)
            }
        }
    }

    /// The loop that routes a shard's requests, and hosts its replica if the node has one.
    pub fn of_shard(&self, directory: &Directory, kind: Kind, shard: &ShardEntry) -> EventLoop {
        let slot = *shard.slots().start();
        let LoopLayout::Own { range_loops, first_slots } = self else {
            return self.of_first_slot(directory, slot, None);
        };
        let data_loops = first_slots.len() as u32;
        match kind {
            Kind::SLOTS => self.of_first_slot(directory, slot, shard.given_loop()),
            // A range has a slot only for this purpose, and its halves inherit it.
            Kind::RANGES if slot == 0 => EventLoop::FIRST,
            Kind::RANGES if *range_loops > 0 => {
                let EventLoop(uniform) = EventLoop::of(slot, directory.event_loops());
                EventLoop(1 + uniform.saturating_sub(1) % range_loops)
            }
            Kind::RANGES => EventLoop(1 + EventLoop::of(slot, data_loops).0),
            // A recovery gives a partition a new group, which is copied from the old group's replica.
            _ => EventLoop(1 + range_loops + shard.first_group().0 % data_loops),
        }
    }

    /// The loop of any group, also of one that a planned split will make. None if the directory does not have the group.
    pub fn of_group(&self, directory: &Directory, group: GroupId) -> Option<EventLoop> {
        let (kind, live, retired) = match group {
            ROOT => return Some(EventLoop::FIRST),
            GUEST => return Some(self.of_guest()),
            _ if RANGE_GROUPS.contains(&group.0) => {
                (Kind::RANGES, directory.ranges(), directory.retired())
            }
            _ => (Kind::SLOTS, directory.shards(), directory.former()),
        };
        // Each message for a sibling loop comes here, so the indexes come before the scan.
        if let Some((keyspace, number)) = directory.partition_of(group) {
            return Some(self.of_partition(directory, keyspace.shards.get(number as usize)?));
        }
        let scan = || live.iter().chain(retired).find(|it| it.groups().any(|it| it == group));
        let shard = directory.placed_shard(group).or_else(scan)?;
        Some(match shard.plan().filter(|plan| plan.group == group.0) {
            Some(plan) => self.of_first_slot(directory, plan.at as u16, plan.data_loop),
            None => self.of_shard(directory, kind, shard),
        })
    }

    /// A data loop's place among the data loops, counted from 0, and their number. None unless there are several.
    pub(crate) fn place_among_data_loops(&self, event_loop: EventLoop) -> Option<(u32, u32)> {
        let LoopLayout::Own { range_loops, first_slots } = self else { return None };
        let place = event_loop.0.checked_sub(1 + range_loops)?;
        (first_slots.len() > 1).then_some((place, first_slots.len() as u32))
    }

    /// The loop of a shard of any keyspace with numbered partitions.
    pub fn of_partition(&self, directory: &Directory, shard: &ShardEntry) -> EventLoop {
        self.of_shard(directory, Kind::COORDINATORS, shard)
    }

    /// The loop of the guest machine.
    pub fn of_guest(&self) -> EventLoop {
        EventLoop(self.range_loops() + u32::from(*self != LoopLayout::Uniform))
    }
}

/// The first slots of so many data loops with about the same number of shards.
fn even_slots(directory: &Directory, data_loops: u32) -> Arc<[u16]> {
    let (shards, data_loops) = (directory.shards(), data_loops.max(1) as usize);
    let first_slot = |number: usize| match data_loops.min(shards.len()) {
        0 => 0,
        used => {
            let first = shards.get((number * shards.len()).div_ceil(used));
            first.map_or(SLOTS, |shard| *shard.slots().start())
        }
    };
    (0..data_loops).map(first_slot).collect()
}

#[cfg(test)]
mod tests {
    use quorate_core::NodeId;
    use quorate_raft::Membership;

    use super::*;
    use crate::directory::InitialMember;

    fn root() -> Membership {
        Membership::of_voters([NodeId(1)])
    }

    #[test]
    fn layouts_from_before_and_after_the_slots_agree_and_divide_no_shard() {
        for (shards, loops) in [(1, 4), (3, 2), (4, 1), (4, 16), (16, 4), (100, 7)] {
            let directory =
                Directory::default().create_slots(shards, 0, &root()).with_first_shards();
            let early = LoopLayout::balanced(&Directory::default(), loops);
            let late = LoopLayout::balanced(&directory, loops);
            for shard in directory.shards() {
                let home = late.of_group(&directory, shard.group());
                for slot in [*shard.slots().start(), *shard.slots().end()] {
                    assert_eq!(
                        [&early, &late].map(|it| Some(it.of_slot(&directory, slot))),
                        [home; 2]
                    );
                }
            }
            assert_eq!(late.of_slot(&directory, 0), EventLoop(1));
            assert_eq!(late.of_slot(&directory, SLOTS - 1), EventLoop(shards.min(loops)));
        }
    }

    #[test]
    fn ranges_share_no_loop_with_other_shards() -> Result<(), &'static str> {
        for (first_loops, data_loops) in [(2, 1), (2, 2), (4, 3), (16, 16)] {
            let ranges =
                Directory::default().first_ranges(&["g".into(), "p".into()], 0, &root())?;
            let ranges = ranges.with_ranges_in_loops(first_loops);
            let all = ranges.create_slots(4, 0, &root()).with_first_shards();
            let all = all.create_keyspace(("log", Kind(1)), 1, 1, &root())?;
            for chosen_at in [&ranges, &all] {
                let layout = LoopLayout::choose(RANGE_LOOPS_LEVEL, chosen_at, data_loops)
                    .ok_or("it has loops")?;
                for group in all.placed().map(ShardEntry::group).chain([GUEST]) {
                    let EventLoop(home) = layout.of_group(&all, group).ok_or("it has a loop")?;
                    assert!(home > 0 && home < layout.loops(&all) && home <= EVENT_LOOPS_MAX);
                    assert_eq!(home <= layout.range_loops(), RANGE_GROUPS.contains(&group.0));
                }
                assert_eq!(layout.numbers().map(|it| LoopLayout::from_numbers(&it)), Some(layout));
            }
            assert_eq!(
                LoopLayout::choose(LEVEL, &all, data_loops).map(|it| it.range_loops()),
                Some(0)
            );
        }
        Ok(())
    }

    #[test]
    fn a_recovered_partition_stays_in_its_loop() -> Result<(), &'static str> {
        let created = Directory::default().create_keyspace(("log", Kind(1)), 1, 1, &root())?;
        let (layout, old) = (LoopLayout::balanced(&created, 4), GroupId(1024));
        let mut next = created.before_recoveries(0)?;
        let member = InitialMember { node: 1, incarnation: 0 };
        let (new, _) = next.begin_recovery(old, member, Some(old)).ok_or("the shard exists")?;
        assert_eq!(layout.of_group(&next, new), layout.of_group(&created, old));
        Ok(())
    }
}
