//! A cache of the key ranges in which scans have met many dead entries: tombstones, and values that newer changes hide.
//!
//! A queue leaves a tombstone for each job. Merges drop them too late for the next scan, which would step over all of them. So a
//! scan that has met many dead entries leaves a *span* here: a range, with copies of all its live pairs. Later scans read the
//! span instead of memtables and tables (`cursor`). Each write updates the span of its key, and a deletion leaves nothing there.
//! So a dead entry is stepped over once at most, for as long as its span stays cached.
//!
//! *Views.* The cache describes the content of the map, so flushes and merges do not touch it. An engine shares it with its views
//! until the next write. Then the engine goes on with a copy, which shares the spans that do not change, and the views' cache is
//! *stale*: still right for them, but what they add does not reach the engine. So a stale view that meets very many dead entries
//! leaves a hint, and the engine scans that range in short steps when it is polled.
//!
//! *Memory.* The engines that have spans get equal shares of one budget. Spans are evicted one at a time, by CLOCK.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::cut::Cut;
use super::span::{Pair, Span};

/// How many hints wait at most. One that is dropped comes again with the next scan of its range.
const HINTS_MAX: usize = 64;
/// A stale view leaves a hint from so many times [`RangeLimits::waste_min`] on. Most views read a range only once.
const HINT_WASTE_FACTOR: u64 = 16;
/// How much is added to a stale cache at most, beside the budget. A script may scan one range of its view again and again.
const STALE_BYTES_MAX: u64 = 32 << 10;
/// How much a poll evicts at most, in bytes, when the engine's share has shrunk.
const EVICTED_BYTES_MAX: u64 = 256 << 10;

/// The settings of the cache of ranges, which spares scans the entries that were deleted or overwritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeLimits {
    /// How much memory the cache takes, for all engines together. With 0 there is none.
    pub bytes: u64,
    /// How many pairs are cached and evicted as one piece, at most.
    pub span_pairs: usize,
    /// How many dead entries a scan must meet in a range to cache it.
    pub waste_min: u64,
}

/// The memory that the caches of many engines share.
pub(super) struct Pool {
    pub(super) limits: RangeLimits,
    /// How many engines had spans when they were last polled.
    users: AtomicU64,
    used_bytes: AtomicU64,
}

/// What one engine takes of a pool, until this is dropped.
pub(super) struct Share {
    pool: Arc<Pool>,
    used_bytes: u64,
}

/// The cache of a map as it is after one batch.
pub(super) struct Ranges {
    pub(super) limits: RangeLimits,
    /// Held for one search or batch, and never during a read from the disk.
    spans: Mutex<Spans>,
    /// The ranges that stale views have asked the engine to cache. All copies share them.
    hints: Arc<Mutex<VecDeque<(Cut, Cut)>>>,
}

#[derive(Clone, Default)]
struct Spans {
    /// In order. They do not overlap.
    list: Arc<Vec<Arc<Span>>>,
    bytes: u64,
    bytes_max: u64,
    /// The place that eviction looks at next.
    hand: usize,
    is_stale: bool,
}

impl Default for RangeLimits {
    fn default() -> Self {
        RangeLimits { bytes: 32 << 20, span_pairs: 64, waste_min: 16 }
    }
}

impl Pool {
    pub(super) fn new(limits: RangeLimits) -> Arc<Self> {
        let limits = RangeLimits { span_pairs: limits.span_pairs.max(1), ..limits };
        Arc::new(Pool { limits, users: AtomicU64::new(0), used_bytes: AtomicU64::new(0) })
    }

    pub(super) fn share(self: &Arc<Self>) -> Share {
        Share { pool: self.clone(), used_bytes: 0 }
    }

    /// What all caches take, as last reported.
    pub(super) fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }
}

impl Share {
    /// An empty cache.
    pub(super) fn open(&self) -> Arc<Ranges> {
        let spans = Mutex::new(Spans { bytes_max: self.bytes_max(), ..Spans::default() });
        Arc::new(Ranges { limits: self.pool.limits, spans, hints: Arc::default() })
    }

    /// Tells the pool what a cache takes, and moves the cache's limit towards the share that is due to it.
    pub(super) fn settle(&mut self, ranges: &Ranges) {
        let mut spans = lock(&ranges.spans);
        spans.bytes_max = self.bytes_max().max(spans.bytes.saturating_sub(EVICTED_BYTES_MAX));
        spans.evict();
        self.report(spans.bytes);
    }

    fn bytes_max(&self) -> u64 {
        let users = self.pool.users.load(Ordering::Relaxed) + u64::from(self.used_bytes == 0);
        self.pool.limits.bytes / users
    }

    fn report(&mut self, bytes: u64) {
        let Pool { users, used_bytes, .. } = &*self.pool;
        let before = std::mem::replace(&mut self.used_bytes, bytes);
        if before == bytes {
            return;
        }
        used_bytes.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        if before == 0 {
            users.fetch_add(1, Ordering::Relaxed);
        } else if bytes == 0 {
            users.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.report(0);
    }
}

impl Ranges {
    /// Makes the cache that of the map after these changes. Views keep the one that they have.
    pub(super) fn write(this: &mut Arc<Self>, changes: &[(Bytes, Option<Bytes>)]) {
        if Arc::get_mut(this).is_none() {
            let mut shared = lock(&this.spans);
            let spans = Mutex::new(shared.clone());
            (shared.is_stale, shared.bytes_max) = (true, shared.bytes + STALE_BYTES_MAX);
            drop(shared);
            *this = Arc::new(Ranges { limits: this.limits, spans, hints: this.hints.clone() });
        }
        let mut spans = lock(&this.spans);
        for (key, value) in changes {
            spans.write(key, value.as_deref(), this.limits.span_pairs);
        }
    }

    /// The span in which a scan is at a cut, or else the one that it reaches next.
    pub(super) fn next(&self, at: &Cut, is_rising: bool) -> Option<Arc<Span>> {
        let list = &lock(&self.spans).list;
        let place = match is_rising {
            true => list.partition_point(|span| span.end <= *at),
            false => list.partition_point(|span| span.start < *at).checked_sub(1)?,
        };
        list.get(place).cloned()
    }

    /// Notes that a range has exactly these pairs, whose keys rise, and so many dead entries. Returns whether it was cached.
    pub(super) fn add(&self, start: &Cut, end: &Cut, pairs: &[(Bytes, Bytes)], waste: u64) -> bool {
        if self.limits.bytes == 0 {
            return false;
        }
        let mut spans = lock(&self.spans);
        if spans.is_stale {
            if waste >= self.limits.waste_min.saturating_mul(HINT_WASTE_FACTOR) {
                self.hint(start, end);
            }
            if spans.bytes >= spans.bytes_max {
                return false;
            }
        }
        // Other scans may have cached parts of the range meanwhile.
        let mut start = start.clone();
        while start < *end {
            let place = spans.list.partition_point(|span| span.end <= start);
            let upto = match spans.list.get(place) {
                Some(next) if next.start <= start => {
                    start = next.end.clone();
                    continue;
                }
                Some(next) => end.min(&next.start).copy(),
                None => end.copy(),
            };
            let inside = pairs.iter().filter(|it| start.is_before(&it.0) && !upto.is_before(&it.0));
            let inside = inside.map(|(key, value)| Pair::copy_of(key, value)).collect();
            spans.insert(place, Span::new(start.copy(), upto.clone(), inside, waste));
            spans.join_around(place, self.limits.span_pairs);
            start = upto;
        }
        if !spans.is_stale {
            spans.evict();
        }
        true
    }

    /// Asks the engine to scan a range.
    pub(super) fn hint(&self, start: &Cut, end: &Cut) {
        let mut hints = lock(&self.hints);
        if start < end && hints.len() < HINTS_MAX {
            hints.push_back((start.copy(), end.copy()));
        }
    }

    pub(super) fn take_hint(&self) -> Option<(Cut, Cut)> {
        lock(&self.hints).pop_front()
    }
}

impl Spans {
    fn write(&mut self, key: &[u8], value: Option<&[u8]>, pairs_max: usize) {
        let place = self.list.partition_point(|span| span.end.is_before(key));
        if !self.list.get(place).is_some_and(|span| span.start.is_before(key)) {
            return;
        }
        let upper = self.change(place, |span| {
            span.write(key, value);
            (span.pairs().len() > pairs_max).then(|| span.split())
        });
        if let Some(upper) = upper {
            self.insert(place + 1, upper);
        } else if value.is_none() {
            self.join_around(place, pairs_max);
        }
        self.evict();
    }

    /// Joins a span with its neighbours, where they touch and are small. Otherwise a scan would step over many empty spans.
    fn join_around(&mut self, place: usize, pairs_max: usize) {
        for lower in [Some(place), place.checked_sub(1)].into_iter().flatten() {
            let Some([one, next]) = self.list.get(lower..lower + 2) else { continue };
            // Room is left, so that the next write does not split them again.
            if 4 * (one.pairs().len() + next.pairs().len()) <= 3 * pairs_max
                && one.end == next.start
            {
                let next = Arc::unwrap_or_clone(self.remove(lower + 1));
                self.change(lower, |span| span.append(next));
            }
        }
    }

    fn evict(&mut self) {
        while self.bytes > self.bytes_max {
            self.hand %= self.list.len();
            if self.list[self.hand].spend_credit() {
                self.hand += 1;
            } else {
                self.remove(self.hand);
            }
        }
    }

    fn change<T>(&mut self, place: usize, change: impl FnOnce(&mut Span) -> T) -> T {
        let span = &mut Arc::make_mut(&mut self.list)[place];
        self.bytes -= span.weight();
        let outcome = change(Arc::make_mut(span));
        self.bytes += span.weight();
        outcome
    }

    fn insert(&mut self, place: usize, span: Span) {
        self.bytes += span.weight();
        self.hand += usize::from(place < self.hand);
        Arc::make_mut(&mut self.list).insert(place, Arc::new(span));
    }

    fn remove(&mut self, place: usize) -> Arc<Span> {
        let span = Arc::make_mut(&mut self.list).remove(place);
        self.bytes -= span.weight();
        self.hand -= usize::from(place < self.hand);
        span
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics under these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
