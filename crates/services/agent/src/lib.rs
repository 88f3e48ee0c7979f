//! The service registry on a running node: what its HTTP API and its DNS server share.
//!
//! | module | what it does |
//! |---|---|
//! | `agent` | the handle: reads the view, waits for changes, and executes writes |
//! | `follower` | the thread that keeps the view current |
//! | `waiters` | wakes the queries that a change concerns |
//! | `leader` | follows root's leadership, and runs the registry's duties on the leader |
//! | `leases` | notes the heartbeats of hosts, and collects them on the leader |
//! | `datacenter` | compares the members' names for the datacenter |
//! | `probes` | runs HTTP and TCP checks, within the allowed networks |
//!
//! All modules but `probes` take time, tasks and randomness from the node's `Process`, so the simulator runs them too.
//!
//! What must never live here: a rule about the registry's data (`quorate-registry`), and the wire formats of HTTP and DNS.
//!
//! Open first: `agent.rs`, `follower.rs`, `leader.rs`.

mod agent;
mod datacenter;
mod follower;
mod leader;
mod leases;
#[allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the simulator has no sockets to probe"
)]
mod probes;
mod waiters;

pub use agent::{Agent, Authority, WriteError};
pub use datacenter::compare_datacenters;
pub use follower::ViewRunner;
pub use leader::Leadership;
pub use probes::{Connector, Networks, ProbeMetrics, escaped_url, start_probes};
pub use waiters::Waiter;
