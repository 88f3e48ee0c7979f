//! Tests of the simulator: a small Paxos that must survive its faults, and mutants that must not.

mod clients;
mod determinism;
mod log_disk;
mod protocol;
mod scenarios;
mod verdicts;
mod wire;
