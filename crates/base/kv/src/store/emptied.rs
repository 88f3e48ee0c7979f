//! Ranges of many keys that were deleted recently, with the keys written there since.
//!
//! A client that gets no answer to a large deletion in time repeats it. Without this list, the store would pass over a
//! million deleted keys again, and find none to delete. The list has the keys that can exist in such a range.
//!
//! It is not part of the store's state: all answers are the same without it.

use std::collections::VecDeque;
use std::ops::Bound;

use bytes::Bytes;
use quorate_core::SortedSet;
use quorate_core::sorted;

use crate::request::{KeyRange, RangeEnd};

/// So many ranges are remembered, the newest ones.
const RANGES_MAX: usize = 8;

/// A range to which more was written, in bytes of keys, is forgotten.
const WRITTEN_BYTES_MAX: usize = 1 << 20;

/// What each entry counts beside its key.
const ENTRY_BYTES: usize = 64;

/// To pass over more deleted keys takes long. A deletion that did so is remembered, so that the next one can leap.
pub(super) const LONG_PASS: usize = 1024;

/// Ranges that held no key after their deletion.
#[derive(Debug, Default)]
pub(super) struct Emptied {
    /// Oldest first.
    ranges: VecDeque<Written>,
    /// How many deletions were ever noted.
    noted: u64,
}

/// The keys that were written to a range since it was deleted, whether they are there or not.
#[derive(Debug)]
struct Written {
    range: KeyRange,
    keys: SortedSet<Bytes>,
    bytes: usize,
}

impl Emptied {
    /// All keys of a range were deleted.
    pub(super) fn note_deletion(&mut self, range: &KeyRange) {
        self.noted += 1;
        self.ranges.retain(|other| !is_within(&other.range, range));
        if self.ranges.len() == RANGES_MAX {
            self.ranges.pop_front();
        }
        self.ranges.push_back(Written { range: range.clone(), keys: SortedSet::new(), bytes: 0 });
    }

    /// A key was written.
    pub(super) fn note_write(&mut self, key: &[u8]) {
        self.ranges.retain_mut(|written| {
            if written.range.holds(key) && !written.keys.contains(key) {
                // The key is a part of a request, which is not kept for its sake.
                written.keys.insert(Bytes::copy_from_slice(key));
                written.bytes += key.len() + ENTRY_BYTES;
            }
            written.bytes <= WRITTEN_BYTES_MAX
        });
    }

    /// How many deletions were ever noted.
    pub(super) fn noted(&self) -> u64 {
        self.noted
    }

    /// Forgets all ranges: a deletion was taken back.
    pub(super) fn forget(&mut self) {
        self.ranges.clear();
    }

    /// A way past deleted keys from this one on, if it is in one of the ranges.
    pub(super) fn leap(&self, key: &[u8]) -> Option<Leap<'_>> {
        let Written { range, keys, .. } =
            self.ranges.iter().find(|written| written.range.holds(key))?;
        let keys = keys.range::<[u8], _>((Bound::Included(key), Bound::Unbounded));
        let end = match &range.end {
            RangeEnd::Single => Some([&range.start[..], &[0]].concat().into()),
            RangeEnd::Before(end) => Some(end.clone()),
            RangeEnd::Unbounded => None,
        };
        Some(Leap { keys, end })
    }
}

/// The rest of a range that was deleted.
pub(super) struct Leap<'a> {
    /// The only keys that can be there, in order.
    pub(super) keys: sorted::KeyRange<'a, Bytes>,
    /// The first key behind the range; none if it has no end.
    pub(super) end: Option<Bytes>,
}

/// Whether all keys of a range are in another one.
fn is_within(range: &KeyRange, other: &KeyRange) -> bool {
    let ends_within = match (&range.end, &other.end) {
        (_, RangeEnd::Unbounded) => true,
        (RangeEnd::Before(end), RangeEnd::Before(last)) => end <= last,
        (RangeEnd::Single, _) => other.holds(&range.start),
        (RangeEnd::Before(_) | RangeEnd::Unbounded, _) => false,
    };
    ends_within && range.start >= other.start
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: &'static str, end: &'static str) -> KeyRange {
        KeyRange { start: start.into(), end: RangeEnd::Before(end.into()) }
    }

    /// The keys that can be there from a key on, and the end of the range.
    fn leap(emptied: &Emptied, key: &str) -> Option<(Vec<Bytes>, Option<Bytes>)> {
        let Leap { keys, end } = emptied.leap(key.as_bytes())?;
        Some((keys.cloned().collect(), end))
    }

    #[test]
    fn of_what_lies_within_a_deleted_range_it_is_known_what_was_written_since() {
        let mut emptied = Emptied::default();
        emptied.note_deletion(&range("b", "f"));
        for key in ["a", "b", "c", "d", "c", "f"] {
            emptied.note_write(key.as_bytes());
        }
        let end = Some("f".into());
        assert_eq!(
            leap(&emptied, "b"),
            Some((vec!["b".into(), "c".into(), "d".into()], end.clone()))
        );
        assert_eq!(leap(&emptied, "ca"), Some((vec!["d".into()], end)));
        assert_eq!(leap(&emptied, "a"), None);
        assert_eq!(leap(&emptied, "f"), None);
        emptied.note_deletion(&KeyRange { start: "a".into(), end: RangeEnd::Unbounded });
        assert_eq!(leap(&emptied, "b"), Some((vec![], None)));
        emptied.forget();
        assert_eq!(leap(&emptied, "b"), None);
    }

    #[test]
    fn a_range_to_which_much_is_written_is_forgotten_and_so_is_the_oldest_of_many() {
        let mut emptied = Emptied::default();
        emptied.note_deletion(&range("b", "c"));
        let long = "b".repeat(WRITTEN_BYTES_MAX);
        emptied.note_write(long.as_bytes());
        assert_eq!(leap(&emptied, "b"), None);
        let ranges: Vec<_> = ('a'..='i')
            .map(|letter| KeyRange {
                start: letter.to_string().into(),
                end: RangeEnd::Before(format!("{letter}z").into()),
            })
            .collect();
        ranges.iter().for_each(|range| emptied.note_deletion(range));
        let known = ranges.iter().filter(|range| emptied.leap(&range.start).is_some());
        assert_eq!(known.count(), RANGES_MAX);
        assert!(emptied.leap(&ranges[0].start).is_none());
    }
}
