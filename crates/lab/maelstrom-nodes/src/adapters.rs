//! The protocols, and their workloads.

pub(crate) mod broadcast;
pub(crate) mod clock;
pub(crate) mod gossip;
pub(crate) mod named;
pub(crate) mod raft;
