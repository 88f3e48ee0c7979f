//! Evaluates the commands of a transaction on its fork: on the event loop if they are short, and else on another thread.

use std::task::Poll;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId, RequestId};
use quorate_engine::EngineError;
use quorate_multiraft::clock::TOLERANCE_MS;
use quorate_multiraft::{Context, Failure};
use quorate_redis::blocking::fed_by;
use quorate_redis::cross_shard::{AfterRun, Run, TransactionId};
use quorate_redis::eviction::Eviction;
use quorate_redis::footprint::Footprint;
use quorate_redis::script::{self, Cancellation};
use quorate_redis::store::{Fork, Scripting};
use quorate_redis::{Command, Refusal, Reply, wire};

use super::steps::Next;
use crate::jobs::Job;
use crate::locks::{LARGE_RUN_TICKS, Stage};
use crate::requests::BACKGROUND;
use crate::{SlotState, Slots};

/// A script's coordinator on another node fetches a reply with more memory than this in pages. One long message would hold up
/// the heartbeats behind it, or exceed the limit of a message.
const PAGED_FROM_BYTES: usize = 16 << 20;
const PAGE_BYTES: usize = 4 << 20;

/// What a run on another thread leaves: the fork, the reply, and its pages if the reply only tells their length.
type Ended = (Fork, Result<Reply, EngineError>, Bytes);

/// A transaction's tentative state in one shard. Dropping it stops its script.
#[derive(Default)]
pub(super) struct Workspace {
    pub(super) coordinator: Option<NodeId>,
    pub(super) author: u64,
    /// None before the grant, during a job, and after a run has failed.
    pub(super) fork: Option<Fork>,
    job: Option<Job<Ended>>,
    /// The number of the last run, and its reply, for a repeated request.
    runs: u64,
    reply: Option<Reply>,
    /// The encoding of that reply, if it is fetched in pages.
    pages: Bytes,
    /// The damage that the last run has met.
    damage: Option<EngineError>,
    /// The entry that brings the time of the next run: see `expiry.rs`.
    time_entry: Option<RequestId>,
    has_long_script: bool,
    cancellation: Cancellation,
}

impl Workspace {
    pub(super) fn of(coordinator: Option<NodeId>) -> Self {
        let mut workspace = Workspace::default();
        workspace.coordinator = coordinator;
        workspace
    }

    /// See [`Step::Running`](quorate_redis::cross_shard::Step::Running).
    pub(super) fn note_running(&mut self) -> Reply {
        self.has_long_script = true;
        if self.cancellation.is_cancelled() { Reply::Refused(Refusal::Killed) } else { Reply::Done }
    }

    /// See [`Step::Page`](quorate_redis::cross_shard::Step::Page). None if there is no such page.
    pub(super) fn page(&self, number: u64, offset: u64) -> Option<Reply> {
        let from = usize::try_from(offset).ok().filter(|from| *from < self.pages.len())?;
        let page = self.pages.slice(from..self.pages.len().min(from + PAGE_BYTES));
        (number == self.runs).then_some(Reply::Value(page))
    }

    pub(super) fn is_killed(&self) -> bool {
        self.cancellation.is_cancelled()
    }

    /// Returns whether it had a script to kill. A killed one does not count: its lock may outlast its reply, and its client's
    /// next script would then seem killed too.
    pub(super) fn kill(&mut self) -> bool {
        let is_running = self.has_long_script && !self.cancellation.is_cancelled();
        if is_running {
            self.cancellation.cancel();
        }
        is_running
    }

    /// A fork that could not be read is dropped, and the coordinator starts again. The engine reports damage by itself.
    fn end_run(&mut self, fork: Fork, result: Result<Reply, EngineError>) {
        self.damage = result.as_ref().err().filter(|it| it.is_damage()).cloned();
        self.reply = result.ok();
        let goes_on =
            matches!(self.reply, Some(Reply::List(_) | Reply::Refused(Refusal::OutOfMemory)));
        self.fork = (goes_on || !self.pages.is_empty()).then_some(fork);
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        self.cancellation.cancel();
    }
}

impl Slots {
    /// The reply to a run, which is evaluated only once. None if the transaction must start again.
    pub(super) fn evaluate_run(
        &mut self,
        group: GroupId,
        id: TransactionId,
        run: &Run,
        cx: &mut Context<'_>,
    ) -> Option<Next> {
        let state = &self.shards.get(group)?.state;
        if run.number == state.participant.workspaces.get(&id)?.runs + 1
            && state.locks.get(id)?.stage == Stage::Granted
        {
            if let Some(next) = self.await_time_of_run(group, id, run, cx) {
                return Some(next);
            }
            let Some(admitted) = self.admit_run(group, run, cx) else {
                return Some(Next::Answer(Err(Failure::Unavailable)));
            };
            self.start_run(group, id, run, admitted)?;
        }
        let state = &mut self.shards.get_mut(group)?.state;
        let workspace =
            state.participant.workspaces.get_mut(&id).filter(|it| it.runs == run.number)?;
        if let Some(job) = &workspace.job {
            let Poll::Ready(ended) = job.poll() else {
                self.await_job(group, cx);
                return Some(Next::Wait);
            };
            let (mut fork, result, pages) = ended?;
            if !pages.is_empty() {
                // Renewals wait in the coordinator's event loop while that loop takes so much memory.
                state.locks.get_mut(id)?.extra_ticks = LARGE_RUN_TICKS;
            }
            if let (Some(evictor), Ok(Reply::List(_) | Reply::Integer(_))) =
                (&mut state.evictor, &result)
            {
                evictor.note_used(&state.store, self.now, fork.take_used());
            }
            (workspace.job, workspace.pages) = (None, pages);
            workspace.end_run(fork, result);
        }
        let killed =
            workspace.cancellation.is_cancelled().then_some(Reply::Refused(Refusal::Killed));
        if let Some(reply) = killed.or_else(|| workspace.reply.clone()) {
            return Some(Next::Answer(Ok(reply)));
        }
        // Without another replica, the coordinator's next attempt would meet the same damage.
        let damage = workspace.damage.clone()?;
        let replica = self.shards.get_mut(group).filter(|it| it.is_only_copy())?;
        replica.fail(damage.clone(), cx);
        Some(Next::Answer(Err(Failure::Storage(damage))))
    }

    /// A key that a transaction finds expired must stay so for later requests. None if the run can begin.
    fn await_time_of_run(
        &mut self,
        group: GroupId,
        id: TransactionId,
        run: &Run,
        cx: &mut Context<'_>,
    ) -> Option<Next> {
        if run.at <= self.now.after(TOLERANCE_MS) {
            self.now = self.now.max(run.at);
        }
        let state = &mut self.shards.get_mut(group)?.state;
        let workspace = state.participant.workspaces.get_mut(&id)?;
        let mut entry = workspace.time_entry.take();
        let at = workspace.fork.as_ref()?.now().max(run.at).min(self.now);
        let watched = Command::Guarded { versions: run.versions.clone(), commands: Vec::new() };
        if !run.commands.iter().chain([&watched]).any(|it| state.is_ahead_of_log(at, it)) {
            return None;
        }
        if !self.log_time(group, at, &mut entry, cx) {
            return Some(Next::Answer(Err(Failure::Unavailable)));
        }
        self.shards.get_mut(group)?.state.participant.workspaces.get_mut(&id)?.time_entry = entry;
        Some(Next::Wait)
    }

    /// What the memory limit makes of a run: a transaction of its commands, or else a refusal. None for "later".
    fn admit_run(&mut self, group: GroupId, run: &Run, cx: &mut Context<'_>) -> Option<Command> {
        if run.is_divisible
            && self
                .evictor(group, cx.host)
                .is_some_and(|(evictor, store)| evictor.is_too_much(store, &run.commands))
        {
            return Some(Eviction::Refuse { keys: Vec::new() }.into());
        }
        let all = || Command::Transaction(run.commands.clone());
        let admitted = self
            .admit(group, BACKGROUND, all(), cx)
            .inspect(|(id, _)| self.cancel_step(group, *id));
        match admitted.map(|(_, command)| command) {
            admitted @ Some(Command::Transaction(_)) => admitted,
            _ if run.has_written => Some(all()),
            refused => refused,
        }
    }

    fn start_run(
        &mut self,
        group: GroupId,
        id: TransactionId,
        run: &Run,
        admitted: Command,
    ) -> Option<()> {
        let state = &mut self.shards.get_mut(group)?.state;
        let mut fork = state.participant.workspaces.get_mut(&id)?.fork.take()?;
        fork.advance(run.at);
        fork.is_divisible = run.is_divisible;
        fork.see_subscribers(state.store.feed());
        let result = match refuse(state, id, run, &fork) {
            Ok(None) if matches!(admitted, Command::Transaction(_)) => {
                let commands = admitted.commands();
                let known = match run.then {
                    _ if !run.is_divisible => None,
                    AfterRun::Prepare { .. } => fork.accept_blind_sets(commands),
                    _ => read_pipeline(state, id, commands, &fork),
                };
                match known {
                    None => fork.run_briefly(commands),
                    replies => Ok(replies),
                }
            }
            Ok(None) => Ok(Some(Reply::Refused(Refusal::OutOfMemory))),
            refused => refused,
        };
        if run.feeds_several {
            let (lock, waiters) = (state.locks.get(id)?, &mut state.blocking.waiters);
            for command in &run.commands {
                match command.has_call() {
                    true => waiters.expect_several(lock.footprint()),
                    false => waiters.expect_several(&fed_by(command)),
                }
            }
        }
        let workspace = state.participant.workspaces.get_mut(&id)?;
        (workspace.runs, workspace.author, workspace.reply) = (run.number, run.author, None);
        workspace.pages = Bytes::new();
        if let Some(result) = result.transpose() {
            workspace.end_run(fork, result);
            return Some(());
        }
        let locked = state.locks.get(id)?.footprint();
        // Any other end of a run may drop the workspace before its pages are fetched.
        let allows_long_replies = fork.has_memory() && run.then == AfterRun::Stay;
        let may_page = allows_long_replies && workspace.coordinator != Some(self.config.raft.me);
        let scripting = self.options.evaluator.map(|evaluator| Scripting {
            evaluator,
            time_max: script::TIME_MAX,
            locked: locked.clone(),
            is_out_of_memory: !run.has_written && state.store.is_out_of_memory(),
            cancellation: workspace.cancellation.clone(),
            allows_long_replies,
        });
        workspace.job = Some(Job::start(self.options.spawn, move || {
            match fork.run(admitted.commands(), scripting.as_ref()) {
                Ok(reply @ Reply::List(_)) if may_page && reply.memory() > PAGED_FROM_BYTES => {
                    let pages = wire::encode_reply(&reply);
                    (fork, Ok(Reply::Integer(pages.len() as i64)), pages)
                }
                result => (fork, result, Bytes::new()),
            }
        }));
        Some(())
    }
}

/// The replies to a pipeline that only reads named keys, if the store itself can give them.
fn read_pipeline(
    state: &mut SlotState,
    id: TransactionId,
    commands: &[Command],
    fork: &Fork,
) -> Option<Reply> {
    let locked = state.locks.get(id)?.footprint();
    let has_key = |command: &Command| command.as_message().is_none() && command.slot().is_some();
    let is_in_store =
        |command: &Command| has_key(command) && !state.participant.verdicts.concern(command);
    if locked.writes || locked.is_whole || !commands.iter().all(is_in_store) {
        return None;
    }
    state.store.read_locked(fork.now(), commands)
}

/// The reply to a run whose keys cannot be added to its lock, or whose watched keys have changed.
fn refuse(
    state: &mut SlotState,
    id: TransactionId,
    run: &Run,
    fork: &Fork,
) -> Result<Option<Reply>, EngineError> {
    if state.locks.get(id).is_some_and(|lock| lock.is_open()) {
        let mut needed = Footprint::default();
        run.commands.iter().for_each(|command| needed.add(command));
        if let Some(lock) = state.locks.get(id) {
            needed.keys.retain(|key| !lock.footprint().keys.contains(key));
        }
        // The coordinator learns of waiters only with a grant.
        let is_new = state.locks.get(id).is_some_and(|lock| !lock.footprint().covers(&needed));
        if (is_new && state.blocking.waiters.awaits_any(&needed))
            || !state.locks.extend(id, needed, state.mutants.has("extends_a_lock_to_used_keys"))
        {
            let mut keys = Vec::new();
            run.commands
                .iter()
                .for_each(|command| command.for_each_key(&mut |key| keys.push(key.clone())));
            return Ok(Some(Reply::Keys { keys, next: None }));
        }
    }
    if run.versions.is_empty() || state.mutants.has("ignores_watches_across_shards") {
        return Ok(None);
    }
    state.store.check_watches(
        fork.now(),
        &Command::Guarded { versions: run.versions.clone(), commands: Vec::new() },
    )
}
