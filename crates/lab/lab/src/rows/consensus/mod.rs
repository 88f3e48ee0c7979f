//! The rows of consensus.

mod ben_or;
mod epaxos;
mod flexible_paxos;
mod flp;
mod multi_paxos;
mod paxos;
mod raft;
mod two_generals;
mod viewstamped_replication;
mod zab;

use crate::row::{Adapter, Row};

pub(crate) const ROWS: &[&dyn Row] = &[
    &Adapter::of::<two_generals::TwoGenerals>(),
    &Adapter::of::<flp::Flp>(),
    &Adapter::of::<paxos::SingleDecree>(),
    &Adapter::of::<multi_paxos::Commands>(),
    &Adapter::of::<flexible_paxos::Flexible>(),
    &Adapter::of::<epaxos::Egalitarian>(),
    &Adapter::of::<viewstamped_replication::ViewstampedReplication>(),
    &Adapter::of::<raft::Raft>(),
    &Adapter::of::<zab::Broadcast>(),
    &Adapter::of::<ben_or::BenOr>(),
];
