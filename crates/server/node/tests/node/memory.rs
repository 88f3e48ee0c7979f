//! Writes beyond a node's memory wait for a flush.

use super::*;
use quorate_node::root_calls::Execute;

#[test]
fn writes_beyond_the_memory_limit_wait_and_then_leave_the_log() {
    let group = GROUPS[0];
    let mut node = Driven::boot_with(1, Durable::in_memory(&GROUPS), |config| {
        config.root_memory = quorate_node::ReplicaMemory::new(1 << 20, 0, 0);
    });
    node.fire(Timer::Group(group, raft::Timer::Election));
    node.settle();
    for id in 1..=40 {
        let put = put_of(Bytes::from(format!("k{id}")), Bytes::from(vec![0; 100 << 10]));
        node.ask(id, NodeRequest::new(group, Execute(put).into()));
    }
    node.settle();
    let root = node.host.state().shard(group).expect("it is hosted");
    let last = root.raft().commit();
    assert!(last.0 - root.applied().0 >= 30);
    for _ in 0..40 {
        node.fire(Timer::Tick);
        node.settle();
    }
    let root = node.host.state().shard(group).expect("it is hosted");
    assert!(root.applied() >= last);
    assert!(last.0.saturating_sub(root.raft().log().base().index.0) <= 3);
}
