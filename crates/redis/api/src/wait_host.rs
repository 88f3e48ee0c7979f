//! Runs the [waits of blocked clients](quorate_redis_duties::waiting) on tokio.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_core::UnixMillis;
use quorate_frontend::clock;
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_redis_duties::waiting::WaitHost;
use quorate_redis_transaction::ScriptSite;
use tokio::runtime::Handle;

use crate::keyspace::{Asking, Keyspace};

/// It has the node's keyspace, not a connection's: a client must leave its queues even after its access is revoked.
pub(crate) struct TokioWaitHost(pub(crate) Arc<dyn Keyspace>);

impl WaitHost for TokioWaitHost {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        self.0.ask(slot, command)
    }

    fn transact(&self, command: Command) -> Asking<'_, Reply> {
        self.0.transact(command, ScriptSite::Coordinator)
    }

    fn shard_of(&self, slot: Slot) -> Option<SlotRange> {
        self.0.topology().shard_of(slot)?.slots.iter().copied().find(|it| it.contains(slot))
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(task);
        }
    }

    fn random(&self) -> u64 {
        RandomState::new().hash_one(())
    }

    fn now(&self) -> UnixMillis {
        clock::now()
    }
}
