//! Tells an observer what a node does for its requests, so that the process can trace them.
//!
//! Nothing comes back from the observer, so it changes no run. It reads the clock, and knows which requests are sampled. The
//! simulator has no observer.

use quorate_core::{GroupId, NodeId, RequestId};
use quorate_raft::{self as raft, Index};

/// Takes the activities of one event loop, as they happen.
pub type Observer = Box<dyn FnMut(Activity)>;

/// Something that a node does. Unless it says otherwise, it is for the request that the node takes in this step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// The activities up to [`Activity::Called`] are for a [task](crate::tasks).
    Calls {
        /// The task's number.
        task: u64,
        /// Whether it has just begun.
        is_first: bool,
    },
    /// What the task `batch` does is also for the task `part`.
    Joins {
        /// The number of the task that sends a batch.
        batch: u64,
        /// The number of one that has a part in it.
        part: u64,
    },
    /// The task's call was made.
    Called,
    /// The router makes an attempt.
    Routes {
        /// The attempt's id.
        id: u64,
        /// The id of the attempt before it, for the same request.
        earlier: Option<u64>,
        /// The shard.
        group: GroupId,
        /// The node that is asked; none if the request waits for a leader.
        to: Option<NodeId>,
    },
    /// The next proposal or read is for a router's attempt. A proposal may be for several.
    Serves {
        /// The router's node.
        node: NodeId,
        /// The attempt's id.
        id: u64,
    },
    /// A replica proposes an entry with this origin.
    Proposes(GroupId, raft::Origin),
    /// A replica asks for a read index.
    Reads(GroupId, RequestId),
    /// Its state has reached that index.
    Readable(GroupId, RequestId),
    /// A replica begins to apply the entries behind this index.
    Applies(Index),
    /// It has applied those up to this index.
    Applied(GroupId, Index),
}
