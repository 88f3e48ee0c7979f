//! A node of the database as one state machine: root and the keyspaces on a shared host.
//!
//! What lives here: [`Node`], which connects `quorate-multiraft`, `quorate-root` and the keyspaces; and the requests that a node
//! takes, with its answers ([`service`]). It also exports the types of those crates that the APIs and the server need.
//!
//! What must never live here: a decision about data or replicas, and reading a clock, a socket, a file or randomness.
//!
//! Open first: `node.rs`, `requests.rs`.

mod archive;
mod care_requests;
mod config;
mod durable;
pub mod exports;
mod node;
pub mod point;
mod requests;
pub mod salvage;

pub use quorate_duties::{event_loops, service};
pub use quorate_engine::{Effort, EngineError, NO_OTHER_COPY, Reclaim};
pub use quorate_etcd_keyspace as ranges;
pub use quorate_multiraft::host::{drain, handover, readiness};
pub use quorate_multiraft::layout::LEVEL as LAYOUT_LEVEL;
pub use quorate_multiraft::repair_rate::RepairRate;
pub use quorate_multiraft::router::{Forward, Outcome, Relay};
pub use quorate_multiraft::{
    Envelope, Failure, Fill, GUEST, Notice, ROOT as DEFAULT_GROUP, Record, RecordBody,
    ReplicaMemory, Timer, Traced, TracedPart, VolumeFactory, activity, care, clock, directory,
    health, recovery, wire,
};
pub use quorate_redis_keyspace::{
    CLOCK_MUTANTS, EVENT_MUTANTS, EVICTION_MUTANTS, FEED_MUTANTS, MUTANTS as SLOT_MUTANTS,
    PLACEMENT_MUTANTS, REPLAY_MUTANTS, SlotShard, TASK_MUTANTS, TIME_MUTANTS, TRANSACTION_MUTANTS,
    WAIT_MUTANTS,
};
pub use quorate_root::{
    ENDED_PER_TICK as LEASES_ENDED_PER_TICK, PlacementConfig, Root as Shard, backup, behaviours,
    error, levels, long_read, members, restore, stats, takes_room, topology,
};

pub use config::Config;
pub use durable::{Durable, blobs_in, membership_in, slots_in};
pub use node::{MUTANTS, Node, REMOVAL_CHECKS};
pub use requests::is_urgent;
