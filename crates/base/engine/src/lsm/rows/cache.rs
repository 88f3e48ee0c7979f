//! The memory that the tables of many engines share, and their locks.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::lock;

use super::part::{INLINE_BYTES_MAX, Value};
use super::table::{Keep, Table};
use crate::lsm::workers::Workers;

/// The longest value that is cached. A longer one would displace very many short ones.
const VALUE_BYTES_MAX: u64 = 1 << 20;
/// A long value is cached only if the cache has room for so many of them.
const LONG_VALUES_MIN: u64 = 64;
/// After a request has waited for a step of background work, that work pauses so many times as long as the step took. A step
/// that touches fresh memory can take milliseconds, so a fixed pause would leave the requests only a small part of the time.
const PAUSE_PER_STEP: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_micros(500);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The rows of all engines that share some [`Resources`](crate::Resources).
pub(in crate::lsm) struct RowCache {
    bytes_max: AtomicU64,
    used_bytes: AtomicU64,
    /// Eviction goes through all parts of the first table, and then moves that table to the end.
    tables: Mutex<VecDeque<Weak<SharedTable>>>,
    next_number: AtomicU64,
    pub(super) warmers: Arc<Workers>,
    /// They free the tables of closed engines, which must not wait for a warm-up.
    pub(super) freers: Arc<Workers>,
}

/// A table for its engine, the engine's views, its warm-up, and the writers that evict from it.
pub(super) struct SharedTable {
    pub(super) cache: Arc<RowCache>,
    /// It is held for one step, and never during a read from the disk. No thread holds two of these locks.
    table: Mutex<Table>,
    /// How many requests wait for the lock. A request that wakes up after a pause has ended still counts at the next step.
    waiting: AtomicUsize,
}

/// On whose behalf a table is locked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    Request,
    /// A thread that takes many steps in a row. A mutex is not fair, so such a thread must give way.
    Background,
}

impl RowCache {
    pub(in crate::lsm) fn new(bytes_max: u64) -> Arc<Self> {
        Arc::new(RowCache {
            bytes_max: bytes_max.into(),
            used_bytes: AtomicU64::new(0),
            tables: Mutex::default(),
            next_number: AtomicU64::new(0),
            warmers: Workers::new("engine-warm", 1),
            freers: Workers::new("engine-free", 1),
        })
    }

    /// What the rows take of memory.
    pub(in crate::lsm) fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Relaxed)
    }

    pub(super) fn bytes_max(&self) -> u64 {
        self.bytes_max.load(Relaxed)
    }

    /// How many threads warm up or free tables now.
    pub(in crate::lsm) fn threads(&self) -> usize {
        self.warmers.threads() + self.freers.threads()
    }

    pub(in crate::lsm) fn resize(&self, bytes_max: u64) {
        self.bytes_max.store(bytes_max, Relaxed);
    }

    /// Evicts until the rows fit, or so many bytes are freed. Another use waits for that memory, so whole parts go.
    pub(in crate::lsm) fn trim(&self, bytes: u64) {
        self.make_room(bytes, Caller::Background, Keep::Nothing);
    }

    /// A number that is given out once.
    pub(super) fn take_number(&self) -> u64 {
        self.next_number.fetch_add(1, Relaxed)
    }

    /// Adds an empty table.
    pub(super) fn add(self: &Arc<Self>, table: Table) -> Arc<SharedTable> {
        let (table, waiting) = (Mutex::new(table), AtomicUsize::new(0));
        let shared = Arc::new(SharedTable { cache: self.clone(), table, waiting });
        let mut tables = lock(&self.tables);
        tables.retain(|table| table.strong_count() > 0);
        tables.push_back(Arc::downgrade(&shared));
        shared
    }

    /// What a row is to say about a key with this value.
    pub(super) fn value_of<'a>(&self, value: Option<&'a Bytes>) -> Value<'a> {
        let long_max = || (self.bytes_max() / LONG_VALUES_MIN).min(VALUE_BYTES_MAX) as usize;
        match value {
            Some(value) if value.len() <= INLINE_BYTES_MAX || value.len() <= long_max() => {
                Value::Borrowed(value)
            }
            Some(_) => Value::TooLong,
            None => Value::Deleted,
        }
    }

    /// Evicts until the rows fit, or so many bytes are freed. A writer frees only what it has added, so its wait is short.
    fn make_room(&self, mut wanted_bytes: u64, caller: Caller, keep: Keep) {
        let mut empty_in_a_row = 0;
        while wanted_bytes > 0 && self.used_bytes() > self.bytes_max() {
            let tables = lock(&self.tables);
            let Some(first) = tables.front().filter(|_| empty_in_a_row <= tables.len()) else {
                return;
            };
            let first = first.upgrade();
            drop(tables);
            let (mut is_passed, mut had_rows) = (true, false);
            if let Some(shared) = first {
                let evict = |table: &mut Table| {
                    (had_rows, is_passed) = (table.bytes() > 0, table.evict(keep))
                };
                let (before, after) = shared.resize_by(caller, evict);
                wanted_bytes = wanted_bytes.saturating_sub(before.saturating_sub(after));
            }
            empty_in_a_row = if had_rows { 0 } else { empty_in_a_row + 1 };
            if is_passed {
                let mut tables = lock(&self.tables);
                let count = tables.len().min(1);
                tables.rotate_left(count);
            }
        }
    }
}

impl SharedTable {
    /// Locks the table for a step that does not change its size.
    pub(super) fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.try_lock().unwrap_or_else(|_| {
            self.waiting.fetch_add(1, Relaxed);
            let table = lock(&self.table);
            self.waiting.fetch_sub(1, Relaxed);
            table
        })
    }

    /// Changes the table, and makes room for what that has added.
    pub(super) fn change(&self, caller: Caller, change: impl FnOnce(&mut Table)) {
        let (before, after) = self.resize_by(caller, change);
        self.cache.make_room(after.saturating_sub(before), caller, Keep::UsedRows);
    }

    /// Changes the table and counts its memory. Returns its size before and after.
    fn resize_by(&self, caller: Caller, change: impl FnOnce(&mut Table)) -> (u64, u64) {
        let (mut table, began) = match caller {
            Caller::Request => (self.lock(), None),
            Caller::Background => (lock(&self.table), Some(Instant::now())),
        };
        let before = table.bytes();
        change(&mut table);
        let after = table.bytes();
        if after != before {
            // Atomic additions wrap, so they also subtract.
            self.cache.used_bytes.fetch_add(after.wrapping_sub(before), Relaxed);
        }
        if let Some(began) = began.filter(|_| self.waiting.load(Relaxed) > 0) {
            drop(table);
            std::thread::sleep((began.elapsed() * PAUSE_PER_STEP).clamp(PAUSE_MIN, PAUSE_MAX));
        }
        (before, after)
    }
}
