//! Rendezvous hashing and jump hash: they assign slots to nodes without a ring, and move only the slots that have to move.
//!
//! Source: Thaler and Ravishankar, "Using name-based mappings to increase hit rates", 1998 (rendezvous, or highest random
//! weight); Lamping and Veach, "A fast, minimal memory, consistent hash algorithm", 2014 (jump).
//! Model: that of consistent hashing, with which they share the surrounding protocol.
//! Safety: a join moves slots only to the new node, and a departure moves only those of the node that left (with jump hash, only
//! if that node is the last by name); at any time, each slot is at one node or in transit to one; the node that has a slot knows
//! all its acknowledged writes.
//! Liveness: in the end each slot is at the node that the list of members determines, and every client gets an answer unless
//! its node has crashed. Needs: nodes that come back, messages that arrive.
//! Departures: both schemes hash with SplitMix64: rendezvous hashing for its weights, jump hash for its key. Jump hash uses
//! integer division, so that the result doesn't depend on a machine's rounding. A write may be carried out twice, as with
//! consistent hashing.
//! Omitted: weights; a bound on the load.
//! Cost: 2 message delays and 2 messages for a request at a node that does not have the slot. To find a node, rendezvous
//! hashing looks at all n, jump hash takes about ln n steps, and neither stores any state.
//! Boundary: jump hash identifies members by their position in the list, which is sorted by name. If any but the last leaves, all
//! after it move up, and slots move between nodes that stay (the trace `jump_when_one_in_the_middle_leaves`). A node that joins
//! anywhere but at the end has the same effect.
//! Read next: [`rendezvous`] and [`jump`].

use quorate_core::NodeId;

use super::hash;

/// The member with the highest hash of itself and the slot. None if there are no members.
pub fn rendezvous(members: &[NodeId], slot: u32) -> Option<NodeId> {
    let weight = |node: &NodeId| hash(hash(node.0).wrapping_add(slot.into()));
    members.iter().copied().max_by_key(|node| (weight(node), *node))
}

/// The place of the node that has a slot, among so many.
///
/// While one place after the other is added, the slot jumps from some to a later one, ever more rarely. This follows the jumps.
pub fn jump(places: u32, slot: u32) -> u32 {
    let mut state = hash(slot.into());
    let (mut place, mut next) = (0, 0);
    while next < u64::from(places) {
        place = next;
        state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        next = ((place + 1) << 31) / ((state >> 33) + 1);
    }
    place as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_jumps_to_the_new_place_or_stays() {
        for places in 1..50 {
            let moved = (0..10_000).filter(|slot| jump(places, *slot) != jump(places + 1, *slot));
            let moved: Vec<u32> = moved.collect();
            assert!(moved.iter().all(|slot| jump(places + 1, *slot) == places));
            let share = moved.len() as f64 / 10_000.0 * f64::from(places + 1);
            assert!((0.8..1.2).contains(&share), "{places}: {share} of what is due");
        }
    }

    #[test]
    fn a_slot_stays_with_its_node_when_another_leaves() {
        let all: Vec<NodeId> = (1..=9).map(NodeId).collect();
        let rest: Vec<NodeId> = all.iter().copied().filter(|node| *node != NodeId(4)).collect();
        for slot in 0..10_000 {
            let node = rendezvous(&all, slot);
            assert!(node == Some(NodeId(4)) || node == rendezvous(&rest, slot));
        }
        assert_eq!(rendezvous(&[], 1), None);
    }
}
