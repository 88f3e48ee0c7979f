//! Replicas that wait for a founding member.
//!
//! A leader treats a replica that has waited for long as one that has lost its memory (`raft::founding`). The replica then
//! has no vote until it is taken in again. Raft promises no majority if another member loses its memory meanwhile, so no disk
//! is ruined in that time, and no engine rots. A ruin or a rot that began before the wait was long still takes effect.

use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_node::Node;
use quorate_raft::{ASKED_MAX, Config, Index, Raft};
use quorate_sim::{Clients, Cluster, Time};

use super::{ends, is_whole, may_be_told};
use crate::members;

/// What the judges know of waits.
pub(super) struct Waits {
    /// When each replica was first and last seen to wait.
    spans: SortedMap<(NodeId, GroupId), (Time, Time)>,
    /// A leader may treat a replica that has waited for so long as one that has lost its memory.
    patience: Duration,
    /// The replicas that have waited for so long, and have no vote or may yet lose it.
    in_doubt: SortedSet<(NodeId, GroupId)>,
}

impl Waits {
    pub(super) fn new(heartbeat_interval: Duration) -> Self {
        Waits {
            spans: SortedMap::new(),
            // A node that waits asks once in a heartbeat interval at most. The network may deliver each question twice.
            patience: heartbeat_interval * ASKED_MAX / 2,
            in_doubt: SortedSet::new(),
        }
    }

    /// Notes whether a replica waits, after a step of its node.
    pub(super) fn look_at(
        &mut self,
        node: NodeId,
        group: GroupId,
        raft: &Raft,
        clients: &Clients<'_, Node>,
    ) {
        let waits = awaits_founders(node, raft);
        if waits {
            let now = clients.now();
            self.spans.entry((node, group)).or_insert((now, now)).1 = now;
        }
        let is_reborn =
            || raft.membership().get(node).is_some_and(|it| it.incarnation != raft.incarnation());
        // The simulator itself spares the other disks while a node is damaged.
        if self.was_long(node, group) && (waits || is_reborn()) && clients.damaged() != Some(node) {
            self.in_doubt.insert((node, group));
        }
    }

    /// Whether a leader may have treated the replica as one that has lost its memory.
    pub(super) fn was_long(&self, node: NodeId, group: GroupId) -> bool {
        self.spans.get(&(node, group)).is_some_and(|(first, last)| *first + self.patience <= *last)
    }

    pub(super) fn is_any_in_doubt(&self) -> bool {
        !self.in_doubt.is_empty()
    }

    /// Forgets the replicas whose votes are sure again.
    pub(super) fn settle(&mut self, cluster: &Cluster<'_, Node>) {
        self.in_doubt.retain(|(node, group)| is_in_doubt(*node, *group, cluster));
    }
}

/// Whether a member that has waited for long has no vote, or may yet lose it. What a member knows that is down can't be seen.
fn is_in_doubt(node: NodeId, group: GroupId, cluster: &Cluster<'_, Node>) -> bool {
    if members::committed(group, cluster).is_some() && !members::is_member(node, group, cluster) {
        return false;
    }
    let Some(raft) = members::raft(group, node, cluster) else { return true };
    let has_vote = if raft.incarnation() == 0 {
        // A leader counts the questions of a member until that member answers what it is sent.
        let has_answered = |leader: &Raft| leader.acknowledged(node) > Some(Index(0));
        raft.is_leader() || ends::leader(group, cluster).is_some_and(has_answered)
    } else {
        is_whole(node, 0, group, cluster)
    };
    !has_vote || may_be_told(node, group, cluster)
}

/// Whether a replica has yet to hear from a founding member.
fn awaits_founders(node: NodeId, raft: &Raft) -> bool {
    let config = || Config { awaits_founders: true, ..Config::new(node, Vec::new()) };
    raft.log().last_index() == Index(0) && !raft.awaited(&config()).is_empty()
}
