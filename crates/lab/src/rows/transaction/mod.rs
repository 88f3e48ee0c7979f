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
    &Adapter::<two_phase_commit::TwoPhaseCommit>::NEW,
    &Adapter::<three_phase_commit::ThreePhaseCommit>::NEW,
    &Adapter::<saga::Saga>::NEW,
    &Adapter::<percolator::Percolator>::NEW,
    &Adapter::<spanner::Spanner>::NEW,
    &Adapter::<calvin::Calvin>::NEW,
    &Adapter::<sequencer::Sequencer>::NEW,
];
