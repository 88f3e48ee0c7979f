//! Requests with scripts: the leader evaluates them once, and replicates what they wrote.
//!
//! 1. A script waits until the leader has applied its whole log. Writes that arrive meanwhile wait too, so scripts don't starve.
//! 2. The leader evaluates all scripts that wait, as one *round*, and takes their writes back.
//! 3. It proposes these writes as one entry, which names the last index that the scripts saw. The other writes follow.
//! 4. The entry takes effect only if it has the next index. Then the state is exactly the one that the scripts saw, and the
//!    clients get their replies. If another leader, a split or a change of members came between, they are evaluated again.
//!
//! A round that wrote nothing has an entry too. It proves that the state was the newest one.
//!
//! Rounds run on the event loop, which sends its heartbeats between two long ones. A script that is slow, or meets a key of
//! another shard, is taken back. Its client's node then runs it as a transaction (`participant.rs`). A script that meets a lock
//! is taken back too, and waits for a later round (`conflicts.rs`).

mod conflicts;

use std::cell::Cell;
use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{GroupId, RequestId};
use quorate_multiraft::directory::Kind;
use quorate_multiraft::router::{Origin, Replies};
use quorate_multiraft::{Context, Failure, Timer};
use quorate_redis::footprint::Footprint;
use quorate_redis::slot::Position;
use quorate_redis::store::Leader;
use quorate_redis::{Command, Reply, StoreLevel};

use crate::requests::Purpose;
use crate::{Answer, Slots, machine, participant};
use conflicts::Uses;

/// For how many ticks a request is held. Then its sender looks for another way.
const TICKS_MAX: u32 = 20;
/// For how long an event loop evaluates nothing after it has used its time.
const PAUSE: Duration = Duration::from_millis(1);

/// What a leader has for the scripts of its shard.
#[derive(Default)]
pub(crate) struct Scripts {
    /// Requests with scripts that wait for a round.
    calls: VecDeque<Held>,
    /// Other writes that wait behind them.
    writes: VecDeque<Held>,
    /// The calls of the last round that have met a lock, with the keys that they need.
    locked_out: Vec<(Held, Footprint)>,
    /// The round whose entry is proposed.
    proposed: Option<Proposed>,
    /// The write that was proposed last. Raft may not have put it into the log yet.
    pub(crate) last_write: Option<RequestId>,
    has_had_round: bool,
}

impl Scripts {
    /// Whether no request waits for a round.
    pub(crate) fn is_idle(&self) -> bool {
        self.calls.is_empty() && self.writes.is_empty()
    }

    /// Whether new locks may come into force: no write waits here, and the scripts that wait have had their turn.
    pub(crate) fn take_turn(&mut self) -> bool {
        (std::mem::take(&mut self.has_had_round) || self.calls.is_empty()) && self.writes.is_empty()
    }
}

struct Held {
    id: RequestId,
    command: Command,
    ticks: u32,
}

struct Proposed {
    calls: Vec<Held>,
    /// Their replies if the entry takes effect.
    replies: Vec<(RequestId, Reply)>,
    /// What the scripts were answered to their writes.
    written: Vec<Option<Reply>>,
    /// The keys with blocked clients that the last call may have fed.
    fed: Vec<Position>,
}

/// How an event loop shares its time between scripts and everything else.
#[derive(Default)]
pub(crate) struct Pace {
    /// How long scripts have run since the last pause.
    spent: Duration,
    /// The shards that wait for the end of the pause, the longest waiting first.
    paused: VecDeque<GroupId>,
}

impl Slots {
    /// How long a round may run. With a heartbeat interval before it, that is well within an election timeout.
    fn script_time_max(&self) -> Duration {
        self.config.raft.election_timeout * 2 / 5
    }

    /// Holds a request back if it has a script, or is a write behind one.
    pub(crate) fn hold(
        &mut self,
        group: GroupId,
        id: RequestId,
        command: &Command,
        cx: &mut Context<'_>,
    ) -> bool {
        let Some(replica) = self.shards.get_mut(group) else { return false };
        let scripts = &mut replica.state.scripts;
        let is_full = scripts.calls.len() + scripts.writes.len() >= self.config.raft.requests_max;
        let queue = if command.has_call() {
            &mut scripts.calls
        } else if command.is_read() || scripts.calls.is_empty() {
            return false;
        } else {
            &mut scripts.writes
        };
        if is_full {
            let refused = Err(Failure::Overloaded);
            replica.answers().push((id, refused));
            self.take_answers(group, cx);
        } else {
            queue.push_back(Held { id, command: command.clone(), ticks: 0 });
            self.shards.wake(group);
            self.begin_round(group, cx);
        }
        true
    }

    /// Evaluates the scripts that wait, if the store has caught up with the log.
    pub(crate) fn begin_round(&mut self, group: GroupId, cx: &mut Context<'_>) {
        let knows_locks = self.shards.get_mut(group).is_some_and(participant::knows_locks);
        let Some(replica) = self.shards.get(group) else { return };
        let scripts = &replica.state.scripts;
        if scripts.is_idle() {
            return;
        }
        if !replica.raft().is_leader() || replica.why_unusable().is_some() {
            return self.refuse_held(group, 0, cx);
        }
        let is_in_flight = |id| self.is_in_flight(id) && !replica.state.feeds.holds(id);
        let is_behind = scripts.last_write.is_some_and(is_in_flight)
            || replica.applied() != replica.raft().log().last_index();
        if !knows_locks
            || scripts.proposed.is_some()
            || (is_behind && !self.config.mutants().has("applies_stale_scripts"))
        {
            return;
        }
        if self.pace.spent > self.script_time_max() / 16 {
            cx.arm_once(Timer::Model(Kind::SLOTS), PAUSE);
            if !self.pace.paused.contains(&group) {
                self.pace.paused.push_back(group);
            }
            return;
        }
        self.park_fenced_calls(group);
        let round = self.evaluate(group);
        self.park_locked_calls(group, cx);
        let Some(replica) = self.shards.get_mut(group) else { return };
        replica.state.scripts.has_had_round = true;
        let writes = std::mem::take(&mut replica.state.scripts.writes);
        if let Some((entry, proposed)) = round {
            // Scripts that wrote nothing can be evaluated again, so their replies need not outlive this leader.
            let replies = if proposed.written.is_empty() { &[][..] } else { &proposed.replies };
            let replies = Replies::Evaluated(replica.applied().next(), replies);
            let id = self.shards.accept(group, Origin::Own(Purpose::Scripts));
            self.propose(group, id, entry, replies, cx);
            if let Some(replica) = self.shards.get_mut(group) {
                if let Some(call) = proposed.calls.last() {
                    replica.state.blocking.note_round(id, call.id, &proposed.fed);
                }
                replica.state.scripts.proposed = Some(proposed);
            }
        }
        writes.into_iter().for_each(|write| self.propose_held(group, write, cx));
        self.take_answers(group, cx);
    }

    fn propose_held(&mut self, group: GroupId, mut write: Held, cx: &mut Context<'_>) {
        let Some(origin) = self.shards.origin(write.id) else { return };
        self.cancel_step(group, write.id);
        if self.shards.get(group).is_some_and(|it| !it.state.blocking.admits(&mut write.command)) {
            return self.park_at_fence(group, origin, write.command);
        }
        // Raft takes proposals only in the order of their names.
        let renamed = self.shards.accept(group, origin);
        self.propose_command(group, renamed, &write.command, cx);
    }

    /// Takes the calls out of the next round whose keys were fenced while they waited.
    fn park_fenced_calls(&mut self, group: GroupId) {
        let Some(state) = self.shards.get_mut(group).map(|replica| &mut replica.state) else {
            return;
        };
        let waiters = &state.blocking.waiters;
        if waiters.is_empty() {
            return;
        }
        let is_fenced = |call: &Held| waiters.is_fenced(&Footprint::of(&call.command));
        let (fenced, free) = state.scripts.calls.drain(..).partition(is_fenced);
        state.scripts.calls = free;
        for Held { id, command, .. } in fenced {
            let Some(origin) = self.shards.origin(id) else { continue };
            self.cancel_step(group, id);
            self.park_at_fence(group, origin, command);
        }
    }

    /// Evaluates a round, and returns its entry. None if no script waits, or if they were refused.
    fn evaluate(&mut self, group: GroupId) -> Option<(Bytes, Proposed)> {
        let time_max = self.script_time_max();
        let replica = self.shards.get_mut(group)?;
        let is_full = replica.is_full();
        let calls = &mut replica.state.scripts.calls;
        calls.front()?;
        // With a full disk each request has a round of its own, so that those which only remove data go through.
        let count = if is_full { 1 } else { calls.len() };
        let uses = Uses::default();
        let requests =
            calls.iter().take(count).map(|held| &held.command).inspect(|_| uses.begin_request());
        let ignores_locks = self.config.mutants().has("runs_scripts_past_locks");
        let (waiters, has_fed) = (&replica.state.blocking.waiters, Cell::new(false));
        let is_free: &mut dyn FnMut(&Command) -> bool = &mut |command| {
            has_fed.set(has_fed.get() || !waiters.fed_keys(command.commands()).is_empty());
            (waiters.is_empty() || !waiters.is_fenced(&Footprint::of(command)))
                && !replica.state.participant.verdicts.concern(command)
                && (ignores_locks || uses.try_use(&mut replica.state.locks, command))
        };
        let is_free = (replica.state.store.rules() >= StoreLevel::CrossShard).then_some(is_free);
        let leader = Leader { is_free, evictor: replica.state.evictor.as_deref_mut() };
        let round = match self.options.evaluator {
            Some(evaluator) => replica
                .state
                .store
                .evaluate_beside_locks(self.now, requests, evaluator, time_max, leader, &has_fed)
                .map_err(Failure::Storage),
            None => Err(Failure::Unsupported("this node runs no scripts")),
        };
        self.pace.spent += round.as_ref().map_or(Duration::ZERO, |round| round.spent);
        let error = match round {
            Ok(round) if is_full && round.writes.iter().any(Command::takes_room) => {
                Failure::NoSpace
            }
            Ok(round) => {
                let evaluated = calls.drain(..round.replies.len()).zip(round.replies);
                let (calls, replies) =
                    uses.separate(evaluated, &mut replica.state.scripts.locked_out);
                let fed = waiters.fed_keys(&round.writes);
                let writes = Command::Transaction(round.writes);
                let entry = machine::round_entry(replica.applied(), round.at, &writes);
                return Some((entry, Proposed { calls, replies, written: round.written, fed }));
            }
            Err(error) => error,
        };
        let refused: Vec<Held> = calls.drain(..count).collect();
        let response = Err(error);
        replica.answers().extend(refused.into_iter().map(|held| (held.id, response.clone())));
        None
    }

    /// The entry of a round was applied, or Raft has given it up.
    pub(crate) fn end_round(&mut self, group: GroupId, response: Answer, cx: &mut Context<'_>) {
        let Some(replica) = self.shards.get_mut(group) else { return };
        let receipts = std::mem::take(&mut replica.state.feeds.of_round);
        let Some(Proposed { calls, replies, written, .. }) = replica.state.scripts.proposed.take()
        else {
            return;
        };
        let is_as_seen = |replies: &[Reply]| {
            let is_same =
                |(reply, seen): (_, &Option<Reply>)| seen.iter().all(|seen| seen == reply);
            replies.len() == written.len() && replies.iter().zip(&written).all(is_same)
        };
        let failure = match response {
            Ok(Reply::List(replies)) if is_as_seen(&replies) => None,
            Ok(Reply::Missing) => {
                for held in calls.into_iter().rev() {
                    replica.state.blocking.forget_call(held.id);
                    replica.state.scripts.calls.push_front(held);
                }
                self.shards.wake(group);
                return;
            }
            // The writes did something else than the scripts saw, so their replies may be wrong.
            Ok(_) => Some(Err(Failure::ReplyLost)),
            failure => Some(failure),
        };
        for (id, reply) in replies {
            let response = failure.clone().unwrap_or(Ok(reply));
            replica.state.feeds.note(id, receipts.clone());
            replica.answers().push((id, response));
        }
        self.take_answers(group, cx);
    }

    /// The pause is over, and jobs may have ended.
    pub fn on_timer(&mut self, cx: &mut Context<'_>) {
        self.poll_jobs(cx);
        for group in std::mem::take(&mut self.pace).paused {
            self.begin_round(group, cx);
        }
    }

    /// Refuses the requests that were held for long. Returns whether there are others.
    pub(crate) fn age_held(&mut self, group: GroupId, cx: &mut Context<'_>) -> bool {
        let Some(replica) = self.shards.get_mut(group) else { return false };
        let Scripts { calls, writes, .. } = &mut replica.state.scripts;
        if calls.is_empty() && writes.is_empty() {
            return false;
        }
        calls.iter_mut().chain(writes).for_each(|held| held.ticks += 1);
        self.refuse_held(group, TICKS_MAX, cx);
        self.begin_round(group, cx);
        true
    }

    /// Answers that the requests which were held for so many ticks did not happen.
    fn refuse_held(&mut self, group: GroupId, ticks: u32, cx: &mut Context<'_>) {
        let Some(replica) = self.shards.get_mut(group) else { return };
        let refused = Err(Failure::Unavailable);
        let (_, state, answers) = replica.parts();
        for queue in [&mut state.scripts.calls, &mut state.scripts.writes] {
            while let Some(held) = queue.pop_front_if(|held| held.ticks >= ticks) {
                answers.push((held.id, refused.clone()));
            }
        }
        self.take_answers(group, cx);
    }
}
