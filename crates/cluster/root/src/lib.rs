//! Root: the group of which every node has a replica. It holds the members and their alarms, the feature level, the directory
//! of shards, the users, and an etcd store: etcd's keys, or their ledger once they are in shards. Its leader runs the balancer.
//!
//! What must never live here: what a key, a lease or a user is (`quorate-kv`), how replicas are hosted (`quorate-multiraft`),
//! another keyspace's commands, and reading a clock, a socket, a file or randomness.
//!
//! Open first: `root.rs`, `requests.rs`, `state.rs`.

mod alarms;
pub mod backup;
mod balancing;
pub mod behaviours;
mod directory;
pub mod error;
mod expiries;
mod leases;
pub mod levels;
mod long_polls;
pub mod long_read;
mod long_writes;
pub mod members;
mod names;
mod requests;
pub mod restore;
mod root;
pub mod standby;
mod state;
pub mod stats;
mod status;
pub mod storage;
pub mod topology;

use std::time::Duration;

use quorate_core::Mutants;
use quorate_kv::request::Level;

pub use alarms::takes_room;
pub use balancing::PlacementConfig;
pub use leases::ENDED_PER_TICK;
pub use long_polls::HistoryOf;
pub use names::OWN_REQUESTS;
pub use requests::{Admitted, Answer, KeyOperation, KeyRequest, Quota, reads_keys};
pub use root::{Root, Roots};
pub use status::{Role, Status};

/// The settings of root. `quorate_hosting::Config` describes them.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each field is a copy of the node's")]
pub struct Config {
    pub raft: quorate_raft::Config,
    pub tick_interval: Duration,
    pub tick_catch_up: Duration,
    pub ends_leases_on_time: bool,
    pub quota_bytes: Option<u64>,
    pub lease_ttl_seconds_min: i64,
    pub operations_max: usize,
    pub learners_max: usize,
    pub level: Level,
    pub level_needed: Level,
    pub level_hold: levels::LevelHold,
    pub serves_registry: bool,
    pub skips_lower_levels: bool,
    pub deleted_at_once: usize,
    pub collected_at_once: usize,
    pub kept_behaviours: behaviours::Behaviours,
    pub placement: PlacementConfig,
    pub event_loops: u32,
    /// Whether the node serves an API whose shards need data loops.
    pub has_data_clients: bool,
}

impl Config {
    /// The deliberate bugs that are switched on.
    pub fn mutants(&self) -> Mutants {
        self.raft.mutants
    }

    /// How much of the time before a renewal may be counted after it. A lease may be renewed just before the next timer, whose
    /// whole interval counts. The timer after that may come early.
    fn uncounted_max(&self) -> Duration {
        self.tick_interval + self.tick_catch_up
    }
}
