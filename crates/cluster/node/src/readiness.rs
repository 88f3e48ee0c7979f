//! Whether a starting node has regained its data and its votes, so that the cluster can afford to lose another node.
//!
//! A replica's own membership proves nothing: a wiped replica begins with the first membership of its group, in which it votes.
//! So each replica first gets a read index from its leader, and applies the log up to there. By then the leader's handshake has
//! revealed any lost durable state, and the membership is current.
//!
//! Root comes first, because its directory says which shards the node should have. Replicas that are assigned to the node after
//! that are not waited for.

use std::collections::BTreeSet;

use quorate_core::{GroupId, Input, Out};
use quorate_engine::Engine;
use quorate_raft::{self as raft, Index, Standing};

use crate::directory::{ShardEntry, is_range};
use crate::node::{Config, DEFAULT_GROUP, Node};
use crate::replica::state_machine::StateMachine;
use crate::replica::{CATCH_UP_READ, Replica};

/// Which votes an event loop lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Votes {
    /// The groups in which it should vote and does not yet. While root is among them, the shards are not known.
    pub missing: Vec<GroupId>,
    /// The version of the directory that names the shards.
    pub directory_version: u64,
    /// How many event loops the Redis keyspace has; none while there is no such keyspace.
    pub event_loops: Option<u32>,
}

/// The read index that a replica must apply before its membership is believed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CatchUp {
    Unknown,
    Asked,
    To(Index),
}

/// The state of one replica's vote.
enum Vote {
    NeedsReadIndex,
    Missing,
    /// The replica has caught up, and is meant to have no vote.
    Learner,
    Counts,
}

impl<S: StateMachine> Replica<S> {
    fn vote(&self, config: &Config) -> Vote {
        let me = config.raft.me;
        let standing = self.raft.membership().get(me).map(|member| member.standing);
        match self.catch_up {
            CatchUp::Unknown if self.raft.leader(&config.raft).is_some() => Vote::NeedsReadIndex,
            CatchUp::To(index) if index <= self.applied && self.why_unusable(config).is_none() => {
                match standing {
                    Some(Standing::Voter) if self.raft.counts(&config.raft) => Vote::Counts,
                    Some(Standing::Learner) => Vote::Learner,
                    _ => Vote::Missing,
                }
            }
            _ => Vote::Missing,
        }
    }
}

impl<E: Engine> Node<E> {
    /// Checks the votes of this event loop, by a directory of at least this version.
    pub(crate) fn check_votes(
        &mut self,
        config: &Config,
        version_min: u64,
        out: &mut Out<'_, Self>,
    ) -> Votes {
        let has_root = self.shards.is_empty() || self.check_vote(config, DEFAULT_GROUP, out);
        let directory = self.slots.directory().clone();
        let directory_version = directory.version;
        let event_loops = (!directory.is_empty()).then(|| directory.event_loops());
        if !has_root || directory_version < version_min {
            return Votes { missing: vec![DEFAULT_GROUP], directory_version, event_loops };
        }
        let is_here = |shard: &&ShardEntry| {
            shard.is_at(config.raft.me)
                && match is_range(shard.group()) {
                    true => !self.shards.is_empty(),
                    false => self.slots.is_here(shard.slots().first),
                }
        };
        let (here, elsewhere): (Vec<_>, Vec<_>) = directory.placed().partition(is_here);
        let groups = |shards: Vec<&ShardEntry>| -> BTreeSet<GroupId> {
            shards.into_iter().map(ShardEntry::group).collect()
        };
        let exempt = self.elsewhere_at_start.get_or_insert_with(|| groups(elsewhere));
        let mut missing: Vec<GroupId> = groups(here).difference(exempt).copied().collect();
        missing.retain(|group| !self.check_vote(config, *group, out));
        Votes { missing, directory_version, event_loops }
    }

    /// Whether a replica has the vote that it should have. Asks for its read index if that is due.
    fn check_vote(&mut self, config: &Config, group: GroupId, out: &mut Out<'_, Self>) -> bool {
        let vote = self.shards.get(&group).map(|root| root.vote(config));
        let vote = vote.or_else(|| Some(self.slots.replica(group)?.vote(config)));
        match vote.or_else(|| Some(self.ranges.replica(group)?.vote(config))) {
            Some(Vote::Counts) => true,
            Some(Vote::Learner) => group == DEFAULT_GROUP,
            Some(Vote::NeedsReadIndex) => {
                let read = Input::Ask { id: CATCH_UP_READ, request: raft::Request::Read };
                self.step_group(config, group, read, out);
                false
            }
            Some(Vote::Missing) | None => false,
        }
    }
}
