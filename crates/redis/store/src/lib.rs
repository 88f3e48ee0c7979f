//! The data model of the Redis API as a state machine.
//!
//! What lives here: the keyspace of 16,384 slots ([`slot`]), the commands that a shard carries out ([`command`], [`collection`])
//! and their replies ([`reply`]), the store that carries them out ([`store`]), and the bytes of both ([`wire`]).
//!
//! What must never live here: Raft, members and routes, the names, options and texts of the client protocol
//! (`quorate-api-redis`), and a clock, a socket, a file, a thread, randomness, or an order that depends on a hash. Stores that
//! are given the same commands at the same times answer the same on every replica.
//!
//! Open first: `command.rs`, `store/mod.rs`, `store/elements.rs`.

pub mod all_keys;
pub mod bitmap;
pub mod blocking;
pub mod capture;
pub mod cardinality;
pub mod collection;
pub mod command;
pub mod cross_shard;
pub mod database;
pub mod dump;
pub mod eviction;
pub mod export;
pub mod extended;
pub mod feed;
pub mod field_expiry;
pub mod footprint;
pub mod geo;
pub mod large;
pub mod level;
pub mod lock;
pub mod merge;
pub mod message;
pub mod notification;
pub mod number;
pub mod pattern;
pub mod publish_order;
pub mod rate_limit;
pub mod replication;
pub mod reply;
pub mod reserved;
pub mod score;
pub mod script;
pub mod slot;
pub mod sort;
pub mod statistics;
pub mod store;
pub mod stream;
pub mod task;
pub mod wire;

pub use command::Command;
pub use level::StoreLevel;
pub use reply::{Refusal, Reply};
pub use slot::{Slot, SlotRange};
pub use store::Store;
