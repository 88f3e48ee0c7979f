//! Goes on without the slots that damage has made unreadable, in a store that has no other copy.
//!
//! A store must know the counts of a slot before it changes the slot. So it refuses all requests for a slot whose counts it could
//! not read at its start, and never writes there. Other damage fails only the requests that meet it.

use std::sync::Arc;

use quorate_core::SortedSet;
use quorate_engine::{EngineError, View};

use super::{Store, layout, read_meta};
use crate::slot::{Slot, SlotRange};

/// The slots that a store refuses, and the damage that it has met in the first. A clone is cheap.
#[derive(Clone, Debug, Default)]
pub(super) struct LostSlots(Option<Arc<(SortedSet<Slot>, EngineError)>>);

impl LostSlots {
    /// The first of them in a range, and the error for it.
    pub(super) fn first_in(&self, slots: SlotRange) -> Option<(Slot, EngineError)> {
        let (lost, damage) = self.0.as_deref()?;
        lost.range(slots.first..=slots.last).next().map(|slot| (*slot, damage.clone()))
    }

    pub(super) fn check(&self, slots: SlotRange) -> Result<(), EngineError> {
        self.first_in(slots).map_or(Ok(()), |(_, damage)| Err(damage))
    }

    /// Fails if a key of the engine is in one of them.
    pub(super) fn check_record(&self, raw: &[u8]) -> Result<(), EngineError> {
        let slot = self.0.as_ref().and_then(|_| layout::slot_of(raw));
        slot.map_or(Ok(()), |slot| self.check(SlotRange { first: slot, last: slot }))
    }

    fn add(&mut self, slot: Slot, damage: EngineError) {
        let all = self.0.get_or_insert_with(|| Arc::new((SortedSet::new(), damage)));
        Arc::make_mut(all).0.insert(slot);
    }
}

impl Store {
    /// Opens an [unread](Store::is_unread) store again, without its damaged slots, if `is_only_copy` says so of what the owner
    /// gave to keep. Returns whether the store can now be used.
    pub fn open_despite_damage(&mut self, is_only_copy: &dyn Fn(&[u8]) -> bool) -> bool {
        if read_meta(&self.engine).is_ok_and(|(_, applied)| is_only_copy(&applied)) {
            // The first slot has the prepared transactions, which may concern any key.
            self.is_unread = self.load(true).is_err()
                || self.pending.lost.check_record(&layout::count_key(self.first_slot())).is_err();
        }
        !self.is_unread
    }

    /// Has the next commit write the counts of all slots, so that a later start does not need a damaged block for them.
    pub fn rewrite_counts(&mut self) {
        let slots = Vec::from_iter(self.counts.slots_from(Slot::FIRST));
        slots.into_iter().for_each(|slot| self.counts.touch(slot));
    }

    /// The slots that it refuses, in words; none if there are none.
    pub fn losses(&self) -> Option<Vec<String>> {
        let (lost, damage) = self.pending.lost.0.as_deref()?;
        Some(vec![format!("{} ({damage})", in_words(lost.iter().copied()))])
    }

    /// Loads a slot, or refuses it from now on. A lookup needs fewer blocks than a scan, so it may succeed where that has failed.
    pub(super) fn load_or_refuse(
        &mut self,
        slot: Slot,
        meta: &super::Meta,
    ) -> Result<(), EngineError> {
        let record = self.engine.get(&layout::count_key(slot));
        match record.and_then(|it| it.map_or(Ok(()), |it| self.load_slot(slot, &it, meta))) {
            Err(error) if error.is_damage() => {
                self.counts.forget(slot);
                self.pending.lost.add(slot, error);
                Ok(())
            }
            loaded => loaded,
        }
    }
}

/// Names some slots, which come in order.
pub(super) fn in_words(slots: impl Iterator<Item = Slot>) -> String {
    let numbers = Vec::from_iter(slots.map(Slot::number));
    let runs = numbers.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    let noun = if numbers.len() == 1 { "slot" } else { "slots" };
    format!("the keys of hash {noun} {}", Vec::from_iter(runs).join(", "))
}
