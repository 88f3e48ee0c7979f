//! The rows of elections, locks and barriers.

mod barrier;
mod bully_election;
mod central_mutex;
mod election;
mod exclusion;
mod lease_lock;
mod redlock;
mod ricart_agrawala;
mod ring_election;
mod token_ring;

use crate::row::{Adapter, Row};

pub(crate) const ROWS: &[&dyn Row] = &[
    &Adapter::of::<bully_election::Bully>(),
    &Adapter::of::<ring_election::Ring>(),
    &Adapter::of::<central_mutex::CentralMutex>(),
    &Adapter::of::<ricart_agrawala::RicartAgrawala>(),
    &Adapter::of::<token_ring::TokenRing>(),
    &Adapter::of::<lease_lock::LeaseLock>(),
    &Adapter::of::<redlock::Redlock>(),
    &Adapter::of::<barrier::Barrier>(),
];
