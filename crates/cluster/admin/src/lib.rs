//! Administration of a node: what operators and their tools use, whichever client APIs the node serves.
//!
//! | module | what it does | what a client API passes in |
//! |---|---|---|
//! | [`endpoints`] | answers plain HTTP: the console's files, probes and `/metrics` | requests that are not its own |
//! | [`console`] | answers the calls of the console, and keeps its history and events | a [`DataView`](console::DataView) |
//! | [`command`] | executes the commands of operators, such as a split of a shard | the encoded request, and its user |
//! | [`metrics`] | counts, and encodes for Prometheus | an [`ApiMetrics`](metrics::ApiMetrics) |
//! | [`audit`] | writes the audit log | the method, user, subject and outcome of a change |
//! | [`spans`] | follows sampled requests through the event loops, and exports all spans | the span of each sampled request |
//!
//! What must never live here: a dependency on a client API, the name of one of its methods, or a listener. The etcd API owns
//! the HTTP port, and identifies users. Probes and metrics keep etcd's formats, so that tools for etcd work.
//!
//! Open first: `endpoints.rs`, `command.rs`, `metrics.rs`.

pub mod audit;
pub mod command;
pub mod console;
pub mod endpoints;
mod feeds;
mod health;
pub mod metrics;
mod probes;
mod recovery;
mod shards;
pub mod spans;
mod topic_names;
pub mod topology;
mod version;
