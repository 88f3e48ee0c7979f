//! The coordinator's world in a server.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_core::lock;
use quorate_frontend::spans;
use quorate_redis::command::UnixMillis;
use quorate_redis::script::{Call, Evaluator, ScriptMemory};
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_redis_transaction::{
    Cluster, Executed, ExpectedKeys, FoundKeys, Permit, ReplicaCopy, Resource, ScriptSite,
    Transport, WaitLimits, execute_unless,
};
use tokio::sync::Semaphore;

use super::group::Executor;
use super::script_thread::{IdleThreads, ScriptThread};
use super::shapes::Shapes;
use crate::keyspace::{Asking, Keyspace, Unavailable, uptime_at};
use crate::scripting::lua;

/// How many scripts of transactions a node runs at one time. Each takes a thread and an interpreter.
const SCRIPTS_MAX: usize = 32;
/// How many commands it executes on copies of values at one time.
const COMPUTATIONS_MAX: usize = 2;
/// How many commands hold copies of values at one time, and how many of them copies of large ones.
const FIRST_PARTS_MAX: usize = 16;
const COPIES_MAX: usize = 4;
/// With a smaller pool for requests than this, those limits shrink in proportion, down to a quarter.
const FULL_POOL_BYTES: usize = 256 << 20;

pub(super) struct Coordinator {
    shards: Arc<dyn Keyspace>,
    /// The id of the first attempt. The others count up from it.
    first_id: u64,
    attempts: AtomicU64,
    scripts: Arc<Semaphore>,
    idle_threads: Arc<IdleThreads>,
    shapes: Mutex<Shapes>,
    first_parts: Arc<Semaphore>,
    copies: Arc<Semaphore>,
    computations: Semaphore,
}

impl Coordinator {
    pub(super) fn new(shards: Arc<dyn Keyspace>, pool_bytes: usize) -> Self {
        let quarters = (pool_bytes / (FULL_POOL_BYTES / 4)).clamp(1, 4);
        let permits = |max: usize| Semaphore::new((max * quarters).div_ceil(4));
        Coordinator {
            shards,
            first_id: RandomState::new().hash_one(()),
            attempts: AtomicU64::new(0),
            scripts: Arc::new(permits(SCRIPTS_MAX)),
            idle_threads: Arc::default(),
            shapes: Mutex::default(),
            first_parts: Arc::new(permits(FIRST_PARTS_MAX)),
            copies: Arc::new(permits(COPIES_MAX)),
            computations: permits(COMPUTATIONS_MAX),
        }
    }

    pub(super) fn attempts(&self) -> u64 {
        self.attempts.load(Ordering::Relaxed)
    }

    pub(super) fn expects_several_shards(&self, request: &Command) -> bool {
        let mut calls = request.commands().iter().filter_map(Command::as_call);
        calls.any(|call| {
            let topology = self.shards.topology();
            topology.shards().len() > 1 && lock(&self.shapes).spans_shards(call, &topology)
        })
    }

    /// Executes a transaction up to its decision, and leaves the rest to a task.
    async fn execute(
        self: &Arc<Self>,
        request: &Command,
        site: ScriptSite,
        limits: WaitLimits,
    ) -> Result<Reply, Unavailable> {
        let Executed { reply, completion } = execute_unless(&**self, request, site, limits).await?;
        if let Some(completion) = completion {
            let this = self.clone();
            tokio::spawn(spans::within(
                spans::current(),
                async move { completion.run(&*this).await },
            ));
        }
        Ok(reply)
    }
}

impl Executor for Coordinator {
    fn transact(
        self: Arc<Self>,
        request: Command,
        site: ScriptSite,
        limits: WaitLimits,
    ) -> Asking<'static, Reply> {
        Box::pin(async move { self.execute(&request, site, limits).await })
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
        uptime_at(Instant::now())
    }

    fn random(&self) -> u64 {
        self.first_id.wrapping_add(self.attempts.fetch_add(1, Ordering::Relaxed))
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let _permit = self.computations.acquire().await;
        tokio::task::spawn_blocking(work).await.ok()
    }

    async fn reserve(&self, resource: Resource) -> Option<Permit> {
        let semaphore = match resource {
            Resource::Interpreter => &self.scripts,
            Resource::FirstParts => &self.first_parts,
            Resource::Copies => &self.copies,
        };
        let permit = semaphore.clone().acquire_owned().await.ok()?;
        Some(Box::new(permit))
    }

    fn spare_memory(&self, bytes: usize) -> Option<Permit> {
        let reservation = lua::spare_memory(bytes)?;
        Some(Box::new(reservation))
    }

    fn script_memory(&self) -> Option<Box<dyn ScriptMemory>> {
        lua::LuaEvaluator.memory()
    }

    async fn copy_replica(&self, shard: Slot, at: UnixMillis) -> Option<ReplicaCopy> {
        let fork = Mutex::new(self.shards.copy_replica(shard, at).await.ok()??);
        let copy: ReplicaCopy = Box::new(move |commands: &[Command]| lock(&fork).predict(commands));
        Some(copy)
    }

    fn expect_keys(&self, call: &Call) -> ExpectedKeys {
        let topology = self.shards.topology();
        lock(&self.shapes).expect(call, &topology)
    }

    fn learn_keys(&self, call: &Call, found: &FoundKeys) {
        lock(&self.shapes).learn(call, found);
    }

    fn start(&self, call: &Call, now: UnixMillis, has_restarted: bool) -> ScriptThread {
        ScriptThread::new(self.idle_threads.clone(), call.clone(), now, has_restarted)
    }
}
