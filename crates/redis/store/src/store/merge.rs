//! Both sides of a [merge](crate::merge): the upper store reads its records in pages, and the lower one collects them.
//!
//! The upper store serves while it is read. It notes each slot that a batch writes, and reads that slot again from its start.
//! Replicas remove expired keys and garbage at different times, so all pages of a merge must come from one replica.

use std::ops::Bound;

use bytes::{Buf, Bytes};
use quorate_core::SortedSet;
use quorate_engine::{Batch, EngineError, View};

use super::Store;
use super::counts::{is_count_record, translate_counts};
use super::databases::{DatabaseId, Databases};
use super::eviction::translate_size;
use super::layout::{self, RecordKind};
use super::lineage::{Collection, Role};
use super::meta::Meta;
use crate::capture::Captures;
use crate::command::UnixMillis;
use crate::level::StoreLevel;
use crate::merge::{Merge, MergeStep};
use crate::reply::Reply;
use crate::slot::{Slot, SlotRange};

/// After how many bytes or records a page ends. Each is one entry of the lower shard's log.
const PAGE_BYTES: usize = 512 << 10;
const PAGE_RECORDS: usize = 4_096;

/// How far one replica of the upper shard has been read.
#[derive(Debug)]
pub(super) struct Reading {
    id: u32,
    /// The slots that the lower shard lacks in their present form.
    due: SortedSet<Slot>,
    /// The slot that was read last, and its next record if it has more.
    at: Slot,
    next_key: Option<Bytes>,
}

/// Some records of the upper shard.
#[derive(Debug)]
pub struct MergePage {
    /// The step that stores them; none if the lower shard has all.
    pub step: Option<MergeStep>,
    /// Whether the reading has passed the last slot that is due, so that it goes on at the first one.
    pub ends_pass: bool,
}

impl Reading {
    pub(super) fn note_writes(&mut self, batch: &Batch) {
        self.due.extend(batch.changes().iter().filter_map(|(key, _)| layout::slot_of(key)));
    }
}

impl Store {
    /// Begins to read the store for a merge. The installation of a snapshot ends that.
    ///
    /// # Errors
    /// If the engine could not be read.
    pub fn begin_reading(&mut self, id: u32) -> Result<(), EngineError> {
        self.finish_counting()?;
        self.commit();
        let due = self.counts.slots_from(Slot::FIRST).collect();
        self.reading = Some(Box::new(Reading { id, due, at: Slot::FIRST, next_key: None }));
        Ok(())
    }

    /// Stops noting the slots that are written, unless the store is being read for another merge.
    pub fn end_reading(&mut self, id: u32) {
        self.reading.take_if(|it| it.id == id);
    }

    /// The next page; none if the store is not being read for this merge.
    ///
    /// # Errors
    /// If the engine could not be read. That ends the reading.
    pub fn next_merge_page(&mut self, id: u32) -> Result<Option<MergePage>, EngineError> {
        self.commit();
        let Some(mut reading) = self.reading.take_if(|it| it.id == id) else { return Ok(None) };
        let (mut restarted, mut records, mut bytes) = (Vec::new(), Vec::new(), 0);
        let ends_pass = 'page: loop {
            if reading.next_key.is_none() {
                let Some(slot) = reading.due.range(reading.at..).next().copied() else {
                    reading.at = Slot::FIRST;
                    break true;
                };
                reading.due.remove(&slot);
                if !self.meta.owns(slot) {
                    continue;
                }
                reading.at = slot;
                restarted.push(slot);
            }
            let (start, end) = layout::slots(SlotRange { first: reading.at, last: reading.at });
            let start = reading.next_key.take().map_or(start, Bound::Included);
            for record in self.engine.scan((start, end)) {
                let (key, value) = record?;
                if bytes >= PAGE_BYTES || records.len() + restarted.len() >= PAGE_RECORDS {
                    reading.next_key = Some(key);
                    break 'page false;
                }
                bytes += key.len() + value.len();
                records.push((key, value));
            }
            // A slot that is written all the time must not hold up the pass.
            let Some(next) = reading.at.next() else {
                reading.at = Slot::FIRST;
                break true;
            };
            reading.at = next;
        };
        let is_empty = restarted.is_empty() && records.is_empty();
        let is_complete = is_empty && reading.due.is_empty();
        self.reading = Some(reading);
        let step = (!is_complete).then_some(MergeStep::Store { restarted, records });
        Ok(Some(MergePage { step, ends_pass }))
    }

    /// The store's record about itself, and behind it the latest time of a decision that it has dropped unacknowledged.
    pub fn merge_summary(&self) -> Bytes {
        let forgotten = self.journal.forgotten_upto().map(|at| at.0.to_le_bytes());
        self.meta.encode(forgotten.as_ref().map_or(&[], |it| &it[..]))
    }

    /// Applies a step. All earlier entries must be [committed](Store::commit).
    ///
    /// # Errors
    /// As [`Store::apply`].
    pub fn apply_merge(&mut self, Merge { id, step }: &Merge) -> Result<Reply, EngineError> {
        if self.rules() < StoreLevel::Unbounded {
            return Ok(Reply::Missing);
        }
        if step.needs_upper_slots() {
            while !self.reopen_some()? {}
        }
        self.begin();
        let is_new = self.meta.lineage.role == Role::None && !self.has_ended(*id);
        let collection = self.meta.lineage.collection().filter(|it| it.id == *id).cloned();
        let is_done = match (step, collection) {
            (MergeStep::Begin { summary }, _) if is_new => self.begin_collection(*id, summary)?,
            (MergeStep::Store { restarted, records }, Some(collection)) => {
                self.uncharged(|store| store.collect(&collection, restarted, records))?
            }
            (MergeStep::Freeze, _) if is_new && self.may_freeze() => {
                self.freeze(Role::Frozen(*id));
                true
            }
            (MergeStep::Commit { summary }, Some(collection)) => {
                self.own_collection(&collection, summary)?
            }
            (MergeStep::Cancel, _) => {
                self.cancel_change(*id);
                true
            }
            _ => false,
        };
        Ok(if is_done { Reply::Done } else { Reply::Missing })
    }

    /// Whether the engine still refuses some of the slots that the store collects.
    pub fn is_reopening(&self) -> bool {
        let collection = self.meta.lineage.collection();
        collection.is_some_and(|it| self.engine.has_dropped(&layout::slot_keys(it.slots)))
    }

    /// Deletes a bounded number of the records that a split has left in those slots. Returns whether none is left. No command
    /// sees these records, so each replica does this at its own pace.
    ///
    /// # Errors
    /// If they could not be read.
    pub fn reopen_some(&mut self) -> Result<bool, EngineError> {
        if let Some(collection) = self.meta.lineage.collection().filter(|_| self.is_reopening()) {
            self.engine.reopen_range(&layout::slot_keys(collection.slots))?;
        }
        Ok(!self.is_reopening())
    }

    /// Prepared writes and undelivered changes are kept under the shard's first slot, and could not go on in another shard.
    fn may_freeze(&self) -> bool {
        let is_delivered = self.meta.captures.outboxes.iter().all(|it| it.is_idle());
        is_delivered && self.journal.prepared().next().is_none()
    }

    fn begin_collection(&mut self, id: u32, summary: &Bytes) -> Result<bool, EngineError> {
        let Some((upper, slots, _)) = self.neighbour(summary) else { return Ok(false) };
        // An earlier split may have left records of other slots.
        let own = self.meta.slots[0];
        self.forget_other_slots(own);
        (self.ranges_to_drop, self.is_meta_stale) = (layout::other_slots(own), true);
        self.commit();
        self.engine.reopen_range(&layout::slot_keys(slots))?;
        let databases = [upper.databases, self.meta.databases.clone()];
        self.meta.lineage.role = Role::Collecting(Box::new(Collection { id, slots, databases }));
        self.is_meta_stale = true;
        Ok(true)
    }

    fn collect(
        &mut self,
        collection: &Collection,
        restarted: &[Slot],
        records: &[(Bytes, Bytes)],
    ) -> Result<bool, EngineError> {
        let translated = records.iter().map(|(key, value)| collection.translate(key, value));
        let Some(records) = translated.collect::<Option<Vec<_>>>() else { return Ok(false) };
        let mut outdated = Vec::new();
        for slot in restarted.iter().filter(|it| collection.slots.contains(**it)) {
            for record in self.engine.scan(layout::slots(SlotRange { first: *slot, last: *slot })) {
                outdated.push(Bytes::copy_from_slice(&record?.0));
            }
        }
        if !self.mutants.has("keeps_outdated_pages") {
            outdated.into_iter().for_each(|key| self.pending.set(key, None));
        }
        for (key, value) in records {
            match layout::place(&key) {
                Ok(RecordKind::Watch(..)) => {
                    self.collect_watch(key, &value, collection.databases[0].watches_dropped_upto);
                }
                _ => self.pending.set(key, Some(value)),
            }
        }
        Ok(true)
    }

    /// The registrations of a store are ordered by numbers of its own counter.
    fn collect_watch(&mut self, key: Bytes, mut record: &[u8], dropped_upto: u64) {
        if let (Ok(token), Ok(renewed)) = (record.try_get_u64_le(), record.try_get_u64_le())
            && renewed > dropped_upto
        {
            let record = [token, self.next_number()].map(u64::to_le_bytes).concat();
            self.pending.set(key, Some(record.into()));
        }
    }

    fn own_collection(
        &mut self,
        Collection { id, slots, databases }: &Collection,
        summary: &Bytes,
    ) -> Result<bool, EngineError> {
        let fits = |(upper, its_slots, _): &(Meta, SlotRange, _)| {
            upper.lineage.role == Role::Frozen(*id)
                && its_slots == slots
                && [&upper.databases, &self.meta.databases] == databases.each_ref()
        };
        let Some((upper, _, forgotten)) = self.neighbour(summary).filter(fits) else {
            return Ok(false);
        };
        self.finish_counting()?;
        let (own, mut meta) = (self.meta.slots[0], self.meta.clone());
        meta.slots = vec![SlotRange { first: own.first, last: slots.last }];
        if let Err(error) = self.load_slots(*slots, &meta) {
            self.forget_other_slots(own);
            return Err(error);
        }
        meta.now = meta.now.max(upper.now);
        if !self.mutants.has("reuses_tokens_after_a_merge") {
            meta.numbers = meta.numbers.max(upper.numbers);
        }
        meta.limit.evicted_keys += upper.limit.evicted_keys;
        meta.expirations.expired_keys += upper.expirations.expired_keys;
        let lineage = &mut meta.lineage;
        let changes = upper.captures.outboxes.iter().map(|it| it.next);
        let known = lineage.first_change.max(upper.lineage.first_change);
        lineage.first_change = changes.fold(known, u64::max);
        lineage.forgotten_upto =
            lineage.forgotten_upto.max(upper.lineage.forgotten_upto).max(forgotten);
        (lineage.merged, lineage.ended, lineage.role) = (*id, *id, Role::None);
        (self.meta, self.is_meta_stale) = (meta, true);
        Ok(true)
    }

    /// Counts the keys and bytes that are not counted yet. Replicas are at different places in that, so no step may depend on it.
    fn finish_counting(&mut self) -> Result<(), EngineError> {
        while self.try_counting(PAGE_RECORDS)? | self.try_counting_expiring(PAGE_RECORDS)? {}
        Ok(())
    }

    /// Reads what is held in memory of some slots, as the start of a store does.
    fn load_slots(&mut self, slots: SlotRange, meta: &Meta) -> Result<(), EngineError> {
        for slot in slots.iter() {
            if let Some(record) = self.engine.get(&layout::count_key(slot))? {
                self.load_slot(slot, &record, meta)?;
            }
        }
        for partition in self.counts.ids().flat_map(|id| self.counts.partitions(id, slots.first)) {
            self.deadlines.expect(partition, UnixMillis(0));
        }
        Ok(())
    }

    /// Reads a [summary](Store::merge_summary), if it is that of the next shard, and all that holds for a whole shard is equal.
    fn neighbour(&self, summary: &Bytes) -> Option<(Meta, SlotRange, Option<UnixMillis>)> {
        let (lower, (upper, mut rest)) = (&self.meta, Meta::decode(summary).ok()?);
        let (&[own], &[slots]) = (&lower.slots[..], &upper.slots[..]) else { return None };
        let fits = own.last.next() == Some(slots.first)
            && (lower.level, lower.notifications) == (upper.level, upper.notifications)
            && lower.reserved == upper.reserved
            && lower.limit.has_settings_of(&upper.limit)
            && upper.expirations.uncounted.is_none()
            && upper.limit.is_counted()
            && have_same_feeds(&lower.captures, &upper.captures);
        fits.then(|| (upper, slots, rest.try_get_u64_le().ok().map(UnixMillis)))
    }
}

impl Collection {
    /// A record of the upper shard, as the lower one stores it. None if it is invalid, or a flushed key with no place here.
    fn translate(&self, key: &Bytes, value: &Bytes) -> Option<(Bytes, Bytes)> {
        layout::slot_of(key).filter(|slot| self.slots.contains(*slot))?;
        let [from, to]: &[Databases; 2] = &self.databases;
        let id_here = |id: DatabaseId| Some(to.id(from.with_id(id)?));
        // Copies, so that the engine's memory does not keep the whole entry.
        let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        Some(match layout::place(&key).ok()? {
            RecordKind::Count(_) if !is_count_record(&value) => return None,
            _ if from == to => (key, value),
            RecordKind::Count(slot) => (key, translate_counts(slot, &value, &id_here)?),
            RecordKind::Size(..) => (key, translate_size(value, &id_here)?),
            RecordKind::Value(..) | RecordKind::Deadline(..) => {
                (layout::in_other_database(&key, &id_here)?, value)
            }
            _ => (key, value),
        })
    }
}

/// A Redis replica orders the changes of all shards by their first slots, so no shard merges while there is one.
fn have_same_feeds(lower: &Captures, upper: &Captures) -> bool {
    let ids = |captures: &Captures| Vec::from_iter(captures.outboxes.iter().map(|it| it.id));
    let is_whole = |captures: &Captures| {
        captures.leases.is_empty()
            && captures.outboxes.iter().all(|it| !it.has_overflowed && !it.is_scanning())
    };
    lower.version == upper.version && ids(lower) == ids(upper) && is_whole(lower) && is_whole(upper)
}
