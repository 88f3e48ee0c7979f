//! Runs node programs in any language under a network with faults, and judges the results.
//!
//! A node is a program that reads messages from its standard input and writes messages to its standard output, one JSON
//! object a line, as [Maelstrom](https://github.com/jepsen-io/maelstrom) defines them. This crate runs a cluster of one
//! such program, passes messages on with delays, losses and partitions, plays the clients of a [`Workload`] and the
//! services that nodes may call, and judges the history.
//!
//! # What is determined by the seed, and what isn't
//!
//! It is impossible to know whether a foreign process waits for input or still works, and its timers use the real clock. So
//! a run of processes uses real time, not virtual time. The seed decides everything that *we* choose: each client's requests
//! and pauses; the beginning and end of each partition; and the fate of every message. Each link has its own random stream,
//! so the k-th message of a link has the same fate in every run ([`network`]). The order in which messages of several nodes
//! mix depends on the program and the machine. So a seed that found a bug finds it again often, but not always.
//!
//! Nodes that live in memory have a virtual clock, and then the same seed gives the same run ([`nodes`] has the interface;
//! the crate `quorate-maelstrom-nodes` implements it for protocols of the catalogue).
//!
//! No verdict depends on the machine's speed. A late answer counts as unknown, never as wrong. Conditions that must hold in
//! the end are checked repeatedly, for up to [`Options::settle`].
//!
//! # What lives here
//!
//! | file | what it holds |
//! |---|---|
//! | `message`, `address` | what is on a line, the error codes, who can be spoken to |
//! | `nodes`, `process` | the seam to whatever plays the nodes; programs with pipes |
//! | `network` | the fate of a message |
//! | `services` | `lin-kv`, `seq-kv`, `lww-kv`, `lin-tso` |
//! | `workload/` | what clients ask, and how that is said in messages |
//! | `run`, `run/` | one run from `init` to the verdict: how it begins, what clients do |
//! | `fault`, `report` | what a bad program is told; what came of a run |
//!
//! # What never may
//!
//! The judges live in [`quorate_check::judge`]. Only `process` uses real time. This crate knows no protocol of the catalogue.
//!
//! # Departures from Maelstrom
//!
//! Messages between a client and its node are neither delayed nor lost. A write to `seq-kv` always applies to the newest
//! state ([`services`]). The network heals before final reads. A node that writes in another's name, or to an address that
//! doesn't exist, ends the run. Nodes may be killed without warning, so they have to persist their state. Paused nodes are
//! not supported.
//!
//! # Three files to open first
//!
//! `run.rs`, then `network.rs`, then `workload/txn.rs`.

pub mod address;
pub mod fault;
pub mod message;
pub mod network;
pub mod nodes;
pub mod process;
pub mod report;
pub mod run;
pub mod services;
pub mod workload;

pub use fault::{Complaint, NodeFault, StartError};
pub use network::NetworkMix;
pub use nodes::{Nodes, Said};
pub use process::{Processes, Program};
pub use quorate_check::judge::Consistency;
pub use report::{Report, Verdict};
pub use run::{Options, run};
pub use workload::Workload;
