//! Byzantine faults: nodes that lie.

pub mod byzantine_generals;
pub mod casper_ffg;
pub mod chain;
mod choice;
pub mod common_coin;
pub mod hotstuff;
pub mod pbft;
pub mod proof_of_work;
pub mod tendermint;
