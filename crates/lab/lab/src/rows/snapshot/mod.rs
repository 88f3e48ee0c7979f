//! The rows of snapshots.

mod chandy_lamport;
mod checkpoint_recovery;
mod payments;

use crate::row::{Adapter, Row};

pub(crate) const ROWS: &[&dyn Row] = &[
    &Adapter::of::<chandy_lamport::ChandyLamport>(),
    &Adapter::of::<checkpoint_recovery::CheckpointRecovery>(),
];
