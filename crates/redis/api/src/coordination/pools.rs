//! Group commit for pipelines across shards.
//!
//! The rounds of a transaction cost far more than the commands of a short pipeline. So only [`IN_FLIGHT_MAX`] transactions of a
//! *pool* are in flight, and the pipelines that arrive meanwhile run next as a single one, each in one piece and in its order.
//! A pipeline joins before that transaction begins, so it takes effect between its arrival and its replies.
//!
//! Pipelines that run together wait and fail together. These rules keep one from holding up the others:
//!
//! - Those of a pool need the same shards, and either all write or none does.
//! - Each command has one key, and is neither a script nor `SORT`.
//! - After [`PATIENCE`], a transaction stops waiting for locks, and makes room for the next.
//! - If a transaction did not happen, each of its pipelines runs by itself.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::lock;
use quorate_redis::extended::Extended;
use quorate_redis::script::Cancellation;
use quorate_redis::{Command, Reply, Slot};
use quorate_redis_transaction::{ScriptSite, WaitLimits};
use tokio::time::timeout;

use super::group::{self, Executor, Member};
use crate::keyspace::{Topology, Unavailable};

/// With two, one pool keeps the node and the shards' leaders busy at the same time, and two clients never wait for each other.
const IN_FLIGHT_MAX: usize = 2;
/// The most commands and bytes of a shared transaction. A pipeline with more than half of that gains nothing by sharing.
const COMMANDS_MAX: usize = 1024;
const BYTES_MAX: usize = 512 << 10;
/// As long as a leader lets a batch of several clients wait for a lock.
const PATIENCE: Duration = Duration::from_millis(300);

/// The pools of a node. Each exists while it has a transaction in flight.
pub(super) struct Pools<E> {
    executor: Arc<E>,
    pools: Mutex<HashMap<Class, Pool>>,
}

/// What the pipelines of a pool have in common.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Class {
    /// Their places in the topology, in order.
    shards: Vec<usize>,
    is_read: bool,
}

#[derive(Default)]
struct Pool {
    in_flight: usize,
    /// Each with its bytes.
    waiting: VecDeque<(Member, usize)>,
}

impl<E: Executor> Pools<E> {
    pub(super) fn new(executor: Arc<E>) -> Self {
        Pools { executor, pools: Mutex::default() }
    }

    /// Executes a transaction, together with others if it is a pipeline that may share one.
    pub(super) async fn execute(
        self: &Arc<Self>,
        request: Command,
        site: ScriptSite,
        limits: WaitLimits,
        topology: &Topology,
    ) -> Result<Reply, Unavailable> {
        let Some((class, bytes)) = Class::of(&request, topology) else {
            return self.executor.clone().transact(request, site, limits).await;
        };
        let (member, outcome) = Member::new(request, limits);
        self.join(class, member, bytes);
        outcome.await
    }

    fn join(self: &Arc<Self>, class: Class, member: Member, bytes: usize) {
        let mut pools = lock(&self.pools);
        let pool = pools.entry(class.clone()).or_default();
        pool.waiting.push_back((member, bytes));
        if pool.in_flight < IN_FLIGHT_MAX {
            pool.in_flight += 1;
            // It runs behind the connections that are ready now.
            tokio::spawn(self.clone().run(class));
        }
    }

    /// Runs one transaction after the other, until no pipeline waits.
    async fn run(self: Arc<Self>, class: Class) {
        while let Some(group) = self.next_group(&class) {
            let patience = Cancellation::default();
            let running = group::run(self.executor.clone(), group, Some(patience.clone()));
            if timeout(PATIENCE, tokio::spawn(running)).await.is_err() {
                patience.cancel();
            }
        }
    }

    fn next_group(&self, class: &Class) -> Option<Vec<Member>> {
        let mut pools = lock(&self.pools);
        let pool = pools.get_mut(class)?;
        let (mut commands, mut bytes) = (0, 0);
        let fits = |(member, more): &&(Member, usize)| {
            (commands, bytes) = (commands + member.request.commands().len(), bytes + more);
            commands <= COMMANDS_MAX && bytes <= BYTES_MAX
        };
        let count = pool.waiting.iter().take_while(fits).count();
        if count > 0 {
            return Some(pool.waiting.drain(..count).map(|(member, _)| member).collect());
        }
        pool.in_flight -= 1;
        if pool.in_flight == 0 {
            pools.remove(class);
        }
        None
    }
}

impl Class {
    /// The class and the bytes of a request, if it is a pipeline that may share a transaction.
    fn of(request: &Command, topology: &Topology) -> Option<(Class, usize)> {
        let Command::Batch(commands) = request else { return None };
        let bytes: usize = commands.iter().map(Command::bytes).sum();
        if commands.len() > COMMANDS_MAX / 2 || bytes > BYTES_MAX / 2 || request.has_call() {
            return None;
        }
        let shard_of = |command: &Command| {
            let (mut keys, mut slot) = (0, Slot::FIRST);
            command.for_each_key(&mut |key| (keys, slot) = (keys + 1, Slot::of(key)));
            // Its patterns may lock all shards.
            let is_sort = matches!(command.unwrapped().1, Command::Extended(it) if matches!(**it, Extended::Sort(_)));
            topology.place_of(slot).filter(|_| keys == 1 && !is_sort)
        };
        let mut shards: Vec<usize> = commands.iter().map(shard_of).collect::<Option<_>>()?;
        shards.sort_unstable();
        shards.dedup();
        Some((Class { shards, is_read: request.is_read() }, bytes))
    }
}

#[cfg(test)]
mod tests;
