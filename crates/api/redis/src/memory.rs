//! A keyspace in memory, for tests and for trying the API out: some shards in one process, and nothing is durable.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_engine::MemoryEngine;
use quorate_redis::command::UnixMillis;
use quorate_redis::slot::SLOTS;
use quorate_redis::store::eviction::Evictor;
use quorate_redis::{Command, Reply, Slot, SlotRange, Store};

use crate::keyspace::{Asking, Keyspace, Member, Shard, Topology, Unavailable};

/// The time of this machine.
pub(crate) fn now() -> UnixMillis {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMillis(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Shards in memory, with equal parts of the slots. All of them are led by one member, except those that are given to others.
pub struct MemoryKeyspace {
    stores: Vec<Mutex<(Store, Evictor)>>,
    topology: Mutex<Arc<Topology>>,
}

impl MemoryKeyspace {
    /// So many shards, at least one, of the first of some members.
    ///
    /// # Panics
    /// If there is no member.
    pub fn new(shards: u16, members: Vec<Member>) -> Self {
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
            })
            .collect();
        let store = |shard: &Shard| {
            let mut store = Store::open(MemoryEngine::default()).expect("memory can be read");
            store.own(&shard.slots).expect("memory can be read");
            Mutex::new((store, Evictor::new(now())))
        };
        MemoryKeyspace {
            stores: shards.iter().map(store).collect(),
            topology: Mutex::new(Arc::new(Topology::new(me, members, shards))),
        }
    }

    /// Replaces what the API is told about shards and members. The stores stay as they are.
    pub fn tell(&self, topology: Topology) {
        *lock(&self.topology) = Arc::new(topology);
    }

    fn carry_out(&self, slot: Slot, command: Command) -> Result<Reply, Unavailable> {
        let mut stores = self.stores.iter().map(lock);
        let owner = stores.find(|shard| shard.0.slots().iter().any(|range| range.contains(slot)));
        let Some(mut shard) = owner else {
            return Err(Unavailable::NotDone(format!("no shard has slot {slot}")));
        };
        let (store, evictor) = &mut *shard;
        let reply = evictor.carry_out(store, now(), command);
        store.commit();
        reply.map_err(|error| Unavailable::NotDone(error.to_string()))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Keyspace for MemoryKeyspace {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        Box::pin(async move { self.carry_out(slot, command) })
    }

    fn topology(&self) -> Arc<Topology> {
        lock(&self.topology).clone()
    }
}
