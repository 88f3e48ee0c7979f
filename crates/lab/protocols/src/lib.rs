//! The catalogue: every protocol is one deterministic state machine, in one file or folder, under its family.
//!
//! What lives here: protocols, their headers, their claims as properties, and their mutants.
//!
//! What must never live here: I/O, a clock, randomness of its own, or anything that only the database needs.
//!
//! Open first: [`consensus::paxos`]. Protocols that the server runs are in `quorate-raft` and `quorate-placement`.

pub mod bft;
pub mod broadcast;
pub mod clock;
pub mod consensus;
pub mod coordination;
pub mod crdt;
pub mod detector;
pub mod placement;
pub mod replication;
pub mod snapshot;
pub mod system;
pub mod transaction;
