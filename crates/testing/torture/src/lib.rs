//! Real processes, real faults, recorded histories.
//!
//! The simulator shows that the state machines are right under every fault that it can think of. It cannot show that the
//! rest of the binary is right: that a sync reaches the file, that a lock is released when its holder is killed, that a port
//! becomes free again, that a stock client understands the answers. This crate tests that with real processes: it starts
//! nodes as processes of their own, kills, stops and restarts them under load, and records what the clients saw.
//!
//! [`run`] is `quorate torture`. The feature `fixtures` adds the first five modules below, for the project's own tests. They
//! use a stock etcd client, which the binary does not need.
//!
//! | module | what it holds |
//! |---|---|
//! | `cluster` | nodes as processes: started, killed, paused, restarted, and looked after |
//! | `load` | clients that read and write all the time, and the history of what they saw |
//! | `watch_workload` | watchers on every node, and a check that they were told of every change |
//! | `verdict` | whether a history and what is in the store afterwards agree |
//! | `load_test` | the steps that load tests share |
//! | [`command`] | one run of the binary that is expected to end by itself |
//! | [`ports`] | ports that stay reserved while their node is down |
//! | [`process`] | a process that runs beside the test |
//! | [`relay`] | a TCP relay that stalls, delays, mutes or resets connections, for partitions |
//! | [`http`] | plain HTTP: GET for probes and metrics, POST for the JSON gateway, PUT and DELETE for Consul's keys |
//!
//! What must never live here: code of the database, or a dependency on it. Everything is seen from outside, through the
//! binary's command line, its ports, its files and its signals.
//!
//! The tests never sleep for a fixed time if there is an event to observe. Every wait ends with the event, or with an error
//! that names the missing event. The deadlines are far beyond what a slow machine needs.
//!
//! Open first: `run.rs`, `run/nemesis.rs`, `run/workload.rs`.

#[cfg(feature = "fixtures")]
pub mod cluster;
pub mod command;
mod error;
pub mod http;
#[cfg(feature = "fixtures")]
pub mod load;
#[cfg(feature = "fixtures")]
pub mod load_test;
pub mod ports;
pub mod process;
pub mod relay;
pub mod run;
#[cfg(feature = "fixtures")]
pub mod verdict;
#[cfg(feature = "fixtures")]
pub mod watch_workload;

pub use error::TortureError;
pub use process::NodeIndex;
#[cfg(feature = "fixtures")]
pub use {
    cluster::Cluster,
    load::{Load, LoadOptions, Report},
    verdict::Verdict,
    watch_workload::WatchWorkload,
};
