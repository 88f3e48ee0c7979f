//! Tests of the whole database in the simulator.
//!
//! The nodes run the code that production runs: the same [`Node`](quorate_node::Node), the same host, the same
//! write-ahead log with the same records in it. Only the sockets, the clocks and the disk beneath the log are
//! simulated. They fail at random, and in some runs at the worst moments. Clients read and write through any node. Their
//! history must be linearizable, acknowledged writes must not be lost, Raft must keep its promises at every step, the
//! replicas must be equal in the end, and once there are no more faults, every request must be answered.
//!
//! What lives here: the workload, its verdict, and how to run one seed or many. What must never live here: a rule that holds
//! only because the simulator is too gentle.
//!
//! | run | open first | then |
//! |---|---|---|
//! | all keyspaces together | [`database`], `ensemble.rs`, `testbed.rs` | [`ranges`] and [`slots`], which also run alone |
//! | the same with Kafka | [`kafka`] | `kafka/topics.rs`, `kafka/group.rs` |
//! | the same with tasks and events | [`slots::services`] | `slots/services/actors.rs`, `slots/services/task_rules.rs` |
//! | the same with the users' lease and barrier | [`access`] | `duties.rs`, `access/grants.rs` |
//! | the service registry | [`registry`] | `registry/clients.rs`, `registry/ledger.rs` |
//! | all duties, with quotas and the scrub | [`all_duties`] | `all_duties/boot.rs`, `all_duties/checks.rs` |
//! | change feeds | [`feeds`] | `feeds/workload.rs`, `feeds/rules.rs` |
//! | eventual keys | [`eventual`] | `eventual/clients.rs`, `eventual/history.rs` |
//! | backups and the archive | [`backups`] | `backups/redis.rs`, `backups/kafka.rs`, `backups/archive.rs` |
//! | single faults, step by step | [`guarantees`] | `guarantees/script.rs` |
//! | root alone | [`campaign`], [`workload`], `setting.rs` | `hunt.rs`, `churn.rs`, `engines.rs`, `watch_workload.rs` |
//!
//! All share `losses.rs`, `versions.rs`, `levels.rs` and `users.rs`. [`Suite`] says which of them a seed runs.

pub mod access;
pub mod all_duties;
pub mod backups;
pub mod campaign;
pub mod database;
pub mod eventual;
pub mod feeds;
pub mod guarantees;
pub mod kafka;
pub mod ranges;
pub mod reads;
pub mod registry;
mod replicas;
pub mod scale;
pub mod slots;
pub mod workload;

mod administrator;
mod asking;
mod churn;
mod disk;
mod duties;
mod engine_disks;
mod engines;
mod ensemble;
mod hunt;
mod lease_workload;
mod levels;
mod locks;
mod loops;
mod losses;
mod member_checks;
mod members;
mod operation;
mod outages;
mod permissions;
mod setting;
mod suite;
mod testbed;
mod users;
mod versions;
mod watch_workload;
mod words;
mod zones;

pub use campaign::{Suspect, THRIFTY_SEEDS_FROM, bounds, describe, judge, plan, run, run_traced};
pub use churn::ChurnTally;
pub use engines::EngineTally;
pub use ensemble::Tallies;
pub use levels::LevelTally;
pub use locks::{LockTally, MUTANTS};
pub use suite::{Coverage, Suite};
pub use users::UserTally;
pub use versions::VersionTally;
pub use watch_workload::WatchTally;
pub use workload::{Tally, Trial};
