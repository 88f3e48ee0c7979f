//! The Redis API: RESP2 and RESP3 over TCP.
//!
//! What lives here: the bytes, names, options and texts of the protocol. A request is parsed to a command of `quorate-redis`,
//! which the [`Keyspace`] has the right shard carry out.
//!
//! Each row uses only the rows below it.
//!
//! | module | what it does |
//! |---|---|
//! | `plugin/` | declares the flags, and starts the keyspace in a server |
//! | `admin/` | has the commands, metrics, probe and console view of the keyspace |
//! | `browse.rs` | runs the reads of the console in a session |
//! | `serve.rs`, `connection.rs` | accept clients, and read their requests |
//! | `fairness.rs`, `quota.rs` | decide when a connection's next requests are executed |
//! | `session/` | executes one connection's commands |
//! | `service.rs` | holds what all connections share |
//! | `settings/`, `sentinel.rs` | read and rewrite `redis.conf`; choose the primary for Sentinel clients |
//! | `export/` | writes RDB files from a cut of all shards, and follows the rules of `save` |
//! | `eventual/` | executes commands on eventual keys, and declares their prefixes |
//! | `coordination/` | runs transactions across shards |
//! | `scripting/`, `messages/` | run Lua; bring messages and invalidations to this node's clients |
//! | `run.rs` | keeps plain commands in their receive buffer |
//! | `router.rs`, `walk.rs`, `batcher.rs`, `loads.rs` | ask the shards: for some keys, all keys, or many clients together |
//! | `port.rs`, `access.rs` | decide which keys a command may combine, and whether a connection may use data |
//! | `monitoring/` | counts and logs commands, for `INFO`, `SLOWLOG` and `MONITOR` |
//! | `acl/` | keeps users and their rules, and checks a request against them |
//! | `audit.rs`, `error_code.rs` | describe changes and errors, for the audit log and for metrics |
//! | `commands/` | the command table: name, arity, flags, keys, category, feature level and parser |
//! | `parse/`, `operation.rs` | turn a request into an operation |
//! | `answer.rs`, `output.rs`, `clients.rs`, `inbox.rs` | turn a shard's reply into RESP, and hold what waits for a client |
//! | `resp/`, `socket.rs`, `keyspace.rs` | the protocol's bytes, a client's socket, and the interface to the database |
//!
//! What must never live here: a rule about data, and Raft.
//!
//! Two ports: [`Port::Any`] takes any command for any key. [`Port::Cluster`] answers as Redis Cluster does, so that cluster
//! clients ask the leader of a key's shard directly.
//!
//! Open first: `commands/table.rs`, `session/dispatch.rs`, `router.rs`.

// The tests' module `memory` is also compiled in other crates, so it imports from this one by name.
#[cfg(test)]
extern crate self as quorate_api_redis;

mod access;
pub mod acl;
pub mod admin;
mod answer;
pub mod audit;
mod batcher;
pub mod browse;
mod clients;
mod commands;
mod connection;
mod coordination;
mod error_code;
mod eventual;
mod export;
mod fairness;
mod inbox;
mod info_text;
pub mod keyspace;
mod loads;
#[cfg(test)]
#[path = "../tests/doubles/memory.rs"]
mod memory;
mod messages;
mod monitoring;
mod no_touch;
mod operation;
mod output;
mod parse;
pub mod plugin;
mod port;
mod quota;
mod rdb_file;
mod replicas;
mod resp;
mod router;
mod run;
mod scripting;
mod sentinel;
mod serve;
mod service;
mod session;
pub mod settings;
mod socket;
mod transaction_size;
mod unread;
mod wait_host;
mod walk;

pub use answer::{REDIS_VERSION, is_about_size};
pub use commands::table::{keys_of, slot_of_imported};
pub use keyspace::Keyspace;
pub use port::Port;
pub use rdb_file::{RdbFile, RdbFingerprint};
pub use scripting::lua::LuaEvaluator;
pub use serve::{Serving, serve};
pub use service::{Config, Service};
