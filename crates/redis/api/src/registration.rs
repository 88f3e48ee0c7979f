//! A blocked client's place in the queues of its shards. `docs/internals/redis-blocking.md` has the protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_frontend::clock::now;
use quorate_redis::blocking::{Block, Offer, Poll, Status, WaiterId, question};
use quorate_redis::{Command, Reply, Slot, SlotRange};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout_at};

use crate::keyspace::Keyspace;
use crate::mutex::lock;

/// How long to wait before a shard is asked again that gave no answer. The pause doubles with each further failure.
const PAUSE: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(320);
/// How long an offer waits for the first replies of the other shards, which may have a better one.
const CHOOSE_WITHIN: Duration = Duration::from_millis(100);

/// What a client keeps from one registration to the next.
#[derive(Debug)]
pub(crate) struct Seniority {
    /// Since when it waits, in milliseconds since 1970. Below feature level 9 that is its only rank.
    since: u64,
    /// Its tickets, by the slots of their shards.
    tickets: Mutex<BTreeMap<SlotRange, u64>>,
}

/// Dropping it takes the client out of all queues.
struct Registration {
    keyspace: Arc<dyn Keyspace>,
    id: WaiterId,
    /// A slot of each shard that may know the client.
    shards: BTreeSet<Slot>,
}

/// An element that is reserved for a client.
pub(crate) struct Reservation {
    registration: Registration,
    /// The shard that has it.
    shard: Slot,
    /// The request that takes it.
    pub(crate) take: Command,
}

/// Why polling has ended.
enum Interruption {
    Offer(Offer, Slot),
    Moved,
    BeforeUpgrade,
}

impl Seniority {
    pub(crate) fn new() -> Self {
        Seniority { since: now().0, tickets: Mutex::default() }
    }

    pub(crate) fn was_registered(&self) -> bool {
        !lock(&self.tickets).is_empty()
    }

    /// Waits until an attempt would find something. Below feature level 9 nothing is reserved. `on_blocked` is called when all
    /// shards know the client. The future can be dropped.
    pub(crate) async fn wait(
        &self,
        keyspace: &Arc<dyn Keyspace>,
        attempt: &Command,
        on_blocked: impl Fn(),
    ) -> Option<Reservation> {
        let question = question(attempt, self.since)?;
        loop {
            let shards = shards_of(&**keyspace, &question).unwrap_or_default();
            let mut registration = Registration {
                keyspace: keyspace.clone(),
                id: WaiterId(RandomState::new().hash_one(())),
                shards: shards.values().copied().collect(),
            };
            match self.poll(&registration, shards, attempt, &on_blocked).await {
                Interruption::Offer(offer, shard) => {
                    if offer != Offer::AnyKey {
                        registration.leave(|other| other != shard);
                    }
                    let take =
                        Block::Take { id: registration.id, attempt: offer.attempt(attempt) }.into();
                    return Some(Reservation { registration, shard, take });
                }
                Interruption::Moved => {}
                Interruption::BeforeUpgrade => {
                    registration.shards.clear();
                    on_blocked();
                    // After a split, the attempt finds out whether the keys are still in one shard.
                    if let Ok(Reply::Done | Reply::List(_) | Reply::Moved(_)) =
                        keyspace.ask(question.slot()?, question.clone()).await
                    {
                        return None;
                    }
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Keeps a poll open at each shard.
    async fn poll(
        &self,
        registration: &Registration,
        shards: BTreeMap<SlotRange, Slot>,
        attempt: &Command,
        on_blocked: &impl Fn(),
    ) -> Interruption {
        let ask = |slots: SlotRange, slot: Slot, pause: Duration| async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            // Both halves of a split shard inherit the ticket.
            let ticket = lock(&self.tickets)
                .iter()
                .find(|(known, _)| known.contains(slot))
                .map(|(_, ticket)| *ticket);
            let poll = Poll { id: registration.id, ticket, slots, attempt: attempt.clone() };
            (slots, slot, pause, registration.keyspace.ask(slot, Block::Poll(poll).into()).await)
        };
        let mut polls: FuturesUnordered<_> =
            shards.into_iter().map(|(slots, slot)| ask(slots, slot, Duration::ZERO)).collect();
        let (mut silent, mut offers) = (registration.shards.clone(), BTreeSet::new());
        let choose_at = Instant::now() + CHOOSE_WITHIN;
        loop {
            let next = match offers.is_empty() {
                true => polls.next().await,
                false if silent.is_empty() => None,
                false => timeout_at(choose_at, polls.next()).await.ok().flatten(),
            };
            let Some((slots, slot, pause, reply)) = next else {
                return offers.pop_first().map_or(Interruption::Moved, |(offer, shard)| {
                    Interruption::Offer(offer, shard)
                });
            };
            let status = match reply {
                Ok(Reply::Moved(_)) => return Interruption::Moved,
                Err(error) if error.is_before_upgrade() => return Interruption::BeforeUpgrade,
                reply => reply.ok().as_ref().and_then(Status::from_reply),
            };
            match status.and_then(|status| status.offer) {
                Some(offer) => offers.extend([(offer, slot)]),
                None if status.is_some() => polls.push(ask(slots, slot, Duration::ZERO)),
                None => polls.push(ask(slots, slot, (pause * 2).clamp(PAUSE, PAUSE_MAX))),
            }
            if let Some(status) = status
                && silent.remove(&slot)
            {
                lock(&self.tickets).insert(slots, status.ticket);
                if silent.is_empty() && offers.is_empty() {
                    on_blocked();
                }
            }
        }
    }
}

impl Reservation {
    /// Its shard has executed the attempt, and so has dropped the client by itself.
    pub(crate) fn note_taken(&mut self) {
        self.registration.shards.remove(&self.shard);
    }
}

impl Registration {
    fn leave(&mut self, is_left: impl Fn(Slot) -> bool) {
        // Without a runtime the node is stopping, and the leases end by themselves.
        let Ok(runtime) = Handle::try_current() else { return };
        for slot in self.shards.extract_if(.., |slot| is_left(*slot)) {
            let (keyspace, leave) = (self.keyspace.clone(), Block::Leave(self.id).into());
            runtime.spawn(async move { keyspace.ask(slot, leave).await.ok() });
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.leave(|_| true);
    }
}

/// The shards with the keys of a command, each with the slot of one such key. None while a slot has no known shard.
fn shards_of(keyspace: &dyn Keyspace, command: &Command) -> Option<BTreeMap<SlotRange, Slot>> {
    let (topology, mut slots) = (keyspace.topology(), Vec::new());
    command.for_each_slot(&mut |slot| slots.push(slot));
    let with_shard =
        |slot| Some((*topology.shard_of(slot)?.slots.iter().find(|it| it.contains(slot))?, slot));
    slots.into_iter().map(with_shard).collect()
}
