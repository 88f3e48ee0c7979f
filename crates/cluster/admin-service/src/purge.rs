//! Removes the bytes of deleted data from a node's files, for `quorate defrag --purge`.
//!
//! 1. Each replica applies all that its group had committed when the command began.
//! 2. The engines rewrite their files without the deleted data.
//! 3. Each replica drops those entries from its log.
//! 4. The logs go on in new files. The replicas write there what they still need, and the earlier files are removed.

use std::time::Duration;

use quorate_admin::command::CommandError;
use quorate_admin::endpoints::Endpoints;
use quorate_admin_proto::shards as wire;
use quorate_core::SortedMap;
use quorate_duties::BoxFuture;
use quorate_duties::event_loops::Care;
use quorate_duties::replicas::LocalReplica;
use quorate_frontend::node_client::NodeClient;
use quorate_multiraft::care::{Answer, Position, Request, Task};
use quorate_raft::Index;

const ASK_EVERY: Duration = Duration::from_millis(25);
/// For how long one stage is waited for.
const STAGE_WITHIN: Duration = Duration::from_secs(300);

type Outcome<T> = Result<T, CommandError>;

pub(crate) async fn purge(
    endpoints: &Endpoints,
    node: &NodeClient,
    request: wire::PurgeRequest,
) -> Outcome<wire::PurgeResponse> {
    // The lists below must have the replicas of all shards that exist by now.
    node.cluster(true).await?;
    node.await_loops().await?;
    if !request.points.is_empty() {
        let wanted: SortedMap<_, _> =
            request.points.iter().map(|it| (it.group, Index(it.index))).collect();
        for replica in node.replicas().await? {
            let index = wanted.get(&replica.info.group.0).copied().unwrap_or_default();
            let has_caught_up = async || Ok(position(&replica).await?.applied >= index);
            wait(node, "a replica has not caught up", &|| Box::pin(has_caught_up())).await?;
        }
        let applied = rewrite_states(node).await?;
        for (index, replica) in applied {
            let has_dropped = async || has_done(&replica, Task::DropEntries(index)).await;
            wait(node, "a replica has not made its state durable", &|| Box::pin(has_dropped()))
                .await?;
        }
        wipe_logs(endpoints, node).await?;
    }
    let mut points = Vec::new();
    for replica in node.replicas().await? {
        let Position { applied, last, is_leader, .. } = position(&replica).await?;
        // A keyspace without Raft has no log of entries, and no leader.
        if last > Index(0) {
            let index = if is_leader { last.0 } else { applied.0 };
            points.push(wire::LogPoint { group: replica.info.group.0, index, is_leader });
        }
    }
    Ok(wire::PurgeResponse { points })
}

/// Returns each replica with the entry up to which its files have no deleted data.
async fn rewrite_states(node: &NodeClient) -> Outcome<Vec<(Index, LocalReplica)>> {
    let mut applied = Vec::new();
    for replica in node.replicas().await? {
        let index = position(&replica).await?.applied;
        let has_no_garbage = async || has_done(&replica, Task::Collect).await;
        wait(node, "a replica has not removed all deleted keys", &|| Box::pin(has_no_garbage()))
            .await?;
        applied.push((index, replica));
    }
    node.defragment().await?;
    // The upper half of a split has links to the earlier files.
    let is_new =
        |replica: &&LocalReplica| applied.iter().all(|(_, it)| it.info.group != replica.info.group);
    match node.replicas().await?.iter().find(is_new) {
        Some(new) => Err(unusable(new)),
        None => Ok(applied),
    }
}

async fn has_done(replica: &LocalReplica, task: Task) -> Outcome<bool> {
    match replica.ask(task).await {
        Answer::Unusable => Err(unusable(replica)),
        answer => Ok(answer == Answer::Done),
    }
}

async fn wipe_logs(endpoints: &Endpoints, node: &NodeClient) -> Outcome<()> {
    let (wipes, logs) = (&endpoints.runtime.wipes, node.loops().count());
    let wipe = wipes.begin();
    // Each request also gives its loop a turn, in which the log takes its next step.
    let ask_loops = async |request| {
        for event_loop in node.loops() {
            node.call_loop(event_loop, Care(request)).await?;
        }
        Outcome::Ok(())
    };
    let is_sealed =
        async || ask_loops(Request::Usage).await.map(|()| wipes.sealed_logs(wipe) >= logs);
    wait(node, "a log has found no room for a new file", &|| Box::pin(is_sealed())).await?;
    ask_loops(Request::RewriteLog).await?;
    let is_wiped =
        async || ask_loops(Request::ReleaseLog).await.map(|()| wipes.wiped_logs(wipe) >= logs);
    wait(node, "a replica still needs the earlier files of its log", &|| Box::pin(is_wiped())).await
}

async fn position(replica: &LocalReplica) -> Outcome<Position> {
    replica.position().await.ok_or_else(|| unusable(replica))
}

fn unusable(replica: &LocalReplica) -> CommandError {
    let shard = replica.info.group.0;
    CommandError::Refused(format!(
        "the replica of shard {shard} is damaged, or is being moved, split or merged; run `quorate shards wait`, and purge again"
    ))
}

async fn wait<'a>(
    node: &NodeClient,
    what: &str,
    is_done: &(dyn Fn() -> BoxFuture<'a, Outcome<bool>> + Sync),
) -> Outcome<()> {
    let began = node.uptime();
    while !is_done().await? {
        if node.uptime() - began > STAGE_WITHIN {
            return Err(CommandError::Refused(format!(
                "{what} within five minutes; see `quorate doctor`, and purge again"
            )));
        }
        node.sleep(ASK_EVERY).await;
    }
    Ok(())
}
