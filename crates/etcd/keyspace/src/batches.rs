//! The writes of one turn of the event loop share their entries: one in the log of each shard, and one in root's.
//!
//! A batch leaves at the end of the turn in which it was begun, so no write waits for a larger one. A task of its own sends it,
//! and its answer goes to all tasks that have a part in it.

use std::time::Duration;

use prost::Message;
use quorate_core::{GroupId, SortedMap};
use quorate_kv::ledger::{Attempt, Batch, Growth, Holder, LedgerCommand, Reservation, Stage};
use quorate_kv::request::{Command, Response};
use quorate_multiraft::tasks::{CallId, Work};
use quorate_multiraft::{Context, Timer};
use quorate_root::Root;
use quorate_root::error::Error;

use crate::Ranges;
use crate::messages::{Kind, Reply, Stages};
use crate::tasks::{Answer, Output, Task};

/// So many full batches fit into one message of a leader.
const BATCHES_PER_APPEND: usize = 4;

/// What a task adds to a batch.
pub(crate) enum Part {
    /// With what it adds. A full shard refuses some stages, and must still take the others.
    Stage(GroupId, Growth, Stage),
    Attempt(Box<Attempt>),
    Reservation(Reservation),
}

/// The batches that have not left.
#[derive(Default)]
pub(crate) struct Batches {
    stages: SortedMap<(GroupId, Growth), ForShard>,
    root: ForRoot,
}

#[derive(Default)]
struct ForShard {
    stages: Vec<Stage>,
    calls: Vec<CallId>,
    bytes: usize,
}

#[derive(Default)]
struct ForRoot {
    batch: Batch,
    attempts: Vec<CallId>,
    reservations: Vec<CallId>,
    bytes: usize,
}

/// What came of a batch, and the calls that wait for it.
pub(crate) enum Sent {
    /// There is no reply if the shard was split.
    Stages(Vec<CallId>, Result<Option<Reply>, Error>),
    Root {
        attempts: Vec<CallId>,
        reservations: Vec<CallId>,
        outcome: Result<Response, Error>,
    },
}

impl Ranges {
    /// Sends all batches. The node calls this at [`Timer::Flush`].
    pub fn flush(&mut self, root: &Root, cx: &mut Context<'_>) {
        for ((group, _), batch) in std::mem::take(&mut self.batches.stages) {
            self.send_stages(group, batch, root, cx);
        }
        self.send_to_root(root, cx);
    }

    pub(crate) fn add_to_batch(
        &mut self,
        id: CallId,
        part: Part,
        root: &Root,
        cx: &mut Context<'_>,
    ) {
        match part {
            Part::Stage(group, growth, stage) => {
                let (key, bytes) = ((group, growth), stage.encoded_len());
                if self
                    .batches
                    .stages
                    .get(&key)
                    .is_some_and(|it| self.is_too_long(it.bytes + bytes))
                    && let Some(full) = self.batches.stages.remove(&key)
                {
                    self.send_stages(group, full, root, cx);
                }
                let batch = self.batches.stages.entry(key).or_default();
                batch.stages.push(stage);
                batch.calls.push(id);
                batch.bytes += bytes;
                cx.arm_once(Timer::Flush, Duration::ZERO);
            }
            Part::Attempt(attempt) => {
                let open = self.make_room(attempt.encoded_len(), root, cx);
                open.batch.attempts.push(*attempt);
                open.attempts.push(id);
            }
            Part::Reservation(reservation) => {
                let open = self.make_room(reservation.encoded_len(), root, cx);
                open.batch.reservations.push(reservation);
                open.reservations.push(id);
            }
        }
    }

    /// Has root end a reservation. If that is lost, a later tick finds the reservation again.
    pub(crate) fn release(&mut self, holder: Holder, root: &Root, cx: &mut Context<'_>) {
        self.make_room(holder.encoded_len(), root, cx).batch.released.push(holder);
    }

    /// Tells root that this node still needs its reservations.
    pub(crate) fn renew(&mut self, root: &Root, cx: &mut Context<'_>) {
        let me = self.config.raft.me.0;
        self.make_room(size_of::<u64>(), root, cx).batch.renewed = Some(me);
    }

    pub(crate) fn on_sent(&mut self, sent: Sent) {
        match sent {
            Sent::Stages(calls, outcome) => {
                for id in calls {
                    let reply = outcome.clone();
                    self.tasks
                        .answer(id, reply.map(|it| it.map_or(Answer::Retired, Answer::Shard)));
                }
            }
            Sent::Root { attempts, reservations, outcome: Ok(Response::Judged(verdicts)) } => {
                for (id, verdict) in attempts.into_iter().zip(verdicts) {
                    self.tasks.answer(id, Ok(Answer::Verdict(verdict)));
                }
                reservations.into_iter().for_each(|id| self.tasks.answer(id, Ok(Answer::Done)));
            }
            Sent::Root { attempts, reservations, outcome } => {
                let error = outcome.expect_err("root answers a batch with verdicts");
                for id in attempts.into_iter().chain(reservations) {
                    self.tasks.answer(id, Err(error.clone()));
                }
            }
        }
    }

    fn is_too_long(&self, bytes: usize) -> bool {
        bytes > self.config.raft.append_bytes_max / BATCHES_PER_APPEND
    }

    /// The batch for root, to which so many bytes are added.
    fn make_room(&mut self, bytes: usize, root: &Root, cx: &mut Context<'_>) -> &mut ForRoot {
        if self.is_too_long(self.batches.root.bytes + bytes) {
            self.send_to_root(root, cx);
        }
        cx.arm_once(Timer::Flush, Duration::ZERO);
        self.batches.root.bytes += bytes;
        &mut self.batches.root
    }

    fn send_stages(&mut self, group: GroupId, batch: ForShard, root: &Root, cx: &mut Context<'_>) {
        let ForShard { stages, calls, .. } = batch;
        self.start_for(&calls.clone(), root, cx, |task| {
            Box::pin(async move {
                let outcome = task.ask(group, Kind::Stages(Stages { stages })).await;
                Output::Batch(Sent::Stages(calls, outcome))
            })
        });
    }

    fn send_to_root(&mut self, root: &Root, cx: &mut Context<'_>) {
        let ForRoot { batch, attempts, reservations, bytes } =
            std::mem::take(&mut self.batches.root);
        if bytes == 0 {
            return;
        }
        self.start_for(&[&attempts[..], &reservations].concat(), root, cx, |task| {
            Box::pin(async move {
                let command = Command::Ledger(LedgerCommand::Batch(Box::new(batch)));
                let outcome = task.command(None, &command).await;
                Output::Batch(Sent::Root { attempts, reservations, outcome })
            })
        });
    }

    /// Starts the task of a batch. Its steps appear in the traces of the calls' requests.
    fn start_for(
        &mut self,
        calls: &[CallId],
        root: &Root,
        cx: &mut Context<'_>,
        work: impl FnOnce(Task) -> Work<Output>,
    ) {
        self.start(root, |task| {
            calls.iter().for_each(|id| cx.host.tell(id.joins(task.holder().task)));
            work(task)
        });
    }
}
