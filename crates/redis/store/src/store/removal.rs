//! Removes what is out of reach: expired keys and fields, slots that were given up, flushed databases, and garbage.
//! It is done in steps.

use std::ops::Bound;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet, StableSort};
use quorate_engine::EngineError;

use super::budget::STEP_BYTES;
use super::databases::{DatabaseId, Partition};
use super::layout::{self, RecordKind};
use super::names::Name;
use super::value::Value;
use super::{Store, map};
use crate::command::{Command, UnixMillis};
use crate::database::Database;
use crate::extended::Extended;
use crate::slot::{Position, Slot, SlotRange};

/// How many records a command removes at least beside its own work. If it has changed more, it removes as many, so that garbage
/// never comes faster than it goes.
pub(super) const AT_A_COMMAND: usize = 16;
/// How many records a [`Command::Tick`] removes.
pub const AT_A_TICK: usize = 4096;
/// From so many records on, clients notice a step.
pub const LONG_STEP_RECORDS: usize = AT_A_TICK / 4;
/// About the bytes that the removal of a small key reads and writes.
const TRAFFIC_OF_A_RECORD: u64 = 256;
/// If the partitions that are due have no more keys, it is not worth a scan to find how many of them have expired.
const UNCOUNTED_KEYS_MAX: u64 = 128;
/// How many flushed keys are removed together. Each may take some dozen elements with it.
const FLUSHED_KEYS_MAX: usize = 128;

/// After how many bytes the removal ends, however few records they were.
const TRAFFIC_MAX: u64 = 4 * STEP_BYTES;

/// For each partition a time before which none of its keys expires. It may be too early, and never too late.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    of_partitions: SortedMap<Partition, UnixMillis>,
    in_order: SortedSet<(UnixMillis, Partition)>,
    /// Slots that are no longer owned, and have records left.
    given_up: SortedSet<Slot>,
    /// The last record that was removed from one of them. The next step need not scan the tombstones before it.
    removed_upto: Option<(Slot, Bytes)>,
    /// Where the removal of each flushed database goes on, for the same reason.
    flushed_upto: SortedMap<DatabaseId, Position>,
    /// The work of the last [`Command::Tick`], in records.
    last_step_records: usize,
    /// How many removals the writes since then owe: see [`Store::is_falling_behind`]. None while the store keeps up.
    owed: Option<usize>,
}

impl Deadlines {
    /// Notes that a key of the partition expires then.
    pub(super) fn expect(&mut self, partition: Partition, deadline: UnixMillis) {
        if self.of_partitions.get(&partition).is_none_or(|known| deadline < *known) {
            self.set(partition, Some(deadline));
        }
    }

    /// The partitions in which keys may have a deadline.
    pub(super) fn partitions(&self) -> impl Iterator<Item = Partition> {
        self.of_partitions.keys().copied()
    }

    pub(super) fn set(&mut self, partition: Partition, deadline: Option<UnixMillis>) {
        if let Some(before) = self.of_partitions.remove(&partition) {
            self.in_order.remove(&(before, partition));
        }
        if let Some(deadline) = deadline {
            self.of_partitions.insert(partition, deadline);
            self.in_order.insert((deadline, partition));
        }
    }

    /// What is known of the partitions in some slots.
    pub(super) fn in_slots(&self, slots: SlotRange) -> Vec<(Partition, UnixMillis)> {
        let known = self.of_partitions.iter().map(|(partition, time)| (*partition, *time));
        known.filter(|((_, slot), _)| slots.contains(*slot)).collect()
    }

    /// Makes these the only partitions in which keys may have a deadline.
    pub(super) fn replace(&mut self, known: &[(Partition, UnixMillis)]) {
        self.of_partitions = known.iter().copied().collect();
        self.in_order = known.iter().map(|(partition, time)| (*time, *partition)).collect();
    }

    /// Forgets all other slots than these, which must be owned.
    pub(super) fn keep_only(&mut self, slots: SlotRange) {
        self.replace(&self.in_slots(slots));
        (self.given_up, self.removed_upto) = Default::default();
    }

    /// The time before which no key of a partition expires.
    pub(super) fn earliest(&self, partition: Partition) -> UnixMillis {
        self.of_partitions.get(&partition).copied().unwrap_or_default()
    }

    /// Notes the bytes that a [`Command::Tick`] has read and written, and whether it has left keys that expire in order.
    pub(super) fn note_step(&mut self, traffic: u64, has_left_keys: bool) {
        self.last_step_records = (traffic / TRAFFIC_OF_A_RECORD).min(AT_A_TICK as u64) as usize;
        self.owed = has_left_keys.then_some(self.owed.unwrap_or(0));
    }

    /// Notes that a key has got a deadline. It owes two removals, so that a backlog shrinks.
    pub(super) fn owe(&mut self) {
        self.owed = self.owed.map(|owed| owed.saturating_add(2));
    }

    /// Notes that an entry removes so many keys in order.
    pub(super) fn repay(&mut self, keys: usize) {
        self.owed = self.owed.map(|owed| owed.saturating_sub(keys));
    }

    /// The next partition in which a key may have expired.
    pub(super) fn due(&self, now: UnixMillis) -> Option<Partition> {
        self.in_order
            .first()
            .filter(|(deadline, _)| *deadline <= now)
            .map(|(_, partition)| *partition)
    }
}

impl Store {
    /// When a [`Command::Tick`] could next remove or count something, if ever. It may be too early. A shard that
    /// has no other commands needs ticks to get rid of expired keys.
    pub fn next_removal(&self) -> Option<UnixMillis> {
        match self.deadlines.given_up.is_empty()
            && self.garbage.is_empty()
            && self.next_flushed().is_none()
            && !self.is_counting_expiring()
        {
            true => {
                let deadline = self.deadlines.in_order.first().map(|(deadline, _)| *deadline);
                deadline.into_iter().chain(self.next_lease_end()).min()
            }
            false => Some(self.meta.now),
        }
    }

    /// About how many records a [`Command::Tick`] at a time would remove, up to [`AT_A_TICK`]. Expired keys are counted. For
    /// fields and garbage, the last step is the guide. Replicas differ in this.
    pub fn expected_removals(&self, at: UnixMillis) -> usize {
        let last = self.deadlines.last_step_records;
        if last == AT_A_TICK {
            return last;
        }
        let due = self.deadlines.in_order.iter().take_while(|(earliest, _)| *earliest <= at);
        let due: Vec<_> = due.take(AT_A_TICK).copied().collect();
        let keys_of =
            |(id, slot): Partition| self.counts.of(id, SlotRange { first: slot, last: slot });
        let keys: u64 = due.iter().map(|(_, partition)| keys_of(*partition)).sum();
        if keys <= UNCOUNTED_KEYS_MAX {
            return last.max(keys as usize);
        }
        let has_expired = |record: &Result<(Bytes, Bytes), EngineError>| {
            let place = record.as_ref().ok().and_then(|(raw, _)| layout::place(raw).ok());
            matches!(place, Some(RecordKind::Deadline(_, deadline, _)) if deadline <= at)
        };
        let expired = due.into_iter().flat_map(|(earliest, partition)| {
            let bounds = layout::deadlines_from(partition, earliest);
            map::scan(&self.engine, &self.pending, bounds).take_while(has_expired)
        });
        last.max(expired.take(AT_A_TICK).count())
    }

    /// Whether the last [`Command::Tick`] has removed so much that the next one will probably be long too.
    pub fn was_step_long(&self) -> bool {
        self.deadlines.last_step_records >= LONG_STEP_RECORDS
    }

    /// Whether expired keys wait, and writes have added a step's worth since. Where keys expire in order, an entry's removals
    /// depend on its number of commands. So one with many keys, or a transaction across shards, adds more than it removes.
    pub fn is_falling_behind(&self) -> bool {
        self.deadlines.owed.is_some_and(|owed| owed >= AT_A_TICK)
    }

    /// Whether a read at a time may find something expired that a command with an earlier time would still find.
    /// The lease of a task counts too.
    pub fn may_see_expiry(&self, at: UnixMillis, read: &Command) -> bool {
        if at <= self.meta.now || (self.deadlines.due(at).is_none() && !self.sweeps.is_due(at)) {
            return false;
        }
        let any = |reads: &[Command]| reads.iter().any(|read| self.may_see_expiry(at, read));
        match read {
            Command::Scan(_) => true,
            Command::Extended(read) if matches!(**read, Extended::AllKeys(_)) => true,
            Command::Batch(reads) | Command::Transaction(reads) => any(reads),
            Command::InDatabase(database, read) => {
                self.read_in(self.id_of(*database), |store| store.may_see_expiry(at, read))
            }
            Command::Guarded { versions, commands } => {
                let watched = |(key, version): &(Bytes, Option<Bytes>)| {
                    Command::Type { key: key.clone() }
                        .in_database(Database::of_version(version.as_ref()))
                };
                any(commands) || versions.iter().any(|it| self.may_see_expiry(at, &watched(it)))
            }
            // A script may use keys that it has not declared.
            _ if read.has_call() => true,
            _ => {
                let is_due = |key: &[u8], value: Value| {
                    let times = [value.next_removal(), value.next_sweep()];
                    let has_lease = value.lease().is_some_and(|it| it.until > self.meta.now);
                    (value.is_live(self.meta.now) || has_lease)
                        && times.iter().flatten().any(|time| *time <= at)
                        && !self.keeps_its_fields(at, key, &value)
                };
                let mut may = false;
                read.for_each_key(&mut |key| {
                    if !may {
                        may = self
                            .load_value(key)
                            .map_or(true, |value| value.is_some_and(|it| is_due(key, it)));
                    }
                });
                may
            }
        }
    }

    /// Whether a read may find something expired at the store's time that is still stored.
    pub fn may_see_stored_expiry(&mut self, read: &Command) -> bool {
        let now = self.meta.now;
        self.at_time(UnixMillis(0), |store| store.may_see_expiry(now, read))
    }

    /// Makes these the slots of this store. All keys of other slots are given up: they are out of reach when this returns, and
    /// are removed in steps. Slots that are new here are empty.
    ///
    /// # Errors
    /// If the engine could not be read, or has [dropped](Store::keep_only) one of the slots. Then the store has the slots that it
    /// had.
    pub fn own(&mut self, slots: &[SlotRange]) -> Result<(), EngineError> {
        let slots = in_order(slots);
        if slots.iter().any(|range| self.engine.has_dropped(&layout::slot_keys(*range))) {
            let (what, why) = ("slots".into(), "a split has taken them away".into());
            return Err(EngineError::Io { action: "own", what, why });
        }
        let is_owned = |slot: &Slot| slots.iter().any(|range| range.contains(*slot));
        // What is left there is of an earlier time, and must not come back.
        let returning: Vec<_> = self.deadlines.given_up.iter().copied().filter(is_owned).collect();
        for slot in returning {
            while self.deadlines.given_up.contains(&slot) {
                self.begin();
                self.remove_slot(slot, usize::MAX).inspect_err(|_| self.roll_back())?;
            }
        }
        let given_up = self.counts.slots_from(Slot::FIRST).filter(|slot| !is_owned(slot)).collect();
        self.deadlines.given_up = given_up;
        self.counts.give_up_bytes(&self.deadlines.given_up);
        self.watches.retain(|slot| is_owned(&slot));
        self.note_split(&slots);
        self.feed.note_split();
        self.meta.slots = slots;
        self.is_meta_stale = true;
        Ok(())
    }

    /// Notes which slots were given up before the store was opened.
    pub(super) fn find_given_up(&mut self) {
        let slots = self.counts.slots_from(Slot::FIRST);
        self.deadlines.given_up = slots.filter(|slot| !self.meta.owns(*slot)).collect();
        self.counts.give_up_bytes(&self.deadlines.given_up);
    }

    /// No key that expires after this time may be removed: a transaction may yet write it.
    pub(super) fn horizon(&self, locked_since: UnixMillis) -> UnixMillis {
        let prepared = self.journal.prepared().map(|set| set.at);
        prepared.fold(self.meta.now.min(locked_since), UnixMillis::min)
    }

    /// Removes at most about so many records. What can't be read is left for another time.
    pub(super) fn remove_some(&mut self, mut records: usize) {
        let traffic = self.pending.budget.traffic();
        while records > 0 && self.pending.budget.traffic() - traffic < TRAFFIC_MAX {
            self.begin();
            let due = self.deadlines.due(self.meta.now).filter(|_| !self.expires_in_order());
            let removed = if let Some(partition) = due {
                self.remove_expired(partition, records)
            } else if let Some(slot) = self.deadlines.given_up.first().copied() {
                self.remove_slot(slot, records)
            } else if !self.garbage.is_empty() {
                self.remove_garbage(records)
            } else if let Some((id, slot)) = self.next_flushed() {
                self.change_in(id, |store| store.remove_flushed(slot, records))
            } else {
                return;
            };
            match removed {
                Ok(removed) => records = records.saturating_sub(removed.max(1)),
                Err(_) => return self.roll_back(),
            }
            self.announce_removals();
        }
    }

    /// A partition with flushed keys. The latest flush comes first, so that small ones do not pile up behind a large one.
    fn next_flushed(&self) -> Option<Partition> {
        let id = self.counts.ids().rfind(|id| self.is_flushed(*id))?;
        self.counts.partitions(id, Slot::FIRST).next()
    }

    /// Removes keys of the selected id, which was flushed and has none before `first`. Returns how many records have changed.
    fn remove_flushed(&mut self, first: Slot, limit: usize) -> Result<usize, EngineError> {
        let (id, mut found) = (self.selected_id(), Vec::new());
        let resumed = self.deadlines.flushed_upto.remove(&id).unwrap_or_default();
        let from = resumed.max(Position::before_slot(first));
        let next =
            self.walk(from, Slot::LAST, limit.min(FLUSHED_KEYS_MAX) as u32, |key, value| {
                found.push((Bytes::copy_from_slice(&key), value.summary()));
                true
            })?;
        for (key, value) in &found {
            self.write(key, Some(value), None)?;
        }
        self.meter()?;
        if self.counts.ids().any(|left| left == id) {
            self.deadlines.flushed_upto.extend(next.map(|next| (id, next)));
        } else {
            let flushed: Vec<_> =
                self.deadlines.partitions().filter(|(id, _)| self.is_flushed(*id)).collect();
            flushed.into_iter().for_each(|partition| self.deadlines.set(partition, None));
        }
        Ok(self.pending.changes())
    }

    /// Removes keys and fields of a partition that have expired, and returns how many.
    pub(super) fn remove_expired(
        &mut self,
        partition: Partition,
        limit: usize,
    ) -> Result<usize, EngineError> {
        if self.is_flushed(partition.0) {
            self.deadlines.set(partition, None);
            return Ok(0);
        }
        self.change_in(partition.0, |store| store.remove_expired_of_selected(partition, limit))
    }

    fn remove_expired_of_selected(
        &mut self,
        partition: Partition,
        limit: usize,
    ) -> Result<usize, EngineError> {
        // There are only tombstones before the earliest deadline.
        let earliest = self.deadlines.earliest(partition);
        let records =
            map::scan(&self.engine, &self.pending, layout::deadlines_from(partition, earliest));
        let records = records.take(limit.saturating_add(1)).collect::<Result<Vec<_>, _>>()?;
        let mut removed = 0;
        let mut next: Option<UnixMillis> = None;
        for (raw, _) in records {
            let RecordKind::Deadline(_, deadline, key) = layout::place(&raw)? else { continue };
            let is_spent = removed > 0 && self.pending.budget.entry_traffic() > STEP_BYTES;
            if deadline > self.meta.now || removed >= limit || is_spent {
                next = Some(next.map_or(deadline, |next| deadline.min(next)));
                break;
            }
            let Some(key) = self.whole_key(partition, key)? else { continue };
            let stored = self.load_value(&key)?;
            if let Some(hash) = stored.as_ref().filter(|value| value.is_live(self.meta.now)) {
                let (fields, hash) = self.remove_expired_fields(&key, hash, limit - removed)?;
                next = next.into_iter().chain(hash.next_removal()).min();
                removed += fields.max(1);
                continue;
            }
            self.write(&key, stored.as_ref(), None)?;
            removed += 1;
        }
        self.meter()?;
        self.deadlines.set(partition, next);
        Ok(removed)
    }

    /// All bytes of the key in a deadline; none if it is long, and its value went with a slot that was given up.
    pub(super) fn whole_key(
        &self,
        partition: Partition,
        key: Name,
    ) -> Result<Option<Bytes>, EngineError> {
        if let Name::Short(key) = key {
            return Ok(Some(key));
        }
        let raw = layout::stored_value_key(partition, key.borrowed());
        let record = map::get(&self.engine, &self.pending, &raw)?;
        record.map(|record| Ok(key.split_record(record)?.0)).transpose()
    }

    /// Removes records of a slot that was given up, and returns how many.
    fn remove_slot(&mut self, slot: Slot, limit: usize) -> Result<usize, EngineError> {
        let (start, end) = layout::slots(SlotRange { first: slot, last: slot });
        let count = layout::count_key(slot);
        let resumed = self.deadlines.removed_upto.take().filter(|(of, _)| *of == slot);
        let start = resumed.as_ref().map_or(start, |(_, key)| Bound::Excluded(key.clone()));
        let (keys, is_at_end) =
            map::first_keys(&self.engine, &self.pending, (start, end), limit, STEP_BYTES)?;
        self.deadlines.removed_upto =
            keys.last().filter(|_| !is_at_end).map(|key| (slot, key.clone()));
        // Expiry may have written records meanwhile, so the last step begins at the start again.
        let is_all = is_at_end && resumed.is_none();
        // The count goes last: a slot that has one is known to have records.
        for key in keys.iter().filter(|key| is_all || **key != count) {
            self.pending.set(key.clone(), None);
        }
        if is_all {
            self.counts.forget(slot);
            Database::all().for_each(|it| self.deadlines.set((self.id_of(it), slot), None));
            self.deadlines.given_up.remove(&slot);
            self.garbage.forget(slot);
        }
        Ok(keys.len())
    }
}

/// The same slots in order, with none next to another or twice.
pub(super) fn in_order(slots: &[SlotRange]) -> Vec<SlotRange> {
    let mut slots = slots.to_vec();
    slots.stable_sort();
    let mut merged: Vec<SlotRange> = Vec::with_capacity(slots.len());
    for range in slots {
        match merged.last_mut() {
            Some(before) if before.last.next().is_none_or(|next| range.first <= next) => {
                before.last = before.last.max(range.last);
            }
            _ => merged.push(range),
        }
    }
    merged
}
