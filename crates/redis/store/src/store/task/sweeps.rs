//! A sweep stores what time has done to a queue: it ends leases and waits, removes forgotten tasks, and follows a shard's rewind.
//!
//! Unlike the removal of expired keys, a sweep is a command of the log. So all replicas have the same records and counts, and a
//! transaction's lock holds a sweep back as it does any write.
//!
//! The record of a queue says when its next sweep is due. Each slot lists its queues by that time, as elements under the id 0,
//! which no value has:
//!
//! | family | key | value |
//! |---|---|---|
//! | `q` | time, database id, key | nothing |

use std::ops::Bound;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_engine::EngineError;

use super::queue::{Queue, TIMED};
use crate::command::{Command, Kind, UnixMillis};
use crate::database::Database;
use crate::reply::Reply;
use crate::slot::Slot;
use crate::store::databases::DatabaseId;
use crate::store::elements::{Elements, Outcome};
use crate::store::layout::{self, ELEMENT_PREFIX_BYTES, damaged};
use crate::store::names::{Name, record_with_name};
use crate::store::value::Value;
use crate::store::{Store, map};
use crate::task::records::{NEVER, Section};
use crate::task::{QueueFigures, Rank, Task};

const QUEUES: u8 = b'q';

/// A scan of an index passes the tombstones of about so many milliseconds.
pub(super) const GAPS_MS: u64 = 1000;
/// The same for the waits of a quiet queue. Signals leave tombstones far in the future, which would keep its shard from resting.
const QUIET_GAPS_MS: u64 = 60_000;
/// How many queues are swept together, and how many tasks they change in all.
const QUEUES_MAX: usize = 64;
const TASKS_MAX: usize = 2048;
/// How many slots are searched for these queues.
const SLOTS_MAX: usize = 256;

/// For each slot a time before which none of its queues needs a sweep. It may be too early, and never too late.
#[derive(Debug, Default)]
pub(in crate::store) struct Sweeps {
    of_slots: SortedMap<Slot, UnixMillis>,
    in_order: SortedSet<(UnixMillis, Slot)>,
}

impl Sweeps {
    /// Notes that a queue of the slot may need a sweep then.
    pub(in crate::store) fn expect(&mut self, slot: Slot, time: UnixMillis) {
        if self.of_slots.get(&slot).is_none_or(|known| time < *known) {
            self.set(slot, Some(time));
        }
    }

    pub(in crate::store) fn is_due(&self, now: UnixMillis) -> bool {
        self.in_order.first().is_some_and(|(time, _)| *time <= now)
    }

    fn set(&mut self, slot: Slot, time: Option<UnixMillis>) {
        if let Some(before) = self.of_slots.remove(&slot) {
            self.in_order.remove(&(before, slot));
        }
        if let Some(time) = time {
            self.of_slots.insert(slot, time);
            self.in_order.insert((time, slot));
        }
    }
}

impl Value {
    /// When it needs a sweep, if it is a queue that ever does.
    pub(in crate::store) fn next_sweep(&self) -> Option<UnixMillis> {
        let queue = (self.kind == Kind::Tasks).then(|| Elements::of(&[], self).ok()?)??;
        (queue.sweep_at != NEVER).then_some(queue.sweep_at)
    }
}

impl Store {
    /// Whether [`Store::due_sweeps`] may find some.
    pub fn may_need_sweeps(&self, now: UnixMillis) -> bool {
        self.sweeps.is_due(now)
    }

    /// The next sweeps that a leader should propose. A slot that can't be read is left for another time.
    pub fn due_sweeps(&mut self, now: UnixMillis) -> Vec<Command> {
        let slots = self.sweeps.in_order.iter().take_while(|(time, _)| *time <= now);
        let mut queues = Vec::new();
        for (earliest, slot) in slots.take(SLOTS_MAX).copied().collect::<Vec<_>>() {
            if !self.meta.owns(slot) {
                self.sweeps.set(slot, None);
            } else if queues.len() < QUEUES_MAX
                && let Ok(listed) = self.listed_queues(slot, earliest, QUEUES_MAX - queues.len())
            {
                self.sweeps.set(slot, listed.first().map(|(time, ..)| *time));
                let due = listed.into_iter().filter(|(time, ..)| *time <= now);
                // A flushed queue is about to be removed.
                queues.extend(
                    due.filter_map(|(_, id, key)| Some((self.meta.databases.with_id(id)?, key))),
                );
            }
        }
        let limit = (TASKS_MAX / queues.len().max(1)) as u32;
        let sweep = |key| Command::from(Task::Sweep { key, limit });
        queues.into_iter().map(|(database, key)| sweep(key).in_database(database)).collect()
    }

    /// The stored figures of up to so many queues, for a leader's metrics. A queue that can't be read is left out.
    pub fn queue_figures(
        &self,
        now: UnixMillis,
        limit: usize,
    ) -> Vec<(Database, Bytes, QueueFigures)> {
        let slots = self.sweeps.of_slots.iter().filter(|(slot, _)| self.meta.owns(**slot));
        // A slot stays among these after its last queue has gone, so only the queues count against the limit.
        let listed = slots.flat_map(|(slot, earliest)| {
            self.listed_queues(*slot, *earliest, limit).unwrap_or_default()
        });
        let figures = |(_, id, key): (UnixMillis, DatabaseId, Bytes)| {
            let database = self.meta.databases.with_id(id)?;
            let queue = self.read_in(id, |store| store.look_queue(now, &key)).ok()??;
            Some((database, key, self.stored_figures(now, &queue).ok()?))
        };
        listed.take(limit).filter_map(figures).collect()
    }

    /// The first queues in the list of a slot. There are only tombstones before `earliest`.
    fn listed_queues(
        &self,
        slot: Slot,
        earliest: UnixMillis,
        limit: usize,
    ) -> Result<Vec<(UnixMillis, DatabaseId, Bytes)>, EngineError> {
        let start = layout::element_key(slot, 0, QUEUES, &[&earliest.0.to_be_bytes()]);
        let bounds = (Bound::Included(start), layout::family(slot, 0, QUEUES).1);
        let read = |(raw, record): (Bytes, Bytes)| {
            let (time, rest) = raw.get(ELEMENT_PREFIX_BYTES..)?.split_first_chunk()?;
            let (id, key) = rest.split_first_chunk()?;
            let (time, id) = (u64::from_be_bytes(*time), u64::from_be_bytes(*id));
            let (key, _) =
                Name::from_padded(Bytes::copy_from_slice(key)).split_record(record).ok()?;
            Some((UnixMillis(time), DatabaseId(id), key))
        };
        let records = map::scan(&self.engine, &self.pending, bounds).take(limit);
        records
            .map(|it| read(it?).ok_or_else(|| damaged("the list of sweeps", "it is cut short")))
            .collect()
    }

    /// Keeps the slot's list up to date while the record of a key is written.
    pub(in crate::store) fn relist_queue(
        &mut self,
        key: &[u8],
        before: Option<&Value>,
        after: Option<&Value>,
    ) {
        let [before, after] = [before, after].map(|value| value.and_then(Value::next_sweep));
        if before == after {
            return;
        }
        let (slot, id) = (Slot::of(key), self.selected_id().0.to_be_bytes());
        let padded = Name::of(key).padded();
        let listed_at = |time: UnixMillis| {
            layout::element_key(slot, 0, QUEUES, &[&time.0.to_be_bytes(), &id, &padded])
        };
        // Replicas differ in the expired queues that they still store, so nothing is charged.
        if let Some(time) = before {
            self.pending.set_charging(listed_at(time), None, 0);
        }
        if let Some(time) = after {
            self.pending.set_charging(
                listed_at(time),
                Some(record_with_name(key, Bytes::new())),
                0,
            );
            self.counts.pin(slot);
            self.sweeps.expect(slot, time);
        }
    }

    /// See [`Task::Sweep`].
    pub(super) fn sweep_queue(&mut self, key: &Bytes, limit: u32) -> Outcome {
        let Some(mut open) = self.open_queue(key, false)? else { return Ok(Reply::Done) };
        let (queue, mut left) = (&mut open.queue, TASKS_MAX.min(limit as usize));
        left -= self.rewind_tasks(queue, left)?;
        for section in TIMED {
            left -= self.sweep_section(queue, section, left)?;
        }
        queue.elements.sweep_at = queue.next_sweep();
        self.close_queue(key, open)?;
        Ok(Reply::Done)
    }

    /// Stores the change of up to so many tasks whose time in one of the [`TIMED`] sections is over. Returns how many.
    pub(super) fn sweep_section(
        &mut self,
        queue: &mut Queue,
        section: Section,
        limit: usize,
    ) -> Result<usize, EngineError> {
        let (now, index) = (self.meta.now, queue.head.index(section));
        if index.floor.time > now {
            return Ok(0);
        }
        // The next entry may lie behind the tombstones of many leases that ended early.
        let is_quiet = section == Section::PARKED && queue.head.changed_at.after(GAPS_MS) <= now;
        let near = now.after(if is_quiet { QUIET_GAPS_MS } else { GAPS_MS });
        let horizon = if index.last_removed.time > near { near } else { NEVER };
        let (mut floor, mut ids) = (Rank::after(horizon), Vec::new());
        for entry in self.due_entries(horizon, queue, section) {
            let (rank, id) = entry?;
            if rank.time > now || ids.len() == limit {
                floor = rank;
                break;
            }
            ids.push(id);
        }
        queue.head.index_mut(section).floor = floor;
        for id in &ids {
            let mut task = self.indexed_task(queue, id)?;
            let before = task.listing();
            self.advance_task(now, queue, &mut task.life);
            self.update_task(queue, id, before, &task);
        }
        Ok(ids.len())
    }

    /// Brings up to so many tasks back from the future, after a rewind. Returns how many it has looked at.
    fn rewind_tasks(&mut self, queue: &mut Queue, limit: usize) -> Result<usize, EngineError> {
        let Some(from) = queue.head.rewinding_from.take() else { return Ok(0) };
        let tasks = self.tasks_from(queue, &from).take(limit + 1);
        let mut tasks = tasks.collect::<Result<Vec<_>, _>>()?;
        if tasks.len() > limit {
            queue.head.rewinding_from = tasks.pop().map(|(id, _)| id);
        }
        for (id, stored) in &tasks {
            let mut task = stored.clone();
            self.advance_task(self.meta.now, queue, &mut task.life);
            if task != *stored {
                self.update_task(queue, id, stored.listing(), &task);
            }
        }
        Ok(tasks.len())
    }
}
