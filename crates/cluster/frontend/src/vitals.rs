//! The state of a node that its background tasks find out, and that probes and metrics report.

use std::collections::BTreeMap;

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
    /// The keyspaces that can have a quota of their own, by name.
    pub keyspaces: watch::Sender<BTreeMap<&'static str, KeyspaceSize>>,
}

/// The replicas of one keyspace on this node.
#[derive(Clone, Copy, Debug)]
pub struct KeyspaceSize {
    /// What they occupy.
    pub used_bytes: u64,
    /// What they may occupy, if that is limited.
    pub quota_bytes: Option<u64>,
}
