//! One event loop of a node as one state machine: root and a list of keyspaces on a shared host.
//!
//! What lives here: [`Node`], which gives each input to root, to the shards or to a keyspace; and the handlers of the calls that
//! concern all keyspaces. It also exports the types of `cluster` that the server needs.
//!
//! What must never live here: a keyspace, which the node knows only by the traits of `quorate-hosting`; a decision about data or
//! replicas; and reading a clock, a socket, a file or randomness.
//!
//! Open first: `node.rs`, `inputs.rs`, `calls.rs`.

mod archive;
mod backups;
mod calls;
mod changing;
mod inputs;
mod loops;
mod maintenance;
mod node;
mod root;
mod standby;

pub use quorate_duties::{Call, event_loops, root_calls, service};
pub use quorate_engine::{EngineError, NO_OTHER_COPY};
pub use quorate_hosting::{Config, Durable, KeyspaceList, membership_in};
pub use quorate_multiraft::deferral::DeferralLimits;
pub use quorate_multiraft::host::{drain, handover};
pub use quorate_multiraft::layout::LEVEL as LAYOUT_LEVEL;
pub use quorate_multiraft::repair_rate::RepairRate;
pub use quorate_multiraft::router::Relay;
pub use quorate_multiraft::{
    Envelope, Failure, Fill, GUEST, Notice, ROOT as DEFAULT_GROUP, Record, RecordBody,
    ReplicaMemory, Timer, VolumeFactory, clock, directory, recovery, wire,
};
pub use quorate_root::{
    ENDED_PER_TICK as LEASES_ENDED_PER_TICK, KeyOperation, PlacementConfig, backup, behaviours,
    error, levels, members, restore, stats,
};

pub use calls::call_table;
pub use node::{MUTANTS, Node};
