//! Which nodes clients ask, where any node can coordinate.

use quorate_core::NodeId;

use crate::about::{About, Parameter};
use crate::setup::Setup;

pub(super) const COORDINATORS: Parameter = Parameter::new(
    "coordinators",
    0..=100,
    0,
    "how many nodes clients ask, the first by name; 0 if they ask all",
);

/// The last node that clients ask. The row must have [`COORDINATORS`].
pub(super) fn last_coordinator(setup: &Setup, about: &About) -> NodeId {
    match setup.parameter(about, COORDINATORS.name).unsigned_abs() {
        0 => NodeId(setup.nodes),
        some => NodeId(some.min(setup.nodes)),
    }
}
