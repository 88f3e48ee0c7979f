//! Topics and coordinators in a node: their calls, and a client for the Kafka API.
//!
//! What must never live here: Kafka's wire format.
//!
//! Open first: `calls.rs`, `client.rs`.

mod backup;
mod calls;
mod client;
pub mod transactions;

pub use backup::KafkaBackup;
pub use calls::{KafkaRequest, KafkaResponse};
pub use client::{Broker, Catalog, KafkaClient, Leader, Shard, Topic, TopicError, TopicId};
pub use quorate_kafka_groups as groups;
pub use quorate_kafka_log as log;
pub use quorate_multiraft::Failure;
pub use quorate_multiraft::directory::{NewTopic, TopicRefusal};
