//! The records of a queue.
//!
//! | family | key | value |
//! |---|---|---|
//! | `h` | | the [`Head`] |
//! | `i` | section, time, number, id | nothing: this is the index. A step queue's section has its number too. |
//! | `p` | id | the payload, unless it is empty |
//! | `r` | step, id | the result of a step or the data of its signal, unless that is empty |
//! | `t` | id | the task's [`Record`] |

use std::ops::Bound;

use bytes::Bytes;
use quorate_engine::EngineError;

use crate::capture::Part;
use crate::command::{Kind, UnixMillis};
use crate::extended::Family;
use crate::level::StoreLevel;
use crate::reply::Refusal;
use crate::slot::Slot;
use crate::store::elements::{Elements, Outcome};
use crate::store::layout::{ELEMENT_PREFIX_BYTES, damaged};
use crate::store::value::Value;
use crate::store::{Found, Store};
use crate::task::history::Ending;
use crate::task::life::{AHEAD_MS_MAX, Life};
use crate::task::records::{Head, Listing, NEVER, Record, Section};
use crate::task::{Rank, State, Task};
use crate::wire::Stored;

const HEAD: u8 = b'h';
const INDEX: u8 = b'i';
const PAYLOADS: u8 = b'p';
const RESULTS: u8 = b'r';
pub(in crate::store) const TASKS: u8 = b't';
/// The families that have up to one record for each task.
pub(in crate::store) const RECORDS_OF_A_TASK: [u8; 3] = [TASKS, INDEX, PAYLOADS];

/// The sections that a task leaves when its time comes.
pub(super) const TIMED: [Section; 5] = [
    Section::of(State::Running),
    Section::PARKED,
    Section::of(State::Done),
    Section::of(State::Undone),
    Section::of(State::Cancelled),
];

/// Stands for the state in the key of a section that belongs to a step queue.
const IN_STEP_QUEUE: u8 = 7;

/// The sweep of a managed queue that needs none. So the list of sweeps has all managed queues, and the metrics find them there.
const IDLE: UnixMillis = UnixMillis(NEVER.0 - 1);

/// The rank of a task in the index, and its id.
pub(super) type Entry = (Rank, Bytes);

/// A queue as one command sees it.
pub(super) struct Queue {
    pub(super) elements: Elements,
    pub(super) head: Head,
    /// Whether the command has written a task.
    pub(super) has_changed: bool,
}

/// A queue that a command may change.
pub(super) struct OpenQueue {
    pub(super) queue: Queue,
    found: Found,
}

impl Queue {
    pub(super) fn payload_key(&self, id: &[u8]) -> Bytes {
        self.elements.key(PAYLOADS, &[id])
    }

    pub(super) fn result_key(&self, id: &[u8], step: u32) -> Bytes {
        self.elements.key(RESULTS, &[&[step as u8], id])
    }

    /// Whether it was last changed at a time from which the shard has been rewound.
    pub(super) fn is_ahead_of(&self, now: UnixMillis) -> bool {
        self.head.changed_at > now.after(AHEAD_MS_MAX)
    }

    /// A time before which a sweep has nothing to do.
    pub(super) fn next_sweep(&self) -> UnixMillis {
        let floors = TIMED.into_iter().map(|section| self.head.index(section).floor.time);
        let latest = if self.head.is_managed { IDLE } else { NEVER };
        floors
            .fold(if self.head.rewinding_from.is_some() { UnixMillis(0) } else { latest }, Ord::min)
    }

    fn index_key(&self, (section, rank): (Section, Rank), id: &[u8]) -> Bytes {
        let (time, number) = (rank.time.0.to_be_bytes(), rank.number.to_be_bytes());
        let (lane, step_queue) = ((section.lane as u8) << 3, section.step_queue.to_be_bytes());
        let (state, step_queue) = match section.step_queue {
            0 => (section.state as u8, &[][..]),
            _ => (IN_STEP_QUEUE, &step_queue[..]),
        };
        self.elements.key(INDEX, &[&[state | lane], step_queue, &time, &number, id])
    }
}

impl Store {
    /// The queue under a key at a time; none if there is no value.
    pub(super) fn look_queue(&self, now: UnixMillis, key: &[u8]) -> Outcome<Option<Queue>> {
        let elements = self.look(now, Kind::Tasks, key)?;
        Ok(elements.map(|elements| self.load_queue(elements)).transpose()?)
    }

    pub(super) fn load_queue(&self, elements: Elements) -> Result<Queue, EngineError> {
        let head = decode(self.get(&elements.key(HEAD, &[]))?.unwrap_or_default())?;
        Ok(Queue { elements, head, has_changed: false })
    }

    /// Begins to change a queue. Returns none if there is none, unless it `creates` one. Nothing is written yet.
    pub(super) fn open_queue(&mut self, key: &[u8], creates: bool) -> Outcome<Option<OpenQueue>> {
        let found = self.find(key)?;
        let mut queue = match &found.live {
            Some(value) if value.kind == Kind::Tasks => {
                self.load_queue(Elements::of(key, value)?.ok_or(Refusal::WrongType)?)?
            }
            Some(_) => return Err(Refusal::WrongType.into()),
            None if creates => {
                let elements = self.new_elements(Kind::Tasks, Slot::of(key));
                Queue { elements, head: Head::default(), has_changed: false }
            }
            None => return Ok(None),
        };
        if queue.is_ahead_of(self.meta.now) {
            queue.head.rewinding_from = Some(Bytes::new());
            queue.head.changed_at = self.meta.now;
        }
        // A transaction across shards executes its commands twice, and the level may rise in between. Both executions must
        // follow the same rules, so the queue changes its rules only outside of such a transaction.
        queue.head.is_managed |=
            self.rules() >= StoreLevel::Managed && self.participation.is_none();
        Ok(Some(OpenQueue { queue, found }))
    }

    /// As [`Store::open_queue`], for a command. A command of level 19 makes its queue managed, also in a transaction.
    pub(super) fn open_queue_for(&mut self, command: &Task) -> Outcome<Option<OpenQueue>> {
        let mut open = self.open_queue(command.key(), command.takes_room())?;
        if let Some(open) = &mut open {
            open.queue.head.is_managed |= command.needs_management();
        }
        Ok(open)
    }

    /// Brings a stored task up to a time, and under the rules of its queue. That may change its [listing](Record::listing).
    pub(super) fn advance_task(&self, now: UnixMillis, queue: &Queue, life: &mut Life) {
        life.is_managed |= queue.head.is_managed;
        life.advance_to(now, self.mutants);
    }

    /// Writes the head and the record of a queue, or deletes them if it has neither tasks nor limits.
    pub(super) fn close_queue(&mut self, key: &Bytes, open: OpenQueue) -> Result<(), EngineError> {
        let OpenQueue { mut queue, found: Found { stored, live } } = open;
        let head_key = queue.elements.key(HEAD, &[]);
        if queue.elements.length == 0 && !queue.head.management.limiter.limits.restricts() {
            // No other record is left, and a search for some would pass the tombstones of all tasks.
            self.pending.set(head_key, None);
            self.drop_size(&queue.elements);
            self.put(key, stored.as_ref(), None);
            return Ok(());
        }
        queue.head.changed_at = queue.head.changed_at.max(self.meta.now);
        self.pending.set(head_key, Some(queue.head.encode()));
        // Only a sweep puts the next one off, so the slot's list of sweeps seldom changes.
        queue.elements.sweep_at = queue.elements.sweep_at.min(queue.next_sweep());
        if !queue.head.is_managed && self.rules() >= StoreLevel::Managed {
            // The sweep makes the queue managed.
            queue.elements.sweep_at = UnixMillis(0);
        }
        match live {
            Some(value) if !queue.has_changed => {
                let value = Value { data: queue.elements.encode(), ..value };
                if stored.as_ref() != Some(&value) {
                    self.put_record(key, stored.as_ref(), Some(value));
                }
                Ok(())
            }
            live => {
                self.keep(key, stored.as_ref(), live.and_then(|it| it.deadline), queue.elements)
            }
        }
    }

    /// As [`Store::close_queue`], after a command that has only done the work of a sweep.
    pub(super) fn close_swept(&mut self, key: &Bytes, open: OpenQueue) -> Result<(), EngineError> {
        self.close_queue(key, open)?;
        self.announce(&Task::Sweep { key: key.clone(), limit: 0 }.into());
        Ok(())
    }

    /// A task as it is stored, even if its lease has ended or it is forgotten.
    pub(super) fn load_task(
        &self,
        queue: &Queue,
        id: &[u8],
    ) -> Result<Option<Record>, EngineError> {
        self.get(&queue.elements.key(TASKS, &[id]))?.map(decode).transpose()
    }

    /// The same for a task that is in the index.
    pub(super) fn indexed_task(&self, queue: &Queue, id: &[u8]) -> Result<Record, EngineError> {
        let task = self.load_task(queue, id)?;
        task.ok_or_else(|| damaged("a queue", "its index has a task that is not there"))
    }

    /// The stored tasks from an id on.
    pub(super) fn tasks_from(
        &self,
        queue: &Queue,
        id: &[u8],
    ) -> impl Iterator<Item = Result<(Bytes, Record), EngineError>> + use<'_> {
        let start = Bound::Included(queue.elements.key(TASKS, &[id]));
        self.records((start, queue.elements.family(TASKS).1)).map(|record| {
            let (key, record) = record?;
            Ok((key.slice(ELEMENT_PREFIX_BYTES..), decode(record)?))
        })
    }

    /// The entries of a section in order, from a rank on and up to a time.
    pub(super) fn task_entries(
        &self,
        queue: &Queue,
        section: Section,
        from: Rank,
        upto: UnixMillis,
    ) -> impl Iterator<Item = Result<Entry, EngineError>> + use<'_> {
        let (from, end) = (from.max(queue.head.index(section).floor), Rank::after(upto));
        let key = |rank| queue.index_key((section, rank), &[]);
        let bounds = (from < end).then(|| (Bound::Included(key(from)), Bound::Excluded(key(end))));
        bounds
            .into_iter()
            .flat_map(|bounds| self.records(bounds))
            .map(|record| entry_in(&record?.0))
    }

    /// The entries of a section whose time has come.
    pub(super) fn due_entries(
        &self,
        now: UnixMillis,
        queue: &Queue,
        section: Section,
    ) -> impl Iterator<Item = Result<Entry, EngineError>> + use<'_> {
        self.task_entries(queue, section, Rank::default(), now)
    }

    /// Writes a task. `before` is the [listing](Record::listing) that it is stored with, unless it is new.
    pub(super) fn save_task(
        &mut self,
        queue: &mut Queue,
        id: &[u8],
        before: Option<Listing>,
        task: &Record,
    ) {
        let listing = task.listing();
        if before != Some(listing) {
            if let Some(before) = before {
                self.unlist_task(queue, id, before);
            }
            for (section, rank) in listing.entries() {
                self.pending.set(queue.index_key((section, rank), id), Some(Bytes::new()));
                queue.head.index_mut(section).insert(rank);
            }
            queue.elements.length += 1;
        }
        if task.life.flow.is_some() {
            queue.head.flow.get_or_insert_default();
        }
        self.pending.set(queue.elements.key(TASKS, &[id]), Some(task.encode()));
        queue.has_changed = true;
    }

    /// As [`Store::save_task`] for a stored task, but one that is forgotten is removed.
    pub(super) fn update_task(
        &mut self,
        queue: &mut Queue,
        id: &[u8],
        before: Listing,
        task: &Record,
    ) {
        if before.section.state == State::Running {
            let counts = &mut queue.head.management;
            match task.life.details.history.of_token(task.life.token).map(|it| it.ending) {
                Some(Ending::Done { .. }) => counts.tries_done = counts.tries_done.wrapping_add(1),
                Some(Ending::Failed { .. } | Ending::Expired) => {
                    counts.tries_failed = counts.tries_failed.wrapping_add(1)
                }
                Some(Ending::Cancelled | Ending::Released) | None => {}
            }
        }
        match task.life.is_forgotten(self.meta.now) {
            true => self.remove_task(queue, id, before, task),
            false => self.save_task(queue, id, Some(before), task),
        }
    }

    /// Removes all records of a task that is stored with a listing.
    pub(super) fn remove_task(
        &mut self,
        queue: &mut Queue,
        id: &[u8],
        listing: Listing,
        task: &Record,
    ) {
        self.unlist_task(queue, id, listing);
        self.pending.set(queue.elements.key(TASKS, &[id]), None);
        self.pending.set(queue.payload_key(id), None);
        self.remove_results(queue, id, task);
        queue.has_changed = true;
    }

    pub(super) fn remove_results(&mut self, queue: &Queue, id: &[u8], task: &Record) {
        if task.result_bytes > 0 || task.life.signals() != 0 || task.life.plan.schedule.is_some() {
            for step in 0..=task.life.plan.last_step() {
                self.pending.set(queue.result_key(id, step), None);
            }
        }
    }

    fn unlist_task(&mut self, queue: &mut Queue, id: &[u8], listing: Listing) {
        for (section, rank) in listing.entries() {
            self.pending.set(queue.index_key((section, rank), id), None);
            queue.head.index_mut(section).remove(rank);
        }
        queue.elements.length = queue.elements.length.saturating_sub(1);
    }

    /// Writes a payload or a result, unless it is empty.
    pub(super) fn save_text(&mut self, key: Bytes, text: &Bytes) {
        if !text.is_empty() {
            self.pending.set_given(key, text);
        }
    }

    /// What a feed shows of the task in a record.
    pub(in crate::store) fn task_part(
        &self,
        queue: &Elements,
        id: Bytes,
        record: Bytes,
    ) -> Result<Part, EngineError> {
        let payload = self.load_text(&queue.key(PAYLOADS, &[&id]))?;
        Ok(Part::Task { id, state: decode::<Record>(record)?.life.state, payload })
    }

    /// Reads a payload or a result.
    pub(super) fn load_text(&self, key: &[u8]) -> Result<Bytes, EngineError> {
        Ok(self.get(key)?.unwrap_or_default())
    }
}

fn decode<T: Stored>(record: Bytes) -> Result<T, EngineError> {
    T::decode(record).map_err(|error| damaged("a record of a queue", error.to_string()))
}

fn entry_in(key: &Bytes) -> Result<Entry, EngineError> {
    let read = || {
        let (section, rest) = key.get(ELEMENT_PREFIX_BYTES..)?.split_first()?;
        let has_step_queue = section & IN_STEP_QUEUE == IN_STEP_QUEUE;
        let (time, rest) =
            rest.get(usize::from(has_step_queue) * size_of::<u64>()..)?.split_first_chunk()?;
        let (number, id) = rest.split_first_chunk()?;
        let (time, number) = (UnixMillis(u64::from_be_bytes(*time)), u64::from_be_bytes(*number));
        Some((Rank { time, number }, key.slice_ref(id)))
    };
    read().ok_or_else(|| damaged("the index of a queue", "an entry is cut short"))
}
