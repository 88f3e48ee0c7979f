//! Compacts the [reserved prefix](crate::reserved), and leaves the history of other keys alone.
//!
//! As in `compaction.rs`, the command only stores a revision, and a walk through the index removes the garbage in steps. The walk
//! leaves the store as if the dropped versions had never been written: their changes leave the index, and a kept change no longer
//! names the version that it ended. So a later compaction of all keys needs no special case.
//!
//! Readers ask [`Map::keeps`], so no answer depends on how far the walk has come.

use quorate_core::SortedMap;
use quorate_engine::EngineError;

use super::Store;
use super::layout::{Place, history_key, index_bounds, index_key_in, place_of_index};
use super::map::Map;
use super::version::{Change, Version};
use super::visible::Passed;
use crate::error::Error;
use crate::request::Revision;
use crate::reserved::{self, PrefixCompaction};

/// How many changes of a revision are searched for a user's key. More changes come from the deletion of a range or a lease, and
/// are in the order of their keys anyway.
const SEARCHED_CHANGES_MAX: usize = 1024;

/// The progress of the prefix's compaction. The fields mean the same as in [`super::meta::Meta`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PrefixProgress {
    pub(super) compacted: PrefixCompaction,
    pub(super) collected: Revision,
    pub(super) collecting: Revision,
    pub(super) next: Place,
}

impl PrefixProgress {
    /// A compaction whose garbage is all gone.
    pub(super) const fn finished(compacted: PrefixCompaction) -> Self {
        let revision = compacted.0;
        let next = Place { revision, sub: 0 };
        PrefixProgress { compacted, collected: revision, collecting: revision, next }
    }
}

impl Store {
    /// The last compaction of the reserved prefix.
    pub fn prefix_compaction(&self) -> PrefixCompaction {
        self.meta.prefix.compacted
    }

    /// A repeated or late command changes nothing.
    pub(super) fn compact_prefix(&mut self, revision: Revision) -> Result<(), Error> {
        if revision > self.meta.revision {
            return Err(Error::FutureRevision);
        }
        self.meta.prefix.compacted = self.prefix_compaction().max(PrefixCompaction(revision));
        Ok(())
    }

    /// The revision up to which the next step of the walk may remove garbage, if there is a step to take.
    pub(super) fn collectable_in_prefix(&mut self) -> Option<Revision> {
        let PrefixProgress { compacted, collected, collecting, .. } = self.meta.prefix;
        if collecting > collected {
            return Some(collecting);
        }
        let upto = self.followers.have().map_or(compacted.0, |have| have.min(compacted.0));
        (upto > collected).then_some(upto)
    }

    /// Takes a step of the walk. All deletions must be written, and the walk for all keys must be at rest.
    pub(super) fn collect_in_prefix(&mut self, changes_max: usize) -> Result<(), EngineError> {
        let Some(upto) = self.collectable_in_prefix() else { return Ok(()) };
        self.commit();
        // The other walk has removed all garbage before this place.
        let mut next = self.meta.prefix.next.max(Place::first(self.meta.collected.next()));
        let bounds = (next.revision <= upto).then(|| index_bounds(next, Place::last(upto)));
        let (map, mut passed, mut found) = (self.map(), 0, Vec::new());
        let mut mixed = MixedRevisions::default();
        for pair in bounds.into_iter().flat_map(|bounds| map.scan(bounds)).take(changes_max) {
            let (raw, record) = pair?;
            let place = place_of_index(&raw)?;
            let change = Change::decode(&record, place)?;
            (passed, next) = (passed + 1, Place { sub: place.sub.saturating_add(1), ..place });
            if reserved::holds(&change.key) {
                let tombstone = (change.is_deletion && place.revision < upto).then_some(place);
                let mut dropped = Vec::new();
                for version in change.ended.map(|(ended, _)| ended).into_iter().chain(tombstone) {
                    dropped.push((version, mixed.has(map, version.revision)?));
                }
                found.push((place, Change::number_in(&record)?, change, dropped));
            }
        }
        self.pending.begin();
        for (place, number, change, dropped) in found {
            self.forget_ended(place, number, &change);
            for (version, is_mixed) in dropped {
                self.pending.set(history_key(&mut self.arena, &change.key, version), None);
                if !is_mixed {
                    self.pending.set(index_key_in(&mut self.arena, version), None);
                }
            }
        }
        let progress = &mut self.meta.prefix;
        (progress.collecting, progress.next) = (upto, next);
        if passed < changes_max {
            // The next walk removes the tombstones of this revision.
            (progress.collected, progress.next) = (upto, Place::first(upto));
        }
        self.is_meta_stale = true;
        self.commit();
        Ok(())
    }

    /// Rewrites a change without the version that it ended. `number` is that of [`Change::numbered`].
    fn forget_ended(&mut self, place: Place, number: Option<u32>, change: &Change) {
        let Some((_, bytes)) = change.ended else { return };
        self.meta.bytes -= bytes;
        let mut record =
            Change::encode_in(&mut self.arena, &change.key, change.is_deletion, None, place);
        if let Some(number) = number {
            record = Change::numbered(&record, number);
        }
        self.pending.set(index_key_in(&mut self.arena, place), Some(record));
    }
}

/// Finds the revisions that have also changed users' keys. Their changes all stay in the index, because a gap between the places
/// of a revision changes the order of its events.
#[derive(Default)]
struct MixedRevisions(SortedMap<Revision, bool>);

impl MixedRevisions {
    fn has(&mut self, map: Map<'_>, revision: Revision) -> Result<bool, EngineError> {
        if let Some(is_mixed) = self.0.get(&revision) {
            return Ok(*is_mixed);
        }
        let mut is_mixed = false;
        let changes = map.scan(index_bounds(Place::first(revision), Place::last(revision)));
        for pair in changes.take(SEARCHED_CHANGES_MAX) {
            let (raw, record) = pair?;
            is_mixed |= !reserved::holds(&Change::decode(&record, place_of_index(&raw)?)?.key);
        }
        self.0.insert(revision, is_mixed);
        Ok(is_mixed)
    }
}

impl Map<'_> {
    /// Whether a compaction of the prefix keeps the value that was written to a key at a place.
    pub(super) fn keeps(
        self,
        compaction: PrefixCompaction,
        key: &[u8],
        place: Place,
    ) -> Result<bool, EngineError> {
        if place.revision > compaction.0 || !reserved::holds(key) {
            return Ok(true);
        }
        Ok(self.live_at(key, Place::last(compaction.0))?.is_some_and(|kept| kept.place == place))
    }

    /// Hides a key that a pass at revision `at` has found, if the compaction drops its version.
    pub(super) fn kept_key(
        self,
        compaction: PrefixCompaction,
        at: Revision,
        passed: Passed,
    ) -> Passed {
        match passed? {
            Some((key, record)) if at < compaction.0 => {
                let is_kept = self.keeps(compaction, &key, Version::place_in(&record)?)?;
                Ok(is_kept.then_some((key, record)))
            }
            found => Ok(found),
        }
    }

    /// A change as the compaction leaves it; none if the compaction drops it.
    pub(super) fn kept_change(
        self,
        compaction: PrefixCompaction,
        change: Change,
        place: Place,
    ) -> Result<Option<Change>, EngineError> {
        if place.revision > compaction.0 || !reserved::holds(&change.key) {
            return Ok(Some(change));
        }
        let is_kept = match change.is_deletion {
            true => place.revision == compaction.0,
            false => self.keeps(compaction, &change.key, place)?,
        };
        Ok(is_kept.then_some(Change { ended: None, ..change }))
    }
}
