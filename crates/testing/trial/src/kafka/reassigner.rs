//! Assigns partitions to any brokers, and replaces or cancels reassignments in progress. In the end each assignment must hold.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{GroupId, NodeId, RequestId, SortedSet};
use quorate_duties::event_loops::Propose;
use quorate_kafka_catalog::{BrokerDirectory, PlacementDirectory, Reassignment, TopicDirectory};
use quorate_node::directory::{Directory, ShardEntry};
use quorate_node::service::NodeResponse;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_sim::{Clients, Cluster, Workload};

use super::operator::ask;
use crate::ensemble::Part;
use crate::members;

const ACT_EVERY: Duration = Duration::from_millis(500);

/// See the module.
#[derive(Default)]
pub(super) struct Reassigner {
    /// The partitions that did not match their assignments at the last look.
    pending: SortedSet<GroupId>,
    reached: u64,
}

impl Part for Reassigner {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        vec![("assignments reached", self.reached)]
    }
}

impl Workload<Node> for Reassigner {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.wake(0, clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        let directory = members::directory(&clients.cluster());
        let before = std::mem::take(&mut self.pending);
        for shard in directory.placed() {
            if matches_assignment(shard) {
                self.reached += u64::from(before.contains(&shard.group()));
            } else {
                self.pending.insert(shard.group());
            }
        }
        let machine = clients.any_machine();
        if !clients.is_healed()
            && let Some(next) = draw_reassignment(machine, clients)
        {
            ask(machine, Propose(next), clients);
        }
        clients.wake_after(ACT_EVERY, token);
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn is_done(&self) -> bool {
        self.pending.is_empty()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let Some(group) = self.pending.first() else { return Ok(()) };
        Err(members::stalled(&format!("{group} does not reach its assignment"), cluster))
    }
}

fn matches_assignment(shard: &ShardEntry) -> bool {
    shard.assigned_replicas().is_none_or(|count| {
        !shard.is_moving()
            && shard.nodes().len() == count as usize
            && shard.assigned().all(|node| shard.is_at(node))
            && shard.original().next().is_none()
    })
}

fn draw_reassignment(machine: NodeId, clients: &mut Clients<'_, Node>) -> Option<Directory> {
    let node = clients.cluster().state(machine)?;
    let root = node.shard(DEFAULT_GROUP)?.raft().committed_membership().clone();
    let directory = node.directory().clone();
    let rng = clients.rng();
    let topics = Vec::from_iter(directory.topics());
    let topic = topics.get(rng.below(topics.len().max(1) as u64) as usize)?;
    let mut brokers = Vec::new();
    for broker in directory.brokers() {
        brokers.insert(rng.below(brokers.len() as u64 + 1) as usize, broker.id as i32);
    }
    brokers.truncate(rng.below(brokers.len() as u64 + 1) as usize);
    let change = Reassignment {
        partition: rng.below(topic.shards.len() as u64) as i32,
        brokers: Some(brokers).filter(|it| !it.is_empty()),
        may_change_count: true,
    };
    let (next, refusals) = directory.reassign(topic.topic_id(), &[change], &root).ok()?;
    refusals.contains(&None).then_some(next)
}
