//! Typed calls to a node, and the frame for duties.
//!
//! A *duty* is a protocol that a node runs in the background, such as the cut of a backup. It is an `async` function over a
//! [`LocalNode`], which has calls, peers, time and randomness. All of those come from one trait, [`Process`]. The server
//! implements the trait on tokio, and the simulator implements it in virtual time, so both run the same function.
//!
//! | module | what it has |
//! |---|---|
//! | [`call`] | how a crate declares a request with its reply |
//! | [`table`] | how the node finds the handler of a call |
//! | [`service`] | the messages between a process and its event loops |
//! | [`root_calls`] | the calls to root |
//! | [`store_requests`] | which response of root's store belongs to which request |
//! | [`event_loops`] | the calls that every event loop takes, and the duty that tells the loops about root |
//! | [`busy_loops`] | the duty that speaks for a loop during a long turn |
//! | [`rest`] | how a duty sleeps while nothing that it reads is changing |
//! | [`disk_pressure`] | what a node with a full disk still writes |
//! | [`peers`] | typed calls to the processes of other members |
//! | [`tickets`] | the proof that such a call comes from a member |
//! | [`caches`] | the call that clears a cache at the other members |
//! | [`levels`] | the call that asks the members about feature levels, and the consent to a cluster's first shards |
//! | [`behaviours`] | the behaviours of earlier releases that the node keeps |
//! | [`cluster_identity`] | the cluster that the node's disk belongs to, and the peers that it refuses |
//! | [`standby`] | the calls that feed the node of a standby's member |
//! | [`replicas`] | this node's replicas, for duties that look after their disk |
//!
//! What must never live here: a call of one keyspace, or reading a clock, a socket, a file or randomness.
//!
//! Open first: `process.rs`, `call.rs`, `local_node.rs`.

pub mod behaviours;
pub mod busy_loops;
pub mod caches;
pub mod call;
pub mod cluster_identity;
pub mod disk_pressure;
pub mod event_loops;
pub mod levels;
mod local_node;
mod marks;
pub mod peers;
mod process;
pub mod replicas;
pub mod rest;
pub mod root_calls;
pub mod service;
pub mod standby;
mod start_log;
pub mod store_requests;
pub mod table;
pub mod tickets;

pub use call::Call;
pub use futures_util::future::BoxFuture;
pub use local_node::{KeyShards, LONG_WRITE_TRIES, LocalNode, Ranged, WriteGate};
pub use process::{Process, boxed, until};
pub use start_log::START_GRACE;
