//! The keys of one node of a memtable.
//!
//! A key is on the heap, so reading it may cost a cache miss. So a node keeps a number for each of its keys: the first bytes
//! after the prefix that all possible keys of the node share (Graefe, "Modern B-tree techniques", 2011, section 3: prefix
//! truncation, and poor man's normalized keys). A search compares the numbers, which are adjacent in memory, and reads the
//! keys only if two numbers are equal and the keys are longer.

use std::hint::black_box;

use arrayvec::ArrayVec;
use bytes::Bytes;

/// How many bytes a number is made of.
const HEAD_BYTES: usize = size_of::<u128>();

/// What lies around the keys of a node: those that come to it are not before the first, and before the second.
#[derive(Clone, Copy, Default)]
pub(super) struct Fences<'a> {
    pub(super) low: Option<&'a Bytes>,
    pub(super) high: Option<&'a Bytes>,
}

impl Fences<'_> {
    /// How many bytes all keys between them begin with.
    fn shared_bytes(self) -> usize {
        let (Some(low), Some(high)) = (self.low, self.high) else { return 0 };
        low.iter().zip(high).take_while(|(low, high)| low == high).count()
    }
}

/// At most `N` keys, rising.
#[derive(Clone, Default)]
pub(super) struct Keys<const N: usize> {
    /// How many bytes they and all that can be searched for among them begin with.
    shared: usize,
    /// What follows those. Where one key is before another, its number is not the higher one.
    heads: ArrayVec<u128, N>,
    keys: ArrayVec<Bytes, N>,
}

impl<const N: usize> Keys<N> {
    /// How many numbers a block has: see [`Keys::count_below`].
    const BLOCK: usize = N.isqrt();

    /// No keys yet, for a node between these fences.
    pub(super) fn between(fences: Fences<'_>) -> Self {
        Keys { shared: fences.shared_bytes(), ..Keys::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn get(&self, at: usize) -> Option<&Bytes> {
        self.keys.get(at)
    }

    /// Where a key is, or else where it would be.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let head = head(key, self.shared);
        let start = self.count_below(head);
        let ties = self.heads[start..].iter().take_while(|other| **other == head).count();
        let whole = self.shared + HEAD_BYTES;
        let found = self.keys[start..start + ties].binary_search_by(|other| {
            // What a number holds to its end differs in the zeros at the end alone.
            if other.len() <= whole && key.len() <= whole {
                return other.len().cmp(&key.len());
            }
            other[..].cmp(key)
        });
        found.map(|at| start + at).map_err(|at| start + at)
    }

    /// Where a key is likely to be, by the numbers alone.
    pub(super) fn guess(&self, key: &[u8]) -> usize {
        self.count_below(head(key, self.shared))
    }

    /// Loads what a search reads first.
    pub(super) fn touch(&self) {
        let lasts = self.heads.iter().skip(Self::BLOCK - 1).step_by(Self::BLOCK);
        black_box((self.shared, self.keys.len(), lasts.fold(0, |all, head| all | head)));
    }

    /// How many numbers are below one. It finds the right block, and counts in that. The loads of each of
    /// the two steps do not depend on each other, so their cache misses overlap. In a binary search each waits for the last.
    fn count_below(&self, head: u128) -> usize {
        let block = Self::BLOCK;
        let is_below = |other: &&u128| **other < head;
        let lasts = self.heads.chunks_exact(block).map(|heads| &heads[block - 1]);
        let start = block * lasts.filter(is_below).count();
        start + self.heads[start..].iter().take(block).filter(is_below).count()
    }

    /// Adds a key where [`Keys::search`] did not find it.
    pub(super) fn insert(&mut self, at: usize, key: Bytes) {
        self.heads.insert(at, head(&key, self.shared));
        self.keys.insert(at, key);
    }

    /// Splits off the keys from `at` on. From here on `between` is between the two.
    pub(super) fn split_off(&mut self, at: usize, between: &Bytes, fences: Fences<'_>) -> Self {
        let (heads, keys) = (self.heads.drain(at..).collect(), self.keys.drain(at..).collect());
        let mut right = Keys { shared: self.shared, heads, keys };
        self.share(Fences { high: Some(between), ..fences }.shared_bytes());
        right.share(Fences { low: Some(between), ..fences }.shared_bytes());
        right
    }

    /// Takes the first key out. There must be one.
    pub(super) fn remove_first(&mut self) {
        self.heads.remove(0);
        self.keys.remove(0);
    }

    /// Computes the numbers again, from the bytes after the shared ones.
    fn share(&mut self, shared: usize) {
        if self.shared != shared {
            self.shared = shared;
            self.heads.clear();
            self.heads.extend(self.keys.iter().map(|key| head(key, shared)));
        }
    }
}

/// The bytes of a key from some place on as a number, as if zeros followed it.
fn head(key: &[u8], from: usize) -> u128 {
    let rest = &key[from..];
    if let Some(bytes) = rest.first_chunk::<HEAD_BYTES>() {
        return u128::from_be_bytes(*bytes);
    }
    let mut bytes = [0; HEAD_BYTES];
    bytes[..rest.len()].copy_from_slice(rest);
    u128::from_be_bytes(bytes)
}
