//! The Redis API: RESP2 and RESP3 over TCP.
//!
//! What lives here: the bytes, names, options and texts of the protocol. A request is parsed to a command of `quorate-redis`,
//! which the [`Keyspace`] has the right shard carry out.
//!
//! | module | what it does |
//! |---|---|
//! | `commands.txt`, `table.rs` | say of each command of Redis whether it is covered |
//! | `serve.rs`, `connection.rs`, `output.rs` | accept clients, and read and write without taking much memory |
//! | `resp/` | reads requests and writes replies |
//! | `session.rs` | finds out what becomes of a request |
//! | `access.rs`, `selection.rs` | refuse data to a connection without permission, or after a refused `SELECT` |
//! | `parse/` | turns a request into commands for shards |
//! | `router.rs`, `walk.rs` | ask the shards: for some keys, and for all |
//! | `batcher.rs` | lets single commands of many clients share a request to their shard |
//! | `blocked.rs` | waits for an element |
//! | `loads.rs` | waits for a key that another client loads |
//! | `messages/` | pushes messages and invalidations to the clients that have asked for them |
//! | `export.rs` | sends all keys as an RDB file |
//! | `scripting/` | scripts and functions in Lua |
//! | `answer.rs` | turns a shard's reply into what the client is told |
//! | `login.rs`, `cluster.rs`, `describe.rs`, `about_node.rs` | answer what the node knows itself |
//! | `memory_limit.rs` | sets and tells `maxmemory` |
//! | `memory.rs` | shards in memory, for tests and examples |
//!
//! What must never live here: a rule about data, and Raft.
//!
//! Two ports: [`Port::Any`] takes any command for any key. [`Port::Cluster`] answers as Redis Cluster does, so that cluster
//! clients ask the leader of a key's shard directly.
//!
//! Open first: `session.rs`, `router.rs`, `keyspace.rs`.

mod about_node;
mod access;
mod answer;
mod batcher;
mod blocked;
mod clients;
mod cluster;
mod connection;
mod describe;
mod export;
pub mod keyspace;
mod loads;
mod login;
pub mod memory;
mod memory_limit;
mod messages;
mod monitoring;
mod output;
mod parse;
mod resp;
mod router;
mod scripting;
mod selection;
mod serve;
mod service;
mod session;
mod table;
mod transaction_size;
mod walk;

pub use export::CHANGED_KEY_NOTE;
pub use keyspace::Keyspace;
pub use parse::slot_of_imported;
pub use scripting::LuaEvaluator;
pub use serve::{Serving, serve};
pub use service::{Config, Service};
pub use session::Port;
