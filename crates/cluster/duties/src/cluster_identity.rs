//! What a node knows of its cluster's identity, and the rule by which it refuses a peer. It is a
//! [state](crate::LocalNode::state) of the node.
//!
//! A cluster's id is a hash of its flags, so two clusters that were set up alike have the same one. The *identity* is a random
//! number that root's leader draws. Each member saves it on its disk, and root then lists that member as a *holder*. A disk
//! without an identity is refused only for a holder, so a member that has missed the draw can still learn the identity.

use std::num::NonZeroU64;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use quorate_core::{Mutants, NodeId, SortedSet, lock};
use quorate_root::Root;

use crate::calls;

/// The cluster that a disk belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskIdentity {
    /// The disk was empty or unused, and has not caught up with a cluster yet. It may join any.
    Blank,
    /// The disk has the data of a cluster, from before that cluster's draw.
    #[default]
    Missing,
    /// As `Missing`, but the disk does not say so: it was just restored, or only earlier versions have worked with it.
    Unmarked,
    /// The disk has the data of the cluster with this identity.
    Of(NonZeroU64),
}

/// What a node tells a peer before any message. An earlier version tells nothing, which is the default.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Claim {
    /// The identity on the sender's disk; 0 if it has none.
    #[prost(fixed64, tag = "1")]
    pub identity: u64,
    /// Whether that disk is [blank](DiskIdentity::Blank).
    #[prost(bool, tag = "2")]
    pub is_blank: bool,
    /// Whether the sender knows the receiver as a holder.
    #[prost(bool, tag = "3")]
    pub expects_identity: bool,
}

/// What a replica of root remembers of its runs and a peer's. See [`quorate_raft::memory`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Runs {
    /// The newest run of the peer that it has heard of.
    #[prost(uint64, tag = "1")]
    heard: u64,
    /// The newest of its own runs that the peer can have heard of.
    #[prost(uint64, tag = "2")]
    told: u64,
    /// Whether it knows a leader.
    #[prost(bool, tag = "3")]
    pub has_leader: bool,
}

/// See the module. By default, it refuses no peer.
#[derive(Debug, Default)]
pub struct KnownDisks {
    /// The number in `Known::own`, or 0. Each read from a peer compares it, and takes no lock for that.
    identity: AtomicU64,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    own: DiskIdentity,
    holders: SortedSet<NodeId>,
    /// The members whose disks were last found to be of another cluster.
    foreign: SortedSet<NodeId>,
    members: SortedSet<NodeId>,
    has_served: bool,
    mutants: Mutants,
}

calls! {
    /// Asks the first loop what it remembers of its runs and a peer's.
    GetRuns(NodeId) -> Runs;
}

impl Runs {
    /// What this replica remembers.
    pub fn of(root: &Root, peer: NodeId) -> Self {
        let raft = root.raft();
        Runs {
            heard: raft.known_boot(peer),
            told: raft.newest_run_known_to(peer),
            has_leader: raft.leader(&root.config().raft).is_some(),
        }
    }

    /// Whether this replica has heard from the peer, or may have and has forgotten it.
    pub fn have_met(self) -> bool {
        self.heard > 0 || self.told > 0
    }

    /// Whether the first message of this replica would take the vote of the peer, which remembers `theirs`.
    pub fn takes_vote_of(self, theirs: Runs) -> bool {
        self.heard > theirs.told
    }
}

impl KnownDisks {
    /// Switches deliberate bugs on.
    pub fn set_mutants(&self, mutants: Mutants) {
        lock(&self.known).mutants = mutants;
    }

    /// The cluster that this node's disk belongs to.
    pub fn own(&self) -> DiskIdentity {
        lock(&self.known).own
    }

    /// The identity on this node's disk; 0 if it has none.
    pub fn identity(&self) -> u64 {
        self.identity.load(Relaxed)
    }

    /// Notes what this node's disk durably says.
    pub fn set_own(&self, own: DiskIdentity) {
        lock(&self.known).own = own;
        self.identity.store(if let DiskIdentity::Of(it) = own { it.get() } else { 0 }, Relaxed);
    }

    /// Notes that this node knows a leader.
    pub fn note_leader(&self) {
        lock(&self.known).has_served = true;
    }

    /// Whether this node has known a leader in this run. Its disk then was that of a working cluster, and has not changed since.
    pub fn has_served(&self) -> bool {
        lock(&self.known).has_served
    }

    /// Notes the members, each with whether it is a holder.
    pub fn set_members(&self, members: &[(NodeId, bool)]) {
        let Known { holders, foreign, members: all, .. } = &mut *lock(&self.known);
        *all = members.iter().map(|(node, _)| *node).collect();
        // A member stays a holder, also while this node reads an older part of the log.
        holders.extend(members.iter().filter(|(_, holds)| *holds).map(|(node, _)| *node));
        foreign.retain(|node| all.contains(node));
    }

    /// What this node tells a peer.
    pub fn claim_for(&self, peer: NodeId) -> Claim {
        lock(&self.known).claim_for(peer)
    }

    /// Whether this node and the peer that makes this claim have disks of two clusters. Both come to the same result.
    pub fn is_foreign(&self, peer: NodeId, theirs: Claim) -> bool {
        let known = lock(&self.known);
        let ours = known.claim_for(peer);
        let lacks = |claim: Claim, other: Claim| {
            other.expects_identity && claim.identity == 0 && !claim.is_blank
        };
        (differ(ours.identity, theirs.identity) && !known.mutants.has("accepts_another_identity"))
            || lacks(theirs, ours)
            || lacks(ours, theirs)
    }

    /// Whether a peer has an identity, and this node has another.
    pub fn has_other_than(&self, identity: u64) -> bool {
        differ(self.identity(), identity)
    }

    /// Notes whether a member has come with the disk of another cluster.
    pub fn note(&self, peer: NodeId, is_foreign: bool) {
        let mut known = lock(&self.known);
        if is_foreign && known.members.contains(&peer) {
            known.foreign.insert(peer);
        } else {
            known.foreign.remove(&peer);
        }
    }

    /// Whether a member has last come with the disk of another cluster.
    pub fn was_foreign(&self, peer: NodeId) -> bool {
        lock(&self.known).foreign.contains(&peer)
    }
}

impl Known {
    fn claim_for(&self, peer: NodeId) -> Claim {
        let DiskIdentity::Of(identity) = self.own else {
            return Claim { is_blank: self.own == DiskIdentity::Blank, ..Claim::default() };
        };
        let expects_identity = (self.holders.contains(&peer)
            || self.mutants.has("refuses_a_member_that_missed_the_draw"))
            && !self.mutants.has("accepts_a_holder_without_identity");
        Claim { identity: identity.get(), is_blank: false, expects_identity }
    }
}

fn differ(one: u64, other: u64) -> bool {
    one != 0 && other != 0 && one != other
}
