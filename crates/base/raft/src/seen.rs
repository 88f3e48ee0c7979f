//! What diagrams and sentences about a member need beside what the database asks.

use quorate_core::{NodeId, SortedSet};

use super::{Raft, Role};

impl Raft {
    /// For whom this member has voted in its term.
    pub fn vote(&self) -> Option<NodeId> {
        self.vote
    }

    /// Who has granted this candidate a vote, or would; none if it asks for none.
    pub fn votes(&self) -> Option<&SortedSet<NodeId>> {
        match &self.role {
            Role::PreCandidate { votes } | Role::Candidate { votes, .. } => Some(votes),
            Role::Follower { .. } | Role::Leader(_) => None,
        }
    }

    /// Whether this member asks who would vote for it, and has not entered a new term yet.
    pub fn is_pre_candidate(&self) -> bool {
        matches!(self.role, Role::PreCandidate { .. })
    }

    /// The leader that this member follows.
    pub fn followed(&self) -> Option<NodeId> {
        match self.role {
            Role::Follower { leader } => leader,
            _ => None,
        }
    }

    /// Whether this member has heard its leader lately, and so gives no vote.
    pub fn has_heard_leader(&self) -> bool {
        self.has_heard_leader
    }
}
