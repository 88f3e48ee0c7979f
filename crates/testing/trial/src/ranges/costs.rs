//! What requests cost in a calm cluster, in simulated time, messages and syncs. Clients ask the nodes in turn.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, RequestId, SortedMap};
use quorate_duties::root_calls::{Execute, ReadStore};
use quorate_etcd_keyspace::client::BeginRanges;
use quorate_kv::request::{
    Command, Compare, CompareTarget, KeyRange, Operation, Query, RangeRequest, Relation, TxnRequest,
};
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_sim::{Bounds, Clients, Cluster, Fault, Plan, Workload};

use super::ask;
use super::requests::put;
use crate::members;
use crate::testbed::Testbed;

const KEYS: u64 = 1024;
/// When the keys are written, when they go into shards, and when the measurement begins.
const TIMES: [Duration; 3] =
    [Duration::from_secs(3), Duration::from_secs(4), Duration::from_secs(8)];
const OPERATOR: u64 = u64::MAX;

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// A put of one key.
    Put,
    /// A linearizable read of one key.
    Read,
    /// A transaction that compares two keys, which are far apart, and writes both.
    Transfer,
}

/// What is measured.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// The members. A shard has three replicas.
    pub nodes: usize,
    /// 0 leaves the keys in root.
    pub shards: u32,
    /// Each has one request under way.
    pub clients: u64,
    /// What they ask.
    pub request: Request,
    /// How many requests they send together.
    pub requests: u64,
    /// How long a message takes.
    pub delay: Duration,
    /// How long a sync takes.
    pub sync: Duration,
    /// Whether root's leader and one other node do not hear each other. Clients then ask a third.
    pub has_bad_link: bool,
    /// See [`PlacementConfig`](quorate_node::PlacementConfig). Such a shard splits within a second.
    pub split_writes_per_second: u32,
}

/// What one request has cost on average.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    /// Until its answer.
    pub time: Duration,
    /// Messages that each node has sent for it.
    pub messages_per_node: f64,
    /// Syncs of each node's log.
    pub syncs_per_node: f64,
    /// Entries in the logs of root and of all shards.
    pub entries: f64,
    /// How many shards there were in the end.
    pub shards: usize,
}

/// Measures it.
///
/// # Panics
/// If a request fails, though there are no faults.
pub fn measure(setup: Setup) -> Cost {
    let bounds = Bounds {
        nodes: setup.nodes,
        safety: 3 * TIMES[2],
        liveness: Duration::from_secs(60),
        ..Bounds::default()
    };
    let mut plan = Plan::calm(1, &bounds);
    let exactly = |time: Duration| time..time + Duration::from_nanos(1);
    (plan.mix.network.delay, plan.mix.disk.sync) = (exactly(setup.delay), exactly(setup.sync));
    plan.mix.network.in_order = true;
    let meter = Meter {
        setup,
        stage: 0,
        sent: 0,
        open: SortedMap::new(),
        time: 0,
        counted: (0, 0, 0),
        cost: None,
        only: None,
    };
    let outcome = Testbed::new(&plan, 1, LEVEL).simulate(meter, &|config| {
        config.raft.append_bytes_max = 4 << 10;
        config.shards_sleep_after = Some(10);
        config.placement.split_writes_per_second = setup.split_writes_per_second;
        config.placement.split_after = Duration::from_millis(500);
    });
    outcome.result.unwrap_or_else(|failure| panic!("{failure}"));
    outcome.workload.cost.expect("the verdict has seen it")
}

struct Meter {
    setup: Setup,
    stage: usize,
    sent: u64,
    /// When each request was sent, in nanoseconds.
    open: SortedMap<RequestId, u64>,
    time: u64,
    /// The messages, syncs and entries before the measurement.
    counted: (u64, u64, u64),
    cost: Option<Cost>,
    /// The only node to ask, if there is one.
    only: Option<NodeId>,
}

/// Keys that follow each other are far apart.
fn key(number: u64) -> Bytes {
    format!("{:04}", number * 389 % KEYS).into()
}

/// The committed entries of all groups.
fn entries(cluster: &Cluster<'_, Node>) -> u64 {
    let directory = members::directory(cluster);
    let groups = directory.ranges().iter().map(|shard| shard.group()).chain([DEFAULT_GROUP]);
    let commit =
        |group| cluster.live().filter_map(move |(_, node)| Some(node.raft(group)?.commit().0));
    groups.filter_map(|group| commit(group).max()).sum()
}

/// Cuts root's leader off from one node. Returns a node that hears both.
fn spoil_link(clients: &mut Clients<'_, Node>) -> NodeId {
    let leads = |node: &Node| node.shard(DEFAULT_GROUP).is_some_and(|root| root.raft().is_leader());
    let mut nodes: Vec<(bool, NodeId)> =
        clients.cluster().live().map(|(id, node)| (!leads(node), id)).collect();
    nodes.sort_unstable();
    clients.inflict(Fault::SlowLink {
        ends: (nodes[0].1, nodes[1].1),
        by: 2 * TIMES[2],
        lasts: 2 * TIMES[2],
    });
    nodes[2].1
}

impl Meter {
    fn send(&mut self, clients: &mut Clients<'_, Node>) {
        self.sent += 1;
        let keys = [key(2 * self.sent), key(2 * self.sent + 1)];
        let write = |key: &Bytes| put(key.clone(), "value".into());
        let is_there = |key| Compare {
            range: KeyRange::only(key),
            relation: Relation::NotEqual,
            target: CompareTarget::Version(0),
        };
        let body = match self.setup.request {
            Request::Put => Execute(Command::Put(write(&keys[0]))).into(),
            Request::Read => {
                let query = Query::Range(RangeRequest::of(KeyRange::only(&keys[0])));
                ReadStore { query, serializable: false }.into()
            }
            Request::Transfer => Execute(Command::Txn(TxnRequest {
                compare: keys.iter().map(is_there).collect(),
                success: keys.iter().map(write).map(Operation::Put).collect(),
                failure: Vec::new(),
            }))
            .into(),
        };
        let node = self.only.unwrap_or(NodeId(1 + self.sent % self.setup.nodes as u64));
        self.open.insert(ask(clients, node, body).expect("no node is down"), clients.now().0);
    }
}

impl Workload<Node> for Meter {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        TIMES.into_iter().for_each(|time| clients.wake_after(time, OPERATOR));
    }

    fn wake(&mut self, _: u64, clients: &mut Clients<'_, Node>) {
        self.stage += 1;
        match (self.stage, self.setup.shards) {
            (1, _) => (0..KEYS).for_each(|number| {
                ask(
                    clients,
                    NodeId(1),
                    Execute(Command::Put(put(key(number), "first".into()))).into(),
                );
            }),
            (2, 0) => {}
            (2, shards) => {
                ask(clients, NodeId(1), BeginRanges { shards, replicas: 3 }.into());
            }
            (_, shards) => {
                assert_eq!(members::directory(&clients.cluster()).ranges().len(), shards as usize);
                if self.setup.has_bad_link {
                    self.only = Some(spoil_link(clients));
                }
                let entries = entries(&clients.cluster());
                self.counted = (clients.counters().sent, clients.counters().syncs, entries);
                (0..self.setup.clients).for_each(|_| self.send(clients));
            }
        }
    }

    fn reply(
        &mut self,
        _: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some(sent_at) = self.open.remove(&id) else { return };
        assert!(matches!(response.outcome(), Some(Ok(_))), "{response:?}");
        self.time += clients.now().0 - sent_at;
        if self.sent < self.setup.requests {
            self.send(clients);
        } else if self.open.is_empty() {
            let share = |count: u64| count as f64 / self.sent as f64 / self.setup.nodes as f64;
            self.cost = Some(Cost {
                time: Duration::from_nanos(self.time / self.sent),
                messages_per_node: share(clients.counters().sent - self.counted.0),
                syncs_per_node: share(clients.counters().syncs - self.counted.1),
                entries: (entries(&clients.cluster()) - self.counted.2) as f64 / self.sent as f64,
                shards: members::directory(&clients.cluster()).ranges().len(),
            });
        }
    }

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn is_done(&self) -> bool {
        self.cost.is_some()
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.cost.map(drop).ok_or_else(|| format!("{} requests have no answer", self.open.len()))
    }
}
