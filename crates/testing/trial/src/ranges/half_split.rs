//! A scenario: all nodes crash when the lower half of a split shard runs, and the upper has no state yet.
//!
//! The split is the last entry of root's log, so they restart with a directory in which it is only planned.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{GroupId, Mutants, NodeId, RequestId, SortedMap};
use quorate_duties::root_calls::{Execute, Tick};
use quorate_engine::MemoryDisk;
use quorate_etcd_keyspace::client::{BeginRanges, SplitRange};
use quorate_kv::request::Command;
use quorate_node::Node;
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_sim::{Bounds, Clients, Cluster, Failure, Fault, Plan, Workload};

use super::ask;
use super::requests::put;
use crate::engine_disks::Disks;
use crate::members;
use crate::replicas::Replicas;
use crate::testbed::Testbed;

const TICK: Duration = Duration::from_millis(100);

/// Runs it. The seed decides which node leads root.
///
/// # Errors
/// If the split does not end.
pub fn run(mutants: Mutants, seed: u64) -> Result<(), Failure> {
    let (safety, liveness) = (Duration::from_secs(25), Duration::from_secs(1));
    let mut plan = Plan::calm(seed, &Bounds { safety, liveness, ..Bounds::default() });
    plan.mix.network.in_order = true;
    let testbed = Testbed::new(&plan, 1, LEVEL);
    let scenario = Scenario { engines: testbed.engines(), ticks: 0, phase: Phase::Copying };
    let outcome = testbed.simulate(scenario, &|config| {
        config.raft.mutants = mutants;
        config.placement.split_directly_bytes = 0;
    });
    outcome.result.map(drop)
}

struct Scenario {
    engines: SortedMap<NodeId, Disks>,
    ticks: u32,
    phase: Phase,
}

enum Phase {
    Copying,
    Ready(Halves),
    /// The other nodes are down, so that root's log ends with the split.
    Split(Halves),
    Crashed,
}

#[derive(Clone)]
struct Halves {
    /// The node of their only replicas.
    owner: NodeId,
    lower: GroupId,
    /// It fails until the owner crashes.
    disk_of_upper: MemoryDisk,
}

impl Scenario {
    fn next_phase(&self, node: NodeId, clients: &mut Clients<'_, Node>) -> Option<Phase> {
        let state = clients.cluster().state(node)?;
        match &self.phase {
            Phase::Copying => {
                let planned = state.directory().ranges().first()?.halves()?;
                let (owner, engines) = self.engines.iter().find(|it| planned.is_ready_at(*it.0))?;
                let [lower, upper] = planned.groups();
                let disk_of_upper = engines.of(upper)?;
                disk_of_upper.set_failing(true);
                Some(Phase::Ready(Halves { owner: *owner, lower, disk_of_upper }))
            }
            Phase::Ready(halves) if node == halves.owner => {
                state.directory().shard(halves.lower)?;
                for node in clients.machines().into_iter().filter(|it| *it != halves.owner) {
                    clients.inflict(Fault::Crash { node, down: 30 * TICK, mid_write: false });
                }
                Some(Phase::Split(halves.clone()))
            }
            Phase::Split(halves) => {
                state.range_shards().find(|(group, _)| *group == halves.lower)?;
                halves.disk_of_upper.set_failing(false);
                clients.inflict(Fault::Crash { node, down: TICK, mid_write: false });
                Some(Phase::Crashed)
            }
            Phase::Ready(_) | Phase::Crashed => None,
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
        clients.wake_after(TICK, 0);
        let request = match self.ticks {
            30 => BeginRanges { shards: 1, replicas: 1 }.into(),
            60 => Execute(Command::Put(put("key".into(), "value".into()))).into(),
            // The ledger has forgotten the put, so root's log is idle.
            120 => SplitRange { group: None, at: Some("b".into()) }.into(),
            _ => return,
        };
        ask(clients, NodeId(1), request);
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn stepped(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        if let Some(next) = self.next_phase(node, clients) {
            self.phase = next;
        }
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let directory = members::directory(cluster);
        match self.phase {
            Phase::Crashed if directory.ranges().len() == 2 && directory.retired().is_empty() => {
                Ok(())
            }
            Phase::Crashed => Err(format!("the split is not over: {directory:?}")),
            _ => Err(format!("the nodes have not crashed: {directory:?}")),
        }
    }
}
