//! Redis transactions that increment a counter in each shard, and the check of the counters in a backup or an RDB file.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_backup::text;
use quorate_core::{SortedSet, UnixMillis};
use quorate_duties::LocalNode;
use quorate_engine::AnyEngine;
use quorate_members::LocalMember;
use quorate_redis::cross_shard::Record;
use quorate_redis::{Command, Reply, Slot, SlotRange, script};
use quorate_redis_duties::{ExportCut, SlotsClient};
use quorate_redis_keyspace::SlotState;
use quorate_redis_transaction::{
    Cluster, Predictor, Script, ScriptEvent, ScriptSite, Transport, execute,
};

use super::SharedLedger;
use crate::duties::lock;

/// Each of three equal shards has one.
const COUNTERS: [&str; 3] = ["{b}backed-up", "{c}backed-up", "{a}backed-up"];

/// The world of one transaction's coordinator.
struct CounterClient {
    node: LocalNode,
    shards: Mutex<Vec<SlotRange>>,
}

enum NoScript {}

pub(super) async fn transact(node: LocalNode, ledger: SharedLedger) -> Option<()> {
    let client = CounterClient { node, shards: Mutex::default() };
    client.list_shards().await?;
    let commands = COUNTERS.map(|key| Command::Increment { key: key.into(), by: 1 }).into();
    let request = Command::Guarded { versions: Vec::new(), commands };
    let executed = execute(&client, &request, ScriptSite::Coordinator).await.ok()?;
    if matches!(&executed.reply, Reply::List(all) if matches!(all[..], [Reply::Integer(_), ..])) {
        lock(&ledger).acknowledged.increments += 1;
    }
    executed.completion?.run(&client).await;
    Some(())
}

/// Commits the prepared writes whose decision some shard has, as recovery would, and compares the counters.
pub(super) fn check(shards: Vec<SlotState>, acknowledged: i64) -> Result<(), String> {
    let decisions = shards.iter().flat_map(|it| it.store.journal().decisions());
    let decided: SortedSet<_> = decisions.map(|(id, _)| id).collect();
    let mut counts = [0; COUNTERS.len()];
    for mut shard in shards {
        let (now, store) = (shard.store.now(), &mut shard.store);
        for id in &decided {
            store.apply_record(now, now, Record::Commit(*id)).map_err(text)?;
        }
        for (key, count) in COUNTERS.into_iter().zip(&mut counts) {
            take_count(store.read(now, &Command::Get { key: key.into() }).map_err(text)?, count)?;
        }
    }
    compare(counts, acknowledged)
}

/// Takes the cut of an RDB file, and compares its counters. Such a file has no prepared transactions to end.
pub(super) async fn export(member: LocalMember, ledger: SharedLedger) -> Option<()> {
    let acknowledged = lock(&ledger).acknowledged.increments;
    let cut = ExportCut::take(&member, Arc::new(|| Ok(AnyEngine::in_memory()))).await.ok()?;
    let check = || {
        let mut counts = [0; COUNTERS.len()];
        for shard in &cut.shards {
            for (key, count) in COUNTERS.into_iter().zip(&mut counts) {
                take_count(shard.read(&Command::Get { key: key.into() })?, count)?;
            }
        }
        compare(counts, acknowledged)
    };
    let (checked, me) = (check(), member.node.me());
    match checked {
        Ok(()) => lock(&ledger).exported += u64::from(acknowledged > 0),
        Err(why) => {
            lock(&ledger).violation = Some(format!("in the cut of an RDB file on {me}, {why}"));
        }
    }
    Some(())
}

/// A shard that lacks the counter leaves `count` as it is.
fn take_count(reply: Reply, count: &mut i64) -> Result<(), String> {
    if let Reply::Value(value) = reply {
        *count = String::from_utf8_lossy(&value).parse().map_err(text)?;
    }
    Ok(())
}

fn compare(counts: [i64; COUNTERS.len()], acknowledged: i64) -> Result<(), String> {
    if counts.iter().any(|count| *count != counts[0]) {
        return Err(format!("a Redis transaction is torn: the counters are {counts:?}"));
    }
    if counts[0] < acknowledged {
        return Err(format!(
            "the counters are {counts:?}, after {acknowledged} acknowledged increments"
        ));
    }
    Ok(())
}

impl CounterClient {
    async fn list_shards(&self) -> Option<()> {
        let shards = SlotsClient(&self.node).shards().await.ok().filter(|it| !it.is_empty())?;
        *lock(&self.shards) = shards.iter().map(|it| it.slots).collect();
        Some(())
    }
}

impl Transport for CounterClient {
    async fn ask(&self, slot: Slot, command: Command) -> Result<Reply, String> {
        SlotsClient(&self.node).ask(slot, command).await
    }
}

impl Cluster for CounterClient {
    type Script = NoScript;

    fn shards(&self) -> Vec<SlotRange> {
        lock(&self.shards).clone()
    }

    fn tell(&self, slot: Slot, command: Command) {
        let node = self.node.clone();
        self.node
            .spawn("backup trial", async move { SlotsClient(&node).command(slot, command).await });
    }

    async fn sleep(&self, time: Duration) {
        self.node.sleep(time).await;
        // The coordinator may be waiting for the directory to show a split.
        self.list_shards().await;
    }

    fn uptime(&self) -> Duration {
        self.node.uptime()
    }

    fn random(&self) -> u64 {
        self.node.random()
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        Some(work())
    }

    fn start(&self, _: &script::Call, _: UnixMillis, _: bool) -> NoScript {
        unreachable!("an increment is no script")
    }
}

impl Script for NoScript {
    async fn next(&mut self, _: &mut Predictor) -> ScriptEvent {
        match *self {}
    }

    fn reply(&mut self, _: Option<Reply>) {}
}
