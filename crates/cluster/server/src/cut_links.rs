//! Moves root's leadership to a member that reaches more members than the leader does.
//!
//! A member that is cut off only from root's leader still leads shards that have their majority. But it cannot renew its lease on
//! the users ([`crate::auth_cache`]), so it serves none of their clients. Raft elects no other leader, because the majority still
//! hears this one. So the leader looks for a voter that reaches the silent member, and all members that the leader reaches.
//!
//! Each transfer adds a member to those that the leader reaches, so leadership cannot go back and forth.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_node::error::Error;
use quorate_node::service::Member;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::config::HttpUrl;
use crate::membership::MembershipService;
use crate::peer_rpc;

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// How many times as long the pause is after a search without a result. A silent member is usually down, and may be so for long.
const PAUSE_AFTER_SEARCH: u32 = 4;
/// The least time that each link of a path gets, however short the election timeout is.
const LINK_TIME_MIN: Duration = Duration::from_millis(500);
/// The most members of a path: to a candidate, to another member, and back to the candidate.
pub(crate) const PATH_MAX: usize = 3;

/// Runs until the node stops.
pub(crate) async fn run(membership: MembershipService) -> Result<(), Error> {
    let mut silent = Vec::new();
    loop {
        sleep(CHECK_EVERY).await;
        let earlier = std::mem::replace(&mut silent, membership.status().await?.silent_members);
        let Ok(members) = membership.members(false).await else { continue };
        let suspects = Vec::from_iter(earlier.into_iter().filter(|it| silent.contains(it)));
        if suspects.is_empty() {
            continue;
        }
        match find_transferee(&membership, &members.members, &suspects).await {
            Some((to, cut_off)) => {
                warn!(%cut_off, %to, "the link to a member is down; transferring the leadership to a member that reaches it");
                // After a refusal, the next check tries again.
                drop(membership.surveyor.node.transfer_leadership(to).await);
                silent.clear();
            }
            None => sleep(CHECK_EVERY * PAUSE_AFTER_SEARCH).await,
        }
    }
}

/// Whether this node reaches the first member of a path, that member the second, and so on.
pub(crate) async fn follow(membership: &MembershipService, path: &[NodeId]) -> bool {
    let Some(first) = path.first() else { return true };
    let members = membership.members(false).await.map(|it| it.members).unwrap_or_default();
    let Some(member) = members.iter().find(|it| it.node == *first) else { return false };
    let within = membership.auth.election_timeout.max(LINK_TIME_MIN) * path.len() as u32;
    for url in member.info.peer_urls.iter().filter_map(|url| url.parse::<HttpUrl>().ok()) {
        let (address, dialer) = (url.address(), membership.dialer.as_ref());
        let asked = peer_rpc::ask_path(&address, dialer, membership.surveyor.cluster, path);
        if let Ok(Ok(is_open)) = timeout(within, asked).await {
            return is_open;
        }
    }
    false
}

/// A better leader, and a member that it reaches while this node does not.
async fn find_transferee(
    membership: &MembershipService,
    members: &[Member],
    suspects: &[NodeId],
) -> Option<(NodeId, NodeId)> {
    let is_candidate = |it: &&Member| {
        it.node != membership.me
            && !(it.is_learner || it.info.has_full_disk() || suspects.contains(&it.node))
    };
    for candidate in members.iter().filter(is_candidate).map(|it| it.node) {
        let by_candidate = |node| vec![candidate, node, candidate];
        let gained = reached(membership, suspects, &by_candidate).await;
        if gained.is_empty() {
            continue;
        }
        // A member that is starting, or has a stalled disk, is silent in Raft and can be reached.
        let others = Vec::from_iter(members.iter().map(|it| it.node));
        let own = reached(membership, &others, &|node| vec![node, membership.me]).await;
        let silent = membership.status().await.ok()?.silent_members;
        let is_cut_off = |node: &NodeId| !own.contains(node) && silent.contains(node);
        if let Some(cut_off) = gained.into_iter().find(is_cut_off)
            && reached(membership, &own, &by_candidate).await.len() == own.len()
        {
            return Some((candidate, cut_off));
        }
    }
    None
}

/// The nodes whose path is open. A path leads to the node and back, because a link may be down in one direction.
async fn reached(
    membership: &MembershipService,
    nodes: &[NodeId],
    path_of: &(dyn Fn(NodeId) -> Vec<NodeId> + Sync),
) -> Vec<NodeId> {
    let mut asked = JoinSet::new();
    for &node in nodes {
        let (membership, mut path) = (membership.clone(), path_of(node));
        // No node needs a link to itself.
        path.insert(0, membership.me);
        path.dedup();
        asked.spawn(async move { follow(&membership, &path[1..]).await.then_some(node) });
    }
    asked.join_all().await.into_iter().flatten().collect()
}
