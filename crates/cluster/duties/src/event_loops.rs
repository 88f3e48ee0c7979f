//! Several event loops in one process, so that a node uses several cores.
//!
//! Each loop is a state machine of its own, with its own log, engines and connections. The node's [`LoopLayout`] divides the
//! shards among them. Only the first loop has a replica of root. [A duty](start) connects the loops:
//!
//! - It tells the other loops each new state of root.
//! - It proposes their changes of the directory to root.
//! - It carries the messages that one loop [hands over](quorate_multiraft::host::handover) to another.
//!
//! A loop starts its replicas at the first `Follow`. To a loop, an old state looks like a replica of root that lags, which is
//! safe. The state must be of the present run of the process, because requests to other nodes are named by that run.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_core::{GroupId, SortedMap};
use quorate_multiraft::care;
use quorate_multiraft::clock::{ClockStatus, Reading};
use quorate_multiraft::directory::{Directory, ShardEntry};
use quorate_multiraft::health::LoopReport;
use quorate_multiraft::host::Leader;
use quorate_multiraft::host::drain::Remaining;
use quorate_multiraft::host::handover::Handover;
use quorate_multiraft::host::readiness::Votes;
pub use quorate_multiraft::{EVENT_LOOPS_MAX, EventLoop, LoopLayout, RootState};
use quorate_raft::Membership;
use tokio::sync::watch;

use crate::rest::Changing;
use crate::{LocalNode, calls, until};

/// How often root is told what the other loops have changed.
pub const TELL_EVERY: Duration = Duration::from_millis(100);
/// Root takes only a directory that was made from the newest one. So shards that split together would complete one in each round,
/// while transactions wait for all of them. A loop that has a directory is therefore asked again soon, for so many times.
const PROPOSALS_IN_A_ROW: usize = 8;
const PROPOSE_AGAIN_AFTER: Duration = Duration::from_millis(10);
/// How often a loop counts its unusable messages.
const COUNT_EVERY: Duration = Duration::from_secs(1);

/// What an event loop knows about the cluster. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterView {
    /// The directory.
    pub directory: Arc<Directory>,
    /// The committed members.
    pub members: Arc<Membership>,
    /// The feature level.
    pub level: u32,
    /// This node's layout; none until the process has chosen it.
    pub layout: Option<LoopLayout>,
    /// See [`Host::needs_loops`](quorate_multiraft::Host::needs_loops).
    pub needs_loops: bool,
}

/// The newest state of root that the process has. A busy loop skips the states that it has missed, and they take no memory.
#[derive(Clone, Debug)]
pub struct NewestRoot(watch::Receiver<RootState>);

impl ClusterView {
    /// The loop that takes a partition's requests. Without a layout it is a loop that never runs, so requests do not happen.
    pub fn loop_of_partition(&self, shard: &ShardEntry) -> EventLoop {
        self.layout
            .as_ref()
            .map_or(EventLoop(u32::MAX), |it| it.of_partition(&self.directory, shard))
    }
}

impl NewestRoot {
    /// The state as it is now.
    pub fn get(&self) -> RootState {
        self.0.borrow().clone()
    }
}

impl PartialEq for NewestRoot {
    fn eq(&self, other: &Self) -> bool {
        self.0.same_channel(&other.0)
    }
}

impl Eq for NewestRoot {}

calls! {
    /// Asks the first loop for the state of root. The reply waits until the node's run is durable.
    GetRoot -> RootState, urgent;
    /// Waits until root has another state than this one. The first loop takes one such call at a time.
    AwaitRoot(RootState) -> RootState, urgent;
    /// Gives the first loop the node's first layout, which the process has stored durably.
    SetLayout(LoopLayout) -> ();
    /// Tells another loop the state of root.
    Follow(RootState) -> (), urgent;
    /// Tells another loop that the state of root has changed.
    FollowNewest(NewestRoot) -> (), urgent;
    /// Asks another loop for the next directory, if root lacks a change of the loop's shards.
    GetDueDirectory -> Option<Directory>;
    /// Asks a loop how many messages it could not read, and how many were invalid.
    CountUnusable -> [u64; 2];
    /// Waits until a loop has inputs for this other loop. A loop takes one such call at a time for each receiver.
    AwaitHandovers(EventLoop) -> care::Parcel<Vec<Handover>>, urgent;
    /// Gives those inputs to their receiver.
    HandOver(care::Parcel<Vec<Handover>>) -> (), urgent;
    /// Has the first loop propose a directory. Root accepts it only if it was made from the newest one.
    Propose(Directory) -> ();
    /// Asks any loop what it knows about the cluster.
    GetCluster -> ClusterView;
    /// Gives a loop the process's clocks. Every loop needs them several times a second.
    SetClocks(Reading) -> ClockStatus, urgent;
    /// Asks a loop which votes it has yet to regain since its start.
    GetVotes {
        /// The version that the first loop has answered with; 0 for the first loop.
        directory_version: u64,
    } -> Votes;
    /// Asks a loop for the state of its replicas.
    GetReplicas -> LoopReport, urgent;
    /// Asks for the leaders of some shards, as far as this node knows them.
    GetLeaders(Vec<GroupId>) -> SortedMap<GroupId, Leader>;
    /// Asks a loop for a key of the slot that has most of a shard's load, if the shard's replica is there.
    GetHotKey(GroupId) -> Option<Vec<u8>>;
    /// Tells a loop that the process is about to stop. The process repeats it until nothing remains.
    Drain -> Remaining;
    /// Has a loop look after the disk of its replicas.
    Care(care::Request) -> care::Answer;
}

/// Connects the loops once they run. No task waits for two other loops, so a busy loop delays no other.
pub fn start(node: &LocalNode) {
    let (local, (told, versions)) = (node.clone(), watch::channel((0, 0)));
    node.loop_state().told.get_or_init(|| versions);
    node.spawn("root's state", async move {
        local.loops_started().await;
        for to in local.loops() {
            for from in local.loops().filter(|from| *from != to) {
                local.spawn_on(to, "handovers", Box::pin(carry(local.clone(), from, to)));
            }
        }
        for other in local.loops().skip(1) {
            local.spawn_on(other, "reports to root", Box::pin(report(local.clone(), other)));
        }
        if local.loop_count() > 1 {
            keep_informed(&local, told).await;
        }
    });
}

/// Tells all loops each state of root. A loop takes its calls in order, so later requests find that state there.
async fn keep_informed(node: &LocalNode, told: watch::Sender<(u64, u32)>) {
    let (sender, newest) = watch::channel(RootState::default());
    let newest = NewestRoot(newest);
    while let Ok(root) = node.call(AwaitRoot(newest.get())).await {
        let versions = (root.directory_version, root.level);
        sender.send_replace(root);
        for other in node.loops().skip(1) {
            node.post_to(other, None, FollowNewest(newest.clone()).into());
        }
        told.send_replace(versions);
    }
}

/// Tells root what a loop has changed, until that loop stops.
async fn report(node: LocalNode, other: EventLoop) {
    let directories = async {
        loop {
            for _ in 0..PROPOSALS_IN_A_ROW {
                let Ok(Some(directory)) = node.call_loop(other, GetDueDirectory).await else {
                    break;
                };
                // If the directory is refused or lost, the loop gives it again.
                node.call(Propose(directory)).await.ok();
                node.sleep(PROPOSE_AGAIN_AFTER).await;
            }
            node.rest(TELL_EVERY, Changing::SHARDS).await;
        }
    };
    until(directories, count_unusable(&node, other)).await;
}

async fn count_unusable(node: &LocalNode, other: EventLoop) {
    let mut counted = [0; 2];
    while let Ok(counts) = node.call_loop(other, CountUnusable).await {
        for ((sum, before), now) in node.loop_state().unusable.iter().zip(counted).zip(counts) {
            sum.fetch_add(now.saturating_sub(before), Relaxed);
        }
        counted = counts;
        node.next_round(COUNT_EVERY).await;
    }
}

/// Runs until one of the loops stops. Inputs collect while a batch is in flight.
async fn carry(node: LocalNode, from: EventLoop, to: EventLoop) {
    while let Ok(batch) = node.call_loop(from, AwaitHandovers(to)).await
        && node.call_loop(to, HandOver(batch)).await.is_ok()
    {}
}
