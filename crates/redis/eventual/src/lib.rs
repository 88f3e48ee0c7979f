//! Eventual keys in a node: their calls, and a client that knows their prefixes.

mod backup_part;
mod client;
mod removal;

use std::sync::Arc;

use quorate_duties::service::NodeResponse;
use quorate_duties::{Call, calls};
pub use quorate_eventual as machine;
use quorate_eventual::{Request, Response, Space, Stats};
pub use quorate_multiraft::directory::{Directory, EventualPrefix, EventualRefusal, PrefixState};
pub use quorate_root::error::Error;

pub use backup_part::EventualBackup;
pub use client::{ChangeError, EventualClient};
pub use removal::{RingRemovalCheck, with_ring_memory};

calls!(impl EventualRequest -> EventualResponse);

/// A request about eventual keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventualRequest {
    /// To the machine. A time in it is the node's [steady time](crate::clock). The answer is [`EventualResponse::Keys`].
    Keys(Request),
    /// Propose a change of the directory that this node has. The answer is [`NodeResponse::Done`], as to any change of it, or
    /// says why nothing was proposed.
    Change(Change),
    /// Give the directory, once its version is not this one. After a start, root first applies all that its log has committed.
    Directory {
        /// The version that the caller has.
        known: Option<u64>,
    },
    /// Give the machine's [`EventualResponse::Stats`].
    Stats {
        /// Whether the disk or the quota is used up.
        space: Space,
    },
}

/// A step of a declaration. [`Directory`] has a method for each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a pending prefix.
    Declare(EventualPrefix),
    /// Says whether a pending prefix was empty after all Redis shards had begun to refuse its keys.
    Decide(EventualPrefix, bool),
    /// Drops a withdrawn prefix, after all Redis shards were told.
    Drop(EventualPrefix),
    /// Says that all Redis shards of a directory with this last raised token were told.
    Confirm(u64),
}

/// The answer to an [`EventualRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventualResponse {
    /// The machine's answer.
    Keys(Response),
    /// The directory has the change already, or the change is out of date.
    Unchanged,
    /// Some member does not know eventual keys yet.
    BeforeUpgrade,
    /// The declaration is invalid.
    Refused(EventualRefusal),
    /// The directory.
    Directory(Arc<Directory>),
    /// None while the node has no machine.
    Stats(Option<Stats>),
}

impl From<EventualResponse> for NodeResponse {
    fn from(response: EventualResponse) -> Self {
        EventualRequest::answer(response)
    }
}
