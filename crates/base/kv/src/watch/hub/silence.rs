//! Keeps the watches that wait for a silent shard out of the way of the others.
//!
//! A watch is *held* while it has keys in a silent shard, and lacks a revision up to that shard's last commit. It is behind, so
//! it is told no progress, but it is not served. No other watch needs those changes of the shard, so the hub reads around them.

use bytes::Bytes;
use quorate_core::SortedSet;
use quorate_engine::EngineError;

use super::Hub;
use crate::request::{KeyRange, Revision};
use crate::store::Changes;
use crate::watch::Wanted;
use crate::watch::index::{Index, WatchKey};

/// A shard that does not give its changes at present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SilentShard {
    /// Its keys.
    pub keys: KeyRange,
    /// The revision of its last commit.
    pub last: Revision,
}

#[derive(Debug, Default)]
pub(super) struct Silence {
    shards: Vec<SilentShard>,
    pub(super) held: SortedSet<WatchKey>,
    /// Whether a read has failed that no silent shard explains. It may have needed more time.
    pub(super) is_patient: bool,
}

impl Silence {
    /// The silent shards that have commits from a revision on.
    fn since(&self, from: Revision) -> impl Iterator<Item = &SilentShard> {
        self.shards.iter().filter(move |shard| from <= shard.last)
    }

    fn holds_up(&self, range: &KeyRange, next: Revision) -> bool {
        self.since(next).any(|shard| range.within(&shard.keys).is_some())
    }
}

impl Hub {
    /// Whether the changes are in shards.
    pub fn is_sharded(&self) -> bool {
        self.newest().is_sharded
    }

    /// Whether watches may wait for a shard. Then the owner calls [`Hub::set_silent`] from time to time.
    pub fn has_silent_shards(&self) -> bool {
        !self.silence.shards.is_empty()
    }

    /// Says which shards are silent after a step has failed. Returns whether that is news, so that the next step may succeed.
    pub fn explain_failure(&mut self, silent: Vec<SilentShard>) -> bool {
        self.silence.is_patient = silent == self.silence.shards;
        self.set_silent(silent);
        !self.silence.is_patient
    }

    /// Holds the watches that wait for these shards, and lets all others go on.
    pub fn set_silent(&mut self, silent: Vec<SilentShard>) {
        if silent == self.silence.shards {
            return;
        }
        self.silence.shards = silent;
        let changed = self.watches.iter().filter_map(|(key, watching)| {
            let told = if watching.is_level { self.position } else { Revision(0) };
            let next = watching.next.max(told.next());
            let is_held = self.silence.holds_up(&watching.watch.range, next);
            (is_held != self.silence.held.contains(key)).then_some((*key, next))
        });
        for (key, next) in changed.collect::<Vec<_>>() {
            self.level.remove(key, &self.watches[&key].watch.range);
            self.silence.held.remove(&key);
            self.place(key, next);
        }
    }

    /// Makes a watch held, level or behind. `next` is the first revision that it was not told of.
    pub(super) fn place(&mut self, key: WatchKey, next: Revision) {
        let watching = self.watches.get_mut(&key).expect("a watch that is gone has no place");
        watching.next = next;
        if self.silence.holds_up(&watching.watch.range, next) {
            self.fall_behind(key, next);
            self.behind.remove(&(next, key));
            self.silence.held.insert(key);
        } else if next > self.position {
            self.be_level(key);
        } else {
            self.fall_behind(key, next);
        }
    }

    /// The changes for some watches that are not held.
    pub(super) fn read(
        &self,
        watches: &Index,
        (from, upto): (Revision, Revision),
        prev_kv: bool,
    ) -> Result<Changes, EngineError> {
        // The watches may need what a silent shard commits later.
        let upto = self.silence.since(from).map(|shard| shard.last).fold(upto, Revision::min);
        let is_silent = |key: &Bytes| self.silence.since(from).any(|shard| shard.keys.holds(key));
        let wanted = Wanted {
            hull: &|| watches.hull(),
            holds: &|key| watches.concerns(key) && !is_silent(key),
            meets: &|part| watches.meets(part) && !is_silent(&part.start),
            is_urgent: !self.silence.is_patient,
        };
        self.history.read_wanted(from, upto, self.limits.portion, prev_kv, wanted)
    }
}
