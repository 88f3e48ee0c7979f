//! Why a node refuses a request. Each API turns these into the codes and texts of its protocol.

use quorate_engine::EngineError;
use quorate_kv::error::Error as StoreError;
pub use quorate_multiraft::Certainty;
use quorate_multiraft::Failure;

/// A refusal. Unless its description says otherwise, the request *did not* happen and may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The store refuses it.
    #[error(transparent)]
    Store(StoreError),
    /// The node has as many requests in flight as it holds.
    #[error("too many requests are under way, by their number or for the node's --memory")]
    TooManyRequests,
    /// The node's disk is full, or a member's store exceeds its quota. Writes are taken again once there is space.
    #[error("no space is left for writes")]
    NoSpace,
    /// The members' data differ. Nothing is changed until a person has looked into it and cleared the alarm.
    #[error("the members' data differ")]
    Corrupt,
    /// The cluster is a standby, or a standby has taken its place. Only an operator ends either.
    #[error("{FENCED}")]
    Fenced,
    /// The cluster is a standby, and a read has not asked for stale data.
    #[error("{ONLY_STALE}")]
    OnlyStale,
    /// No leader answered in time.
    #[error("there is no leader")]
    NoLeader,
    /// The node is not the leader, and only the leader can execute the request.
    #[error("this node does not lead")]
    NotLeader,
    /// There is no such member.
    #[error("there is no such member")]
    MemberNotFound,
    /// The id of a new member is taken.
    #[error("the member exists already")]
    MemberExists,
    /// Another member has the peer URL.
    #[error("another member has this peer URL")]
    PeerUrlExists,
    /// A member without peer URLs, or with invalid ones.
    #[error("the member's URLs are missing or invalid")]
    MemberBadUrls,
    /// After the change, fewer voters than a majority would be running.
    #[error("after the change, too few voters would be running")]
    MemberNotEnoughStarted,
    /// A member is to be removed that has replicas of shards. It answers, or one of these shards has no live majority without it.
    #[error("the member has replicas of shards; drain it first")]
    MemberHasReplicas,
    /// A member that votes is to be promoted.
    #[error("only a learner can be promoted")]
    MemberNotLearner,
    /// A learner is to be promoted that lacks too much of the log, or that the leader has not heard lately.
    #[error("the learner has not caught up with the leader")]
    LearnerNotReady,
    /// There are as many learners as there may be.
    #[error("there are too many learners")]
    TooManyLearners,
    /// Another change of membership is in flight, or the leader is too new to begin one.
    #[error("another change of membership is under way")]
    ChangeUnderWay,
    /// The request was in flight when its time ran out. It *may have* happened.
    #[error("the request timed out")]
    TimedOut,
    /// The node is stopping. A request in flight *may have* happened.
    #[error("the node has stopped")]
    Stopped,
    /// A request that the node does not execute.
    #[error("not supported: {0}")]
    Unsupported(&'static str),
    /// A change of shards that is not possible as it was asked, or not at present.
    #[error("refused: {0}")]
    Refused(&'static str),
}

/// The text of [`Error::Fenced`].
pub const FENCED: &str =
    "the cluster takes no writes, because it is a standby or a standby takes its place";
/// The text of [`Error::OnlyStale`].
pub const ONLY_STALE: &str =
    "the cluster is a standby, and answers only serializable or stale reads";

/// The error for a reply of another kind than its request names. Such a reply says nothing of the outcome, as a timeout does.
pub const WRONG_REPLY: Error = Error::TimedOut;

impl Error {
    /// Whether the request has happened. Each case is listed, so that a new error does not count as safe to repeat by default.
    pub fn certainty(&self) -> Certainty {
        match self {
            Error::TimedOut | Error::Stopped => Certainty::MayHaveHappened,
            Error::Store(error) => certainty_of(error),
            Error::TooManyRequests
            | Error::NoSpace
            | Error::Corrupt
            | Error::Fenced
            | Error::OnlyStale
            | Error::NoLeader
            | Error::NotLeader
            | Error::MemberNotFound
            | Error::MemberExists
            | Error::PeerUrlExists
            | Error::MemberBadUrls
            | Error::MemberNotEnoughStarted
            | Error::MemberHasReplicas
            | Error::MemberNotLearner
            | Error::LearnerNotReady
            | Error::TooManyLearners
            | Error::ChangeUnderWay
            | Error::Unsupported(_)
            | Error::Refused(_) => Certainty::DidNotHappen,
        }
    }
}

/// Whether a request that the store has refused has happened.
fn certainty_of(error: &StoreError) -> Certainty {
    match error {
        // Only the answer is missing.
        StoreError::AnswerTooLarge | StoreError::AnswerUnreadable => Certainty::Happened,
        // A replica gives no answer to a committed write that it cannot apply, so this is as in `Failure::Storage`.
        StoreError::Storage(_)
        | StoreError::EmptyKey
        | StoreError::KeyTooLong
        | StoreError::NameTooLong
        | StoreError::KeyNotFound
        | StoreError::ValueProvided
        | StoreError::LeaseProvided
        | StoreError::LeaseNotFound
        | StoreError::LeaseExists
        | StoreError::LeaseTtlTooLarge
        | StoreError::TooManyOperations
        | StoreError::DuplicateKey
        | StoreError::Compacted
        | StoreError::FutureRevision
        | StoreError::NoRevisionLeft
        | StoreError::RootUserNotExist
        | StoreError::RootRoleNotExist
        | StoreError::UserExists
        | StoreError::UserEmpty
        | StoreError::UserNotFound
        | StoreError::RoleExists
        | StoreError::RoleEmpty
        | StoreError::RoleNotFound
        | StoreError::PermissionNotGiven
        | StoreError::PermissionDenied
        | StoreError::RoleNotGranted
        | StoreError::PermissionNotGranted
        | StoreError::AuthNotEnabled
        | StoreError::InvalidAuthToken
        | StoreError::InvalidAuthMgmt
        | StoreError::AuthOldRevision
        | StoreError::DirectoryChanged
        | StoreError::Conflict
        | StoreError::Unsupported(_) => Certainty::DidNotHappen,
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        match error {
            // The client gets no answer to a command that has taken effect.
            StoreError::AnswerUnreadable => Error::TimedOut,
            other => Error::Store(other),
        }
    }
}

impl From<EngineError> for Error {
    fn from(error: EngineError) -> Self {
        Error::Store(error.into())
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Unavailable | Failure::NoShard => Error::NoLeader,
            Failure::Overloaded => Error::TooManyRequests,
            Failure::NoSpace => Error::NoSpace,
            Failure::Fenced => Error::Fenced,
            Failure::Storage(error) => error.into(),
            Failure::Unsupported(what) => Error::Unsupported(what),
            Failure::Unknown | Failure::ReplyLost => Error::TimedOut,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_lacks_only_its_answer_is_not_safe_to_repeat() {
        for error in [StoreError::AnswerTooLarge, StoreError::AnswerUnreadable] {
            assert_eq!(Error::Store(error.clone()).certainty(), Certainty::Happened);
            assert_ne!(Error::from(error).certainty(), Certainty::DidNotHappen);
        }
        assert_eq!(Error::from(Failure::ReplyLost).certainty(), Certainty::MayHaveHappened);
        assert_eq!(Error::from(StoreError::Conflict).certainty(), Certainty::DidNotHappen);
    }
}
