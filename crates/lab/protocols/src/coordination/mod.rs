//! Coordination: elections, mutual exclusion, locks and barriers.

pub mod barrier;
pub mod bully_election;
pub mod central_mutex;
pub mod lease_lock;
pub mod redlock;
pub mod ricart_agrawala;
pub mod ring_election;
pub mod token_ring;
