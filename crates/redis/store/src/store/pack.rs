//! The elements of a small hash, list, set or sorted set, which are all in the record of their value.
//!
//! A *pack* is a row of entries. Each has a name and a value, and before each of the two its length: one byte below 128, and
//! else the length less 128 in two bytes, big-endian, with the highest bit set. That is enough for the longest name.
//!
//! | type | name | value | order |
//! |---|---|---|---|
//! | hash | field | value | of insertion |
//! | set | member | empty | of insertion |
//! | sorted set | member | score | by score, then by name |
//! | list | empty | element | of the list |
//!
//! From [`StoreLevel::Packed`](crate::StoreLevel::Packed) on, each new value of these types is packed. It is *unpacked* into a
//! record for each element (`forms.rs`) when it outgrows a bound, or when a field gets a deadline. It is not packed again,
//! except for the copy that a long trim makes of a list. So its form follows from the log alone, whenever a replica removes
//! expired fields. The bounds are a part of that level.

use std::ops::Range;

use bytes::Bytes;

use crate::collection::{PACKED_BYTES_MAX, PACKED_ELEMENTS_MAX, PACKED_FIELDS_MAX};
use crate::command::Kind;

/// Set in the first byte of a length that has two.
const LONG: u8 = 0x80;

/// A name and a value in a pack.
pub(super) type Entry<'a> = (&'a [u8], &'a [u8]);

/// See the module. Its bytes are well formed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pack {
    bytes: Bytes,
    length: usize,
    length_max: usize,
}

impl Pack {
    /// An empty pack; none for a type that is never packed.
    pub(super) fn new(kind: Kind) -> Option<Pack> {
        let length_max = if kind == Kind::Hash { PACKED_FIELDS_MAX } else { PACKED_ELEMENTS_MAX };
        let is_collection = matches!(kind, Kind::Hash | Kind::List | Kind::Set | Kind::SortedSet);
        is_collection.then_some(Pack { bytes: Bytes::new(), length: 0, length_max })
    }

    /// The pack in some bytes, if they are one.
    pub(super) fn decode(kind: Kind, bytes: Bytes) -> Option<Pack> {
        let (mut rest, mut length) = (&bytes[..], 0);
        while !rest.is_empty() {
            take_entry(&mut rest)?;
            length += 1;
        }
        Some(Pack { bytes, length, ..Pack::new(kind)? })
    }

    pub(super) fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// How many entries it has.
    pub(super) fn length(&self) -> usize {
        self.length
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || take_entry(&mut rest))
    }

    /// The index and the value of the entry with a name.
    pub(super) fn find(&self, name: &[u8]) -> Option<(usize, &[u8])> {
        // Names often differ only at their end, and one byte is compared without a call.
        let is_same = |other: &[u8]| other.last() == name.last() && other == name;
        let found = self.entries().enumerate().find(|(_, (other, _))| is_same(other));
        found.map(|(index, (_, value))| (index, value))
    }

    /// Puts an entry in the place of some others, unless the pack would outgrow its bounds. Returns whether it did.
    #[must_use]
    pub(super) fn put(&mut self, replaced: Range<usize>, (name, value): Entry) -> bool {
        let span = self.span(&replaced);
        let fits = self.length - replaced.len() < self.length_max
            && self.bytes.len() - span.len() + entry_bytes((name, value)) <= PACKED_BYTES_MAX;
        if fits {
            self.splice(replaced.len(), span, &[(name, value)]);
        }
        fits
    }

    /// Puts entries in the place of some others. The caller bounds the pack. No name or value may be longer than a key.
    pub(super) fn rewrite(&mut self, replaced: Range<usize>, entries: &[Entry]) {
        self.splice(replaced.len(), self.span(&replaced), entries);
    }

    pub(super) fn remove(&mut self, removed: Range<usize>) {
        self.rewrite(removed, &[]);
    }

    /// Removes all entries but some.
    pub(super) fn keep(&mut self, kept: Range<usize>) {
        (self.bytes, self.length) = (self.bytes.slice(self.span(&kept)), kept.len());
    }

    /// Where the bytes of some entries are.
    fn span(&self, indexes: &Range<usize>) -> Range<usize> {
        if indexes.start == self.length {
            return self.bytes.len()..self.bytes.len();
        }
        let mut rest = &self.bytes[..];
        let mut skip = |count: usize| {
            (0..count).for_each(|_| _ = take_entry(&mut rest));
            self.bytes.len() - rest.len()
        };
        skip(indexes.start)..skip(indexes.len())
    }

    fn splice(&mut self, removed: usize, span: Range<usize>, entries: &[Entry]) {
        let added: usize = entries.iter().copied().map(entry_bytes).sum();
        let mut bytes = Vec::with_capacity(self.bytes.len() - span.len() + added);
        bytes.extend_from_slice(&self.bytes[..span.start]);
        for part in entries.iter().flat_map(|(name, value)| [name, value]) {
            match part.len().checked_sub(LONG.into()) {
                Some(more) => bytes.extend([(more >> 8) as u8 | LONG, more as u8]),
                None => bytes.push(part.len() as u8),
            }
            bytes.extend_from_slice(part);
        }
        bytes.extend_from_slice(&self.bytes[span.end..]);
        (self.bytes, self.length) = (bytes.into(), self.length - removed + entries.len());
    }
}

fn entry_bytes((name, value): Entry) -> usize {
    [name, value].iter().map(|it| 1 + usize::from(it.len() >= usize::from(LONG)) + it.len()).sum()
}

fn take_entry<'a>(rest: &mut &'a [u8]) -> Option<Entry<'a>> {
    Some((take_part(rest)?, take_part(rest)?))
}

fn take_part<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, behind) = match *rest {
        [length @ ..LONG, behind @ ..] => (usize::from(*length), behind),
        [high, low, behind @ ..] => {
            (usize::from(u16::from_be_bytes([high & !LONG, *low])) + usize::from(LONG), behind)
        }
        _ => return None,
    };
    let (part, behind) = behind.split_at_checked(length)?;
    *rest = behind;
    Some(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_those_of_the_table_and_a_cut_within_an_entry_is_noticed() {
        let mut pack = Pack::new(Kind::Hash).unwrap();
        assert!(pack.put(0..0, (b"a", &[7; 300])) && pack.put(0..0, (b"", b"bc")));
        assert_eq!(pack.bytes, [&b"\x00\x02bc\x01a\x80\xac"[..], &[7; 300]].concat());
        for end in 0..=pack.bytes.len() {
            let decoded = Pack::decode(Kind::Hash, pack.bytes.slice(..end));
            assert_eq!(decoded.map(|it| it.length()), [0, 4, 308].iter().position(|it| *it == end));
        }
    }
}
