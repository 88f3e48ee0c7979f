//! Running sums over shards, so that a new shard is placed without reading the others.

use quorate_core::{NodeId, SortedMap};

use super::Shard;

/// What some shards assign to each node.
#[derive(Clone, Debug, Default)]
pub struct NodeLoads(SortedMap<NodeId, NodeLoad>);

/// What some shards assign to one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// The number of replicas.
    pub replicas: usize,
    /// The number of shards that the node should lead.
    pub led: usize,
    pub(super) bytes: i128,
}

impl NodeLoads {
    /// The load of a node.
    pub fn at(&self, node: NodeId) -> NodeLoad {
        self.0.get(&node).copied().unwrap_or_default()
    }

    /// The number of replicas on the node that has most.
    pub fn replicas_max(&self) -> usize {
        self.0.values().map(|load| load.replicas).max().unwrap_or(0)
    }

    /// Adds a shard, or subtracts it if `sign` is -1.
    pub fn count(&mut self, shard: &Shard, sign: isize) {
        for node in &shard.nodes {
            let load = self.0.entry(*node).or_default();
            load.replicas = load.replicas.wrapping_add_signed(sign);
            load.bytes += sign as i128 * shard.size();
        }
        self.count_leader(shard.leader, sign);
    }

    /// Adds or subtracts only a shard's leader.
    pub fn count_leader(&mut self, leader: Option<NodeId>, sign: isize) {
        if let Some(node) = leader {
            let load = self.0.entry(node).or_default();
            load.led = load.led.wrapping_add_signed(sign);
        }
    }
}

impl<'a> FromIterator<&'a Shard> for NodeLoads {
    fn from_iter<I: IntoIterator<Item = &'a Shard>>(shards: I) -> Self {
        let mut loads = NodeLoads::default();
        shards.into_iter().for_each(|shard| loads.count(shard, 1));
        loads
    }
}
