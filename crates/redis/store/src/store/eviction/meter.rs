//! Counts the bytes of keys, values and elements, while there is a limit.
//!
//! After each command the meter compares the records that were written with those that were there. So it knows no command and no
//! type. A record counts with the bytes of its key and its value in the engine's map.
//!
//! The elements of a value are summed up in its *size record*, and the slot counts that sum. A large value that is deleted thus
//! stops counting immediately, although its elements are removed later.
//!
//! What was stored before the limit was set is counted in steps, in the order of the map. A record counts once that scan has
//! passed it. Size records come before elements, so the scan first drops those that are left from an earlier limit.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use quorate_engine::{Engine, EngineError};

use crate::slot::Slot;
use crate::store::elements::Elements;
use crate::store::layout::{self, RecordKind, damaged};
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
    slots: BTreeMap<Slot, i64>,
    /// By slot and id.
    values: BTreeMap<(Slot, u64), i64>,
}

impl<E: Engine> Store<E> {
    /// Counts what the present command has written. It must be the command's last step, since it can't be taken back.
    pub(in crate::store) fn meter(&mut self) -> Result<(), EngineError> {
        if !self.is_limited() {
            return Ok(());
        }
        let mut growth = Growth::default();
        let mut dropped = BTreeSet::new();
        for (key, pending_before) in self.pending.written() {
            if self.meta.limit.uncounted.as_ref().is_some_and(|uncounted| key >= uncounted) {
                continue;
            }
            let before = || pending_before.clone().map_or_else(|| self.engine.get(key), Ok);
            let difference = || {
                let after = self.pending.get(key).and_then(Option::as_ref);
                Ok::<_, EngineError>(weight(key, after) - weight(key, before()?.as_ref()))
            };
            match layout::place(key)? {
                RecordKind::Value(position, _) => {
                    *growth.slots.entry(position.slot()).or_default() += difference()?;
                }
                RecordKind::Size(slot, id) => {
                    dropped.insert((slot, id));
                    let bytes = growth.slots.entry(slot).or_default();
                    *bytes = bytes.saturating_sub_unsigned(size_in(before()?)?);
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
        let Some(from) = self.meta.limit.uncounted.clone() else { return };
        self.begin();
        if self.count_from(from, records).is_err() {
            self.roll_back();
        }
    }

    fn count_from(&mut self, from: Bytes, records: usize) -> Result<(), EngineError> {
        let mut growth = Growth::default();
        let (mut old_sizes, mut next, mut passed_bytes) = (Vec::new(), None, 0);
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
                RecordKind::Value(position, _) => {
                    *growth.slots.entry(position.slot()).or_default() += bytes;
                }
                RecordKind::Size(..) => old_sizes.push(key),
                RecordKind::Element(slot, id) if !self.garbage.has(slot, id) => {
                    *growth.values.entry((slot, id)).or_default() += bytes;
                }
                _ => {}
            }
        }
        old_sizes.into_iter().for_each(|key| self.pending.set(key, None));
        self.book(growth)?;
        self.meta.limit.uncounted = next;
        self.is_meta_stale = true;
        Ok(())
    }

    /// Adds growth to the size records and to the slots. The slots are changed last, when nothing can fail any more.
    fn book(&mut self, Growth { mut slots, values }: Growth) -> Result<(), EngineError> {
        for ((slot, id), by) in values {
            if by == 0 || id < FIRST_ID || !self.meta.owns(slot) {
                continue;
            }
            let size = self.size_of(slot, id)?.saturating_add_signed(by);
            let record = (size > 0).then(|| Bytes::copy_from_slice(&size.to_le_bytes()));
            self.pending.set(layout::size_key(slot, id), record);
            let bytes = slots.entry(slot).or_default();
            *bytes = bytes.saturating_add(by);
        }
        for (slot, by) in slots {
            if by != 0 && self.meta.owns(slot) {
                self.counts.add_bytes(slot, by);
            }
        }
        Ok(())
    }

    /// By how much the used bytes fall if a key is deleted.
    pub(super) fn bytes_of(&self, key: &[u8], value: &Value) -> Result<u64, EngineError> {
        let own = (layout::value_key(key).len() + value.encoded_bytes()) as u64;
        match Elements::of(key, value)? {
            Some(elements) => Ok(own.saturating_add(self.size_of(elements.slot, elements.id)?)),
            None => Ok(own),
        }
    }

    fn size_of(&self, slot: Slot, id: u64) -> Result<u64, EngineError> {
        size_in(map::get(&self.engine, &self.pending, &layout::size_key(slot, id))?)
    }
}

/// What a record counts, if there is one.
fn weight(key: &[u8], record: Option<&Bytes>) -> i64 {
    record.map_or(0, |record| (key.len() + record.len()) as i64)
}

/// The number in a size record; 0 if there is none.
fn size_in(record: Option<Bytes>) -> Result<u64, EngineError> {
    let Some(record) = record else { return Ok(0) };
    let size = record[..].try_into().map(u64::from_le_bytes);
    size.map_err(|_| damaged("the size of a value", "it has a wrong length"))
}
