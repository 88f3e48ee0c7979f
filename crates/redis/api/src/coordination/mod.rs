//! Runs this node's transactions across shards.
//!
//! | file | what it does |
//! |---|---|
//! | `cluster.rs` | gives the coordinator of `quorate-redis-transaction` the shards, timers and threads |
//! | `script_thread.rs` | runs Lua as a coroutine |
//! | `lanes.rs` | lets transactions that wait for the same key share one commit |

mod cluster;
mod lanes;
mod script_thread;

use std::sync::Arc;

use quorate_redis::script::Cancellation;
use quorate_redis::{Command, Reply, Slot};
use quorate_redis_transaction::ScriptSite;

use crate::keyspace::{Asking, Keyspace, Topology};
use lanes::Lanes;

/// A keyspace that can [transact](Keyspace::transact).
pub(crate) struct Coordinated {
    shards: Arc<dyn Keyspace>,
    lanes: Arc<Lanes>,
}

impl Coordinated {
    pub(crate) fn new(shards: Arc<dyn Keyspace>) -> Self {
        Coordinated { lanes: Arc::new(Lanes::new(shards.clone())), shards }
    }

    /// How often this node has begun to lock the keys of a transaction.
    pub(crate) fn attempts(&self) -> u64 {
        self.lanes.coordinator.attempts()
    }
}

impl Keyspace for Coordinated {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        self.shards.ask(slot, command)
    }

    fn transact(&self, request: Command, site: ScriptSite) -> Asking<'_, Reply> {
        Box::pin(self.lanes.execute(request, site, None))
    }

    fn transact_unless(&self, request: Command, cancellation: Cancellation) -> Asking<'_, Reply> {
        Box::pin(self.lanes.execute(request, ScriptSite::Coordinator, Some(cancellation)))
    }

    fn topology(&self) -> Arc<Topology> {
        self.shards.topology()
    }
}
