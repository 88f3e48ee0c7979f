//! Compaction: removes the versions that only reads below some revision could see.
//!
//! The command only stores the compacted revision. Unreachable versions are removed in steps ([`Store::collect_garbage`]),
//! by a walk through the index: each change names the version that ended there. A step is one batch with the removals and
//! the position of the walk, so a crash cannot leave a step half done.
//!
//! The changes of the compacted revision itself stay in the index, with their tombstones, until the next compaction
//! goes beyond: a watch from that revision on must still get them. So a walk begins where the last one ended, with changes
//! whose garbage is already removed.
//!
//! A walk does not pass the slowest reader of the store's changes ([`super::changes::Followers`]).

use quorate_engine::EngineError;

use super::Store;
use super::layout::{Place, history_key, index_bounds, place_of_index};
use super::version::Change;
use crate::error::Error;
use crate::request::{CompactRequest, CompactResponse, Revision};

/// To write the deletion of a key takes as long as to look at so many changes.
const WORK_OF_A_DELETION: usize = 2;

impl Store {
    pub(super) fn compact(&mut self, request: &CompactRequest) -> Result<CompactResponse, Error> {
        if request.revision <= self.meta.compacted {
            return Err(Error::Compacted);
        }
        if request.revision > self.meta.revision {
            return Err(Error::FutureRevision);
        }
        self.meta.compacted = request.revision;
        Ok(CompactResponse { revision: self.meta.revision })
    }

    /// The last compaction whose garbage is all gone, or is left to the shards.
    pub fn collected(&self) -> Revision {
        if self.ledger.is_some() { self.meta.compacted } else { self.meta.collected }
    }

    /// Whether there is garbage, though it may have to stay for a while, or a deletion to be written.
    pub fn has_garbage(&self) -> bool {
        self.has_unwritten_deletions()
            || match &self.ledger {
                Some(ledger) => ledger.is_purging(),
                None => {
                    self.meta.collected < self.meta.compacted
                        || self.meta.prefix.collected < self.meta.prefix.compacted.0
                }
            }
    }

    /// The newest revision whose garbage may go.
    fn collectable(&mut self) -> Revision {
        let upto = self.followers.have().unwrap_or(self.meta.compacted);
        upto.min(self.meta.compacted)
    }

    /// Whether garbage can be removed now.
    fn is_collectable(&mut self) -> bool {
        self.is_collectable_in_all_keys() || self.collectable_in_prefix().is_some()
    }

    fn is_collectable_in_all_keys(&mut self) -> bool {
        self.meta.collecting > self.meta.collected || self.collectable() > self.meta.collected
    }

    /// Writes deletions that are not all written, and then removes what the last compactions have put out of reach; but
    /// looks at no more than so many changes. Returns whether more can be done now. What was applied and not committed is
    /// committed with it.
    ///
    /// # Errors
    /// What the engine could not read. Then nothing was removed.
    pub fn collect_garbage(&mut self, changes_max: usize) -> Result<bool, EngineError> {
        if self.has_unwritten_deletions() {
            // A compaction finds garbage by the changes, which must all be there.
            self.write_hidden(changes_max.div_ceil(WORK_OF_A_DELETION))?;
            return Ok(self.has_unwritten_deletions()
                || self.is_collectable()
                || self.ledger.is_some());
        }
        if self.ledger.is_some() {
            // Root's own keys stay as they are while shards copy them.
            return self.purge(changes_max);
        }
        if !self.is_collectable_in_all_keys() {
            self.collect_in_prefix(changes_max)?;
            return Ok(self.is_collectable());
        }
        let collectable = self.collectable();
        self.commit();
        let mut meta = self.meta;
        if meta.collecting == meta.collected {
            meta.collecting = collectable;
            // The changes at this revision were kept when it was collected.
            meta.next = Place::first(meta.collected.max(Revision(0)));
        }
        let reached = self.reached(meta.collecting);
        let changes = self.map().scan(index_bounds(meta.next, Place::last(reached)));
        let changes = changes.take(changes_max).collect::<Result<Vec<_>, _>>()?;
        let is_last = changes.len() < changes_max;
        let changes = changes
            .into_iter()
            .map(|(raw, record)| {
                let place = place_of_index(&raw)?;
                Ok((raw, place, Change::decode(&record, place)?))
            })
            .collect::<Result<Vec<_>, EngineError>>()?;
        for (raw, place, change) in changes {
            let is_new = place.revision > meta.collected;
            if let Some((ended, bytes)) = change.ended.filter(|_| is_new) {
                self.batch.delete(history_key(&mut self.arena, &change.key, ended));
                meta.bytes -= bytes;
            }
            if place.revision < meta.collecting {
                self.batch.delete(raw);
                if change.is_deletion {
                    self.batch.delete(history_key(&mut self.arena, &change.key, place));
                }
            }
            meta.next = Place { sub: place.sub.saturating_add(1), ..place };
        }
        if is_last {
            meta.collected = meta.collecting;
        }
        self.meta = meta;
        self.is_meta_stale = true;
        self.commit();
        Ok(self.is_collectable())
    }

    /// The last change whose garbage is to go.
    fn reached(&self, collecting: Revision) -> Revision {
        match self.mutants.has("compaction_reaches_too_far") {
            true => Revision(collecting.0 + 1),
            false => collecting,
        }
    }
}
