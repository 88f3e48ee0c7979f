//! Moves of a replica while nodes go by an outdated directory. Random faults hardly ever bring these schedules about.
//!
//! Five nodes have one shard with one key. In the end the shard must be in its place and have a leader, and the key must be read.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{GroupId, Mutants, NodeId, RequestId};
use quorate_duties::root_calls::{Execute, MoveReplica, Tick, TransferLeadership};
use quorate_etcd_keyspace::client::BeginRanges;
use quorate_kv::request::{Command, Response};
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_sim::{Bounds, Clients, Cluster, Failure, Fault, Plan, Workload};

use super::{ask, operator, requests};
use crate::members;
use crate::replicas::Replicas;
use crate::testbed::Testbed;

const LOOK_EVERY: Duration = Duration::from_millis(20);
/// For how long a node hears root's leader late, and by how much.
const LAG: Duration = Duration::from_secs(8);

/// A schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detour {
    /// The only replica moves away and back, before its first node learns that it had left.
    ThereAndBack,
    /// One of two replicas is to move, and that is cancelled. Then the other leads, and has not heard of the cancellation.
    Cancelled,
}

/// Runs it. The seed decides the timing of messages and elections.
///
/// # Errors
/// If the shard or its key is lost, or the schedule does not come to its end.
pub fn run(detour: Detour, mutants: Mutants, seed: u64) -> Result<(), Failure> {
    let (safety, liveness) = (Duration::from_secs(40), Duration::from_secs(30));
    let mut plan = Plan::calm(seed, &Bounds { nodes: 5, safety, liveness, ..Bounds::default() });
    plan.mix.network.in_order = true;
    let script = Script { detour, step: 0, looks: 0, cast: None, read: None, is_read: false };
    let outcome = Testbed::new(&plan, 1, LEVEL).simulate(script, &|config| {
        config.raft.mutants = mutants;
        if detour == Detour::Cancelled {
            config.placement.down_after = Duration::from_secs(1);
        }
    });
    outcome.result.map(drop)
}

/// Who plays which part.
#[derive(Clone, Copy)]
struct Roles {
    shard: GroupId,
    /// It leads root, and has no replica of the shard.
    root: NodeId,
    /// It leads the shard, and its replica moves.
    from: NodeId,
    to: NodeId,
    /// The shard's second replica.
    other: Option<NodeId>,
}

struct Script {
    detour: Detour,
    step: u32,
    /// How often this step has been tried.
    looks: u32,
    cast: Option<Roles>,
    read: Option<RequestId>,
    is_read: bool,
}

fn slow(clients: &mut Clients<'_, Node>, one: NodeId, other: NodeId, by: Duration) {
    clients.inflict(Fault::SlowLink { ends: (one, other), by, lasts: by });
}

/// The parts, once the shard has a leader and root's leader has no replica of it.
fn cast(clients: &mut Clients<'_, Node>) -> Option<Roles> {
    let cluster = clients.cluster();
    let shard = members::directory(&cluster).ranges().first()?.clone();
    let (with, without): (Vec<NodeId>, Vec<NodeId>) =
        cluster.nodes().partition(|node| shard.nodes().any(|other| other == *node));
    let leads_root =
        |node: &Node| node.shard(DEFAULT_GROUP).is_some_and(|it| it.raft().is_leader());
    let leads = |node: &Node| node.range_shards().any(|(_, it)| it.raft().is_leader());
    let root = cluster.live().find(|(_, node)| leads_root(node))?.0;
    let from = cluster.live().find(|(_, node)| leads(node))?.0;
    let is_settled = operator::unsettled(&cluster).is_none();
    let to = without.into_iter().find(|node| *node != root)?;
    if with.contains(&root) {
        ask(clients, root, TransferLeadership { to }.into());
        return None;
    }
    let other = with.into_iter().find(|node| *node != from);
    is_settled.then_some(Roles { shard: shard.group(), root, from, to, other })
}

impl Script {
    /// Takes the next step, if its time has come.
    fn advance(&mut self, clients: &mut Clients<'_, Node>) -> Option<()> {
        let waited = LOOK_EVERY * self.looks;
        let after = |seconds| (waited >= Duration::from_secs(seconds)).then_some(());
        let replicas = if self.detour == Detour::Cancelled { 2 } else { 1 };
        let request = match self.step {
            0 => after(3)
                .map(|()| Execute(Command::Put(requests::put("k".into(), "v".into()))).into())?,
            1 => after(1).map(|()| BeginRanges { shards: 1, replicas }.into())?,
            2 => {
                after(3)?;
                let Roles { shard, from, to, .. } = *self.cast.insert(cast(clients)?);
                MoveReplica { group: shard, from, to }.into()
            }
            _ => return self.disturb(self.cast?, waited, clients),
        };
        ask(clients, NodeId(1), request).map(drop)
    }

    fn disturb(
        &mut self,
        cast: Roles,
        waited: Duration,
        clients: &mut Clients<'_, Node>,
    ) -> Option<()> {
        let Roles { shard, root, from, to, other } = cast;
        let cluster = clients.cluster();
        let knows_of_a_move =
            |node| cluster.state(node).is_some_and(|it| it.directory().ranges()[0].is_moving());
        // The newcomer is to learn of the cancellation before the shard's next leader does.
        let lagging =
            other.map_or(vec![(from, LAG)], |other| vec![(other, LAG * 3 / 2), (to, LAG)]);
        match (self.step, self.detour) {
            (3, _) if lagging.iter().all(|(node, _)| knows_of_a_move(*node)) => {
                lagging.into_iter().for_each(|(node, by)| slow(clients, root, node, by));
                if self.detour == Detour::Cancelled {
                    slow(clients, from, to, LAG);
                }
            }
            (4, _) if !knows_of_a_move(root) => {}
            (5, Detour::ThereAndBack) if waited >= Duration::from_millis(500) => {
                ask(clients, root, MoveReplica { group: shard, from: to, to: from }.into());
            }
            (5, Detour::Cancelled) => {
                clients.inflict(Fault::Crash { node: from, down: LOOK_EVERY, mid_write: false });
            }
            (6, _) if waited >= 2 * LAG && operator::unsettled(&cluster).is_none() => {
                self.read = ask(clients, root, requests::read_all());
            }
            _ => return None,
        }
        Some(())
    }
}

impl Workload<Node> for Script {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(LOOK_EVERY, 0);
    }

    fn wake(&mut self, _: u64, clients: &mut Clients<'_, Node>) {
        for node in clients.cluster().nodes() {
            ask(clients, node, Tick.into());
        }
        (self.step, self.looks) = match self.advance(clients) {
            Some(()) => (self.step + 1, 0),
            None => (self.step, self.looks + 1),
        };
        clients.wake_after(LOOK_EVERY, 0);
    }

    fn reply(
        &mut self,
        _: NodeId,
        id: RequestId,
        response: NodeResponse,
        _: &mut Clients<'_, Node>,
    ) {
        if self.read == Some(id)
            && let Some(Ok(Response::Range(read))) = response.put_together().outcome()
        {
            self.is_read = read.kvs.len() == 1;
        }
    }

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn is_done(&self) -> bool {
        self.is_read
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let why = operator::unsettled(cluster).unwrap_or_else(|| "the key is not read".into());
        if self.is_read { Ok(()) } else { Err(format!("at step {}, {why}", self.step)) }
    }
}
