//! When and how often keys were used, in bounded memory.
//!
//! A key's hash chooses a bucket, and a full bucket spills into the next. The table grows one segment at a time, so no command
//! waits long, and `sweep.rs` removes the keys that do not exist. Only at its limit of memory does a full bucket forget its
//! oldest key. A key that is not known counts as colder than all others. Two keys with one hash share an entry; that only makes
//! one look warmer.
//!
//! The frequency is a logarithmic counter (Morris, "Counting large numbers of events in small registers", 1978) with the default
//! parameters of Redis.

use crate::command::UnixMillis;
use crate::eviction::Measure;
use crate::slot::{SLOTS, SlotRange};
use crate::store::Store;
use crate::store::databases::DatabaseId;
use crate::store::random::Random;

pub(super) const SEGMENTS: usize = 64;
const BUCKET_KEYS: usize = 16;
/// A segment grows once it has so many keys for each bucket.
const LOAD_KEYS: usize = 12;
/// The bit of a stamp that says that a sweep has found the key. The counter is below it, and the time above.
const MARK: u64 = 1 << 8;
const TIME_SHIFT: u32 = 9;
/// The counter of a new key. It is above 0, so that the key outlives those that have gone cold.
const COUNTER_AT_FIRST: u8 = 5;
/// With each step above that, so many more accesses are needed for the next one.
const ACCESSES_PER_STEP: u64 = 10;
/// The counter falls by one in so much time without an access.
const DECAY_MS: u64 = 60_000;

/// What is known of the accesses to one key.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Access {
    pub(super) last: UnixMillis,
    counter: u8,
}

#[derive(Clone, Copy, Default)]
struct Bucket {
    /// 0 marks a free place.
    hashes: [u32; BUCKET_KEYS],
    /// The time of each last access, the [mark](MARK) and the counter.
    stamps: [u64; BUCKET_KEYS],
}

#[derive(Clone)]
struct Segment {
    buckets: Vec<Bucket>,
    entries: usize,
    /// By how many buckets a key has spilled at most.
    reach: usize,
}

/// A key's segment, and its hash there, which is not 0. Both differ from one database to another.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct KeyHash {
    segment: u8,
    hash: u32,
}

/// The accesses to the keys of a shard.
pub(super) struct Accesses {
    segments: Vec<Segment>,
    /// The memory for a shard with all slots.
    pub(super) bytes_max: usize,
    /// How often a key that was not known has been used.
    pub(super) insertions: u64,
    /// A key that exists and is not known was not used after this time.
    since: UnixMillis,
    random: Random,
}

impl Access {
    /// The counter at a time.
    pub(super) fn frequency(self, now: UnixMillis) -> u8 {
        let steps = now.0.saturating_sub(self.last.0) / DECAY_MS;
        self.counter.saturating_sub(u8::try_from(steps).unwrap_or(u8::MAX))
    }
}

impl KeyHash {
    pub(super) fn of(id: DatabaseId, key: &[u8]) -> Self {
        // A CRC is linear, so similar keys would crowd a few buckets without the multiplication.
        let mixed = (u64::from(crc32c::crc32c(key)) ^ id.0.rotate_left(32))
            .wrapping_mul(0x9e37_79b9_7f4a_7c15);
        KeyHash { segment: (mixed >> 58) as u8, hash: ((mixed >> 26) as u32).max(1) }
    }
}

impl Bucket {
    /// Places are filled in order, and never freed.
    fn is_full(&self) -> bool {
        self.hashes[BUCKET_KEYS - 1] != 0
    }
}

impl Segment {
    fn new(buckets: usize) -> Self {
        Segment { buckets: vec![Bucket::default(); buckets], entries: 0, reach: 0 }
    }

    fn is_loaded(&self) -> bool {
        self.entries >= self.buckets.len() * LOAD_KEYS
    }

    fn home_of(&self, hash: u32) -> usize {
        ((u64::from(hash) * self.buckets.len() as u64) >> 32) as usize
    }

    fn after(&self, bucket: usize) -> usize {
        if bucket + 1 == self.buckets.len() { 0 } else { bucket + 1 }
    }

    /// The bucket of a key, and its place there.
    fn find(&self, hash: u32) -> Option<(usize, usize)> {
        let mut at = self.home_of(hash);
        for _ in 0..=self.reach {
            match self.buckets[at].hashes.iter().position(|known| *known == hash) {
                Some(place) => return Some((at, place)),
                None if self.buckets[at].is_full() => at = self.after(at),
                None => break,
            }
        }
        None
    }

    fn stamp_mut(&mut self, hash: u32) -> Option<&mut u64> {
        self.find(hash).map(|(at, place)| &mut self.buckets[at].stamps[place])
    }

    /// Adds a key. In a loaded segment it may replace the oldest key of its bucket, whose last access is returned.
    fn insert(&mut self, hash: u32, stamp: u64) -> UnixMillis {
        let (mut at, mut distance) = (self.home_of(hash), 0);
        while self.buckets[at].is_full() && !self.is_loaded() {
            (at, distance) = (self.after(at), distance + 1);
        }
        self.reach = self.reach.max(distance);
        let bucket = &mut self.buckets[at];
        self.entries += usize::from(!bucket.is_full());
        let place = (0..BUCKET_KEYS).min_by_key(|place| bucket.stamps[*place]).unwrap_or(0);
        let forgotten = access_of(bucket.stamps[place]).last;
        (bucket.hashes[place], bucket.stamps[place]) = (hash, stamp);
        forgotten
    }

    /// The hash and the stamp of each key.
    fn iter(&self) -> impl Iterator<Item = (u32, u64)> {
        let places = self.buckets.iter().flat_map(|it| it.hashes.into_iter().zip(it.stamps));
        places.filter(|(hash, _)| *hash != 0)
    }
}

impl Accesses {
    pub(super) fn new(now: UnixMillis) -> Self {
        Accesses {
            segments: vec![Segment::new(1); SEGMENTS],
            bytes_max: usize::MAX,
            insertions: 0,
            since: now,
            random: Random::new(now.0),
        }
    }

    pub(super) fn of(&self, id: DatabaseId, key: &[u8]) -> Access {
        self.get(KeyHash::of(id, key))
    }

    /// The answer to `OBJECT IDLETIME` or `OBJECT FREQ`.
    pub(super) fn measure(&self, now: UnixMillis, key: KeyHash, measure: Measure) -> u64 {
        match measure {
            Measure::IdleSeconds => self.idle_ms(now, self.get(key).last) / 1000,
            Measure::Frequency => self.get(key).frequency(now).into(),
        }
    }

    /// For how many milliseconds a key with this [last](Access::last) access has not been used, at least.
    pub(super) fn idle_ms(&self, now: UnixMillis, last: UnixMillis) -> u64 {
        now.0.saturating_sub(if last.0 == 0 { self.since.0 } else { last.0 })
    }

    pub(super) fn entries(&self) -> usize {
        self.segments.iter().map(|segment| segment.entries).sum()
    }

    /// About how many keys of a store it can have before it forgets one.
    pub(super) fn entries_max(&self, store: &Store) -> usize {
        self.buckets_max(store) * SEGMENTS * LOAD_KEYS
    }

    /// Notes accesses in their order. Each bucket is probably not in the processor's caches, so all are fetched together first.
    pub(super) fn note_all(&mut self, now: UnixMillis, keys: &[KeyHash], store: &Store) {
        let fetch = |key: &KeyHash| {
            let segment = &self.segments[usize::from(key.segment)];
            let Bucket { hashes, stamps } = &segment.buckets[segment.home_of(key.hash)];
            let ends = hashes[0] ^ hashes[BUCKET_KEYS - 1];
            u64::from(ends) ^ stamps[0] ^ stamps[BUCKET_KEYS / 2]
        };
        std::hint::black_box(keys.iter().map(fetch).fold(0, u64::wrapping_add));
        keys.iter().for_each(|key| self.note(now, *key, store));
    }

    /// Notes an access to a key of a store.
    pub(super) fn note(&mut self, now: UnixMillis, key: KeyHash, store: &Store) {
        let stamp_of = |counter: u8| (now.0 << TIME_SHIFT) | u64::from(counter);
        let at = usize::from(key.segment);
        if let Some(stamp) = self.segments[at].stamp_mut(key.hash) {
            let counter = access_of(*stamp).frequency(now);
            let odds = u64::from(counter.saturating_sub(COUNTER_AT_FIRST)) * ACCESSES_PER_STEP + 1;
            *stamp = stamp_of(counter.saturating_add(u8::from(self.random.below(odds) == 0)));
            return;
        }
        if self.segments[at].is_loaded() {
            let length = self.segments[at].buckets.len();
            // After a split, the limit may be below the length.
            let wanted = (length + length.div_ceil(2)).min(self.buckets_max(store));
            if wanted != length {
                self.rebuild(at, wanted, &Some);
            }
        }
        self.insertions += 1;
        self.since = self.since.max(self.segments[at].insert(key.hash, stamp_of(COUNTER_AT_FIRST)));
    }

    /// Notes that a key exists.
    pub(super) fn mark(&mut self, key: KeyHash) {
        if let Some(stamp) = self.segments[usize::from(key.segment)].stamp_mut(key.hash) {
            *stamp |= MARK;
        }
    }

    /// Removes the keys of a segment that are neither marked nor used since a time, and the marks of the others.
    pub(super) fn drop_unmarked(&mut self, segment: usize, since: UnixMillis, store: &Store) {
        let keep = |stamp: u64| {
            (stamp & MARK != 0 || access_of(stamp).last >= since).then_some(stamp & !MARK)
        };
        let kept = self.segments[segment].iter().filter_map(|(_, stamp)| keep(stamp)).count();
        let buckets = ((kept + kept / 2) / LOAD_KEYS + 1).min(self.buckets_max(store));
        self.rebuild(segment, buckets, &keep);
    }

    fn get(&self, key: KeyHash) -> Access {
        let segment = &self.segments[usize::from(key.segment)];
        let found = segment.find(key.hash);
        found.map(|(at, place)| access_of(segment.buckets[at].stamps[place])).unwrap_or_default()
    }

    /// Gives a segment so many buckets. `keep` returns the new stamp of a key that stays.
    fn rebuild(&mut self, segment: usize, buckets: usize, keep: &dyn Fn(u64) -> Option<u64>) {
        let old = std::mem::replace(&mut self.segments[segment], Segment::new(buckets));
        for (hash, stamp) in old.iter() {
            if let Some(stamp) = keep(stamp) {
                self.since = self.since.max(self.segments[segment].insert(hash, stamp));
            }
        }
    }

    /// The most buckets of a segment.
    fn buckets_max(&self, store: &Store) -> usize {
        let length =
            |range: &SlotRange| usize::from(range.last.number() - range.first.number()) + 1;
        let bytes =
            self.bytes_max / usize::from(SLOTS) * store.slots().iter().map(length).sum::<usize>();
        (bytes / SEGMENTS / size_of::<Bucket>()).max(1)
    }
}

fn access_of(stamp: u64) -> Access {
    Access { last: UnixMillis(stamp >> TIME_SHIFT), counter: stamp as u8 }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::eviction::Eviction;
    use crate::store::eviction::Evictor;
    use crate::{Command, Reply};

    /// Uses keys one after the other. Returns how many of the first and of the last thousand are known then.
    fn known_after(keys: u64, bytes_max: usize) -> [usize; 2] {
        let (store, id) = (Store::in_memory(), DatabaseId::IMPLICIT);
        let mut accesses = Accesses { bytes_max, ..Accesses::new(UnixMillis(0)) };
        for number in 1..=keys {
            accesses.note(UnixMillis(number), KeyHash::of(id, &number.to_le_bytes()), &store);
        }
        let bytes = accesses.segments.iter().map(|it| size_of_val(&it.buckets[..]));
        assert!(bytes.sum::<usize>() <= bytes_max);
        let is_known = |it: &u64| accesses.of(id, &it.to_le_bytes()).last.0 == *it;
        [1, keys - 999].map(|first| (first..first + 1000).filter(is_known).count())
    }

    #[test]
    fn a_table_with_room_forgets_no_key() {
        assert_eq!(known_after(600_000, usize::MAX), [1000, 1000]);
    }

    #[test]
    fn a_table_without_room_forgets_the_oldest_keys() {
        assert_eq!(known_after(40_000, 128 << 10), [0, 1000]);
    }

    #[test]
    fn keys_that_do_not_exist_push_out_no_idle_key() {
        let (mut store, start) = (Store::in_memory(), UnixMillis(1_000_000));
        let mut evictor = Evictor::new(start).within(1 << 20);
        let old = |number: u32| Bytes::from(format!("old:{number}"));
        let pairs = (0..5_000).map(|number| (old(number), Bytes::new())).collect();
        let set = Command::SetMany { pairs, only_if_none_exists: false };
        evictor.carry_out(&mut store, start, set).unwrap();
        // The table has room for a fifth of these.
        for number in 1..=300_000 {
            let miss = Command::Get { key: format!("job:{number}").into() };
            evictor.carry_out(&mut store, start.after(number), miss).unwrap();
        }
        for key in (0..5_000).map(old) {
            let question = Eviction::Access { key, measure: Measure::IdleSeconds, known: None };
            let idle = evictor.carry_out(&mut store, start.after(300_000), question.into());
            assert_eq!(idle.unwrap(), Reply::Integer(300));
        }
    }
}
