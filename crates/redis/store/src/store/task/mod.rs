//! Executes commands on queues of tasks. The rules are in [`Life`]; this module stores its results.
//!
//! A refused command has written nothing, so each makes its checks first.
//!
//! | file | what it does |
//! |---|---|
//! | `queue.rs` | reads and writes the records of a queue |
//! | `reads.rs` | describes, counts and lists tasks |
//! | `sweeps.rs` | stores what time has done, and finds the queues that need that |
//! | `transfer.rs` | exports and imports queues |

mod queue;
mod reads;
mod sweeps;
mod transfer;

use bytes::Bytes;
use quorate_engine::EngineError;

use super::Store;
use super::elements::{ExecuteError, Outcome};
use crate::reply::{Refusal, Reply};
use crate::task::life::Life;
use crate::task::records::{NEVER, Record};
use crate::task::{
    Action, Claimed, ID_BYTES_MAX, PAYLOAD_BYTES_MAX, Plan, REASON_BYTES_MAX, RESULTS_BYTES_MAX,
    Rank, Start, State, Task, TaskRefusal,
};
use queue::{Entry, Queue};
pub(super) use queue::{RECORDS_OF_A_TASK, TASKS};
pub(super) use sweeps::Sweeps;
pub(super) use transfer::is_exported_task;

/// How many forgotten tasks of each state an addition removes. So they go at least as fast as they come.
const REMOVED_BY_AN_ADDITION: usize = 2;
/// How many ended leases a claim stores at a time, and how often it does while it finds no task that is due.
const ENDED_BY_A_CLAIM: usize = 16;
const ROUNDS_OF_A_CLAIM: usize = 64;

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
            Task::Add { key, id, payload, start, plan } => {
                self.add_task(key, id, payload, *start, plan)
            }
            Task::Claim { key, lease_ms } => self.claim_task(key, *lease_ms),
            Task::Extend { key, id, token, lease_ms } => {
                self.on_task(key, id, Some(*token), |_, _, task| {
                    task.life.extend(now, *lease_ms);
                    Ok(())
                })?;
                Ok(Reply::Done)
            }
            Task::Done { key, id, token, result } => {
                self.on_task(key, id, Some(*token), |store, queue, task| {
                    store.save_result(queue, id, task, result)?;
                    task.life.succeed(now, mutants);
                    Ok(())
                })
            }
            Task::Fail { key, id, token, is_final, reason } => {
                self.on_task(key, id, Some(*token), |_, _, task| {
                    task.life.fail(now, *is_final, reason.clone(), mutants);
                    Ok(())
                })
            }
            Task::Cancel { key, id } => {
                self.on_task(key, id, None, |_, _, task| task.life.cancel(now, mutants))
            }
            Task::Retry { key, id } => {
                self.on_task(key, id, None, |_, _, task| task.life.retry(now))
            }
            Task::Sweep { key, limit } => self.sweep_queue(key, *limit),
            Task::Info { .. } | Task::Count { .. } | Task::List { .. } | Task::Await { .. } => {
                Err(Refusal::Unsupported.into())
            }
        }
    }

    fn add_task(
        &mut self,
        key: &Bytes,
        id: &Bytes,
        payload: &Bytes,
        start: Start,
        plan: &Plan,
    ) -> Outcome {
        let now = self.meta.now;
        let life = Life::new(now, start, plan.clone()).ok_or(TaskRefusal::BeyondLimit)?;
        let mut open = self.open_queue(key, true)?.ok_or(Refusal::NoSuchKey)?;
        let queue = &mut open.queue;
        if let Some(mut known) = self.load_task(queue, id)? {
            let before = known.entry();
            if self.mutants.has("adds_a_known_id") && known.life.state.is_finished() {
                known.life.until = now;
            }
            if !known.life.is_forgotten(now) {
                return Ok(Reply::Integer(0));
            }
            self.update_task(queue, id, before, &known);
        }
        let task = Record { number: queue.head.next_number, result_bytes: 0, life };
        queue.head.next_number += 1;
        self.save_text(queue.payload_key(id), payload);
        self.save_task(queue, id, None, &task);
        for state in State::ALL.into_iter().filter(|state| state.is_finished()) {
            self.sweep_state(queue, state, REMOVED_BY_AN_ADDITION)?;
        }
        self.close_queue(key, open)?;
        Ok(Reply::Integer(1))
    }

    fn claim_task(&mut self, key: &Bytes, lease_ms: u32) -> Outcome {
        let Some(mut open) = self.open_queue(key, false)? else { return Ok(Reply::Missing) };
        let (now, queue) = (self.meta.now, &mut open.queue);
        let indexes = queue.head.indexes;
        let Some((_, id)) = self.next_due_task(queue)? else {
            if queue.head.indexes != indexes || queue.head.rewinding_from.is_some() {
                self.close_swept(key, open)?;
            }
            return Ok(Reply::Missing);
        };
        let mut task = self.indexed_task(queue, &id)?;
        let before = task.entry();
        let token = match task.life.token {
            last if last > 0 && self.mutants.has("reuses_tokens") => last,
            _ => self.next_token().max(queue.head.last_token + 1),
        };
        queue.head.last_token = queue.head.last_token.max(token);
        task.life.claim(now, token, lease_ms);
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

    /// The task that has been due for longest. Leases that have ended compete too, so they are stored first.
    fn next_due_task(&mut self, queue: &mut Queue) -> Result<Option<Entry>, EngineError> {
        let now = self.meta.now;
        for _ in 0..ROUNDS_OF_A_CLAIM {
            let ended = self.sweep_state(queue, State::Running, ENDED_BY_A_CLAIM)?;
            let first = self.due_entries(now, queue, State::Waiting).next().transpose()?;
            let waiting = queue.index_mut(State::Waiting);
            if let Some((rank, _)) = first {
                waiting.floor = rank;
                return Ok(first);
            }
            if waiting.has_gaps() {
                waiting.floor = waiting.floor.max(Rank::after(now));
            }
            if ended < ENDED_BY_A_CLAIM {
                break;
            }
        }
        match self.mutants.has("claims_a_leased_task") {
            true => self.due_entries(NEVER, queue, State::Running).next().transpose(),
            false => Ok(None),
        }
    }

    /// Changes a task, if a token is that of its lease, and answers its new state. `change` writes nothing if it refuses.
    fn on_task(
        &mut self,
        key: &Bytes,
        id: &Bytes,
        token: Option<u64>,
        change: impl FnOnce(&mut Self, &Queue, &mut Record) -> Result<(), TaskRefusal>,
    ) -> Outcome {
        let missing = if token.is_some() { TaskRefusal::TaskGone } else { TaskRefusal::NoTask };
        let mut open = self.open_queue(key, false)?.ok_or(missing)?;
        let task = self.load_task(&open.queue, id)?;
        let mut task = task.filter(|it| !it.life.is_forgotten(self.meta.now)).ok_or(missing)?;
        let before = task.entry();
        task.life.advance_to(self.meta.now, self.mutants);
        if let Some(token) = token {
            task.life.check(token, self.mutants)?;
        }
        change(self, &open.queue, &mut task)?;
        self.update_task(&mut open.queue, id, before, &task);
        self.close_queue(key, open)?;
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
        let earlier = if task.life.step == 0 { 0 } else { task.result_bytes };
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
            Task::Done { result, .. } => result.len() <= PAYLOAD_BYTES_MAX,
            Task::Fail { reason, .. } => reason.len() <= REASON_BYTES_MAX,
            _ => true,
        }
}
