//! The order of the nodes for each partition. The first N are its homes, and the others stand in.
//!
//! Zones take turns in that order: first one member of each zone, then a second one of each. So for any N, no zone has more
//! homes than it must.

use quorate_core::{NodeId, SortedMap, StableSort};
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
        members.stable_sort_by_key(|member| member.node);
        members.dedup();
        let points = ring(&members, POINTS);
        let zones = SortedMap::from_iter(topology.zones.iter().copied());
        let order = |number: u8| {
            let from = points.partition_point(|(point, _)| *point < place_of(number.into()));
            let mut is_met = vec![false; members.len()];
            let around = points[from..].iter().chain(&points[..from]);
            let firsts = around.filter(|(_, at)| !std::mem::replace(&mut is_met[*at], true));
            by_zones(firsts.take(members.len()).map(|(_, at)| members[*at].node), &zones)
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

/// Lets the zones take turns, and otherwise keeps the order.
fn by_zones(nodes: impl Iterator<Item = NodeId>, zones: &SortedMap<NodeId, u32>) -> Vec<NodeId> {
    let mut met = SortedMap::<u32, usize>::new();
    let mut turn_in = |zone: &u32| *met.entry(*zone).and_modify(|turn| *turn += 1).or_default();
    let mut turns =
        Vec::from_iter(nodes.map(|node| (zones.get(&node).map_or(0, &mut turn_in), node)));
    turns.stable_sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, node)| node).collect()
}
