//! A scenario without faults: a shard splits whose copy takes seconds, while a client compares and writes one of its keys.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{NodeId, RequestId};
use quorate_duties::root_calls::{Execute, Tick};
use quorate_etcd_keyspace::client::{BeginRanges, SplitRange};
use quorate_kv::request::{
    Command, Compare, CompareTarget, KeyRange, Operation, Relation, Response, TxnRequest,
};
use quorate_node::Node;
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_sim::{Bounds, Clients, Cluster, Plan, Workload};

use super::ask;
use super::requests::put;
use crate::members;
use crate::testbed::Testbed;

/// When each step is taken, in milliseconds. These are also the tokens.
const BEGIN: u64 = 3_000;
const FIRST_WRITE: u64 = 9_000;
const SPLIT: u64 = 10_000;
/// The tokens of the further writes and of the ticks.
const WRITE: u64 = 20;
const TICK: u64 = 100;

/// The longest time that a write waits, if a copy is ready after so many polls, and shards of so many bytes are split directly.
/// A node polls at each tick, and more often while clients wait.
///
/// # Panics
/// If a write fails or finds another version of its key, or the shard is not split.
pub fn longest_wait(copy_polls: u32, split_directly_bytes: u64) -> Duration {
    let mut plan = Plan::calm(1, &Bounds { safety: Duration::from_secs(18), ..Bounds::default() });
    plan.mix.network.delay = Duration::from_millis(1)..Duration::from_millis(2);
    plan.mix.network.in_order = true;
    let testbed = Testbed::new(&plan, 1, LEVEL);
    testbed.slow_down_copies(copy_polls);
    let outcome = testbed.simulate(Writer::default(), &|config| {
        config.placement.split_directly_bytes = split_directly_bytes;
    });
    outcome.result.unwrap_or_else(|failure| panic!("{failure}"));
    Duration::from_nanos(outcome.workload.longest_ns)
}

#[derive(Default)]
struct Writer {
    version: i64,
    /// The write in flight, and when it was sent.
    open: Option<(RequestId, u64)>,
    longest_ns: u64,
}

impl Workload<Node> for Writer {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        for ms in [BEGIN, FIRST_WRITE, SPLIT, TICK] {
            clients.wake_after(Duration::from_millis(ms), ms);
        }
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        let request = match token {
            BEGIN => BeginRanges { shards: 1, replicas: 3 }.into(),
            SPLIT => SplitRange { group: None, at: Some("b".into()) }.into(),
            TICK => {
                for node in clients.machines() {
                    ask(clients, node, Tick.into());
                }
                return clients.wake_after(Duration::from_millis(TICK), TICK);
            }
            _ if clients.is_healed() => return,
            _ => {
                let write = put("key".into(), "value".into());
                let (range, target) =
                    (KeyRange::only(&write.key), CompareTarget::Version(self.version));
                let txn = TxnRequest {
                    compare: vec![Compare { range, relation: Relation::Equal, target }],
                    success: vec![Operation::Put(write)],
                    failure: Vec::new(),
                };
                let id = ask(clients, NodeId(1), Execute(Command::Txn(txn)).into());
                self.open = id.map(|id| (id, clients.now().0));
                return;
            }
        };
        ask(clients, NodeId(1), request);
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some((_, sent_at)) = self.open.take_if(|(open, _)| (NodeId(1), *open) == (node, id))
        else {
            return;
        };
        let is_done = matches!(response.outcome(), Some(Ok(Response::Txn(txn))) if txn.succeeded);
        assert!(is_done, "{response:?}");
        self.version += 1;
        self.longest_ns = self.longest_ns.max(clients.now().0 - sent_at);
        clients.wake_after(Duration::from_millis(WRITE), WRITE);
    }

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn is_done(&self) -> bool {
        self.open.is_none()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let directory = members::directory(cluster);
        let is_split = directory.ranges().len() == 2 && directory.retired().is_empty();
        if is_split { Ok(()) } else { Err(format!("the split is not over: {directory:?}")) }
    }
}
