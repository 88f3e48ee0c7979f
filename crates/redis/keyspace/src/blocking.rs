//! Serves blocked clients before any other request sees their keys. `docs/internals/redis-blocking.md` has the protocol.
//!
//! This file holds requests and replies back, and lets them go on. `waiters.rs` has the clients and their offers, and `fences.rs`
//! says which requests must wait. All of it is in the leader's memory, and only orders requests: no data depends on it.

mod fences;
mod waiters;

use std::mem::take;

use quorate_core::{GroupId, RequestId, SortedMap, SortedSet, UnixMillis};
use quorate_multiraft::router::{Access, Origin};
use quorate_multiraft::{Context, Failure};
use quorate_redis::blocking::{Block, fed_by, question};
use quorate_redis::footprint::Footprint;
use quorate_redis::slot::Position;
use quorate_redis::{Command, Refusal, Reply, Store};

use crate::locks::Parked;
use crate::participant::knows_locks;
use crate::requests::Purpose;
use crate::{Answer, SlotShard, Slots, waits};
pub(crate) use waiters::SHARED_POLL_HELD;
use waiters::Waiters;

/// For how many ticks a request or a reply is held.
const HELD_TICKS: u32 = 15;
/// The same for an attempt. Its node then checks that the client is still there.
const ATTEMPT_TICKS: u32 = 1;
/// After how many ticks at a fence a request gets [priority](Blocking::priority), although no lock has been in its way.
const PRIORITY_TICKS: u32 = 5;

/// What a leader has for blocked clients.
#[derive(Default)]
pub(crate) struct Blocking {
    pub(crate) waiters: Waiters,
    /// The requests that wait for a fence, the oldest first.
    parked: Vec<Parked>,
    /// The unanswered writes that may feed waiters, with those keys.
    feeders: SortedMap<RequestId, Vec<Position>>,
    /// The unanswered attempts. Waiters may feed each other, so these replies are never withheld.
    attempts: SortedSet<RequestId>,
    withheld: Vec<Withheld>,
    /// The locks that were refused for the sake of waiters, with their ages in ticks. Their keys get no new fence.
    refused: Vec<(Footprint, u32)>,
    /// The parked request whose keys get neither a new fence nor a new lock. If a request on several keys waited for fences and
    /// for locks in turn, each kind could come back while it waits for the other.
    priority: Option<(RequestId, Footprint)>,
}

/// A reply that waits while its keys are [unsettled](Waiters::is_unsettled).
struct Withheld {
    id: RequestId,
    answer: Answer,
    keys: Vec<Position>,
    ticks: u32,
}

impl Blocking {
    pub(crate) fn is_idle(&self) -> bool {
        self.waiters.is_empty()
            && !self.waiters.has_changed
            && !self.waiters.has_shared_polls()
            && self.waiters.replies.is_empty()
            && self.parked.is_empty()
            && self.withheld.is_empty()
    }

    /// Whether a request may go on now. A batch may become shorter.
    pub(crate) fn admits(&self, request: &mut Command) -> bool {
        if self.waiters.is_empty() || waits::waiter(request).is_some() || request.configures_feeds()
        {
            return true;
        }
        self.waiters.shorten(request);
        self.is_open_to(request, &Footprint::of(request))
    }

    /// A request on several busy keys would starve, so after a tick no new fence is raised before it.
    fn is_open_to(&self, request: &Command, footprint: &Footprint) -> bool {
        if request.is_walk() {
            return self.waiters.awaited_by_walk(footprint).is_empty();
        }
        let oldest = self.parked.iter().find(|it| !it.command.is_walk()).filter(|it| it.ticks > 1);
        let promised =
            self.refused.iter().map(|(keys, _)| keys).chain(oldest.map(|it| &it.footprint));
        let mut promised = promised.chain(self.priority.iter().map(|(_, keys)| keys));
        // While earlier clients wait, a further attempt loses nothing by waiting too.
        let is_urgent = |it: &Parked| {
            it.footprint.conflicts_with(footprint)
                && !(it.footprint.writes && question(&it.command, 0).is_some())
        };
        let may_pass = || self.waiters.only_appends(request) && !self.parked.iter().any(is_urgent);
        (!self.waiters.excludes(request, footprint) || may_pass())
            && !(promised.any(|keys| keys.conflicts_with(footprint)) && self.feeds(request))
    }

    /// Whether a lock must be refused, and not merely wait: its transaction may hold what waiters or granted locks need.
    pub(crate) fn refuses(&self, lock: &Footprint) -> bool {
        self.waiters.may_need_locks(lock)
            || self.priority.as_ref().is_some_and(|(_, keys)| keys.conflicts_with(lock))
    }

    /// A lock has ended, for which the request with priority may be waiting.
    pub(crate) fn note_release(&mut self) {
        self.waiters.has_changed |= self.priority.is_some();
    }

    /// Keeps new fences off the keys of a lock, until its retry is granted or a whole tick has passed.
    pub(crate) fn note_refusal(&mut self, lock: &Footprint) {
        self.refused.retain(|(keys, _)| keys != lock);
        self.refused.push((lock.clone(), 0));
    }

    pub(crate) fn note_grant(&mut self, lock: &Footprint) {
        let retried = self.refused.extract_if(.., |(keys, _)| lock.covers(keys)).count();
        self.waiters.has_changed |= retried > 0;
    }

    fn feeds(&self, request: &Command) -> bool {
        !self.waiters.fed_keys(request.commands()).is_empty()
    }

    /// The replies that wait for an attempt also wait for the waiters that it feeds.
    fn follow_move(&mut self, attempt: &Command) {
        let fed = self.waiters.demands(&fed_by(attempt));
        for (destination, _) in fed {
            let used = Footprint::of(attempt).keys;
            let waiting =
                self.withheld.iter_mut().filter(|it| it.keys.iter().any(|key| used.contains(key)));
            waiting.for_each(|reply| reply.keys.push(destination));
        }
    }

    /// Raises the fences for a write that is being proposed.
    pub(crate) fn note_proposal(&mut self, id: RequestId, request: &Command) {
        let keys = self.waiters.fed_keys(request.commands());
        if !keys.is_empty() {
            self.waiters.begin_feed(id, &keys, self.waiters.only_adds(request));
            self.feeders.insert(id, keys);
        }
    }

    /// The same for a round of scripts, whose last call has fed some keys.
    pub(crate) fn note_round(&mut self, id: RequestId, call: RequestId, keys: &[Position]) {
        if !keys.is_empty() {
            self.waiters.begin_feed(id, keys, false);
            self.feeders.extend([(id, keys.to_vec()), (call, keys.to_vec())]);
        }
    }

    /// The round of a call had no effect.
    pub(crate) fn forget_call(&mut self, call: RequestId) {
        self.feeders.remove(&call);
    }
}

impl Slots {
    pub(crate) fn serve_blocked(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        request: Block,
        cx: &mut Context<'_>,
    ) {
        let id = self.shards.accept(group, origin);
        let (node, now) = (self.sender_of(id), self.now);
        let Some((_, state, answers)) = self.shards.get_mut(group).map(SlotShard::parts) else {
            return;
        };
        let Blocking { waiters, withheld, .. } = &mut state.blocking;
        let (mut joined, is_proxy) = (None, matches!(request, Block::Proxy(_)));
        match request {
            Block::Poll(_) | Block::Proxy(_) if !self.has_time => {
                answers.push((id, Err(Failure::Unavailable)))
            }
            // The waiter takes this shard for two, and a waiter has only one place in a shard.
            Block::Poll(poll) | Block::Proxy(poll)
                if state.store.last_merge() > 0 && poll.slots.first > state.store.first_slot() =>
            {
                answers.push((id, Ok(Reply::Moved(state.store.first_slot()))))
            }
            Block::SharedPoll(ids) => waiters.share_poll(id, ids),
            Block::Poll(poll) | Block::Proxy(poll) => {
                joined = waiters.join(&poll, is_proxy, node, now).then_some(poll.id);
                match state.mutants.has("waits_only_for_later_writes")
                    || state.mutants.has("sleeps_through_a_due_time")
                {
                    true => waiters.poll(poll.id, id, &|_| Some(Reply::Missing)),
                    false => waiters.poll(poll.id, id, &reader(&state.store, now)),
                }
            }
            Block::Take { id: waiter, attempt }
                if waiters.has_offer(waiter) && question(&attempt, 0).is_some() =>
            {
                waiters.hold_attempt(waiter, id, attempt)
            }
            Block::Take { id: waiter, attempt } => {
                waiters.leave(waiter);
                self.shards.reopen(id);
                self.serve(group, origin, attempt, cx);
            }
            Block::Leave(waiter) => {
                waiters.leave(waiter);
                answers.push((id, Ok(Reply::Done)));
            }
            Block::Settle(footprint) => {
                let keys = footprint.keys.into_iter().collect();
                withheld.push(Withheld { id, answer: Ok(Reply::Done), keys, ticks: 0 });
            }
        }
        self.advance_waiters(group, cx);
        // A first poll is not held: its reply says that the client is blocked.
        if let (Some(waiter), Some(replica)) = (joined, self.shards.get_mut(group)) {
            replica.state.blocking.waiters.release(waiter);
            pass_replies(replica);
        }
        self.shards.wake(group);
        self.take_answers(group, cx);
    }

    /// Has a request wait that is not [admitted](Blocking::admits).
    pub(crate) fn park_at_fence(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        command: Command,
    ) {
        let id = self.shards.accept(group, origin);
        let Some(replica) = self.shards.get_mut(group) else { return };
        let mut footprint = Footprint::of(&command);
        if command.is_walk() {
            footprint = replica.state.blocking.waiters.awaited_by_walk(&footprint);
        }
        replica.state.blocking.parked.push(Parked { id, command, footprint, ticks: 0 });
    }

    /// Executes attempts, makes offers, and lets all go on that has waited for a fence.
    pub(crate) fn advance_waiters(&mut self, group: GroupId, cx: &mut Context<'_>) {
        let Some(replica) = self.shards.get_mut(group).filter(|it| !it.state.blocking.is_idle())
        else {
            return;
        };
        if !replica.raft.is_leader() {
            replica.state.blocking.waiters.remove_all();
        } else if !knows_locks(replica) {
            return pass_replies(replica);
        }
        let state = &mut replica.state;
        for (waiter, id, attempt) in
            state.blocking.waiters.due_attempts(|keys| state.locks.has_granted(keys))
        {
            let is_read = attempt.is_read();
            self.shards
                .get_mut(group)
                .into_iter()
                .for_each(|it| it.state.blocking.follow_move(&attempt));
            let id = self.overtake_locks(group, id, attempt, cx);
            let Some(replica) = self.shards.get_mut(group) else { return };
            replica.state.blocking.waiters.note_attempt(waiter, id, is_read);
            replica.state.blocking.attempts.extend(id);
        }
        let Some(replica) = self.shards.get_mut(group) else { return };
        let state = &mut replica.state;
        let Blocking { waiters, attempts, .. } = &mut state.blocking;
        waiters.end_attempts(state.applied_write, &|id| !attempts.contains(&id));
        waiters.make_offers(&reader(&state.store, self.now), |key| state.locks.has_granted(key));
        let has_changed = take(&mut waiters.has_changed);
        pass_replies(replica);
        if has_changed {
            self.resume_parked(group, cx);
            self.advance_transactions(group, cx);
        }
        self.take_answers(group, cx);
    }

    /// Lets the parked requests go on whose keys are open. Those that raise no new fence go first.
    fn resume_parked(&mut self, group: GroupId, cx: &mut Context<'_>) {
        for may_feed in [false, true] {
            let Some(replica) = self.shards.get_mut(group) else { return };
            for mut parked in take(&mut replica.state.blocking.parked) {
                let Some(SlotShard { state, .. }) = self.shards.get_mut(group) else { return };
                let blocking = &mut state.blocking;
                if parked.command.is_walk() {
                    // It waits for each key only once.
                    parked.footprint = blocking.waiters.awaited_by_walk(&parked.footprint);
                }
                let is_open = match &blocking.priority {
                    Some((id, keys)) if *id == parked.id => {
                        !blocking.waiters.excludes(&parked.command, keys)
                    }
                    _ => blocking.is_open_to(&parked.command, &parked.footprint),
                };
                let is_locked = is_open && state.locks.has_granted(&parked.footprint);
                if (is_locked || (!is_open && parked.ticks > PRIORITY_TICKS))
                    && may_starve(&parked)
                    && !state.mutants.has("waits_for_fences_and_locks_in_turn")
                {
                    blocking.priority.get_or_insert_with(|| (parked.id, parked.footprint.clone()));
                    blocking.parked.push(parked);
                } else if !is_open || (!may_feed && blocking.feeds(&parked.command)) {
                    blocking.parked.push(parked);
                } else if !is_locked {
                    let ended = blocking.priority.take_if(|(id, _)| *id == parked.id);
                    blocking.waiters.has_changed |= ended.is_some();
                    blocking.waiters.shorten(&mut parked.command);
                    self.overtake_locks(group, parked.id, parked.command, cx);
                } else if let Some(origin) = self.shards.reopen(parked.id) {
                    self.serve(group, origin, parked.command, cx);
                }
            }
        }
    }

    /// Executes a held request ahead of the locks that are not granted yet. Returns its new id, unless it is refused.
    fn overtake_locks(
        &mut self,
        group: GroupId,
        id: RequestId,
        command: Command,
        cx: &mut Context<'_>,
    ) -> Option<RequestId> {
        let (origin, footprint) = (self.shards.reopen(id)?, Footprint::of(&command));
        let accepted = match self
            .shards
            .can_serve(group, if footprint.writes { Access::Write } else { Access::Read })
        {
            true => self.accept(group, origin, command, cx),
            false => Err(Failure::Unavailable),
        };
        let (id, command) =
            accepted.map_err(|failure| self.shards.answer(group, origin, Err(failure), cx)).ok()?;
        let locks = &mut self.shards.get_mut(group)?.state.locks;
        if !command.is_walk() {
            locks.note_use(&footprint);
        }
        if command.has_call() {
            // Its round respects the locks.
            self.hold(group, id, &command, cx);
        } else if command.is_read() {
            self.read(group, id, command, cx);
        } else {
            locks.drain_again(&footprint, id);
            self.propose_command(group, id, &command, cx);
        }
        Some(id)
    }

    /// Ends the fences of answered writes, and takes out the answers that must wait.
    pub(crate) fn withhold_answers(
        &mut self,
        group: GroupId,
        answers: &mut Vec<(RequestId, Answer)>,
    ) {
        let is_concerned = |it: &Blocking| !it.feeders.is_empty() || !it.attempts.is_empty();
        if self.shards.get(group).is_some_and(|it| is_concerned(&it.state.blocking)) {
            answers.retain(|(id, answer)| self.withhold(group, *id, answer).is_none());
        }
    }

    fn withhold(&mut self, group: GroupId, id: RequestId, answer: &Answer) -> Option<()> {
        let blocking = &mut self.shards.get_mut(group)?.state.blocking;
        let is_attempt = blocking.attempts.remove(&id);
        let keys = blocking.feeders.remove(&id)?;
        blocking.waiters.end_feed(id, &keys);
        if is_attempt || !blocking.waiters.is_unsettled(&keys) || self.sender_of(id).is_none() {
            return None;
        }
        // Under its old id it would count as a proposal in flight, and hold up scripts.
        let id = self.shards.accept_again(id)?;
        let withheld = Withheld { id, answer: answer.clone(), keys, ticks: 0 };
        self.shards.get_mut(group).map(|replica| replica.state.blocking.withheld.push(withheld))
    }

    /// Ends leases, and answers requests that were held for long. Returns whether the next tick has more to do.
    pub(crate) fn tick_waiters(&mut self, group: GroupId, cx: &mut Context<'_>) -> bool {
        let tick = self.shards.ticks();
        let Some(replica) = self.shards.get_mut(group) else { return false };
        let applied = replica.applied();
        let (_, state, answers) = replica.parts();
        let Blocking { waiters, parked, withheld, refused, priority, .. } = &mut state.blocking;
        refused.retain_mut(|(_, ticks)| {
            *ticks += 1;
            *ticks <= 1
        });
        waiters.tick_shared_polls(tick, applied, &reader(&state.store, self.now));
        let is_busy =
            waiters.tick() || !parked.is_empty() || !withheld.is_empty() || !refused.is_empty();
        waiters.has_changed |= !parked.is_empty();
        if !state.mutants.has("sleeps_through_a_due_time") {
            waiters.look_for_due_tasks();
        }
        withheld.iter_mut().for_each(|reply| reply.ticks += 1);
        let is_late = |it: &mut Parked| {
            it.ticks += 1;
            it.ticks
                > if question(&it.command, 0).is_some() { ATTEMPT_TICKS + 1 } else { HELD_TICKS }
        };
        answers.extend(
            parked.extract_if(.., is_late).map(|it| (it.id, Ok(Reply::Refused(Refusal::Locked)))),
        );
        priority.take_if(|(id, _)| parked.iter().all(|it| it.id != *id));
        self.advance_waiters(group, cx);
        is_busy
    }
}

/// Whether a request needs several keys at one moment. A batch of commands on single keys is left to the lock table, which soon
/// has it divided: it may have the commands of other clients.
fn may_starve(Parked { command, footprint, .. }: &Parked) -> bool {
    let has_several = |part: &Command| Footprint::of(part).keys.len() > 1;
    !command.is_walk() && (footprint.is_whole || command.parts().iter().any(has_several))
}

/// Adds the replies that need not wait any more to a replica's answers.
fn pass_replies(replica: &mut SlotShard) {
    let (_, state, answers) = replica.parts();
    let Blocking { waiters, withheld, .. } = &mut state.blocking;
    waiters.answer_shared_polls();
    answers.extend(waiters.replies.drain(..).map(|(id, reply)| (id, Ok(reply))));
    let is_due = |it: &mut Withheld| it.ticks > HELD_TICKS || !waiters.is_unsettled(&it.keys);
    answers.extend(withheld.extract_if(.., is_due).map(|it| (it.id, it.answer)));
}

/// The engine reports damage by itself.
fn reader(store: &Store, now: UnixMillis) -> impl Fn(&Command) -> Option<Reply> {
    move |question| store.read(now, question).ok()
}
