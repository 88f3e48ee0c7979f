//! Reads, from their read index to their answer. One that turns out to be long is repeated on a fork, off the event loop.

use std::collections::VecDeque;
use std::task::Poll;

use quorate_core::{GroupId, RequestId, UnixMillis};
use quorate_engine::EngineError;
use quorate_multiraft::{Context, Failure};
use quorate_raft::{Raft, Term};
use quorate_redis::footprint::Footprint;
use quorate_redis::store::Fork;
use quorate_redis::{Command, Reply, StoreLevel};

use crate::jobs::Job;
use crate::{SlotState, Slots};

/// How many long reads wait in one shard.
const WAITING_MAX: usize = 1024;

/// A read that a leader has accepted.
#[derive(Clone)]
pub struct Read {
    pub(crate) id: RequestId,
    term: Term,
    pub(crate) at: UnixMillis,
    pub(crate) command: Command,
}

/// The long reads of a replica. One runs at a time.
#[derive(Default)]
pub(crate) struct LongReads {
    waiting: VecDeque<(RequestId, Fork, Command)>,
    running: Option<(RequestId, Job<Result<Reply, EngineError>>)>,
}

impl LongReads {
    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.running.is_none()
    }
}

impl SlotState {
    /// Answers a read from the store. None if its answer is [replaced](SlotState::replacements).
    pub(crate) fn read(&mut self, read: &Read, raft: &Raft) -> Result<Option<Reply>, EngineError> {
        let Read { id, at, ref command, .. } = *read;
        if self.has_missed_a_lock(read, raft) {
            self.replacements.insert(id, Some(Err(Failure::Unavailable)));
            return Ok(None);
        }
        if !self.participant.verdicts.concern(command)
            && let Some(reply) = self.store.read_briefly(at, command)?
        {
            return Ok(Some(reply));
        }
        // A fork knows no watches.
        if let Some(changed) = self.store.check_watches(at.max(self.store.now()), command)? {
            return Ok(Some(changed));
        }
        let command = match command {
            Command::Guarded { commands, .. } => Command::Transaction(commands.clone()),
            command => command.clone(),
        };
        let is_full = self.long_reads.waiting.len() >= WAITING_MAX;
        self.replacements.insert(id, is_full.then_some(Err(Failure::Overloaded)));
        if !is_full {
            let keys = Footprint::of(&command);
            let mut fork =
                self.participant.verdicts.fork(&mut self.store, at, keys.is_whole, Some(&keys))?;
            fork.see_subscribers(self.store.feed());
            self.long_reads.waiting.push_back((id, fork, command));
        }
        Ok(None)
    }

    /// Whether a read may concern keys that were locked while it waited for its index, here or by a later leader.
    fn has_missed_a_lock(&mut self, read: &Read, raft: &Raft) -> bool {
        if self.store.rules() < StoreLevel::CrossShard || self.mutants.has("reads_past_locks") {
            return false;
        }
        if read.term != raft.term() || !raft.is_leader() {
            return true;
        }
        if self.locks.is_empty() || read.command.is_walk() {
            return false;
        }
        let footprint = Footprint::of(&read.command);
        // A transaction with an earlier time may yet extend a deadline that has passed for this read.
        (self.store.journal().prepared()).any(|set| {
            set.footprint.conflicts_with(&footprint) && !self.participant.verdicts.has(set.id)
        }) || (self.locks.exclude(&footprint) && self.store.may_see_stored_expiry(&read.command))
    }
}

impl Slots {
    /// Begins a linearizable read at the present time.
    pub(crate) fn read(
        &mut self,
        group: GroupId,
        id: RequestId,
        command: Command,
        cx: &mut Context<'_>,
    ) {
        let Some(term) = self.shards.get(group).map(|replica| replica.raft.term()) else { return };
        let is_timeless = self.config.mutants().has("reads_at_the_time_of_the_last_write");
        let at = if is_timeless { UnixMillis(0) } else { self.now };
        self.shards.read(group, id, Read { id, term, at, command }, cx);
    }

    /// Answers the long read that has ended, and starts the next.
    pub(crate) fn advance_long_reads(&mut self, group: GroupId, cx: &mut Context<'_>) {
        let Some(replica) = self.shards.get_mut(group) else { return };
        let (_, state, answers) = replica.parts();
        let LongReads { waiting, running } = &mut state.long_reads;
        if let Some((id, job)) = running
            && let Poll::Ready(result) = job.poll()
        {
            answers.push((
                *id,
                result.map_or(Err(Failure::Unavailable), |it| it.map_err(Failure::Storage)),
            ));
            *running = None;
        }
        if running.is_none() {
            *running = waiting.pop_front().map(|(id, fork, command)| {
                (id, Job::start(self.options.spawn, move || fork.read(&command)))
            });
        }
        if running.is_some() {
            self.await_job(group, cx);
        }
    }
}
