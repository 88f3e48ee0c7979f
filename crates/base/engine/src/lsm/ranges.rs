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
//! *Memory.* The engines that have spans get equal shares of one budget. Spans are evicted one at a time, by CLOCK. An idle
//! engine is not polled, but may be read. So scans report what they add, and may evict the spans of other engines.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use quorate_core::lock;

use super::cut::Cut;
use super::span::{Pair, Span};

/// How many hints wait at most. One that is dropped comes again with the next scan of its range.
const HINTS_MAX: usize = 64;
/// A stale view leaves a hint from so many times [`RangeLimits::waste_min`] on. Most views read a range only once.
const HINT_WASTE_FACTOR: u64 = 16;
/// How much is added to a stale cache at most, beside the budget. A script may scan one range of its view again and again.
const STALE_BYTES_MAX: u64 = 32 << 10;
/// How much is evicted in one step at most, in bytes, when an engine's share has shrunk.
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
    /// How many engines have spans.
    users: AtomicU64,
    used_bytes: AtomicU64,
    shares: Mutex<Vec<Weak<Share>>>,
}

/// What one engine takes of a pool, until this is dropped.
pub(super) struct Share {
    pool: Arc<Pool>,
    used_bytes: AtomicU64,
    /// The engine's present cache. This lock is taken before that of the spans, and is held while `used_bytes` changes.
    ranges: Mutex<Weak<Ranges>>,
}

/// The cache of a map as it is after one batch.
pub(super) struct Ranges {
    pub(super) limits: RangeLimits,
    /// Held for one search or batch, and never during a read from the disk.
    spans: Mutex<Spans>,
    /// The ranges that stale views have asked the engine to cache. All copies share them.
    hints: Arc<Mutex<VecDeque<(Cut, Cut)>>>,
    share: Weak<Share>,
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
        let (users, used_bytes) = (AtomicU64::new(0), AtomicU64::new(0));
        Arc::new(Pool { limits, users, used_bytes, shares: Mutex::default() })
    }

    pub(super) fn share(self: &Arc<Self>) -> Arc<Share> {
        let (used_bytes, ranges) = (AtomicU64::new(0), Mutex::default());
        let share = Arc::new(Share { pool: self.clone(), used_bytes, ranges });
        let mut shares = lock(&self.shares);
        shares.retain(|it| it.strong_count() > 0);
        shares.push(Arc::downgrade(&share));
        share
    }

    /// What all caches take, as last reported.
    pub(super) fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }

    fn largest_share(&self) -> Option<Arc<Share>> {
        lock(&self.shares).iter().filter_map(Weak::upgrade).max_by_key(|it| it.used_bytes())
    }
}

impl Share {
    /// An empty cache, which replaces the engine's earlier one.
    pub(super) fn open(self: &Arc<Self>) -> Arc<Ranges> {
        let mut present = lock(&self.ranges);
        let spans = Mutex::new(Spans { bytes_max: self.bytes_max(), ..Spans::default() });
        let (limits, share) = (self.pool.limits, Arc::downgrade(self));
        let ranges = Arc::new(Ranges { limits, spans, hints: Arc::default(), share });
        *present = Arc::downgrade(&ranges);
        ranges
    }

    /// Trims the engine's cache. If the pool is still too full, it trims the largest cache too, whose engine may be idle.
    pub(super) fn settle(&self) {
        self.trim();
        if self.pool.used_bytes() > self.pool.limits.bytes
            && let Some(largest) = self.pool.largest_share()
        {
            largest.trim();
        }
    }

    /// Moves the cache's limit towards the share that is due to it, and tells the pool what the cache takes.
    fn trim(&self) {
        let present = lock(&self.ranges);
        let Some(ranges) = present.upgrade() else { return };
        let mut spans = lock(&ranges.spans);
        // A stale one is about to be replaced by a write on another thread.
        if !spans.is_stale {
            spans.bytes_max = self.bytes_max().max(spans.bytes.saturating_sub(EVICTED_BYTES_MAX));
            spans.evict();
            self.report(spans.bytes);
        }
    }

    fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }

    fn bytes_max(&self) -> u64 {
        let users = self.pool.users.load(Ordering::Relaxed) + u64::from(self.used_bytes() == 0);
        self.pool.limits.bytes / users
    }

    fn report(&self, bytes: u64) {
        let Pool { users, used_bytes, .. } = &*self.pool;
        let before = self.used_bytes.swap(bytes, Ordering::Relaxed);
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
        if Arc::strong_count(this) > 1 {
            let mut shared = lock(&this.spans);
            let spans = Mutex::new(shared.clone());
            (shared.is_stale, shared.bytes_max) = (true, shared.bytes + STALE_BYTES_MAX);
            drop(shared);
            let (hints, share) = (this.hints.clone(), this.share.clone());
            *this = Arc::new(Ranges { limits: this.limits, spans, hints, share });
            if let Some(share) = this.share.upgrade() {
                *lock(&share.ranges) = Arc::downgrade(this);
            }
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
            drop(spans);
            if let Some(share) = self.share.upgrade() {
                share.settle();
            }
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
