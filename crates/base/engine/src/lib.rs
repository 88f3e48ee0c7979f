//! Where a shard keeps its data: an ordered map of byte strings that may be larger than memory.
//!
//! An [`Engine`] takes batches. A batch is visible immediately, and durable *later*. The node's log keeps every entry until
//! the engine reports that its effect is durable, so an engine needs no log of its own. After a crash it has a prefix of its
//! batches, each of them complete, and at least those that it had reported as durable. The later entries are applied again.
//!
//! *Life of a batch.* [`Engine::write`] makes it visible and returns its number. [`Engine::flush`] starts to make all
//! written batches durable, and returns immediately. [`Engine::poll`], called regularly, returns the last durable batch, and
//! reports errors.
//!
//! A [`View`] is the map as it was when the view was taken. It does not change while it is held, however much is
//! written. Reading a view blocks neither the writer nor other readers, and may be done on another thread.
//!
//! *Life of an import.* [`Engine::import`] opens an empty map beside the one in use; sorted pairs are added to it; and
//! [`Engine::adopt`] replaces the one in use with it, durably and atomically: a crash leaves the old map or the new one.
//! [`snapshot`] carries a view to an import on another node, in chunks. The engine keeps what a
//! [resumable](AnyEngine::import_resumably) import has received, so that the next one needs only the rest.
//!
//! *Life of a split.* [`AnyEngine::inherit`] begins an import with some ranges of a view, and shares the view's files.
//! [`AnyEngine::drop_ranges`] removes those ranges from the old map. Neither visits the keys in files.
//! [`AnyEngine::reopen_range`] takes a range back, for a merge of shards.
//!
//! The stores are not generic over the engine: they hold an [`AnyEngine`].
//!
//! What must never live here: the meaning of the bytes, which only the store knows.
//!
//! Open first: this file, then [`memory`], then [`lsm`].

mod any;
mod disk;
mod dropped;
pub mod lsm;
pub mod memory;
mod priority;
mod reclaim;
pub mod snapshot;

use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use thiserror::Error;

pub use any::{AnyEngine, AnyImport, AnyView, ViewRef};
pub use disk::DiskSpace;
pub use lsm::{
    EngineOptions, FlushObserver, Limits, LongWrites, LsmEngine, RangeLimits, Resources,
};
pub use memory::{MemoryDisk, MemoryEngine};
pub use priority::lower_thread_priority;
pub use reclaim::{Effort, Reclaim};

/// The longest key; the shortest has one byte. What a client names a thing is checked before it comes here. Keys that begin with
/// two bytes of 255 are reserved for the engine.
pub const KEY_BYTES_MAX: usize = 65_535;

/// The end of the text of [lost](EngineError::is_lost) data.
pub const NO_OTHER_COPY: &str = "and there is no other copy";

/// The place of a batch among all that were given to an engine since it was opened, counted from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchNumber(pub u64);

/// Why an engine could not do what it was asked.
#[derive(Clone, Debug, Error, PartialEq, Eq, Hash)]
pub enum EngineError {
    /// What was read is not what was written. The data must be had from another replica.
    #[error("{what} is damaged: {why}")]
    Corrupt {
        /// The file, or what is known of the place.
        what: String,
        /// How that was found.
        why: String,
    },
    /// There is no space left for what is to be made durable. Nothing is lost, and it goes on once there is.
    #[error("no space is left on the disk that holds {what}")]
    Full {
        /// The directory.
        what: String,
    },
    /// The disk failed.
    #[error("cannot {action} {what}: {why}")]
    Io {
        /// What was tried.
        action: &'static str,
        /// On what.
        what: String,
        /// What the system said.
        why: String,
    },
}

impl EngineError {
    /// Whether what was written is lost here. Every other error may pass, and says nothing against the data.
    pub fn is_damage(&self) -> bool {
        matches!(self, EngineError::Corrupt { .. })
    }

    /// Whether this is damage that no replica can repair, so that no repeated request will succeed.
    pub fn is_lost(&self) -> bool {
        matches!(self, EngineError::Corrupt { why, .. } if why.ends_with(NO_OTHER_COPY))
    }

    /// The same error in the only copy of the data: damage is then [lost](EngineError::is_lost).
    #[must_use]
    pub fn in_only_copy(self) -> Self {
        match self {
            EngineError::Corrupt { what, why } if !why.ends_with(NO_OTHER_COPY) => {
                EngineError::Corrupt { what, why: format!("{why}, {NO_OTHER_COPY}") }
            }
            other => other,
        }
    }
}

/// The result of asking an engine.
pub type Result<T, E = EngineError> = std::result::Result<T, E>;

/// Changes that become visible together, and durable together. Of two changes to one key the later counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// Each key with its new value, or none if it is to go.
    changes: Vec<(Bytes, Option<Bytes>)>,
}

impl Batch {
    /// Sets a key.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        let key = key.into();
        assert_key(&key);
        self.changes.push((key, Some(value.into())));
    }

    /// Removes a key, whether it is there or not.
    pub fn delete(&mut self, key: impl Into<Bytes>) {
        let key = key.into();
        assert_key(&key);
        self.changes.push((key, None));
    }

    /// The changes, in order.
    pub fn changes(&self) -> &[(Bytes, Option<Bytes>)] {
        &self.changes
    }

    /// Takes the changes out, in order, and leaves the batch empty.
    pub fn drain(&mut self) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + '_ {
        self.changes.drain(..)
    }

    /// Whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }
}

/// What can be read: an engine as it is now, or a view of it as it was.
pub trait View {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>>;

    /// The pairs of a range of keys in ascending order. Nothing is read before it is asked for.
    fn scan(
        &self,
        range: impl RangeBounds<Bytes>,
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes)>>;

    /// As [`View::scan`], but also gives keys without a value: keys that were deleted, as long as the engine has to pass over
    /// them. The first pass after large deletions may meet millions, and a caller that must not take long can break off.
    fn pass(
        &self,
        range: impl RangeBounds<Bytes>,
    ) -> impl Iterator<Item = Result<(Bytes, Option<Bytes>)>> {
        self.scan(range).map(|pair| pair.map(|(key, value)| (key, Some(value))))
    }
}

/// How much an engine holds, as far as it knows without looking.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// What its files occupy, in bytes. [Dropped ranges](AnyEngine::drop_ranges) do not count, but are freed only later.
    pub disk_bytes: u64,
    /// What is visible and not durable yet, in bytes of keys and values.
    pub unflushed_bytes: u64,
    /// The part of that which no flush has begun to make durable, with what it takes of memory beside.
    pub fresh_bytes: u64,
    /// The memory that flushes will free, including the flushes that have begun.
    pub memory_bytes: u64,
    /// The approximate memory of a merge of long values that runs or is due; 0 while merges wait for [`LongWrites`].
    pub merge_bytes: u64,
    /// Whether its files were being merged when it was last polled. The old ones stay until a poll finds that done.
    pub is_merging: bool,
}

/// An ordered map that survives crashes (see the [module](self)).
pub trait Engine: View + Sized + 'static {
    /// The map as it was at one moment.
    type View: View + Clone + Send + Sync + 'static;
    /// A map that is being filled, to take this one's place.
    type Import: Import;

    /// A hint that these keys are about to be read, and perhaps written. An engine may find them together in less time than
    /// one after the other.
    fn prefetch(&self, _keys: impl Iterator<Item = Bytes>, _will_write: bool) {}

    /// Makes a batch visible, and empties it. Its name is its place.
    fn write(&mut self, batch: &mut Batch) -> BatchNumber;

    /// The map as it is now.
    fn view(&self) -> Self::View;

    /// Starts to make all previous writes durable, and returns immediately.
    fn flush(&mut self);

    /// The newest batch that is durable, it and all before it; and carries on with what goes on behind. An error is
    /// not the end: what is visible stays so, and what failed is tried again, and reported until it has succeeded. Damage that
    /// a reader of a view has found is reported too, until another map is adopted.
    fn poll(&mut self) -> Result<BatchNumber>;

    /// As [`Engine::poll`], for a map that has no other copy. It reports damage only if the engine can take no more writes.
    /// `may_move` lets it move a damaged file out of the way of its merges. Earlier versions would merge such a tree wrongly.
    fn poll_despite_damage(&mut self, _may_move: bool) -> Result<BatchNumber> {
        self.poll()
    }

    /// How much it holds.
    fn size(&self) -> Size;

    /// Flushes, and begins to free the space of deleted and overwritten values. The engine must be polled until it
    /// [merges](Size::is_merging) no more. An engine that keeps no such values has nothing to do.
    fn reclaim(&mut self, _effort: Effort) -> Reclaim {
        Reclaim::done()
    }

    /// The check of the file with the highest number below this one, if there is such a file. New files get higher numbers, so a
    /// walk down from [`u64::MAX`] ends however much is written.
    fn scrub(&self, _below: u64) -> Option<Scrub> {
        None
    }

    /// As [`View::pass`] from a key on, but it goes on behind damage. A key whose newest value may be damaged is left out, or
    /// has no value. An older value is never given in its place. The errors are those that may pass.
    fn salvage(&self, from: Bytes) -> impl Iterator<Item = Result<(Bytes, Option<Bytes>)>> {
        self.pass(from..).filter(|pair| !pair.as_ref().is_err_and(EngineError::is_damage))
    }

    /// Begins to fill another map. One that was begun before and not adopted is dropped.
    fn import(&mut self) -> Result<Self::Import>;

    /// Replaces this map by the imported one; views of the old one stay valid. When this returns that is durable: after a
    /// crash, it is the imported map that is there. Batches are counted on.
    fn adopt(&mut self, import: Self::Import) -> Result<()>;
}

/// Is told the first and the last key that a damaged part of a map may have had.
pub type OnDamage<'a> = &'a dyn Fn(&[u8], &[u8]);

/// The check of one file, in steps and on any thread. The file stays while this is held.
pub type Scrub = Box<dyn FileCheck>;

/// What a [`Scrub`] does.
pub trait FileCheck: Send {
    /// The file's number, for [`Engine::scrub`].
    fn number(&self) -> u64;

    /// Reads about so many more bytes, and returns how many. With fewer than that, the file is checked and sound.
    ///
    /// # Errors
    /// Damage, or another reason why the file cannot be read.
    fn step(&mut self, bytes_max: u64) -> Result<u64>;

    /// Has the next poll report damage that a step has found, unless the file has been replaced since.
    fn report(&self, damage: &EngineError);
}

/// A map that is being filled.
pub trait Import {
    /// Adds a pair. Keys must rise.
    fn add(&mut self, key: Bytes, value: Bytes) -> Result<()>;
}

fn assert_key(key: &[u8]) {
    assert!(!key.is_empty(), "a key is empty");
    assert!(key.len() <= KEY_BYTES_MAX, "a key is longer than an engine can keep");
}

/// Whether a range can hold any key, by its bounds alone.
fn may_hold_a_key(range: &impl RangeBounds<Bytes>) -> bool {
    use Bound::{Excluded, Included};
    match (range.start_bound(), range.end_bound()) {
        (Included(start), Included(end)) => start <= end,
        (Included(start) | Excluded(start), Included(end) | Excluded(end)) => start < end,
        _ => true,
    }
}
