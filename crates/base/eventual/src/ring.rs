//! The order of the nodes for each partition. The first N are its homes, and the others stand in.

use quorate_core::NodeId;
use quorate_placement::consistent_hashing::{Member, place_of, ring};

use super::address::Partition;
use super::{PrefixId, Topology};

/// The virtual nodes of a member. If this changed, nodes of two versions would name different homes.
const POINTS: u32 = 128;

/// The members of a topology on the ring.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ring {
    orders: Vec<Vec<NodeId>>,
}

impl Ring {
    /// The same members give the same ring, in any order.
    pub fn new(topology: &Topology) -> Self {
        let on_ring = topology.members.iter().filter(|member| member.is_on_ring);
        let mut members: Vec<Member> =
            on_ring.map(|it| Member { node: it.node, weight: 1 }).collect();
        members.sort_by_key(|member| member.node);
        members.dedup();
        let points = ring(&members, POINTS);
        let order = |number: u8| {
            let from = points.partition_point(|(point, _)| *point < place_of(number.into()));
            let mut is_met = vec![false; members.len()];
            let around = points[from..].iter().chain(&points[..from]);
            let firsts = around.filter(|(_, at)| !std::mem::replace(&mut is_met[*at], true));
            firsts.take(members.len()).map(|(_, at)| members[*at].node).collect()
        };
        Ring { orders: (0..=u8::MAX).map(order).collect() }
    }

    /// The homes of a key: `n` nodes, or all if there are fewer.
    pub fn homes(&self, key: &[u8], n: u8) -> &[NodeId] {
        self.first(Partition::of_key(PrefixId::default(), key), n)
    }

    pub(super) fn order(&self, partition: Partition) -> &[NodeId] {
        &self.orders[usize::from(partition.number)]
    }

    pub(super) fn first(&self, partition: Partition, n: u8) -> &[NodeId] {
        let order = self.order(partition);
        &order[..order.len().min(n.into())]
    }
}
