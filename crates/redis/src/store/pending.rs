//! Changes that are visible to the store's own reads, and not in the engine yet.
//!
//! A shard applies many entries in a turn and writes them as one batch. A command that the engine's failure has
//! interrupted is taken back alone.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use bytes::Bytes;
use quorate_engine::Batch;

/// The new value of a record, or none if the record is to go.
type Change = Option<Bytes>;

/// The changes of the commands since the last batch.
#[derive(Debug, Default)]
pub(super) struct Pending {
    changes: BTreeMap<Bytes, Change>,
    /// What the present command has written over, oldest first: none where nothing was pending.
    overwritten: Vec<(Bytes, Option<Change>)>,
}

impl Pending {
    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Begins a command. What those before it did can no longer be taken back.
    pub(super) fn begin(&mut self) {
        self.overwritten.clear();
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
        self.overwritten.push((key, before));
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
