//! One event loop of a node, on a real disk and a real network.
//!
//! | module | what it does |
//! |---|---|
//! | [`recovery`] | reads a loop's log, and sets a damaged log aside |
//! | [`engines`] | opens, creates and removes the engines of a loop's replicas |
//! | [`memory`] | divides the memory budget among engines and replicas |
//! | [`driver`] | boots the loop and runs it, with the encodings of `codec.rs` |
//!
//! Requests and the replay of a log spend their time here, so this crate is optimised. The server above it is not.
//!
//! What must never live here: flags, a client API, or a public function that is generic.
//!
//! Open first: `driver.rs`, `recovery.rs`, `engines.rs`.

mod codec;
pub mod driver;
pub mod engines;
pub mod memory;
pub mod recovery;
pub mod salvage;

pub use codec::TICK_CATCH_UP;
