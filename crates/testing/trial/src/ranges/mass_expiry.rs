//! A scenario: thousands of leases run out while a shard is down. Before feature level 12, the end of each waits for that shard.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId};
use quorate_duties::root_calls::{Execute, Tick};
use quorate_etcd_keyspace::client::{BeginRanges, GetLastCommits};
use quorate_kv::request::{Command, LeaseGrantRequest, LeaseId, Level};
use quorate_node::Node;
use quorate_node::error::Error;
use quorate_node::service::NodeResponse;
use quorate_sim::{Bounds, Clients, Cluster, Failure, Fault, Plan, Workload};

use super::ask;
use crate::members;
use crate::testbed::Testbed;

const TICK: Duration = Duration::from_millis(100);
/// Fewer than there are leases.
const REQUESTS_MAX: usize = 1400;
const GRANTS_PER_TICK: i64 = 400;

/// Runs it.
///
/// # Errors
/// If a client is refused because of the load.
pub fn run(mutants: Mutants) -> Result<(), Failure> {
    let (safety, liveness) = (Duration::from_secs(13), Duration::from_secs(1));
    let mut plan = Plan::calm(1, &Bounds { safety, liveness, ..Bounds::default() });
    plan.mix.network.in_order = true;
    let outcome = Testbed::new(&plan, 1, Level(11)).simulate(Scenario::default(), &|config| {
        (config.raft.mutants, config.raft.requests_max) = (mutants, REQUESTS_MAX);
        config.ends_leases_on_time = true;
    });
    outcome.result.map(drop)
}

#[derive(Default)]
struct Scenario {
    ticks: i64,
    was_refused: bool,
}

impl Workload<Node> for Scenario {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(TICK, 0);
    }

    fn wake(&mut self, _: u64, clients: &mut Clients<'_, Node>) {
        self.ticks += 1;
        clients.wake_after(TICK, 0);
        for node in clients.machines() {
            ask(clients, node, Tick.into());
            if self.ticks > 110 {
                ask(clients, node, GetLastCommits.into());
            }
        }
        let Some(node) = clients.cluster().live().next().map(|(node, _)| node) else { return };
        match self.ticks {
            30 => {
                let begin = BeginRanges { shards: 1, replicas: 1 };
                ask(clients, node, begin.into());
            }
            60 => {
                let directory = members::directory(&clients.cluster());
                if let Some(node) = directory.ranges().first().and_then(|it| it.nodes().next()) {
                    clients.inflict(Fault::Crash { node, down: 70 * TICK, mid_write: false });
                }
            }
            95..99 => {
                for id in (0..GRANTS_PER_TICK).map(|it| LeaseId(self.ticks * GRANTS_PER_TICK + it))
                {
                    let grant = Command::LeaseGrant(LeaseGrantRequest { id, ttl_seconds: 2 });
                    ask(clients, node, Execute(grant).into());
                }
            }
            _ => {}
        }
    }

    fn reply(&mut self, _: NodeId, _: RequestId, it: NodeResponse, _: &mut Clients<'_, Node>) {
        self.was_refused |=
            matches!(it.reply::<GetLastCommits>(), Some(Err(Error::TooManyRequests)))
                || matches!(it, NodeResponse::Failed(Error::TooManyRequests));
    }

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        if self.was_refused { Err("a client was refused".into()) } else { Ok(()) }
    }
}
