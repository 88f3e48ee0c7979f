//! The rows of transactions over several nodes.

mod asked;
mod calvin;
mod percolator;
mod saga;
mod sequencer;
mod spanner;
mod three_phase_commit;
mod two_phase_commit;

use crate::row::{Adapter, Row};

pub(crate) const ROWS: &[&dyn Row] = &[
    &Adapter::of::<two_phase_commit::TwoPhaseCommit>(),
    &Adapter::of::<three_phase_commit::ThreePhaseCommit>(),
    &Adapter::of::<saga::Saga>(),
    &Adapter::of::<percolator::Percolator>(),
    &Adapter::of::<spanner::Spanner>(),
    &Adapter::of::<calvin::Calvin>(),
    &Adapter::of::<sequencer::Sequencer>(),
];
