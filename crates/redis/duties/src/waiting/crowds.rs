//! Idle workers block again each time their timeout ends. Many of them on the same keys, a *crowd*, do that without a request.
//!
//! The shards know only the crowd's *proxy*, a waiter whose ticket is not above that of any *hidden* client. When an element
//! reaches the proxy, the key stays fenced while the oldest hidden clients register. The proxy then moves behind them.
//!
//! The proxy only keeps the order. A hidden client may answer "nothing" because of a linearizable read, the *check*, which begins
//! after its command and finds none of its keys. One check stands for the first attempts of all clients that have come before it.

use std::mem::take;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_core::{SortedMap, SortedSet, lock};
use quorate_duties::until;
use quorate_redis::blocking::{Block, Status, crowd_attempt, existence, ticket_after};
use quorate_redis::{Command, Reply, wire};
use tokio::sync::{Notify, oneshot};

use super::Waiting;
use super::registration::{Registration, Turn};

/// Fewer clients get no proxy, which adds two round trips to the way of an element.
const CLIENTS_MIN: usize = 8;
/// How long a client waits for its check at most. The error for a key of another type can be so late.
const CHECK_WITHIN: Duration = Duration::from_secs(1);
/// How long a fence waits for clients to register. One of their other shards may have no leader.
const REVEAL_WITHIN: Duration = Duration::from_millis(500);
/// An offer that follows another within this time reveals twice as many clients.
const BURST_MS: u64 = 20;
const REVEALED_MAX: usize = 64;
/// How often a proxy without hidden clients ends, and the pause before the next one.
const REVIEW_EVERY: Duration = Duration::from_secs(2);

/// The crowds of a node, by their encoded attempts.
pub(super) type Crowds = SortedMap<Bytes, Weak<Crowd>>;

/// A revealed client drops this when its shards know it.
pub(super) type Registering = oneshot::Sender<()>;

/// The clients whose attempts differ only in the order of their keys. Each holds a reference.
pub(super) struct Crowd {
    waiting: Arc<Waiting>,
    name: Bytes,
    attempt: Command,
    /// The read that counts its keys.
    existence: Command,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    proxy: Proxy,
    last_ticket: u64,
    /// The hidden clients by their tickets.
    hidden: SortedMap<u64, oneshot::Sender<Registering>>,
    /// The clients of the next check.
    unchecked: Vec<Arc<Check>>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Proxy {
    #[default]
    Absent,
    Starting,
    /// All shards know it, so clients may hide.
    Open,
    Ending,
}

/// What a client knows of its check.
#[derive(Default)]
pub(super) struct Check {
    /// Whether it has skipped its first attempt, and no read has found its keys empty since.
    pub(super) is_due: AtomicBool,
    /// Tells the client to make its own attempt.
    pub(super) failed: Notify,
}

/// A client's place behind the proxy. Dropping it gives the place up.
pub(super) struct Hidden<'a> {
    crowd: &'a Crowd,
    pub(super) ticket: u64,
    pub(super) revealed: oneshot::Receiver<Registering>,
}

impl Crowd {
    /// The crowd of an attempt. None if no check can stand for the attempt.
    pub(super) fn of(waiting: &Arc<Waiting>, attempt: &Command) -> Option<Arc<Crowd>> {
        let attempt = crowd_attempt(attempt)?;
        let name = wire::encode_command(&attempt);
        let mut crowds = lock(&waiting.crowds);
        if let Some(crowd) = crowds.get(&name).and_then(Weak::upgrade) {
            return Some(crowd);
        }
        let (existence, state) = (existence(&attempt)?, Mutex::default());
        let crowd = Arc::new(Crowd { waiting: waiting.clone(), name, attempt, existence, state });
        crowds.insert(crowd.name.clone(), Arc::downgrade(&crowd));
        Some(crowd)
    }

    /// Has the next check stand for a client's first attempt, if the client can hide.
    pub(super) fn check_later(self: &Arc<Self>, check: &Arc<Check>, timeout: Duration) {
        let mut state = lock(&self.state);
        if state.proxy != Proxy::Open {
            return;
        }
        check.is_due.store(true, Ordering::Relaxed);
        state.unchecked.push(check.clone());
        if state.unchecked.len() == 1 {
            drop(state);
            self.waiting.host.spawn(Box::pin(self.clone().check(CHECK_WITHIN.min(timeout / 2))));
        }
    }

    /// Puts a client behind the proxy. None if there is no open proxy; then one is started if the crowd is large enough.
    pub(super) fn hide(self: &Arc<Self>) -> Option<Hidden<'_>> {
        let mut state = lock(&self.state);
        let ticket = ticket_after(state.last_ticket, self.waiting.host.now());
        state.last_ticket = ticket;
        if state.proxy == Proxy::Open {
            let (reveal, revealed) = oneshot::channel();
            state.hidden.insert(ticket, reveal);
            return Some(Hidden { crowd: self, ticket, revealed });
        }
        if state.proxy == Proxy::Absent && Arc::strong_count(self) >= CLIENTS_MIN {
            state.proxy = Proxy::Starting;
            drop(state);
            self.waiting.host.spawn(Box::pin(self.clone().run_proxy(ticket)));
        }
        None
    }

    /// Keeps later clients behind one that has its ticket from a leader, whose clock may be ahead.
    pub(super) fn note_ticket(&self, ticket: u64) {
        let mut state = lock(&self.state);
        state.last_ticket = state.last_ticket.max(ticket);
    }

    async fn check(self: Arc<Self>, after: Duration) {
        let host = &self.waiting.host;
        host.sleep(after).await;
        // A client that comes later must not rely on this read, which may miss a write that the client has seen.
        let mut checks = take(&mut lock(&self.state).unchecked);
        let mut shards = self.waiting.shards_of(&self.existence);
        let read = match shards.pop_first().filter(|_| shards.is_empty()) {
            Some((_, slot)) => host.ask(slot, self.existence.clone()),
            None => host.transact(self.existence.clone()),
        };
        if read.await == Ok(Reply::Integer(0)) {
            if host.mutants().has("shares_an_earlier_check") {
                checks.append(&mut lock(&self.state).unchecked);
            }
            checks.iter().for_each(|check| check.is_due.store(false, Ordering::Relaxed));
        } else {
            self.advance(Proxy::Open, Proxy::Ending);
            checks.iter().for_each(|check| check.failed.notify_one());
        }
    }

    fn advance(&self, from: Proxy, to: Proxy) {
        let mut state = lock(&self.state);
        if state.proxy == from {
            state.proxy = to;
        }
    }

    async fn run_proxy(self: Arc<Self>, ticket: u64) {
        let registration = Registration::new(&self.waiting, &self.existence);
        until(self.unused(), self.answer_offers(&registration, ticket)).await;
        lock(&self.state).proxy = Proxy::Ending;
        self.reveal(usize::MAX).await;
        drop(registration);
        self.waiting.host.sleep(REVIEW_EVERY).await;
        lock(&self.state).proxy = Proxy::Absent;
    }

    async fn unused(&self) {
        loop {
            self.waiting.host.sleep(REVIEW_EVERY).await;
            let state = lock(&self.state);
            if state.proxy != Proxy::Open || state.hidden.is_empty() {
                return;
            }
        }
    }

    /// Ends when an element finds no hidden client, or a shard gives no status. The clients deal with splits and failures.
    async fn answer_offers(&self, registration: &Registration, mut ticket: u64) -> Option<()> {
        let poll = |slots, turn, ticket| {
            registration.poll(slots, turn, Some(ticket), &self.attempt, Block::Proxy)
        };
        let mut silent: SortedSet<_> = registration.shards.keys().copied().collect();
        let mut polls: FuturesUnordered<_> =
            silent.iter().map(|slots| poll(*slots, Turn::Now, ticket)).collect();
        let (mut count, mut burst_until) = (1, None);
        loop {
            let (slots, _, reply) = polls.next().await?;
            let has_offer = Status::from_reply(&reply.ok()?)?.offer.is_some();
            if has_offer {
                let is_burst = Some(self.waiting.host.now()) < burst_until;
                count = if is_burst { REVEALED_MAX.min(2 * count) } else { 1 };
                ticket = self.reveal(count).await?;
                burst_until = Some(self.waiting.host.now().after(BURST_MS));
            }
            if silent.remove(&slots) && silent.is_empty() {
                self.advance(Proxy::Starting, Proxy::Open);
            }
            polls.push(poll(slots, if has_offer { Turn::Now } else { Turn::Shared }, ticket));
        }
    }

    /// Has up to so many of the oldest hidden clients register. Returns the proxy's next ticket; none if no client was hidden.
    async fn reveal(&self, count: usize) -> Option<u64> {
        let mut awaited = Vec::new();
        let next = {
            let mut state = lock(&self.state);
            while awaited.len() < count
                && let Some((_, client)) = state.hidden.pop_first()
            {
                let (registering, registered) = oneshot::channel();
                client.send(registering).ok();
                awaited.push(registered);
            }
            let first = state.hidden.keys().next().copied();
            (!awaited.is_empty()).then_some(first.unwrap_or(state.last_ticket.saturating_add(1)))?
        };
        let all = async {
            for registered in awaited {
                registered.await.ok();
            }
        };
        until(self.waiting.host.sleep(REVEAL_WITHIN), all).await;
        Some(next)
    }
}

impl Drop for Crowd {
    fn drop(&mut self) {
        let mut crowds = lock(&self.waiting.crowds);
        // Another thread may have begun a new crowd under this name.
        if crowds.get(&self.name).is_some_and(|it| it.strong_count() == 0) {
            crowds.remove(&self.name);
        }
    }
}

impl Drop for Hidden<'_> {
    fn drop(&mut self) {
        lock(&self.crowd.state).hidden.remove(&self.ticket);
    }
}
