//! What a cache holds, and when it may use it. A state machine: no I/O and no clock.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Instant;

use bytes::Bytes;

use super::CacheStats;

/// What an entry costs beside its key and value.
const ENTRY_BYTES: usize = 256;

/// A connection that sends invalidations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source(u64);

/// A range of keys.
pub(crate) type Keys<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

struct Entry<V> {
    value: V,
    bytes: usize,
    /// The connection that will tell of the next change.
    source: Source,
    /// Its key in `by_use`.
    used: u64,
}

pub(super) struct Entries<V> {
    bytes_max: usize,
    bytes: usize,
    entries: BTreeMap<Bytes, Entry<V>>,
    by_use: BTreeMap<u64, Bytes>,
    /// The reads in flight, at most one for each key, and whether an invalidation has overtaken them.
    reads: BTreeMap<Bytes, bool>,
    /// Until when each connection counts as alive. A paused process finds these times over before it notices anything else.
    sources: BTreeMap<Source, Instant>,
    /// Numbers uses and sources.
    counter: u64,
    hits: u64,
    misses: u64,
}

impl<V: Clone> Entries<V> {
    pub(super) fn new(bytes_max: usize) -> Self {
        Entries {
            bytes_max,
            bytes: 0,
            entries: BTreeMap::new(),
            by_use: BTreeMap::new(),
            reads: BTreeMap::new(),
            sources: BTreeMap::new(),
            counter: 0,
            hits: 0,
            misses: 0,
        }
    }

    pub(super) fn stats(&self) -> CacheStats {
        let (hits, misses, keys, bytes) = (self.hits, self.misses, self.entries.len(), self.bytes);
        CacheStats { hits, misses, keys, bytes }
    }

    pub(super) fn hit(&mut self, key: &[u8], now: Instant) -> Option<V> {
        let entry = self.entries.get_mut(key)?;
        self.sources.get(&entry.source).filter(|until| now < **until)?;
        self.counter += 1;
        let key = self.by_use.remove(&entry.used)?;
        entry.used = self.counter;
        self.by_use.insert(entry.used, key);
        self.hits += 1;
        Some(entry.value.clone())
    }

    /// Call it before the request is sent. An old entry must go: the read may return something newer.
    pub(super) fn begin_read(&mut self, key: Bytes) {
        self.misses += 1;
        self.remove(&key);
        self.reads.insert(key, false);
    }

    /// Forgets a read, if it is still in flight.
    pub(super) fn cancel_read(&mut self, key: &[u8]) {
        self.reads.remove(key);
    }

    /// Keeps what was read, unless it may have changed without a later invalidation.
    pub(super) fn finish_read(&mut self, key: &[u8], value: V, value_bytes: usize, source: Source) {
        let Some((key, false)) = self.reads.remove_entry(key) else { return };
        let bytes = ENTRY_BYTES + key.len() + value_bytes;
        if bytes > self.bytes_max || !self.sources.contains_key(&source) {
            return;
        }
        while self.bytes + bytes > self.bytes_max
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.remove(&oldest);
        }
        self.counter += 1;
        self.bytes += bytes;
        self.by_use.insert(self.counter, key.clone());
        self.entries.insert(key, Entry { value, bytes, source, used: self.counter });
    }

    /// The range must not end before it begins.
    pub(super) fn invalidate(&mut self, keys: Keys<'_>) {
        self.reads.range_mut::<[u8], _>(keys).for_each(|(_, is_overtaken)| *is_overtaken = true);
        let stale = Vec::from_iter(self.entries.range::<[u8], _>(keys).map(|(key, _)| key.clone()));
        stale.iter().for_each(|key| self.remove(key));
    }

    pub(super) fn add_source(&mut self, alive_until: Instant) -> Source {
        self.counter += 1;
        self.sources.insert(Source(self.counter), alive_until);
        Source(self.counter)
    }

    pub(super) fn confirm(&mut self, source: Source, alive_until: Instant) {
        self.sources.entry(source).and_modify(|until| *until = alive_until);
    }

    /// Empties the cache: invalidations may have been lost.
    pub(super) fn lose(&mut self, source: Source) {
        if self.sources.remove(&source).is_some() {
            self.invalidate((Bound::Unbounded, Bound::Unbounded));
        }
    }

    fn remove(&mut self, key: &[u8]) {
        if let Some(entry) = self.entries.remove(key) {
            self.by_use.remove(&entry.used);
            self.bytes -= entry.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Has room for two entries.
    fn cache() -> (Entries<u8>, Source, Instant) {
        let (mut entries, now) = (Entries::new(2 * (ENTRY_BYTES + 2)), Instant::now());
        let source = entries.add_source(now + SECOND);
        (entries, source, now)
    }

    fn fill(entries: &mut Entries<u8>, key: &'static [u8], source: Source) {
        entries.begin_read(key.into());
        entries.finish_read(key, 7, 1, source);
    }

    #[test]
    fn a_read_that_an_invalidation_has_overtaken_is_not_kept() {
        let (mut entries, source, now) = cache();
        entries.begin_read("a".into());
        entries.begin_read("b".into());
        entries.invalidate((Bound::Included(b"a"), Bound::Excluded(b"b")));
        entries.finish_read(b"a", 7, 1, source);
        entries.finish_read(b"b", 7, 1, source);
        assert_eq!([b"a", b"b"].map(|key| entries.hit(key, now)), [None, Some(7)]);
    }

    #[test]
    fn a_lost_connection_empties_the_cache_and_fills_nothing() {
        let (mut entries, source, now) = cache();
        let other = entries.add_source(now + SECOND);
        fill(&mut entries, b"a", other);
        entries.begin_read("b".into());
        entries.lose(source);
        entries.finish_read(b"b", 7, 1, other);
        fill(&mut entries, b"c", source);
        assert_eq!((entries.stats().keys, entries.stats().bytes), (0, 0));
    }

    #[test]
    fn a_silent_connection_serves_nothing_and_an_old_entry_does_not_return() {
        let (mut entries, source, now) = cache();
        fill(&mut entries, b"a", source);
        assert_eq!(entries.hit(b"a", now + SECOND), None);
        entries.begin_read("a".into());
        entries.confirm(source, now + SECOND * 2);
        assert_eq!(entries.hit(b"a", now + SECOND), None);
    }

    #[test]
    fn the_entry_that_was_used_longest_ago_makes_room() {
        let (mut entries, source, now) = cache();
        fill(&mut entries, b"a", source);
        fill(&mut entries, b"b", source);
        entries.hit(b"a", now);
        fill(&mut entries, b"c", source);
        entries.begin_read("d".into());
        entries.finish_read(b"d", 7, 1 << 20, source);
        let held = [b"a", b"b", b"c", b"d"].map(|key| entries.hit(key, now).is_some());
        assert_eq!(held, [true, false, true, false]);
    }
}
