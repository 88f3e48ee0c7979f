//! A scenario: the leader of sleeping shards restarts with an empty disk, so quickly that no peer misses its node.
//!
//! Its new replicas know no member to greet. The followers must still wake, and elect another leader.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId};
use quorate_etcd_keyspace::client::BeginRanges;
use quorate_node::Node;
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_sim::{Bounds, Clients, Cluster, Failure, Fault, Plan, Ppm, Report, Ruin, Workload};

use super::{ask, operator};
use crate::testbed::Testbed;

/// When each step is taken, in seconds. These are also the tokens.
const BEGIN: u64 = 3;
const WIPE: u64 = 9;

/// Runs it with one of three nodes as the wiped one.
pub fn run(wiped: NodeId, mutants: Mutants) -> Result<Report, Failure> {
    let mut plan = Plan::calm(1, &Bounds::default());
    plan.mix.hints = Ppm::NEVER;
    let outcome = Testbed::new(&plan, 1, LEVEL).simulate(Scenario { wiped }, &|config| {
        config.raft.mutants = mutants;
        config.shards_sleep_after = Some(1);
    });
    outcome.result
}

struct Scenario {
    wiped: NodeId,
}

impl Workload<Node> for Scenario {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        for step in [BEGIN, WIPE] {
            clients.wake_after(Duration::from_secs(step), step);
        }
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if token == BEGIN {
            ask(clients, NodeId(1), BeginRanges { shards: 6, replicas: 3 }.into());
        } else {
            let (after, down) = (Duration::ZERO, Duration::ZERO);
            clients.inflict(Fault::Ruin { node: self.wiped, ruin: Ruin::Wiped, after, down });
        }
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        operator::unsettled(cluster).map_or(Ok(()), Err)
    }
}
