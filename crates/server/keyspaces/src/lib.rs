//! The list of the keyspaces, and the work on their data that needs no running node.
//!
//! | module | what it does |
//! |---|---|
//! | [`exports`] | sums up a backup, and restores the volumes that are no engines of shards |
//! | [`point`] | replays the cluster at a restore point of the archive |
//! | [`salvage`] | plans a new log from the remains of a damaged one |
//!
//! What must never live here: a client API, and reading a clock, a socket, a file or randomness.
//!
//! Open first: this file.

pub mod exports;
pub mod point;
pub mod salvage;

pub use quorate_etcd_keyspace as ranges;
use quorate_hosting::KeyspaceList;
pub use quorate_kv::store::ROWLESS_FAMILIES as ETCD_ROWLESS_FAMILIES;
pub use quorate_redis_duties::hosting::slots_in;
pub use quorate_redis_keyspace::{MUTANTS as SLOT_MUTANTS, TRANSACTION_MUTANTS};

/// The keyspaces that every node hosts, in the server and in the simulator.
pub const KEYSPACES: KeyspaceList = KeyspaceList(&[
    &quorate_redis_duties::hosting::SlotSpec,
    &quorate_etcd_keyspace::hosting::RangeSpec,
    &quorate_kafka_keyspace::hosting::TopicSpec,
    &quorate_kafka_keyspace::hosting::CoordinatorSpec,
    &quorate_redis_eventual::EventualSpec,
]);
