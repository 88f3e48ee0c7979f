//! Places between keys. Unlike the bounds of a range they have one order, whichever end of a range they stand for.

use std::ops::Bound;

use bytes::Bytes;

/// A place between two keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cut {
    /// Next to a key, which need not exist.
    At(Bytes, Side),
    /// After all keys.
    End,
}

/// On which side of its key a cut is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    Before,
    After,
}

impl Cut {
    /// The start and the end of a range.
    pub(super) fn around((start, end): (Bound<Bytes>, Bound<Bytes>)) -> (Cut, Cut) {
        let start = match start {
            Bound::Included(key) => Cut::At(key, Side::Before),
            Bound::Excluded(key) => Cut::At(key, Side::After),
            Bound::Unbounded => Cut::At(Bytes::new(), Side::Before),
        };
        let end = match end {
            Bound::Included(key) => Cut::At(key, Side::After),
            Bound::Excluded(key) => Cut::At(key, Side::Before),
            Bound::Unbounded => Cut::End,
        };
        (start, end)
    }

    /// Where a scan is once it has passed a key.
    pub(super) fn past(key: Bytes, is_rising: bool) -> Cut {
        Cut::At(key, if is_rising { Side::After } else { Side::Before })
    }

    /// The range from here to a later cut.
    pub(super) fn upto(&self, end: &Cut) -> (Bound<Bytes>, Bound<Bytes>) {
        assert!(self < end, "a range ends after its start");
        let bound = |cut: &Cut, including: Side| match cut {
            Cut::At(key, side) if *side == including => Bound::Included(key.clone()),
            Cut::At(key, _) => Bound::Excluded(key.clone()),
            Cut::End => Bound::Unbounded,
        };
        // No key is empty, and a table need not be searched for its first key.
        let start =
            if self.key_bytes() == 0 { Bound::Unbounded } else { bound(self, Side::Before) };
        (start, bound(end, Side::After))
    }

    pub(super) fn is_before(&self, key: &[u8]) -> bool {
        match self {
            Cut::At(own, Side::Before) => own[..] <= *key,
            Cut::At(own, Side::After) => own[..] < *key,
            Cut::End => false,
        }
    }

    pub(super) fn key(&self) -> Option<&Bytes> {
        match self {
            Cut::At(key, _) => Some(key),
            Cut::End => None,
        }
    }

    pub(super) fn key_bytes(&self) -> usize {
        self.key().map_or(0, Bytes::len)
    }

    /// The same cut in memory of its own. A key from a table keeps its whole block in memory.
    pub(super) fn copy(&self) -> Cut {
        match self {
            Cut::At(key, side) => Cut::At(Bytes::copy_from_slice(key), *side),
            Cut::End => Cut::End,
        }
    }
}
