//! Why a request has no reply.

use quorate_engine::EngineError;
use quorate_raft::{Refusal, Response};

/// Why a request has no reply. Unless a variant says otherwise, the request *did not* happen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// No replica could execute it now. The router tries again until the request's time is up.
    Unavailable,
    /// The directory has no shard for it.
    NoShard,
    /// Too many requests are in flight.
    Overloaded,
    /// The disk is full, or the quota is exceeded.
    NoSpace,
    /// The cluster is fenced, and takes no writes.
    Fenced,
    /// The replica could not read its state. A write gets this only before it is proposed, or once its entry is durably
    /// [withdrawn](quorate_raft::withdrawal). A committed write that a replica cannot apply ends as [`Failure::Unknown`].
    Storage(EngineError),
    /// The data model does not execute such a request.
    Unsupported(&'static str),
    /// It *may have* happened.
    Unknown,
    /// It *did* happen, and its reply is not available.
    ReplyLost,
}

/// What a caller knows about the effect of a request that has no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Certainty {
    /// The request did not happen, and never will. Only such a request may be repeated blindly.
    DidNotHappen,
    /// The request happened.
    Happened,
    /// The request may have happened, or may yet happen.
    MayHaveHappened,
}

impl Failure {
    /// Whether the request has happened.
    pub fn certainty(&self) -> Certainty {
        match self {
            Failure::Unknown => Certainty::MayHaveHappened,
            Failure::ReplyLost => Certainty::Happened,
            Failure::Unavailable
            | Failure::NoShard
            | Failure::Overloaded
            | Failure::NoSpace
            | Failure::Fenced
            | Failure::Storage(_)
            | Failure::Unsupported(_) => Certainty::DidNotHappen,
        }
    }

    /// The meaning of Raft's answer to a request that did not succeed.
    pub fn of(response: Response) -> Self {
        match response {
            Response::Refused(Refusal::Overloaded) => Failure::Overloaded,
            Response::Refused(_) => Failure::Unavailable,
            _ => Failure::Unknown,
        }
    }
}
