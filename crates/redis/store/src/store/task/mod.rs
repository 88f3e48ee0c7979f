//! Executes commands on queues of tasks. The rules are in [`Life`]; this module stores its results.
//!
//! A refused command has written nothing, so each makes its checks first.
//!
//! | file | what it does |
//! |---|---|
//! | `manage.rs` | replaces and forgets tasks, retries all that have failed, and sets limits |
//! | `queue.rs` | reads and writes the records of a queue |
//! | `reads.rs` | describes, counts and lists tasks |
//! | `sweeps.rs` | stores what time has done, and finds the queues that need that |
//! | `transfer.rs` | exports and imports queues |

mod manage;
mod queue;
mod reads;
mod sweeps;
mod transfer;

use bytes::Bytes;
use quorate_engine::EngineError;

use super::Store;
use super::elements::{ExecuteError, Outcome};
use crate::reply::{Refusal, Reply};
use crate::task::history::Ending;
use crate::task::life::Life;
use crate::task::records::{NEVER, Record, Section, number_of_step_queue};
use crate::task::workflow::Flow;
use crate::task::{
    Action, Claimed, ID_BYTES_MAX, Options, PAYLOAD_BYTES_MAX, PRIORITY_MAX, Plan,
    REASON_BYTES_MAX, RESULTS_BYTES_MAX, Rank, SIGNAL_BYTES_MAX, STEP_BYTES_MAX, Start, State,
    Task, TaskRefusal,
};
use queue::{Entry, Queue};
pub(super) use queue::{RECORDS_OF_A_TASK, TASKS};
pub(super) use sweeps::Sweeps;
pub(super) use transfer::{is_field_of_limits, level_of_queue_field};

/// How many forgotten tasks of each state an addition removes. So they go at least as fast as they come.
const REMOVED_BY_AN_ADDITION: usize = 2;
/// How many ended leases or waits a claim stores at a time, and how often it does while it finds no task that is due.
const ENDED_BY_A_CLAIM: usize = 16;
const ROUNDS_OF_A_CLAIM: usize = 64;

/// Changes one stored task.
type Change<'a> = &'a mut dyn FnMut(&mut Store, &Queue, &mut Record) -> Result<(), TaskRefusal>;

impl From<TaskRefusal> for ExecuteError {
    fn from(refusal: TaskRefusal) -> Self {
        ExecuteError::Refused(refusal.into())
    }
}

impl Store {
    pub(super) fn change_task(&mut self, command: &Task) -> Outcome {
        if !is_within_limits(command) {
            return Err(TaskRefusal::BeyondLimit.into());
        }
        let (now, mutants) = (self.meta.now, self.mutants);
        match command {
            Task::Add { id, payload, start, plan, .. } => {
                self.add_task(command, id, payload, *start, plan, &Options::default())
            }
            Task::Put { id, payload, start, plan, options, .. }
            | Task::Define { id, payload, start, plan, options, .. } => {
                self.add_task(command, id, payload, *start, plan, options)
            }
            Task::Claim { lease_ms, .. } => self.claim_task(command, *lease_ms, false, b""),
            Task::ClaimTentatively { lease_ms, .. } => {
                self.claim_task(command, *lease_ms, true, b"")
            }
            Task::ClaimStep { lease_ms, is_tentative, queue, .. } => {
                self.claim_task(command, *lease_ms, *is_tentative, queue)
            }
            Task::Extend { id, token, lease_ms, .. } => {
                self.on_task(command, id, TaskRefusal::TaskGone, &mut |_, _, task| {
                    task.life.check(*token, mutants)?;
                    task.life.extend(now, *lease_ms)
                })?;
                Ok(Reply::Done)
            }
            Task::Done { id, token, result, .. } => {
                let ending = Ending::Done { checksum: crc32c::crc32c(result) };
                self.report_try(command, id, *token, ending, result, None)
            }
            Task::Fail { id, token, is_final, reason, .. } => {
                let ending =
                    Ending::Failed { checksum: crc32c::crc32c(reason), is_final: *is_final };
                self.report_try(command, id, *token, ending, reason, None)
            }
            Task::Postpone { id, token, next, reason, .. } => {
                let ending = Ending::Failed { checksum: crc32c::crc32c(reason), is_final: false };
                self.report_try(command, id, *token, ending, reason, Some(*next))
            }
            Task::Release { id, token, next, .. } => {
                self.report_try(command, id, *token, Ending::Released, &Bytes::new(), Some(*next))
            }
            Task::Signal { id, name, data, .. } => self.signal_task(command, id, name, data),
            Task::Cancel { id, .. } => {
                self.on_task(command, id, TaskRefusal::NoTask, &mut |_, _, task| {
                    task.life.cancel(now, mutants)
                })
            }
            Task::GiveUp { id, .. } => {
                self.on_task(command, id, TaskRefusal::NoTask, &mut |_, _, task| {
                    task.life.give_up(now, mutants)
                })
            }
            Task::Retry { id, .. } => {
                self.on_task(command, id, TaskRefusal::NoTask, &mut |_, _, task| {
                    task.life.retry(now)
                })
            }
            Task::Forget { id, .. } => self.forget_task(command, id),
            Task::RetryAll { count, .. } => {
                self.retry_tasks(command, &[State::Dead.into()], *count)
            }
            Task::RetryFailed { count, .. } => self.retry_tasks(
                command,
                &[State::Dead.into(), State::Stuck.into(), Section::FAILING],
                *count,
            ),
            Task::Configure { settings, .. } => self.configure_queue(command, settings),
            Task::Sweep { key, limit } => self.sweep_queue(key, *limit),
            Task::Info { .. }
            | Task::Count { .. }
            | Task::List { .. }
            | Task::Await { .. }
            | Task::AwaitStep { .. }
            | Task::ListFailing { .. }
            | Task::Figures { .. } => Err(Refusal::Unsupported.into()),
        }
    }

    fn add_task(
        &mut self,
        command: &Task,
        id: &Bytes,
        payload: &Bytes,
        start: Start,
        plan: &Plan,
        options: &Options,
    ) -> Outcome {
        let (now, key) = (self.meta.now, command.key());
        let mut life =
            Life::new(now, start, plan.clone(), options).ok_or(TaskRefusal::BeyondLimit)?;
        let mut open = self.open_queue_for(command)?.ok_or(Refusal::NoSuchKey)?;
        let queue = &mut open.queue;
        life.is_managed = queue.head.is_managed;
        if let Task::Define { workflow, .. } = command {
            life.flow = Some(Flow { workflow: workflow.clone(), ..Flow::beginning(now) });
            // The first step may wait.
            life.advance_to(now, self.mutants);
        }
        queue.head.add_step_queues(&life)?;
        if let Some(mut known) = self.load_task(queue, id)? {
            if options.replaces && known.life.is_periodic() && life.is_periodic() {
                self.reschedule_task(queue, id, known, payload, start, life)?;
                self.close_queue(key, open)?;
                return Ok(Reply::Integer(1));
            }
            let is_free = known.life.is_forgotten(now)
                || (self.mutants.has("adds_a_known_id") && known.life.state.is_finished());
            if !is_free && !options.replaces {
                return Ok(Reply::Integer(0));
            }
            self.discard_task(queue, id, &mut known)?;
        }
        let task = Record { number: queue.head.next_number, result_bytes: 0, life };
        queue.head.next_number += 1;
        self.save_text(queue.payload_key(id), payload);
        self.save_task(queue, id, None, &task);
        for state in State::ALL.into_iter().filter(|state| state.is_finished()) {
            self.sweep_section(queue, state.into(), REMOVED_BY_AN_ADDITION)?;
        }
        self.close_queue(key, open)?;
        Ok(Reply::Integer(1))
    }

    fn claim_task(
        &mut self,
        command: &Task,
        lease_ms: u32,
        is_tentative: bool,
        step_queue: &[u8],
    ) -> Outcome {
        let Some(mut open) = self.open_queue_for(command)? else { return Ok(Reply::Missing) };
        let (now, key, queue) = (self.meta.now, command.key(), &mut open.queue);
        let head = queue.head.clone();
        let Some((_, id)) = self.next_due_task(queue, number_of_step_queue(step_queue))? else {
            let is_unlisted = head.is_managed && queue.elements.sweep_at == NEVER;
            if queue.head != head || head.rewinding_from.is_some() || is_unlisted {
                self.close_swept(key, open)?;
            }
            return Ok(Reply::Missing);
        };
        let mut task = self.indexed_task(queue, &id)?;
        let before = task.listing();
        let token = match task.life.token {
            last if last > 0 && self.mutants.has("reuses_tokens") => last,
            _ => self.next_token().max(queue.head.last_token + 1),
        };
        queue.head.last_token = queue.head.last_token.max(token);
        queue.head.management.limiter.note_claim(now, self.mutants);
        task.life.is_managed |= queue.head.is_managed;
        task.life.claim(now, token, lease_ms, is_tentative);
        let claimed = Claimed {
            step: task.life.step_name(self.mutants),
            action: task.life.action,
            payload: self.load_text(&queue.payload_key(&id))?,
            results: self.results_of(queue, &id, &task.life)?,
            token,
            tries: task.life.tries,
            due: task.life.due,
            id,
        };
        self.save_task(queue, &claimed.id, Some(before), &task);
        self.close_queue(key, open)?;
        Ok(claimed.into_reply())
    }

    /// The task to claim, if the limits allow one. Leases and waits that have ended compete too, so they are stored first.
    fn next_due_task(
        &mut self,
        queue: &mut Queue,
        step_queue: u64,
    ) -> Result<Option<Entry>, EngineError> {
        let now = self.meta.now;
        for _ in 0..ROUNDS_OF_A_CLAIM {
            let ended = self.sweep_section(queue, State::Running.into(), ENDED_BY_A_CLAIM)?;
            let ended = ended.max(self.sweep_section(queue, Section::PARKED, ENDED_BY_A_CLAIM)?);
            let leases = queue.head.count(State::Running);
            if queue.head.management.limiter.room(now, leases, self.mutants) > 0
                && let Some(first) = self.first_due_task(queue, step_queue)?
            {
                return Ok(Some(first));
            }
            if ended < ENDED_BY_A_CLAIM {
                break;
            }
        }
        match self.mutants.has("claims_a_leased_task") {
            true => self.due_entries(NEVER, queue, State::Running.into()).next().transpose(),
            false => Ok(None),
        }
    }

    /// The task that has been due for longest, in the highest lane that has one.
    fn first_due_task(
        &self,
        queue: &mut Queue,
        step_queue: u64,
    ) -> Result<Option<Entry>, EngineError> {
        let (now, mut lanes) = (self.meta.now, queue.head.lanes(step_queue));
        let begun = lanes.partition_point(|it| it.lane > PRIORITY_MAX);
        if self.mutants.has("begins_new_sagas_first") {
            lanes.rotate_left(begun);
        } else if self.mutants.has("inverts_priorities") {
            lanes[begun..].reverse();
        } else if self.mutants.has("mixes_step_queues") && step_queue != 0 {
            lanes.extend(queue.head.lanes(0));
        }
        for lane in lanes {
            let first = self.due_entries(now, queue, lane).next().transpose()?;
            let waiting = queue.head.index_mut(lane);
            if let Some((rank, _)) = first {
                waiting.floor = rank;
                return Ok(first);
            }
            if waiting.has_gaps() {
                waiting.floor = waiting.floor.max(Rank::after(now));
            }
        }
        Ok(None)
    }

    /// Ends a try as its worker reports. `text` is the result or the reason, and `next` the time of the next try.
    fn report_try(
        &mut self,
        command: &Task,
        id: &Bytes,
        token: u64,
        ending: Ending,
        text: &Bytes,
        next: Option<Start>,
    ) -> Outcome {
        self.on_task(command, id, TaskRefusal::TaskGone, &mut |store, queue, task| {
            if let Err(stale) = task.life.check(token, store.mutants) {
                let first =
                    task.life.details.history.of_token(token).filter(|it| it.ending == ending);
                return Err(first.map_or(stale, |first| TaskRefusal::Repeated(first.state)));
            }
            let reason = match ending {
                Ending::Done { .. } => {
                    store.save_result(queue, id, task, text).map(|()| Bytes::new())?
                }
                _ => text.clone(),
            };
            task.life.end_try(store.meta.now, ending, reason, store.mutants);
            if let Some(next) = next {
                task.life.postpone(store.meta.now, next);
            }
            Ok(())
        })
    }

    /// See [`Task::Signal`].
    fn signal_task(&mut self, command: &Task, id: &Bytes, name: &[u8], data: &Bytes) -> Outcome {
        let mut is_new = false;
        self.on_task(command, id, TaskRefusal::NoTask, &mut |store, queue, task| {
            if let Some(step) = task.life.signal(store.meta.now, name, store.mutants)? {
                store.save_text(queue.result_key(id, step), data);
                is_new = true;
            }
            Ok(())
        })?;
        Ok(Reply::Integer(is_new.into()))
    }

    /// Changes a task, and answers its new state. `change` writes nothing if it refuses.
    fn on_task(
        &mut self,
        command: &Task,
        id: &Bytes,
        missing: TaskRefusal,
        change: Change<'_>,
    ) -> Outcome {
        let mut open = self.open_queue_for(command)?.ok_or(missing)?;
        let task = self.load_task(&open.queue, id)?;
        let mut task = task.filter(|it| !it.life.is_forgotten(self.meta.now)).ok_or(missing)?;
        let before = task.listing();
        self.advance_task(self.meta.now, &open.queue, &mut task.life);
        change(self, &open.queue, &mut task)?;
        self.update_task(&mut open.queue, id, before, &task);
        self.close_queue(command.key(), open)?;
        Ok(task.life.state.to_reply())
    }

    /// Stores the result of the present step, unless that is being undone.
    fn save_result(
        &mut self,
        queue: &Queue,
        id: &[u8],
        task: &mut Record,
        result: &Bytes,
    ) -> Result<(), TaskRefusal> {
        if task.life.action == Action::Undo {
            return Ok(());
        }
        let earlier =
            if task.life.step == task.life.first_worked_step() { 0 } else { task.result_bytes };
        task.result_bytes = earlier + result.len() as u64;
        if task.result_bytes > RESULTS_BYTES_MAX {
            return Err(TaskRefusal::ResultsTooLong);
        }
        let key = queue.result_key(id, task.life.step);
        if result.is_empty() && task.life.runs > 0 {
            // An earlier run may have left one.
            self.pending.set(key, None);
        } else {
            self.save_text(key, result);
        }
        Ok(())
    }
}

fn is_within_limits(command: &Task) -> bool {
    command.id().is_none_or(|id| (1..=ID_BYTES_MAX).contains(&id.len()))
        && match command {
            Task::Add { payload, plan, .. } => {
                payload.len() <= PAYLOAD_BYTES_MAX && plan.is_valid()
            }
            Task::Define { plan, workflow, .. } if !workflow.is_valid(plan) => false,
            Task::Put { payload, plan, options, .. }
            | Task::Define { payload, plan, options, .. } => {
                payload.len() <= PAYLOAD_BYTES_MAX
                    && plan.is_valid()
                    && options.priority <= PRIORITY_MAX
                    && options.zone.is_valid()
            }
            Task::Done { result, .. } => result.len() <= PAYLOAD_BYTES_MAX,
            Task::Fail { reason, .. } => reason.len() <= REASON_BYTES_MAX,
            Task::Postpone { next, reason, .. } => {
                next.is_valid() && reason.len() <= REASON_BYTES_MAX
            }
            Task::Release { next, .. } => next.is_valid(),
            Task::Signal { data, .. } => data.len() <= SIGNAL_BYTES_MAX,
            Task::ClaimStep { queue, .. } | Task::AwaitStep { queue, .. } => {
                queue.len() <= STEP_BYTES_MAX
            }
            _ => true,
        }
}
