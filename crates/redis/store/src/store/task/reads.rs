//! Describes, counts and lists tasks as they are at the time of the read, whether a sweep has stored that or not.

use bytes::Bytes;
use quorate_core::StableSort;
use quorate_engine::EngineError;

use super::is_within_limits;
use super::queue::{Entry, Queue};
use super::sweeps::GAPS_MS;
use crate::command::UnixMillis;
use crate::level::StoreLevel;
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::store::elements::Outcome;
use crate::task::life::Life;
use crate::task::records::{NEVER, Record, Section, number_of_step_queue};
use crate::task::{
    Contents, Info, LISTED_MAX, OVERDUE_MAX, QueueFigures, Rank, State, Task, TaskRefusal,
};

/// How many blocked workers are woken together. The others follow when these have made their claims.
const WOKEN_MAX: usize = 256;

impl Store {
    pub(in crate::store) fn read_task(&self, now: UnixMillis, command: &Task) -> Outcome {
        if !is_within_limits(command) {
            return Err(TaskRefusal::BeyondLimit.into());
        }
        match (command, &self.look_queue(now, command.key())?) {
            (Task::Info { .. } | Task::Await { .. } | Task::AwaitStep { .. }, None) => {
                Ok(Reply::Missing)
            }
            (Task::Count { .. }, None) => {
                Ok(Reply::List(vec![Reply::Integer(0); State::ALL.len()]))
            }
            (Task::List { .. } | Task::ListFailing { .. }, None) => Ok(page(None, Vec::new())),
            (Task::Info { id, .. }, Some(queue)) => self.describe_task(now, queue, id),
            (Task::Count { .. }, Some(queue)) => {
                Ok(Reply::List(self.count_tasks(now, queue)?.map(Reply::Integer).into()))
            }
            (Task::Figures { .. }, None) => Ok(QueueFigures::default().to_reply(self.rules())),
            (Task::Figures { .. }, Some(queue)) => {
                let counts = self.count_tasks(now, queue)?.map(i64::cast_unsigned);
                Ok(QueueFigures { counts, ..self.stored_figures(now, queue)? }
                    .to_reply(self.rules()))
            }
            (Task::List { state, after, count, .. }, Some(queue)) => {
                let (from, count) = page_bounds(*after, *count);
                self.list_tasks(now, queue, *state, from, count)
            }
            (Task::ListFailing { after, count, .. }, Some(queue)) => {
                let (from, count) = page_bounds(*after, *count);
                let entries =
                    self.task_entries(queue, Section::FAILING, from, NEVER).take(count + 1);
                self.page_of(now, queue, entries.collect::<Result<_, _>>()?, Vec::new(), count)
            }
            (Task::Await { key }, Some(queue)) => self.await_task(now, key, queue, b""),
            (Task::AwaitStep { key, queue: name }, Some(queue)) => {
                self.await_task(now, key, queue, name)
            }
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    /// The names and results of the steps that are done.
    pub(super) fn results_of(
        &self,
        queue: &Queue,
        id: &[u8],
        life: &Life,
    ) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        let steps = (0..life.steps_done).zip(&life.plan.steps);
        steps
            .map(|(step, name)| Ok((name.clone(), self.load_text(&queue.result_key(id, step))?)))
            .collect()
    }

    /// The figures of a queue as of its last sweep.
    pub(super) fn stored_figures(
        &self,
        now: UnixMillis,
        queue: &Queue,
    ) -> Result<QueueFigures, EngineError> {
        let (management, mut oldest) = (&queue.head.management, now);
        for lane in
            queue.head.sections(State::Waiting).into_iter().filter(|it| *it != Section::PARKED)
        {
            let first = self.due_entries(now, queue, lane).next().transpose()?;
            oldest = first.map_or(oldest, |(rank, _)| oldest.min(rank.time));
        }
        Ok(QueueFigures {
            counts: State::ALL.map(|state| queue.head.count(state)),
            limits: management.limiter.limits,
            delay_ms: now.0 - oldest.0,
            tries_done: management.tries_done,
            tries_failed: management.tries_failed,
            failing_undos: queue.head.index(Section::FAILING).count,
        })
    }

    fn describe_task(&self, now: UnixMillis, queue: &Queue, id: &Bytes) -> Outcome {
        let task = self.load_task(queue, id)?.filter(|task| !task.life.is_forgotten(now));
        let Some(Record { mut life, .. }) = task else { return Ok(Reply::Missing) };
        self.advance_task(now, queue, &mut life);
        let result = || self.load_text(&queue.result_key(id, life.plan.last_step()));
        let contents = Contents {
            payload: self.load_text(&queue.payload_key(id))?,
            results: self.results_of(queue, id, &life)?,
            result: life.has_result.then(result).transpose()?,
        };
        Ok(self.task_info(now, id.clone(), life, Some(contents)))
    }

    fn count_tasks(&self, now: UnixMillis, queue: &Queue) -> Outcome<[i64; State::ALL.len()]> {
        let mut counts = State::ALL.map(|state| queue.head.count(state) as i64);
        for section in [State::Running.into(), Section::PARKED] {
            for (_, task) in self.overdue_tasks(now, queue, section)? {
                counts[section.state as usize] -= 1;
                counts[task.life.state as usize] += i64::from(!task.life.is_forgotten(now));
            }
        }
        for state in State::ALL.into_iter().filter(|state| state.is_finished()) {
            counts[state as usize] -= self.count_forgotten(now, queue, state)? as i64;
        }
        Ok(counts)
    }

    /// How many stored tasks of a finished state are forgotten. If they are too many to count, the others may be few.
    fn count_forgotten(&self, now: UnixMillis, queue: &Queue, state: State) -> Outcome<u64> {
        let forgotten = self.count_due(now, queue, state.into(), OVERDUE_MAX + 1)?;
        if forgotten <= OVERDUE_MAX {
            return Ok(forgotten as u64);
        }
        let mut kept =
            self.task_entries(queue, state.into(), Rank::after(now), NEVER).take(OVERDUE_MAX + 1);
        let kept = kept.try_fold(0_usize, |count, entry| entry.map(|_| count + 1))?;
        if kept > OVERDUE_MAX {
            return Err(TaskRefusal::Overdue.into());
        }
        Ok(queue.head.count(state).saturating_sub(kept as u64))
    }

    fn list_tasks(
        &self,
        now: UnixMillis,
        queue: &Queue,
        state: State,
        mut from: Rank,
        count: usize,
    ) -> Outcome {
        let (mut overdue, later) =
            (self.overdue_tasks(now, queue, Section::PARKED)?, Rank::after(now));
        if state == State::Running || state.is_finished() {
            from = from.max(later);
        } else {
            overdue.extend(self.overdue_tasks(now, queue, State::Running.into())?);
        }
        // A task gets the same rank when the end of its lease or wait is stored, so no page repeats or misses it.
        let mut found: Vec<_> =
            overdue.into_iter().map(|(id, task)| (task.listing().rank, id, task)).collect();
        found.retain(|(rank, _, task)| task.life.state == state && *rank >= from);
        let mut entries = Vec::new();
        for section in queue.head.sections(state) {
            let from = if section == Section::PARKED { from.max(later) } else { from };
            for entry in self.task_entries(queue, section, from, NEVER).take(count + 1) {
                entries.push(entry?);
            }
        }
        self.page_of(now, queue, entries, found, count)
    }

    /// The first so many of the tasks of some entries, and of some tasks that are loaded.
    fn page_of(
        &self,
        now: UnixMillis,
        queue: &Queue,
        mut entries: Vec<Entry>,
        mut found: Vec<(Rank, Bytes, Record)>,
        count: usize,
    ) -> Outcome {
        entries.sort_unstable();
        for (rank, id) in entries.into_iter().take(count + 1) {
            let task = self.indexed_task(queue, &id)?;
            found.push((rank, id, task));
        }
        found.stable_sort_by_key(|(rank, ..)| *rank);
        let cursor = (found.len() > count).then(|| found[count - 1].0);
        let infos =
            found.into_iter().take(count).map(|(_, id, it)| self.task_info(now, id, it.life, None));
        Ok(page(cursor, infos.collect()))
    }

    /// The tasks that are stored as running or parked although their leases or waits have ended, as they are now.
    fn overdue_tasks(
        &self,
        now: UnixMillis,
        queue: &Queue,
        section: Section,
    ) -> Outcome<Vec<(Bytes, Record)>> {
        let entries = self.due_entries(now, queue, section).take(OVERDUE_MAX + 1);
        let entries = entries.collect::<Result<Vec<_>, _>>()?;
        if entries.len() > OVERDUE_MAX {
            return Err(TaskRefusal::Overdue.into());
        }
        let mut tasks = Vec::with_capacity(entries.len());
        for (_, id) in entries {
            let mut task = self.indexed_task(queue, &id)?;
            self.advance_task(now, queue, &mut task.life);
            tasks.push((id, task));
        }
        Ok(tasks)
    }

    /// One claim is worth making for each task that may be due, within the limits. A single claim is also worth making if it
    /// spares the next reads their tombstones, or begins to rewind the queue.
    fn await_task(
        &self,
        now: UnixMillis,
        key: &Bytes,
        queue: &Queue,
        step_queue: &[u8],
    ) -> Outcome {
        let ended = self.count_due(now, queue, State::Running.into(), WOKEN_MAX)?;
        let leases = queue.head.count(State::Running).saturating_sub(ended as u64);
        let room = queue.head.management.limiter.room(now, leases, self.mutants);
        let room = room.min(WOKEN_MAX as u64) as usize;
        let (mut claims, mut needs_claim) = (ended.min(room), queue.is_ahead_of(now));
        claims += self.count_due(now, queue, Section::PARKED, room - claims)?;
        for lane in queue.head.lanes(number_of_step_queue(step_queue)) {
            let waiting = queue.head.index(lane);
            needs_claim |=
                room > 0 && waiting.has_gaps() && waiting.floor.time.after(GAPS_MS) <= now;
            claims += self.count_due(now, queue, lane, room - claims)?;
        }
        Ok(match claims.max(needs_claim.into()) {
            0 => Reply::Missing,
            count => Reply::List(vec![Reply::Value(key.clone()), Reply::Integer(count as i64)]),
        })
    }

    fn count_due(
        &self,
        now: UnixMillis,
        queue: &Queue,
        section: Section,
        limit: usize,
    ) -> Result<usize, EngineError> {
        let mut entries = self.due_entries(now, queue, section).take(limit);
        entries.try_fold(0, |count, entry| entry.map(|_| count + 1))
    }

    fn task_info(
        &self,
        now: UnixMillis,
        id: Bytes,
        life: Life,
        contents: Option<Contents>,
    ) -> Reply {
        let mut details = match self.rules() >= StoreLevel::Managed {
            true => life.detail_replies(now, contents.is_some()),
            false => Vec::new(),
        };
        if self.rules() >= StoreLevel::Unbounded {
            details.extend(life.flow_replies());
        }
        let step = life.step_name(self.mutants);
        let Life { state, action, tries, due, until, runs, failed_runs, reason, .. } = life;
        let until = (!matches!(state, State::Dead | State::Stuck)).then_some(until);
        Info { id, state, step, action, tries, due, until, runs, failed_runs, reason, contents }
            .into_reply(details)
    }
}

/// The first rank of a page, and its most tasks.
fn page_bounds(after: Option<Rank>, count: u32) -> (Rank, usize) {
    let next = |last: Rank| Rank { number: last.number.saturating_add(1), ..last };
    (after.map(next).unwrap_or_default(), count.clamp(1, LISTED_MAX) as usize)
}

fn page(cursor: Option<Rank>, infos: Vec<Reply>) -> Reply {
    Reply::List(vec![Reply::Value(cursor.map(Rank::text).unwrap_or_default()), Reply::List(infos)])
}
