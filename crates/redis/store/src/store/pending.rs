//! Changes that are visible to the store's own reads, and not in the engine yet.
//!
//! A shard applies many entries in a turn and writes them as one batch. A command that the engine's failure has
//! interrupted is taken back alone.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

use bytes::Bytes;
use quorate_engine::Batch;

/// The new value of a record, or none if the record is to go.
type Change = Option<Bytes>;

/// From how many bytes on a value is long: it is kept once for taking back, however often a command writes over it.
const LONG_BYTES: usize = 4 << 10;

/// The changes of the commands since the last batch.
#[derive(Debug, Default)]
pub(super) struct Pending {
    changes: BTreeMap<Bytes, Change>,
    /// What the present command has written over, oldest first: none where nothing was pending.
    overwritten: Vec<(Bytes, Option<Change>)>,
    /// The records of which `overwritten` has a long value since the last mark.
    long: BTreeSet<Bytes>,
}

impl Pending {
    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Begins a command. What those before it did can no longer be taken back.
    pub(super) fn begin(&mut self) {
        self.overwritten.clear();
        self.mark();
    }

    /// Makes the present number of [changes](Pending::changes) one to which they can be [taken back](Pending::roll_back_to).
    pub(super) fn mark(&mut self) {
        self.long.clear();
    }

    /// How many records the present command has changed.
    pub(super) fn changes(&self) -> usize {
        self.overwritten.len()
    }

    /// The records that the present command has changed, each with what was pending for it before the command.
    pub(super) fn written(&self) -> BTreeMap<&Bytes, &Option<Change>> {
        let mut written = BTreeMap::new();
        for (key, before) in &self.overwritten {
            written.entry(key).or_insert(before);
        }
        written
    }

    /// Takes back all that was done since the last [`Pending::begin`].
    pub(super) fn roll_back(&mut self) {
        self.roll_back_to(0);
    }

    /// Takes back all but so many of the present command's [changes](Pending::changes).
    pub(super) fn roll_back_to(&mut self, kept: usize) {
        self.mark();
        for (key, before) in self.overwritten.drain(kept..).rev() {
            match before {
                Some(change) => self.changes.insert(key, change),
                None => self.changes.remove(&key),
            };
        }
    }

    /// Sets a record, or removes it.
    pub(super) fn set(&mut self, key: Bytes, value: Change) {
        let before = self.changes.insert(key.clone(), value);
        // A transaction may append to a string of megabytes thousands of times.
        let is_long = matches!(&before, Some(Some(before)) if before.len() >= LONG_BYTES);
        if !is_long || self.long.insert(key.clone()) {
            self.overwritten.push((key, before));
        }
    }

    /// Sets a record to bytes of a command. Short ones are copied: a slice would keep its whole entry of the log in memory,
    /// and the engine would count only the slice.
    pub(super) fn set_given(&mut self, key: Bytes, value: &Bytes) {
        let is_short = value.len() < LONG_BYTES;
        self.set(key, Some(if is_short { Bytes::copy_from_slice(value) } else { value.clone() }));
    }

    /// What becomes of a record, if anything does.
    pub(super) fn get(&self, key: &[u8]) -> Option<&Change> {
        self.changes.get(key)
    }

    /// What becomes of a range, which must not be empty by its bounds alone.
    pub(super) fn range(
        &self,
        bounds: impl RangeBounds<Bytes>,
    ) -> impl DoubleEndedIterator<Item = (&Bytes, &Change)> {
        self.changes.range(bounds)
    }

    /// Moves everything to a batch.
    pub(super) fn drain_into(&mut self, batch: &mut Batch) {
        self.begin();
        for (key, change) in std::mem::take(&mut self.changes) {
            match change {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_value_does_not_keep_the_entry_that_it_came_in() {
        let entry = Bytes::from(vec![7; 1 << 20]);
        let mut pending = Pending::default();
        pending.set_given("key".into(), &entry.slice(..1));
        assert_eq!(pending.get(b"key"), Some(&Some(vec![7].into())));
        assert!(entry.is_unique());
    }

    #[test]
    fn a_long_value_that_is_written_over_again_and_again_is_kept_once_for_each_mark() {
        let key = Bytes::from_static(b"key");
        let version = |number: u8| Some(Bytes::from(vec![number; LONG_BYTES]));
        let mut pending = Pending::default();
        pending.set(key.clone(), version(0));
        pending.begin();
        (1..=50).for_each(|number| pending.set(key.clone(), version(number)));
        pending.mark();
        let kept = pending.changes();
        (51..=100).for_each(|number| pending.set(key.clone(), version(number)));
        assert_eq!((kept, pending.changes()), (1, 2));
        pending.roll_back_to(kept);
        assert_eq!(pending.get(&key), Some(&version(50)));
        pending.roll_back();
        assert_eq!(pending.get(&key), Some(&version(0)));
    }
}
