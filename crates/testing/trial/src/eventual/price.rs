//! The price of each choice of consistency, measured on five simulated nodes with the server's settings.
//!
//! A client writes a new key through any node. As soon as that is acknowledged, it reads the key through any node. The read is
//! stale if it finds nothing. Times are virtual: they count messages and syncs, and no processor time.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, RequestId, SortedMap};
use quorate_node::levels::LEVEL;
use quorate_node::service::{NodeRequest, NodeResponse};
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_redis::command::{Expiry, Set, SetCondition};
use quorate_redis::{Command, Reply, Slot};
use quorate_redis_duties::CreateSlots;
use quorate_redis_duties::SlotCommand;
use quorate_redis_eventual::machine as eventual;
use quorate_sim::{Bounds, Clients, Cluster, Fault, Plan, Time, Workload};

use super::NODES;
use super::clients::{ask, declare, leader, response_in};
use crate::testbed::Testbed;
use crate::{members, slots};

/// How long a sync of a disk takes.
pub const SYNC: Range<Duration> = Duration::from_micros(500)..Duration::from_micros(1500);
/// A request that takes longer counts as failed.
pub const DEADLINE: Duration = Duration::from_secs(1);
/// The nodes on the small side of the partition.
const MINORITY: [NodeId; 2] = [NodeId(1), NodeId(2)];
const SHARDS: u32 = 10;
/// The server's default.
const REPLICAS: u32 = 5;
/// When the keyspaces exist, all homes count as complete, and the network is cut.
const CUT_AT: Duration = Duration::from_secs(16);
/// When clients begin. All nodes have noticed the cut by then.
const BEGINS_AT: Duration = Duration::from_secs(20);
/// The time between two writes of any choices.
const PAUSE: Duration = Duration::from_millis(12);

/// N, R and W; none for linearizable keys with five replicas.
pub type Choice = Option<[u32; 3]>;

/// The network of a measurement.
#[derive(Clone, Copy, Debug)]
pub struct Network {
    /// How long a message takes one way. It takes up to a tenth and 0.1 ms longer.
    pub delay: Duration,
    /// Whether two nodes are cut off from the other three.
    pub is_split: bool,
}

/// The writes or the reads of one choice.
#[derive(Clone, Debug, Default)]
pub struct Requests {
    /// How many were sent to the two nodes of the minority, and to the three others.
    pub sent: [u32; 2],
    /// How many of those succeeded in time.
    pub succeeded: [u32; 2],
    latencies: Vec<Duration>,
}

/// What was measured of one choice.
#[derive(Clone, Debug, Default)]
pub struct Price {
    /// The writes.
    pub writes: Requests,
    /// The reads.
    pub reads: Requests,
    /// The reads that missed the write before them.
    pub stale_reads: u32,
}

impl Requests {
    /// The mean latency of those that succeeded.
    pub fn mean(&self) -> Option<Duration> {
        self.latencies.iter().sum::<Duration>().checked_div(self.latencies.len() as u32)
    }
}

/// Measures so many writes of each choice, in one run.
///
/// # Errors
/// Why the run could not measure them.
pub fn measure(
    choices: &[Choice],
    network: Network,
    writes: u32,
    seed: u64,
) -> Result<Vec<Price>, String> {
    let writes = writes * choices.len() as u32;
    let safety = BEGINS_AT + PAUSE * writes + 2 * DEADLINE;
    let bounds = Bounds { nodes: NODES, safety, liveness: Duration::ZERO, ..Bounds::default() };
    let mut plan = Plan::calm(seed, &bounds);
    plan.mix.network.delay = network.delay..network.delay * 11 / 10 + Duration::from_micros(100);
    plan.mix.disk.sync = SYNC;
    let prices = vec![Price::default(); choices.len()];
    let (choices, open) = (choices.to_vec(), SortedMap::new());
    let workload =
        Measurement { choices, network, writes, written: 0, is_ready: false, open, prices };
    let outcome = Testbed::new(&plan, 1, LEVEL).simulate(workload, &|_| {});
    outcome.result.map(|_| outcome.workload.prices).map_err(|failure| failure.to_string())
}

struct Measurement {
    choices: Vec<Choice>,
    network: Network,
    writes: u32,
    written: u32,
    is_ready: bool,
    open: SortedMap<RequestId, Open>,
    prices: Vec<Price>,
}

#[derive(Clone, Copy)]
struct Open {
    /// The number of its key, which also gives the choice.
    number: u32,
    is_write: bool,
    sent_at: Time,
}

/// The tokens of wake-ups.
const PREPARE: u64 = 0;
const WRITE: u64 = 1;

fn side_of(node: NodeId) -> usize {
    usize::from(!MINORITY.contains(&node))
}

impl Measurement {
    fn prepare(&mut self, clients: &mut Clients<'_, Node>) {
        let names = Vec::from_iter((0..self.choices.len()).map(|choice| format!("{choice}:")));
        let prefixes =
            names.iter().zip(&self.choices).filter_map(|(name, it)| Some((name.as_str(), (*it)?)));
        if !members::directory(&clients.cluster()).shards().is_empty() {
            self.is_ready = declare(&Vec::from_iter(prefixes), clients);
        } else if let Some(leader) = leader(&clients.cluster()) {
            let body = CreateSlots { shards: SHARDS, replicas: REPLICAS }.into();
            clients.ask(leader, NodeRequest::new(DEFAULT_GROUP, body));
        }
        if clients.now().since_start() < CUT_AT {
            clients.wake_after(Duration::from_millis(100), PREPARE);
        } else if self.network.is_split {
            clients.inflict(Fault::Partition {
                side: MINORITY.to_vec(),
                lasts: Duration::from_secs(86_400),
            });
        }
    }

    fn requests(&mut self, open: Open) -> &mut Requests {
        let price = &mut self.prices[open.number as usize % self.choices.len()];
        if open.is_write { &mut price.writes } else { &mut price.reads }
    }

    fn send(&mut self, number: u32, is_write: bool, clients: &mut Clients<'_, Node>) {
        let (node, choice) = (clients.any_node(), number as usize % self.choices.len());
        let (key, value) = (Bytes::from(format!("{choice}:{number}")), Bytes::from_static(b"v"));
        let id = if self.choices[choice].is_some() {
            let command =
                if is_write { eventual::Command::Set(value) } else { eventual::Command::Get };
            ask(node, key, command, 0, clients)
        } else {
            let (slot, expiry, condition) = (Slot::of(&key), Expiry::Never, SetCondition::Always);
            let command = match is_write {
                true => Command::Set(Set { key, value, expiry, condition, gives_old: false }),
                false => Command::Get { key },
            };
            slots::ask(node, slot, command, clients)
        };
        let open = Open { number, is_write, sent_at: clients.now() };
        self.requests(open).sent[side_of(node)] += 1;
        self.open.extend(id.map(|id| (id, open)));
    }
}

impl Workload<Node> for Measurement {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(Duration::ZERO, PREPARE);
        clients.wake_after(BEGINS_AT, WRITE);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if token == PREPARE {
            self.prepare(clients);
        } else if self.written < self.writes {
            self.send(self.written, true, clients);
            self.written += 1;
            clients.wake_after(PAUSE, WRITE);
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some(open) = self.open.remove(&id) else { return };
        let latency = clients.now() - open.sent_at;
        let is_nil = match response.reply::<SlotCommand>() {
            Some(Ok(Reply::Refused(_)) | Err(_)) => return,
            Some(Ok(reply)) => matches!(reply, Reply::Missing),
            None => match response_in(response) {
                Some(Ok(reply)) => reply == eventual::Reply::Value(None),
                _ => return,
            },
        };
        if latency > DEADLINE {
            return;
        }
        let requests = self.requests(open);
        requests.succeeded[side_of(node)] += 1;
        requests.latencies.push(latency);
        if open.is_write {
            self.send(open.number, false, clients);
        } else {
            self.prices[open.number as usize % self.choices.len()].stale_reads += u32::from(is_nil);
        }
    }

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        if self.is_ready { Ok(()) } else { Err("the keyspaces were not created in time".into()) }
    }
}
