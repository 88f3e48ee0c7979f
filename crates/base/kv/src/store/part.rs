//! Copies the keys of a range, with their past, into a store of their own: the first state of a shard.

use std::ops::Bound;

use bytes::Bytes;
use quorate_core::StableSort;
use quorate_engine::{AnyEngine, AnyImport, AnyView, Engine, EngineError, Import, View};

use super::Store;
use super::changes::Gaps;
use super::layout::{
    META_KEY, Place, history_bounds, index_bounds, key_of_history, live_bounds, place_of_index,
    split_history,
};
use super::leases::{BINDING, key_of_binding};
use super::meta::Meta;
use super::prefix_compaction::PrefixProgress;
use super::version::{Change, Version};
use crate::request::{KeyRange, Level, Revision};
use crate::reserved::PrefixCompaction;

/// A part of a store as it was when this was prepared. It may go to another thread.
#[derive(Clone)]
pub struct PreparedPart {
    view: AnyView,
    meta: Meta,
    range: KeyRange,
    is_of_root: bool,
}

impl Store {
    /// Prepares a copy of a range; none while deletions are yet to be written. What was applied is committed.
    pub fn prepare_part(&mut self, range: KeyRange) -> Option<PreparedPart> {
        if self.has_unwritten_deletions() {
            return None;
        }
        self.commit();
        Some(PreparedPart {
            view: self.engine.view(),
            meta: self.meta_of_part(),
            range,
            is_of_root: self.ledger.is_some(),
        })
    }

    /// What a part says of itself, before its keys are counted.
    pub(super) fn meta_of_part(&self) -> Meta {
        Meta {
            // Root counts on for its shards, and its own keys stay as they were.
            revision: self.ledger.as_ref().map_or(self.meta.revision, |ledger| ledger.since()),
            compacted: self.meta.collecting,
            prefix: PrefixProgress {
                compacted: PrefixCompaction(self.meta.prefix.collecting),
                ..self.meta.prefix
            },
            live_keys: 0,
            bytes: 0,
            level: Level(0),
            ..self.meta
        }
    }
}

impl PreparedPart {
    /// As [`PreparedPart::copy_into`], but the engine shares the store's files. That needs feature level 21. Root's keys are
    /// still copied, because their changes get new numbers.
    ///
    /// # Errors
    /// What could not be read or written. Then the engine is as it was.
    pub fn share_with(self, engine: &mut AnyEngine, applied: &[u8]) -> Result<(), EngineError> {
        // A store that has never committed has no record about itself that could be replaced.
        match self.is_of_root || self.view.get(META_KEY)?.is_none() {
            true => self.copy_into(engine, applied),
            false => super::shared_part::share(&self.view, self.meta, &self.range, engine, applied),
        }
    }

    /// Makes it the state of an engine, durably. `applied` is what [`Store::applied`] will say.
    ///
    /// # Errors
    /// What could not be read or written. Then the engine is as it was.
    pub fn copy_into(self, engine: &mut AnyEngine, applied: &[u8]) -> Result<(), EngineError> {
        let PreparedPart { view, mut meta, range, is_of_root } = self;
        // The families are copied in the order of their first bytes.
        let mut import = engine.import()?;
        let family = |byte: u8| Bytes::copy_from_slice(&[byte]);
        for pair in
            view.scan((Bound::Included(family(BINDING)), Bound::Excluded(family(BINDING + 1))))
        {
            let (raw, record) = pair?;
            if range.holds(key_of_binding(&raw)) {
                import.add(raw, record)?;
            }
        }
        for pair in history_bounds(&range).into_iter().flat_map(|bounds| view.scan(bounds)) {
            let (raw, record) = pair?;
            let key = key_of_history(split_history(&raw)?.0);
            meta.bytes += Version::decode(record.clone())?.size(&key);
            import.add(raw, record)?;
        }
        for pair in live_bounds(&range).into_iter().flat_map(|bounds| view.scan(bounds)) {
            let (raw, record) = pair?;
            meta.bytes += Version::decode(record.clone())?.size(&raw[1..]);
            meta.live_keys += 1;
            import.add(raw, record)?;
        }
        import.add(Bytes::from_static(META_KEY), meta.encode(applied, false))?;
        let (mut gaps, mut revision) = (Gaps::default(), Vec::new());
        for pair in view.scan(index_bounds(Place::first(Revision(0)), Place::last(Revision::LAST)))
        {
            let (raw, record) = pair?;
            let place = place_of_index(&raw)?;
            if gaps.last_revision() != Some(place.revision) {
                copy_changes(&mut revision, &range, &mut import)?;
            }
            let key = Change::decode(&record, place)?.key;
            // In a shard, a gap says only that the changes between are in other shards.
            let gaps = gaps.pass(place) * u32::from(is_of_root);
            revision.push(Noted { raw, record, key, gaps });
        }
        copy_changes(&mut revision, &range, &mut import)?;
        engine.adopt(import)
    }
}

/// A record of the index, with the number of gaps before it at its revision.
struct Noted {
    raw: Bytes,
    record: Bytes,
    key: Bytes,
    gaps: u32,
}

/// Copies the changes of one revision. Where a deletion was written later, each gets its number in the order in which watches are
/// told of them. That can't be found out once they are in different shards.
fn copy_changes(
    changes: &mut Vec<Noted>,
    range: &KeyRange,
    import: &mut AnyImport,
) -> Result<(), EngineError> {
    if let Some(first) = changes.iter().position(|change| change.gaps > 0) {
        let mut order: Vec<usize> = (first..changes.len()).collect();
        order.stable_sort_by_key(|at| (changes[*at].gaps, &changes[*at].key));
        for (at, number) in order.into_iter().zip(first as u32..) {
            changes[at].record = Change::numbered(&changes[at].record, number);
        }
    }
    let mut kept = changes.drain(..).filter(|change| range.holds(&change.key));
    kept.try_for_each(|change| import.add(change.raw, change.record))
}
