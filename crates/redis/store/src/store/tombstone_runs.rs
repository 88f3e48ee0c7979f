//! Runs of uncommitted tombstones with no live record between them. A scan walks a run once, and later scans seek past it.
//!
//! Without this, an entry that removes n elements and scans their collection n times would take n² steps. It is a cache: it
//! changes no result.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};

use bytes::Bytes;
use quorate_core::SortedMap;

/// A shorter run is walked faster than a scan is opened again.
pub(super) const RUN_MIN: usize = 16;

/// The last key of each run, by its first. Runs do not overlap.
#[derive(Debug, Default)]
pub(super) struct TombstoneRuns(RefCell<SortedMap<Bytes, Bytes>>);

impl TombstoneRuns {
    /// The first and the last key of the run that covers a key.
    pub(super) fn covering(&self, key: &Bytes) -> Option<(Bytes, Bytes)> {
        let runs = self.0.borrow();
        let (first, last) = runs.range::<Bytes, _>(..=key).next_back()?;
        (key <= last).then(|| (first.clone(), last.clone()))
    }

    /// Adds a run, which replaces those that it covers.
    pub(super) fn insert(&self, first: Bytes, last: Bytes) {
        let mut runs = self.0.borrow_mut();
        runs.extract_if(first.clone()..=last.clone(), |_, _| true).for_each(drop);
        runs.insert(first, last);
    }

    /// Splits the run in which a live record appears. The keys of `changes` within a run are its tombstones.
    pub(super) fn split<T>(&mut self, key: &Bytes, changes: &BTreeMap<Bytes, T>) {
        let Some((first, last)) = self.covering(key) else { return };
        let before = changes.range::<Bytes, _>(&first..key).next_back();
        let after = changes.range::<Bytes, _>((Excluded(key), Included(&last))).next();
        let runs = self.0.get_mut();
        runs.remove(&first);
        runs.extend(before.map(|(before, _)| (first, before.clone())));
        runs.extend(after.map(|(after, _)| (after.clone(), last)));
    }
}
