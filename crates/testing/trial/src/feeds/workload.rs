//! Creates the feeds, runs their tasks, and writes to their keys.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId, SortedMap, SortedSet, UnixMillis};
use quorate_duties::LocalNode;
use quorate_duties::root_calls::Execute;
use quorate_etcd_keyspace::client::{BeginRanges, ReadChanges, ReadPage, ReadWritten, SplitRange};
use quorate_kafka_catalog::{FeedDirectory, FeedEntry, NewTopic, TOPIC_REPLICAS, TopicDirectory};
use quorate_kafka_keyspace::{AskPartitions, KafkaClient};
use quorate_kv::request::{
    Command, CompactRequest, LeaseId, Operation, PutRequest, Response, TxnRequest,
};
use quorate_node::directory::Directory;
use quorate_node::error::Error;
use quorate_node::levels::KAFKA_TRANSACTIONS;
use quorate_node::service::{NodeRequest, NodeResponse, RequestBody};
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_redis::command::{Expiry, Set, SetCondition};
use quorate_redis::{Reply, Slot};
use quorate_redis_duties::SlotCommand;
use quorate_redis_duties::SplitSlots;
use quorate_sim::{Clients, Cluster, Plan, Rng, Workload};

use super::ending::Stage;
use super::rules::{Acknowledged, COUNTERS};
use crate::administrator::Administrator;
use crate::duties::{Duties, lock};
use crate::ensemble::Part;
use crate::{members, slots};

/// Separates these draws from all others of the seed.
const PURPOSE: u64 = 0x0066_6565_6473;
/// The tokens of the wake-ups. The duties have all others.
const LOOK: u64 = 0;
const WRITE: u64 = 1;
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// No Redis shard is split here once there are so many.
const SHARDS_MAX: usize = 6;
/// A node gives a request up only after seconds of faults. So one in so many requests to shards fails immediately.
const REQUESTS_PER_FAILURE: u64 = 20;
const PREFIX: &str = "feed:";
/// The hash tags of the keys. Shards are often split at these.
pub(super) const TAGS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// See the module.
pub(crate) struct Feeds {
    pub(super) feeds: Vec<Planned>,
    pub(super) stage: Stage,
    /// Whether no other part keeps shards awake, or makes their stores fail.
    pub(super) is_alone: bool,
    /// Whether the run has no faults, so that delays are checked.
    pub(super) is_calm: bool,
    pub(super) violation: Option<String>,
    /// What was yet to happen at the last look.
    pub(super) unsettled: Option<String>,
    /// The newest that any node has had.
    pub(super) directory: Directory,
    duties: Duties,
    placement: Arc<Mutex<TaskPlacement>>,
    /// The operator's tasks on each machine. A task holds the strong reference until it ends.
    jobs: SortedMap<(NodeId, Job), Weak<()>>,
    /// When etcd's keys are put into shards, if ever.
    sharded_at: Option<Duration>,
    /// The unanswered writes: their keys, and the feeds that had started before.
    pub(super) writes: SortedMap<RequestId, (String, Vec<bool>)>,
}

/// Decides where the supervisors run their tasks. A task is named by its topic, and the duties of root's leader by none.
#[derive(Default)]
struct TaskPlacement {
    is_healed: bool,
    /// The topics that have no relay now.
    paused: SortedSet<&'static str>,
    machines: SortedMap<Option<String>, SortedSet<NodeId>>,
    second_relays: u64,
}

/// One feed of a run.
pub(super) struct Planned {
    pub(super) topic: &'static str,
    feed: FeedEntry,
    /// Whether it may pass its bound.
    pub(super) is_tight: bool,
    created_at: Duration,
    /// No relay runs before this time, unless all has healed.
    paused_until: Duration,
    /// No relay runs after this time, so root's leader must stop the feed.
    pub(super) abandoned_at: Option<Duration>,
    pub(super) acknowledged: Acknowledged,
    /// How many its topic had at the last check.
    pub(super) records: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Create(usize),

    Compact,
}

impl TaskPlacement {
    /// Runs each task where production does. While faults strike, tasks also linger, run elsewhere, and are dropped.
    fn runs_on(&mut self, node: &LocalNode, topic: Option<&str>, is_leader: bool) -> bool {
        let machines = self.machines.entry(topic.map(Into::into)).or_default();
        let was_running = machines.remove(&node.me());
        let runs = match node.random() % 40 {
            _ if topic.is_some_and(|it| self.paused.contains(it)) => false,
            _ if self.is_healed => is_leader,
            0 => !is_leader,
            1..12 => is_leader,
            _ => is_leader || was_running,
        };
        machines.extend(runs.then(|| node.me()));
        self.second_relays += u64::from(topic.is_some() && runs && machines.len() > 1);
        runs
    }
}

impl Planned {
    /// What a directory says of it.
    pub(super) fn in_directory<'a>(&self, directory: &'a Directory) -> Option<&'a FeedEntry> {
        directory.feeds().find(|(topic, _)| *topic == self.topic).map(|(_, feed)| feed)
    }
}

impl Feeds {
    pub(crate) fn new(plan: &Plan, mutants: Mutants) -> Self {
        let (mut rng, faults_end) =
            (Rng::for_purpose(plan.replay.seed, PURPOSE), plan.bounds.safety);
        let kinds = [
            ("redis", true, None),
            ("etcd", false, None),
            ("tight-redis", true, Some(150)),
            ("tight-etcd", false, Some(30)),
        ];
        let feeds = kinds.map(|(topic, is_redis, bound)| Planned {
            topic,
            feed: FeedEntry {
                is_redis,
                prefix: PREFIX.into(),
                has_contents: rng.below(2) == 0,
                backlog_max: bound.unwrap_or(1 << 30),
                partitions: 1 + rng.below(2) as u32,
                ..FeedEntry::default()
            },
            is_tight: bound.is_some(),
            created_at: rng.duration(&(Duration::ZERO..faults_end / 3)),
            paused_until: Duration::ZERO,
            abandoned_at: (bound.is_some() && !is_redis)
                .then(|| rng.duration(&(faults_end / 2..faults_end))),
            acknowledged: Acknowledged::default(),
            records: 0,
        });
        let placement = Arc::<Mutex<TaskPlacement>>::default();
        Feeds {
            feeds: feeds.into(),
            stage: Stage::Loaded,
            is_alone: false,
            is_calm: false,
            violation: None,
            unsettled: Some("no feed is created".into()),
            directory: Directory::default(),
            duties: supervisors(mutants, placement.clone()),
            placement,
            jobs: SortedMap::new(),
            sharded_at: (rng.below(2) == 0)
                .then(|| rng.duration(&(Duration::ZERO..faults_end / 2))),
            writes: SortedMap::new(),
        }
    }

    /// For a run that has only the feeds and their keyspaces.
    pub(super) fn alone(self, is_calm: bool) -> Self {
        Feeds { is_alone: true, is_calm, ..self }
    }

    /// Counts a key up through any machine.
    pub(super) fn count_up(&mut self, is_redis: bool, tag: &str, clients: &mut Clients<'_, Node>) {
        let (machine, key) = (clients.any_machine(), format!("{COUNTERS}{{{tag}}}"));
        let id = if is_redis {
            let increment = quorate_redis::Command::Increment { key: key.clone().into(), by: 1 };
            slots::ask(machine, Slot::of(key.as_bytes()), increment, clients)
        } else {
            ask(machine, Execute(Command::Put(put(key.clone()))).into(), clients)
        };
        let has_started =
            |it: &Planned| it.in_directory(&self.directory).is_some_and(|it| it.start.is_some());
        let started = self.feeds.iter().map(has_started).collect();
        self.writes.extend(id.map(|id| (id, (key, started))));
    }

    fn write(&mut self, clients: &mut Clients<'_, Node>) {
        let (machine, tag) = (clients.any_machine(), *clients.rng().pick(&TAGS));
        match clients.rng().below(10) {
            0 => {
                // Expiry is a change too, which all replicas must number alike.
                let at = UnixMillis(clients.now().0 / 1_000_000 + clients.rng().below(300));
                let (key, value) = (format!("{PREFIX}brief{{{tag}}}").into(), tag.into());
                let set = Set {
                    key,
                    value,
                    expiry: Expiry::At(at),
                    condition: SetCondition::Always,
                    gives_old: false,
                };
                slots::ask(
                    machine,
                    Slot::of(tag.as_bytes()),
                    quorate_redis::Command::Set(set),
                    clients,
                );
            }
            1 => {
                let keys = SortedSet::from([tag, *clients.rng().pick(&TAGS)]).into_iter();
                let keys = keys.map(|tag| format!("{COUNTERS}{{{tag}}}")).chain(["other".into()]);
                let success = keys.map(|key| Operation::Put(put(key))).collect();
                let txn = Command::Txn(TxnRequest { success, ..TxnRequest::default() });
                ask(machine, Execute(txn).into(), clients);
            }
            draw => self.count_up(draw > 4, tag, clients),
        }
    }

    /// Creates feeds, compacts, and splits shards.
    fn operate(&mut self, clients: &mut Clients<'_, Node>) {
        let (machine, now) = (clients.any_machine(), clients.now().since_start());
        let node = clients.cluster().state(machine).filter(|it| it.level() >= KAFKA_TRANSACTIONS);
        if node.is_none() || self.directory.is_empty() || self.directory.coordinators().is_empty() {
            return;
        }
        for place in 0..self.feeds.len() {
            let planned = &self.feeds[place];
            if now >= planned.created_at && planned.in_directory(&self.directory).is_none() {
                let (topic, feed) = (planned.topic, planned.feed.clone());
                self.begin(machine, Job::Create(place), |node| create(node, topic, feed));
            }
        }
        if clients.is_healed() {
            return;
        }
        let key = format!("{COUNTERS}{{{}}}", clients.rng().pick(&TAGS));
        if self.is_alone
            && self.feeds.iter().any(|it| it.feed.is_redis && now < it.paused_until)
            && clients.rng().below(4) == 0
        {
            // The new shard gets a key whose earlier changes are not delivered yet.
            let (at, shards) = (Slot::of(key.as_bytes()), self.directory.shards());
            if let Some(shard) = shards
                .iter()
                .find(|it| it.slots().contains(&at.number()) && shards.len() < SHARDS_MAX)
            {
                ask(machine, SplitSlots { group: shard.group(), at: Some(at) }.into(), clients);
            }
        }
        let request = match clients.rng().below(20) {
            0..4 => return self.begin(machine, Job::Compact, compact),
            _ if self.sharded_at.is_none_or(|at| now < at) => return,
            _ if self.directory.ranges().is_empty() => {
                BeginRanges { shards: 1, replicas: TOPIC_REPLICAS }.into()
            }
            4 if self.directory.ranges().len() < 3 => {
                SplitRange { group: None, at: Some(key.into()) }.into()
            }
            _ => return,
        };
        ask(machine, request, clients);
    }

    /// Starts a task of the operator, unless the machine has that task in flight.
    fn begin<F: Future + Send + 'static>(
        &mut self,
        machine: NodeId,
        job: Job,
        work: impl FnOnce(KafkaClient) -> F,
    ) {
        let running = self.jobs.entry((machine, job)).or_default();
        if let Some(node) = self.duties.node(machine).filter(|_| running.strong_count() == 0) {
            let (work, alive) = (work(KafkaClient::new(node)), Arc::new(()));
            *running = Arc::downgrade(&alive);
            node.spawn("feed operator", async move { (work.await, alive) });
        }
    }

    fn pause_relays(&mut self, clients: &mut Clients<'_, Node>) {
        let (now, is_healed) = (clients.now().since_start(), clients.is_healed());
        for planned in &mut self.feeds {
            if clients.rng().below(20) == 0 {
                planned.paused_until = now + clients.rng().duration(&(LOOK_EVERY..20 * LOOK_EVERY));
            }
        }
        let is_paused = |it: &&Planned| {
            (now < it.paused_until && !is_healed) || it.abandoned_at.is_some_and(|at| now > at)
        };
        let mut placement = lock(&self.placement);
        placement.paused = self.feeds.iter().filter(is_paused).map(|it| it.topic).collect();
        placement.is_healed = is_healed;
    }
}

impl Part for Feeds {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let records = |is_redis| {
            self.feeds
                .iter()
                .filter(|it| it.feed.is_redis == is_redis)
                .map(|it| it.records)
                .sum::<u64>()
        };
        let stopped = |is_redis| {
            self.directory
                .feeds()
                .filter(|(_, it)| it.is_redis == is_redis && !it.is_live())
                .count()
        };
        vec![
            ("records of Redis feeds", records(true)),
            ("records of etcd feeds", records(false)),
            ("Redis feeds stopped at their bound", stopped(true) as u64),
            ("etcd feeds stopped at their bound", stopped(false) as u64),
            ("runs with feeds of etcd's shards", u64::from(!self.directory.ranges().is_empty())),
            (
                "runs in which a feed put a compaction off",
                u64::from(self.directory.deferred_compaction() > 0),
            ),
            ("moments with two relays of a feed", lock(&self.placement).second_relays),
        ]
    }
}

impl Workload<Node> for Feeds {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(LOOK_EVERY, LOOK);
        clients.wake_after(LOOK_EVERY, WRITE);
        self.duties.start(clients);
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.duties.booted(node, clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        match token {
            LOOK => {
                let directory = members::directory(&clients.cluster());
                if directory.version > self.directory.version {
                    self.directory = directory;
                }
                self.operate(clients);
                self.pause_relays(clients);
                match self.check(clients) {
                    Ok(unsettled) => self.unsettled = unsettled,
                    Err(violation) => self.violation = Some(violation),
                }
                clients.wake_after(LOOK_EVERY, LOOK);
            }
            WRITE if matches!(self.stage, Stage::Loaded | Stage::Healed(_)) => {
                self.write(clients);
                let pause = Duration::from_micros(clients.rng().below(50_000));
                clients.wake_after(pause, WRITE);
            }
            token => self.duties.wake(token, clients),
        }
        self.duties.run(clients);
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some((key, started)) = self.writes.remove(&id) else {
            return self.duties.reply(node, id, response, clients);
        };
        let (is_redis, count) = match response {
            _ if let Some(Ok(Reply::Integer(count))) = response.reply::<SlotCommand>() => {
                (true, *count)
            }
            _ if let Some(Ok(Response::Put(put))) = response.outcome() => {
                (false, put.prev_kv.as_ref().map_or(0, |it| it.version) + 1)
            }
            _ => return,
        };
        for (planned, was_started) in self.feeds.iter_mut().zip(started) {
            if planned.feed.is_redis == is_redis {
                planned.acknowledged.note(&key, count.unsigned_abs(), was_started);
            }
        }
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.writes.retain(|id, _| !orphans.contains(id));
        self.duties.crashed(node, orphans, clients);
        lock(&self.placement).machines.values_mut().for_each(|all| all.retain(|it| *it != node));
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.unsettled.is_none()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)?;
        self.unsettled.as_ref().map_or(Ok(()), |why| Err(members::stalled(why, cluster)))
    }
}

fn supervisors(mutants: Mutants, placement: Arc<Mutex<TaskPlacement>>) -> Duties {
    let mut duties = Duties::new(mutants, move |node, _| {
        let (placement, here) = (placement.clone(), node.clone());
        quorate_feed::supervise(node, Arc::new(|_, _| true), move |topic, is_leader| {
            lock(&placement).runs_on(&here, topic, is_leader)
        });
    });
    duties.requests_per_failure = |body| {
        let is_to_a_shard = body.call::<AskPartitions>().is_some()
            || body.call::<SlotCommand>().is_some()
            || body.call::<ReadChanges>().is_some()
            || body.call::<ReadWritten>().is_some()
            || body.call::<ReadPage>().is_some();
        is_to_a_shard.then_some(REQUESTS_PER_FAILURE)
    };
    duties
}

/// As `quorate feed create`. Root's leader starts the feed if this fails to.
async fn create(node: KafkaClient, name: &'static str, feed: FeedEntry) {
    let settings = [("retention.ms".into(), "-1".into())].into();
    let topic = NewTopic {
        name: name.into(),
        partitions: feed.partitions,
        replicas: TOPIC_REPLICAS,
        settings,
    };
    if let Ok(Ok(id)) = node.add_feed(name, &feed, Some(&topic), true).await {
        quorate_feed::start_feed(&node, id).await.ok();
    }
}

/// Compacts all history, as the etcd API does.
async fn compact(node: KafkaClient) -> Result<bool, Error> {
    let revision = node.status().await?.revision;
    let root = node.on_behalf_of(Administrator::principal());
    root.command(Command::Compact(CompactRequest { revision, physical: false })).await?;
    node.follow_compaction(revision, Duration::ZERO).await
}

fn ask(machine: NodeId, body: RequestBody, clients: &mut Clients<'_, Node>) -> Option<RequestId> {
    let user = Some(Administrator::principal());
    clients.ask(machine, NodeRequest { user, ..NodeRequest::new(DEFAULT_GROUP, body) })
}

fn put(key: String) -> PutRequest {
    let (key, value) = (key.into(), "value".into());
    PutRequest {
        key,
        value,
        lease: LeaseId(0),
        prev_kv: true,
        ignore_value: false,
        ignore_lease: false,
    }
}
