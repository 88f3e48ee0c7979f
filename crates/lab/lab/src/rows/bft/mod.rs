//! The rows of Byzantine faults.

mod byzantine_generals;
mod casper_ffg;
pub(super) mod coalition;
mod common_coin;
mod hotstuff;
mod pbft;
mod proof_of_work;
mod tendermint;

use crate::row::{Adapter, Row};

pub(crate) const ROWS: &[&dyn Row] = &[
    &Adapter::of::<byzantine_generals::Generals>(),
    &Adapter::of::<common_coin::Agreement>(),
    &Adapter::of::<pbft::Practical>(),
    &Adapter::of::<hotstuff::Chained>(),
    &Adapter::of::<tendermint::OneHeight>(),
    &Adapter::of::<proof_of_work::Nakamoto>(),
    &Adapter::of::<casper_ffg::Gadget>(),
];
