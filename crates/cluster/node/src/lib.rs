//! A node of the database as a state machine: Raft groups, each of which replicates a store.
//!
//! What lives here: [`Node`], the replicas that it hosts ([`Replica`]) of etcd's keyspace and of the hash keyspace, the
//! [`directory`] of shards, the requests that a node takes and its answers ([`service`]), the members and their alarms, the
//! bytes of messages and records ([`wire`]), and the first state of a cluster that begins with a backup ([`restore`]).
//!
//! What must never live here: what a key, a lease or a user is (`quorate-kv`), how a group agrees (`quorate-raft`),
//! anything that only one client protocol needs, and reading a clock, a socket, a file, a thread or randomness.
//!
//! Open first: `service.rs`, `node.rs`, `replica.rs`, `etcd/requests.rs`, `slots.rs`, `ranges.rs`.

mod alarms;
pub mod backup;
pub mod clock;
pub mod directory;
pub mod drain;
mod effects;
mod envelope;
pub mod error;
mod etcd;
pub mod event_loops;
pub mod levels;
pub mod long_read;
pub mod members;
mod node;
mod outbox;
mod peers;
pub mod ranges;
pub mod readiness;
mod releases;
mod replica;
pub mod restore;
pub mod service;
mod sleepers;
mod slots;
pub mod stats;
mod trees;
pub mod wire;

pub use alarms::takes_room;
pub use envelope::Envelope;
pub use etcd::{ENDED_PER_TICK as LEASES_ENDED_PER_TICK, PlacementConfig, Shard};
pub use node::{Config, DEFAULT_GROUP, Durable, MUTANTS, Node, Record, Timer, membership_in};
pub use peers::Notice;
pub use replica::Replica;
pub use slots::relay::{Forward, Outcome, Relay};
pub use slots::{
    CLOCK_MUTANTS, EVICTION_MUTANTS, MUTANTS as SLOT_MUTANTS, PLACEMENT_MUTANTS, SlotShard,
    TIME_MUTANTS, WAIT_MUTANTS,
};
pub use trees::{Fill, Trees};
