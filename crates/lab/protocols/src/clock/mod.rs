//! Time and order: clocks, and the happened-before order of events.

pub mod clock_sync;
pub mod hybrid_logical_clock;
pub mod lamport_clock;
pub mod truetime;
pub mod vector_clock;
pub mod version_vector;
