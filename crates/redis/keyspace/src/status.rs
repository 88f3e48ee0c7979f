//! The list of shards, for operators and for cluster clients.

use bytes::Bytes;
use quorate_core::{GroupId, NodeId};
use quorate_multiraft::Host;
use quorate_multiraft::directory::ShardEntry;
use quorate_redis::SlotRange;
use quorate_redis::database::Database;
use quorate_redis::task::QueueFigures;

use crate::Slots;
use crate::split::slot_range;

/// The database, the key and the figures of a queue of tasks.
pub type QueueStatus = (Database, Bytes, QueueFigures);

/// A shard of the Redis keyspace, as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardStatus {
    /// The shard.
    pub group: GroupId,
    /// Its slots.
    pub slots: SlotRange,
    /// The leader, if it is known.
    pub leader: Option<NodeId>,
    /// The nodes that have a replica.
    pub nodes: Vec<NodeId>,
    /// The number of keys; 0 if this node has no replica.
    pub keys: u64,
    /// What this node's replica occupies.
    pub bytes: u64,
    /// How many commands this node's replica has executed since the node started.
    pub commands: u64,
    /// The load that the balancer goes by.
    pub load: u32,
    /// How many changes this node's replica has applied since then; none without a usable replica.
    pub changes: Option<u64>,
    /// What this node's replica keeps for the Redis servers that follow the cluster: the id and the bytes of each outbox.
    pub backlogs: Vec<(u64, u64)>,
    /// Whether the cluster has split it off its lower neighbour by itself.
    pub is_split_off_automatically: bool,
    /// Whether it is to be split.
    pub is_being_split: bool,
    /// Whether it is to merge with a neighbour.
    pub is_being_merged: bool,
    /// Whether a replica of it is being added, removed or moved.
    pub is_moving: bool,
    /// Whether a replica of it was moved by hand, so that the balancer moves none for the sake of balance.
    pub is_pinned: bool,
    /// The node that should lead it.
    pub preferred_leader: Option<NodeId>,
    /// Other nodes, which are giving their replicas up.
    pub leaving: Vec<NodeId>,
    /// Whether this node's replica has no vote yet, because it is new or was lost with the disk.
    pub is_catching_up: bool,
}

impl Slots {
    /// The first queues of tasks in the shards that this node leads. No other replica is asked, so an idle shard sleeps on.
    pub fn queues(&self, limit: usize) -> Vec<QueueStatus> {
        let mut queues = Vec::new();
        for (_, replica) in self.shards.iter().filter(|(_, replica)| replica.raft().is_leader()) {
            let store = &replica.state.store;
            queues.extend(store.queue_figures(self.now.max(store.now()), limit - queues.len()));
        }
        queues
    }

    /// All shards, as far as this node knows them.
    pub fn status(&self, host: &Host) -> Vec<ShardStatus> {
        let status = |shard: &ShardEntry| {
            let replica = self.shards.get(shard.group());
            // A node without a replica may know a leader of long ago.
            let leader =
                self.shards.leader_of(shard.group(), host).filter(|it| shard.is_at(it.node));
            ShardStatus {
                group: shard.group(),
                slots: slot_range(shard.slots()),
                leader: leader.map(|leader| leader.node),
                nodes: shard.nodes().collect(),
                keys: replica.map_or(0, |replica| replica.state.store.keys()),
                bytes: replica.map_or(0, |it| it.occupied_bytes()),
                commands: replica.map_or(0, |replica| replica.state.commands),
                load: shard.load(),
                changes: replica
                    .filter(|replica| replica.why_unusable().is_none())
                    .map(|replica| replica.state.store.changes()),
                backlogs: replica.map_or(Vec::new(), |it| it.state.store.replica_backlogs()),
                is_split_off_automatically: shard.is_split_off_automatically(),
                is_being_split: shard.plan().is_some(),
                is_being_merged: shard.merge().is_some(),
                is_moving: shard.is_moving(),
                leaving: shard.leaving().collect(),
                is_catching_up: shard.nodes().any(|node| node == self.config.raft.me)
                    && !replica.is_some_and(|replica| replica.raft().counts(&self.config.raft)),
                is_pinned: shard.is_pinned(),
                preferred_leader: shard.preferred_leader(),
            }
        };
        host.directory().shards().iter().map(status).collect()
    }
}
