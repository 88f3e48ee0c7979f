//! Decides which event loop of a node hosts a shard.

use std::sync::Arc;

use crate::EventLoop;
use crate::directory::{Directory, Kind, ShardEntry};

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
        /// [`SLOTS`](crate::directory::SLOTS) for a loop without slots. So both halves of a split stay in one loop.
        first_slots: Arc<[u16]>,
    },
}

impl LoopLayout {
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
            _ => EventLoop(1 + shard.group().0 % data_loops),
        }
    }

    /// The loop of the guest machine.
    pub fn of_guest(&self) -> EventLoop {
        EventLoop(u32::from(*self != LoopLayout::Uniform))
    }
}
