//! A cache of single keys with their values.
//!
//! A read of one key from a table passes a filter, an index and a block, each in another place of memory, and often has to
//! decompress the block. Here it takes one look into a hash table. Many engines share one cache, which evicts by CLOCK-Pro.
//!
//! A row is never out of date: each write replaces or removes the row of its key. Only the engine itself reads rows. Its views
//! show an earlier moment, so they do not.

use std::hash::{BuildHasher, BuildHasherDefault, Hasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use arrayvec::ArrayVec;
use bytes::Bytes;
use quick_cache::unsync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};
use quorate_core::lock;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::memtable::prefetch::{GROUP, touch};

/// The most bytes of a key and its value that are cached. A longer row would displace many short ones. The longest record
/// of a packed Redis collection fits.
const ROW_BYTES_MAX: usize = 9 << 10;
/// What a row takes beside its bytes, about: its entry in the hash table, and the head of its allocation.
const ROW_OVERHEAD_BYTES: u64 = 100;
/// The least that a row counts. The hash table never shrinks, so it must not grow large on many tiny rows.
const ROW_WEIGHT_MIN: u64 = 256;
/// The usual size of a row, by which the cache knows how many evicted keys to remember.
const USUAL_ROW_BYTES: u64 = 512;
/// The cache is divided into parts, each with its own lock. A part stops its reader while it grows, so each is small.
const PART_BYTES: u64 = 4 << 20;
const PARTS_MAX: u64 = 4096;

/// The rows of all engines that share some [`Resources`](super::Resources).
pub(super) struct RowCache {
    parts: Vec<Mutex<Part>>,
    /// The full size of each part.
    part_bytes: u64,
    /// Random, so that clients can't choose keys that displace each other.
    seed: u64,
    next_owner: AtomicU64,
}

/// Rows by the hash of owner and key. Keys with the same hash displace each other.
type Part = Cache<u64, Row, BySize, BuildHasherDefault<AsItIs>>;

/// Takes a hash with a random seed for its own hash.
#[derive(Default)]
struct AsItIs(u64);

/// One map's access to the cache.
pub(super) struct Rows {
    cache: Arc<RowCache>,
    /// It is never given out again, so the rows of a map that is gone are never found, and are evicted in time.
    owner: u64,
}

struct Row {
    owner: u64,
    key_bytes: usize,
    key_and_value: Box<[u8]>,
}

#[derive(Clone)]
struct BySize;

impl RowCache {
    /// A cache of about so many bytes; none for 0.
    pub(super) fn new(bytes: u64) -> Option<Arc<Self>> {
        let parts = bytes.div_ceil(PART_BYTES).min(PARTS_MAX);
        let part_bytes = bytes.checked_div(parts)?;
        let part = |_| {
            let options = OptionsBuilder::new()
                .weight_capacity(part_bytes)
                .estimated_items_capacity(
                    (part_bytes / USUAL_ROW_BYTES).min(u32::MAX.into()) as usize
                )
                .build()
                .expect("both capacities are given");
            let lifecycle = DefaultLifecycle::default();
            Mutex::new(Cache::with_options(options, BySize, Default::default(), lifecycle))
        };
        Some(Arc::new(RowCache {
            parts: (0..parts).map(part).collect(),
            part_bytes,
            seed: RandomState::new().hash_one(0),
            next_owner: AtomicU64::new(0),
        }))
    }

    /// Access for a map that has no row yet.
    pub(super) fn open(self: &Arc<Self>) -> Rows {
        Rows { cache: self.clone(), owner: self.next_owner.fetch_add(1, Ordering::Relaxed) }
    }

    /// Sets the cache to its full size divided by `divisor`.
    pub(super) fn resize(&self, divisor: u64) {
        let bytes = self.part_bytes.div_ceil(divisor.max(1));
        self.parts.iter().for_each(|part| lock(part).set_capacity(bytes));
    }

    /// About what the rows take of memory.
    pub(super) fn used_bytes(&self) -> u64 {
        self.parts.iter().map(|part| lock(part).weight()).sum()
    }
}

impl Rows {
    /// The value of a key, if it is cached.
    pub(super) fn get(&self, key: &[u8]) -> Option<Bytes> {
        let (part, hash) = self.part_of(key);
        let row = part.get(&hash)?;
        let (cached_key, value) = row.key_and_value.split_at(row.key_bytes);
        (row.owner == self.owner && cached_key == key).then(|| Bytes::copy_from_slice(value))
    }

    /// Notes the value that a key has now, or that it has none.
    pub(super) fn set(&self, key: &[u8], value: Option<&[u8]>) {
        let (mut part, hash) = self.part_of(key);
        let Some(value) = value.filter(|value| key.len() + value.len() <= ROW_BYTES_MAX) else {
            part.remove(&hash);
            return;
        };
        // In place if it fits: holes all over the heap would slow down every allocation of that size.
        if let Some(mut row) = part.get_mut(&hash)
            && row.key_and_value.len() == key.len() + value.len()
        {
            (row.owner, row.key_bytes) = (self.owner, key.len());
            row.key_and_value[..key.len()].copy_from_slice(key);
            row.key_and_value[key.len()..].copy_from_slice(value);
            return;
        }
        // A copy, since a slice would keep the whole block or request that it lies in.
        let key_and_value = [key, value].concat().into();
        part.insert(hash, Row { owner: self.owner, key_bytes: key.len(), key_and_value });
    }

    /// Brings the rows of some keys into the processor's caches, as the [memtable](super::memtable::prefetch) does. It does not
    /// count as their use.
    pub(super) fn prefetch(&self, keys: &ArrayVec<Bytes, GROUP>) {
        // To take a lock waits for all earlier loads, so all are taken first. None is waited for, so their order does not matter.
        let mut parts = ArrayVec::<(usize, MutexGuard<'_, Part>), GROUP>::new();
        let mut wanted = ArrayVec::<(usize, u64), GROUP>::new();
        for key in keys {
            let (place, hash) = self.place_of(key);
            if let Some(held) = parts.iter().position(|(held, _)| *held == place) {
                wanted.push((held, hash));
            } else if let Ok(part) = self.cache.parts[place].try_lock() {
                wanted.push((parts.len(), hash));
                parts.push((place, part));
            }
        }
        let rows: ArrayVec<&Row, GROUP> =
            wanted.iter().filter_map(|(held, hash)| parts[*held].1.peek(hash)).collect();
        rows.iter().for_each(|row| touch(&row.key_and_value));
    }

    /// Where the row of a key belongs, and under which hash.
    fn part_of(&self, key: &[u8]) -> (MutexGuard<'_, Part>, u64) {
        let (place, hash) = self.place_of(key);
        (lock(&self.cache.parts[place]), hash)
    }

    fn place_of(&self, key: &[u8]) -> (usize, u64) {
        let RowCache { parts, seed, .. } = &*self.cache;
        let hash = xxh3_64_with_seed(key, seed.wrapping_add(self.owner));
        // By the middle bits, because a part's table uses the lowest and the highest.
        let middle = u64::from((hash >> 24) as u32);
        (((middle * parts.len() as u64) >> 32) as usize, hash)
    }
}

impl Hasher for AsItIs {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl Weighter<u64, Row> for BySize {
    fn weight(&self, _: &u64, row: &Row) -> u64 {
        let bytes = row.key_and_value.len() as u64;
        // The allocator rounds sizes up, by an eighth on average.
        (bytes + bytes / 8 + ROW_OVERHEAD_BYTES).max(ROW_WEIGHT_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(bytes: u64) -> Rows {
        RowCache::new(bytes).expect("it has a size").open()
    }

    #[test]
    fn a_value_that_is_not_cached_takes_the_one_before_it_along() {
        // The second cache is too small for the longer value; in the first, that is too long for a row.
        for (rows, longer) in [(rows(1 << 20), ROW_BYTES_MAX), (rows(500), 1_000)] {
            for next in [None, Some(&vec![0; longer][..])] {
                rows.set(b"key", Some(b"short"));
                assert_eq!(rows.get(b"key"), Some("short".into()));
                rows.set(b"key", next);
                assert_eq!(rows.get(b"key"), None);
            }
        }
    }

    #[test]
    fn a_row_of_another_key_or_map_with_the_same_hash_is_not_found() {
        let ours = rows(1 << 20);
        let theirs = ours.cache.open();
        for (other, key) in [(&ours, b"other"), (&theirs, b"key 1")] {
            other.set(key, Some(b"value"));
            let hash = other.part_of(key).1;
            let (mut part, same) = ours.part_of(b"key 1");
            let (_, row) = part.remove(&hash).expect("there is only one part");
            part.insert(same, row);
            drop(part);
            assert_eq!(ours.get(b"key 1"), None);
            ours.set(b"key 1", Some(b"other"));
            assert_eq!(ours.get(b"key 1"), Some("other".into()), "it takes the row over");
        }
    }

    #[test]
    fn a_prefetch_changes_nothing_and_waits_for_no_lock() {
        let rows = rows(3 * PART_BYTES);
        let keys: ArrayVec<Bytes, GROUP> = (0..GROUP).map(|key| key.to_string().into()).collect();
        keys.iter().step_by(2).for_each(|key| rows.set(key, Some(key)));
        let held = rows.part_of(&keys[0]);
        rows.prefetch(&keys);
        drop(held);
        for (place, key) in keys.iter().enumerate() {
            assert_eq!(rows.get(key), place.is_multiple_of(2).then(|| key.clone()));
        }
    }

    #[test]
    fn the_cache_keeps_to_its_size() {
        for value in [&[0; 200][..], &[]] {
            let rows = rows(1 << 20);
            (0..50_000_u32).for_each(|key| rows.set(&key.to_be_bytes(), Some(value)));
            assert!((900 << 10..=1 << 20).contains(&rows.cache.used_bytes()));
            assert!(rows.part_of(b"").0.len() <= 4096, "tiny rows count too");
            rows.cache.resize(4);
            assert!(rows.cache.used_bytes() <= 256 << 10);
        }
    }
}
