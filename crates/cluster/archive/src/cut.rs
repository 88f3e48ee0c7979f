//! Finds the position of each group at one moment, from the members' reports.
//!
//! All members that answer pause their commits, and only then report. Let T be a moment between the last pause and the first
//! report. A leader that was paused all the time reports the commit index that it had at T. If a majority is still in its term
//! after T, no other leader had committed more. So the positions are the committed state of the whole cluster at T.

use quorate_core::{Mutants, SortedMap};
use quorate_multiraft::archive::{LogPosition, ROOT_KIND};
use quorate_multiraft::backup::StateInfo;
use quorate_multiraft::directory::{Directory, Kind, ShardEntry};
use quorate_multiraft::{GUEST, ROOT};

use crate::roster::UploadFailure;
use crate::{ArchiveOmissions, ChainId, PointHead};

/// The positions of a point whose data may not be in the store yet.
pub(crate) struct ArchiveCut {
    /// The head without the fields that depend on the point before.
    pub(crate) head: PointHead,
    /// An unavailable chain has no position, and stays as it was in the point before.
    pub(crate) positions: SortedMap<ChainId, Option<StateInfo>>,
}

/// A chain that a point should have.
pub(crate) struct WantedChain<'a> {
    pub(crate) id: ChainId,
    pub(crate) kind: Kind,
    pub(crate) keyspace: &'a str,
    pub(crate) shard: Option<&'a ShardEntry>,
}

/// The position of one replica.
pub(crate) struct Reported<'a> {
    pub(crate) id: ChainId,
    pub(crate) node: u64,
    pub(crate) position: &'a LogPosition,
    was_paused: bool,
    failure: Option<&'a UploadFailure>,
}

/// The positions of all replicas that have reported, in the order of their chains.
pub(crate) struct Reports<'a>(pub(crate) Vec<Reported<'a>>);

impl<'a> Reported<'a> {
    pub(crate) fn new(
        node: u64,
        position: &'a LogPosition,
        was_paused: bool,
        failure: Option<&'a UploadFailure>,
    ) -> Self {
        Reported { id: chain_id(position.state.group, node), node, position, was_paused, failure }
    }

    /// Whether the replica has all that is committed, as far as it knows.
    pub(crate) fn leads(&self) -> bool {
        self.id.0 == GUEST.0 || !self.position.voters.is_empty()
    }

    pub(crate) fn can_upload(&self) -> bool {
        self.failure.is_none()
    }

    pub(crate) fn is_shut_out(&self) -> bool {
        self.failure.is_some_and(|it| it.is_shut_out)
    }

    /// Of the replicas that can upload, the one with the lowest rank does.
    pub(crate) fn rank(&self) -> (u64, bool) {
        (u64::MAX - self.position.commit, !self.leads())
    }
}

impl<'a> Reports<'a> {
    pub(crate) fn new(mut all: Vec<Reported<'a>>) -> Self {
        all.sort_unstable_by_key(|it| (it.id, it.node));
        Reports(all)
    }

    pub(crate) fn of(&self, id: ChainId) -> &[Reported<'a>] {
        let rest = &self.0[self.0.partition_point(|it| it.id < id)..];
        &rest[..rest.iter().take_while(|it| it.id == id).count()]
    }

    /// Whether only members that are shut out of the store have reported a chain.
    pub(crate) fn is_stranded(&self, id: ChainId) -> bool {
        !self.of(id).is_empty() && self.of(id).iter().all(Reported::is_shut_out)
    }

    /// The leader with the highest term, and whether a majority is in that term. If so, it has all that was committed before.
    pub(crate) fn leader_of(&self, id: ChainId) -> Option<(&Reported<'a>, bool)> {
        let replicas = self.of(id);
        let leader =
            replicas.iter().filter(|it| it.leads()).max_by_key(|it| it.position.state.term)?;
        let LogPosition { state, voters, outgoing, .. } = leader.position;
        let confirms = |voters: &[u64]| {
            let in_term = replicas
                .iter()
                .filter(|it| it.position.is_voter && it.position.state.term == state.term);
            voters.is_empty()
                || 2 * in_term.filter(|it| voters.contains(&it.node)).count() > voters.len()
        };
        Some((leader, confirms(voters) && confirms(outgoing)))
    }

    /// A chain's state at the cut, with its commit index as `applied`. The error completes a sentence about the shard.
    pub(crate) fn position(
        &self,
        wanted: &WantedChain<'_>,
        mutants: Mutants,
    ) -> Result<StateInfo, &'static str> {
        let (leader, is_confirmed) =
            self.leader_of(wanted.id).ok_or("has no leader that answers")?;
        let LogPosition { state, commit, .. } = leader.position;
        // The log may have given slots to a shard that the directory does not list yet.
        let plan = wanted.shard.and_then(ShardEntry::plan);
        let may_be_split =
            plan.is_some_and(|it| state.applied < *commit || state.description.last_slot < it.at);
        // The log of the lower shard may have taken the upper one's slots, and a frozen shard would answer no read.
        let is_merging = |shard: &ShardEntry| {
            let has_grown = state.description.last_slot > u32::from(*shard.slots().end());
            shard.merge().is_some() && (state.applied < *commit || has_grown)
        };
        let may_be_merged = state.description.is_frozen || wanted.shard.is_some_and(is_merging);
        if !leader.was_paused {
            Err("could not be paused together with the others")
        } else if !is_confirmed && !mutants.has("cuts_at_a_deposed_leader") {
            Err("has no majority that answers")
        } else if may_be_split && !mutants.has("cuts_through_a_split") {
            Err("is being split")
        } else if may_be_merged {
            Err("is being merged, or moves to another event loop")
        } else {
            Ok(StateInfo { applied: *commit, applied_term: state.term, ..*state })
        }
    }

    /// The chains of a directory. A member that is no home of the guest machine's data counts only if it reports some.
    pub(crate) fn wanted<'d>(
        &self,
        directory: &'d Directory,
        left_out: &ArchiveOmissions,
    ) -> Vec<WantedChain<'d>> {
        let mut wanted =
            vec![WantedChain { id: (ROOT.0, 0), kind: ROOT_KIND, keyspace: "root", shard: None }];
        for keyspace in directory.keyspaces().filter(|it| !left_out.contains(it.kind, it.name)) {
            for shard in keyspace.shards {
                wanted.push(WantedChain {
                    id: (shard.group().0, 0),
                    kind: keyspace.kind,
                    keyspace: keyspace.name,
                    shard: Some(shard),
                });
            }
        }
        for (node, is_home) in directory.catalog().guest_members() {
            let id = (GUEST.0, node);
            if !left_out.contains(Kind::GUEST, "") && (is_home || !self.of(id).is_empty()) {
                wanted.push(WantedChain { id, kind: Kind::GUEST, keyspace: "", shard: None });
            }
        }
        wanted
    }
}

/// The chain of a group's replica on a member.
pub(crate) fn chain_id(group: u32, node: u64) -> ChainId {
    (group, if group == GUEST.0 { node } else { 0 })
}
