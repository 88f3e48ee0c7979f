//! Many clients' pipelines against one store in memory, with the size of each transaction.

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_redis::Refusal;

use super::*;
use crate::keyspace::{Asking, Keyspace, Member as Node, MemberId};
use crate::memory::MemoryKeyspace;

/// A transaction with this key never gets its locks.
const LOCKED: &str = "{a}locked";
/// A transaction with this key has an unknown outcome.
const LOST: &str = "{a}lost";

struct Observed {
    store: MemoryKeyspace,
    sizes: Mutex<Vec<usize>>,
}

impl Executor for Observed {
    fn transact(
        self: Arc<Self>,
        request: Command,
        _: ScriptSite,
        limits: WaitLimits,
    ) -> Asking<'static, Reply> {
        lock(&self.sizes).push(request.commands().len());
        let has = |key| request.commands().contains(&increment(key));
        let (is_locked, is_lost) = (has(LOCKED), has(LOST));
        Box::pin(async move {
            if is_lost {
                return Err(Unavailable::Unknown("silence".into()));
            }
            if !is_locked {
                return self.store.ask(Slot::FIRST, request).await;
            }
            while !limits.cancellations.iter().any(Cancellation::is_cancelled) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            Ok(Reply::Refused(Refusal::Locked))
        })
    }
}

fn shards(count: u16) -> MemoryKeyspace {
    let node = Node { id: MemberId(1), host: "node".into(), port: 1, cluster_port: 2 };
    MemoryKeyspace::new(count, vec![node])
}

fn pools() -> Arc<Pools<Observed>> {
    Arc::new(Pools::new(Arc::new(Observed { store: shards(1), sizes: Mutex::default() })))
}

fn increment(key: &'static str) -> Command {
    Command::Increment { key: Bytes::from(key), by: 1 }
}

/// Of four shards, the tags `a`, `b` and `c` are in different ones.
fn pipeline(keys: &[&'static str]) -> Command {
    Command::Batch(keys.iter().copied().map(increment).collect())
}

async fn execute(pools: &Arc<Pools<Observed>>, request: Command) -> Result<Reply, Unavailable> {
    pools
        .execute(request, ScriptSite::Coordinator, WaitLimits::default(), &shards(4).topology())
        .await
}

fn sums(sums: &[i64]) -> Result<Reply, Unavailable> {
    Ok(Reply::List(sums.iter().copied().map(Reply::Integer).collect()))
}

#[tokio::test]
async fn pipelines_share_transactions_up_to_a_limit_and_each_keeps_its_order() {
    let (pools, topology) = (pools(), shards(4).topology());
    let request = || pipeline(&["a", "b", "a", "b"]);
    let asked = (0..300).map(|_| {
        pools.execute(request(), ScriptSite::Coordinator, WaitLimits::default(), &topology)
    });
    // The first poll of each has it join, before any transaction begins.
    let mut asked: Vec<_> = asked.map(Box::pin).collect();
    for execution in &mut asked {
        assert!(futures_util::FutureExt::now_or_never(execution).is_none());
    }
    let expected = (1..=300).map(|nth| sums(&[2 * nth - 1, 2 * nth - 1, 2 * nth, 2 * nth]));
    assert_eq!(join_all(asked).await, Vec::from_iter(expected));
    assert_eq!(*lock(&pools.executor.sizes), [COMMANDS_MAX, 1200 - COMMANDS_MAX]);
    while !lock(&pools.pools).is_empty() {
        tokio::task::yield_now().await;
    }
}

#[test]
fn only_short_pipelines_of_single_keys_share_and_only_if_they_need_the_same_shards() {
    let topology = shards(4).topology();
    let class = |request| Class::of(&request, &topology).map(|(class, _)| class);
    let get = |key| Command::Get { key: Bytes::from_static(key) };
    let writes = class(pipeline(&["a", "b"]));
    assert!(writes.is_some());
    assert_eq!(class(Command::Batch(vec![get(b"b"), increment("{a}other")])), writes);
    assert_ne!(class(pipeline(&["a", "b", "c"])), writes);
    assert_ne!(class(Command::Batch(vec![get(b"a"), get(b"b")])), writes);
    assert_eq!(class(pipeline(&["a"; COMMANDS_MAX])), None);
    assert_eq!(class(Command::Transaction(vec![increment("a"), increment("b")])), None);
    for other in [Command::Tick, Command::Delete { keys: vec!["a".into(), "b".into()] }] {
        assert_eq!(class(Command::Batch(vec![increment("a"), other])), None);
    }
}

#[tokio::test]
async fn a_pipeline_that_waits_for_a_lock_lets_the_others_go_on() {
    let pools = pools();
    let wait = || {
        let pools = pools.clone();
        tokio::spawn(async move { execute(&pools, pipeline(&[LOCKED, "b"])).await })
    };
    // These take all places of the pool.
    for begun in 0..IN_FLIGHT_MAX {
        wait();
        while lock(&pools.executor.sizes).len() == begun {
            tokio::task::yield_now().await;
        }
    }
    // This one shares a transaction with the free one.
    wait();
    assert_eq!(execute(&pools, pipeline(&["a", "b"])).await, sums(&[1, 1]));
    assert_eq!(lock(&pools.executor.sizes)[IN_FLIGHT_MAX..][..2], [4, 2]);
}

#[tokio::test]
async fn no_pipeline_of_a_transaction_that_may_have_happened_runs_again() {
    let pools = pools();
    let both = [pipeline(&["a", "b"]), pipeline(&[LOST, "b"])].map(|it| execute(&pools, it));
    assert_eq!(join_all(both).await, vec![Err(Unavailable::Unknown("silence".into())); 2]);
    assert_eq!(*lock(&pools.executor.sizes), [4]);
}
