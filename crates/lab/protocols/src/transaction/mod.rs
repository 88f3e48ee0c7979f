//! Transactions over several nodes: all or nothing.

pub mod calvin;
pub mod percolator;
pub mod saga;
pub mod sequencer;
pub mod spanner;
pub mod three_phase_commit;
pub mod two_phase_commit;

use std::fmt;

use quorate_core::NodeId;

/// The name of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name {
    /// The node that runs it for a client.
    pub of: NodeId,
    /// Its place among those of that node.
    pub number: u64,
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.of, self.number)
    }
}
