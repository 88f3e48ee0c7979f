//! The leader's disk is full, and clients go on writing: another member leads, every client gets its answers, and the memory
//! of the full node stays bounded.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_core::{GroupId, Mutants, NodeId, RequestId};
use quorate_duties::root_calls::{Execute, ReadStore};
use quorate_keyspaces::KEYSPACES;
use quorate_kv::request::{
    Command, DeleteRangeRequest, KeyRange, PutRequest, Query, RangeEnd, RangeRequest,
};
use quorate_node::service::{NodeRequest, NodeResponse};
use quorate_node::wire::{WireError, decode_record, encode_record};
use quorate_node::{self as node, Durable, Node, Record};
use quorate_raft as raft;
use quorate_sim::{
    Bounds, Clients, Cluster, Fault, LogDisk, Plan, RecordCodec, Simulation, Workload,
};
use quorate_storage::log::{LogId, LogOptions};

const GROUP: GroupId = GroupId(1);
const NODES: u64 = 3;
const VALUE_BYTES: usize = 1000;
/// How often a client writes.
const WRITE_EVERY: Duration = Duration::from_millis(2);
/// When the leader's disk fills up, how long it is full, and from when on all must be well nevertheless: two looks at the
/// disk and an election later, and some for the next segment of the log to be needed.
const FILLS_AT: Duration = Duration::from_secs(2);
const FULL_FOR: Duration = Duration::from_secs(6);
const WELL_AFTER: Duration = Duration::from_secs(3);
/// How long an answer may take then.
const ANSWERED_WITHIN: Duration = Duration::from_millis(200);
const SEGMENT_BYTES: u64 = 64 << 10;
/// What may be on its way to a follower, and so wait for its disk.
const IN_FLIGHT_BYTES: usize = 64 << 10;
/// How many records may wait for a full disk: what is on its way, and what came until the leader noticed.
const WAITING_MAX: u64 = 1500;

const WRITE: u64 = 1;
const FILL: u64 = 2;
const ASK: u64 = 3;

struct Records;

impl RecordCodec<Node> for Records {
    type Error = WireError;

    fn encode(&self, record: &Record, into: &mut BytesMut) {
        encode_record(record, into);
    }

    fn decode(&self, bytes: Bytes) -> Result<Record, WireError> {
        decode_record(bytes)
    }
}

/// Writes through the others, and asks all of them for reads and deletions.
#[derive(Default)]
struct Clientele {
    full: Option<NodeId>,
    /// What was asked while all must be well, and when.
    asked: BTreeMap<RequestId, (NodeId, &'static str, Duration)>,
    answered: u64,
    written: u64,
    most_waiting: u64,
    broken: Option<String>,
}

fn key() -> KeyRange {
    KeyRange { start: "k".into(), end: RangeEnd::Single }
}

impl Clientele {
    fn ask_everybody(&mut self, clients: &mut Clients<'_, Node>) {
        let now = clients.now().since_start();
        let full = self.full.expect("it was filled");
        let leads = |node: NodeId| {
            let state = clients.cluster().state(node);
            state.and_then(|node| node.shard(GROUP)).is_some_and(|shard| shard.raft().is_leader())
        };
        if leads(full) {
            self.broken = Some(format!("{full} still leads, whose disk is full"));
        }
        for node in (1..=NODES).map(NodeId).filter(|node| *node != full) {
            let query = Query::Range(RangeRequest::of(key()));
            let read = NodeRequest::new(GROUP, ReadStore { query, serializable: false }.into());
            let delete = DeleteRangeRequest { range: key(), prev_kv: false };
            let delete = NodeRequest::new(GROUP, Execute(Command::DeleteRange(delete)).into());
            for (what, request) in [("a read", read), ("a deletion", delete)] {
                let id = clients.ask(node, request).expect("no node is down");
                self.asked.insert(id, (node, what, now));
            }
        }
    }
}

impl Workload<Node> for Clientele {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(Duration::from_secs(1), WRITE);
        clients.wake_after(FILLS_AT, FILL);
        clients.wake_after(FILLS_AT + WELL_AFTER, ASK);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if clients.is_healed() {
            return;
        }
        match token {
            WRITE => {
                let others = (1..=NODES).map(NodeId).filter(|node| Some(*node) != self.full);
                let others: Vec<NodeId> = others.collect();
                let node = *clients.rng().pick(&others);
                let command = Command::Put(PutRequest {
                    key: "k".into(),
                    value: vec![7; VALUE_BYTES].into(),
                    lease: Default::default(),
                    prev_kv: false,
                    ignore_value: false,
                    ignore_lease: false,
                });
                clients.ask(node, NodeRequest::new(GROUP, Execute(command).into()));
                clients.wake_after(WRITE_EVERY, WRITE);
            }
            FILL => {
                let leader = clients
                    .cluster()
                    .live()
                    .find_map(|(id, node)| node.shard(GROUP)?.raft().is_leader().then_some(id));
                let node = leader.expect("there is a leader by now");
                self.full = Some(node);
                clients.inflict(Fault::FullDisk { node, lasts: FULL_FOR });
            }
            _ if clients.now().since_start() < FILLS_AT + FULL_FOR - ANSWERED_WITHIN => {
                self.ask_everybody(clients);
                clients.wake_after(Duration::from_millis(50), ASK);
            }
            _ => {}
        }
    }

    fn reply(
        &mut self,
        _: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some(outcome) = response.outcome() else { return };
        self.written += u64::from(outcome.is_ok());
        let Some((node, what, asked_at)) = self.asked.remove(&id) else { return };
        let took = clients.now().since_start() - asked_at;
        if outcome.is_err() || took > ANSWERED_WITHIN {
            self.broken = Some(format!("{what} through {node} took {took:?}: {outcome:?}"));
        }
        self.answered += 1;
    }

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn invariant(&mut self, stepped: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        if let Some(host) = cluster.host(stepped) {
            self.most_waiting = self.most_waiting.max(host.persisted() - host.durable());
        }
        if self.most_waiting > WAITING_MAX {
            return Err(format!("{} records wait for a disk", self.most_waiting));
        }
        self.broken.take().map_or(Ok(()), Err)
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        match (self.asked.len(), self.answered) {
            (0, 100..) => Ok(()),
            (open, answered) => Err(format!("{answered} were answered and {open} are not")),
        }
    }
}

/// Runs a seed in which nothing goes wrong but that the leader's disk is full. Returns how many records waited for it.
fn run(seed: u64, mutants: Mutants) -> Result<u64, String> {
    let bounds = Bounds { nodes: NODES as usize, ..Bounds::default() };
    let configs = (1..=NODES).map(|me| {
        let mut raft = raft::Config::new(NodeId(me), (1..=NODES).map(NodeId).collect());
        raft.bytes_in_flight_max = IN_FLIGHT_BYTES;
        // A message's entries become one record, which must fit into a segment.
        raft.append_bytes_max = SEGMENT_BYTES as usize / 4;
        raft.mutants = mutants;
        node::Config::new(KEYSPACES, vec![GROUP], raft)
    });
    let mut options = LogOptions::new(LogId(1));
    options.segment_bytes = SEGMENT_BYTES;
    let disk = |_| LogDisk::with_options(Records, options.clone(), || Durable::in_memory(&[GROUP]));
    let plan = Plan::calm(seed, &bounds);
    let outcome = Simulation::new(plan, configs.collect(), disk, Clientele::default()).run();
    match outcome.result {
        Ok(_) => Ok(outcome.workload.most_waiting),
        Err(failure) => Err(failure.what),
    }
}

#[test]
fn a_leader_whose_disk_is_full_hands_over_and_everybody_is_answered() {
    for seed in 0..crate::sample_of(10) {
        let waiting = run(seed, Mutants::NONE).unwrap_or_else(|broken| panic!("{seed}: {broken}"));
        assert!(waiting > 10, "seed {seed}: the disk was hardly full");
    }
}

#[test]
fn a_leader_that_leads_on_without_a_disk_is_caught() {
    let broken = run(0, Mutants::only("leads_without_a_disk"));
    println!("{}", broken.expect_err("it goes unnoticed"));
}
