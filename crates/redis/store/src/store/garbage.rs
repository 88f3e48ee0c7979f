//! Removes the elements of values that are gone.
//!
//! A deletion of a value with many elements writes a note, and the elements are removed in steps. So it takes no longer than
//! that of a string, and the same holds for a value that expires or is written over. Nothing finds the elements meanwhile: a new
//! value has a new id.
//!
//! A note may also name a range of the records of a value that stays, such as the trimmed part of a stream. It then has an id of
//! its own, and holds the first and the last key of the range.

use std::ops::Bound;

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_engine::{EngineError, View};

use super::budget::STEP_BYTES;
use super::elements::Elements;
use super::layout::{self, RecordKind};
use super::value::Value;
use super::{Store, map};
use crate::command::Kind;
use crate::slot::{Slot, SlotRange};

/// Up to how many elements go with their value.
const REMOVED_AT_ONCE: u64 = 64;

/// Values that are gone and have elements left, by slot and id.
#[derive(Debug, Default)]
pub(super) struct Garbage {
    /// With the record from which on there are some; none for the first.
    values: SortedMap<(Slot, u64), Option<Bytes>>,
    /// Those that the present command has added.
    added: Vec<(Slot, u64)>,
}

impl Garbage {
    pub(super) fn begin(&mut self) {
        self.added.clear();
    }

    pub(super) fn roll_back(&mut self) {
        self.roll_back_to(0);
    }

    /// How many notes the present command has added.
    pub(super) fn changes(&self) -> usize {
        self.added.len()
    }

    /// Takes back all but so many of them.
    pub(super) fn roll_back_to(&mut self, kept: usize) {
        for place in self.added.split_off(kept) {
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

    /// Forgets all other slots than these.
    pub(super) fn keep_only(&mut self, slots: SlotRange) {
        self.values.retain(|(slot, _), _| slots.contains(*slot));
    }

    /// Forgets a slot of which nothing is left.
    pub(super) fn forget(&mut self, slot: Slot) {
        self.values.retain(|(other, _), _| *other != slot);
    }
}

impl Store {
    /// Has the elements of a value removed that is gone. What had expired does not count as [passed](Store::passed): another
    /// replica may have removed it already, and both must end a batch at the same command.
    /// A bounded store counts nothing here, so each replica may choose how much it leaves to the background.
    pub(super) fn drop_value(&mut self, value: &Value, old: &Elements) -> Result<(), EngineError> {
        let (now, before) = (self.meta.now, self.passed.get());
        let passed = if self.is_bounded() || !value.is_live(now) {
            Some(0)
        } else if old.expiring > 0 {
            // As many as of a hash without deadlines, which it may be on another replica.
            let length = self.seen_at(now, old.clone())?.length;
            Some(if length > REMOVED_AT_ONCE { 0 } else { length })
        } else {
            None
        };
        let was_charging = self.pending.budget.suspend();
        self.drop_elements(old)?;
        self.pending.budget.set_charging(was_charging);
        self.passed.set(passed.map_or(self.passed.get(), |passed| before + passed));
        Ok(())
    }

    fn drop_elements(&mut self, elements: &Elements) -> Result<(), EngineError> {
        let Elements { slot, id, length, .. } = *elements;
        self.drop_size(elements);
        let is_busy = self.is_bounded() && self.pending.budget.entry_traffic() > STEP_BYTES;
        // The length of a stream says nothing of its groups, nor that of a queue of its tombstones.
        if length > REMOVED_AT_ONCE
            || matches!(elements.kind, Kind::Stream | Kind::Tasks)
            || is_busy
        {
            self.note_garbage(slot, id, Bytes::new());
            return Ok(());
        }
        let bytes_max = if self.is_bounded() { STEP_BYTES } else { u64::MAX };
        let bounds = layout::elements(slot, id, None);
        let (keys, is_all) =
            map::first_keys(&self.engine, &self.pending, bounds, usize::MAX, bytes_max)?;
        for key in keys {
            self.count_passed();
            self.pending.set(key, None);
        }
        if !is_all {
            self.note_garbage(slot, id, Bytes::new());
        }
        Ok(())
    }

    /// Has the records removed from one key to another of the same length. No command may read or write there again.
    pub(super) fn drop_range(&mut self, slot: Slot, first: &[u8], last: &[u8]) {
        assert!(first.len() == last.len() && first <= last, "a note is split in the middle");
        let id = self.next_number();
        self.note_garbage(slot, id, [first, last].concat().into());
    }

    fn note_garbage(&mut self, slot: Slot, id: u64, note: Bytes) {
        self.pending.set(layout::dropped_key(slot, id), Some(note));
        self.garbage.add(slot, id);
        self.counts.touch(slot);
    }

    /// Reads the notes of a slot.
    pub(super) fn load_garbage(&mut self, slot: Slot) -> Result<(), EngineError> {
        for record in self.engine_records(layout::dropped(slot))? {
            if let RecordKind::Dropped(slot, id) = layout::place(&record)? {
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
        let range = self.get(&layout::dropped_key(slot, id))?.filter(|note| !note.is_empty());
        let bounds = match range.clone() {
            Some(mut first) => {
                let last = first.split_off(first.len() / 2);
                (Bound::Included(from.clone().unwrap_or(first)), Bound::Included(last))
            }
            None => layout::elements(slot, id, from.clone()),
        };
        let (keys, is_all) =
            map::first_keys(&self.engine, &self.pending, bounds, limit, STEP_BYTES)?;
        let (removed, last) = (keys.len(), keys.last().cloned());
        for key in keys {
            self.pending.set(key, None);
        }
        if range.is_some() {
            // These records count until now. If their value is gone too, its note has the lower id, and has left none.
            self.meter()?;
        }
        if is_all {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collection::{Collection, Named};
    use crate::command::{Command, Expiry, SetCondition, UnixMillis};
    use crate::extended::Extended;
    use crate::field_expiry::FieldExpiry;

    const KEY: &str = "hash";

    fn set(fields: std::ops::Range<u32>, expiry: Expiry) -> Command {
        let fields = fields.map(|field| (field.to_string().into(), Bytes::new())).collect();
        let (key, if_key, if_fields) = (KEY.into(), SetCondition::Always, SetCondition::Always);
        Extended::FieldExpiry(FieldExpiry::Set { key, fields, expiry, if_key, if_fields }).into()
    }

    #[test]
    fn a_deletion_passes_as_many_elements_whether_expired_ones_were_removed_or_not() {
        let action = Named::Remove { names: vec!["0".into(), "1".into()] };
        let remove = Collection::Named { kind: Kind::Hash, key: KEY.into(), action };
        for command in [Command::Delete { keys: vec![KEY.into()] }, Command::Collection(remove)] {
            for (lasting, expiring) in [(0, 30), (2, 30), (2, 90), (70, 30)] {
                let [late, early] = [false, true].map(|is_removed| {
                    let mut store = Store::in_memory();
                    store.meta.level = crate::StoreLevel::Extended;
                    store.apply(UnixMillis(1), set(0..lasting, Expiry::Never)).unwrap();
                    store.apply(UnixMillis(1), set(100..100 + expiring, Expiry::In(1))).unwrap();
                    store.meta.now = UnixMillis(2);
                    store.remove_some(if is_removed { usize::MAX } else { 0 });
                    store.begin();
                    store.carry_out(&command).unwrap();
                    store.passed.get()
                });
                assert_eq!(late, early, "{command:?} of {lasting} and {expiring} fields");
            }
        }
    }
}
