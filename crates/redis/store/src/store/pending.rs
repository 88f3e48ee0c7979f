//! Changes that are visible to the store's own reads, and not in the engine yet.
//!
//! A shard applies many entries in a turn and writes them as one batch. A command that the engine's failure has
//! interrupted is taken back alone.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::RangeBounds;

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_engine::Batch;

use super::budget::{Budget, cost};
use super::lost::LostSlots;
use super::names::LongName;
use super::tombstone_runs::TombstoneRuns;

/// The new value of a record, or none if the record is to go.
type Change = Option<Bytes>;

/// From how many bytes on a value is shared with its log entry instead of copied.
const LONG_BYTES: usize = 4 << 10;

/// The latest change of a record.
#[derive(Debug)]
struct Written {
    change: Change,
    /// The mark after which it was made. A record is saved for rollback once for each mark, however often it is written.
    mark: u64,
    /// The most bytes that were charged for the record since that mark.
    charged: u64,
}

/// The changes of the commands since the last batch.
#[derive(Debug, Default)]
pub(super) struct Pending {
    /// A B-tree, because one command can insert a million keys in any order.
    changes: BTreeMap<Bytes, Written>,
    /// What the present command has written over, oldest first: none where nothing was pending.
    overwritten: Vec<(Bytes, Option<Change>)>,
    mark: u64,
    /// The keys of the records that were written since [`Pending::log_writes`], if they are wanted.
    logged: Option<Vec<Bytes>>,
    /// The long fields and members that were removed meanwhile. Their bytes have no records any more.
    removed_names: SortedMap<LongName, Bytes>,
    pub(super) budget: Budget,
    pub(super) runs: TombstoneRuns,
    pub(super) lost: LostSlots,
}

impl Pending {
    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Begins a command. What those before it did can no longer be taken back.
    pub(super) fn begin(&mut self) {
        self.overwritten.clear();
        self.budget.reset();
        self.mark();
    }

    /// Makes the present number of [changes](Pending::changes) one to which they can be [taken back](Pending::roll_back_to).
    pub(super) fn mark(&mut self) {
        self.mark += 1;
    }

    /// How many records the present command has changed.
    pub(super) fn changes(&self) -> usize {
        self.overwritten.len()
    }

    /// The records that the present command has changed, each with what was pending for it before the command.
    pub(super) fn written(&self) -> SortedMap<&Bytes, &Option<Change>> {
        let mut written = SortedMap::new();
        for (key, before) in &self.overwritten {
            written.entry(key).or_insert(before);
        }
        written
    }

    /// Begins a new list of the records that are written, or keeps none.
    pub(super) fn log_writes(&mut self, is_wanted: bool) {
        self.removed_names.clear();
        match is_wanted {
            true => self.logged.get_or_insert_default().clear(),
            false => self.logged = None,
        }
    }

    /// Keeps a name for as long as that list, if there is one.
    pub(super) fn log_removed_name(&mut self, long: LongName, name: Bytes) {
        if self.logged.is_some() {
            self.removed_names.insert(long, name);
        }
    }

    pub(super) fn removed_name(&self, long: &LongName) -> Option<&Bytes> {
        self.removed_names.get(long)
    }

    /// Ends the list of records.
    pub(super) fn take_logged_writes(&mut self) -> Vec<Bytes> {
        self.logged.take().unwrap_or_default()
    }

    /// Takes back all that was done since the last [`Pending::begin`].
    pub(super) fn roll_back(&mut self) {
        self.roll_back_to(0);
    }

    /// Takes back all but so many of the present command's [changes](Pending::changes).
    pub(super) fn roll_back_to(&mut self, kept: usize) {
        let mark = self.mark;
        self.runs = TombstoneRuns::default();
        self.mark();
        for (key, before) in self.overwritten.drain(kept..).rev() {
            match before {
                Some(change) => self.changes.insert(key, Written { change, mark, charged: 0 }),
                None => self.changes.remove(&key),
            };
        }
    }

    /// Sets a record, or removes it.
    pub(super) fn set(&mut self, key: Bytes, value: Change) {
        let charge = cost(&key, value.as_deref().unwrap_or_default());
        self.set_charging(key, value, charge);
    }

    /// As [`Pending::set`], for a record whose size or presence differs between replicas. `charge` must not differ.
    pub(super) fn set_charging(&mut self, key: Bytes, change: Change, charge: u64) {
        let (charged, charged_before) = self.insert(key, change, charge);
        self.budget.charge_write(charged, charged_before);
    }

    /// As [`Pending::set`], for a record that one command may write for each of its elements. Only its growth is charged again.
    /// `charge` is the cost of its largest version.
    pub(super) fn set_often(&mut self, key: Bytes, change: Change, charge: u64) {
        let (charged, charged_before) = self.insert(key, change, charge);
        self.budget.charge_write(charged.saturating_sub(charged_before), 0);
    }

    /// Returns what is to be charged for the record now, and the most that was since the last mark.
    fn insert(&mut self, key: Bytes, change: Change, charge: u64) -> (u64, u64) {
        self.budget.add_traffic(cost(&key, change.as_deref().unwrap_or_default()));
        if let Some(logged) = &mut self.logged {
            logged.push(key.clone());
        }
        if change.is_some() {
            self.runs.split(&key, &self.changes);
        }
        let charged = if self.budget.is_charging() { charge } else { 0 };
        let new = Written { change, mark: self.mark, charged };
        let mut charged_before = 0;
        match self.changes.entry(key.clone()) {
            Entry::Occupied(mut entry) if entry.get().mark == self.mark => {
                charged_before = entry.get().charged;
                entry.insert(Written { charged: charged.max(charged_before), ..new });
            }
            Entry::Occupied(mut entry) => {
                self.overwritten.push((key, Some(entry.insert(new).change)))
            }
            Entry::Vacant(entry) => {
                entry.insert(new);
                self.overwritten.push((key, None));
            }
        }
        (charged, charged_before)
    }

    /// Sets a record to bytes of a command. Short ones are copied: a slice would keep its whole entry of the log in memory,
    /// and the engine would count only the slice.
    pub(super) fn set_given(&mut self, key: Bytes, value: &Bytes) {
        let is_short = value.len() < LONG_BYTES;
        self.set(key, Some(if is_short { Bytes::copy_from_slice(value) } else { value.clone() }));
    }

    /// What becomes of a record, if anything does.
    pub(super) fn get(&self, key: &[u8]) -> Option<&Change> {
        self.changes.get(key).map(|written| &written.change)
    }

    /// What becomes of a range, which must not be empty by its bounds alone.
    pub(super) fn range(
        &self,
        bounds: impl RangeBounds<Bytes>,
    ) -> impl DoubleEndedIterator<Item = (&Bytes, &Change)> {
        self.changes.range(bounds).map(|(key, written)| (key, &written.change))
    }

    /// Moves everything to a batch, and returns its bytes.
    pub(super) fn drain_into(&mut self, batch: &mut Batch) -> u64 {
        self.begin();
        self.log_writes(false);
        self.runs = TombstoneRuns::default();
        let mut bytes = 0;
        for (key, Written { change, .. }) in std::mem::take(&mut self.changes) {
            bytes += key.len() + change.as_ref().map_or(0, Bytes::len);
            match change {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            }
        }
        bytes as u64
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
