//! Keeps the bytes of long fields and members (`names.rs`), in the family `w` of their value.
//!
//! | key | value |
//! |---|---|
//! | digest | the *index*: the SHA-256 of each piece |
//! | digest, the piece's number in 4 bytes, big-endian | the piece |
//!
//! A comparison reads the index and the first piece that differs. So the order of jobs that share a megabyte at their front
//! costs as little as that of others.

use std::cmp::Ordering;
use std::ops::Bound;

use bytes::Bytes;
use quorate_engine::EngineError;

use super::budget::{Purpose, cost};
use super::elements::{Elements, Outcome};
use super::layout::{Bounds, damaged};
use super::names::{Digest, LongName, Name, PIECE_BYTES, WholeName};
use super::{Store, map};

/// The family of the indexes and pieces.
const LONG_NAMES: u8 = b'w';

impl Elements {
    /// The index and the pieces of a name.
    pub(super) fn long_name_records(&self, long: &LongName) -> Bounds {
        (Bound::Included(self.index_key(long)), Bound::Included(self.piece_key(long, usize::MAX)))
    }

    fn index_key(&self, long: &LongName) -> Bytes {
        self.key(LONG_NAMES, &[&long.digest])
    }

    fn piece_key(&self, long: &LongName, number: usize) -> Bytes {
        self.key(LONG_NAMES, &[&long.digest, &(number as u32).to_be_bytes()])
    }
}

impl Store {
    /// Writes the bytes of a name if it is long, and returns the key of its element.
    pub(super) fn put_name(&mut self, elements: &Elements, name: &WholeName) -> Bytes {
        let stored = name.stored();
        if let Name::Long(long) = &stored {
            let index = Bytes::copy_from_slice(name.digests().as_flattened());
            self.pending.set(elements.index_key(long), Some(index));
            for (number, piece) in name.bytes.chunks(PIECE_BYTES).enumerate() {
                let piece = Bytes::copy_from_slice(piece);
                self.pending.set(elements.piece_key(long, number), Some(piece));
            }
        }
        elements.name_key(stored)
    }

    /// Removes the record of an element, and the bytes of its name. Returns about how many bytes a long name had.
    pub(super) fn erase_named(
        &mut self,
        elements: &Elements,
        name: Name<&[u8]>,
    ) -> Result<usize, EngineError> {
        self.pending.set(elements.name_key(name), None);
        let Name::Long(long) = name else { return Ok(0) };
        if !self.meta.captures.outboxes.is_empty() {
            // A feed names what was removed. A fork has no feeds, and must be charged as its store will be.
            let whole = self.load_name(elements, &long)?;
            self.pending.budget.charge_write(whole.len() as u64, 0);
            self.pending.log_removed_name(long, whole);
        }
        let pieces = self.name_record(&elements.index_key(&long))?.len() / size_of::<Digest>();
        self.pending.set(elements.index_key(&long), None);
        (0..pieces).for_each(|number| self.pending.set(elements.piece_key(&long, number), None));
        Ok(pieces * PIECE_BYTES)
    }

    /// All bytes of the name of a stored element.
    pub(super) fn whole_name(&self, elements: &Elements, name: Name) -> Result<Bytes, EngineError> {
        match name {
            Name::Short(name) => Ok(name),
            Name::Long(long) => self.load_name(elements, &long),
        }
    }

    /// The same for several elements, unless the long names are too long together.
    pub(super) fn with_whole_names<T>(
        &self,
        elements: &Elements,
        stored: Vec<(Name, T)>,
        purpose: Purpose,
    ) -> Outcome<Vec<(Bytes, T)>> {
        let mut bytes = 0;
        let complete = |(name, rest)| match name {
            Name::Short(name) => Ok((name, rest)),
            Name::Long(long) => {
                let name = self.load_name(elements, &long)?;
                bytes += name.len();
                purpose.check(self, bytes)?;
                Ok((name, rest))
            }
        };
        stored.into_iter().map(complete).collect()
    }

    /// How many bytes a long name has; 0 for a short one.
    pub(super) fn long_name_bytes(
        &self,
        elements: &Elements,
        name: &Name,
    ) -> Result<usize, EngineError> {
        let Name::Long(long) = name else { return Ok(0) };
        // Replicas differ in the expired fields that they still store, so nothing is charged.
        let mut records =
            map::scan_back(&self.engine, &self.pending, elements.long_name_records(long));
        let (key, last) = records.next().ok_or_else(missing_piece)??;
        let number = key.last_chunk().copied().map_or(0, u32::from_be_bytes);
        Ok(number as usize * PIECE_BYTES + last.len())
    }

    /// The order of a stored name and another, by all their bytes.
    pub(super) fn compare_name(
        &self,
        elements: &Elements,
        name: Name<&[u8]>,
        other: &WholeName,
    ) -> Result<Ordering, EngineError> {
        let long = match name {
            Name::Short(name) => return Ok(name.cmp(other.bytes)),
            Name::Long(long) => long,
        };
        let index = self.name_record(&elements.index_key(&long))?;
        let (digests, others): (&[Digest], _) = (index.as_chunks().0, other.digests());
        let Some(number) = digests.iter().zip(others).position(|(one, other)| one != other) else {
            return Ok(digests.len().cmp(&others.len()));
        };
        let piece = self.name_record(&elements.piece_key(&long, number))?;
        let rest = &other.bytes[number * PIECE_BYTES..];
        Ok(piece[..].cmp(&rest[..rest.len().min(PIECE_BYTES)]))
    }

    fn load_name(&self, elements: &Elements, long: &LongName) -> Result<Bytes, EngineError> {
        let mut records = map::scan(&self.engine, &self.pending, elements.long_name_records(long));
        let (_, index) = records.next().ok_or_else(missing_piece)??;
        let pieces = index.len() / size_of::<Digest>();
        let mut name = Vec::with_capacity(pieces * PIECE_BYTES);
        for _ in 0..pieces {
            let (key, piece) = records.next().ok_or_else(missing_piece)??;
            self.pending.budget.charge_work(cost(&key, &piece));
            name.extend_from_slice(&piece);
        }
        Ok(name.into())
    }

    /// An index or a piece. It is charged, and does not count as an element that was passed.
    fn name_record(&self, key: &[u8]) -> Result<Bytes, EngineError> {
        let record = map::get(&self.engine, &self.pending, key)?.ok_or_else(missing_piece)?;
        self.pending.budget.charge_work(cost(key, &record));
        Ok(record)
    }
}

fn missing_piece() -> EngineError {
    damaged("a long field or member", "a record of its name is missing")
}

#[cfg(test)]
mod tests;
