//! One connection's commands. Each row uses only the rows below it.
//!
//! | module | what it does |
//! |---|---|
//! | `runs.rs` | executes plain commands as one piece |
//! | `dispatch.rs` | checks, parses and executes requests in their order |
//! | `transactions.rs`, `blocked.rs` | execute transactions, and commands that wait |
//! | `local.rs` | chooses the handler of a command on the connection or the node |
//! | the other files | are those handlers |
//! | `stamps.rs`, `observer.rs` | number the connection's messages; report its commands to monitoring |
//! | `state.rs`, `queue.rs`, `conflicts.rs` | hold the connection's state and its open transaction |
//! | `attempt.rs` | executes one attempt of a command that waits |

mod acl;
mod attempt;
mod audit;
mod blocked;
mod client;
mod cluster;
mod cluster_scan;
mod config;
mod conflicts;
mod dispatch;
mod eventual;
mod export;
mod info;
mod invalidations;
mod local;
mod login;
mod memory_limit;
mod notifications;
mod observer;
mod queue;
mod replication;
mod rights;
mod runs;
mod save;
mod scripts;
mod sentinel;
mod shard_figures;
mod shutdown;
mod stamps;
pub(crate) mod state;
mod subscriptions;
mod tracking;
mod transactions;
