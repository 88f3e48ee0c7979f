//! Runs this node's transactions across shards.
//!
//! | file | what it does |
//! |---|---|
//! | `cluster.rs` | gives the coordinator of `quorate-redis-transaction` the shards, timers and threads |
//! | `script_thread.rs` | runs Lua as a coroutine |
//! | `shapes.rs` | learns the undeclared keys of scripts |
//! | `lanes.rs` | lets transactions that wait for the same key share one commit |
//! | `pools.rs` | lets pipelines that need the same shards share one transaction |
//! | `group.rs` | runs several transactions as one, for both |

mod cluster;
mod group;
mod lanes;
mod pools;
mod script_thread;
mod shapes;

use std::sync::{Arc, LazyLock};

use quorate_redis::script::Cancellation;
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_redis_transaction::{ScriptSite, Wait, WaitLimits};

use crate::keyspace::{Asking, Keyspace, STARTED, Topology};
use group::Executor;
use lanes::Lanes;
use pools::Pools;

/// A keyspace that can [transact](Keyspace::transact).
pub(crate) struct Coordinated {
    shards: Arc<dyn Keyspace>,
    lanes: Arc<Lanes>,
    pools: Arc<Pools<Lanes>>,
}

impl Coordinated {
    pub(crate) fn new(shards: Arc<dyn Keyspace>, pool_bytes: usize) -> Self {
        LazyLock::force(&STARTED);
        let lanes = Arc::new(Lanes::new(shards.clone(), pool_bytes));
        Coordinated { pools: Arc::new(Pools::new(lanes.clone())), lanes, shards }
    }

    /// How often this node has begun to lock the keys of a transaction.
    pub(crate) fn attempts(&self) -> u64 {
        self.lanes.coordinator.attempts()
    }

    /// Whether earlier calls show that a script of the request needs several shards.
    pub(crate) fn expects_several_shards(&self, request: &Command) -> bool {
        self.lanes.coordinator.expects_several_shards(request)
    }
}

impl Keyspace for Coordinated {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        self.shards.ask(slot, command)
    }

    fn ask_unless(
        &self,
        slot: Slot,
        command: Command,
        departure: Cancellation,
    ) -> Asking<'_, Reply> {
        self.shards.ask_unless(slot, command, departure)
    }

    fn ask_series(&self, steps: Vec<(SlotRange, Command)>) -> Asking<'_, Vec<Reply>> {
        self.shards.ask_series(steps)
    }

    fn transact_within(
        &self,
        request: Command,
        site: ScriptSite,
        wait: Arc<Wait>,
    ) -> Asking<'_, Reply> {
        let limits = WaitLimits { waits: vec![wait], ..WaitLimits::default() };
        Box::pin(async move { self.pools.execute(request, site, limits, &self.topology()).await })
    }

    fn transact(&self, request: Command, site: ScriptSite) -> Asking<'_, Reply> {
        let limits = WaitLimits::default();
        Box::pin(async move { self.pools.execute(request, site, limits, &self.topology()).await })
    }

    fn transact_unless(&self, request: Command, cancellation: Cancellation) -> Asking<'_, Reply> {
        let limits = WaitLimits { cancellations: vec![cancellation], ..WaitLimits::default() };
        self.lanes.clone().transact(request, ScriptSite::Coordinator, limits)
    }

    fn check_shard(&self, slot: Slot) -> Asking<'_, ()> {
        self.shards.check_shard(slot)
    }

    fn is_standby(&self) -> bool {
        self.shards.is_standby()
    }

    fn is_read_only(&self) -> bool {
        self.shards.is_read_only()
    }

    fn topology(&self) -> Arc<Topology> {
        self.shards.topology()
    }
}
