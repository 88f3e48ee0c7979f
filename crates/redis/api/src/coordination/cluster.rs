//! The coordinator's world in a server.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::OptionFuture;
use quorate_redis::command::UnixMillis;
use quorate_redis::script::{Call, Cancellation};
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_redis_transaction::{
    Cluster, Executed, Failure, ScriptSite, Transport, execute_unless,
};
use tokio::sync::Semaphore;

use super::script_thread::ScriptThread;
use crate::keyspace::{Keyspace, Unavailable};

/// How many transactions with scripts a node coordinates at one time. Each takes a thread and an interpreter.
const SCRIPTS_MAX: usize = 32;
/// How many commands it executes on copies of values at one time.
const COMPUTATIONS_MAX: usize = 2;

pub(super) struct Coordinator {
    shards: Arc<dyn Keyspace>,
    started: Instant,
    next_id: AtomicU64,
    scripts: Semaphore,
    computations: Semaphore,
}

impl Coordinator {
    pub(super) fn new(shards: Arc<dyn Keyspace>) -> Self {
        Coordinator {
            shards,
            started: Instant::now(),
            next_id: AtomicU64::new(RandomState::new().hash_one(())),
            scripts: Semaphore::new(SCRIPTS_MAX),
            computations: Semaphore::new(COMPUTATIONS_MAX),
        }
    }

    /// Executes a transaction up to its decision, and leaves the rest to a task.
    pub(super) async fn execute(
        self: &Arc<Self>,
        request: &Command,
        site: ScriptSite,
        cancellations: Vec<Cancellation>,
    ) -> Result<Reply, Unavailable> {
        let _permit = OptionFuture::from(request.has_call().then(|| self.scripts.acquire())).await;
        let Executed { reply, completion } = execute_unless(&**self, request, site, cancellations)
            .await
            .map_err(|failure| match failure {
                Failure::NotDone(why) => Unavailable::NotDone(why),
                Failure::Unknown(why) => Unavailable::Unknown(why),
            })?;
        if let Some(completion) = completion {
            let this = self.clone();
            tokio::spawn(async move { completion.run(&*this).await });
        }
        Ok(reply)
    }
}

impl Transport for Coordinator {
    async fn ask(&self, slot: Slot, command: Command) -> Result<Reply, String> {
        self.shards.ask(slot, command).await.map_err(|error| error.to_string())
    }
}

impl Cluster for Coordinator {
    type Script = ScriptThread;

    fn shards(&self) -> Vec<SlotRange> {
        self.shards.topology().slot_ranges()
    }

    fn tell(&self, slot: Slot, command: Command) {
        let shards = self.shards.clone();
        tokio::spawn(async move { shards.ask(slot, command).await.ok() });
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    fn random(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let _permit = self.computations.acquire().await;
        tokio::task::spawn_blocking(work).await.ok()
    }

    fn start(&self, call: &Call, now: UnixMillis, has_restarted: bool) -> ScriptThread {
        ScriptThread::start(call.clone(), now, has_restarted)
    }
}
