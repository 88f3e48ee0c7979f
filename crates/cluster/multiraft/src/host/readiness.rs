//! Whether a starting node has regained its data and its votes, so that the cluster can afford to lose another node.
//!
//! A replica's own membership proves nothing: a wiped replica begins with the first membership of its group, in which it votes.
//! So each replica first gets a read index from its leader, and applies the log up to there. By then the leader's handshake has
//! revealed any lost durable state, and the membership is current.
//!
//! Root comes first, because its directory says which shards the node should have. Replicas that are assigned to the node after
//! that are not waited for.

use quorate_core::{GroupId, SortedSet};
use quorate_raft::{self as raft, Standing};

use super::dispatch::owner_of;
use super::{Context, Owners};
use crate::replica::CATCH_UP_READ;
use crate::{EventLoop, ROOT, Replica};

/// Which votes an event loop lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Votes {
    /// The groups in which it should vote and does not yet. While root is among them, the shards are not known.
    /// The node adds [`GUEST`](crate::GUEST) while that machine lacks keys.
    pub missing: Vec<GroupId>,
    /// The version of the directory that names the shards.
    pub directory_version: u64,
    /// See [`Host::needs_loops`](crate::Host::needs_loops).
    pub needs_loops: bool,
    /// Whether there is a keyspace of slots.
    pub has_slots: bool,
}

/// The vote of a replica that has caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vote {
    /// It is meant to have none.
    Learner,
    /// It counts.
    Counts,
}

impl Replica {
    /// The replica's vote, once it has caught up. Asks for a read index if that is due.
    pub fn check_vote(&mut self, cx: &mut Context<'_>) -> Option<Vote> {
        if self.catch_up.is_none() && self.leader().is_some() {
            self.control(CATCH_UP_READ, raft::Request::Read, cx);
        }
        self.catch_up.filter(|index| *index <= self.applied() && self.why_unusable().is_none())?;
        match self.raft.membership().get(self.config.raft.me)?.standing {
            Standing::Voter if self.raft.counts(&self.config.raft) => Some(Vote::Counts),
            Standing::Learner => Some(Vote::Learner),
            _ => None,
        }
    }
}

impl Context<'_> {
    /// Checks the votes of this event loop, by a directory of at least this version.
    pub fn check_votes(&mut self, owners: &mut Owners<'_>, version_min: u64) -> Votes {
        let (config, directory) = (self.host.config.clone(), self.host.directory.clone());
        let has_root =
            config.event_loop != EventLoop::FIRST || self.check_vote(owners, ROOT).is_some();
        let directory_version = directory.version;
        let needs_loops = self.host.needs_loops();
        let has_slots = !directory.is_empty();
        let lacks_layout = needs_loops && self.host.layout.is_none();
        if !has_root
            || lacks_layout
            || self.host.is_between_points()
            || directory_version < version_min
        {
            return Votes { missing: vec![ROOT], directory_version, needs_loops, has_slots };
        }
        let (mut here, mut elsewhere) = (SortedSet::new(), SortedSet::new());
        for keyspace in directory.keyspaces() {
            for shard in keyspace.shards.iter().filter(|it| self.host.is_home_of(keyspace.kind, it))
            {
                let groups = if shard.is_at(config.raft.me) { &mut here } else { &mut elsewhere };
                groups.insert(shard.group());
            }
        }
        let exempt = self.host.elsewhere_at_start.get_or_insert(elsewhere);
        let mut missing: Vec<GroupId> = here.difference(exempt).copied().collect();
        missing.retain(|group| self.check_vote(owners, *group) != Some(Vote::Counts));
        Votes { missing, directory_version, needs_loops, has_slots }
    }

    fn check_vote(&mut self, owners: &mut Owners<'_>, group: GroupId) -> Option<Vote> {
        owner_of(owners, group)?.check_vote(group, self)
    }
}
