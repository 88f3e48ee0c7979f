//! Runs the server's archiver with a store that fails and answers late, and checks each restore point.
//!
//! | file | what it has |
//! |---|---|
//! | `archive/store.rs` | the store and its faults |
//! | `archive/points.rs` | the rules for manifests, objects and positions |
//! | `archive/histories.rs` | the rule for disks that go back |
//! | `archive/replay.rs` | the rules for restored data |
//! | `archive/standby.rs` | the rule for a standby that follows the archive |
//! | `archive/retention.rs` | the rules for pruning, under a wrong clock and with thinning |

mod histories;
mod points;
mod replay;
mod retention;
mod standby;
mod store;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;
use quorate_archive::{
    Archive, ArchiveError, ArchiveSettings, Promotion, Thinning, WriteFence, archive_status,
    begin_timeline, set_archive,
};
use quorate_core::{Mutants, NodeId, RequestId};
use quorate_kv::request::Response;
use quorate_node::service::NodeResponse;
use quorate_node::{Config, Node};
use quorate_sim::{Clients, Cluster, Workload};

use super::{SharedLedger, TICK_EVERY, kafka, redis, spawn_up_to};
use crate::duties::{Duties, lock};
use crate::ensemble::Part;
use crate::members;
use histories::HistoryJudge;
use points::PointJudge;
use replay::ReplayJudge;
use standby::StandbyJudge;
use store::SimulatedStore;
pub(crate) use store::StoreFault;

/// A script has the token 0, and the store has those that follow.
const TICK: u64 = 1;
/// A store with random faults loses an object of the newest point at one of so many ticks.
const TICKS_PER_LOSS: u64 = 100;

/// See the module.
pub(crate) struct ArchiveTrial {
    duties: Duties,
    store: SimulatedStore,
    settings: ArchiveSettings,
    /// Whether the writers of [backups](super) run. A script has its own.
    has_writers: bool,
    /// Whether the clock is a year ahead for three seconds in nine, until the faults end.
    moves_clock: bool,
    ledger: SharedLedger,
    /// The operator and each writer in flight hold a clone of their counter.
    in_flight: [Arc<()>; 3],
    points: PointJudge,
    replays: ReplayJudge,
    standby: StandbyJudge,
    /// Whether the timeline has an end.
    has_ended: bool,
    /// Only a script that changes disks has this judge.
    histories: Option<HistoryJudge>,
    /// What the member that was asked last has said.
    has_diverged: Arc<AtomicBool>,
    healed_ms: Option<u64>,
    violation: Option<String>,
}

impl ArchiveTrial {
    /// An archive without writers, in a store without faults.
    pub(crate) fn new(mutants: Mutants, interval_ms: u64, retention_ms: u64) -> Self {
        let (ledger, store) = (SharedLedger::default(), SimulatedStore::after_token(TICK));
        let (shared, requests) = (ledger.clone(), store.requests.clone());
        let duties = Duties::new(mutants, move |node, services| {
            quorate_redis_duties::orphans::start(node);
            quorate_kafka_keyspace::verdicts::start(node);
            quorate_archive::start(node, Some(store::opener(node.me(), &requests)), services);
            lock(&shared).nodes.insert(node.me(), node.clone());
        });
        ArchiveTrial {
            duties,
            store,
            settings: ArchiveSettings {
                url: "/simulated".into(),
                interval_ms,
                retention_ms,
                ..ArchiveSettings::default()
            },
            has_writers: false,
            moves_clock: false,
            ledger,
            in_flight: Default::default(),
            points: PointJudge::default(),
            replays: ReplayJudge::default(),
            standby: StandbyJudge::default(),
            has_ended: false,
            histories: None,
            has_diverged: Arc::default(),
            healed_ms: None,
            violation: None,
        }
    }

    /// The part of a run with the Redis keyspace and Kafka's coordinators.
    pub(crate) fn of_seed(seed: u64, mutants: Mutants, is_calm: bool) -> Self {
        let mut trial = ArchiveTrial::new(mutants, [1_000, 500, 200][(seed % 3) as usize], 3_000);
        trial.set_fault(if is_calm { StoreFault::None } else { StoreFault::Random });
        if seed % 4 >= 2 {
            trial.thin_out(1_500, 1_200, 6_000);
        }
        ArchiveTrial { has_writers: true, moves_clock: seed % 5 < 2, ..trial }
    }

    /// With some seeds, an outage of the store outlasts the memory for entries.
    pub(crate) fn configure(seed: u64, config: &mut Config) {
        let bytes = if seed % 4 == 1 { 256 << 10 } else { 64 << 20 };
        config.root_memory = config.root_memory.clone().with_archive_bytes(bytes);
    }

    pub(crate) fn set_fault(&mut self, fault: StoreFault) {
        self.store.fault = fault;
    }

    /// To be called before the archive is set.
    pub(crate) fn thin_out(&mut self, after_ms: u64, every_ms: u64, retention_ms: u64) {
        (self.settings.thinning, self.settings.retention_ms) =
            (Some(Thinning { after_ms, every_ms }), retention_ms);
    }

    /// Keeps the newest point for good, as an operator does. Returns whether that has worked.
    pub(crate) fn keep_newest(&mut self) -> bool {
        let archive = store::immediately(Archive::open(self.store.objects.clone()));
        let is_kept = archive.is_ok_and(|it| store::immediately(it.keep(self.points())).is_ok());
        self.check_store().is_ok() && is_kept
    }

    pub(crate) fn set_clock(&mut self, is_a_year_ahead: bool) {
        *lock(&self.duties.clock_ahead_ms) = u64::from(is_a_year_ahead) * retention::YEAR_MS;
    }

    /// How many points have lived on in a thinned or kept copy.
    pub(crate) fn outlasting(&self) -> u64 {
        self.points.retention.outlasting
    }

    /// How often a chain has merged its small pieces.
    pub(crate) fn merges(&self) -> u64 {
        self.points.retention.merges
    }

    /// The number of the newest point.
    pub(crate) fn points(&self) -> u64 {
        self.points.newest.head.number
    }

    /// How often a chain has got a new base.
    pub(crate) fn new_bases(&self) -> u64 {
        self.points.new_bases
    }

    /// The timeline of the newest point.
    pub(crate) fn timeline(&self) -> u64 {
        self.points.timeline
    }

    /// Has the store lose the object at a place among those of the newest point. The first is of root's base.
    pub(crate) fn lose_object(&mut self, place: u64) {
        let objects = self.points.newest_objects();
        if let Some(name) = objects.get(place as usize % objects.len().max(1)) {
            lock(&self.store.objects.by_name).remove(name);
            self.points.lost.insert(name.clone());
        }
    }

    /// Whether the newest point names no lost object.
    pub(crate) fn is_whole(&self) -> bool {
        self.points.is_whole()
    }

    /// To be called before disks are copied, and while the nodes are down to get other disks.
    pub(crate) fn follow_history(&mut self) {
        match &mut self.histories {
            Some(histories) => {
                histories.read_logs_again();
                self.points.forget_commits();
                self.has_diverged = Arc::default();
            }
            None => self.histories = Some(HistoryJudge::default()),
        }
    }

    /// Asks a member whether archiving has stopped, and returns the last answer.
    pub(crate) fn has_diverged(&self, machine: NodeId) -> bool {
        if let Some(node) = self.duties.node(machine) {
            let (through, answer) = (node.clone(), self.has_diverged.clone());
            let ask = async move {
                answer.store(
                    archive_status(&through).await.ok()??.progress.has_diverged,
                    Ordering::Relaxed,
                );
                Some(())
            };
            spawn_up_to(1, &self.in_flight[0], node, ask.boxed());
        }
        self.has_diverged.load(Ordering::Relaxed)
    }

    /// Has a member begin a timeline. Returns false if it is down.
    pub(crate) fn begin_timeline(&self, machine: NodeId) -> bool {
        let Some(node) = self.duties.node(machine) else { return false };
        let through = node.clone();
        node.spawn("new timeline", async move { begin_timeline(&through).await.ok() });
        true
    }

    /// Has a member begin a planned switch. Returns false if it is down.
    pub(crate) fn begin_switch(&self, machine: NodeId) -> bool {
        let Some(node) = self.duties.node(machine) else { return false };
        let through = node.clone();
        // The command first asks all members. This leaves that out, as if a member were cut off just after its answer.
        node.spawn("switch", async move {
            let fenced = through.change_directory(|cluster| {
                let mut next = cluster.directory.successor();
                let settings = next.catalog_mut().archive.get_or_insert_default();
                settings.fence =
                    Some(WriteFence { id: 1, standby: "standby".into(), ..WriteFence::default() });
                settings.edition = through.random();
                Ok::<_, ArchiveError>((Some(next), ()))
            });
            fenced.await.ok()
        });
        true
    }

    /// Whether the newest point claims to have all acknowledged writes.
    pub(crate) fn is_sealed(&self) -> bool {
        self.points.newest.head.sealed_by != 0
    }

    /// Ends the timeline, as the promotion of another standby than the judge's does. Returns whether that has worked.
    pub(crate) fn promote(&mut self) -> bool {
        let last = self.points.newest.head.clone();
        let promotion =
            Promotion { id: last.sealed_by.max(1), point: last.number, ..Promotion::default() };
        let archive = store::immediately(Archive::open(self.store.objects.clone()));
        let is_written =
            archive.is_ok_and(|it| store::immediately(it.end_after(&last, &promotion)).is_ok());
        if let Err(why) = self.check_store() {
            self.violation.get_or_insert(why);
        }
        is_written
    }

    /// Whether a member runs, and refuses writes.
    pub(crate) fn is_fenced(&self, machine: NodeId) -> bool {
        self.duties.node(machine).is_some_and(|it| it.write_gate().is_closed())
    }

    /// No point follows a timeline's end, and no member acknowledges a write once there is a sealed point.
    fn check_fence(&mut self) -> Result<(), String> {
        let head = &self.points.newest.head;
        if std::mem::replace(&mut self.has_ended, head.promotion.is_some()) {
            return Err(format!("restore point {} follows the end of its timeline", head.number));
        }
        let ledger = lock(&self.ledger);
        match ledger
            .nodes
            .iter()
            .find(|(_, node)| head.sealed_by != 0 && !node.write_gate().is_sealed())
        {
            Some((member, _)) => Err(format!(
                "restore point {} is sealed, but {member} acknowledges writes",
                head.number
            )),
            None => Ok(()),
        }
    }

    fn start_tasks(&self, clients: &mut Clients<'_, Node>) {
        let Some(node) = self.duties.node(clients.any_machine()) else { return };
        let (directory, [operators, of_redis, of_kafka]) =
            (members::directory(&clients.cluster()), &self.in_flight);
        if !directory.is_unused() && directory.catalog().active_archive().is_none() {
            let (through, settings) = (node.clone(), self.settings.clone());
            spawn_up_to(
                1,
                operators,
                node,
                async move { set_archive(&through, settings).await.ok() }.boxed(),
            );
        }
        if self.has_writers {
            spawn_up_to(
                1,
                of_redis,
                node,
                redis::transact(node.clone(), self.ledger.clone()).boxed(),
            );
            spawn_up_to(
                1,
                of_kafka,
                node,
                kafka::transact(node.clone(), self.ledger.clone()).boxed(),
            );
        }
    }

    /// Checks the archive after each request that has changed it.
    fn check_store(&mut self) -> Result<(), String> {
        let Some(archive) = self.points.check_change(&self.store.objects)? else { return Ok(()) };
        self.check_fence()?;
        if self.is_done() {
            return Ok(());
        }
        let point = &self.points.newest;
        if self.points.needs_lost_object() {
            return match store::immediately(archive.check_sizes(point)) {
                Ok(()) => Err(format!(
                    "restore point {} lacks an object, and counts as whole",
                    point.head.number
                )),
                Err(_) => Ok(()),
            };
        }
        let history = self.histories.as_ref().map_or(Ok(()), |it| it.check(&archive, point));
        history
            .and_then(|()| self.replays.check(&archive, point))
            .and_then(|()| self.standby.check(self.store.objects.clone(), point.head.end_ms))
            .map_err(|why| format!("in restore point {}, {why}", point.head.number))
    }
}

impl Part for ArchiveTrial {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("restore points checked", self.points()),
            ("restore points replayed", self.replays.count),
            ("replayed states with their recorded hashes", self.replays.hashes),
            ("states that a standby of the archive has continued", self.standby.continued),
            ("new bases in the archive", self.new_bases()),
            ("merged pieces in the archive", self.merges()),
            ("restore points that thinning has left", self.outlasting()),
            ("objects pruned", self.points.pruned),
            ("failed requests to the archive's store", self.store.failures),
        ]
    }

    fn handles_locks(&self) -> bool {
        true
    }

    fn observe(&mut self, _: NodeId, response: &NodeResponse, _: bool) {
        if let Some(Ok(Response::Put(put))) = response.outcome() {
            self.replays.puts.extend(put.prev_kv.as_ref().map(|it| (it.key.clone(), put.revision)));
        }
    }
}

impl Workload<Node> for ArchiveTrial {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.duties.start(clients);
        clients.wake_after(TICK_EVERY, TICK);
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.duties.booted(node, clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if token == TICK && !self.is_done() {
            self.replays
                .acknowledged
                .push((clients.now().0 / 1_000_000, lock(&self.ledger).acknowledged.clone()));
            if self.moves_clock {
                self.set_clock(
                    self.healed_ms.is_none() && clients.now().since_start().as_secs() % 9 >= 6,
                );
            }
            self.start_tasks(clients);
            if matches!(self.store.fault, StoreFault::Random)
                && clients.rng().below(TICKS_PER_LOSS) == 0
            {
                self.lose_object(clients.rng().bits());
            }
            clients.wake_after(TICK_EVERY, TICK);
        }
        self.store.wake(token);
        if let Err(why) = self.check_store() {
            self.violation.get_or_insert(why);
        }
        self.duties.wake(token, clients);
        self.duties.run(clients);
        self.store.schedule_requests(clients);
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        self.duties.reply(node, id, response, clients);
        self.store.schedule_requests(clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        lock(&self.ledger).nodes.remove(&clients.layout().machine_of(node));
        self.duties.crashed(node, orphans, clients);
    }

    fn healed(&mut self, clients: &mut Clients<'_, Node>) {
        self.set_fault(StoreFault::None);
        self.healed_ms = Some(clients.now().0 / 1_000_000);
    }

    fn invariant(&mut self, stepped: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        if let Some(node) = cluster.state(stepped) {
            self.points.note_commits(node, cluster.now());
            self.histories.iter_mut().for_each(|it| it.note_commits(stepped, node));
        }
        self.violation.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.healed_ms.is_some_and(|it| it < self.replays.whole_ms)
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.invariant(NodeId(0), cluster)?;
        if self.is_done() {
            return Ok(());
        }
        let head = &self.points.newest.head;
        let acknowledged = &lock(&self.ledger).acknowledged;
        let why = format!(
            "no new restore point has all shards and some transactions; point {} began at {} ms and lacks {:?}; \
             {} Redis and {} Kafka transactions were acknowledged",
            head.number,
            head.start_ms,
            head.lacking,
            acknowledged.increments,
            acknowledged.producers.len()
        );
        Err(members::stalled(&why, cluster))
    }
}
