//! Placement: which node has which data.

pub mod chord;
pub mod handover;
pub mod kademlia;
pub mod range_partitioning;
pub mod rendezvous_hash;
pub mod secondary_indexes;
pub mod slots;
pub mod ticket;

pub use quorate_placement::{consistent_hashing, hash};
