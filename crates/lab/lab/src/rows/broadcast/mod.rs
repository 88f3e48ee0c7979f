//! The rows of broadcasts.

mod bracha_broadcast;
mod causal_broadcast;
mod conversation;
mod fifo_broadcast;
mod gossip;
mod merkle_anti_entropy;
mod portrayal;
mod reliable_broadcast;
mod total_order_broadcast;

use crate::row::{Adapter, Row};

pub(crate) const ROWS: &[&dyn Row] = &[
    &Adapter::of::<reliable_broadcast::Reliable>(),
    &Adapter::of::<fifo_broadcast::Fifo>(),
    &Adapter::of::<causal_broadcast::Causal>(),
    &Adapter::of::<total_order_broadcast::Total>(),
    &Adapter::of::<bracha_broadcast::Bracha>(),
    &Adapter::of::<gossip::Gossip>(),
    &Adapter::of::<merkle_anti_entropy::Merkle>(),
];
