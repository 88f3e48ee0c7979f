//! An engine's keys with their values in a hash table, as many as the memory holds.
//!
//! A read of one key from a file passes a filter, an index and a block, each in another place of memory, and often has to
//! decompress the block. A row takes one look into a hash table.
//!
//! *A row is never out of date,* because each write sets the row of its key.
//!
//! *Completeness.* A table that has a row for each key also answers for missing keys, so no read of a single key reaches a file.
//! The table of an empty engine is complete. Any other becomes complete by a warm-up (`warm_up`). The first eviction ends that
//! claim. Once the cache has room again, and misses have cost about as much as a warm-up does, the next warm-up begins.
//!
//! *Views* show an earlier moment. A row has the stamp of its last change, so a view reads the rows that have not changed since.
//!
//! *Memory.* The tables of many engines share one limit, which may change at any time (`cache`). Eviction frees whole
//! allocations (`part`), and the table shrinks with its rows (`table`).

mod cache;
mod part;
mod table;
mod warm_up;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use arrayvec::ArrayVec;
use bytes::Bytes;

use super::memtable::prefetch::GROUP;
use super::memtables::Memtables;
use super::scan::Snapshot;
use crate::dropped::Dropped;
use crate::{Batch, Result};
use cache::{Caller, SharedTable};
use table::{Coverage, Table};
use warm_up::WarmUp;

pub(super) use cache::RowCache;

/// A table of this size is freed on another thread.
const LARGE_TABLE_BYTES: u64 = 4 << 20;

/// The rows of one map. They are freed when this is dropped.
pub(super) struct Rows {
    reader: RowReader,
    /// The name of its jobs.
    number: u64,
}

/// Reads the rows of a map. It finds none once the map is closed.
#[derive(Clone)]
pub(super) struct RowReader {
    shared: Arc<SharedTable>,
    /// See [`EngineOptions::rowless`](super::EngineOptions::rowless).
    rowless: &'static [u8],
}

impl Rows {
    /// The rows of a map as it is now. Each later change to the map must pass [`Rows::write`].
    pub(super) fn open(cache: &Arc<RowCache>, rowless: &'static [u8], now: &Snapshot) -> Self {
        let shared = cache.add(Table::new(RandomState::new().hash_one(0), Coverage::Complete));
        let rows = Rows { reader: RowReader { shared, rowless }, number: cache.take_number() };
        if !now.is_empty() {
            rows.warm_up(now);
        }
        rows
    }

    pub(super) fn reader(&self) -> RowReader {
        self.reader.clone()
    }

    pub(super) fn are_complete(&self) -> bool {
        self.reader.shared.lock().coverage == Coverage::Complete
    }

    /// The value of a key: from its row, or else from the map, which then leaves a row.
    pub(super) fn get(&self, key: &[u8], now: &Snapshot) -> Result<Option<Bytes>> {
        if let Some(known) = self.reader.get(key, now) {
            return Ok(known);
        }
        let found = now.get(key)?;
        if !self.reader.has_row(key) {
            return Ok(found);
        }
        let shared = &self.reader.shared;
        let (cache, mut is_due) = (&shared.cache, false);
        let has_room = cache.used_bytes() < cache.bytes_max() / 8 * 7;
        shared.change(Caller::Request, |table| {
            if found.is_some() {
                // The read has sorted all changes, so no write takes this stamp for that of an unsorted one.
                table.fill(key, cache.value_of(found.as_ref()), now.memtables.last_stamp());
            }
            if has_room && let Coverage::Partial { misses_left } = &mut table.coverage {
                *misses_left = misses_left.saturating_sub(1);
                is_due = *misses_left == 0;
            }
        });
        if is_due {
            self.warm_up(now);
        }
        Ok(found)
    }

    /// Sets the rows of a batch, and moves its changes to the memtables.
    pub(super) fn write(&self, batch: &mut Batch, memtables: &mut Memtables) {
        let (shared, mut changes) = (&self.reader.shared, batch.drain().peekable());
        while changes.peek().is_some() {
            let group: ArrayVec<_, GROUP> = changes.by_ref().take(GROUP).collect();
            shared.change(Caller::Request, |table| {
                let keys = group.iter().map(|(key, _)| &key[..]);
                let keys: ArrayVec<_, GROUP> =
                    keys.filter(|key| self.reader.has_row(key)).collect();
                table.prefetch(&keys);
                drop(keys);
                for (key, value) in group {
                    let unsorted = memtables.unsorted_stamps();
                    let stamp = match self.reader.has_row(&key) {
                        true => table.write(&key, shared.cache.value_of(value.as_ref()), unsorted),
                        false => unsorted.end,
                    };
                    memtables.set(stamp, (key, value));
                }
            });
        }
    }

    /// Frees the rows of dropped ranges, which no read uses any more. Later warm-ups wait for that, so they find room.
    pub(super) fn remove(&self, dropped: Dropped) {
        let shared = self.reader.shared.clone();
        let remove = move || {
            crate::lower_thread_priority();
            let mut next = Some(0);
            while let Some(part) = next {
                shared.change(Caller::Background, |table| next = table.remove_from(part, &dropped));
            }
        };
        // If the system gives no thread, the rows stay until they are evicted.
        let _ = self.reader.shared.cache.warmers.run(self.number, remove);
    }

    /// See [`Table::prefetch`].
    pub(super) fn prefetch(&self, keys: &[&[u8]]) -> bool {
        self.reader.shared.lock().prefetch(keys)
    }

    fn warm_up(&self, now: &Snapshot) {
        let RowReader { shared, rowless } = self.reader();
        let number = shared.cache.take_number();
        shared.lock().coverage = Coverage::Warming(number);
        let warm_up = WarmUp { shared: shared.clone(), number, view: now.clone(), rowless };
        if shared.cache.warmers.run(self.number, move || warm_up.run()).is_err() {
            shared.lock().coverage = Coverage::partial(0);
        }
    }
}

impl Drop for Rows {
    fn drop(&mut self) {
        let shared = &self.reader.shared;
        let mut old = Table::new(0, Coverage::partial(0));
        shared.change(Caller::Request, |table| std::mem::swap(table, &mut old));
        // A warm-up ends at its next step. It must not read files that the engine's owner removes after this.
        shared.cache.warmers.cancel(self.number);
        if old.bytes() >= LARGE_TABLE_BYTES {
            // If the system gives no thread, the job is dropped here, and the table with it.
            let _ = shared.cache.freers.run(self.number, move || drop(old));
        }
    }
}

impl RowReader {
    /// The value that a key has in the map or in one of its views, or `None` if the rows do not tell.
    pub(super) fn get(&self, key: &[u8], view: &Snapshot) -> Option<Option<Bytes>> {
        if !self.has_row(key) || view.dropped.contains(key) {
            return None;
        }
        self.shared.lock().get(key, view.memtables.last_stamp() + 1)
    }

    /// Whether a key is of a kind that has rows.
    fn has_row(&self, key: &[u8]) -> bool {
        !self.rowless.iter().any(|first| key.first() == Some(first))
    }
}
