//! When and how often keys were used, in bounded memory.
//!
//! The table is set-associative: a key's hash chooses a bucket, and a full bucket forgets its oldest key. A key that is not
//! known counts as colder than all others. Two keys with one hash share an entry; that only makes one look warmer.
//!
//! The table grows to twice the shard's keys, one segment at a time, so no command waits long.
//!
//! The frequency is a logarithmic counter (Morris, "Counting large numbers of events in small registers", 1978) with the default
//! parameters of Redis.

use crate::command::UnixMillis;
use crate::slot::{SLOTS, SlotRange};
use crate::store::Store;
use crate::store::databases::DatabaseId;
use crate::store::random::Random;

const SEGMENTS: usize = 64;
const BUCKET_KEYS: usize = 16;
/// To so many buckets a segment may grow even in a shard without keys.
const SMALL_BUCKETS: usize = 16;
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
    /// The time of each last access, followed by 8 bits of the counter.
    stamps: [u64; BUCKET_KEYS],
}

/// The accesses to the keys of a shard.
pub(super) struct Accesses {
    segments: Vec<Vec<Bucket>>,
    /// The memory for a shard with all slots.
    pub(super) bytes_max: usize,
    /// The size to which a segment may grow, and for how many more full buckets that holds. Counting the keys is slow.
    buckets_max: usize,
    count_in: usize,
    /// A key that is not known was not used after this time.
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

impl Bucket {
    fn place_of(&self, hash: u32) -> Option<usize> {
        self.hashes.iter().position(|known| *known == hash)
    }

    fn access(&self, place: usize) -> Access {
        Access { last: UnixMillis(self.stamps[place] >> 8), counter: self.stamps[place] as u8 }
    }

    /// Puts a key into a free place, or into that of the oldest key. Returns the last access of the key that is forgotten.
    fn insert(&mut self, hash: u32, stamp: u64) -> UnixMillis {
        let place = (0..BUCKET_KEYS).min_by_key(|place| self.stamps[*place]).unwrap_or(0);
        let forgotten = self.access(place).last;
        (self.hashes[place], self.stamps[place]) = (hash, stamp);
        forgotten
    }
}

impl Accesses {
    pub(super) fn new(now: UnixMillis) -> Self {
        Accesses {
            segments: vec![vec![Bucket::default()]; SEGMENTS],
            bytes_max: usize::MAX,
            buckets_max: 1,
            count_in: 0,
            since: now,
            random: Random::new(now.0),
        }
    }

    pub(super) fn of(&self, id: DatabaseId, key: &[u8]) -> Access {
        let (segment, hash) = locate(id, key);
        let buckets = &self.segments[segment];
        let bucket = &buckets[bucket_of(hash, buckets.len())];
        bucket.place_of(hash).map(|place| bucket.access(place)).unwrap_or_default()
    }

    /// For how many seconds a key has not been used, at least.
    pub(super) fn idle_seconds(&self, now: UnixMillis, id: DatabaseId, key: &[u8]) -> u64 {
        self.idle_ms(now, self.of(id, key).last) / 1000
    }

    /// The same in milliseconds, for a key with this [last](Access::last) access.
    pub(super) fn idle_ms(&self, now: UnixMillis, last: UnixMillis) -> u64 {
        now.0.saturating_sub(if last.0 == 0 { self.since.0 } else { last.0 })
    }

    /// Notes an access to a key of a store.
    pub(super) fn note(&mut self, now: UnixMillis, id: DatabaseId, key: &[u8], store: &Store) {
        let (segment, hash) = locate(id, key);
        let stamp = |counter: u8| (now.0 << 8) | u64::from(counter);
        let at = bucket_of(hash, self.segments[segment].len());
        let bucket = &mut self.segments[segment][at];
        if let Some(place) = bucket.place_of(hash) {
            let counter = bucket.access(place).frequency(now);
            let odds = u64::from(counter.saturating_sub(COUNTER_AT_FIRST)) * ACCESSES_PER_STEP + 1;
            bucket.stamps[place] =
                stamp(counter.saturating_add(u8::from(self.random.below(odds) == 0)));
            return;
        }
        // Places are filled in order, and never freed.
        if bucket.hashes[BUCKET_KEYS - 1] != 0 {
            self.resize(segment, store);
        }
        self.insert(segment, hash, stamp(COUNTER_AT_FIRST));
    }

    fn insert(&mut self, segment: usize, hash: u32, stamp: u64) {
        let at = bucket_of(hash, self.segments[segment].len());
        self.since = self.since.max(self.segments[segment][at].insert(hash, stamp));
    }

    /// Rebuilds a segment if it may grow by a quarter, or must shrink by half, as after a split.
    fn resize(&mut self, segment: usize, store: &Store) {
        if self.count_in == 0 {
            self.buckets_max = self.buckets_for(store);
            self.count_in = self.buckets_max.max(SMALL_BUCKETS) * BUCKET_KEYS;
        }
        self.count_in -= 1;
        let length = self.segments[segment].len();
        let wanted = self.buckets_max.min(2 * length);
        if wanted > length / 2 && wanted <= length + length / 4 {
            return;
        }
        for bucket in
            std::mem::replace(&mut self.segments[segment], vec![Bucket::default(); wanted])
        {
            for (hash, stamp) in bucket.hashes.into_iter().zip(bucket.stamps) {
                if hash != 0 {
                    self.insert(segment, hash, stamp);
                }
            }
        }
    }

    fn buckets_for(&self, store: &Store) -> usize {
        let length =
            |range: &SlotRange| usize::from(range.last.number() - range.first.number()) + 1;
        let bytes =
            self.bytes_max / usize::from(SLOTS) * store.slots().iter().map(length).sum::<usize>();
        let wanted = SMALL_BUCKETS + store.keys() as usize / (SEGMENTS * BUCKET_KEYS / 2);
        wanted.min(bytes / SEGMENTS / size_of::<Bucket>()).max(1)
    }
}

/// A key's segment, and its hash there, which is not 0. Both differ from one database to another.
fn locate(id: DatabaseId, key: &[u8]) -> (usize, u32) {
    // A CRC is linear, so similar keys would crowd a few buckets without the multiplication.
    let mixed =
        (u64::from(crc32c::crc32c(key)) ^ id.0.rotate_left(32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((mixed >> 58) as usize % SEGMENTS, ((mixed >> 26) as u32).max(1))
}

fn bucket_of(hash: u32, buckets: usize) -> usize {
    ((u64::from(hash) * buckets as u64) >> 32) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slot::Slot;

    /// Uses keys one after the other. Returns how many of the first and of the last thousand are known then.
    fn known_after(keys: u64, bytes_max: usize) -> [usize; 2] {
        let (mut store, id) = (Store::in_memory(), DatabaseId::IMPLICIT);
        let mut accesses = Accesses { bytes_max, ..Accesses::new(UnixMillis(0)) };
        store.counts.add((id, Slot::FIRST), keys.try_into().unwrap());
        (1..=keys).for_each(|it| accesses.note(UnixMillis(it), id, &it.to_le_bytes(), &store));
        assert!(
            accesses.segments.iter().map(|it| size_of_val(&it[..])).sum::<usize>() <= bytes_max
        );
        let is_known = |it: &u64| accesses.of(id, &it.to_le_bytes()).last.0 == *it;
        [1, keys - 999].map(|first| (first..first + 1000).filter(is_known).count())
    }

    #[test]
    fn the_table_grows_with_the_shard() {
        let [oldest, newest] = known_after(600_000, usize::MAX);
        assert!(oldest > 800 && newest == 1000, "{oldest}, {newest}");
    }

    #[test]
    fn a_table_without_room_forgets_the_oldest_keys() {
        assert_eq!(known_after(40_000, 128 << 10), [0, 1000]);
    }
}
