//! One node: its configuration, its listeners, and its life from start to stop.
//!
//! What lives here: the wiring of database, runtime, log and client APIs. What must never live here: a decision that one of
//! those should make.
//!
//! A node's life:
//!
//! 1. Check the configuration.
//! 2. Bind the ports. So a second start fails before it touches any data.
//! 3. Find the node's identity ([`node_identity`]). A node that joins a cluster asks the members.
//! 4. Lock the data directory, and compare it with that identity.
//! 5. Read the log, and recover the database from it.
//! 6. Serve peers and clients until a shutdown is requested, or the node was removed from its cluster. If the log fails, the
//!    process must end, because the state of the disk is unknown.
//!
//! [`backup`] saves a running cluster. [`restore`] and [`rebuild`] make the data directories of a new one.
//!
//! Open first: [`config`], [`node`].

pub mod backup;
pub mod config;
pub mod node;
pub mod node_identity;
pub mod rebuild;
pub mod restore;
pub mod standalone;

mod address_check;
mod auth_barrier;
mod auth_cache;
mod brokers;
mod cache_size;
mod callers;
mod change_tickets;
mod clocks;
mod codec;
mod compactor;
mod corruption_check;
mod discovery;
mod drain;
mod engines;
mod event_loops;
mod eventual;
mod fingerprint;
mod founders;
mod founding;
mod http;
mod integrity;
mod kafka;
mod kafka_transactions;
mod leader_log;
mod maintenance;
mod membership;
mod memory_size;
mod mutant;
mod node_users;
mod own_alarm;
mod peer_rpc;
mod ports;
mod private_dir;
mod ranges;
mod readiness;
mod recovery;
mod redis;
mod redis_audit;
mod redis_leaderships;
mod redis_start;
mod redis_users;
mod removal_check;
mod service_manager;
mod shard_log;
mod socket_file;
mod space;
mod survey;
mod tokens;
mod wal_dir;
mod zones;

pub use config::{Config, ConfigError, Settings, TlsSettings};
pub use engines::EnginesError;
pub use event_loops::EventLoopError;
pub use maintenance::TICK_EVERY;
pub use mutant::mutant;
pub use node::{ServerError, Serving, serve};
pub use tokens::TokenError;
