//! Nodes whose disk has acknowledged a sync and written nothing: the ends of their logs are gone, and they cannot detect it.
//!
//! Only a leader that remembers a later acknowledgement can (`raft::memory`). So the leaders of the node's shards must tell
//! it, as long as each shard has one, and no node has seen a later term. Once that is over, Raft promises nothing, and the
//! node is told.

use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_node::Node;
use quorate_raft::{Index, Raft, Term};
use quorate_sim::Cluster;

use crate::members;

/// What is known of the end of a shard's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// As far as the leader knows, it is there.
    Missed,
    /// The leader knows of a later acknowledgement: it has to tell the node.
    Known,
}

/// What is known of one shard.
#[derive(Clone, Copy, Debug)]
struct Seen {
    /// The incarnation that the node had before.
    over: u64,
    /// The term in which the shard's leader was last seen.
    term: Term,
    end: End,
}

/// The shards of a node that may have lost the ends of their logs, and is left to its leaders.
#[derive(Debug, Default)]
pub(super) struct Ends(SortedMap<GroupId, Seen>);

impl Ends {
    /// A node has booted without the end of its log. None if its leaders cannot be relied on to find that out. `over` is
    /// the incarnation that it had before, in each shard.
    pub(super) fn look(
        node: NodeId,
        over: &SortedMap<GroupId, u64>,
        cluster: &Cluster<'_, Node>,
    ) -> Option<Self> {
        let is_seen_by_all = cluster.live().count() == cluster.nodes().count();
        let seen = over.iter().map(|(group, over)| {
            let term = leader(*group, cluster)?.term();
            let is_up_to_date = members::raft(*group, node, cluster)?.term() == term;
            let seen = Seen { over: *over, term, end: End::Missed };
            is_up_to_date.then_some((*group, seen))
        });
        let mut ends = Ends(seen.collect::<Option<_>>()?);
        (is_seen_by_all && ends.are_watched(node, cluster) && ends.is_any_known()).then_some(ends)
    }

    pub(super) fn of(&self, group: GroupId) -> Option<End> {
        self.0.get(&group).map(|seen| seen.end)
    }

    pub(super) fn is_any_known(&self) -> bool {
        self.0.values().any(|seen| seen.end == End::Known)
    }

    /// The leaders no longer have to tell the node of losses that it was not told of.
    pub(super) fn excuse(&mut self, node: NodeId, cluster: &Cluster<'_, Node>) {
        for (group, seen) in &mut self.0 {
            if members::raft(*group, node, cluster)
                .is_none_or(|raft| raft.incarnation() == seen.over)
            {
                seen.end = End::Missed;
            }
        }
    }

    /// Looks at all leaders again after each step of a node. Returns whether each leader that knows of a loss still leads,
    /// or has told the node.
    pub(super) fn are_watched(&mut self, node: NodeId, cluster: &Cluster<'_, Node>) -> bool {
        self.0.iter_mut().all(|(group, Seen { over, term, end })| {
            let raft = members::raft(*group, node, cluster);
            if raft.is_some_and(|raft| raft.incarnation() != *over) {
                *end = End::Known;
                return true;
            }
            // What was committed before it was let go is held by a majority without it. If it comes back, it has to catch up
            // like a new member.
            if !members::is_member(node, *group, cluster) {
                *end = End::Missed;
                return true;
            }
            let leader = leader(*group, cluster);
            if let (Some(leader), End::Missed) = (leader, *end) {
                *term = leader.term();
                if raft
                    .is_some_and(|raft| leader.acknowledged(node) > Some(raft.log().last_index()))
                {
                    *end = End::Known;
                }
            }
            if let (Some(leader), Some(raft)) = (leader, raft)
                && *end == End::Known
                && leader.known_boot(node) == raft.boot()
                && leader.acknowledged(node) > Some(Index(0))
                && leader.acknowledged(node) <= Some(raft.log().last_index())
            {
                // It has again what it had lost: from late messages, or from a leader that cannot tell it yet.
                *end = End::Missed;
            }
            *end == End::Missed
                || (leader.is_some_and(|leader| leader.term() == *term)
                    && raft.is_none_or(|raft| raft.term() == *term))
        })
    }
}

/// The leader of a shard, if no node that is up has seen a later term.
pub(super) fn leader<'a>(group: GroupId, cluster: &Cluster<'a, Node>) -> Option<&'a Raft> {
    let replicas = members::rafts(group, cluster);
    let newest = replicas.iter().map(|(_, raft)| raft.term()).max()?;
    let mut leading = replicas.into_iter().map(|(_, raft)| raft).filter(|raft| raft.is_leader());
    leading.find(|raft| raft.term() == newest)
}

/// Whether a replica that has lost nothing its leader knows of has what all others have.
pub(super) fn is_level(node: NodeId, group: GroupId, cluster: &Cluster<'_, Node>) -> bool {
    let Some(raft) = members::raft(group, node, cluster) else { return false };
    if !members::is_member(node, group, cluster) {
        return true;
    }
    let others = members::rafts(group, cluster);
    leader(group, cluster).is_some_and(|leader| {
        // A leader keeps no record of its own acknowledgements. Those that a follower gave before its restart are void once
        // the leader has met its present run.
        std::ptr::eq(leader, raft)
            || (leader.known_boot(node) >= raft.boot()
                && leader.acknowledged(node).is_none_or(|last| last <= raft.log().last_index()))
    }) && others.iter().all(|(_, other)| other.commit() <= raft.commit())
}
