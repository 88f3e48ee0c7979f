//! The blocked clients that a leader knows, in their order for each key, and the offers that they have.

mod shared_polls;

use std::collections::VecDeque;
use std::mem::take;

use bytes::Bytes;
use quorate_core::{NodeId, RequestId, SortedMap, SortedSet, UnixMillis};
use quorate_redis::blocking::{
    Demand, Offer, Poll, Status, WaiterId, elements_max, event_stream, questions, ticket_after,
};
use quorate_redis::footprint::Footprint;
use quorate_redis::slot::Position;
use quorate_redis::{Command, Refusal, Reply, wire};

use super::ATTEMPT_TICKS;
pub(crate) use shared_polls::SHARED_POLL_HELD;
use shared_polls::SharedPolls;

/// For how many ticks a poll is held. That is less than the time after which its sender takes it for late.
const POLL_TICKS: u32 = 2;
/// After how many ticks without a request a waiter is dropped, with its offer.
const LEASE_TICKS: u32 = 10;
/// For how many ticks a key's waiters wait for an attempt that needs a locked key.
const LOCKED_TICKS: u32 = 4;

/// Answers a [question](quorate_redis::blocking::question) from the store. None if the store cannot be read now.
pub(crate) type Ask<'a> = &'a dyn Fn(&Command) -> Option<Reply>;

#[derive(Default)]
pub(crate) struct Waiters {
    by_id: SortedMap<WaiterId, Waiter>,
    pub(super) queues: SortedMap<Position, Queue>,
    /// The keys whose waiters are being served, in the order in which they were fed.
    ready: Vec<Position>,
    /// The waiters that have left lately, with their ages in ticks. A late poll must not bring one back.
    departed: SortedMap<WaiterId, u32>,
    last_ticket: u64,
    shared: SharedPolls,
    /// How many waiters claim tasks.
    pub(super) claimers: usize,
    /// Replies to be sent.
    pub(super) replies: Vec<(RequestId, Reply)>,
    /// Whether a request that waits for a fence may be able to go on.
    pub(super) has_changed: bool,
}

struct Waiter {
    ticket: u64,
    node: Option<NodeId>,
    demand: Demand,
    /// The place of its first key that is in another shard.
    first_elsewhere: Option<usize>,
    elements_max: u64,
    /// Its keys in this shard: the queue, the line, and the key's place in its attempt.
    keys: Vec<(Position, Bytes, usize)>,
    idle_ticks: u32,
    offer: Option<Offer>,
    request: Option<Request>,
    shared_poll: Option<RequestId>,
    /// See [`Block::Proxy`](quorate_redis::blocking::Block::Proxy).
    is_proxy: bool,
}

enum Request {
    Poll(RequestId),
    /// Its attempt waits for those of earlier waiters, or for a lock.
    Take(RequestId, Command),
    /// Its attempt is proposed, or is being read.
    Taking {
        id: RequestId,
        is_read: bool,
    },
}

/// The waiters of a key's name, in all databases.
#[derive(Default)]
pub(super) struct Queue {
    /// By their encoded question.
    lines: SortedMap<Bytes, Line>,
    /// How many waiters have each demand.
    demands: SortedMap<Demand, usize>,
    /// The waiters whose offers are unused, in order, and those whose attempts are in flight.
    offered: VecDeque<WaiterId>,
    taking: Vec<WaiterId>,
    /// For how many ticks the key has been [ready](Waiters::ready).
    pub(super) ready_ticks: Option<u32>,
    /// Whether the writes that have made it ready only added elements. Any other may have set a deadline.
    pub(super) was_only_added_to: bool,
    /// If those writes only appended events, their streams. The subscribers of all other streams need not be asked.
    pub(super) fed_streams: Option<SortedSet<Bytes>>,
    /// For how many ticks locks have let no attempt go on.
    locked_ticks: u32,
    /// The last proposal in flight that may feed the key, and whether all such proposals only add elements.
    pub(super) feed: Option<(RequestId, bool)>,
    /// Whether the write that feeds the key may feed others too.
    pub(super) is_one_of_several: bool,
}

/// The waiters that compete for the same elements.
struct Line {
    question: Command,
    /// Each with its ticket before it, and the key's place in its attempt.
    waiters: SortedSet<(u64, WaiterId, usize)>,
}

impl Queue {
    /// Workers are promised no turn, so a queue of tasks has no fence, and all its writes share their commits.
    pub(super) fn needs_fence(&self) -> bool {
        self.demands.keys().any(|demand| !demand.has(Demand::CLAIMS))
    }

    pub(super) fn demand(&self) -> Demand {
        self.demands.keys().fold(Demand::default(), |all, demand| all.with(*demand, true))
    }
}

impl Waiter {
    /// Its demand on the key at a place of its attempt.
    fn demand_at(&self, place: usize) -> Demand {
        let is_behind = self.first_elsewhere.is_some_and(|first| first < place);
        self.demand.with(Demand::PREFERS_ELSEWHERE, is_behind && self.demand.pops())
    }

    fn status(&self) -> Reply {
        Status { ticket: self.ticket, offer: self.offer }.to_reply()
    }

    fn has_held_attempt(&self) -> bool {
        matches!(self.request, Some(Request::Take(..)))
    }

    /// Whether its attempt is a write that is applied.
    fn has_taken(&self, applied: Option<RequestId>) -> bool {
        matches!(self.request, Some(Request::Taking { id, is_read: false }) if Some(id) <= applied)
    }

    /// Ends the request that is held, and returns its reply.
    fn release(&mut self) -> Option<(RequestId, Reply)> {
        match self.request.take_if(|it| !matches!(it, Request::Taking { .. }))? {
            Request::Poll(id) => Some((id, self.status())),
            Request::Take(id, _) | Request::Taking { id, .. } => {
                Some((id, Reply::Refused(Refusal::Locked)))
            }
        }
    }
}

impl Waiters {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The connection with a peer has broken, so the leases of its waiters end at the next tick.
    pub(crate) fn expire_those_of(&mut self, peer: NodeId) {
        let of_peer = self.by_id.values_mut().filter(|waiter| waiter.node == Some(peer));
        of_peer.for_each(|waiter| waiter.idle_ticks = LEASE_TICKS);
    }

    /// Registers a waiter, unless it is known or has left. Returns whether it is new.
    pub(super) fn join(
        &mut self,
        poll: &Poll,
        is_proxy: bool,
        node: Option<NodeId>,
        now: UnixMillis,
    ) -> bool {
        if let Some(ticket) = poll.ticket.filter(|_| is_proxy) {
            self.move_back(poll.id, ticket);
        }
        if self.by_id.contains_key(&poll.id) || self.departed.contains_key(&poll.id) {
            return false;
        }
        self.last_ticket = ticket_after(self.last_ticket, now);
        let ticket = poll.ticket.unwrap_or(self.last_ticket);
        let mut demand = Demand::of(&poll.attempt);
        poll.attempt.for_each_slot(&mut |slot| {
            demand = demand.with(Demand::SPANS_SHARDS, !poll.slots.contains(slot))
        });
        let mut waiter = Waiter {
            ticket,
            node,
            demand: if is_proxy { demand.of_crowd() } else { demand },
            first_elsewhere: None,
            elements_max: if is_proxy { 0 } else { elements_max(&poll.attempt) },
            keys: Vec::new(),
            idle_ticks: 0,
            offer: None,
            request: None,
            shared_poll: None,
            is_proxy,
        };
        for (place, question) in questions(&poll.attempt).enumerate() {
            let Some(key) = Footprint::of(&question).within(poll.slots).keys.pop_first() else {
                waiter.first_elsewhere.get_or_insert(place);
                continue;
            };
            let (queue, name) =
                (self.queues.entry(key).or_default(), wire::encode_command(&question));
            let line = queue
                .lines
                .entry(name.clone())
                .or_insert(Line { question, waiters: SortedSet::new() });
            // A key that is named twice counts once.
            if line.waiters.range((ticket, poll.id, 0)..(ticket, poll.id, place)).next().is_some() {
                continue;
            }
            line.waiters.insert((ticket, poll.id, place));
            *queue.demands.entry(waiter.demand_at(place)).or_default() += 1;
            waiter.keys.push((key, name, place));
        }
        self.claimers += usize::from(demand.has(Demand::CLAIMS));
        self.by_id.insert(poll.id, waiter);
        true
    }

    /// Gives a proxy a higher ticket, which ends its offer. Its clients with lower tickets have registered.
    fn move_back(&mut self, id: WaiterId, ticket: u64) {
        let Some(proxy) = self.by_id.get_mut(&id).filter(|it| it.ticket < ticket) else { return };
        for (key, name, place) in &proxy.keys {
            let Some(queue) = self.queues.get_mut(key) else { continue };
            queue.offered.retain(|other| *other != id);
            if let Some(line) = queue.lines.get_mut(name) {
                line.waiters.remove(&(proxy.ticket, id, *place));
                line.waiters.insert((ticket, id, *place));
            }
        }
        (proxy.ticket, proxy.offer) = (ticket, None);
    }

    /// Holds a poll. It also finds what no write has announced: an older element, an expired stream, or a split.
    pub(super) fn poll(&mut self, id: WaiterId, request: RequestId, ask: Ask<'_>) {
        self.release(id);
        let Some(waiter) = self.by_id.get_mut(&id) else {
            return self.replies.push((request, Reply::Missing));
        };
        if waiter.offer.is_some() {
            return self.replies.push((request, waiter.status()));
        }
        let found = waiter.keys.iter().filter_map(|(key, line, _)| {
            let reply = ask(&self.queues[key].lines[line].question);
            // The waiter may send no further poll of its own, so the shared polls must ask again.
            self.shared.asked_at.take_if(|_| reply.is_none());
            Some((*key, reply?))
        });
        let found: Vec<_> = found.filter(|(_, reply)| *reply != Reply::Missing).collect();
        if let Some((_, moved)) = found.iter().find(|(_, reply)| matches!(reply, Reply::Moved(_))) {
            self.replies.push((request, moved.clone()));
            return self.remove(id);
        }
        (waiter.request, waiter.idle_ticks) = (Some(Request::Poll(request)), 0);
        found.into_iter().for_each(|(key, _)| self.mark_ready(key));
    }

    /// Answers the request that is held for a waiter.
    pub(super) fn release(&mut self, id: WaiterId) {
        self.replies.extend(self.by_id.get_mut(&id).and_then(Waiter::release));
    }

    pub(super) fn has_offer(&self, id: WaiterId) -> bool {
        self.by_id.get(&id).is_some_and(|waiter| waiter.offer.is_some() && waiter.request.is_none())
    }

    /// Holds the attempt of a waiter that [has an offer](Waiters::has_offer), until it is [due](Waiters::due_attempts).
    pub(super) fn hold_attempt(&mut self, id: WaiterId, request: RequestId, attempt: Command) {
        if let Some(waiter) = self.by_id.get_mut(&id) {
            (waiter.request, waiter.idle_ticks) = (Some(Request::Take(request, attempt)), 0);
        }
    }

    /// The attempts that are next in their queues. The caller executes them in this order, and [says so](Waiters::note_attempt).
    ///
    /// A waiter that a lock holds up for long leaves. Its node repeats the attempt, which is then an ordinary request.
    pub(super) fn due_attempts(
        &mut self,
        is_locked: impl Fn(&Footprint) -> bool,
    ) -> Vec<(WaiterId, RequestId, Command)> {
        let is_free = |it: &mut Request| matches!(it, Request::Take(_, attempt) if !is_locked(&Footprint::of(attempt)));
        let (mut due, mut stalled) = (Vec::new(), Vec::new());
        for key in &self.ready {
            let Some(queue) = self.queues.get_mut(key) else { continue };
            while let Some(&id) = queue.offered.front() {
                if let Some(waiter) = self.by_id.get_mut(&id).filter(|it| it.offer.is_some()) {
                    if let Some(Request::Take(request, attempt)) = waiter.request.take_if(is_free) {
                        due.push((id, request, attempt));
                        queue.taking.push(id);
                        queue.locked_ticks = 0;
                    } else if waiter.has_held_attempt() && queue.locked_ticks > LOCKED_TICKS {
                        stalled.push(id);
                    } else {
                        break;
                    }
                }
                queue.offered.pop_front();
            }
        }
        stalled.into_iter().for_each(|id| self.leave(id));
        due
    }

    /// An attempt is in flight under a request's id, or was refused.
    pub(super) fn note_attempt(&mut self, id: WaiterId, request: Option<RequestId>, is_read: bool) {
        match (self.by_id.get_mut(&id), request) {
            (Some(waiter), Some(id)) => waiter.request = Some(Request::Taking { id, is_read }),
            _ => self.leave(id),
        }
    }

    /// Drops the waiters whose attempts have ended.
    pub(super) fn end_attempts(
        &mut self,
        applied: Option<RequestId>,
        answered: &dyn Fn(RequestId) -> bool,
    ) {
        let has_ended = |id: &mut WaiterId| {
            self.by_id.get(id).is_some_and(|waiter| {
                waiter.has_taken(applied)
                    || matches!(waiter.request, Some(Request::Taking { id, .. }) if answered(id))
            })
        };
        let mut ended = Vec::new();
        for key in &self.ready {
            let Some(queue) = self.queues.get_mut(key) else { continue };
            queue.taking.retain(|id| self.by_id.contains_key(id));
            ended.extend(queue.taking.extract_if(.., has_ended));
        }
        ended.into_iter().for_each(|id| self.leave(id));
    }

    pub(super) fn leave(&mut self, id: WaiterId) {
        self.departed.insert(id, 0);
        // Its node knows, so the shared poll of the others stays.
        self.by_id.entry(id).and_modify(|waiter| waiter.shared_poll = None);
        self.remove(id);
    }

    fn remove(&mut self, id: WaiterId) {
        let Some(mut waiter) = self.by_id.remove(&id) else { return };
        self.claimers -= usize::from(waiter.demand.has(Demand::CLAIMS));
        self.shared.due.extend(waiter.shared_poll);
        self.replies.extend(waiter.release());
        for (key, name, place) in take(&mut waiter.keys) {
            let Some(queue) = self.queues.get_mut(&key) else { continue };
            queue.demands.entry(waiter.demand_at(place)).and_modify(|count| *count -= 1);
            queue.demands.retain(|_, count| *count > 0);
            if let Some(line) = queue.lines.get_mut(&name)
                && line.waiters.remove(&(waiter.ticket, id, place))
                && line.waiters.is_empty()
            {
                queue.lines.remove(&name);
            }
            if queue.lines.is_empty() {
                self.queues.remove(&key);
                self.ready.retain(|ready| *ready != key);
                self.has_changed = true;
            }
        }
    }

    pub(super) fn remove_all(&mut self) {
        while let Some((&id, _)) = self.by_id.first_key_value() {
            self.remove(id);
        }
    }

    pub(super) fn mark_ready(&mut self, key: Position) {
        self.mark_fed(key);
        self.queues.entry(key).and_modify(|queue| queue.fed_streams = None);
    }

    /// The same after a write, which the caller adds to [`Queue::fed_streams`].
    pub(super) fn mark_fed(&mut self, key: Position) {
        if let Some(queue) = self.queues.get_mut(&key).filter(|it| it.ready_ticks.is_none()) {
            (queue.ready_ticks, queue.was_only_added_to) = (Some(0), true);
            queue.fed_streams = Some(SortedSet::new());
            self.ready.push(key);
        }
    }

    /// Has the next offers ask the queues of tasks again. No write announces that a task is due, or that a lease has ended.
    pub(super) fn look_for_due_tasks(&mut self) {
        let queues = self.queues.iter().take_while(|_| self.claimers > 0);
        let keys = queues.filter(|(_, queue)| !queue.needs_fence()).map(|(key, _)| *key);
        keys.collect::<Vec<_>>().into_iter().for_each(|key| self.mark_ready(key));
    }

    /// Makes the next offers for each ready key whose earlier offers have ended. A key without any is no longer ready.
    pub(super) fn make_offers(&mut self, ask: Ask<'_>, is_locked: impl Fn(&Footprint) -> bool) {
        let mut is_choosing = false;
        for key in take(&mut self.ready) {
            let Some(queue) = self.queues.get_mut(&key) else { continue };
            // The keys of one write take turns, because a waiter of the first may choose the second.
            let mut must_wait = !queue.offered.is_empty()
                || !queue.taking.is_empty()
                || (is_choosing && queue.is_one_of_several)
                || is_locked(&Footprint { keys: [key].into(), is_whole: false, writes: true });
            if !must_wait {
                // A store that cannot be read may have an element, so the key stays closed.
                must_wait = offer(queue, &mut self.by_id, ask).is_none();
                for id in &queue.offered {
                    let Some(waiter) = self.by_id.get_mut(id) else { continue };
                    self.replies.extend(waiter.release());
                    self.shared.due.extend(waiter.shared_poll);
                }
            }
            if must_wait || !queue.offered.is_empty() {
                is_choosing |= queue.is_one_of_several && queue.demand().has(Demand::CHOOSES);
                self.ready.push(key);
            } else {
                (queue.ready_ticks, queue.locked_ticks, queue.is_one_of_several) = (None, 0, false);
                self.has_changed = true;
            }
        }
    }

    /// How many of so many elements belong to the waiters with a question.
    pub(super) fn share_of(
        &self,
        key: Position,
        question: &Command,
        elements: u64,
        applied: Option<RequestId>,
    ) -> u64 {
        let Some(queue) = self.queues.get(&key) else { return 0 };
        let line = queue.lines.values().find(|line| line.question == *question);
        let mut left = elements;
        for (_, id, place) in line.into_iter().flat_map(|line| &line.waiters) {
            let is_for_this_key = |it: &&Waiter| {
                !it.has_taken(applied) && it.offer.is_none_or(|offer| offer == Offer::Key(*place))
            };
            left -= self
                .by_id
                .get(id)
                .filter(is_for_this_key)
                .map_or(0, |it| it.elements_max.min(left));
            if left == 0 {
                break;
            }
        }
        elements - left
    }

    /// How many elements the waiters of these keys take at most, by their encoded question.
    pub(crate) fn shares(&self, keys: &[(Position, Demand)]) -> Vec<(Bytes, u64)> {
        let mut shares = Vec::new();
        for (key, _) in keys.iter().filter(|(_, demand)| demand.pops()) {
            for (encoded, line) in self.queues.get(key).into_iter().flat_map(|queue| &queue.lines) {
                shares.push((encoded.clone(), self.share_of(*key, &line.question, u64::MAX, None)));
            }
        }
        shares
    }

    /// Ends leases, and answers requests that were held for long. Returns whether the next tick has more to do.
    pub(super) fn tick(&mut self) -> bool {
        for key in &self.ready {
            let Some(queue) = self.queues.get_mut(key) else { continue };
            queue.ready_ticks = queue.ready_ticks.map(|ticks| ticks.saturating_add(1));
            let first = queue.offered.front().and_then(|id| self.by_id.get(id));
            queue.locked_ticks += u32::from(first.is_some_and(Waiter::has_held_attempt));
        }
        let mut expired = Vec::new();
        for (id, waiter) in &mut self.by_id {
            if waiter.shared_poll.is_some()
                && waiter.request.is_none()
                && waiter.idle_ticks < LEASE_TICKS
            {
                continue;
            }
            waiter.idle_ticks = waiter.idle_ticks.saturating_add(1);
            match waiter.request {
                Some(Request::Taking { .. }) => {}
                _ if waiter.idle_ticks > LEASE_TICKS => expired.push(*id),
                Some(Request::Poll(_)) if waiter.idle_ticks <= POLL_TICKS => {}
                Some(Request::Take(..)) if waiter.idle_ticks <= ATTEMPT_TICKS => {}
                _ => self.replies.extend(waiter.release()),
            }
        }
        expired.into_iter().for_each(|id| self.remove(id));
        self.departed.retain(|_, ticks| {
            *ticks += 1;
            *ticks <= POLL_TICKS
        });
        !self.is_empty() || !self.departed.is_empty() || self.has_shared_polls()
    }
}

/// Makes offers to the first waiters of each line, as far as the elements go. None if a question has no answer.
fn offer(queue: &mut Queue, waiters: &mut SortedMap<WaiterId, Waiter>, ask: Ask<'_>) -> Option<()> {
    for line in queue.lines.values() {
        if event_stream(&line.question)
            .zip(queue.fed_streams.as_ref())
            .is_some_and(|(stream, fed)| !fed.contains(stream))
        {
            continue;
        }
        // None if the reply is for all: an entry that is only read, or an error.
        let mut left = match ask(&line.question)? {
            Reply::Missing | Reply::Moved(_) => continue,
            Reply::List(found) => match found[..] {
                [_, Reply::Integer(length)] => Some(length.unsigned_abs()),
                _ => continue,
            },
            _ => None,
        };
        let mut is_behind_proxy = false;
        for (_, id, place) in &line.waiters {
            let Some(waiter) = waiters.get_mut(id) else { continue };
            // A proxy's clients may take all that is left, even if it has an offer for another key. Later proxies are told too,
            // so that all nodes register their clients at the same time.
            if waiter.is_proxy && left != Some(0) {
                (waiter.offer, is_behind_proxy) = (Some(Offer::AnyKey), true);
                queue.offered.push_back(*id);
            }
            if is_behind_proxy || waiter.offer.is_some() {
                continue;
            }
            let (demand, is_one_of_several) = (waiter.demand_at(*place), queue.is_one_of_several);
            // A transaction does not wait for the attempts before it, so it must be the first.
            let is_transaction =
                demand.has(Demand::SPANS_SHARDS) && demand.reaches_other_keys(is_one_of_several);
            if left.is_some_and(|left| left == 0 || (is_transaction && !queue.offered.is_empty())) {
                break;
            }
            let chooses = demand.needs_whole_attempt(is_one_of_several);
            waiter.offer = Some(if chooses { Offer::AnyKey } else { Offer::Key(*place) });
            queue.offered.push_back(*id);
            left = left.map(|left| left.saturating_sub(waiter.elements_max));
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use quorate_redis::SlotRange;
    use quorate_redis::collection::{Collection, End};
    use quorate_redis::command::Kind;
    use quorate_redis::stream::{Action, Stream};

    use super::*;

    #[test]
    fn a_fed_key_stays_closed_while_the_store_cannot_be_read() {
        let keys = vec![Bytes::from("queue")];
        let pop = Collection::Pop { kind: Kind::List, keys, from: End::First, count: 1 };
        let (id, attempt) = (WaiterId(1), Command::Collection(pop));
        let (key, mut waiters) = (Footprint::of(&attempt), Waiters::default());
        let poll = Poll { id, ticket: None, slots: SlotRange::ALL, attempt };
        assert!(waiters.join(&poll, false, None, UnixMillis(0)));
        waiters.mark_ready(Position::before_key(b"queue"));

        waiters.make_offers(&|_| None, |_| false);
        assert!(waiters.is_fenced(&key) && !waiters.has_offer(id));
        let found = Reply::List(vec![Reply::Value("queue".into()), Reply::Integer(1)]);
        waiters.make_offers(&|_| Some(found.clone()), |_| false);
        assert!(waiters.has_offer(id));
    }

    #[test]
    fn an_append_asks_only_the_subscribers_of_its_stream() {
        let on_log = |action| Command::from(Stream::Entries { key: "log".into(), action });
        let (mut waiters, asked) = (Waiters::default(), std::cell::Cell::new(0));
        for id in 0..100 {
            let stream = id.to_string().into();
            let attempt = on_log(Action::EventsWithMetadata {
                stream,
                from: 1,
                count: 1,
                is_reversed: false,
            });
            waiters.join(
                &Poll { id: WaiterId(id), ticket: None, slots: SlotRange::ALL, attempt },
                false,
                None,
                UnixMillis(0),
            );
        }
        let append =
            on_log(Action::Append { stream: "7".into(), expected: None, events: Vec::new() });
        for (write, questions) in [(append, 1), (Command::Delete { keys: vec!["log".into()] }, 100)]
        {
            waiters.note_applied(&[write], false, None);
            waiters.make_offers(
                &|_| Some(Reply::Missing).inspect(|_| asked.set(asked.get() + 1)),
                |_| false,
            );
            assert_eq!(asked.take(), questions);
        }
    }

    #[test]
    fn a_shared_poll_finds_what_an_own_poll_could_not_read() {
        let keys = vec![Bytes::from("queue")];
        let pop = Collection::Pop { kind: Kind::List, keys, from: End::First, count: 1 };
        let (id, attempt) = (WaiterId(1), Command::Collection(pop));
        let (applied, mut waiters) = (quorate_multiraft::FIRST_INDEX, Waiters::default());
        waiters.shared.asked_at = Some(applied);
        let poll = Poll { id, ticket: None, slots: SlotRange::ALL, attempt };
        waiters.join(&poll, false, None, UnixMillis(0));
        waiters.poll(id, RequestId(1), &|_| None);
        waiters.share_poll(RequestId(2), vec![id]);
        waiters.tick_shared_polls(1, applied, &|_| Some(Reply::Done));
        assert_eq!(waiters.ready.len(), 1);
    }

    #[test]
    fn a_proxy_holds_up_later_waiters_on_all_its_keys_until_it_moves_back() {
        let join = |waiters: &mut Waiters, id, ticket| {
            let keys = vec!["a".into(), "b".into()];
            let pop = Collection::Pop { kind: Kind::List, keys, from: End::First, count: 1 };
            let (slots, attempt) = (SlotRange::ALL, Command::Collection(pop));
            let poll = Poll { id: WaiterId(id), ticket: Some(ticket), slots, attempt };
            waiters.join(&poll, id == 0, None, UnixMillis(0));
        };
        let offered = |waiters: &mut Waiters| {
            let found = Reply::List(vec![Reply::Missing, Reply::Integer(1)]);
            waiters.make_offers(&|_| Some(found.clone()), |_| false);
            waiters.answer_shared_polls();
            (0..4).filter(|id| waiters.has_offer(WaiterId(*id))).collect::<Vec<_>>()
        };
        let waiters = &mut Waiters::default();
        join(waiters, 0, 10);
        join(waiters, 3, 30);
        waiters.share_poll(RequestId(1), vec![WaiterId(0), WaiterId(3)]);
        assert!((0..2 * LEASE_TICKS).all(|_| waiters.tick()) && waiters.replies.is_empty());
        waiters.mark_ready(Position::before_key(b"a"));
        waiters.mark_ready(Position::before_key(b"b"));
        assert_eq!((offered(waiters), waiters.replies.len()), (vec![0], 1));
        join(waiters, 1, 11);
        join(waiters, 2, 12);
        assert_eq!(offered(waiters), [0]);
        join(waiters, 0, 13);
        assert_eq!(offered(waiters), [1, 2]);
    }
}
