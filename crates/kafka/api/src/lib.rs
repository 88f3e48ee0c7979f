//! The Kafka API: topics, records, consumer groups and transactions over TCP.
//!
//! What lives here: the meaning of each request, and Kafka's error codes and config names. `quorate-kafka-wire` has the bytes.
//!
//! Each row uses only the rows below it.
//!
//! | module | what it does |
//! |---|---|
//! | `plugin/` | declares the flags, and starts the keyspace in a server |
//! | `admin/` | has the commands, metrics and console view of topics and feeds |
//! | `serve.rs`, `connection.rs`, `frames.rs` | accept clients, read their requests, and answer in order |
//! | `long_requests.rs` | reads and appends a long Produce request in parts |
//! | `browse.rs` | runs the reads of the console in a session |
//! | `apis.rs` | the table of APIs, for dispatch, ApiVersions and the docs |
//! | `produce.rs`, `backpressure.rs`, `fetch.rs`, `offsets.rs` | write and read partitions |
//! | `first_sequences.rs` | tells whether a new producer may begin above sequence 0 |
//! | `leader_hints.rs` | names the leader of a partition in a refusal |
//! | `offsets_topic/` | shows the coordinators' journals as `__consumer_offsets` |
//! | `copies.rs`, `closed.rs` | write the topics that follow another cluster, and keep producers out |
//! | `groups/`, `transactions/` | consumer groups and transactions |
//! | `tools/` | reassignments, elections, log directories, the quorum, and metadata in pages |
//! | `metadata.rs`, `topics.rs`, `configs/` | describe the cluster, and change its topics |
//! | `access/` | logs a connection in, says what it may do, and changes ACLs, SCRAM verifiers and quotas |
//! | `properties/` | reads the `KAFKA_…` variables and a `server.properties`, and has the table of Kafka's settings |
//! | `sizes.rs` | limits a batch by the memory budget and the feature level |
//! | `throttle.rs` | slows down a client that is over its quota |
//! | `errors.rs`, `audit.rs` | turn failures into Kafka's codes, and describe changes for the audit log |
//! | `origin.rs` | names a client's address and credential |
//! | `context.rs`, `listener.rs`, `service.rs` | what one request, one connection, one listener and all connections have |
//!
//! What must never live here: a rule about data, and Raft. The API never repeats a write that may have happened: the client does.
//!
//! Open first: `apis.rs`, `connection.rs`, `produce.rs`.

mod access;
pub mod admin;
mod apis;
pub mod audit;
mod backpressure;
pub mod browse;
mod closed;
mod configs;
mod connection;
mod context;
mod copies;
mod errors;
mod fetch;
mod first_sequences;
mod frames;
mod groups;
mod leader_hints;
mod listener;
mod long_requests;
mod metadata;
mod offsets;
mod offsets_topic;
mod origin;
pub mod plugin;
mod produce;
mod properties;
mod serve;
mod service;
mod sizes;
mod throttle;
mod tools;
mod topics;
mod transactions;

pub use access::{Syncing, UserTable};
pub use service::{Config, Service};
