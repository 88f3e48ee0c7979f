//! How a shard's leader makes its members those that the directory wants. `root` are the members of the cluster.
//!
//! Nodes learn a directory at different times. By an outdated one, a leader could undo a move whose old replica is about to be
//! removed, and a node could remove a replica that its shard has taken in again. So each change of a shard's members *notes* the
//! version of the directory that it follows, in the members' contexts, and no older one counts for a replica that has the note.
//! A move is complete only by a version that is noted, and a learner gets its vote only once it has the note.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_raft::{self as raft, Change, Index, Membership, Raft, Standing};

use crate::directory::ShardEntry;
use crate::members::MemberInfo;
use crate::node::Config;

/// What a leader is to do next about its members.
pub(crate) enum Next {
    Change(Change),
    /// A learner is behind, or this node's directory is. Or a learner was removed from the cluster, and the balancer is about
    /// to cancel the move.
    Wait,
    Done,
}

/// The next step: a new node is taken in without a vote, gets its vote, and then an old one goes.
pub(crate) fn next_change(
    config: &Config,
    raft: &Raft,
    root: &Membership,
    (shard, version): (&ShardEntry, u64),
) -> Next {
    if is_outdated(config, raft, version) {
        return Next::Wait;
    }
    let members = raft.membership();
    let standing = |node: NodeId| members.get(node).map(|member| member.standing);
    let missing = shard.nodes().find(|node| standing(*node).is_none());
    let learner = shard.nodes().find(|node| standing(*node) == Some(Standing::Learner));
    // Silent ones go first, since the others may be needed for a majority. The leader goes last.
    let former = members.members.keys().copied().filter(|node| shard.nodes().all(|n| n != *node));
    let former =
        former.min_by_key(|node| (raft.is_following(&config.raft, *node), *node == config.raft.me));
    match (missing, learner, former) {
        (Some(node), ..) => Next::Change(Change::AddLearner { node, context: note(version) }),
        (_, Some(node), _) if root.get(node).is_none() => Next::Wait,
        (_, Some(node), _) if !knows_the_members(config, raft, node) => Next::Wait,
        (_, Some(node), _) => Next::Change(Change::Promote { node }),
        (.., Some(node)) => Next::Change(Change::Remove { node }),
        // The members are right, and only the note is missing.
        _ if shard.is_moving() && !is_noted(config, members, version) => {
            Next::Change(Change::All(Vec::new()))
        }
        _ => Next::Done,
    }
}

fn note(version: u64) -> Bytes {
    Bytes::copy_from_slice(&version.to_be_bytes())
}

/// The version that the last change of these members followed; 0 if it is not noted.
fn noted(members: &Membership) -> u64 {
    let of = |member: &raft::Member| member.context[..].try_into().map_or(0, u64::from_be_bytes);
    members.members.values().map(of).max().unwrap_or(0)
}

fn is_noted(config: &Config, members: &Membership, version: u64) -> bool {
    noted(members) == version || config.mutants().has("completes_a_move_without_a_note")
}

/// The request for a change that follows this version of the directory.
pub(crate) fn noting(config: &Config, raft: &Raft, change: Change, version: u64) -> raft::Request {
    let update = |node: &NodeId| Change::Update { node: *node, context: note(version) };
    let is_left_out = config.mutants().has("completes_a_move_without_a_note");
    let updates = raft.membership().members.keys().filter(|_| !is_left_out).map(update);
    raft::Request::ChangeMembership(Change::All(updates.chain([change]).collect()))
}

/// Whether this replica's shard has followed a newer directory than that of this version.
pub(crate) fn is_outdated(config: &Config, raft: &Raft, version: u64) -> bool {
    noted(raft.membership()) > version && !config.mutants().has("follows_an_outdated_directory")
}

/// Whether a node has acknowledged the last change of the members. An answer of its former replica may still be on its way.
fn knows_the_members(config: &Config, raft: &Raft, node: NodeId) -> bool {
    let log = raft.log();
    let lacks_no_change = |held: Index| {
        let mut lacked = (held.0 + 1..=log.last_index().0).map(|index| log.get(Index(index)));
        lacked.all(|entry| entry.is_some_and(|entry| entry.membership.is_none()))
    };
    raft.acknowledged(node).is_some_and(lacks_no_change)
        || config.mutants().has("promotes_a_former_replica")
}

/// Whether a member leads, and its shard has committed the members that the directory wants.
pub(crate) fn has_moved(
    config: &Config,
    raft: &Raft,
    (shard, version): (&ShardEntry, u64),
) -> bool {
    let members = raft.committed_membership();
    // One that has lost its memory is not waited for: it may never get its vote back.
    let has_learner = members.members.values().any(|it| it.standing == Standing::Learner);
    raft.is_leader()
        && Arc::ptr_eq(members, raft.membership())
        && !has_learner
        && is_noted(config, members, version)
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
