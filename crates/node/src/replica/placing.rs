//! How a shard's leader makes its members those that the directory wants. `root` are the members of the cluster.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_protocols::consensus::raft::{self, Change, Membership, Raft, Standing};

use crate::directory::ShardEntry;
use crate::members::MemberInfo;
use crate::node::Config;

/// What a leader is to do next about its members.
pub(crate) enum Next {
    Change(Change),
    /// A learner was removed from the cluster, and is about to stop. The balancer cancels the move.
    Wait,
    Done,
}

/// The next step: a new node is taken in without a vote, gets its vote, and then an old one goes.
pub(crate) fn next_change(
    config: &Config,
    raft: &Raft,
    root: &Membership,
    shard: &ShardEntry,
) -> Next {
    let members = raft.membership();
    let standing = |node: NodeId| members.get(node).map(|member| member.standing);
    let missing = shard.nodes().find(|node| standing(*node).is_none());
    let learner = shard.nodes().find(|node| standing(*node) == Some(Standing::Learner));
    // Silent ones go first, since the others may be needed for a majority. The leader goes last.
    let former = members.members.keys().copied().filter(|node| shard.nodes().all(|n| n != *node));
    let former =
        former.min_by_key(|node| (raft.is_active(&config.raft, *node), *node == config.raft.me));
    match (missing, learner, former) {
        (Some(node), ..) => Next::Change(Change::AddLearner { node, context: Bytes::new() }),
        (_, Some(node), _) if root.get(node).is_none() => Next::Wait,
        (_, Some(node), _) => Next::Change(Change::Promote { node }),
        (.., Some(node)) => Next::Change(Change::Remove { node }),
        (None, None, None) => Next::Done,
    }
}

/// Whether a member leads, and its shard has committed the members that the directory wants.
pub(crate) fn has_moved(raft: &Raft, shard: &ShardEntry) -> bool {
    let members = raft.committed_membership();
    // One that has lost its memory is not waited for: it may never get its vote back.
    let has_learner = members.members.values().any(|it| it.standing == Standing::Learner);
    raft.is_leader()
        && Arc::ptr_eq(members, raft.membership())
        && !has_learner
        && members.members.keys().copied().eq(shard.nodes())
}

/// Whether another voter answers, has caught up, and has room on its disk.
pub(crate) fn can_take_over(config: &Config, raft: &Raft, root: &Membership, node: NodeId) -> bool {
    let has_room =
        |member: &raft::Member| !MemberInfo::decode_or_default(&member.context).has_full_disk();
    node != config.raft.me
        && raft.membership().is_voter(node)
        && raft.is_active(&config.raft, node)
        && raft.acknowledged(node).is_some_and(|index| index >= raft.commit())
        && root.get(node).is_some_and(has_room)
}
