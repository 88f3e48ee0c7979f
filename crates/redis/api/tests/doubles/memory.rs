//! A keyspace in memory, for tests and fuzz targets: some shards in one process, and nothing is durable.
//! They have no locks, so they refuse transactions across shards as a cluster below feature level 9 does.
//! That includes a long read in a pipeline or `MULTI` that also writes.
//!
//! The unit tests, `connections.rs` and `quorate-fuzzed` each compile this file as their module `memory`.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate_api_redis::LuaEvaluator;
use quorate_api_redis::keyspace::{Asking, Keyspace, Member, Shard, Topology, Unavailable};
use quorate_core::lock;
use quorate_engine::AnyEngine;
use quorate_frontend::clock::now;
use quorate_redis::extended::BEFORE_UPGRADE;
use quorate_redis::feed::Receipt;
use quorate_redis::message::{Listen, Message};
use quorate_redis::slot::SLOTS;
use quorate_redis::store::eviction::Evictor;
use quorate_redis::{Command, Reply, Slot, SlotRange, Store};
use tokio::sync::Notify;
use tokio::time::timeout;

/// How long a listener waits for events before expired keys are removed.
const POLL: Duration = Duration::from_millis(100);
/// How long a script may run.
const SCRIPT_TIME_MAX: Duration = Duration::from_millis(200);

/// Shards in memory, with equal parts of the slots. All of them are led by one member, except those that are given to others.
pub(crate) struct MemoryKeyspace {
    stores: Vec<Mutex<(Store, Evictor)>>,
    topology: Mutex<Arc<Topology>>,
    /// Told when a listener has got events, or has received some.
    feeds: Notify,
}

impl MemoryKeyspace {
    /// So many shards, at least one, of the first of some members.
    ///
    /// # Panics
    /// If there is no member.
    pub(crate) fn new(shards: u16, members: Vec<Member>) -> Self {
        let me = members.first().expect("a keyspace has a member").id;
        let shards = shards.clamp(1, SLOTS);
        let slot = |shard: u16| u32::from(shard) * u32::from(SLOTS) / u32::from(shards);
        let slots = (0..shards).filter_map(|shard| {
            let last = u16::try_from(slot(shard + 1) - 1).ok()?;
            SlotRange::new(Slot::new(slot(shard) as u16)?, Slot::new(last)?)
        });
        let shards: Vec<Shard> = (1..)
            .zip(slots)
            .map(|(id, slots)| Shard {
                id,
                slots: vec![slots],
                leader: Some(me),
                replicas: vec![me],
                is_moving: false,
            })
            .collect();
        let store = |shard: &Shard| {
            let mut store = Store::open(AnyEngine::in_memory()).expect("memory can be read");
            store.own(&shard.slots).expect("memory can be read");
            let raise = Command::RaiseLevel(quorate_redis::StoreLevel::LATEST);
            store.apply(now(), raise).expect("memory can be read");
            // A delivery up to the entry 0 would count as incomplete.
            store.feed_mut().begin_entry(1);
            Mutex::new((store, Evictor::new(now())))
        };
        MemoryKeyspace {
            stores: shards.iter().map(store).collect(),
            topology: Mutex::new(Arc::new(Topology::new(me, members, shards))),
            feeds: Notify::new(),
        }
    }

    /// Replaces what the API is told about shards and members. The stores stay as they are.
    pub(crate) fn tell(&self, topology: Topology) {
        *lock(&self.topology) = Arc::new(topology);
    }

    fn shard(&self, slot: Slot) -> Result<MutexGuard<'_, (Store, Evictor)>, Unavailable> {
        let mut stores = self.stores.iter().map(lock);
        let owner = stores.find(|shard| shard.0.slots().iter().any(|range| range.contains(slot)));
        owner.ok_or_else(|| Unavailable::NotDone(format!("no shard has slot {slot}")))
    }

    /// The reply to a command, and the listeners that have got events of it.
    fn carry_out(
        &self,
        slot: Slot,
        command: Command,
    ) -> Result<(Reply, Vec<Receipt>), Unavailable> {
        let mut shard = self.shard(slot)?;
        let (store, evictor) = &mut *shard;
        let entry = store.feed().index() + 1;
        store.feed_mut().begin_entry(entry);
        let reply = match command.has_call() {
            true => store.evaluate(now(), [&command], &LuaEvaluator, SCRIPT_TIME_MAX).and_then(
                |mut round| {
                    store.apply(round.at, Command::Transaction(round.writes))?;
                    Ok(round.replies.remove(0))
                },
            ),
            false => evictor.carry_out(store, now(), command),
        };
        store.commit();
        let reply = reply.map_err(|error| Unavailable::NotDone(error.to_string()))?;
        Ok((reply, store.feed_mut().take_receipts()))
    }

    /// Carries out a command, and answers once the listeners have received its events.
    async fn answer(&self, slot: Slot, command: Command) -> Result<Reply, Unavailable> {
        if command.as_cross_shard().is_some() || command.as_block().is_some() {
            return Err(Unavailable::NotDone(BEFORE_UPGRADE.into()));
        }
        if let Some(Message::Listen(request)) = command.as_message() {
            return self.listen(request).await;
        }
        let (reply, receipts) = self.carry_out(slot, command)?;
        if !receipts.is_empty() {
            self.feeds.notify_waiters();
        }
        for receipt in receipts {
            let mut changed = self.feeds.notified();
            while !self.shard(slot)?.0.feed().is_received(&receipt) {
                changed.await;
                changed = self.feeds.notified();
            }
        }
        Ok(reply)
    }

    async fn listen(&self, request: &Listen) -> Result<Reply, Unavailable> {
        let reply = self.shard(request.slot)?.0.listen(request);
        self.feeds.notify_waiters();
        if let Some(reply) = reply {
            return Ok(reply);
        }
        let news = async {
            let mut changed = self.feeds.notified();
            while self.shard(request.slot).is_ok_and(|it| !it.0.feed().has_news(request.listener)) {
                changed.await;
                changed = self.feeds.notified();
            }
        };
        if timeout(POLL, news).await.is_err() {
            self.carry_out(request.slot, Command::Tick)?;
        }
        Ok(self.shard(request.slot)?.0.deliver(request.listener, request.slot))
    }
}

impl Keyspace for MemoryKeyspace {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        Box::pin(self.answer(slot, command))
    }

    fn topology(&self) -> Arc<Topology> {
        lock(&self.topology).clone()
    }
}
