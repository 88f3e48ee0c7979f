//! Lets a snapshot go on from the *remnant* of one that broke off, although it is of another state or comes from another node.
//!
//! Both sides cut their records into *segments*. Whether a record ends a segment depends on its own key and size, so a change
//! disturbs only the segment that it is in. The receiver names the segments of its remnant by their hashes. The sender leaves out
//! each segment of its own view that has such a hash, and sends the hash instead. So the new map has the sender's records,
//! whatever the remnant was of. The hash is SHA-256 cut to 128 bits, because clients choose the records.
//!
//! Source: Muthitacharoen, Chen and Mazières, "A low-bandwidth network file system", 2001, section 3.1.

use std::ops::Bound;

use bytes::{Buf, BufMut, Bytes};
use sha2::{Digest, Sha256};
use xxhash_rust::xxh3::xxh3_64;

use crate::{AnyView, Result, View};

pub(super) const HASH_BYTES: usize = 16;
/// The bounds of the mean size of a segment. A sender has one segment in memory.
const MEAN_BYTES_MIN: u32 = 64;
const MEAN_BYTES_MAX: u32 = 1 << 20;
/// A segment ends at so many times the mean size at the latest.
const MEANS_MAX: usize = 4;
/// The memory for the list of a remnant's segments. A larger remnant gets larger segments.
const INDEX_BYTES_MAX: usize = 4 << 20;

type Hash = [u8; HASH_BYTES];

/// Consecutive records.
#[derive(Default)]
pub(super) struct Segment {
    pub(super) records: Vec<(Bytes, Bytes)>,
    pub(super) bytes: usize,
}

/// The records that a snapshot has brought before it broke off.
#[derive(Debug)]
pub struct Remnant {
    view: AnyView,
    mean_bytes: u32,
    /// The hash and the first key of each segment. They are in the order of the hashes once all are there.
    index: Vec<(Hash, Bytes)>,
    index_bytes: usize,
    last_key: Option<Bytes>,
    is_indexed: bool,
}

/// The segments that a receiver has: their mean size in 4 bytes, and then their hashes in rising order.
#[derive(Clone, Debug)]
pub(super) struct Held {
    pub(super) mean_bytes: u32,
    hashes: Bytes,
}

impl Segment {
    /// Adds a record. Returns whether it is the last one. Without a mean size, each record is a segment.
    pub(super) fn add(&mut self, (key, value): (Bytes, Bytes), mean_bytes: Option<u32>) -> bool {
        let bytes = key.len() + value.len();
        let is_last = mean_bytes.is_none_or(|mean| {
            xxh3_64(&key) % u64::from(mean) < bytes as u64
                || self.bytes + bytes >= MEANS_MAX * mean as usize
        });
        self.records.push((key, value));
        self.bytes += bytes;
        is_last
    }

    /// Takes the next segment from some records. It is empty at their end.
    fn read(records: &mut dyn Iterator<Item = Result<(Bytes, Bytes)>>, mean: u32) -> Result<Self> {
        let mut segment = Segment::default();
        for record in records {
            if segment.add(record?, Some(mean)) {
                break;
            }
        }
        Ok(segment)
    }

    fn hash(&self) -> Hash {
        let mut hasher = Sha256::new();
        for part in self.records.iter().flat_map(|(key, value)| [key, value]) {
            hasher.update((part.len() as u64).to_le_bytes());
            hasher.update(part);
        }
        let whole = hasher.finalize();
        std::array::from_fn(|place| whole[place])
    }
}

impl Remnant {
    /// A [partial import](crate::AnyEngine::partial_import), to be cut into segments of about this size.
    pub fn new(view: AnyView, segment_bytes: usize) -> Self {
        Remnant {
            view,
            mean_bytes: segment_bytes.clamp(MEAN_BYTES_MIN as usize, MEAN_BYTES_MAX as usize)
                as u32,
            index: Vec::new(),
            index_bytes: 0,
            last_key: None,
            is_indexed: false,
        }
    }

    /// Hashes about so many more bytes. Returns whether the remnant is ready for use.
    ///
    /// # Errors
    /// If it could not be read.
    pub fn index_some(&mut self, mut bytes_left: usize) -> Result<bool> {
        let (view, from) = (self.view.clone(), self.last_key.clone());
        let mut records =
            view.scan((from.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        while !self.is_indexed && bytes_left > 0 {
            let is_full = self.index_bytes >= INDEX_BYTES_MAX;
            if is_full && self.mean_bytes < MEAN_BYTES_MAX {
                *self = Remnant::new(view.clone(), 4 * self.mean_bytes as usize);
                break;
            }
            let segment = Segment::read(&mut records, self.mean_bytes)?;
            match (segment.records.first(), segment.records.last()) {
                (Some((first, _)), Some((last, _))) if !is_full => {
                    // A copy, because the key would keep its whole block in memory.
                    self.index.push((segment.hash(), Bytes::copy_from_slice(first)));
                    self.index_bytes += size_of::<(Hash, Bytes)>() + first.len();
                    self.last_key = Some(last.clone());
                    bytes_left = bytes_left.saturating_sub(segment.bytes);
                }
                _ => {
                    self.index.sort_unstable();
                    self.is_indexed = true;
                }
            }
        }
        Ok(self.is_indexed)
    }

    /// What the sender needs for [`Reader::leave_out`](super::Reader::leave_out), once the remnant is ready.
    pub fn held(&self) -> Bytes {
        let mut held = Vec::with_capacity(size_of::<u32>() + self.index.len() * HASH_BYTES);
        held.put_u32_le(self.mean_bytes);
        self.index.iter().for_each(|(hash, _)| held.put_slice(hash));
        held.into()
    }

    /// The segment with a hash; none if there is no such segment, or its records have changed.
    pub(super) fn segment(&self, hash: &[u8]) -> Result<Option<Segment>> {
        let Ok(place) = self.index.binary_search_by(|(other, _)| other[..].cmp(hash)) else {
            return Ok(None);
        };
        let mut records = self.view.scan(self.index[place].1.clone()..);
        let segment = Segment::read(&mut records, self.mean_bytes)?;
        Ok((segment.hash() == hash).then_some(segment))
    }
}

impl Held {
    /// None if the bytes name no segment.
    pub(super) fn decode(mut hashes: Bytes) -> Option<Self> {
        let mean_bytes = hashes.try_get_u32_le().ok()?;
        let is_valid = (MEAN_BYTES_MIN..=MEAN_BYTES_MAX).contains(&mean_bytes);
        (is_valid && !hashes.is_empty()).then_some(Held { mean_bytes, hashes })
    }

    /// The hash of a segment, if the receiver has that segment.
    pub(super) fn find(&self, segment: &Segment) -> Option<Bytes> {
        let (hashes, _) = self.hashes.as_chunks::<HASH_BYTES>();
        let start = hashes.binary_search(&segment.hash()).ok()? * HASH_BYTES;
        Some(self.hashes.slice(start..start + HASH_BYTES))
    }
}
