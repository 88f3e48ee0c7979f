//! A cache of single keys with their values.
//!
//! A read of one key from a table passes a filter, an index and a block, each in another place of memory, and often has to
//! decompress the block. Here it takes one look into a hash table. Many engines share one cache, which evicts by CLOCK-Pro.
//!
//! A row is never out of date: each write replaces or removes the row of its key. Only the engine itself reads rows. Its views
//! show an earlier moment, so they do not.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The most bytes of a key and its value that are cached. A longer row would displace many short ones.
const ROW_BYTES_MAX: usize = 4 << 10;
/// What a row takes beside its bytes, about: its entry in the hash table, and the head of its allocation.
const ROW_OVERHEAD_BYTES: u64 = 100;
/// The least that a row counts. The hash table never shrinks, so it must not grow large on many tiny rows.
const ROW_WEIGHT_MIN: u64 = 256;
/// The usual size of a row, by which the cache knows how many evicted keys to remember.
const USUAL_ROW_BYTES: u64 = 512;
/// Into how many parts the cache is divided. A part stops its reader while it grows, so each is small.
const PARTS: usize = 256;

/// The rows of all engines that share some [`Resources`](super::Resources).
pub(super) struct RowCache {
    /// By the hash of owner and key. Keys with the same hash displace each other.
    rows: Cache<u64, Row, BySize, RandomState>,
    /// Random, so that clients can't choose keys that displace each other.
    seed: u64,
    next_owner: AtomicU64,
}

/// One map's access to the cache.
pub(super) struct Rows {
    cache: Arc<RowCache>,
    /// It is never given out again, so the rows of a map that is gone are never found, and are evicted in time.
    owner: u64,
}

#[derive(Clone)]
struct Row {
    owner: u64,
    key_bytes: usize,
    key_and_value: Arc<[u8]>,
}

#[derive(Clone)]
struct BySize;

impl RowCache {
    /// A cache of about so many bytes; none for 0.
    pub(super) fn new(bytes: u64) -> Option<Arc<Self>> {
        let options = OptionsBuilder::new()
            .weight_capacity(bytes)
            .estimated_items_capacity((bytes / USUAL_ROW_BYTES).min(u32::MAX.into()) as usize)
            .shards(PARTS)
            .build()
            .expect("both capacities are given");
        (bytes > 0).then(|| {
            let lifecycle = DefaultLifecycle::default();
            Arc::new(RowCache {
                rows: Cache::with_options(options, BySize, RandomState::new(), lifecycle),
                seed: RandomState::new().hash_one(0),
                next_owner: AtomicU64::new(0),
            })
        })
    }

    /// Access for a map that has no row yet.
    pub(super) fn open(self: &Arc<Self>) -> Rows {
        Rows { cache: self.clone(), owner: self.next_owner.fetch_add(1, Ordering::Relaxed) }
    }

    /// About what the rows take of memory.
    pub(super) fn used_bytes(&self) -> u64 {
        self.rows.weight()
    }
}

impl Rows {
    /// The value of a key, if it is cached.
    pub(super) fn get(&self, key: &[u8]) -> Option<Bytes> {
        let row = self.cache.rows.get(&self.hash(key))?;
        let (cached_key, value) = row.key_and_value.split_at(row.key_bytes);
        (row.owner == self.owner && cached_key == key).then(|| Bytes::copy_from_slice(value))
    }

    /// Notes the value that a key has now, or that it has none.
    pub(super) fn set(&self, key: &[u8], value: Option<&[u8]>) {
        let hash = self.hash(key);
        match value.filter(|value| key.len() + value.len() <= ROW_BYTES_MAX) {
            Some(value) => {
                // A copy, since a slice would keep the whole block or request that it lies in.
                let key_and_value = key.iter().chain(value).copied().collect();
                let row = Row { owner: self.owner, key_bytes: key.len(), key_and_value };
                self.cache.rows.insert(hash, row);
            }
            None => drop(self.cache.rows.remove(&hash)),
        }
    }

    fn hash(&self, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, self.cache.seed.wrapping_add(self.owner))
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
            let row = ours.cache.rows.get(&other.hash(key)).expect("it is cached");
            ours.cache.rows.insert(ours.hash(b"key 1"), row);
            assert_eq!(ours.get(b"key 1"), None);
        }
    }

    #[test]
    fn the_cache_keeps_to_its_size() {
        for value in [&[0; 200][..], &[]] {
            let rows = rows(1 << 20);
            (0..50_000_u32).for_each(|key| rows.set(&key.to_be_bytes(), Some(value)));
            assert!((900 << 10..=1 << 20).contains(&rows.cache.used_bytes()));
            assert!(rows.cache.rows.len() <= 4096, "tiny rows count too");
        }
    }
}
