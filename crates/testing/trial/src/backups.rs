//! Takes backups through random machines with the server's code, restores each into memory, and checks it.
//!
//! The part has its own keys, topic and groups, so it fits into any run with the Redis keyspace and Kafka's coordinators.
//!
//! | file | its writers | its rules |
//! |---|---|---|
//! | `backups/redis.rs` | increment a counter in each shard | The counters are equal. |
//! | `backups/kafka.rs` | write to two partitions and a group | A transaction is in all or none. No offset is beyond the end. |
//!
//! A backup must also have each transaction that was acknowledged before it began, and one backup must succeed after healing.
//! The cut of an RDB file has the same rules for the counters.
//! `backups/archive.rs` has the same writers and rules for the restore points of an archive.

pub(crate) mod archive;
mod kafka;
mod redis;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join;
use quorate_backup::{Appendix, BackupScope, BackupService, text};
use quorate_core::{Mutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_duties::{BoxFuture, LocalNode};
use quorate_engine::{AnyEngine, EngineError};
use quorate_keyspaces::KEYSPACES;
use quorate_keyspaces::exports::restore_partition;
use quorate_members::LocalMember;
use quorate_multiraft::Model;
use quorate_node::Node;
use quorate_node::directory::RestoredShard;
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_raft::Membership;
use quorate_sim::{Bounds, Clients, Cluster, Outcome, Plan, Workload};
use tokio::sync::mpsc::channel;

use crate::duties::{Duties, lock};
use crate::ensemble::{Ensemble, Part, Tallies};
use crate::kafka::files::Harm;
use crate::members;
use crate::slots::{self, PlannedStops, SlotTrial};
use crate::testbed::Testbed;

const TICK: u64 = 0;
const TICK_EVERY: Duration = Duration::from_millis(60);
/// Calls to peers take so much longer than Raft's messages, so that whole transactions fit between the members' views.
const PEER_DELAYS: Range<Duration> = Duration::from_millis(2)..Duration::from_millis(200);
/// How many transactions of each keyspace are in flight at most.
const WRITERS_MAX: usize = 2;

/// See the module.
pub(crate) struct BackupTrial {
    duties: Duties,
    ledger: SharedLedger,
    /// Each Redis writer, Kafka writer and backup in flight holds a clone of its counter.
    in_flight: [Arc<()>; 3],
}

type SharedLedger = Arc<Mutex<BackupLedger>>;
/// Gives an empty volume the first state of a restored shard.
type FillVolume<'a, V> = &'a dyn Fn(V, &RestoredShard) -> Result<V, EngineError>;

#[derive(Default)]
struct BackupLedger {
    /// The machines that are up, and their services.
    nodes: SortedMap<NodeId, LocalNode>,
    services: SortedMap<NodeId, BackupService>,
    last_producer: i64,
    acknowledged: AcknowledgedWrites,
    /// How many cuts have passed the checks, with transactions of both keyspaces in them.
    checked: u64,
    /// The same for the cuts of RDB files.
    exported: u64,
    has_checked_after_healing: bool,
    last_error: String,
    violation: Option<String>,
}

#[derive(Clone, Default)]
struct AcknowledgedWrites {
    increments: i64,
    /// Each Kafka transaction has a producer of its own.
    producers: SortedSet<i64>,
}

/// The frame of a seed's plan. A member may keep the views of a failed backup for a minute.
pub fn bounds(_seed: u64, command: &str) -> Bounds {
    Bounds {
        nodes: 4,
        safety: Duration::from_secs(10),
        liveness: Duration::from_secs(120),
        command: command.to_owned(),
        ..Bounds::default()
    }
}

/// Runs one plan with backups of Redis and Kafka shards that split and move, and checks it. One seed in four has no faults.
pub fn judge(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let seed = plan.replay.seed;
    let is_calm = seed.is_multiple_of(4);
    let plan = &if is_calm { PlannedStops::calm_plan(plan) } else { plan.clone() };
    let mut testbed = Testbed::new(plan, 1, LEVEL);
    let parts =
        Ensemble::of(SlotTrial::new(20, 3, None, testbed.machines)).with(BackupTrial::new(mutants));
    let topics = crate::kafka::Setting::of_feeds(if is_calm { Harm::None } else { Harm::Errors });
    let parts = topics.install(&mut testbed, parts);
    testbed.run(parts, &|config| slots::configure(seed, mutants, config))
}

impl BackupTrial {
    pub(crate) fn new(mutants: Mutants) -> Self {
        let ledger = SharedLedger::default();
        let shared = ledger.clone();
        let mut duties = Duties::new(mutants, move |node, services| {
            quorate_redis_duties::orphans::start(node);
            quorate_kafka_keyspace::verdicts::start(node);
            let member = LocalMember {
                node: node.clone(),
                vitals: Default::default(),
                election_timeout: Duration::from_secs(1),
                serves_redis: true,
                removal_checks: [].into(),
            };
            member.start_survey(Default::default(), services);
            let service = BackupService::start(&member, KEYSPACES.backup_parts(), services);
            lock(&shared).nodes.insert(node.me(), node.clone());
            lock(&shared).services.insert(node.me(), service);
        });
        duties.peer_delays = Some(PEER_DELAYS);
        BackupTrial { duties, ledger, in_flight: Default::default() }
    }

    fn start_tasks(&self, clients: &mut Clients<'_, Node>) {
        let service = lock(&self.ledger).services.get(&clients.any_machine()).cloned();
        let Some(service) = service else { return };
        let (node, ledger) = (service.node().clone(), || self.ledger.clone());
        // Writers need some time between two backups.
        let backups_max = usize::from(clients.rng().below(4) == 0);
        let cut = match clients.rng().below(3) {
            0 => redis::export(service.member, ledger()).boxed(),
            _ => back_up(service, ledger(), clients.is_healed()).boxed(),
        };
        let tasks: [(usize, BoxFuture<'static, Option<()>>); 3] = [
            (WRITERS_MAX, redis::transact(node.clone(), ledger()).boxed()),
            (WRITERS_MAX, kafka::transact(node.clone(), ledger()).boxed()),
            (backups_max, cut),
        ];
        for ((count_max, task), counter) in tasks.into_iter().zip(&self.in_flight) {
            spawn_up_to(count_max, counter, &node, task);
        }
    }
}

/// Starts a task that holds a clone of `counter`, unless so many tasks hold one already.
fn spawn_up_to(
    count_max: usize,
    counter: &Arc<()>,
    node: &LocalNode,
    task: BoxFuture<'static, Option<()>>,
) {
    if Arc::strong_count(counter) <= count_max {
        let counter = counter.clone();
        node.spawn("backup trial", task.map(move |_| drop(counter)));
    }
}

async fn back_up(service: BackupService, ledger: SharedLedger, is_healed: bool) -> Option<()> {
    let before = lock(&ledger).acknowledged.clone();
    let file = save(&service).await.map_err(|why| lock(&ledger).last_error = why).ok()?;
    let mut ledger = lock(&ledger);
    let checked = match file {
        Some(file) => check(&file, &before),
        None if before.increments == 0 && before.producers.is_empty() => Ok(()),
        None => Err("all shards are missing without a warning".into()),
    };
    match checked {
        Err(why) => {
            ledger.violation = Some(format!("in a backup through {}, {why}", service.node().me()))
        }
        Ok(()) if before.increments > 0 && !before.producers.is_empty() => {
            ledger.checked += 1;
            ledger.has_checked_after_healing |= is_healed;
        }
        Ok(()) => {}
    }
    Some(())
}

/// The appendix of a cut; none if the backup has only etcd's keys.
async fn save(service: &BackupService) -> Result<Option<Vec<u8>>, String> {
    let backup = service.take(BackupScope::All).await?;
    let Some(manifest) = &backup.manifest else { return Ok(None) };
    if manifest.is_salvaged() {
        return Err("the backup is salvaged".into());
    }
    let (pieces, mut received) = channel(1);
    let sending = backup.send_appendix(&pieces);
    let receiving = async move {
        let mut file = Vec::new();
        while let Some(piece) = received.recv().await.expect("the sender is not dropped")? {
            file.extend_from_slice(&piece);
        }
        Ok(Some(file))
    };
    join(sending, receiving).await.1
}

fn check(file: &[u8], before: &AcknowledgedWrites) -> Result<(), String> {
    let appendix = Appendix::from_bytes(file).map_err(text)?;
    let (manifest, members) = (appendix.manifest(), Membership::of_voters([NodeId(1)]));
    if let Some(what) = manifest.missing().next() {
        return Err(format!("no state has {what}"));
    }
    let (directory, shards) = manifest.directory.restored(&manifest.states, &members);
    let chunks = |shard: &RestoredShard| shard.state.map(|at| appendix.chunks(at));
    let fill = |engine: AnyEngine, shard: &RestoredShard| {
        KEYSPACES.restore_shard(engine, shard, chunks(shard), 0)
    };
    redis::check(restore(&shards, &fill)?, before.increments)?;
    let partitions = kafka::restore_partitions(&directory, &shards, &|volume, shard| {
        restore_partition(volume, shard, chunks(shard))
    })?;
    kafka::check(&restore(&shards, &fill)?, &partitions, &before.producers)
}

/// The first states of one data model's shards in the restored cluster.
fn restore<M: Model<Volume = AnyEngine, Options = Mutants>>(
    shards: &[RestoredShard],
    fill: FillVolume<'_, AnyEngine>,
) -> Result<Vec<M>, String> {
    let states = shards.iter().filter(|it| it.kind == M::KIND).map(|shard| {
        let engine = fill(AnyEngine::in_memory(), shard).map_err(text)?;
        Ok(M::open(engine, &Mutants::NONE).state)
    });
    states.collect()
}

impl Part for BackupTrial {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let BackupLedger { checked, exported, .. } = *lock(&self.ledger);
        vec![("backups with transactions restored", checked), ("cuts of RDB files", exported)]
    }

    fn handles_locks(&self) -> bool {
        true
    }
}

impl Workload<Node> for BackupTrial {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.duties.start(clients);
        clients.wake_after(TICK_EVERY, TICK);
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.duties.booted(node, clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        self.duties.wake(token, clients);
        if token == TICK && !self.is_done() {
            self.start_tasks(clients);
            self.duties.run(clients);
            clients.wake_after(TICK_EVERY, TICK);
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        self.duties.reply(node, id, response, clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        let machine = clients.layout().machine_of(node);
        lock(&self.ledger).nodes.remove(&machine);
        lock(&self.ledger).services.remove(&machine);
        self.duties.crashed(node, orphans, clients);
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        lock(&self.ledger).violation.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        lock(&self.ledger).has_checked_after_healing
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.invariant(NodeId(0), cluster)?;
        if self.is_done() {
            return Ok(());
        }
        let BackupLedger { acknowledged, last_error, .. } = &*lock(&self.ledger);
        let (redis, kafka) = (acknowledged.increments, acknowledged.producers.len());
        let why = format!(
            "no backup succeeds after {redis} Redis and {kafka} Kafka transactions: {last_error}"
        );
        Err(members::stalled(&why, cluster))
    }
}
