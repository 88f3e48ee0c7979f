//! The rows of one engine, and whether they are all of its keys.
//!
//! The table grows and shrinks by one [part](super::part) at a time (Litwin, "Linear hashing", 1980). So no step copies more than
//! a few hundred kilobytes, however many rows there are.

use std::hint::black_box;
use std::ops::Range;

use arrayvec::ArrayVec;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::part::{Part, Row, Value};
use crate::dropped::Dropped;
use crate::lsm::memtable::prefetch::{GROUP, touch};

/// A part is split if the average part takes more memory, and two are joined if it takes less than a quarter of this.
const PART_BYTES: usize = 256 << 10;
/// A miss costs about as much as a warm-up does for so many bytes.
const BYTES_PER_MISS: u64 = 4 << 10;
/// The fewest misses between two warm-ups.
const MISSES_MIN: u64 = 256;

/// Which keys have rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coverage {
    /// Each key that has a value.
    Complete,
    /// Each key that was written since the warm-up with this number began, deleted keys included.
    Warming(u64),
    /// Any keys. Another warm-up is worth its work after so many more misses.
    Partial { misses_left: u64 },
}

/// What eviction leaves of a part.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Keep {
    /// The rows that were used since the last time (CLOCK), up to three quarters of the part's bytes. They are copied.
    UsedRows,
    /// No row. That frees memory many times faster, and allocates none.
    Nothing,
}

pub(super) struct Table {
    /// At least one.
    parts: Vec<Part>,
    /// What the parts take of memory.
    bytes: usize,
    /// Random, so that clients can't choose keys that collide.
    seed: u64,
    pub(super) coverage: Coverage,
    /// The highest stamp that a row has had.
    newest: u64,
    /// No row with a higher stamp was dropped.
    forgotten: u64,
    /// The part that eviction comes to next.
    hand: usize,
}

/// Where the row of a key is, or belongs. It is valid until the table changes.
struct Place {
    part: usize,
    hash: u32,
    slot: Option<usize>,
}

impl Coverage {
    /// The coverage of a table that has lost its claim, and whose warm-up would read so many bytes.
    pub(super) fn partial(bytes: u64) -> Self {
        Coverage::Partial { misses_left: MISSES_MIN + bytes / BYTES_PER_MISS }
    }
}

impl Table {
    pub(super) fn new(seed: u64, coverage: Coverage) -> Self {
        let parts = vec![Part::default()];
        Table { parts, bytes: 0, seed, coverage, newest: 0, forgotten: 0, hand: 0 }
    }

    /// What it takes of memory.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    /// The value that a key had before the change with this stamp, or `None` if the table does not know that.
    pub(super) fn get(&mut self, key: &[u8], before: u64) -> Option<Option<Bytes>> {
        let Place { part, slot, .. } = self.find(key);
        let Some(slot) = slot else {
            // A key whose row was dropped may have been deleted after that change.
            let is_absent = self.coverage == Coverage::Complete && self.forgotten < before;
            return is_absent.then_some(None);
        };
        self.parts[part].note_use(slot);
        let row = self.parts[part].row(slot);
        match row.value {
            _ if row.stamp >= before => None,
            Value::Borrowed(value) => Some(Some(Bytes::copy_from_slice(value))),
            Value::Long(value) => Some(Some(value.clone())),
            Value::TooLong => None,
            Value::Deleted => Some(None),
        }
    }

    /// Notes a change, and returns its stamp. That is the stamp of the key's last change if this is still `unsorted`, and
    /// otherwise the next stamp.
    pub(super) fn write(&mut self, key: &[u8], value: Value<'_>, unsorted: Range<u64>) -> u64 {
        let place = self.find(key);
        let last = place.slot.map(|slot| self.parts[place.part].row(slot).stamp);
        let stamp = last.filter(|last| unsorted.contains(last)).unwrap_or(unsorted.end);
        self.put(&place, &Row { hash: place.hash, key, value, stamp, is_used: true });
        stamp
    }

    /// Notes the value that a read has just found.
    pub(super) fn fill(&mut self, key: &[u8], value: Value<'_>, stamp: u64) {
        let place = self.find(key);
        self.put(&place, &Row { hash: place.hash, key, value, stamp, is_used: true });
    }

    /// Notes a value that a warm-up has found, unless the key has a row. Such a row is newer.
    pub(super) fn warm(&mut self, key: &[u8], value: Value<'_>, stamp: u64) {
        let place = self.find(key);
        if place.slot.is_none() {
            self.put(&place, &Row { hash: place.hash, key, value, stamp, is_used: false });
        }
    }

    /// Brings the rows of some keys into the processor's caches, as the [memtable](crate::lsm::memtable::prefetch) does. It does
    /// not count as their use. Returns whether the table will probably answer for all of them.
    pub(super) fn prefetch(&self, keys: &[&[u8]]) -> bool {
        let hashes = keys.iter().map(|key| self.hash(key));
        let places: ArrayVec<(&Part, u32), GROUP> =
            hashes.map(|(part, hash)| (&self.parts[part], hash)).collect();
        black_box(places.iter().filter_map(|(part, hash)| part.first_slot(*hash)).max());
        let rows: ArrayVec<&[u8], GROUP> =
            places.iter().filter_map(|(part, hash)| part.guess(*hash)).collect();
        rows.iter().for_each(|row| touch(row));
        rows.len() == keys.len() || self.coverage == Coverage::Complete
    }

    /// Evicts from the next part. Returns whether that was the last part.
    pub(super) fn evict(&mut self, keep: Keep) -> bool {
        let part = self.hand.min(self.parts.len() - 1);
        if self.parts[part].bytes() > 0 {
            if !matches!(self.coverage, Coverage::Partial { .. }) {
                self.coverage = Coverage::partial(self.bytes());
            }
            let old = self.take(part);
            if keep == Keep::UsedRows {
                self.build(part, &used_rows(&old));
            }
        }
        self.rebalance();
        self.hand = if part + 1 < self.parts.len() { part + 1 } else { 0 };
        self.hand == 0
    }

    /// Removes the rows of dropped ranges from a part. Returns the next part, unless there was no such part.
    pub(super) fn remove_from(&mut self, part: usize, dropped: &Dropped) -> Option<usize> {
        self.parts.get(part)?;
        let old = self.take(part);
        let mut rows = self.needed_rows(&old);
        rows.retain(|row| !dropped.contains(row.key));
        self.build(part, &rows);
        Some(part + 1)
    }

    fn put(&mut self, place: &Place, row: &Row<'_>) {
        let part = &mut self.parts[place.part];
        self.bytes -= part.bytes();
        part.put(place.slot, row);
        self.bytes += part.bytes();
        self.newest = self.newest.max(row.stamp);
        if part.is_wasteful() && !self.is_warming() {
            let old = self.take(place.part);
            self.build(place.part, &self.needed_rows(&old));
        }
        self.rebalance();
    }

    /// Adds or removes the last part, if the parts have become too large or too small.
    fn rebalance(&mut self) {
        let parts = self.parts.len();
        if self.bytes > parts * PART_BYTES {
            self.split();
        } else if parts > 1 && self.bytes == 0 {
            self.parts = vec![Part::default()];
        } else if parts > 1 && self.bytes < parts * (PART_BYTES / 4) {
            self.join();
        }
    }

    #[cold]
    fn split(&mut self) {
        let last = self.parts.len();
        self.parts.push(Part::default());
        let old = self.take(sibling(last));
        let (moved, kept): (Vec<_>, Vec<_>) =
            self.needed_rows(&old).into_iter().partition(|row| self.hash(row.key).0 == last);
        self.build(sibling(last), &kept);
        self.build(last, &moved);
    }

    #[cold]
    fn join(&mut self) {
        let last = self.parts.len() - 1;
        let (lower, upper) = (self.take(sibling(last)), self.take(last));
        self.parts.pop();
        let mut rows = self.needed_rows(&lower);
        rows.append(&mut self.needed_rows(&upper));
        self.build(sibling(last), &rows);
    }

    /// The rows that a new part must keep. The row of a deleted key keeps a warm-up from bringing its old value back.
    fn needed_rows<'a>(&self, part: &'a Part) -> Vec<Row<'a>> {
        let mut rows = part.rows();
        rows.retain(|row| self.is_warming() || !row.is_deleted());
        rows
    }

    /// Takes a part out, to build a new one from some of its rows.
    fn take(&mut self, part: usize) -> Part {
        self.forgotten = self.newest;
        self.bytes -= self.parts[part].bytes();
        std::mem::take(&mut self.parts[part])
    }

    fn build(&mut self, part: usize, rows: &[Row<'_>]) {
        self.parts[part] = Part::of(rows);
        self.bytes += self.parts[part].bytes();
    }

    fn is_warming(&self) -> bool {
        matches!(self.coverage, Coverage::Warming(_))
    }

    fn find(&self, key: &[u8]) -> Place {
        let (part, hash) = self.hash(key);
        Place { part, hash, slot: self.parts[part].find(hash, key) }
    }

    /// The part of a key, and its hash in that part.
    fn hash(&self, key: &[u8]) -> (usize, u32) {
        let hash = xxh3_64_with_seed(key, self.seed);
        let part = (hash >> 32) as usize & (self.parts.len().next_power_of_two() - 1);
        (if part < self.parts.len() { part } else { sibling(part) }, hash as u32)
    }
}

/// The rows for [`Keep::UsedRows`], which count as unused again.
fn used_rows(part: &Part) -> Vec<Row<'_>> {
    let mut rows = part.rows();
    // Without this limit, a round over rows that are all in use would copy the whole table and free nothing.
    let mut room = rows.iter().map(Row::bytes).sum::<usize>() / 4 * 3;
    rows.retain_mut(|row| {
        let stays = std::mem::take(&mut row.is_used) && !row.is_deleted() && row.bytes() <= room;
        room -= if stays { row.bytes() } else { 0 };
        stays
    });
    rows
}

/// The part that another is split from: its number lacks the highest bit.
fn sibling(part: usize) -> usize {
    part - (1 << part.ilog2())
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: u32 = 30_000;

    fn filled() -> Table {
        let mut table = Table::new(1, Coverage::Complete);
        for key in 0..KEYS {
            table.write(&key.to_be_bytes(), Value::Borrowed(&[7; 200]), 1..1);
        }
        table
    }

    #[test]
    fn no_part_is_large_however_many_rows_there_are() {
        let table = filled();
        assert!(table.parts.len() > 20);
        assert!(table.parts.iter().all(|part| part.bytes() < 3 * PART_BYTES));
        assert_eq!(table.bytes, table.parts.iter().map(Part::bytes).sum());
        assert!(table.bytes < KEYS as usize * 300, "{}", table.bytes);
    }

    #[test]
    fn deletions_shrink_the_table_and_leave_it_complete() {
        let mut table = filled();
        (10..KEYS)
            .for_each(|key| assert_eq!(table.write(&key.to_be_bytes(), Value::Deleted, 2..2), 2));
        assert_eq!((table.parts.len(), table.coverage), (1, Coverage::Complete));
        assert!(table.bytes < 16 << 10, "{}", table.bytes);
        assert_eq!(table.get(&9_u32.to_be_bytes(), 3), Some(Some(vec![7; 200].into())));
        assert_eq!(table.get(&10_u32.to_be_bytes(), 3), Some(None));
        assert_eq!(table.get(&10_u32.to_be_bytes(), 2), None, "an earlier view still has the key");
    }

    #[test]
    fn eviction_keeps_the_rows_that_are_read_and_ends_with_an_empty_table() {
        let mut table = filled();
        while !table.evict(Keep::UsedRows) {}
        let count = |table: &mut Table, keys: Range<u32>| {
            keys.filter(|key| table.get(&key.to_be_bytes(), 2).is_some()).count()
        };
        let read = count(&mut table, 0..1_000);
        while !table.evict(Keep::UsedRows) {}
        assert!(read > 500 && count(&mut table, 0..1_000) > read / 2);
        // As the table shrinks, its last parts join those that the round has passed.
        assert!(count(&mut table, 1_000..KEYS) < KEYS as usize / 4);
        while table.bytes > 0 {
            table.evict(Keep::UsedRows);
        }
        assert_eq!(table.parts.len(), 1);
    }

    #[test]
    fn a_warm_up_brings_no_deleted_key_back_while_parts_are_split() {
        let mut table = Table::new(1, Coverage::Warming(1));
        table.write(b"gone", Value::Deleted, 5..5);
        (0..KEYS).for_each(|key| table.warm(&key.to_be_bytes(), Value::Borrowed(&[7; 200]), 4));
        table.warm(b"gone", Value::Borrowed(b"old"), 4);
        assert_eq!(table.get(b"gone", 6), Some(None));
    }
}
