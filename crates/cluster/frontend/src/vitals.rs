//! The state of a node that its background tasks find out, and that probes and metrics report.

use std::collections::{BTreeMap, BTreeSet};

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
    /// What is known of damage on this node.
    pub integrity: watch::Sender<Integrity>,
}

/// The results of the checks of a node's replicas, since its start.
#[derive(Clone, Debug, Default)]
pub struct Integrity {
    /// How often a replica was found damaged.
    pub damage_found: u64,
    /// The replicas that have given their state up, and wait for another.
    pub unusable: BTreeSet<GroupId>,
    /// Those with a damaged file that go on, because no other replica can replace them.
    pub irreplaceable: BTreeSet<GroupId>,
    /// Those whose shard's replicas differ, with no majority for one state.
    pub disputed: BTreeSet<GroupId>,
    /// What the scrub has read.
    pub scrubbed_bytes: u64,
    /// How often this node has compared the replicas of a shard.
    pub comparisons: u64,
}

impl Integrity {
    /// How many replicas are damaged now, or may be.
    pub fn damaged(&self) -> usize {
        (&(&self.unusable | &self.irreplaceable) | &self.disputed).len()
    }
}

/// The replicas of one keyspace on this node.
#[derive(Clone, Copy, Debug)]
pub struct KeyspaceSize {
    /// What they occupy.
    pub used_bytes: u64,
    /// What they may occupy, if that is limited.
    pub quota_bytes: Option<u64>,
}
