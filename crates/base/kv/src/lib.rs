//! The store of the database as a state machine.
//!
//! What lives here: the requests that clients can make ([`request`], [`auth`]), the rules by which one is refused
//! ([`validate`]), the multi-version store that carries them out ([`store`]), the hub that sends changes to watches
//! ([`watch`]), the bytes of a command ([`wire`]), and what root and its shards tell each other ([`ledger`]).
//!
//! What must never live here: Raft and members (`quorate-root`), the codes and texts of a client protocol, and a clock, a
//! socket, a file, a thread, randomness, or an order that depends on a hash. Stores that are given the same commands in the
//! same order are equal on every replica.
//!
//! Open first: `request.rs`, `store/mod.rs`, `store/write.rs`.

pub mod auth;
pub mod behaviours;
pub mod error;
pub mod ledger;
pub mod lock_queue;
pub mod request;
pub mod reserved;
pub mod store;
pub mod validate;
pub mod watch;
pub mod wire;
