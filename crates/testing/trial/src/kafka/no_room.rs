//! A follower drops its state because a snapshot finds no room beside it, and restarts before that snapshot has come.
//!
//! Its disk is sound, so it must not report damage, which `files.rs` checks. It must also keep its log.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{GroupId, NodeId, RequestId, UnixMillis};
use quorate_duties::root_calls::MoveReplica;
use quorate_kafka_catalog::TopicDirectory;
use quorate_kafka_keyspace::AskPartitions;
use quorate_kafka_keyspace::log::{Command, Request};
use quorate_kafka_wire::batch::{Builder, Compression};
use quorate_multiraft::model::Storage;
use quorate_node::Node;
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_raft::Index;
use quorate_sim::{Bounds, Clients, Cluster, Failure, Fault, Plan, Workload};

use super::Setting;
use super::files::{self, Harm};
use super::operator::ask;
use super::policy::Policy;
use crate::ensemble::{Ensemble, Part};
use crate::members;
use crate::replicas::Replicas;
use crate::testbed::Testbed;

/// The follower stores so many records before it crashes. They fill several segments.
const STORED: i64 = 20;

/// Where the follower's replica has been before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Past {
    /// It has never moved.
    Stayed,
    /// It has left its node and come back, so the node has a tombstone of the partition.
    CameBack,
}

/// What the follower is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Leaving,
    ComingBack,
    Storing,
    MissingCompaction,
    DroppingState,
    /// Its log was durable up to this entry.
    Restarting(Index),
    CatchingUp,
    Done,
}

struct NoRoom {
    stage: Stage,
    /// The follower, and the node that has no replica at first.
    nodes: Option<(NodeId, NodeId)>,
    loss: Option<String>,
}

/// Runs the scenario.
///
/// # Errors
/// If the follower reports damage, loses entries, or does not catch up once there is room.
pub fn run(past: Past) -> Result<(), Failure> {
    let plan =
        Plan::calm(1, &Bounds { nodes: 4, safety: Duration::from_secs(20), ..Bounds::default() });
    let setting = Setting { policies: vec![Policy::Compacted], ..Setting::of_feeds(Harm::None) };
    let mut testbed = Testbed::new(&plan, 1, LEVEL);
    let stage = if past == Past::CameBack { Stage::Leaving } else { Stage::Storing };
    let parts = Ensemble::of(NoRoom { stage, nodes: None, loss: None });
    let parts = setting.install_without_clients(&mut testbed, parts, false);
    let outcome = testbed.run(parts, &|config| {
        config.raft.entries_kept = 3;
        (config.flush_entries, config.upkeep_interval) = (1, Duration::from_millis(50));
    });
    files::set_full(false);
    outcome.result.map(drop)
}

fn crash(node: NodeId, down_ms: u64, clients: &mut Clients<'_, Node>) {
    clients.inflict(Fault::Crash { node, down: Duration::from_millis(down_ms), mid_write: false });
}

/// All records have the same key, so a compaction rewrites each segment.
fn append(leader: NodeId, group: GroupId, clients: &mut Clients<'_, Node>) {
    let mut builder = Builder::default();
    builder.record(0, Some(b"key"), Some(&[7; 100]));
    let request =
        Request::Partition(group, Command::Append(builder.finish(Compression::None).into()));
    let at = UnixMillis(clients.now().0 / 1_000_000);
    ask(leader, AskPartitions { request, at }, clients);
}

impl NoRoom {
    /// Takes a step. Returns the next stage, if this one is over.
    fn act(&mut self, clients: &mut Clients<'_, Node>) -> Option<Stage> {
        let cluster = clients.cluster();
        let directory = members::directory(&cluster);
        let shard = directory.topic(Policy::Compacted.name())?.shards.first()?;
        let (group, without) = (shard.group(), cluster.nodes().find(|it| !shard.is_at(*it)));
        self.nodes = self.nodes.or(shard.nodes().last().zip(without));
        let (follower, spare) = self.nodes?;
        let (leader, _) =
            members::rafts(group, &cluster).into_iter().find(|it| it.1.is_leader())?;
        let end = cluster.state(leader)?.partition(group)?.state.end_offset();
        let replica = cluster.state(follower).and_then(|node| node.partition(group));
        match self.stage {
            Stage::Leaving if !shard.is_moving() && !shard.is_at(follower) => {
                return replica.is_none().then_some(Stage::ComingBack);
            }
            Stage::ComingBack if !shard.is_moving() && shard.is_at(follower) => {
                return Some(Stage::Storing);
            }
            Stage::Leaving | Stage::ComingBack => {
                let is_leaving = self.stage == Stage::Leaving;
                let (from, to) = if is_leaving { (follower, spare) } else { (spare, follower) };
                ask(leader, MoveReplica { group, from, to }, clients);
            }
            Stage::Storing if end < STORED => append(leader, group, clients),
            Stage::Storing => {
                let state = &replica?.state;
                if state.end_offset() >= STORED && state.size().unflushed_bytes == 0 {
                    crash(follower, 6_000, clients);
                    return Some(Stage::MissingCompaction);
                }
            }
            Stage::MissingCompaction if end < 5 * STORED => append(leader, group, clients),
            Stage::MissingCompaction => {
                files::set_full(true);
                return Some(Stage::DroppingState);
            }
            Stage::DroppingState => {
                let is_durable = !replica?.state.size().is_merging;
                let logged = replica?.raft().durable_index();
                if replica?.state.marker().is_empty() && is_durable {
                    crash(follower, 100, clients);
                    return Some(Stage::Restarting(logged));
                }
            }
            Stage::Restarting(logged) => {
                let last = replica?.raft().log().last_index();
                self.loss = (last < logged)
                    .then(|| format!("the follower has logged {logged} entries, and keeps {last}"));
                files::set_full(false);
                return Some(Stage::CatchingUp);
            }
            Stage::CatchingUp | Stage::Done => {
                let usable = replica.filter(|it| it.why_unusable().is_none())?;
                return (usable.state.end_offset() == end).then_some(Stage::Done);
            }
        }
        None
    }
}

impl Part for NoRoom {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }
}

impl Workload<Node> for NoRoom {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.wake(0, clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        self.stage = self.act(clients).unwrap_or(self.stage);
        clients.wake_after(Duration::from_millis(20), token);
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        let stuck = (!self.is_done()).then(|| format!("the follower is stuck in {:?}", self.stage));
        self.loss.take().or(stuck).map_or(Ok(()), Err)
    }
}
