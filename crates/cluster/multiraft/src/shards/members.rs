//! How a shard's leader makes its members those that the directory wants. `root` are the members of the cluster.
//!
//! 1. Root changes the nodes at which the directory wants a replica. A new node begins with an empty one.
//! 2. The leader adds the new node as a learner, promotes it once it has caught up, and removes the old one. With zones
//!    the last two are one joint change: in between, one zone could have two of four votes. For the same reason, two
//!    nodes that join together get their votes in one change, and two that leave together lose them in one.
//! 3. The leader has root note that the old node has left. Only then does that node remove its replica.
//!
//! Nodes learn a directory at different times. By an outdated one, a leader could undo a move whose old replica is about to be
//! removed, and a node could remove a replica that its shard has taken in again. So each change of a shard's members *notes* the
//! version of the directory that it follows, in the members' contexts, and no older one counts for a replica that has the note.
//! A move is complete only by a version that is noted, and a learner gets its vote only once it has the note.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId, SortedSet};
use quorate_raft::{self as raft, Change, Index, Membership, Raft, Standing};

use crate::directory::{Directory, ShardEntry};
use crate::member::MemberInfo;
use crate::replica::MEMBER_CHANGE;
use crate::{Config, Context, Host, Shards};

/// What a leader is to do next about its members.
enum Next {
    Change(Change),
    /// A learner is behind, or this node's directory is. Or a learner was removed from the cluster, and the balancer is about
    /// to cancel the move.
    Wait,
    Done,
}

impl Shards {
    /// The next directory, if a shard that is led from here has news for root. The node proposes it.
    pub fn due_directory(&self, host: &Host) -> Option<Directory> {
        let directory = host.directory();
        let is_done = |shard: &&ShardEntry| {
            self.get(shard.group())
                .is_some_and(|it| has_moved(&self.config, &it.raft, (shard, directory.version)))
        };
        let done = directory
            .changing()
            .map(|(_, shard)| shard)
            .filter(|shard| shard.is_moving())
            .filter(is_done);
        let done: SortedSet<GroupId> = done.map(ShardEntry::group).collect();
        if done.is_empty() {
            let next = self.due_recoveries(directory).or_else(|| self.due_damage(directory));
            next.or_else(|| self.due_sizes(directory))
        } else {
            Some(directory.complete_moves(&done))
        }
    }

    /// Takes the next step towards the wanted members, if the shard is led from here. Returns whether there is more to do.
    pub(super) fn change_members(&mut self, group: GroupId, cx: &mut Context<'_>) -> bool {
        if self.config.is_standby {
            return false;
        }
        let directory = cx.host.directory().clone();
        let Some(replica) =
            self.get(group).filter(|it| it.raft.is_leader() && !self.is_behind(cx.host))
        else {
            return false;
        };
        let Some(shard) = directory.shard(group).filter(|it| it.plan().is_none() || it.is_moving())
        else {
            return false;
        };
        let raft = &replica.raft;
        let change = match next_change(
            &self.config,
            raft,
            &cx.host.root().members,
            (shard, directory.version),
        ) {
            Next::Change(change) => change,
            Next::Wait => return true,
            Next::Done => return false,
        };
        let is_changing = !Arc::ptr_eq(raft.membership(), raft.committed_membership())
            || replica.controls.contains(&MEMBER_CHANGE);
        // The learner could not get the state.
        let is_in_vain = matches!(change, Change::AddLearner { .. }) && replica.keeps_damage();
        if is_changing || is_in_vain || replica.state.is_transferring() {
            return true;
        }
        let removal = Change::Remove { node: self.config.raft.me };
        let is_leaving =
            change == removal || matches!(&change, Change::All(all) if all.contains(&removal));
        let request = noting(&self.config, raft, change, directory.version);
        if !(is_leaving && self.transfer_to_leave(shard, cx.host)) {
            // The outcome shows in the membership. If nothing came of it, it is proposed again.
            self.with(group, cx, |replica, cx| replica.control(MEMBER_CHANGE, request, cx));
        }
        true
    }
}

/// The next step: a new node is taken in without a vote, gets its vote, and then an old one goes.
fn next_change(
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
    let learners = shard.nodes().filter(|node| standing(*node) == Some(Standing::Learner));
    let learners = Vec::from_iter(learners.take(shard.joining().count().max(1)));
    let formers = || members.members.keys().copied().filter(|it| shard.nodes().all(|n| n != *it));
    let is_following = |node: NodeId| raft.is_following(&config.raft, node);
    // Silent ones go first, since the others may be needed for a majority. The leader goes last.
    let former = formers().min_by_key(|node| (is_following(*node), *node == config.raft.me));
    let has_zone = |node| {
        root.get(node).is_some_and(|it| !MemberInfo::decode_or_default(&it.context).zone.is_empty())
    };
    let is_ready = |it: &NodeId| root.get(*it).is_some() && knows_the_members(config, raft, *it);
    let leave_together = formers().count() == 2
        && formers().all(|node| members.is_voter(node) && is_following(node) && has_zone(node));
    match (missing, &learners[..], former) {
        (Some(node), ..) => Next::Change(Change::AddLearner { node, context: note(version) }),
        _ if !learners.iter().all(is_ready) => Next::Wait,
        (_, &[one, other], _) => {
            Next::Change(Change::All([one, other].map(|node| Change::Promote { node }).into()))
        }
        (_, &[node], Some(former)) if has_zone(node) => Next::Change(Change::All(vec![
            Change::Promote { node },
            Change::Remove { node: former },
        ])),
        (_, &[node], _) => Next::Change(Change::Promote { node }),
        _ if leave_together => {
            Next::Change(Change::All(formers().map(|node| Change::Remove { node }).collect()))
        }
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
fn noting(config: &Config, raft: &Raft, change: Change, version: u64) -> raft::Request {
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
fn has_moved(config: &Config, raft: &Raft, (shard, version): (&ShardEntry, u64)) -> bool {
    let members = raft.committed_membership();
    // One that has lost durable state is not waited for: it may never get its vote back.
    let has_learner = members.members.values().any(|it| it.standing == Standing::Learner);
    raft.is_leader()
        && Arc::ptr_eq(members, raft.membership())
        && !members.is_joint()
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
