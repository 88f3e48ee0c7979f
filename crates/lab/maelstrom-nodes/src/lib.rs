//! Protocols of the catalogue as nodes of Maelstrom: the same state machines that the lab explores, and the Raft that the
//! database runs, with the messages of Maelstrom's node programs.
//!
//! A [`Node`] is a protocol's host with an adapter: it converts clients' requests from JSON into inputs of the protocol, and
//! puts the messages between nodes into Maelstrom's envelope. It has no clock and no disk. Two worlds drive it:
//!
//! - [`program`]: lines from the standard input, lines to the standard output, a real clock, and a journal on the disk. Any
//!   harness that speaks Maelstrom's protocol can run it, the original included.
//! - [`in_memory`]: an implementation of `quorate_maelstrom::Nodes` whose clock jumps to whatever is next. A whole run,
//!   network, faults, crashes and clients included, is a function of its seed.
//!
//! # What lives here
//!
//! | file | what it holds |
//! |---|---|
//! | `registry` | the protocols, and the workloads that each serves |
//! | `adapter` | what a protocol needs to be a node |
//! | `adapters/` | an adapter for each protocol |
//! | `driver` | the node, without clock, disk and network |
//! | `machine` | what stands on a replicated log, a workload each |
//! | `wire` | how messages and records look in JSON |
//! | `program`, `in_memory` | the worlds |
//!
//! # What never may
//!
//! This crate makes no decision of a protocol: which node leads, and what is committed, delivered or sent again. An adapter
//! that hid a protocol's mistakes, for example by dropping repeated commands, would make the judges useless.
//!
//! # Three files to open first
//!
//! `driver.rs`, then `adapters/raft.rs`, then `in_memory.rs`.

pub mod in_memory;
pub mod program;
pub mod registry;

mod adapter;
mod adapters;
mod driver;
mod machine;
mod wire;

pub use driver::{Node, StrangeJournal};
pub use in_memory::{Disk, InMemory};
pub use registry::{NodeKind, NodeProgram, RegistryError, node_kind};
