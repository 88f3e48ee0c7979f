//! Removes the elements of values that are gone.
//!
//! A deletion of a value with many elements writes a note, and the elements are removed in steps. So it takes no longer than
//! that of a string, and the same holds for a value that expires or is written over. Nothing finds the elements meanwhile: a new
//! value has a new id.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_engine::{Engine, EngineError};

use super::Store;
use super::elements::Elements;
use super::layout::{self, Place};
use crate::slot::Slot;

/// Up to how many elements go with their value.
const REMOVED_AT_ONCE: u64 = 64;

/// Values that are gone and have elements left, by slot and id.
#[derive(Debug, Default)]
pub(super) struct Garbage {
    /// With the record from which on there are some; none for the first.
    values: BTreeMap<(Slot, u64), Option<Bytes>>,
    /// Those that the present command has added.
    added: Vec<(Slot, u64)>,
}

impl Garbage {
    pub(super) fn begin(&mut self) {
        self.added.clear();
    }

    pub(super) fn roll_back(&mut self) {
        for place in std::mem::take(&mut self.added) {
            self.values.remove(&place);
        }
    }

    fn add(&mut self, slot: Slot, id: u64) {
        self.values.insert((slot, id), None);
        self.added.push((slot, id));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Whether the value with this id is gone, and has elements left.
    pub(super) fn has(&self, slot: Slot, id: u64) -> bool {
        self.values.contains_key(&(slot, id))
    }

    /// Whether a slot has some.
    pub(super) fn is_in(&self, slot: Slot) -> bool {
        self.values.range((slot, 0)..=(slot, u64::MAX)).next().is_some()
    }

    /// Forgets a slot of which nothing is left.
    pub(super) fn forget(&mut self, slot: Slot) {
        self.values.retain(|(other, _), _| *other != slot);
    }
}

impl<E: Engine> Store<E> {
    /// Has the elements of a value removed that is gone.
    pub(super) fn drop_elements(&mut self, elements: &Elements) -> Result<(), EngineError> {
        let Elements { slot, id, length, .. } = *elements;
        self.drop_size(elements);
        if length > REMOVED_AT_ONCE {
            self.pending.set(layout::dropped_key(slot, id), Some(Bytes::new()));
            self.garbage.add(slot, id);
            self.counts.touch(slot);
            return Ok(());
        }
        let records = self.records(layout::elements(slot, id, None));
        let keys = records.map(|record| record.map(|(key, _)| key));
        for key in keys.collect::<Result<Vec<_>, _>>()? {
            self.pending.set(key, None);
        }
        Ok(())
    }

    /// Reads the notes of a slot.
    pub(super) fn load_garbage(&mut self, slot: Slot) -> Result<(), EngineError> {
        for record in self.engine_records(layout::dropped(slot))? {
            if let Place::Dropped(slot, id) = layout::place(&record)? {
                self.garbage.values.insert((slot, id), None);
            }
        }
        Ok(())
    }

    fn engine_records(&self, bounds: layout::Bounds) -> Result<Vec<Bytes>, EngineError> {
        self.engine.scan(bounds).map(|record| record.map(|(key, _)| key)).collect()
    }

    /// Removes records of values that are gone, and returns how many.
    pub(super) fn remove_garbage(&mut self, limit: usize) -> Result<usize, EngineError> {
        let Some(((slot, id), from)) = self.garbage.values.first_key_value() else { return Ok(0) };
        let (slot, id) = (*slot, *id);
        let records = self.records(layout::elements(slot, id, from.clone())).take(limit);
        let keys = records.map(|record| record.map(|(key, _)| key));
        let keys = keys.collect::<Result<Vec<_>, _>>()?;
        let (removed, last) = (keys.len(), keys.last().cloned());
        for key in keys {
            self.pending.set(key, None);
        }
        if removed < limit {
            self.pending.set(layout::dropped_key(slot, id), None);
            self.garbage.values.remove(&(slot, id));
            self.counts.touch(slot);
        } else {
            // The next step does not look again at what this one has removed.
            self.garbage.values.insert((slot, id), last);
        }
        Ok(removed)
    }
}
