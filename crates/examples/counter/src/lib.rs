//! An example of a keyspace: each shard is one counter. `docs/internals/models.md` explains it.
//!
//! | module | what it does |
//! |---|---|
//! | `model` | says what a replica stores, and what a command does |
//! | `hosting` | runs the replicas in an event loop |
//! | `plugin` | lets clients create the counters, add and read |
//!
//! What must never live here: code for placement, snapshots, repair, backups or health. The server has those for all keyspaces.
//!
//! Open first: the modules in the order above.

mod hosting;
mod model;
mod plugin;

use quorate_plugin::Extension;

/// The keyspace, for the server's list.
pub const COUNTERS: Extension = Extension { spec: &hosting::CounterSpec, plugin: plugin::new };

/// The keyspace's name in the directory.
const NAME: &str = "counters";
