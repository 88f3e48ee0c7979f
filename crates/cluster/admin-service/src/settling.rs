//! Says what is left to do until a cluster has settled, for `quorate shards wait`.
//!
//! The balancer is a function of the directory and the members, so any node can tell whether it has more to do.

use std::time::Duration;

use quorate_admin::endpoints::Endpoints;
use quorate_admin_proto::shards as wire;
use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_duties::event_loops::{ClusterView, EventLoop, GetLeaders};
use quorate_frontend::node_client::NodeClient;
use quorate_members::calls::ListMembers;
use quorate_members::load;
use quorate_root::error::Error;
use quorate_root::members::{Member, listed};

use crate::console::events::name;

const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// No line has the name of a keyspace, which may be private.
pub(crate) async fn find(endpoints: &Endpoints) -> Result<wire::Settling, Error> {
    let node = &endpoints.node;
    let cluster = node.cluster(true).await?;
    let (mut pending, impaired) = (Vec::new(), load::impaired(&endpoints.vitals, &cluster));
    for member in listed(&cluster.members) {
        pending.extend(of_member(&member, node, &cluster).await);
    }
    let (unavailable, under_replicated, refilling) = {
        let health = &endpoints.vitals.survey.borrow().health;
        let refilling = health.keyspaces.iter().map(|it| it.refilling.len()).sum();
        (health.unavailable().len(), health.under_replicated().len(), refilling)
    };
    let counts = [
        (cluster.directory.changing().count(), "shards that move or split"),
        (unavailable, "unavailable shards"),
        (under_replicated, "under-replicated shards"),
        (refilling, "members that get lost keys back"),
        (
            misplaced_leaders(node, &cluster, &impaired).await?,
            "shards without their preferred leaders",
        ),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    pending.extend(counts.map(|(count, what)| format!("{what}: {count}")));
    if pending.is_empty() {
        let follows_load = load::follows_load(node, &cluster);
        // With thousands of shards, this takes too long for the thread of an event loop.
        let check =
            move || cluster.directory.is_balanced(&cluster.members, &impaired, follows_load);
        if !node.run_blocking(check).await? {
            pending.push("the balancer has more to move".into());
        }
    }
    Ok(wire::Settling { pending })
}

async fn of_member(member: &Member, node: &NodeClient, cluster: &ClusterView) -> Option<String> {
    let directory = &cluster.directory;
    let is_draining = directory.placement().is_some_and(|it| it.is_draining(member.node));
    let what = if member.info.name.is_empty() {
        "has not started"
    } else if member.is_learner && member.info.awaits_vote {
        "waits for its vote"
    } else if directory.is_unavailable(member.node) {
        "is down, is catching up, or has a full disk"
    } else if directory.is_unused() && !is_ready(member, node, cluster).await {
        "is down, or is catching up"
    } else if is_draining && directory.all().any(|shard| shard.is_at(member.node)) {
        "is draining"
    } else {
        return None;
    };
    Some(format!("{} {what}", name(member)))
}

/// A cluster without shards records no absences, so the member is asked.
async fn is_ready(member: &Member, node: &NodeClient, cluster: &ClusterView) -> bool {
    let is_recovering = !member.is_learner && !cluster.members.voters().contains(&member.node);
    let answer = node.timeout(ANSWER_WITHIN, node.call_member(member, &ListMembers {}));
    !is_recovering && answer.await.is_some_and(|it| it.is_ok())
}

/// How many shards the balancer wants to be led elsewhere. An assignment does not count: its first member may be unable to lead.
async fn misplaced_leaders(
    node: &NodeClient,
    cluster: &ClusterView,
    impaired: &[NodeId],
) -> Result<usize, Error> {
    let directory = &cluster.directory;
    let is_balancing = directory.placement().is_some_and(|it| it.is_balancing);
    let mut by_loop = SortedMap::<EventLoop, Vec<(GroupId, NodeId)>>::new();
    for shard in directory.placed().filter(|it| is_balancing && it.is_idle()) {
        let home = cluster.layout.as_ref().and_then(|it| it.of_group(directory, shard.group()));
        let can_lead = |it: &NodeId| !impaired.contains(it) && shard.assigned().next().is_none();
        let wanted =
            shard.preferred_leader().filter(can_lead).map(|leader| (shard.group(), leader));
        by_loop.entry(home.unwrap_or(EventLoop::FIRST)).or_default().extend(wanted);
    }
    let mut count = 0;
    for (event_loop, wanted) in by_loop {
        let groups = wanted.iter().map(|(group, _)| *group).collect();
        let leaders = node.call_loop(event_loop, GetLeaders(groups)).await?;
        let leader_of = |group| leaders.get(group).map(|leader| leader.node);
        count += wanted.iter().filter(|(group, node)| leader_of(group) != Some(*node)).count();
    }
    Ok(count)
}
