//! Many Raft groups on one node. A data model implements [`Model`], and gets replication, placement, routing and repair.
//!
//! | part | what it is |
//! |---|---|
//! | [`Host`] | what all groups of an event loop share: log, timers, envelopes, and knowledge of peers and leaders |
//! | [`Replica`] | one Raft member with its state: applies entries, sends and installs snapshots, compacts the log |
//! | [`Shards`] | the replicas of one model: creates, moves and removes them as the [`directory`] says |
//! | [`TypedShards`] | the same, as that model sees them: with its own states, commands and replies |
//! | [`router`] | carries a request to its shard, and finds out what became of it |
//! | [`deferral`] | lets a follower without a reader apply its entries in large batches |
//! | [`health`] | says which shards are unavailable or under-replicated |
//! | [`load`] | counts the work of replicas, and says when the directory needs new loads |
//! | [`care`] | lets the process look after the disk space and the integrity of all replicas |
//! | [`backup`] | takes views of replicas, and makes them the first states of a new cluster |
//! | [`archive`] | keeps applied entries for a continuous backup, and pauses commits for its cut |
//! | [`replay`] | rebuilds a state from an archived base and log |
//! | [`recovery`] | lets a shard that has lost its majority go on from what is left |
//! | [`tasks`] | a deterministic executor, for requests that take several steps |
//! | [`activity`] | tells the process what is done for a request, for its traces |
//!
//! [`Replica`] and [`Shards`] know no model's types, so they are compiled once (`erased.rs`). A thin layer converts (`typed.rs`).
//!
//! What must never live here: a store, a command of any data model, or reading a clock, a socket, a file or randomness.
//!
//! Open first: `model.rs`, `shards.rs`, and the counters in `tests/counter/model.rs`.

pub mod activity;
pub mod archive;
pub mod backup;
pub mod care;
pub mod clock;
mod config;
pub mod deferral;
pub mod directory;
pub mod disk_pressure;
mod envelope;
mod erased;
pub mod evidence;
mod failure;
pub mod health;
pub mod host;
pub mod layout;
pub mod load;
pub mod log_hash;
pub mod member;
mod memory;
pub mod model;
pub mod recovery;
pub mod repair_rate;
pub mod replay;
mod replica;
pub mod router;
mod shards;
pub mod standby;
pub mod tasks;
mod typed;
mod volumes;
pub mod wire;

pub use config::{Config, EVENT_LOOPS_MAX, EventLoop};
pub use envelope::{Envelope, Notice, Traced, TracedPart};
pub use failure::{Certainty, Failure};
pub use host::{Context, Groups, Host, Logs, Record, RecordBody, RootState, Timer};
pub use layout::LoopLayout;
pub use memory::ReplicaMemory;
pub use model::Model;
pub use replica::{Opened, Replica};
pub use shards::{FIRST_INDEX, SURVEY_TICKS, Shards, first_marker};
pub use typed::{Answers, Event, TypedShards, Volumes};
pub use volumes::{Fill, NoVolumes, VolumeFactory};

/// The group that holds the members and the directory. Every node has a replica of it.
pub const ROOT: quorate_core::GroupId = quorate_core::GroupId(1);

/// Names the volume and the records of the *guest machine*: a state machine that shares the host's log and envelopes, but
/// replicates its data without Raft. A node has at most one.
pub const GUEST: quorate_core::GroupId = quorate_core::GroupId(1023);

/// The feature level from which forwarded writes are recorded in the log, and leaders announce themselves.
pub const LEVEL: u32 = 8;

/// The feature level from which a damaged only copy confirms its entries, moves damaged files, and is marked in the directory.
pub const DAMAGE_LEVEL: u32 = 21;
