//! How many keys and bytes each slot has, in memory; the engine has a record for each slot with keys.
//!
//! The record holds the number of keys. A byte may follow that says whether there is garbage, and behind that the slot's bytes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Buf;
use quorate_engine::EngineError;

use super::garbage::Garbage;
use super::layout::{count_key, damaged};
use super::pending::Pending;
use crate::slot::{Slot, SlotRange};

/// Behind the number of keys in the record of a slot that has elements of values that are gone.
const HAS_GARBAGE: u8 = 1;
/// In the same byte: the slot has records that outlast its keys.
const IS_PINNED: u8 = 2;

/// The number of keys by slot. Keys that have expired count until they are removed.
#[derive(Debug, Default)]
pub(super) struct Counts {
    keys: BTreeMap<Slot, u64>,
    /// The bytes of the slots that are owned, while there is a memory limit, and their sum.
    bytes: BTreeMap<Slot, u64>,
    all_bytes: u64,
    /// The slots that keep their record without any key.
    pinned: BTreeSet<Slot>,
    /// The slots whose record is not as it is here.
    stale: BTreeSet<Slot>,
    /// What the present command has changed, to be taken back if it fails.
    changed: Vec<(Slot, i64)>,
}

impl Counts {
    /// Takes a slot's record in. Returns whether the slot has garbage.
    pub(super) fn load(&mut self, slot: Slot, record: &[u8]) -> Result<bool, EngineError> {
        let (count, flags) = match record.split_first_chunk::<8>() {
            Some((count, [])) => (count, 0),
            Some((count, [flags @ 1..=3])) => (count, *flags),
            Some((count, [flags, bytes @ ..])) if bytes.len() == 8 => {
                self.set_bytes(slot, (&mut &*bytes).get_u64_le());
                (count, *flags)
            }
            _ => return Err(damaged("the number of a slot's keys", "it has a wrong length")),
        };
        self.keys.insert(slot, u64::from_le_bytes(*count));
        self.pinned.extend((flags & IS_PINNED != 0).then_some(slot));
        Ok(flags & HAS_GARBAGE != 0)
    }

    /// Has a slot keep its record from now on, because it has other records that outlast its keys.
    pub(super) fn pin(&mut self, slot: Slot) {
        if self.pinned.insert(slot) {
            self.touch(slot);
        }
    }

    pub(super) fn is_pinned(&self, slot: Slot) -> bool {
        self.pinned.contains(&slot)
    }

    /// Has the slot's record written again, because garbage came or went.
    pub(super) fn touch(&mut self, slot: Slot) {
        self.shift(slot, 0);
    }

    pub(super) fn begin(&mut self) {
        self.changed.clear();
    }

    pub(super) fn roll_back(&mut self) {
        self.roll_back_to(0);
    }

    /// How many changes the present command has made.
    pub(super) fn changes(&self) -> usize {
        self.changed.len()
    }

    /// Takes back all but so many of them.
    pub(super) fn roll_back_to(&mut self, kept: usize) {
        for (slot, by) in self.changed.split_off(kept).into_iter().rev() {
            self.shift(slot, -by);
        }
    }

    /// Counts a key that was added (1) or removed (-1).
    pub(super) fn add(&mut self, slot: Slot, by: i64) {
        self.shift(slot, by);
        self.changed.push((slot, by));
    }

    fn shift(&mut self, slot: Slot, by: i64) {
        let count = self.keys.entry(slot).or_default();
        *count = count.saturating_add_signed(by);
        self.stale.insert(slot);
    }

    /// The bytes of all slots that are owned.
    pub(super) fn bytes(&self) -> u64 {
        self.all_bytes
    }

    /// Counts bytes that came or went. This is not taken back with a command.
    pub(super) fn add_bytes(&mut self, slot: Slot, by: i64) {
        let before = self.bytes.get(&slot).copied().unwrap_or_default();
        self.set_bytes(slot, before.saturating_add_signed(by));
        self.touch(slot);
    }

    fn set_bytes(&mut self, slot: Slot, bytes: u64) {
        let before =
            if bytes > 0 { self.bytes.insert(slot, bytes) } else { self.bytes.remove(&slot) };
        self.all_bytes = self.all_bytes.saturating_sub(before.unwrap_or(0)).saturating_add(bytes);
    }

    /// Sets the bytes of all slots to 0.
    pub(super) fn clear_bytes(&mut self) {
        self.stale.extend(std::mem::take(&mut self.bytes).into_keys());
        self.all_bytes = 0;
    }

    /// Has the bytes of slots that were given up stop counting.
    pub(super) fn give_up_bytes(&mut self, slots: &BTreeSet<Slot>) {
        slots.iter().for_each(|slot| self.set_bytes(*slot, 0));
    }

    /// Forgets a slot of which nothing is left.
    pub(super) fn forget(&mut self, slot: Slot) {
        self.keys.remove(&slot);
        self.pinned.remove(&slot);
        self.stale.remove(&slot);
    }

    /// The number of keys in a range of slots.
    pub(super) fn of(&self, SlotRange { first, last }: SlotRange) -> u64 {
        // A damaged state may say anything.
        self.keys.range(first..=last).fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    /// The slots that have records, in order from one on.
    pub(super) fn slots_from(&self, first: Slot) -> impl Iterator<Item = Slot> {
        self.keys.range(first..).map(|(slot, _)| *slot)
    }

    pub(super) fn is_stale(&self) -> bool {
        !self.stale.is_empty()
    }

    /// Adds the records that have changed to a batch. A slot with garbage keeps its record.
    pub(super) fn write(&mut self, garbage: &Garbage, pending: &mut Pending) {
        for slot in std::mem::take(&mut self.stale) {
            let count = self.keys.get(&slot).copied().unwrap_or_default();
            let mut record = count.to_le_bytes().to_vec();
            let has_garbage = if garbage.is_in(slot) { HAS_GARBAGE } else { 0 };
            let flags = has_garbage | if self.pinned.contains(&slot) { IS_PINNED } else { 0 };
            match self.bytes.get(&slot) {
                Some(bytes) => {
                    record.push(flags);
                    record.extend(bytes.to_le_bytes());
                }
                None => record.extend((flags != 0).then_some(flags)),
            }
            let is_needed = count > 0 || flags != 0;
            if !is_needed {
                self.keys.remove(&slot);
            }
            pending.set(count_key(slot), is_needed.then(|| record.into()));
        }
    }
}
