//! A shard's leader as a participant of transactions across shards. `docs/internals/redis-transactions.md` has the protocol.
//!
//! This file keeps the [lock table](crate::locks) in step with the log, the term and the time. `steps.rs` answers the
//! coordinator, and `runs.rs` evaluates its commands. `verdicts.rs` is for the mirrors of a standby.

mod copies;
mod runs;
mod steps;
mod verdicts;

use quorate_core::{GroupId, NodeId, RequestId, SortedMap, UnixMillis};
use quorate_multiraft::router::{Access, Origin};
use quorate_multiraft::{Context, Failure};
use quorate_raft::Term;
use quorate_redis::blocking::question;
use quorate_redis::cross_shard::{Orphan, Record, Step, TransactionId};
use quorate_redis::footprint::Footprint;
use quorate_redis::store::Journal;
use quorate_redis::{Command, Refusal, Reply};

use crate::locks::{LEASE_TICKS, Lock, Parked, Stage};
use crate::requests::{BACKGROUND, Purpose};
use crate::{Answer, SlotShard, SlotState, Slots, waits};
use runs::Workspace;
pub(crate) use verdicts::Question;
use verdicts::Verdicts;

/// For how many ticks a coordinator's request is held. That is less than the time after which its sender takes it for late.
const POLL_TICKS: u32 = 2;
/// How often an ordinary request goes back to its node, which checks whether its client still waits.
const PARKED_TICKS: u32 = 4;
/// The same for a request that may be a blocked client's attempt, and for one that the node [may have made](may_be_of_node).
const PARKED_ATTEMPT_TICKS: u32 = 2;
const PARKED_LONG_TICKS: u32 = 16;
/// For how many ticks a decision waits for its coordinator's acknowledgement.
const DECISION_TICKS: u32 = 200;
/// A coordinator that runs has acknowledged its decision after so many ticks.
const USUAL_DECISION_TICKS: u32 = 5;

const IN_PROGRESS: Answer = Ok(Reply::Refused(Refusal::Locked));
const LOCK_LOST: Answer = Ok(Reply::Refused(Refusal::LockLost));

/// What a leader has for transactions, beside their locks.
#[derive(Default)]
pub(crate) struct Participant {
    /// The term in which this replica leads, once its lock table has the locks of the log.
    term: Option<Term>,
    workspaces: SortedMap<TransactionId, Workspace>,
    /// The requests that wait for a lock, a job or an entry.
    polls: SortedMap<TransactionId, HeldStep>,
    decision_ticks: SortedMap<TransactionId, u32>,
    /// The decisions that the next tick drops, all in one entry.
    to_forget: Vec<(TransactionId, bool)>,
    pub(crate) verdicts: Verdicts,
}

struct HeldStep {
    id: RequestId,
    step: Step,
    ticks: u32,
}

impl Participant {
    /// Whether a decision is likely to stay until its recovery.
    pub(crate) fn is_overdue(&self) -> bool {
        self.decision_ticks.values().any(|ticks| *ticks > USUAL_DECISION_TICKS)
    }
}

/// Whether a replica has no lock to look after, and none to take over or to drop.
pub(crate) fn is_idle(replica: &SlotShard) -> bool {
    let state = &replica.state;
    state.participant.term == led_term(replica)
        && state.locks.load() == 0
        && state.locks.ended.is_empty()
}

/// The term in which a replica may have locks. A mirror loses them with each restore point, as with a change of leader.
fn led_term(replica: &SlotShard) -> Option<Term> {
    (replica.raft.is_leader() && !replica.is_between_points()).then(|| replica.raft.term())
}

/// Drops the locks of an earlier term, and takes over those in the log. Returns whether the table is complete.
pub(crate) fn knows_locks(replica: &mut SlotShard) -> bool {
    let term = led_term(replica);
    if replica.state.participant.term == term {
        return term.is_some();
    }
    let term = term.filter(|_| replica.has_caught_up());
    let (_, state, answers) = replica.parts();
    let before =
        std::mem::replace(&mut state.participant, Participant { term, ..Participant::default() });
    answers.extend(before.polls.into_values().map(|poll| (poll.id, Err(Failure::Unavailable))));
    state.locks.clear();
    if term.is_some() {
        // The age of an earlier leader's decisions is unknown.
        let overdue = state.store.journal().decisions().map(|it| (it.0, USUAL_DECISION_TICKS + 1));
        state.participant.decision_ticks = overdue.collect();
    }
    if term.is_some() && !state.mutants.has("forgets_logged_locks") {
        state
            .store
            .journal()
            .prepared()
            .for_each(|set| state.locks.inherit(set.id, set.footprint.clone(), set.at));
    }
    term.is_some()
}

/// A read of the keys of all prepared transactions. Only those may be acknowledged and not applied.
fn prepared_keys(journal: &Journal) -> Footprint {
    Footprint {
        keys: journal.prepared().flat_map(|set| &set.footprint.keys).copied().collect(),
        is_whole: journal.prepared().any(|set| set.footprint.is_whole),
        writes: false,
    }
}

/// Whether a request may be the work of a node, which is not repeated as readily as a client's command.
fn may_be_of_node(command: &Command) -> bool {
    command.is_walk() || command.configures_feeds()
}

/// Ends the locks whose transactions have ended in the log.
fn release_ended(replica: &mut SlotShard) {
    let state = &mut replica.state;
    let has_ended = |&(id, lock): &(_, &Lock)| {
        matches!(lock.stage, Stage::Logged(last) if last <= state.applied_write)
            && state.store.journal().write_set(id).is_none()
    };
    let ended: Vec<_> = state.locks.holders().filter(has_ended).map(|(id, _)| id).collect();
    ended.into_iter().for_each(|id| state.locks.release(id));
}

impl SlotState {
    /// The reply to [`CrossShard::ScriptAge`](quorate_redis::cross_shard::CrossShard::ScriptAge).
    fn script_age(&self, keys: &Footprint, now: UnixMillis) -> Reply {
        let keys = self.locks.with_undeclared(keys);
        let is_script = |(id, lock): &(TransactionId, &Lock)| {
            lock.is_open()
                && lock.stage == Stage::Granted
                && lock.footprint().conflicts_with(&keys)
                && self.participant.workspaces.get(id).is_some_and(|it| !it.is_killed())
        };
        let since = self.locks.holders().filter(is_script).map(|(_, lock)| lock.since).min();
        since.map_or(Reply::Missing, |it| Reply::Integer(now.0.saturating_sub(it.0).cast_signed()))
    }

    /// Whether this replica has a lock, a fork, or a request that waits for one.
    pub fn has_locks(&self) -> bool {
        self.locks.load() + self.participant.workspaces.len() + self.participant.polls.len() > 0
    }
}

impl Slots {
    /// The transactions in the shards that are led from here which need [recovery](Orphan). The process asks regularly.
    pub fn orphans(&self) -> Vec<Orphan> {
        let mut orphans = Vec::new();
        for (_, SlotShard { state, .. }) in self.shards.busy() {
            let (shard, journal) = (state.store.first_slot(), state.store.journal());
            for set in journal.prepared().filter(|set| {
                state.locks.get(set.id).is_some_and(|it| it.idle_ticks >= LEASE_TICKS)
            }) {
                orphans.push(Orphan {
                    id: set.id,
                    decider: set.decider,
                    participants: vec![shard],
                    is_decided: false,
                });
            }
            for (id, peers) in journal
                .decisions()
                .filter(|(id, _)| state.participant.decision_ticks.get(id) > Some(&DECISION_TICKS))
            {
                orphans.push(Orphan {
                    id,
                    decider: shard,
                    participants: [&[shard], peers].concat(),
                    is_decided: true,
                });
            }
        }
        orphans
    }

    /// The connection with a peer has broken, so the leases of its locks and waiters end at the next tick.
    pub fn expire_locks_of(&mut self, peer: NodeId) {
        for group in self.shards.busy().map(|(group, _)| group).collect::<Vec<_>>() {
            let Some(SlotShard { state, .. }) = self.shards.get_mut(group) else { continue };
            state.blocking.waiters.expire_those_of(peer);
            for (id, _) in
                state.participant.workspaces.iter().filter(|(_, it)| it.coordinator == Some(peer))
            {
                state
                    .locks
                    .get_mut(*id)
                    .into_iter()
                    .for_each(|lock| lock.idle_ticks = lock.idle_ticks.max(LEASE_TICKS));
            }
        }
    }

    /// Gives an ordinary request back, unless it must wait for a lock.
    pub(crate) fn pass_locks(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        command: Command,
        cx: &mut Context<'_>,
    ) -> Option<Command> {
        let Some(replica) = self.shards.get_mut(group) else { return Some(command) };
        let is_known = knows_locks(replica);
        let locks = &mut replica.state.locks;
        if (is_known && locks.load() == 0) || waits::waiter(&command).is_some() {
            return Some(command);
        }
        let footprint = if is_known && command.is_walk() {
            prepared_keys(replica.state.store.journal())
        } else {
            Footprint::of(&command)
        };
        let ignores_locks = self.config.mutants().has(if footprint.writes {
            "writes_past_locks"
        } else {
            "reads_past_locks"
        });
        if footprint.is_empty() || (is_known && !locks.exclude(&footprint)) || ignores_locks {
            locks.note_use(&footprint);
            locks.note_passed(&command);
            return Some(command);
        }
        self.park_at_lock(group, origin, command, footprint, cx);
        None
    }

    /// Has an ordinary request wait until some keys are free, or refuses it if they will not be soon.
    pub(crate) fn park_at_lock(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        command: Command,
        keys: Footprint,
        cx: &mut Context<'_>,
    ) {
        let Some(locks) = self.shards.get(group).map(|it| &it.state.locks) else { return };
        if locks.is_stuck(&keys) || locks.load() >= self.config.raft.requests_max {
            return self.shards.answer(group, origin, Err(Failure::Unavailable), cx);
        }
        let id = self.shards.accept(group, origin);
        if let Some(replica) = self.shards.get_mut(group) {
            replica.state.locks.park(id, command, keys);
        }
        self.shards.wake(group);
    }

    /// Whether an entry may be proposed that no transaction must span. If not, the caller asks again at the next tick.
    pub(crate) fn quiesce(&mut self, group: GroupId) -> bool {
        self.config.mutants().has("splits_under_locks")
            || self
                .shards
                .get_mut(group)
                .is_some_and(|replica| knows_locks(replica) && replica.state.locks.quiesce())
    }

    /// Lets all that waits for a lock, a job or an entry go on as far as it can.
    pub(crate) fn advance_transactions(&mut self, group: GroupId, cx: &mut Context<'_>) {
        let Some(replica) = self.shards.get_mut(group) else { return };
        if !knows_locks(replica) {
            if !replica.raft.is_leader() {
                let (_, state, answers) = replica.parts();
                answers.extend(
                    state.locks.parked.drain(..).map(|it| (it.id, Err(Failure::Unavailable))),
                );
            }
            return;
        }
        if replica.state.locks.load() == 0 && replica.state.locks.ended.is_empty() {
            return;
        }
        release_ended(replica);
        // Transactions that wait here keep their locks in other shards, whose splits would each wait for one more tick.
        if replica.state.locks.has_quiesced() && !self.parents.contains(&group) {
            self.propose_split(group, cx);
        }
        let Some(replica) = self.shards.get_mut(group) else { return };
        // A client may have left during a long lock, and sent its command again. Only its node knows that.
        let was_long = std::mem::take(&mut replica.state.locks.has_ended_long_lock)
            && !replica.state.mutants.has("runs_a_request_after_a_long_lock");
        let (_, state, answers) = replica.parts();
        let free = state.locks.schedule(|parked| {
            let goes_back = was_long && !may_be_of_node(&parked.command);
            answers.extend(goes_back.then_some((parked.id, IN_PROGRESS)));
            goes_back
        });
        for Parked { id, command, footprint, .. } in free {
            let Some(origin) = self.shards.reopen(id) else { continue };
            self.shards
                .get_mut(group)
                .into_iter()
                .for_each(|replica| replica.state.locks.note_use(&footprint));
            match self
                .shards
                .can_serve(group, if footprint.writes { Access::Write } else { Access::Read })
            {
                true => self.execute(group, origin, command, cx),
                false => self.shards.answer(group, origin, Err(Failure::Unavailable), cx),
            }
        }
        self.begin_round(group, cx);
        let Some(SlotShard { state, .. }) = self.shards.get_mut(group) else { return };
        // A lock lets the scripts before it have one round. Those that are left must respect it.
        if state.scripts.take_turn() {
            state.locks.drain(state.scripts.last_write, self.now);
        }
        let mut due = std::mem::take(&mut state.locks.ended);
        if !due.is_empty() {
            state.blocking.note_release();
        }
        for id in due.iter().filter(|id| state.locks.get(**id).is_none()) {
            state.participant.workspaces.remove(id);
        }
        due.extend(state.locks.holders().map(|(id, _)| id));
        for (transaction, poll) in
            due.iter().filter_map(|id| state.participant.polls.remove_entry(id)).collect::<Vec<_>>()
        {
            self.continue_step(group, transaction, poll, cx);
        }
    }

    /// Ends leases, and answers requests that were held for long. Returns whether the next tick has more to do.
    pub(crate) fn tick_transactions(&mut self, group: GroupId, cx: &mut Context<'_>) -> bool {
        self.ask_for_verdicts(group, cx);
        let Some(replica) = self.shards.get_mut(group).filter(|it| it.raft.is_leader()) else {
            return false;
        };
        let is_known = knows_locks(replica);
        let (_, state, answers) = replica.parts();
        let (locks, participant) = (&mut state.locks, &mut state.participant);
        locks.tick(self.now);
        if locks.load() == 0 && locks.ended.is_empty() && state.store.journal().is_empty() {
            participant.decision_ticks.clear();
            return false;
        }
        let is_over = |_, lock: &Lock| {
            !lock.is_logged()
                && (lock.idle_ticks > LEASE_TICKS
                    || (lock.stage == Stage::Queued && locks.is_stuck(lock.footprint())))
        };
        locks.ids(is_over).into_iter().for_each(|id| locks.release(id));
        participant.polls.values_mut().for_each(|poll| poll.ticks += 1);
        answers.extend(
            participant
                .polls
                .extract_if(.., |_, poll| poll.ticks > POLL_TICKS)
                .map(|(_, poll)| (poll.id, IN_PROGRESS)),
        );
        for parked in std::mem::take(&mut locks.parked) {
            let is_late = parked.ticks.is_multiple_of(match &parked.command {
                command if is_known && question(command, 0).is_some() => PARKED_ATTEMPT_TICKS,
                command if may_be_of_node(command) => PARKED_LONG_TICKS,
                _ => PARKED_TICKS,
            });
            match (is_late, is_known) {
                _ if locks.is_stuck(&parked.footprint) => {
                    answers.push((parked.id, Err(Failure::Unavailable)))
                }
                (true, true) => {
                    answers.push((parked.id, IN_PROGRESS));
                    if parked.returns_whole() {
                        locks.keep_place(parked);
                    }
                }
                (true, false) => answers.push((parked.id, Err(Failure::Unavailable))),
                (false, _) => locks.parked.push(parked),
            }
        }
        let age = |(id, _)| {
            (id, participant.decision_ticks.get(&id).map_or(1, |ticks| ticks.saturating_add(1)))
        };
        participant.decision_ticks = state.store.journal().decisions().map(age).collect();
        self.propose_forgetting(group, cx);
        self.advance_transactions(group, cx);
        true
    }

    /// Drops finished decisions. The entry also ends the wait of locks for a proposal that Raft has given up: no earlier proposal
    /// can follow it.
    fn propose_forgetting(&mut self, group: GroupId, cx: &mut Context<'_>) {
        let Some(SlotShard { state, .. }) = self.shards.get(group).filter(|_| self.can_log(group))
        else {
            return;
        };
        let is_lost = |id| {
            Some(id) > state.applied_write && !self.is_in_flight(id) && !state.locks.is_empty()
        };
        if state.participant.to_forget.is_empty() && !state.scripts.last_write.is_some_and(is_lost)
        {
            return;
        }
        let ids = self
            .shards
            .get_mut(group)
            .map(|it| std::mem::take(&mut it.state.participant.to_forget));
        let id = self.shards.accept(group, BACKGROUND);
        self.propose_record(group, id, &Record::Forget(ids.unwrap_or_default()), cx);
    }

    fn can_log(&self, group: GroupId) -> bool {
        self.shards.can_serve(group, Access::Write)
            && self.shards.get(group).is_some_and(|it| it.state.transfer.is_none())
    }
}
