//! A scenario: one node after another crashes, while shards split and replicas move. The other nodes keep all their subscribers.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId};
use quorate_node::Node;
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_sim::{Bounds, Clients, Cluster, Fault, Outcome, Plan, Workload};

use super::PubSub;
use crate::ensemble::{Ensemble, Part, Tallies};
use crate::slots::{self, PlannedStops, SlotTrial};
use crate::testbed::Testbed;

const DOWN: Duration = Duration::from_millis(1500);
/// Long enough for the last node to catch up.
const PERIOD: Duration = Duration::from_secs(3);
const REPLICAS: u32 = 3;

/// Runs the scenario on three or four nodes.
pub fn judge_failovers(mutants: Mutants, seed: u64) -> Outcome<Tallies> {
    let (safety, liveness) = (Duration::from_secs(11), Duration::from_secs(60));
    let bounds = Bounds { nodes: 3 + seed as usize % 2, safety, liveness, ..Bounds::default() };
    let plan = PlannedStops::calm_plan(&Plan::calm(seed, &bounds));
    let testbed = Testbed::new(&plan, 1, LEVEL);
    let clients = PubSub::new(u32::MAX, testbed.machines, false);
    let parts = Ensemble::of(SlotTrial::new(0, REPLICAS, None, testbed.machines))
        .with(PubSub { keeps_subscribers: true, ..clients })
        .with(Crashes);
    testbed.run(parts, &|config| {
        slots::configure(0, mutants, config);
        PlannedStops::configure(config);
    })
}

struct Crashes;

impl Part for Crashes {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }
}

impl Workload<Node> for Crashes {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(PERIOD, 0);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if !clients.is_healed() {
            let node = clients.any_node();
            clients.inflict(Fault::Crash { node, down: DOWN, mid_write: true });
            clients.wake_after(PERIOD, token);
        }
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn is_done(&self) -> bool {
        true
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        Ok(())
    }
}
