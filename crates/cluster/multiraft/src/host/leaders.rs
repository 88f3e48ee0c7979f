//! What other nodes have said about the leaders of shards.
//!
//! A new leader announces itself to all members that have no replica of its shard. Because that message may be lost, each node
//! repeats its announcements to one member at each survey, in turn. A node that knows no leader of a shard asks its replicas.
//!
//! All this is a hint. To forget a leader is always safe: the next request asks the replicas before it is sent.

use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_raft::Index;

use super::Host;
use crate::directory::Directory;

/// The leader of a group in one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The node.
    pub node: NodeId,
    /// The term.
    pub term: u64,
}

#[derive(Default)]
pub(crate) struct Leaders {
    told: SortedMap<GroupId, Leader>,
    commits: SortedMap<GroupId, Index>,
    /// The groups with news that was not compared with a directory yet.
    unchecked: SortedSet<GroupId>,
    /// How often the leaderships of a peer were forgotten.
    pub(crate) losses: u64,
    has_news: bool,
}

impl Host {
    /// Whether a leader that other nodes have named has come or gone since the last call.
    pub fn take_news_of_leaders(&mut self) -> bool {
        std::mem::take(&mut self.leaders.has_news)
    }
}

impl Leaders {
    pub(crate) fn get(&self, group: GroupId) -> Option<Leader> {
        self.told.get(&group).copied()
    }

    /// An index that a shard is known to have committed.
    pub(crate) fn commit(&self, group: GroupId) -> Index {
        self.commits.get(&group).copied().unwrap_or_default()
    }

    /// A peer has said who leads in a term, or that it knows no leader.
    pub(crate) fn note(&mut self, group: GroupId, node: Option<NodeId>, term: u64) {
        if term > 0 && self.get(group).is_none_or(|known| term >= known.term) {
            let known = match node {
                Some(node) => self.told.insert(group, Leader { node, term }),
                None => self.told.remove(&group),
            };
            if known.map(|it| it.node) != node {
                self.unchecked.insert(group);
                self.has_news = true;
            }
        }
    }

    pub(crate) fn note_commit(&mut self, group: GroupId, commit: Index) {
        let known = self.commits.entry(group).or_insert_with(|| {
            self.unchecked.insert(group);
            commit
        });
        *known = commit.max(*known);
    }

    pub(crate) fn forget(&mut self, group: GroupId) {
        self.has_news |= self.told.remove(&group).is_some();
    }

    /// Forgets a leader that is silent or says that it does not lead, unless there is newer knowledge.
    pub(crate) fn doubt(&mut self, group: GroupId, leader: Leader) {
        if self.get(group).is_some_and(|it| it.node == leader.node && it.term <= leader.term) {
            self.forget(group);
        }
    }

    pub(crate) fn forget_led_by(&mut self, peer: NodeId) {
        let before = self.told.len();
        self.told.retain(|_, leader| leader.node != peer);
        self.losses += u64::from(self.told.len() < before);
        self.has_news |= self.told.len() < before;
    }

    /// Forgets the leaders that have left their shards. They may have left the cluster too, and would never say so.
    pub(crate) fn follow(&mut self, directory: &Directory, earlier: &Directory) {
        let changed = directory.changed_groups(earlier).into_iter().map(|(_, group)| group);
        for group in changed.chain(std::mem::take(&mut self.unchecked)) {
            let shard = directory.shard(group);
            if !shard.zip(self.get(group)).is_some_and(|(shard, leader)| shard.is_at(leader.node)) {
                self.forget(group);
            }
            if shard.is_none() {
                self.commits.remove(&group);
            }
        }
    }
}
