//! Answers the requests of coordinators and of recovery. Each may be repeated, so what it does follows from the lock's stage.

use quorate_core::{GroupId, RequestId};
use quorate_multiraft::clock::TOLERANCE_MS;
use quorate_multiraft::router::{Origin, Replies};
use quorate_multiraft::{Context, Failure};
use quorate_redis::command::VALUE_BYTES_MAX;
use quorate_redis::cross_shard::{
    AfterRun, CrossShard, Grant, Granted, Record, Step, TransactionId, WriteSet,
};
use quorate_redis::store::Fork;
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange, StoreLevel};

use super::runs::Workspace;
use super::{HeldStep, IN_PROGRESS, LOCK_LOST, knows_locks};
use crate::levels::store_level;
use crate::locks::{LARGE_RUN_TICKS, Lock, Stage};
use crate::requests::Purpose;
use crate::{Answer, SlotShard, SlotState, Slots, machine};

/// What a request needs next.
pub(super) enum Next {
    Wait,
    Answer(Answer),
    /// An entry. If it is applied, this answer replaces the store's reply.
    Log(Record, Option<Answer>),
    /// A read index in the present term, and then this reply.
    Confirm(Reply),
}

impl SlotState {
    /// The slot to answer as moved, unless this shard takes a step for the shard that begins with a slot.
    fn refuses_step(&self, shard: Slot, step: &Step) -> Option<Slot> {
        let first = self.store.first_slot();
        if shard == first {
            return None;
        }
        // During a split, the new shard may have decided a transaction before this store has given up its slots.
        let has_merged_it = self.store.last_merge() > 0
            && self.store.slots().iter().any(|own| own.contains(shard))
            && self.split <= self.applied_write;
        match step {
            _ if !has_merged_it => Some(shard),
            // That shard had no writes and no decisions when it merged, and neither has this one under its name.
            Step::Commit | Step::Abort { .. } | Step::Forget { .. } | Step::IsDecided => None,
            // The router would repeat a request for its own slot, but the coordinator must get the new shards.
            _ => Some(first),
        }
    }
}

impl Slots {
    pub(crate) fn serve_cross_shard(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        command: CrossShard,
        cx: &mut Context<'_>,
    ) {
        let is_ready = self.has_time && self.shards.get_mut(group).is_some_and(knows_locks);
        let (transaction, step) = match command {
            _ if !is_ready => {
                return self.shards.answer(group, origin, Err(Failure::Unavailable), cx);
            }
            CrossShard::Step { shard, id, step } => {
                let state = self.shards.get(group).map(|it| &it.state);
                if let Some(slot) = state.map_or(Some(shard), |it| it.refuses_step(shard, &step)) {
                    return self.shards.answer(group, origin, Ok(Reply::Moved(slot)), cx);
                }
                (id, step)
            }
            CrossShard::Kill => {
                let workspaces = self
                    .shards
                    .get_mut(group)
                    .into_iter()
                    .flat_map(|it| it.state.participant.workspaces.values_mut());
                let killed = workspaces.map(|workspace| i64::from(workspace.kill())).sum();
                return self.shards.answer(group, origin, Ok(Reply::Integer(killed)), cx);
            }
            CrossShard::ScriptAge { keys } => {
                let age = self.shards.get(group).map(|it| it.state.script_age(&keys, self.now));
                return self.shards.answer(group, origin, age.ok_or(Failure::Unavailable), cx);
            }
            CrossShard::Install(_) | CrossShard::RemoveRanks { .. } => {
                return self.shards.answer(
                    group,
                    origin,
                    Ok(Reply::Refused(Refusal::Unsupported)),
                    cx,
                );
            }
        };
        if let Err(failure) = self.note_step(group, origin, transaction, &step, cx) {
            return self.shards.answer(group, origin, Err(failure), cx);
        }
        let id = self.shards.accept(group, origin);
        self.continue_step(group, transaction, HeldStep { id, step, ticks: 0 }, cx);
        self.advance_transactions(group, cx);
        self.shards.wake(group);
        self.take_answers(group, cx);
    }

    /// Renews the lease of a lock, or requests a new one.
    fn note_step(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        transaction: TransactionId,
        step: &Step,
        cx: &mut Context<'_>,
    ) -> Result<(), Failure> {
        let can_log = self.can_log(group);
        let state = &mut self.shards.get_mut(group).ok_or(Failure::Unavailable)?.state;
        if let Some(lock) = state.locks.get_mut(transaction) {
            lock.renew();
            // Renewals wait in the coordinator's event loop while that loop stores a large value.
            if let Step::Run(run) = step
                && run.commands.iter().map(Command::bytes).sum::<usize>() > VALUE_BYTES_MAX
            {
                lock.extra_ticks = LARGE_RUN_TICKS;
            }
        } else if let Step::Lock { footprint, waits, is_open, .. } = step {
            if !can_log
                || state.locks.is_stuck(footprint)
                || state.locks.load() >= self.config.raft.requests_max
            {
                return Err(Failure::Unavailable);
            }
            state.locks.request(transaction, Lock::new(footprint.clone(), *waits, *is_open));
            let coordinator =
                if let Origin::Router(sender) = origin { Some(sender.node) } else { None };
            state.participant.workspaces.insert(transaction, Workspace::of(coordinator));
            // The transaction may be this shard's first request at the cluster's level, and may have commands of that level.
            self.raise_store(group, store_level(cx.host).max(StoreLevel::CrossShard), false, cx);
        }
        Ok(())
    }

    pub(super) fn continue_step(
        &mut self,
        group: GroupId,
        transaction: TransactionId,
        poll: HeldStep,
        cx: &mut Context<'_>,
    ) {
        let next = match self
            .next(group, transaction, &poll.step, cx)
            .unwrap_or(Next::Answer(LOCK_LOST))
        {
            Next::Log(..) if !self.can_log(group) => Next::Answer(Err(Failure::Unavailable)),
            next => next,
        };
        if let (Step::Lock { is_open: true, .. }, Next::Answer(Ok(_))) = (&poll.step, &next) {
            self.update_followers(group, transaction, cx);
        }
        // Raft takes requests only in the order of their ids.
        let id = if let Next::Log(..) | Next::Confirm(_) = next {
            self.shards.accept_again(poll.id)
        } else {
            Some(poll.id)
        };
        let (Some(id), Some((_, state, answers))) =
            (id, self.shards.get_mut(group).map(SlotShard::parts))
        else {
            return;
        };
        match next {
            Next::Wait => answers.extend(
                state
                    .participant
                    .polls
                    .insert(transaction, poll)
                    .map(|older| (older.id, IN_PROGRESS)),
            ),
            Next::Answer(answer) => answers.push((id, answer)),
            Next::Log(record, answer) => {
                state.replacements.extend(answer.map(|answer| (id, Some(answer))));
                match state.locks.get_mut(transaction) {
                    Some(lock @ Lock { stage: Stage::Granted | Stage::Logged(_), .. }) => {
                        lock.stage = Stage::Logged(Some(id));
                        let workspace = state.participant.workspaces.get_mut(&transaction);
                        workspace.and_then(|it| it.fork.as_mut()).into_iter().for_each(Fork::close);
                    }
                    _ => state.locks.release(transaction),
                }
                self.propose_record(group, id, &record, cx);
            }
            Next::Confirm(reply) if state.mutants.has("reads_without_confirming") => {
                answers.push((id, Ok(reply)))
            }
            Next::Confirm(reply) => {
                state.replacements.insert(id, Some(Ok(reply)));
                self.read(group, id, Command::Exists { keys: Vec::new() }, cx);
            }
        }
    }

    pub(super) fn propose_record(
        &mut self,
        group: GroupId,
        id: RequestId,
        record: &Record,
        cx: &mut Context<'_>,
    ) {
        let at = match record {
            Record::Prepare(set) | Record::Decide { last: set, .. } => self.now.max(set.at),
            _ => self.now,
        };
        self.propose(group, id, machine::record_entry(at, record), Replies::Applied, cx);
    }

    /// None if the request needs a lock that is lost.
    fn next(
        &mut self,
        group: GroupId,
        id: TransactionId,
        step: &Step,
        cx: &mut Context<'_>,
    ) -> Option<Next> {
        let replica = self.shards.get_mut(group)?;
        let state = &mut replica.state;
        let done = Next::Answer(Ok(Reply::Done));
        Some(match step {
            Step::Lock { slots, has_offer, .. } => self.grant(group, id, *slots, *has_offer)?,
            Step::Run(run) => {
                check_grant(replica, id, run.grant)?;
                let evaluated = self.evaluate_run(group, id, run, cx)?;
                after_run(self.shards.get_mut(group)?, id, run.then, evaluated)?
            }
            Step::Page { grant, number, offset } => {
                check_grant(replica, id, *grant)?;
                Next::Answer(Ok(replica
                    .state
                    .participant
                    .workspaces
                    .get(&id)?
                    .page(*number, *offset)?))
            }
            Step::Decide { grant, peers } => {
                check_grant(replica, id, *grant)
                    .filter(|()| !replica.state.store.journal().is_decided(id))?;
                log_writes(replica, id, replica.state.store.first_slot(), |last| {
                    Next::Log(Record::Decide { last, peers: peers.clone() }, None)
                })?
            }
            Step::Commit => Next::Log(Record::Commit(id), None),
            Step::Abort { at } => Next::Log(Record::Abort { id, at: *at }, None),
            Step::Release if state.locks.get(id)?.is_logged() => {
                Next::Log(Record::Abort { id, at: self.now }, None)
            }
            Step::Release => {
                state.locks.release(id);
                done
            }
            Step::Renew => done,
            Step::IsDecided => {
                Next::Answer(Ok(Reply::Integer(state.store.journal().is_decided(id).into())))
            }
            Step::Running => {
                Next::Answer(Ok(state.participant.workspaces.get_mut(&id)?.note_running()))
            }
            Step::Forget { is_acknowledged } => {
                state
                    .participant
                    .to_forget
                    .extend(state.store.journal().is_decided(id).then_some((id, *is_acknowledged)));
                done
            }
        })
    }

    /// Grants a lock once all earlier writes are applied and their waiters served, and forks the store for it.
    fn grant(
        &mut self,
        group: GroupId,
        id: TransactionId,
        slots: SlotRange,
        has_offer: bool,
    ) -> Option<Next> {
        let SlotShard { state, raft, .. } = self.shards.get_mut(group)?;
        let lock = state.locks.get_mut(id)?;
        let waiters = &state.blocking.waiters;
        match lock.stage {
            Stage::Draining(_) if !has_offer && state.blocking.refuses(lock.footprint()) => {
                state.blocking.note_refusal(lock.footprint());
                state.locks.release(id);
                return None;
            }
            Stage::Draining(_) if !has_offer && waiters.is_fenced(lock.footprint()) => {
                return Some(Next::Wait);
            }
            Stage::Draining(last)
                if last <= state.applied_write
                    || state.mutants.has("grants_before_earlier_writes") =>
            {
                let last = if lock.footprint().is_whole {
                    Some(slots.last)
                } else {
                    lock.footprint().keys.last().map(|it| it.slot())
                };
                if state.store.frozen_for().is_some() {
                    state.locks.release(id);
                    return None;
                }
                let moved =
                    last.filter(|last| !state.store.slots().iter().any(|own| own.contains(*last)));
                if moved.is_some() || state.store.rules() < StoreLevel::CrossShard {
                    state.locks.release(id);
                    return moved.map(|slot| Next::Answer(Ok(Reply::Moved(slot))));
                }
                let keys = Some(lock.footprint()).filter(|_| !lock.is_open());
                let (at, is_whole) = (self.now.max(lock.since), lock.footprint().is_whole);
                let Ok(mut fork) =
                    state.participant.verdicts.fork(&mut state.store, at, is_whole, keys)
                else {
                    state.locks.release(id);
                    return None;
                };
                let evaluator = self.options.evaluator.filter(|_| lock.is_open());
                if let Some(memory) = evaluator.and_then(|it| it.memory()) {
                    fork.use_memory(memory);
                }
                state.participant.workspaces.get_mut(&id)?.fork = Some(fork);
                lock.stage = Stage::Granted;
                if !has_offer {
                    state.blocking.note_grant(lock.footprint());
                }
            }
            Stage::Queued | Stage::Reserved | Stage::Draining(_) => return Some(Next::Wait),
            Stage::Granted => {}
            Stage::Logged(_) => return None,
        }
        // An earlier leader's clock may have been a little ahead. A time far in the future must not spread to other shards.
        let now = if state.store.now() <= self.now.after(TOLERANCE_MS) {
            self.now.max(state.store.now())
        } else {
            self.now
        };
        let grant = Grant { term: raft.term().0, number: lock.number };
        let awaited = state.blocking.waiters.demands(lock.footprint());
        Some(Next::Answer(Ok(Granted {
            grant,
            now,
            has_listeners: state.store.feed().has_listeners(),
            shares: state.blocking.waiters.shares(&awaited),
            awaited,
        }
        .to_reply())))
    }
}

/// None unless the lock has been held since this grant.
fn check_grant(replica: &SlotShard, id: TransactionId, grant: Grant) -> Option<()> {
    (grant == Grant { term: replica.raft.term().0, number: replica.state.locks.get(id)?.number })
        .then_some(())
}

fn after_run(
    replica: &mut SlotShard,
    id: TransactionId,
    then: AfterRun,
    evaluated: Next,
) -> Option<Next> {
    let Next::Answer(Ok(reply @ Reply::List(_))) = evaluated else { return Some(evaluated) };
    match then {
        AfterRun::Stay => Some(Next::Answer(Ok(reply))),
        AfterRun::Release => {
            replica.state.locks.release(id);
            Some(Next::Confirm(reply))
        }
        AfterRun::Prepare { decider } => log_writes(replica, id, decider, |last| {
            Next::Log(Record::Prepare(last), Some(Ok(reply)))
        }),
    }
}

/// Logs the next writes of a transaction, one entry at a time. `with_last` makes the entry for the last of them.
fn log_writes(
    replica: &SlotShard,
    id: TransactionId,
    decider: Slot,
    with_last: impl FnOnce(WriteSet) -> Next,
) -> Option<Next> {
    let state = &replica.state;
    let (lock, workspace) = (state.locks.get(id)?, state.participant.workspaces.get(&id)?);
    let fork = workspace.fork.as_ref()?;
    let logged = match lock.stage {
        Stage::Logged(last) if last > state.applied_write => return Some(Next::Wait),
        // Without writes in the journal, the transaction was aborted.
        Stage::Logged(_) => state.store.journal().write_set(id)?.writes.len(),
        _ if replica.is_full() && fork.grows_data() => {
            return Some(Next::Answer(Err(Failure::NoSpace)));
        }
        _ => 0,
    };
    let mut set = WriteSet { id, decider, author: workspace.author, ..fork.write_set(logged) };
    if logged == 0 {
        set.footprint = lock.footprint().clone();
    }
    Some(match logged + set.writes.len() < fork.writes() {
        true => Next::Log(Record::Prepare(set), None),
        false => with_last(set),
    })
}
