//! How a node hosts a keyspace without knowing it.
//!
//! | item | what it is |
//! |---|---|
//! | [`KeyspaceSpec`] | a keyspace as a constant: how to open it, its calls, and its part in backups |
//! | [`KeyspaceHost`] | a keyspace in one running event loop |
//! | [`Hosts`] | all keyspaces of that loop |
//! | [`Config`], [`Durable`] | the settings and the data that a loop starts with |
//!
//! What must never live here: a keyspace or a list of them, and reading a clock, a socket, a file or randomness.
//!
//! Open first: `spec.rs`, `host.rs`.

mod config;
mod durable;
mod host;
mod hosts;
mod settings;
mod spec;

pub use config::Config;
pub use durable::{Durable, Found, Stored, membership_in};
pub use host::{KeyspaceHost, Times};
pub use hosts::Hosts;
pub use quorate_duties::table::{CallTable, Step};
pub use quorate_multiraft::Shards;
pub use settings::KeyspaceSettings;
pub use spec::{KeyspaceList, KeyspaceSpec, OfflineModel, marker_of};
