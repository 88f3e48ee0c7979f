//! The state of a node that its background tasks find out, and that probes and metrics report.

use std::collections::BTreeSet;

use quorate_core::{GroupId, NodeId};
use quorate_node::clock::ClockStatus;
use quorate_node::health::Health;
use tokio::sync::watch;

/// Cheap to clone; all clones share one state.
#[derive(Clone, Debug, Default)]
pub struct Vitals {
    /// The groups in which the node has yet to regain its vote since its start. Once empty, it stays so.
    pub missing_votes: watch::Sender<Vec<GroupId>>,
    /// The last comparison of the members' clocks.
    pub clocks: watch::Sender<ClockStatus>,
    /// The last survey of all shards.
    pub survey: watch::Sender<Survey>,
}

/// The result of asking all members for their replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// Whether the node's first survey is still running. Nothing is known then.
    pub is_pending: bool,
    /// Whether this node has asked the members itself, and has not fetched the result from root's leader.
    pub is_own: bool,
    /// The shards that need attention.
    pub health: Health,
    /// The members that are down, or run without the Redis API.
    pub without_redis: BTreeSet<NodeId>,
}

impl Vitals {
    /// The shards that the last survey found unavailable.
    pub fn unavailable_shards(&self) -> BTreeSet<GroupId> {
        self.survey.borrow().health.unavailable()
    }

    /// Waits until the survey is as described.
    pub async fn await_survey(&self, is_so: impl FnMut(&Survey) -> bool) {
        // This fails only without a sender, and `self` has one.
        let _ = self.survey.subscribe().wait_for(is_so).await;
    }
}
