//! Tests of Raft: named scenarios with golden traces, storms of random faults, and invalid messages.
//!
//! `replica` gives a member an application, `member` its disks and timers; `script` drives a few members by hand, `storm` at
//! random. Both check the same properties: the public `properties` of the protocol.

mod catch_up;
mod churn;
mod dice;
mod first_state;
mod lease;
mod member;
mod mutants;
mod nonsense;
mod own_disk;
mod render;
mod replica;
mod scenarios;
mod script;
mod slow_disks;
mod slow_links;
mod storm;
mod thrift;
mod timed;
mod weather;
mod withdrawal;

const GOLDEN_FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/raft/golden");
