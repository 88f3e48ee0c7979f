//! One cached range, with all its live pairs.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;

use super::cut::{Cut, Side};

/// The longest value that is cached. A longer one is looked up by its key.
const VALUE_BYTES_MAX: usize = 512;
/// What the allocations of a pair take beside their bytes, about.
const PAIR_OVERHEAD_BYTES: usize = 64;
/// The least that a span counts. This bounds the list of spans, which an insertion moves and a write under a view copies.
const WEIGHT_MIN: usize = 2 << 10;

/// A live key.
#[derive(Clone)]
pub(super) struct Pair {
    pub(super) key: Bytes,
    /// None if the value is too long to be cached.
    pub(super) value: Option<Bytes>,
}

/// A range in which the map has exactly these keys.
pub(super) struct Span {
    pub(super) start: Cut,
    pub(super) end: Cut,
    /// Keys rise.
    pairs: Vec<Pair>,
    pairs_bytes: usize,
    /// About how many dead entries the range has in memtables and tables.
    waste: u64,
    /// How many more times eviction spares the span, unless it is read again.
    credit: AtomicU32,
}

impl Pair {
    /// A copy, since a slice would keep the whole block or request that it lies in.
    pub(super) fn copy_of(key: &[u8], value: &[u8]) -> Self {
        Pair { key: Bytes::copy_from_slice(key), value: copy_if_short(value) }
    }

    fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len) + PAIR_OVERHEAD_BYTES
    }
}

impl Span {
    pub(super) fn new(start: Cut, end: Cut, pairs: Vec<Pair>, waste: u64) -> Self {
        let pairs_bytes = pairs.iter().map(Pair::bytes).sum();
        let span = Span { start, end, pairs, pairs_bytes, waste, credit: AtomicU32::new(0) };
        span.note_read();
        span
    }

    pub(super) fn pairs(&self) -> &[Pair] {
        &self.pairs
    }

    /// The places of the pairs between two cuts.
    pub(super) fn places(&self, start: &Cut, end: &Cut) -> Range<usize> {
        let place = |cut: &Cut| self.pairs.partition_point(|pair| !cut.is_before(&pair.key));
        place(start)..place(end)
    }

    /// About what it takes of memory, in bytes.
    pub(super) fn weight(&self) -> u64 {
        let own = size_of::<Span>() + self.start.key_bytes() + self.end.key_bytes();
        (own + self.pairs.capacity() * size_of::<Pair>() + self.pairs_bytes).max(WEIGHT_MIN) as u64
    }

    /// Renews its credit. A span that saves a scan many steps gets more, so it outlasts a flood of spans that save few.
    pub(super) fn note_read(&self) {
        let saved_by_pair = self.waste / (self.pairs.len() as u64 + 1);
        self.credit.store(1 + saved_by_pair.max(1).ilog2() / 2, Ordering::Relaxed);
    }

    /// Takes one from its credit. Returns false if it had none.
    pub(super) fn spend_credit(&self) -> bool {
        let credit = self.credit.load(Ordering::Relaxed);
        self.credit.store(credit.saturating_sub(1), Ordering::Relaxed);
        credit > 0
    }

    /// Sets or removes a key of its range.
    pub(super) fn write(&mut self, key: &[u8], value: Option<&[u8]>) {
        match (self.pairs.binary_search_by(|pair| pair.key[..].cmp(key)), value) {
            (Ok(at), Some(value)) => {
                let pair = &mut self.pairs[at];
                self.pairs_bytes -= pair.bytes();
                pair.value = copy_if_short(value);
                self.pairs_bytes += pair.bytes();
            }
            (Ok(at), None) => {
                self.pairs_bytes -= self.pairs.remove(at).bytes();
                self.waste += 1;
            }
            (Err(at), Some(value)) => {
                self.pairs.insert(at, Pair::copy_of(key, value));
                self.pairs_bytes += self.pairs[at].bytes();
            }
            (Err(_), None) => {}
        }
    }

    /// Splits off the upper half of its pairs. It must have two or more.
    pub(super) fn split(&mut self) -> Span {
        let pairs = self.pairs.split_off(self.pairs.len() / 2);
        self.pairs.shrink_to_fit();
        let between = Cut::At(pairs[0].key.clone(), Side::Before);
        let end = std::mem::replace(&mut self.end, between.clone());
        self.waste /= 2;
        let mut upper = Span::new(between, end, pairs, self.waste);
        // Writes earn no credit: a range that is only filled is soon evicted.
        *upper.credit.get_mut() = *self.credit.get_mut();
        self.pairs_bytes -= upper.pairs_bytes;
        upper
    }

    /// Takes in the span that starts at its end.
    pub(super) fn append(&mut self, mut next: Span) {
        self.end = next.end;
        self.pairs.append(&mut next.pairs);
        self.pairs_bytes += next.pairs_bytes;
        self.waste += next.waste;
        self.credit.fetch_max(next.credit.into_inner(), Ordering::Relaxed);
    }
}

impl Clone for Span {
    fn clone(&self) -> Self {
        Span {
            start: self.start.clone(),
            end: self.end.clone(),
            pairs: self.pairs.clone(),
            credit: AtomicU32::new(self.credit.load(Ordering::Relaxed)),
            ..*self
        }
    }
}

fn copy_if_short(value: &[u8]) -> Option<Bytes> {
    (value.len() <= VALUE_BYTES_MAX).then(|| Bytes::copy_from_slice(value))
}
