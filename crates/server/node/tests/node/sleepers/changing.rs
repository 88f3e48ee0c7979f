//! What an event loop tells the duties that rest.

use quorate_duties::rest::{AwaitChanging, Changing, SETTLES_AFTER};
use quorate_kv::request::{Command, LeaseId};
use quorate_node::root_calls::Execute;

use super::*;

const POLL: RequestId = RequestId(1);

/// An idle cluster, with root's leader and a follower.
fn idle_cluster() -> (Cluster, NodeId, NodeId) {
    let mut cluster = Cluster::start(1, Mutants::NONE);
    cluster.run(2 * AWAKE);
    let leader = cluster.leaders()[&GroupId(1)];
    (cluster, leader, NodeId(leader.0 % NODES + 1))
}

impl Cluster {
    fn poll(&mut self, node: NodeId, known: Changing) {
        let request = NodeRequest::new(GroupId(1), AwaitChanging(known).into());
        self.step(node, Input::Ask { id: POLL, request });
    }

    fn take_report(&mut self, node: NodeId) -> Option<Changing> {
        let answer = self.nodes.get_mut(&node)?.process.answers.remove(&POLL)?;
        Some(answer.into_reply::<AwaitChanging>().expect("the call cannot fail"))
    }
}

#[test]
fn an_idle_loop_reports_nothing() {
    let (mut cluster, leader, follower) = idle_cluster();
    for (node, changing) in [(leader, Changing::LEADER_TIME), (follower, Changing::NOTHING)] {
        cluster.poll(node, Changing::ALL);
        assert_eq!(cluster.take_report(node), Some(changing));
        cluster.poll(node, changing);
        cluster.run(10 * SECOND);
        assert_eq!(cluster.take_report(node), None);
    }
}

#[test]
fn a_write_is_reported_before_the_next_tick_and_settles_later() {
    let (mut cluster, leader, follower) = idle_cluster();
    cluster.poll(follower, Changing::NOTHING);
    let write = Command::LeaseRenew(LeaseId(1));
    let request = NodeRequest::new(GroupId(1), Execute(write).into());
    cluster.step(leader, Input::Ask { id: RequestId(2), request });
    cluster.run(5 * MESSAGE_TAKES);
    assert_eq!(cluster.take_report(follower), Some(Changing::STORAGE));
    cluster.poll(follower, Changing::STORAGE);
    cluster.run(SETTLES_AFTER - SECOND / 5);
    assert_eq!(cluster.take_report(follower), None);
    cluster.run(SECOND);
    assert_eq!(cluster.take_report(follower), Some(Changing::NOTHING));
}

#[test]
fn each_waiting_call_gets_the_report() {
    let (mut cluster, leader, follower) = idle_cluster();
    let request = NodeRequest::new(GroupId(1), AwaitChanging(Changing::NOTHING).into());
    cluster.step(follower, Input::Ask { id: RequestId(2), request });
    cluster.poll(follower, Changing::NOTHING);
    cluster.nodes.remove(&leader);
    cluster.run(SECOND);
    assert_eq!(cluster.nodes[&follower].process.answers.len(), 2);
}

#[test]
fn a_follower_does_not_rest_while_time_alone_makes_its_announcement_due() {
    for (serves_registry, changing) in [(false, Changing::NOTHING), (true, Changing::STORAGE)] {
        let mut cluster = Cluster::start_with(1, &|it| it.serves_registry = serves_registry);
        while cluster.leaders().is_empty() {
            cluster.run(MESSAGE_TAKES);
        }
        let follower = NodeId(cluster.leaders()[&GroupId(1)].0 % NODES + 1);
        cluster.run(4 * SECOND);
        cluster.poll(follower, Changing::ALL);
        assert_eq!(cluster.take_report(follower), Some(changing));
        cluster.poll(follower, Changing::STORAGE);
        cluster.run(SETTLES_AFTER);
        assert_eq!(cluster.take_report(follower), Some(Changing::NOTHING));
    }
}

#[test]
fn the_cluster_keeps_changing_while_root_has_no_leader() {
    let (mut cluster, _, follower) = idle_cluster();
    cluster.poll(follower, Changing::NOTHING);
    cluster.nodes.retain(|node, _| *node == follower);
    cluster.run(SECOND);
    let all = Changing::CLUSTER | Changing::SHARDS | Changing::STORAGE;
    assert_eq!(cluster.take_report(follower), Some(all));
    cluster.poll(follower, all);
    cluster.run(5 * SETTLES_AFTER);
    assert_eq!(cluster.take_report(follower), None);
}
