//! Consistent hashing with bounded loads: shards are assigned to nodes such that no node has too many, and few shards move
//! when a node joins or leaves.
//!
//! Source: Karger et al., "Consistent hashing and random trees: distributed caching protocols for relieving hot spots on the
//! World Wide Web", 1997 (the ring); Mirrokni, Thorup and Zadimoghaddam, "Consistent hashing with bounded loads", 2018 (the
//! bound).
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered; one node knows the list of members,
//! and no node loses its disk.
//! Safety: no member is given more than ⌈(1 + ε) · average⌉ of the slots; at any time, each slot is at one node or in
//! transit to one; the node that has a slot knows all its acknowledged writes. A join or a departure moves few slots on
//! average. The papers bound only the expected number, so a single change may move more than the lab's claim `few_moves` allows.
//! Liveness: in the end each slot is at the node that the list of members determines, and every client gets an answer unless
//! its node has crashed. Needs: nodes that come back, messages that arrive.
//! Departures: a shard has several replicas, each on another node; if too few nodes have room for the last shards, earlier
//! shards are moved. Shards are placed in the order of their numbers, so that the result depends only on the members. Each
//! member's capacity is rounded up, while the paper rounds some down to keep their sum at ⌈(1 + ε) · shards⌉. Nodes do not detect
//! repeated writes: a write may be carried out more than once if its message is duplicated, or its answer is late or lost.
//! Omitted: replicated slots in the surrounding protocol, although [`place`] supports them.
//! Cost: 2 message delays and 2 messages for a request at a node that does not have the slot. A join moves about 1/n of the
//! slots to the new node.
//! Boundary: the tighter the bound, the more slots move between existing nodes (`quorate lab plot consistent_hashing
//! moves`). With few slots for each member, one change can move many (the trace `few_slots_for_each_member`).
//! Read next: [`place`], then `Slots::hand_over` in `slots.rs`, then the trace `a_node_joins`.

use std::collections::VecDeque;

use quorate_core::{NodeId, StableSort};

use super::hash;

/// A node that may have shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    /// The node.
    pub node: NodeId,
    /// How much it is to have, compared with the others. One with 0 gets nothing.
    pub weight: u32,
}

/// How shards are placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Rules {
    /// How many nodes have each shard. All of them, if there are fewer.
    pub replicas: usize,
    /// How many of a hundred a node may have above its share. None if there is no bound.
    pub epsilon: Option<u32>,
    /// How many points on the ring the heaviest member has: its virtual nodes.
    pub points: u32,
}

/// The nodes of each shard from 0 to `shards`. The same members give the same nodes, in whatever order they come.
///
/// No node has more than ⌈(1 + ε) · share⌉ shards. Its share is that of its weight, or all shards if that is less.
pub fn place(members: &[Member], shards: u32, rules: &Rules) -> Vec<Vec<NodeId>> {
    let mut members: Vec<Member> = members.iter().copied().filter(|it| it.weight > 0).collect();
    members.stable_sort_by_key(|member| member.node);
    members.dedup_by_key(|member| member.node);
    let replicas = rules.replicas.min(members.len());
    let ring = ring(&members, rules.points);
    let mut table = Table {
        capacities: capacities(&members, shards, rules),
        loads: vec![0; members.len()],
        shards: Vec::new(),
    };
    for shard in 0..shards {
        let from = ring.partition_point(|(point, _)| *point < place_of(shard));
        table.shards.push(Vec::new());
        for (_, member) in ring[from..].iter().chain(&ring[..from]) {
            if table.shards[shard as usize].len() == replicas {
                break;
            }
            if table.has_room(*member) && !table.has(*member, shard as usize) {
                table.add(*member, shard as usize);
            }
        }
        while table.shards[shard as usize].len() < replicas {
            let member = table.make_room(shard as usize);
            table.add(member, shard as usize);
        }
    }
    let nodes = |shard: Vec<usize>| shard.into_iter().map(|member| members[member].node).collect();
    table.shards.into_iter().map(nodes).collect()
}

/// Where a shard is on the ring. Shards are counted from the other end, since members and shards may have the same numbers.
pub fn place_of(shard: u32) -> u64 {
    hash(u64::MAX - u64::from(shard))
}

/// The points of all members, in order, each with the position of its member.
pub fn ring(members: &[Member], points: u32) -> Vec<(u64, usize)> {
    let heaviest = members.iter().map(|member| u64::from(member.weight)).max().unwrap_or(1);
    let mut ring = Vec::new();
    for (position, member) in members.iter().enumerate() {
        let count = (u64::from(points) * u64::from(member.weight)).div_ceil(heaviest).max(1);
        let of_member = hash(member.node.0);
        ring.extend((0..count).map(|point| (hash(of_member.wrapping_add(point)), position)));
    }
    ring.sort_unstable();
    ring
}

/// The most shards that each member may have.
fn capacities(members: &[Member], shards: u32, rules: &Rules) -> Vec<u64> {
    let Some(epsilon) = rules.epsilon else { return vec![shards.into(); members.len()] };
    let shards = u128::from(shards);
    // A member that is to have more than one replica of each shard has one of each, and the others share the rest.
    let mut has_all = vec![false; members.len()];
    loop {
        let others = || members.iter().zip(&has_all).filter(|(_, has_all)| !**has_all);
        let weight: u128 = others().map(|(member, _)| u128::from(member.weight)).sum();
        let replicas = rules.replicas.min(members.len()) - (members.len() - others().count());
        let share = |member: &Member| u128::from(member.weight) * replicas as u128;
        let is_heavy = |(member, has_all): (&Member, &bool)| *has_all || share(member) > weight;
        let heavy: Vec<bool> = members.iter().zip(&has_all).map(is_heavy).collect();
        if heavy != has_all {
            has_all = heavy;
            continue;
        }
        let capacity = |(member, has_all): (&Member, &bool)| {
            let bound = shards * share(member) * (100 + u128::from(epsilon));
            let most = if *has_all { shards } else { bound.div_ceil(100 * weight).min(shards) };
            most as u64
        };
        return members.iter().zip(&has_all).map(capacity).collect();
    }
}

/// Shards as they are being placed. Members are named by their positions.
struct Table {
    capacities: Vec<u64>,
    loads: Vec<u64>,
    shards: Vec<Vec<usize>>,
}

impl Table {
    fn has_room(&self, member: usize) -> bool {
        self.loads[member] < self.capacities[member]
    }

    fn has(&self, member: usize, shard: usize) -> bool {
        self.shards[shard].contains(&member)
    }

    fn add(&mut self, member: usize, shard: usize) {
        self.loads[member] += 1;
        self.shards[shard].push(member);
    }

    /// Has a member that does not have this shard give another one away, if need be through several members. Returns who now has
    /// room. There is always a way: all capacities together are enough for each shard to be on as many nodes as it should.
    fn make_room(&mut self, shard: usize) -> usize {
        let count = self.loads.len();
        // Of each member that was reached: from whom it would take which shard.
        let mut reached: Vec<Option<Option<(usize, usize)>>> = vec![None; count];
        let mut queue: VecDeque<usize> =
            (0..count).filter(|member| !self.has(*member, shard)).collect();
        queue.iter().for_each(|member| reached[*member] = Some(None));
        while let Some(member) = queue.pop_front() {
            if self.has_room(member) {
                return self.shift(member, &reached);
            }
            for other in (0..self.shards.len()).filter(|other| self.has(member, *other)) {
                for (next, reached) in reached.iter_mut().enumerate() {
                    if reached.is_none() && !self.has(next, other) {
                        *reached = Some(Some((member, other)));
                        queue.push_back(next);
                    }
                }
            }
        }
        unreachable!("the capacities of all members are enough for all replicas")
    }

    /// Moves one shard along each step of the way to a member with room. Returns where the way begins.
    fn shift(&mut self, last: usize, reached: &[Option<Option<(usize, usize)>>]) -> usize {
        let mut to = last;
        while let Some(Some((from, shard))) = reached[to] {
            self.shards[shard].retain(|member| *member != from);
            self.loads[from] -= 1;
            self.add(to, shard);
            to = from;
        }
        to
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::SortedMap;

    use super::*;

    const RULES: Rules = Rules { replicas: 3, epsilon: Some(25), points: 64 };

    fn equal(nodes: impl IntoIterator<Item = u64>) -> Vec<Member> {
        nodes.into_iter().map(|node| Member { node: NodeId(node), weight: 1 }).collect()
    }

    fn loads(placed: &[Vec<NodeId>]) -> SortedMap<NodeId, u32> {
        let mut loads = SortedMap::new();
        placed.iter().flatten().for_each(|node| *loads.entry(*node).or_default() += 1);
        loads
    }

    #[test]
    fn each_shard_is_on_as_many_nodes_as_it_should_and_no_node_has_too_many() {
        for nodes in 1..=12 {
            for replicas in 1..=5 {
                for epsilon in [0, 1, 25, 100] {
                    let rules = Rules { replicas, epsilon: Some(epsilon), points: 16 };
                    let placed = place(&equal(1..=nodes), 100, &rules);
                    let replicas = replicas.min(nodes as usize);
                    for shard in &placed {
                        let mut distinct = shard.clone();
                        distinct.sort();
                        distinct.dedup();
                        assert_eq!((distinct.len(), shard.len()), (replicas, replicas));
                    }
                    let most =
                        (100 * replicas as u32 * (100 + epsilon)).div_ceil(100 * nodes as u32);
                    let loads = loads(&placed);
                    assert!(
                        loads.values().all(|load| *load <= most),
                        "{nodes} {rules:?}: {loads:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_member_has_shards_by_its_weight_but_no_shard_twice() {
        let weights = [(1, 1), (2, 1), (3, 2), (4, 1_000_000), (5, 0)];
        let members = weights.map(|(node, weight)| Member { node: NodeId(node), weight });
        let loads = loads(&place(&members, 1_000, &RULES));
        assert_eq!(loads.get(&NodeId(4)), Some(&1_000), "it has one replica of each");
        assert_eq!(loads.get(&NodeId(5)), None);
        // The others share two replicas of each, and the third would have half of that: all shards.
        assert!(loads[&NodeId(3)] > loads[&NodeId(1)].max(loads[&NodeId(2)]), "{loads:?}");
    }

    #[test]
    fn the_order_of_members_says_nothing() {
        let mut members = equal(1..=7);
        let placed = place(&members, 500, &RULES);
        members.reverse();
        members.push(members[0]);
        assert_eq!(place(&members, 500, &RULES), placed);
    }

    #[test]
    fn without_members_nothing_is_placed() {
        assert_eq!(place(&[], 2, &RULES), [vec![], vec![]]);
    }

    #[test]
    fn a_join_moves_little_more_than_what_the_new_node_gets() {
        for nodes in [5, 10, 20] {
            let before = place(&equal(1..=nodes), 1_024, &RULES);
            let after = place(&equal(1..=nodes + 1), 1_024, &RULES);
            let is_new = |(node, shard): &(NodeId, usize)| !before[*shard].contains(node);
            let all =
                after.iter().zip(0..).flat_map(|(on, shard)| on.iter().map(move |it| (*it, shard)));
            let moved = all.filter(is_new).count() as f64 / (3.0 * 1_024.0);
            assert!(
                moved < 1.25 * 1.25 / (nodes + 1) as f64,
                "{nodes} nodes and one more: {moved}"
            );
        }
    }
}
