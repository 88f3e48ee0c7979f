//! Snapshots: one consistent picture of a system that does not stand still.

pub mod bank;
pub mod chandy_lamport;
pub mod checkpoint_recovery;
