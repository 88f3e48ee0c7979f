//! A scenario: a recovery cancels the split of a shard, while its only replica is still being copied.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{GroupId, Mutants, NodeId, RequestId, SortedMap};
use quorate_duties::event_loops::Propose;
use quorate_duties::root_calls::{Execute, Tick};
use quorate_etcd_keyspace::client::{BeginRanges, SplitRange};
use quorate_kv::request::Command;
use quorate_multiraft::health::NodeReport;
use quorate_multiraft::recovery;
use quorate_node::levels::LEVEL;
use quorate_node::service::{NodeResponse, RequestBody};
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_sim::{Bounds, Clients, Cluster, Failure, Fault, Plan, Workload};

use super::ask;
use super::requests::put;
use crate::engine_disks::Disks;
use crate::members;
use crate::testbed::Testbed;

const TICK: Duration = Duration::from_millis(100);

/// Runs it. The node of the replica may restart during the copy.
///
/// # Errors
/// If a half stays on the disk.
pub fn run(mutants: Mutants, restarts: bool) -> Result<(), Failure> {
    let (safety, liveness) = (Duration::from_secs(20), Duration::from_secs(1));
    let mut plan = Plan::calm(1, &Bounds { safety, liveness, ..Bounds::default() });
    plan.mix.network.in_order = true;
    let testbed = Testbed::new(&plan, 1, LEVEL);
    let scenario = Scenario { engines: testbed.engines(), restarts, ticks: 0, halves: Vec::new() };
    let outcome = testbed.simulate(scenario, &|config| {
        config.raft.mutants = mutants;
        config.placement.split_directly_bytes = 0;
    });
    outcome.result.map(drop)
}

struct Scenario {
    engines: SortedMap<NodeId, Disks>,
    restarts: bool,
    ticks: u32,
    /// Those that were on the disk when the split was cancelled.
    halves: Vec<GroupId>,
}

impl Scenario {
    fn act(&mut self, clients: &mut Clients<'_, Node>) -> Option<RequestBody> {
        if self.ticks == 30 {
            return Some(BeginRanges { shards: 1, replicas: 1 }.into());
        }
        let directory = members::directory(&clients.cluster());
        let shard = directory.ranges().first()?;
        let owner = shard.nodes().next()?;
        match self.ticks {
            // An empty shard would be split directly.
            55 => Some(Execute(Command::Put(put("key".into(), "value".into()))).into()),
            60 => {
                self.engines[&owner].slow_down(50);
                Some(SplitRange { group: None, at: Some("b".into()) }.into())
            }
            70 if self.restarts => {
                clients.inflict(Fault::Crash { node: owner, down: TICK, mid_write: false });
                None
            }
            95 => {
                self.halves = self.engines[&owner].groups();
                self.halves.retain(|it| shard.halves().is_some_and(|of| of.groups().contains(it)));
                let cluster = clients.cluster();
                let root = cluster.state(owner)?.shard(DEFAULT_GROUP)?;
                // The plan takes the owner for lost.
                let mut members = root.raft().committed_membership().as_ref().clone();
                members.members.remove(&owner);
                let others = self.engines.keys().filter(|node| **node != owner);
                let request = recovery::Request {
                    shards: &[shard.group()].into(),
                    allows_empty: true,
                    level: LEVEL.0,
                    members: &members,
                    reports: &others
                        .map(|node| (*node, NodeReport::Replicas(Vec::new())))
                        .collect(),
                };
                let next = recovery::plan(&directory, request).ok()?.directory?;
                Some(Propose(next).into())
            }
            _ => None,
        }
    }
}

impl Workload<Node> for Scenario {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(TICK, 0);
    }

    fn wake(&mut self, _: u64, clients: &mut Clients<'_, Node>) {
        self.ticks += 1;
        for node in clients.machines() {
            ask(clients, node, Tick.into());
        }
        if let Some(request) = self.act(clients) {
            ask(clients, NodeId(1), request);
        }
        clients.wake_after(TICK, 0);
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let mut groups = self.engines.values().flat_map(Disks::groups);
        match groups.find(|group| self.halves.contains(group)) {
            _ if self.halves.len() < 2 => Err("the halves were not being copied".into()),
            Some(half) => Err(format!("{half} is left: {:?}", members::directory(cluster))),
            None => Ok(()),
        }
    }
}
