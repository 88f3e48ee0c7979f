//! Nodes that take no step for a while, and say only that they are busy.

use quorate_duties::busy_loops::EXCUSED_MAX;
use quorate_node::Notice;

use super::*;

/// Group 1 is root, which excuses no silence.
const SHARD: GroupId = GroupId(2);

/// A cluster that has run for some time, and the shard's leader.
fn cluster_after(time: Duration, mutants: Mutants) -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(2, mutants);
    cluster.run(time);
    let leader = cluster.leaders()[&SHARD];
    (cluster, leader)
}

/// Returns the shard's leader among the other nodes at the end.
fn keep_busy(cluster: &mut Cluster, busy: &[NodeId], time: Duration) -> Option<NodeId> {
    cluster.nodes.retain(|node, _| !busy.contains(node));
    let end = cluster.now + time;
    while cluster.now < end {
        cluster.run(SECOND / 10);
        for to in (1..=NODES).map(NodeId) {
            for &from in busy {
                let message = Envelope { notices: vec![Notice::Busy], ..Envelope::default() };
                cluster.step(to, Input::Deliver { from, message });
            }
        }
    }
    cluster.leaders().get(&SHARD).copied()
}

#[test]
fn a_busy_leader_is_replaced_only_once_its_node_falls_silent() {
    for time in [2 * SECOND, AWAKE] {
        let (mut cluster, leader) = cluster_after(time, Mutants::NONE);
        assert_eq!(keep_busy(&mut cluster, &[leader], 10 * SECOND), None);
        cluster.run(3 * SECOND);
        assert!(cluster.leaders().contains_key(&SHARD));
    }
}

#[test]
fn a_leader_whose_followers_are_busy_stays() {
    let (mut cluster, leader) = cluster_after(2 * SECOND, Mutants::NONE);
    let followers: Vec<_> = (1..=NODES).map(NodeId).filter(|node| *node != leader).collect();
    assert_eq!(keep_busy(&mut cluster, &followers, 10 * SECOND), Some(leader));
    cluster.run(2 * SECOND);
    assert!(cluster.leaders().is_empty());
}

#[test]
fn a_leader_that_stays_busy_is_replaced_after_the_bound() {
    let (mut cluster, leader) = cluster_after(2 * SECOND, Mutants::NONE);
    assert!(keep_busy(&mut cluster, &[leader], EXCUSED_MAX + 4 * SECOND).is_some());
}

#[cfg(feature = "mutants")]
#[test]
fn a_node_that_excuses_no_busy_peer_is_caught() {
    let (mut cluster, leader) = cluster_after(2 * SECOND, Mutants::only("deposes_a_busy_leader"));
    assert!(keep_busy(&mut cluster, &[leader], 10 * SECOND).is_some());
}
