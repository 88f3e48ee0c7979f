//! The faults that the check before a removal and the corruption check exist for.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_duties::event_loops::Care;
use quorate_duties::root_calls::TransferLeadership;
use quorate_engine::{Engine, MemoryEngine};
use quorate_multiraft::ROOT;
use quorate_multiraft::care::{Answer, Request};
use quorate_node::error::Error;
use quorate_node::service::NodeResponse;
use quorate_redis::{Command, Reply, Store};
use quorate_sim::{Fault, Workload};

use super::script::{Stage, Step};
use super::{SHARD, ask_shard, choose_leader, create_shard, leader_of, now, stop_balancer};
use crate::member_checks::MemberChecks;

/// Root sees two of the shard's three members, and the shard answers reads. But it does so only with the third member's vote.
pub(super) const NEEDED_MEMBER: &[Step] = &[
    ("the duties run", start_checks),
    ("a Redis shard has a leader", create_shard),
    ("the balancer is off", stop_balancer),
    ("three seconds pass", wait),
    ("a node without a replica leads root", |it| {
        let to = without_replica(it)[0];
        if leader_of(ROOT, it) == Some(to) {
            return true;
        }
        it.ask_leader(TransferLeadership { to }.into());
        false
    }),
    ("that node reaches the shard", |it| {
        ask_shard(without_replica(it)[0], increment(), 0, it).is_some()
    }),
    ("one follower is cut off from root's leader, and the other from its shard", |it| {
        let Some(leader) = leader_of(SHARD, it) else { return false };
        let followers =
            Vec::from_iter(it.directory().shards()[0].nodes().filter(|it| *it != leader));
        let [needed, voteless] = followers[..] else { return false };
        for ends in [(needed, without_replica(it)[0]), (voteless, needed), (voteless, leader)] {
            it.cut(ends);
        }
        it.notes.victim = needed;
        true
    }),
    ("three more seconds pass", wait),
    ("the fifth node is asked to remove the first follower", |it| {
        let through = without_replica(it)[1];
        let Some(checks) = &mut it.notes.checks else { return false };
        checks.remove(it.notes.victim, through, it.clients);
        true
    }),
    ("the removal is refused", |it| {
        it.notes.checks.as_ref().is_some_and(|it| it.removals == [Err(Error::MemberHasReplicas)])
    }),
];

pub(super) const CHANGED_REPLICA: &[Step] = &[
    ("the duties run", start_checks),
    ("a Redis shard has a leader", create_shard),
    ("a key is written", |it| ask_shard(NodeId(1), increment(), 0, it).is_some()),
    ("three seconds pass", wait),
    ("the leader is known", choose_leader),
    ("the key changes on a follower's disk", |it| {
        it.notes.victim = NodeId(it.notes.victim.0 % 3 + 1);
        let disk = it.notes.engines[&it.notes.victim].of(SHARD).expect("it has a replica");
        let mut store = Store::open(MemoryEngine::open(disk).into()).expect("the store is sound");
        let reply = store.apply(store.now(), increment());
        store.commit();
        let mut engine = store.into_engine();
        engine.flush();
        engine.poll().is_ok() && matches!(reply, Ok(Reply::Integer(_)))
    }),
    ("the follower restarts", |it| {
        let (node, down) = (it.notes.victim, Duration::from_millis(200));
        it.clients.inflict(Fault::Crash { node, down, mid_write: false });
        true
    }),
    ("the follower has replaced its replica", |it| {
        it.ask(it.notes.victim, Care(Request::List).into());
        let answer = it.notes.answer.as_ref().and_then(NodeResponse::reply::<Care>);
        let Some(Answer::Replicas(replicas)) = answer else { return false };
        replicas.iter().any(|it| it.damage.as_ref().is_some_and(|it| it.is_repaired))
    }),
];

fn start_checks(stage: &mut Stage<'_, '_>) -> bool {
    stage.notes.checks.insert(MemberChecks::new(stage.notes.mutants)).start(stage.clients);
    true
}

/// Lets three seconds pass.
fn wait(stage: &mut Stage<'_, '_>) -> bool {
    let (now, end) = (now(stage).0, &mut stage.notes.count);
    if *end == 0 {
        *end = now + 3_000;
    }
    now >= *end && std::mem::take(end) > 0
}

fn without_replica(stage: &Stage<'_, '_>) -> Vec<NodeId> {
    let (directory, mut nodes) = (stage.directory(), stage.clients.machines());
    nodes.retain(|node| !directory.shards()[0].is_at(*node));
    nodes
}

fn increment() -> Command {
    Command::Increment { key: "count".into(), by: 1 }
}
