//! Several event loops in one process, so that a node uses several cores.
//!
//! Shards are divided among the loops in the same way on all nodes. Each loop is a state machine of its own, with its own log,
//! engines and connections. It exchanges messages only with the same loop of other nodes.
//!
//! The first loop also has root. The others have no replica of root, so [a duty](start) repeats three calls for each of them:
//! [`GetRoot`], [`Follow`] and [`Propose`].
//!
//! A loop starts its replicas at the first `Follow`. To a loop, an old state looks like a replica of root that lags, which is
//! safe. The state must be of the present run of the process, because requests to other nodes are named by that run.

use std::sync::Arc;
use std::time::Duration;

use quorate_multiraft::care;
use quorate_multiraft::clock::{ClockStatus, Reading};
use quorate_multiraft::directory::Directory;
use quorate_multiraft::health::LoopReport;
use quorate_multiraft::host::drain::Remaining;
use quorate_multiraft::host::readiness::Votes;
pub use quorate_multiraft::{EVENT_LOOPS_MAX, EventLoop, RootState};
use quorate_raft::Membership;

use crate::{LocalNode, calls};

/// How often the loops are told the state of root.
pub const TELL_EVERY: Duration = Duration::from_millis(100);

/// What an event loop knows about the cluster. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterView {
    /// The directory.
    pub directory: Arc<Directory>,
    /// The committed members.
    pub members: Arc<Membership>,
    /// The feature level.
    pub level: u32,
}

calls! {
    /// Asks the first loop for the state of root. The reply waits until the node's run is durable.
    GetRoot -> RootState;
    /// Tells another loop the state of root. The reply is the next directory, if root lacks a change of the loop's shards.
    Follow(RootState) -> Option<Directory>;
    /// Has the first loop propose a directory. Root accepts it only if it was made from the newest one.
    Propose(Directory) -> ();
    /// Asks any loop what it knows about the cluster.
    GetCluster -> ClusterView;
    /// Gives a loop the process's clocks. Every loop needs them several times a second.
    SetClocks(Reading) -> ClockStatus;
    /// Asks a loop which votes it has yet to regain since its start.
    GetVotes {
        /// The version that the first loop has answered with; 0 for the first loop.
        directory_version: u64,
    } -> Votes;
    /// Asks a loop for the state of its replicas.
    GetReplicas -> LoopReport;
    /// Tells a loop that the process is about to stop. The process repeats it until nothing remains.
    Drain -> Remaining;
    /// Has a loop look after the disk of its replicas.
    Care(care::Request) -> care::Answer;
}

/// Keeps the loops beside the first informed. Each has its own task, so that a busy loop delays no other.
pub fn start(node: &LocalNode) {
    let local = node.clone();
    node.spawn("root's state", async move {
        local.loops_started().await;
        for other in local.loops().skip(1) {
            local.spawn("root's state", keep_informed(local.clone(), other));
        }
    });
}

/// Tells a loop the state of root, and root what the loop has changed, until one of them stops.
async fn keep_informed(node: LocalNode, other: EventLoop) {
    while let Ok(root) = node.call(GetRoot).await
        && let Ok(due) = node.call_loop(other, Follow(root)).await
    {
        if let Some(directory) = due {
            // If the directory is refused or lost, the loop gives it again.
            node.call(Propose(directory)).await.ok();
        }
        node.sleep(TELL_EVERY).await;
    }
}
