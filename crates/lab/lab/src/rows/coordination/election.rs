//! What elections have in common.

use quorate_core::NodeId;
use quorate_explore::Explored;
use quorate_sim::Describe;

use crate::simulation::printed;

/// What clients of an election ask and are answered, in words.
pub(crate) fn describe<P: Explored<Request = (), Response = NodeId>>() -> Describe<P> {
    Describe {
        request: |()| "hold an election".into(),
        response: |leader| format!("{leader} leads").into(),
        ..printed()
    }
}
