//! What a Chord ring must be like, from the successor lists of all members.
//!
//! The harness gives identifiers in the order of the nodes' names. So names alone tell the order of the ring.

use std::iter;

use quorate_core::{NodeId, SortedMap, SortedSet};

use crate::harness::Broken;

/// The successor list of each member.
pub(super) type Lists = SortedMap<NodeId, Vec<NodeId>>;

/// Whether `node` lies strictly inside the arc from `first` to `last`.
pub(super) fn is_between(first: NodeId, node: NodeId, last: NodeId) -> bool {
    if first < last { first < node && node < last } else { first < node || node < last }
}

/// The other members, clockwise from one.
pub(super) fn after(members: &Lists, node: NodeId) -> impl DoubleEndedIterator<Item = NodeId> {
    members.range(NodeId(node.0 + 1)..).chain(members.range(..node)).map(|(other, _)| *other)
}

/// Whether each member lists the next `r` members.
pub(super) fn is_ideal(members: &Lists, r: usize) -> bool {
    members.iter().all(|(node, list)| after(members, *node).take(r).eq(list.iter().copied()))
}

/// Zave's invariant, for the lists of the members and some more.
pub(super) fn has_invariant(
    members: &Lists,
    more: &[(&NodeId, &Vec<NodeId>)],
    r: usize,
) -> Result<(), Broken> {
    let mut principals: Vec<NodeId> = members.keys().copied().collect();
    for (node, list) in members.iter().chain(more.iter().copied()) {
        if !list.iter().any(|successor| members.contains_key(successor)) {
            return Err(Broken::new("live_successor", format!("{node} has no live successor")));
        }
        for (first, last) in iter::once(node).chain(list).zip(list) {
            principals.retain(|principal| !is_between(*first, *principal, *last));
        }
    }
    if principals.len() > r {
        return Ok(());
    }
    let what = format!("{} members are principal, and it takes {}", principals.len(), r + 1);
    Err(Broken::new("principals", what))
}

/// Whether the first live successors form one ring, in order, to which every member leads.
pub(super) fn is_one_ring(members: &Lists) -> Result<(), Broken> {
    let mut best = SortedMap::new();
    for (node, list) in members {
        let Some(successor) = list.iter().find(|it| members.contains_key(it)) else {
            return Err(Broken::new("one_ring", format!("{node} does not lead to the ring")));
        };
        best.insert(*node, *successor);
    }
    // Drops the members that no other points to, until only cycles are left.
    loop {
        let pointed_to: SortedSet<NodeId> = best.values().copied().collect();
        if pointed_to.len() == best.len() {
            break;
        }
        best.retain(|node, _| pointed_to.contains(node));
    }
    let mut neighbours = best.iter().zip(best.keys().cycle().skip(1));
    match neighbours.find(|((_, successor), next)| successor != next) {
        Some(((node, successor), next)) => {
            let what = format!("{node} leads to {successor}, past {next}, which is on a ring too");
            Err(Broken::new("one_ring", what))
        }
        None => Ok(()),
    }
}
