//! The rows of failure detectors.

mod heartbeat;
mod phi_accrual;
mod portrayal;
mod swim;
mod watch;

use crate::row::{Adapter, Row};

pub(crate) const ROWS: &[&dyn Row] = &[
    &Adapter::of::<heartbeat::Heartbeats>(),
    &Adapter::of::<phi_accrual::Phi>(),
    &Adapter::of::<swim::Swim>(),
];
