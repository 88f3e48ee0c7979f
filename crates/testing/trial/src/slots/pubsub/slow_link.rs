//! A scenario: leaders drop their listeners again and again, while deliveries are in flight on a slow link.
//!
//! The publishers are answered early, and their next messages overtake those deliveries through other shards.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId};
use quorate_node::Node;
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_sim::{Bounds, Clients, Cluster, Fault, Outcome, Plan, Workload};

use super::PubSub;
use crate::ensemble::{Ensemble, Part, Tallies};
use crate::slots::{self, SlotTrial};
use crate::testbed::Testbed;

/// Shorter than an election timeout. The link stays slow for as long, so that no repeated poll overtakes a delivery.
const DELAY: Duration = Duration::from_millis(400);
/// How long the link is slow before its listeners are dropped.
const DROP_AFTER: Duration = Duration::from_millis(100);
const PERIOD: Duration = Duration::from_millis(900);
const LINKS: [(NodeId, NodeId); 3] =
    [(NodeId(1), NodeId(2)), (NodeId(2), NodeId(3)), (NodeId(3), NodeId(1))];

/// Runs the scenario on three nodes.
pub fn judge_slow_link(mutants: Mutants, seed: u64) -> Outcome<Tallies> {
    let (safety, liveness) = (Duration::from_secs(15), Duration::from_secs(60));
    let plan = Plan::calm(seed, &Bounds { nodes: 3, safety, liveness, ..Bounds::default() });
    let testbed = Testbed::new(&plan, 1, LEVEL);
    let parts = Ensemble::of(SlotTrial::new(0, 0, None, testbed.machines))
        .with(PubSub::new(u32::MAX, testbed.machines, false))
        .with(SlowLink);
    testbed.run(parts, &|config| slots::configure(0, mutants, config))
}

/// Its token counts the steps. Each link in turn is slowed in one step, and reported lost in the next.
struct SlowLink;

impl Part for SlowLink {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }
}

impl Workload<Node> for SlowLink {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(PERIOD, 0);
    }

    fn wake(&mut self, step: u64, clients: &mut Clients<'_, Node>) {
        if clients.is_healed() {
            return;
        }
        let ends = LINKS[step as usize / 2 % LINKS.len()];
        if step.is_multiple_of(2) {
            clients.inflict(Fault::SlowLink { ends, by: DELAY, lasts: DELAY });
            clients.wake_after(DROP_AFTER, step + 1);
        } else {
            clients.inflict(Fault::FalseAlarm { node: ends.0, peer: ends.1 });
            clients.wake_after(PERIOD - DROP_AFTER, step + 1);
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
