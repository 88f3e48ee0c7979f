//! Topics and coordinators in a node.
//!
//! | module | what it has |
//! |---|---|
//! | `calls.rs` | the calls to partitions and coordinators |
//! | [`hosting`] | hosts partitions and coordinators in an event loop, and executes those calls |
//! | `client.rs` | sends them for the Kafka API, and changes topics |
//! | [`progress`] | reads how far replicas and groups are, for tools and metrics |
//! | [`verdicts`] | the duty that finishes transactions |
//! | `backup.rs` | holds commits, and orders the views of a backup |
//! | `concerns.rs` | names the offsets and transactions that a recovery affects |
//! | [`brokers`] | the duty that registers a node as a broker |
//!
//! What must never live here: Kafka's wire format, or reading a clock, a socket, a file or randomness (`clippy.toml`).
//!
//! Open first: `calls.rs`, `client.rs`, `verdicts.rs`.

pub mod acl;
mod backup;
pub mod brokers;
mod calls;
mod client;
mod concerns;
pub mod hosting;
pub mod progress;
mod quota;
pub mod verdicts;

pub use backup::KafkaBackup;
pub use calls::{AskCoordinator, AskPartitions, GetUnfinished, Unfinished};
pub use client::{
    CatalogBroker, CatalogTopic, KafkaClient, KafkaLeader, KafkaShard, TopicCatalog, TopicError,
    TopicId, TopicTraffic,
};
pub use quorate_kafka_catalog::{NewTopic, TopicRefusal};
pub use quorate_kafka_groups as groups;
pub use quorate_kafka_log as log;
pub use quorate_multiraft::Failure;
pub use quota::quota;
