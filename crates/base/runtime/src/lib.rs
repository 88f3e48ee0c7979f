//! Drives a [`quorate_core::Host`] in production: TCP between peers, timers, and the log with group commit.
//!
//! An event loop ([`driver`]): drain what has arrived, step, append, send, sync, answer; all in batches. The
//! loop is one task; it shares its thread with the connections that feed it, because handing a request to another
//! thread costs about as much as all the work on it. A process may run several loops, each with a log of its own, behind one
//! [`PeerPort`].
//!
//! What must never live here: anything that depends on a particular protocol.
//!
//! Open first: [`driver`], [`handle`], `peer/mod.rs`. [`batching`] decides when a batch leaves.

pub mod alarm;
pub mod batching;
pub mod beat;
pub mod codec;
pub mod driver;
pub mod fair;
pub mod handle;
pub mod intake;
pub mod log_output;
pub mod memory;
pub mod metrics;
pub mod open_files;
pub mod pulse;
pub mod tasks;
pub mod trace;

mod error;
mod journal;
mod log_thread;
pub mod log_wipes;
mod main_task;
mod peer;
mod recovered;
mod rpc;
mod timers;

use quorate_core::NodeId;

pub use batching::{Load, Writer};
pub use codec::{Codec, Merge, Roster, Undecodable};
pub use driver::{Driver, NodeHandle, Options};
pub use error::DriverError;
pub use handle::{Handle, Stopped};
pub use main_task::run_as_task;
pub use metrics::Metrics;
pub use peer::incoming::{Caller, GET_MEMBERS, PeerListener};
pub use peer::port::PeerPort;
pub use peer::probes::ProbeConnections;
pub use peer::routes::Routes;
pub use peer::screen::{Badge, Screen};
pub use peer::waiting::WaitingNode;
pub use recovered::Recovered;
pub use rpc::{RpcError, enquire, enquire_timed};

/// Who a node is to its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: u64,
    /// The node.
    pub me: NodeId,
    /// Where peers reach the node, as `host:port`; with `https://` before it if they are to speak TLS there.
    pub address: String,
    /// The highest feature level that it knows: see [`Roster::level`].
    pub level: u32,
}
