//! The rows of where things live.

mod chord;
mod consistent_hashing;
mod kademlia;
pub(super) mod portrayal;
mod range_partitioning;
mod rendezvous_hash;
mod secondary_indexes;
mod spread;

use crate::row::{Adapter, Row};

pub(crate) const ROWS: &[&dyn Row] = &[
    &Adapter::of::<consistent_hashing::ConsistentHashing>(),
    &Adapter::of::<rendezvous_hash::RendezvousHash>(),
    &Adapter::of::<range_partitioning::RangePartitioning>(),
    &Adapter::of::<chord::Chord>(),
    &Adapter::of::<kademlia::Kademlia>(),
    &Adapter::of::<secondary_indexes::SecondaryIndexes>(),
];
