//! Splits a store without visiting its keys, from feature level 21 on.
//!
//! All records of a slot lie together, with its counts, deadlines and notes of garbage. So each half is the whole map with one
//! range [dropped](AnyEngine::drop_ranges), and has exactly the records of a [copy](Store::copy).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate_engine::{AnyEngine, AnyView, Engine, EngineError, Import};

use super::Store;
use super::databases::Partition;
use super::layout::{self, META_KEY};
use crate::command::UnixMillis;
use crate::level::StoreLevel;
use crate::slot::SlotRange;

/// Some slots of a store as they were, for a new store that shares its files. It may go to another thread.
#[derive(Clone)]
pub struct SharedSlots(Arc<Shared>);

struct Shared {
    view: AnyView,
    /// The new store's record about itself.
    meta: Bytes,
    /// The records of all other slots.
    others: Vec<Range<Bytes>>,
    /// What the old store knew of the earliest deadlines.
    deadlines: Vec<(Partition, UnixMillis)>,
    is_filled: AtomicBool,
}

impl SharedSlots {
    /// Makes them the state of an engine, durably.
    ///
    /// # Errors
    /// What could not be read or written. Then the engine is as it was.
    pub fn fill(&self, engine: &mut AnyEngine) -> Result<(), EngineError> {
        let mut import = engine.inherit(&self.0.view, &self.0.others)?;
        import.add(Bytes::from_static(META_KEY), self.0.meta.clone())?;
        engine.adopt(import)?;
        self.0.is_filled.store(true, Ordering::Release);
        Ok(())
    }

    /// Tells the new store when its keys expire, before it has applied anything. Otherwise it would scan each slot for that.
    /// A state from before a restart is left alone: it may have expired keys that the old store has removed this time.
    pub fn pass_deadlines_to(&self, store: &mut Store) {
        if self.0.is_filled.load(Ordering::Acquire) {
            store.deadlines.replace(&self.0.deadlines);
        }
    }
}

impl Store {
    /// Whether every version that can read this store knows dropped ranges.
    pub fn may_share(&self) -> bool {
        self.meta.level >= StoreLevel::Unbounded
    }

    /// As [`Store::copy`], for a store that [may share](Store::may_share).
    pub fn share(&mut self, slots: SlotRange, (split, applied): (u32, &[u8])) -> SharedSlots {
        // The new store reads all counts when it opens. Now it finds them in one small table, instead of a block for each.
        let counted = self.counts.slots_from(slots.first).take_while(|it| slots.contains(*it));
        Vec::from_iter(counted).into_iter().for_each(|slot| self.counts.touch(slot));
        self.commit();
        SharedSlots(Arc::new(Shared {
            view: self.engine.view(),
            meta: self.meta_of_copy(&[slots], split).encode(applied),
            others: layout::other_slots(slots),
            deadlines: self.deadlines.in_slots(slots),
            is_filled: AtomicBool::new(false),
        }))
    }

    /// As [`Store::own`] for some of its slots, in a store that [may share](Store::may_share) and has committed all. The next
    /// commit drops the records of all other slots, and only a merge can give those back.
    ///
    /// # Errors
    /// As [`Store::own`].
    pub fn keep_only(&mut self, slots: SlotRange) -> Result<(), EngineError> {
        self.own(&[slots])?;
        self.forget_other_slots(slots);
        self.ranges_to_drop = layout::other_slots(slots);
        Ok(())
    }

    /// Forgets what it holds in memory of all other slots.
    pub(super) fn forget_other_slots(&mut self, slots: SlotRange) {
        self.counts.keep_only(slots);
        self.garbage.keep_only(slots);
        self.deadlines.keep_only(slots);
        self.watches.retain(|slot| slots.contains(slot));
    }
}
