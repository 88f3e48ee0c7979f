//! The rows of clocks.

mod clock_sync;
mod hybrid_logical_clock;
mod lamport_clock;
mod truetime;
pub(super) mod uncertainty;
mod vector_clock;
mod version_vector;

use quorate_core::NodeId;

use crate::about::Parameter;
use crate::check::applies;
use crate::row::{Adapter, Row};

pub(crate) const ROWS: &[&dyn Row] = &[
    &Adapter::of::<lamport_clock::Lamport>(),
    &Adapter::of::<vector_clock::VectorClock>(),
    &Adapter::of::<version_vector::VersionVector>(),
    &Adapter::of::<hybrid_logical_clock::HybridClock>(),
    &Adapter::of::<truetime::TrueTime>(),
    &Adapter::of::<clock_sync::Synchronisation>(),
];

/// All nodes except this one.
fn others(nodes: u64, me: NodeId) -> impl Iterator<Item = NodeId> {
    (1..=nodes).map(NodeId).filter(move |node| *node != me)
}

/// Whether claims end a run.
const JUDGED: Parameter = Parameter::new(
    "judged",
    0..=1,
    1,
    "0 if runs go on when claims break, to measure by how much they break",
);

/// Returns `is_on`, the value of [`JUDGED`]. If it is off, no claim of the row is checked.
fn is_judged(about: &crate::about::About, is_on: bool) -> bool {
    if !is_on {
        for claim in about.claims {
            applies(claim.name, false, "With judged=0 the run only measures.");
        }
    }
    is_on
}
