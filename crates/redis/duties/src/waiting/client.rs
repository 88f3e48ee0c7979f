//! The wait of one blocking command, up to an offer.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use quorate_core::{SortedMap, SortedSet, lock};
use quorate_duties::{boxed, until};
use quorate_redis::blocking::{Block, Offer, Status, question};
use quorate_redis::{Command, Reply, SlotRange};

use super::Waiting;
use super::crowds::{Check, Crowd, Registering};
use super::registration::{Registration, Turn};

/// How long to wait before a shard is asked again that gave no answer. The pause doubles with each further failure.
const PAUSE: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(320);
/// How long an offer waits for the first replies of the other shards, which may have a better one.
const CHOOSE_WITHIN: Duration = Duration::from_millis(100);

/// What a client keeps from one registration to the next.
pub struct BlockedClient {
    waiting: Arc<Waiting>,
    /// Since when it waits, in milliseconds since 1970. Below feature level 9 that is its only rank.
    since: u64,
    /// Its tickets, by the slots of their shards.
    tickets: Mutex<SortedMap<SlotRange, u64>>,
    crowd: Option<Arc<Crowd>>,
    check: Arc<Check>,
}

/// An element that is reserved for a client.
pub struct Reservation {
    registration: Registration,
    /// The shard that has it.
    shard: SlotRange,
    /// The request that takes it.
    pub take: Command,
}

/// Why polling has ended.
enum Interruption {
    Offer(Offer, SlotRange),
    Moved,
    BeforeUpgrade,
}

impl BlockedClient {
    /// Begins a command. `idle_timeout` is its timeout, if the client is likely to get nothing and to block again.
    pub fn new(waiting: &Arc<Waiting>, attempt: &Command, idle_timeout: Option<Duration>) -> Self {
        let crowd = idle_timeout.and_then(|_| Crowd::of(waiting, attempt));
        let (since, check) = (waiting.host.now().0, Arc::default());
        if let Some((crowd, timeout)) = crowd.as_ref().zip(idle_timeout) {
            crowd.check_later(&check, timeout);
        }
        BlockedClient { waiting: waiting.clone(), since, tickets: Mutex::default(), crowd, check }
    }

    /// Whether a shared read is yet to stand for its first attempt. The client then waits without one, but must not time out.
    pub fn is_unchecked(&self) -> bool {
        self.check.is_due.load(Ordering::Relaxed)
    }

    /// Its own attempt on all keys has found nothing.
    pub fn note_empty(&self) {
        self.check.is_due.store(false, Ordering::Relaxed);
    }

    /// Whether its timeout may end it without another attempt.
    pub fn may_time_out(&self) -> bool {
        self.has_ticket()
            && (!self.is_unchecked() || self.waiting.host.mutants().has("times_out_unchecked"))
    }

    /// Waits until an attempt may find something. Without a reservation the client makes its whole attempt. `on_blocked` is
    /// called when all shards know the client or its proxy. The future can be dropped.
    pub fn wait<'a>(
        &'a self,
        attempt: &'a Command,
        on_blocked: &'a (dyn Fn() + Sync),
    ) -> BoxFuture<'a, Option<Reservation>> {
        let wait = async move {
            let mut registering = None;
            if let Some(crowd) = self.crowd.as_ref().filter(|_| !self.has_ticket()) {
                if let Some(mut hidden) = crowd.hide() {
                    lock(&self.tickets).insert(SlotRange::ALL, hidden.ticket);
                    on_blocked();
                    registering = (&mut hidden.revealed).await.ok();
                } else if self.is_unchecked() {
                    return None;
                }
            }
            boxed(|| self.register(attempt, on_blocked, registering)).await
        };
        Box::pin(async move { until(self.check.failed.notified(), wait).await.flatten() })
    }

    fn has_ticket(&self) -> bool {
        !lock(&self.tickets).is_empty()
    }

    async fn register(
        &self,
        attempt: &Command,
        on_blocked: &(dyn Fn() + Sync),
        mut registering: Option<Registering>,
    ) -> Option<Reservation> {
        let (host, question) = (&self.waiting.host, question(attempt, self.since)?);
        loop {
            let mut registration = Registration::new(&self.waiting, &question);
            match self.poll(&registration, attempt, on_blocked, &mut registering).await {
                Interruption::Offer(offer, shard) => {
                    if offer != Offer::AnyKey {
                        registration.leave_all_but(Some(shard));
                    }
                    let attempt = match self.is_unchecked() {
                        true => offer.first_attempt(attempt),
                        false => offer.attempt(attempt),
                    };
                    let take = Block::Take { id: registration.id, attempt }.into();
                    return Some(Reservation { registration, shard, take });
                }
                Interruption::Moved => {}
                Interruption::BeforeUpgrade => {
                    registration.shards.clear();
                    on_blocked();
                    // After a split, the attempt finds out whether the keys are still in one shard.
                    if let Ok(Reply::Done | Reply::List(_) | Reply::Moved(_)) =
                        host.ask(question.slot()?, question.clone()).await
                    {
                        return None;
                    }
                }
            }
            host.sleep(PAUSE).await;
        }
    }

    /// Keeps a poll open at each shard. The first that is held is the client's own, so a short wait disturbs no shared poll.
    async fn poll(
        &self,
        registration: &Registration,
        attempt: &Command,
        on_blocked: &(dyn Fn() + Sync),
        registering: &mut Option<Registering>,
    ) -> Interruption {
        let poll = |slots: SlotRange, turn| {
            // Both halves of a split shard inherit the ticket, and so does a merged shard.
            let tickets = lock(&self.tickets);
            let known = tickets
                .iter()
                .find(|(known, _)| known.first <= slots.last && slots.first <= known.last);
            registration.poll(slots, turn, known.map(|(_, ticket)| *ticket), attempt, Block::Poll)
        };
        let mut silent: SortedSet<_> = registration.shards.keys().copied().collect();
        let mut polls: FuturesUnordered<_> =
            silent.iter().map(|slots| poll(*slots, Turn::Now)).collect();
        let (mut offers, mut choice) = (SortedSet::new(), self.waiting.host.sleep(CHOOSE_WITHIN));
        loop {
            let next = match offers.is_empty() {
                true => polls.next().await,
                false if silent.is_empty() => None,
                false => until(&mut choice, polls.next()).await.flatten(),
            };
            let Some((slots, turn, reply)) = next else {
                return offers.pop_first().map_or(Interruption::Moved, |(offer, shard)| {
                    Interruption::Offer(offer, shard)
                });
            };
            let status = match reply {
                Ok(Reply::Moved(_)) => return Interruption::Moved,
                Err(error) if error.is_before_upgrade() => return Interruption::BeforeUpgrade,
                reply => reply.ok().as_ref().and_then(Status::from_reply),
            };
            let Some(status) = status else {
                let pause = if let Turn::After(pause) = turn { pause * 2 } else { PAUSE };
                polls.push(poll(slots, Turn::After(pause.min(PAUSE_MAX))));
                continue;
            };
            let is_first = silent.remove(&slots);
            if is_first {
                lock(&self.tickets).insert(slots, status.ticket);
                self.crowd.iter().for_each(|crowd| crowd.note_ticket(status.ticket));
            }
            match status.offer {
                Some(offer) => offers.extend([(offer, slots)]),
                None => polls.push(poll(slots, if is_first { Turn::Now } else { Turn::Shared })),
            }
            if is_first && silent.is_empty() && offers.is_empty() {
                *registering = None;
                on_blocked();
            }
        }
    }
}

impl Reservation {
    /// Its shard has executed the attempt, and so has dropped the client by itself.
    pub fn note_taken(&mut self) {
        self.registration.shards.remove(&self.shard);
    }
}
