//! The rows of types whose copies are merged.

mod counters;
mod delta_state;
mod operation_based;
mod or_map;
mod picture;
mod registers;
mod replicated;
mod sets;
mod text;

use quorate_protocols::crdt::counters::PnCounter;
use quorate_protocols::crdt::or_map::Lists;
use quorate_protocols::crdt::registers::Registers;
use quorate_protocols::crdt::sets::Sets;
use quorate_protocols::crdt::text::Text;

use crate::row::{Adapter, Row};
use replicated::Replicated;

pub(crate) const ROWS: &[&dyn Row] = &[
    &Adapter::of::<Replicated<PnCounter>>(),
    &Adapter::of::<Replicated<Registers>>(),
    &Adapter::of::<Replicated<Sets>>(),
    &Adapter::of::<Replicated<Lists>>(),
    &Adapter::of::<Replicated<Text>>(),
    &Adapter::of::<delta_state::DeltaState>(),
    &Adapter::of::<operation_based::OperationBased>(),
];
