//! One node: its configuration, its listeners, and its life from start to stop.
//!
//! What lives here: the wiring of database, runtime, log and client APIs. What must never live here: a decision that one of
//! those should make, or a loop that is busy. This crate is compiled without optimisation, and so is each generic or `async`
//! function that it calls. The event loops are in [`quorate_loops`].
//!
//! A node's life:
//!
//! 1. Check the configuration, under the behaviours that the cluster keeps (`behaviours.rs`). With an empty disk, the node may
//!    have to ask the other members for them (`inquiry.rs`).
//! 2. Bind the ports. So a second start fails before it touches any data.
//! 3. Find the node's identity ([`node_identity`]). A node that joins a cluster asks the members.
//! 4. Lock the data directory, and compare it with that identity.
//! 5. Move the replicas to other event loops, if that is due (`layout.rs`). Read the log,
//!    and recover the database from it. Ask the voters whether the data is of their cluster (`cluster_identity.rs`).
//! 6. Serve peers and clients until a shutdown is requested, or the node was removed from its cluster. If the log fails, the
//!    process must end, because the state of the disk is unknown.
//!
//! [`quorate_backup`] saves a running cluster. [`restore`] and [`rebuild`] make the data directories of a new one.
//! A member of a [`standby`] runs the same steps in a folder of its data directory.
//!
//! Open first: [`node`], [`keyspaces`], [`config`].

pub mod config;
pub mod keyspaces;
pub mod node;
pub mod node_identity;
pub mod ownership;
pub mod rebuild;
pub mod restore;
pub mod salvage;
pub mod standby;

mod backup;
mod behaviours;
mod callers;
mod cluster_identity;
mod enrolment;
mod event_loops;
mod files;
mod founders;
mod hardware;
mod inquiry;
mod layout;
mod lone_volume;
mod member_dir;
mod mutant;
mod ports;
mod private_dir;
mod progress;
mod stand_in;
mod wal_dir;

pub use config::{Config, ConfigError, Settings};
pub use event_loops::{EventLoopError, IDLE_THREAD_ENDS_AFTER};
pub use mutant::mutant;
pub use node::{ServerError, Serving, serve, serve_standalone};
pub use quorate_admin_service::hung::hung_disk_in;
pub use quorate_loops::engines::EnginesError;
pub use quorate_members::maintenance::TICK_EVERY;
