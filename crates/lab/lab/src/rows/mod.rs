//! The rows of the catalogue, family by family. Each has a folder: its harness, its traces, and what its tests found.

pub(crate) mod bft;
pub(crate) mod broadcast;
pub(crate) mod clock;
pub(crate) mod consensus;
pub(crate) mod coordination;
pub(crate) mod crdt;
pub(crate) mod detector;
pub(crate) mod placement;
pub(crate) mod replication;
pub(crate) mod snapshot;
pub(crate) mod system;
pub(crate) mod transaction;
