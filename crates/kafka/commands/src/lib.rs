//! The commands `quorate topic`, `group`, `acl` and `feed`. `quorate topic follow` mirrors another Kafka.
//!
//! What must never live here: a dependency on the node or the server. A command sees a cluster only as a client does.
//!
//! Open first: `brokers.rs`, [`topic`], `topic/follow.rs`.

pub mod acl;
mod advice;
mod brokers;
pub mod feed;
pub mod group;
mod rows;
pub mod topic;

pub use advice::KafkaAdviser;
pub use brokers::is_ready;
