//! The state of a node that its background tasks find out, and that probes and metrics report.

use quorate_core::GroupId;
use quorate_node::clock::ClockStatus;
use tokio::sync::watch;

/// Cheap to clone; all clones share one state.
#[derive(Clone, Debug, Default)]
pub struct Vitals {
    /// The groups in which the node has yet to regain its vote since its start. Once empty, it stays so.
    pub missing_votes: watch::Sender<Vec<GroupId>>,
    /// The last comparison of the members' clocks.
    pub clocks: watch::Sender<ClockStatus>,
}
