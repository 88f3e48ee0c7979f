//! A follower catches up under load, though no transfer lasts long enough to bring the whole partition.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{GroupId, Mutants, NodeId, RequestId, UnixMillis};
use quorate_kafka_keyspace::AskPartitions;
use quorate_kafka_keyspace::log::{Command, Request};
use quorate_kafka_wire::batch::{Builder, Compression};
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_node::{Envelope, Node};
use quorate_raft::Message;
use quorate_sim::{Bounds, Clients, Cluster, Failure, Fault, Plan, Workload};

use super::Setting;
use super::files::Harm;
use super::operator::ask;
use super::policy::Policy;
use crate::ensemble::{Ensemble, Part};
use crate::members;
use crate::replicas::Replicas;
use crate::testbed::Testbed;

const FOLLOWER: NodeId = NodeId(3);
const LARGE_BYTES: usize = 50_000;
/// The follower misses so many large records. Small ones follow until it has caught up.
const MISSED: usize = 50;
const INTERRUPTED_AFTER_BYTES: usize = 500_000;

/// Why one transfer is not enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The leader and the follower crash again and again.
    Crashes,
    /// The follower is slow, and the leader keeps no entries for it during a snapshot.
    NoBacklog,
}

struct CatchUp {
    obstacle: Obstacle,
    /// The partition, once the follower has left it.
    group: Option<GroupId>,
    received_bytes: usize,
    interruptions: usize,
    has_caught_up: bool,
}

/// Runs the scenario.
///
/// # Errors
/// If the follower does not catch up while the obstacle lasts, or is sent the partition twice.
pub fn run(obstacle: Obstacle, mutants: Mutants) -> Result<(), Failure> {
    let plan =
        Plan::calm(1, &Bounds { nodes: 3, safety: Duration::from_secs(15), ..Bounds::default() });
    let setting = Setting {
        policies: vec![Policy::ForAnHour],
        // A segment is larger than what arrives between two interruptions.
        scale: 2_000,
        harm: Harm::None,
        coordinators: 1,
        group: None,
        sends_chunks_singly: true,
    };
    let mut testbed = Testbed::new(&plan, 1, LEVEL);
    let catch_up = CatchUp {
        obstacle,
        group: None,
        received_bytes: 0,
        interruptions: 0,
        has_caught_up: false,
    };
    let parts = setting.install_without_clients(&mut testbed, Ensemble::of(catch_up), false);
    let outcome = testbed.run(parts, &|config| {
        setting.configure(config);
        (config.raft.entries_kept, config.raft.mutants) = (3, mutants);
        (config.flush_entries, config.upkeep_interval) = (1, Duration::from_millis(50));
        if obstacle == Obstacle::NoBacklog {
            config.raft.backlog_bytes_max = 0;
        }
    });
    outcome.result.map(drop)
}

fn crash(node: NodeId, down_ms: u64, clients: &mut Clients<'_, Node>) {
    clients.inflict(Fault::Crash { node, down: Duration::from_millis(down_ms), mid_write: false });
}

impl CatchUp {
    fn act(&mut self, group: GroupId, clients: &mut Clients<'_, Node>) {
        let cluster = clients.cluster();
        let end_at =
            |node| Some(cluster.state(node)?.partition(group)?.state.end_offset() as usize);
        let leader = members::rafts(group, &cluster).into_iter().find(|(_, raft)| raft.is_leader());
        let Some((leader, end)) = leader.and_then(|(node, _)| Some((node, end_at(node)?))) else {
            return;
        };
        self.has_caught_up = end > MISSED && end_at(FOLLOWER).is_some_and(|own| own + 1 >= end);
        let mut builder = Builder::default();
        builder.record(0, None, Some(&vec![7; if end < MISSED { LARGE_BYTES } else { 100 }]));
        let request =
            Request::Partition(group, Command::Append(builder.finish(Compression::None).into()));
        let at = UnixMillis(clients.now().0 / 1_000_000);
        ask(leader, AskPartitions { request, at }, clients);
        if self.received_bytes / INTERRUPTED_AFTER_BYTES > self.interruptions {
            self.interruptions += 1;
            match self.obstacle {
                Obstacle::Crashes if self.interruptions % 3 == 2 => crash(FOLLOWER, 100, clients),
                Obstacle::Crashes => crash(leader, 100, clients),
                Obstacle::NoBacklog => clients
                    .inflict(Fault::Pause { node: FOLLOWER, lasts: Duration::from_millis(300) }),
            }
        }
    }
}

impl Part for CatchUp {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }
}

impl Workload<Node> for CatchUp {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.wake(0, clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if let Some(group) = self.group {
            self.act(group, clients);
        } else {
            let follower = clients.cluster().state(FOLLOWER);
            self.group = follower.and_then(|node| Some(node.partitions().next()?.0));
            if self.group.is_some() {
                crash(FOLLOWER, 4_000, clients);
            }
        }
        if !self.has_caught_up && !clients.is_healed() {
            clients.wake_after(Duration::from_millis(20), token);
        }
    }

    fn delivers(&mut self, envelope: &Envelope) {
        for (_, message) in envelope.messages.iter().filter(|(it, _)| self.group == Some(*it)) {
            if let Message::InstallSnapshot(chunk) = message {
                self.received_bytes += chunk.bytes.len();
            }
        }
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn is_done(&self) -> bool {
        true
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let (received, missed) = (self.received_bytes, MISSED * LARGE_BYTES);
        let records = |node| {
            let replica = cluster.state(node)?.partition(self.group?)?;
            replica.state.records(0, u32::MAX).read(missed, true).ok()
        };
        if !self.has_caught_up {
            Err(format!("the follower has not caught up after {received} bytes"))
        } else if !(missed..2 * missed).contains(&received) {
            Err(format!("the follower has missed {missed} bytes, and was sent {received}"))
        } else if records(FOLLOWER).is_none()
            || cluster.nodes().any(|it| records(it) != records(FOLLOWER))
        {
            Err("the replicas differ".into())
        } else {
            Ok(())
        }
    }
}
