//! Decides which event loop of a node hosts a shard.

use std::sync::Arc;

use quorate_core::GroupId;

use crate::directory::{Directory, Kind, RANGE_GROUPS, SLOTS, ShardEntry};
use crate::{EventLoop, GUEST, ROOT};

/// The feature level from which each node has a layout of its own.
pub const LEVEL: u32 = 17;

/// How one node divides its replicas among its event loops. A layout changes only while the node is stopped.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LoopLayout {
    /// The layout from before [`LEVEL`]: the directory fixes the number of loops for all nodes, and root's loop has shards too.
    Uniform,
    /// Root has the first loop, and *data loops* follow it.
    Own {
        /// The first hash slot of each data loop, ascending from 0. Each is the first slot of a shard, or else
        /// [`SLOTS`] for a loop without slots. So both halves of a split stay in one loop.
        ///
        /// All are 0 if the layout is older than the slot keyspace. The loops then share that keyspace's first shards evenly.
        first_slots: Arc<[u16]>,
    },
}

impl LoopLayout {
    /// The first layout of a node. There is none while all shards belong beside root.
    pub fn choose(level: u32, directory: &Directory, data_loops: u32) -> Option<Self> {
        directory.has_event_loops().then(|| match level >= LEVEL {
            true => LoopLayout::balanced(directory, data_loops),
            false => LoopLayout::Uniform,
        })
    }

    /// A layout whose data loops have about the same number of shards. It needs [`LEVEL`].
    pub fn balanced(directory: &Directory, data_loops: u32) -> Self {
        let (shards, data_loops) = (directory.shards(), data_loops.max(1) as usize);
        let first_slot = |number: usize| match data_loops.min(shards.len()) {
            0 => 0,
            used => {
                let first = shards.get((number * shards.len()).div_ceil(used));
                first.map_or(SLOTS, |shard| *shard.slots().start())
            }
        };
        LoopLayout::Own { first_slots: (0..data_loops).map(first_slot).collect() }
    }

    /// The number of loops, with root's.
    pub fn loops(&self, directory: &Directory) -> u32 {
        match self {
            LoopLayout::Uniform => directory.event_loops(),
            LoopLayout::Own { first_slots } => 1 + first_slots.len() as u32,
        }
    }

    /// The loop of a hash slot.
    pub fn of_slot(&self, directory: &Directory, slot: u16) -> EventLoop {
        match self {
            LoopLayout::Uniform => EventLoop::of(slot, directory.event_loops()),
            LoopLayout::Own { first_slots } if first_slots.last() == Some(&0) => {
                let shards = directory.first_shards();
                let EventLoop(place) = EventLoop::of(slot, shards);
                EventLoop(1 + place * shards.min(first_slots.len() as u32) / shards)
            }
            LoopLayout::Own { first_slots } => {
                EventLoop(first_slots.partition_point(|first| *first <= slot) as u32)
            }
        }
    }

    /// The loop that routes a shard's requests, and hosts its replica if the node has one.
    pub fn of_shard(&self, directory: &Directory, kind: Kind, shard: &ShardEntry) -> EventLoop {
        let slot = *shard.slots().start();
        let LoopLayout::Own { first_slots } = self else { return self.of_slot(directory, slot) };
        let data_loops = first_slots.len() as u32;
        match kind {
            Kind::SLOTS => self.of_slot(directory, slot),
            // A range has a slot only for this purpose, and its halves inherit it.
            Kind::RANGES if slot == 0 => EventLoop::FIRST,
            Kind::RANGES => EventLoop(1 + EventLoop::of(slot, data_loops).0),
            // A recovery gives a partition a new group, which is copied from the old group's replica.
            _ => EventLoop(1 + shard.first_group().0 % data_loops),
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
            _ => (Kind::SLOTS, directory.shards(), &[][..]),
        };
        // Each message for a sibling loop comes here, so the indexes come before the scan.
        if let Some((keyspace, number)) = directory.partition_of(group) {
            return Some(self.of_partition(directory, keyspace.shards.get(number as usize)?));
        }
        let scan = || live.iter().chain(retired).find(|it| it.groups().any(|it| it == group));
        Some(self.of_shard(directory, kind, directory.placed_shard(group).or_else(scan)?))
    }

    /// The loop of a shard of any keyspace with numbered partitions.
    pub fn of_partition(&self, directory: &Directory, shard: &ShardEntry) -> EventLoop {
        self.of_shard(directory, Kind::COORDINATORS, shard)
    }

    /// The loop of the guest machine.
    pub fn of_guest(&self) -> EventLoop {
        EventLoop(u32::from(*self != LoopLayout::Uniform))
    }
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
