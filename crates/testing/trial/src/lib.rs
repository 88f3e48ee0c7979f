//! Tests of the whole database in the simulator.
//!
//! Five nodes run the code that production runs: the same [`Node`](quorate_node::Node), the same host, the same
//! write-ahead log with the same records in it. Only the sockets, the clocks and the disk beneath the log are
//! simulated. They fail at random, and in some runs at the worst moments. Clients read and write through any node. Their
//! history must be linearizable, acknowledged writes must not be lost, Raft must keep its promises at every step, the
//! replicas must be equal in the end, and once there are no more faults, every request must be answered.
//!
//! What lives here: the workload, its verdict, and how to run one seed or many. What must never live here: a rule that holds
//! only because the simulator is too gentle.
//!
//! Open first: [`campaign`], [`workload`], `setting.rs`; then the hazards: `hunt.rs`, `churn.rs`, `losses.rs`,
//! `engines.rs`, `versions.rs`, `levels.rs`; then the workloads of watches (`watch_workload.rs`), leases (`lease_workload.rs`),
//! locks (`locks.rs`) and users (`users.rs`).

pub mod campaign;
pub mod ranges;
pub mod slots;
pub mod workload;

mod administrator;
mod asking;
mod churn;
mod disk;
mod engines;
mod hunt;
mod lease_workload;
mod levels;
mod locks;
mod losses;
mod members;
mod operation;
mod permissions;
mod setting;
mod users;
mod versions;
mod watch_workload;
mod words;

pub use campaign::{Suspect, bounds, describe, judge, plan, run, run_traced};
pub use churn::ChurnTally;
pub use engines::EngineTally;
pub use levels::LevelTally;
pub use locks::{LockTally, MUTANTS};
pub use users::UserTally;
pub use versions::VersionTally;
pub use watch_workload::WatchTally;
pub use workload::{Tally, Trial};
