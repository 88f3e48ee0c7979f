//! A scenario: a coordinator is recovered from a replica that lacks a commit, which one of two participants already has.
//!
//! The recovered coordinator aborts the transaction tentatively. It must ask the participants, and adopt the commit.

use std::time::Duration;

use quorate_core::{GroupId, NodeId};
use quorate_duties::event_loops::{GetCluster, GetReplicas, Propose};
use quorate_kafka_catalog::TopicDirectory;
use quorate_kafka_keyspace::groups::Reply;
use quorate_kafka_keyspace::log::{Request, Routed};
use quorate_kafka_keyspace::{AskCoordinator, AskPartitions, verdicts};
use quorate_multiraft::health::NodeReport;
use quorate_multiraft::recovery;
use quorate_raft::Membership;
use quorate_sim::Fault;

use super::world::{Target, World};
use super::{STYLES, producer};

/// The transaction does not time out within a run.
const TIMEOUT_MS: u32 = 600_000;
const REPLICATED_WITHIN: Duration = Duration::from_secs(1);
const ELECTED_WITHIN: Duration = Duration::from_secs(3);
const CUT_OFF_FOR: Duration = Duration::from_secs(7);

/// Loses the verdict, and then lets the nodes finish the transaction.
pub(super) async fn run(world: World) {
    let outcome = lose_verdict(&world).await;
    let mut state = world.state();
    state.ledger.note(outcome.map_err(|step| format!("the scenario could not {step}")));
    state.nodes.iter().for_each(verdicts::start);
    state.stopped = STYLES.len();
}

async fn lose_verdict(world: &World) -> Result<(), &'static str> {
    world.sleep(ELECTED_WITHIN).await;
    let (name, commit) = producer::prepare(world, TIMEOUT_MS).await.ok_or("produce")?;
    world.sleep(REPLICATED_WITHIN).await;
    let shard = world.state().directory.coordinators()[0].clone();
    let [survivor, other, ..] = Vec::from_iter(shard.nodes())[..] else {
        return Err("find two replicas");
    };
    world.inflict(Fault::Partition { side: vec![survivor], lasts: CUT_OFF_FOR });
    world.sleep(ELECTED_WITHIN).await;

    let majority = Target::Node(other);
    world.state().ledger.asks_to_commit(name);
    let Some(Ok(Reply::Ending(ending))) = world.ask(majority, AskCoordinator(commit)).await else {
        return Err("commit");
    };
    world.state().ledger.ended(name, true).map_err(|_| "note the commit")?;
    let request = Request::Routed(world.partition(1).1, Routed::Settle(ending.verdict));
    let settled = world.ask(majority, AskPartitions { request, at: world.now() }).await;
    settled.and_then(Result::ok).ok_or("write a marker")?;

    while recover(world, shard.group(), survivor, majority).await.is_none() {
        if world.is_healed() {
            return Err("recover the coordinator");
        }
        world.pause(200).await;
    }
    // The old replicas stop when their nodes learn of the recovery.
    world.sleep(REPLICATED_WITHIN).await;
    Ok(())
}

/// Commits a recovery that takes all other replicas for lost. Their nodes stay up, so that root and the partitions go on.
async fn recover(world: &World, group: GroupId, survivor: NodeId, majority: Target) -> Option<()> {
    let replicas = world.ask(Target::Node(survivor), GetReplicas).await?.replicas;
    let cluster = world.ask(majority, GetCluster).await?;
    let mut members = Membership::clone(&cluster.members);
    members.members.retain(|node, _| *node == survivor);
    let request = recovery::Request {
        shards: &[group].into(),
        allows_empty: false,
        level: cluster.level,
        members: &members,
        reports: &[(survivor, NodeReport::Replicas(replicas))].into(),
    };
    let next = recovery::plan(&cluster.directory, request).ok()?.directory?;
    world.ask(majority, Propose(next)).await
}
