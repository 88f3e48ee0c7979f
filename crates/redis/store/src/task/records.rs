//! What is stored of a task and of a queue. `wire/task.rs` has the bytes, and `store/task/queue.rs` the keys.

use bytes::Bytes;

use super::life::Life;
use super::{Rank, State};
use crate::command::UnixMillis;

/// A time that never comes.
pub(crate) const NEVER: UnixMillis = UnixMillis(u64::MAX);

/// A task without its payload and results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    /// See [`Rank::number`].
    pub(crate) number: u64,
    /// The bytes of the results of the steps that are done.
    pub(crate) result_bytes: u64,
    pub(crate) life: Life,
}

/// What a queue knows of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    /// One for each of [`State::ALL`].
    pub(crate) indexes: [Index; State::ALL.len()],
    /// The number of the next task.
    pub(crate) next_number: u64,
    /// The highest token so far. It counts when the queue comes to a shard whose own counter is lower.
    pub(crate) last_token: u64,
    /// The time of the latest change. If that is in the future, the shard's time was rewound.
    pub(crate) changed_at: UnixMillis,
    /// After a rewind: the id from which on tasks may still have times in the future.
    pub(crate) rewinding_from: Option<Bytes>,
}

/// The tasks in one state. A removed entry is a tombstone in the engine, and the two ranks keep scans away from those.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Index {
    pub(crate) count: u64,
    /// No entry is before it.
    pub(crate) floor: Rank,
    /// No entry after it was ever removed.
    pub(crate) last_removed: Rank,
}

/// A whole task, as it is exported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Exported {
    /// See [`Head::last_token`].
    pub(crate) last_token: u64,
    pub(crate) record: Record,
    pub(crate) payload: Bytes,
    /// One for each step; empty where there is none.
    pub(crate) results: Vec<Bytes>,
}

impl Record {
    /// Its entry in the index.
    pub(crate) fn entry(&self) -> (State, Rank) {
        (self.life.state, Rank { time: self.life.until, number: self.number })
    }
}

impl Default for Index {
    fn default() -> Self {
        Index { count: 0, floor: Rank { time: NEVER, number: 0 }, last_removed: Rank::default() }
    }
}

impl Index {
    pub(crate) fn insert(&mut self, rank: Rank) {
        self.count += 1;
        self.floor = self.floor.min(rank);
    }

    pub(crate) fn remove(&mut self, rank: Rank) {
        self.count = self.count.saturating_sub(1);
        self.last_removed = self.last_removed.max(rank);
        if self.count == 0 {
            self.floor = Index::default().floor;
        }
    }

    /// Whether a scan from the floor may pass tombstones.
    pub(crate) fn has_gaps(&self) -> bool {
        self.last_removed > self.floor
    }
}

impl Rank {
    /// The first rank after a time.
    pub(crate) fn after(time: UnixMillis) -> Rank {
        Rank { time: time.after(1), number: 0 }
    }
}
