//! Counts the bytes of keys, values and elements, while there is a limit.
//!
//! After each command the meter compares the records that were written with those that were there. So it knows no command and no
//! type. A record counts with the bytes of its key and its value in the engine's map.
//!
//! The elements of a value are summed up in its *size record*, and the slot counts that sum. A large value that is deleted thus
//! stops counting immediately, although its elements are removed later. The size record also names the value's database,
//! since elements do not.
//!
//! What was stored before the limit was set is counted in steps, in the order of the map. A record counts once that scan has
//! passed it. Size records come before elements, so the scan first resets those that are left from an earlier limit.

use std::ops::Bound;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_engine::{EngineError, View};

use crate::slot::Slot;
use crate::store::databases::{DatabaseId, Partition};
use crate::store::elements::Elements;
use crate::store::layout::{self, RecordKind, damaged};
use crate::store::names::Name;
use crate::store::value::Value;
use crate::store::{Store, map};

/// After how many bytes a step of the scan ends.
const STEP_BYTES: i64 = 8 << 20;

/// The first id of a value. Elements below it belong to no key, and don't count.
const FIRST_ID: u64 = 1;

/// By how many bytes slots and values have grown.
#[derive(Default)]
struct Growth {
    /// Without the elements.
    partitions: SortedMap<Partition, i64>,
    /// By slot and id.
    values: SortedMap<(Slot, u64), i64>,
    /// The databases of those values whose own records were seen.
    owners: SortedMap<(Slot, u64), DatabaseId>,
}

impl Growth {
    /// Notes the database of a value's elements, if it has any.
    fn note_owner(
        &mut self,
        owner: DatabaseId,
        key: Name,
        record: &Bytes,
    ) -> Result<(), EngineError> {
        let (key, value) = Value::with_key(key, record.clone())?;
        if let Some(Elements { slot, id, .. }) = Elements::apart(&key, &value)? {
            self.owners.insert((slot, id), owner);
            self.values.entry((slot, id)).or_default();
        }
        Ok(())
    }
}

impl Store {
    /// Counts what the present command has written. It must be the command's last step, since it can't be taken back.
    pub(in crate::store) fn meter(&mut self) -> Result<(), EngineError> {
        if !self.is_limited() {
            return Ok(());
        }
        let mut growth = Growth::default();
        let mut dropped = SortedSet::new();
        for (key, pending_before) in self.pending.written() {
            if !self.is_counted(key) {
                continue;
            }
            let before = || pending_before.clone().map_or_else(|| self.engine.get(key), Ok);
            let difference = || {
                let after = self.pending.get(key).and_then(Option::as_ref);
                Ok::<_, EngineError>(weight(key, after) - weight(key, before()?.as_ref()))
            };
            match layout::place(key)? {
                RecordKind::Value(owner, position, name) => {
                    *growth.partitions.entry((owner, position.slot())).or_default() +=
                        difference()?;
                    if let Some(Some(record)) = self.pending.get(key) {
                        growth.note_owner(owner, name, record)?;
                    }
                }
                RecordKind::Size(slot, id) => {
                    dropped.insert((slot, id));
                    let (size, owner) = size_in(before()?)?;
                    let bytes = growth.partitions.entry((owner, slot)).or_default();
                    *bytes = bytes.saturating_sub_unsigned(size);
                }
                RecordKind::Element(slot, id) if !dropped.contains(&(slot, id)) => {
                    *growth.values.entry((slot, id)).or_default() += difference()?;
                }
                _ => {}
            }
        }
        self.book(growth)
    }

    /// Has the elements of a value stop counting, since it is gone.
    pub(in crate::store) fn drop_size(&mut self, elements: &Elements) {
        if self.meta.limit.is_configured() {
            self.pending.set(layout::size_key(elements.slot, elements.id), None);
        }
    }

    /// Counts about so many of the records that were stored before the limit was set. What can't be read is left for another
    /// time.
    pub(in crate::store) fn count_some(&mut self, records: usize) {
        self.try_counting(records).ok();
    }

    /// The same. Returns whether there was anything left to count.
    pub(in crate::store) fn try_counting(&mut self, records: usize) -> Result<bool, EngineError> {
        let Some(from) = self.meta.limit.uncounted.clone() else { return Ok(false) };
        self.begin();
        self.count_from(from, records).inspect_err(|_| self.roll_back()).map(|()| true)
    }

    fn count_from(&mut self, from: Bytes, records: usize) -> Result<(), EngineError> {
        let mut growth = Growth::default();
        let (mut next, mut passed_bytes) = (None, 0);
        let bounds = (Bound::Included(from), Bound::Unbounded);
        for (passed, record) in map::scan(&self.engine, &self.pending, bounds).enumerate() {
            let (key, record) = record?;
            if passed >= records || passed_bytes >= STEP_BYTES {
                next = Some(Bytes::copy_from_slice(&key));
                break;
            }
            let bytes = weight(&key, Some(&record));
            passed_bytes += bytes;
            match layout::place(&key)? {
                RecordKind::Value(owner, position, name) => {
                    *growth.partitions.entry((owner, position.slot())).or_default() += bytes;
                    growth.note_owner(owner, name, &record)?;
                }
                RecordKind::Size(slot, id) => {
                    growth.values.entry((slot, id)).or_default();
                }
                RecordKind::Element(slot, id) if !self.garbage.has(slot, id) => {
                    *growth.values.entry((slot, id)).or_default() += bytes;
                }
                _ => {}
            }
        }
        self.book(growth)?;
        self.meta.limit.uncounted = next;
        self.is_meta_stale = true;
        Ok(())
    }

    /// Adds growth to the size records and to the slots. The slots are changed last, when nothing can fail any more.
    fn book(
        &mut self,
        Growth { mut partitions, values, owners }: Growth,
    ) -> Result<(), EngineError> {
        for ((slot, id), by) in values {
            if id < FIRST_ID || !self.meta.owns(slot) {
                continue;
            }
            let key = layout::size_key(slot, id);
            let (stored, old_owner) = self.size_at(&key)?;
            let old_size = if self.is_counted(&key) { stored } else { 0 };
            let size = old_size.saturating_add_signed(by);
            let owner = owners.get(&(slot, id)).copied().unwrap_or(old_owner);
            if (size, owner) != (stored, old_owner) {
                self.pending.set(key, size_record(size, owner));
            }
            let bytes = partitions.entry((old_owner, slot)).or_default();
            *bytes = bytes.saturating_sub_unsigned(old_size);
            let bytes = partitions.entry((owner, slot)).or_default();
            *bytes = bytes.saturating_add_unsigned(size);
        }
        for (partition, by) in partitions {
            if by != 0 && self.meta.owns(partition.1) {
                self.counts.add_bytes(partition, by);
            }
        }
        Ok(())
    }

    /// By how much the used bytes fall if a key is deleted.
    pub(super) fn bytes_of(&self, key: &[u8], value: &Value) -> Result<u64, EngineError> {
        let own = value.stored_bytes(self.selected_id(), key);
        match Elements::apart(key, value)? {
            Some(elements) => {
                Ok(own
                    .saturating_add(self.size_at(&layout::size_key(elements.slot, elements.id))?.0))
            }
            None => Ok(own),
        }
    }

    fn size_at(&self, key: &[u8]) -> Result<(u64, DatabaseId), EngineError> {
        size_in(map::get(&self.engine, &self.pending, key)?)
    }

    /// Whether the scan has passed a record.
    fn is_counted(&self, key: &Bytes) -> bool {
        self.meta.limit.uncounted.as_ref().is_none_or(|uncounted| key < uncounted)
    }
}

/// What a record counts, if there is one.
fn weight(key: &[u8], record: Option<&Bytes>) -> i64 {
    record.map_or(0, |record| (key.len() + record.len()) as i64)
}

/// A size record with another id for its database. The id of a flushed database stays.
pub(in crate::store) fn translate_size(
    record: Bytes,
    translate: &dyn Fn(DatabaseId) -> Option<DatabaseId>,
) -> Option<Bytes> {
    let (size, owner) = size_in(Some(record)).ok()?;
    let record = size_record(size, translate(owner).unwrap_or(owner));
    Some(record.unwrap_or(Bytes::from_static(&[0; 8])))
}

fn size_record(size: u64, owner: DatabaseId) -> Option<Bytes> {
    match owner {
        DatabaseId::IMPLICIT => (size > 0).then(|| Bytes::copy_from_slice(&size.to_le_bytes())),
        _ => Some([size, owner.0].map(u64::to_le_bytes).concat().into()),
    }
}

/// The size and the database in a size record. Both are 0 if they are left out.
fn size_in(record: Option<Bytes>) -> Result<(u64, DatabaseId), EngineError> {
    match record.as_deref().unwrap_or(&[0; 8]).as_chunks() {
        ([size], []) => Ok((u64::from_le_bytes(*size), DatabaseId::IMPLICIT)),
        ([size, owner], []) => {
            Ok((u64::from_le_bytes(*size), DatabaseId(u64::from_le_bytes(*owner))))
        }
        _ => Err(damaged("the size of a value", "it has a wrong length")),
    }
}
