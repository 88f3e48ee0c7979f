//! Administration of a node: what operators and their tools use, whichever client APIs the node serves.
//!
//! | module | what it does | what a client API passes in |
//! |---|---|---|
//! | [`keyspace`] | adds the commands, metrics and probes of each keyspace | a [`KeyspaceAdmin`](keyspace::KeyspaceAdmin) |
//! | [`endpoints`] | answers plain HTTP: the console's files, probes and `/metrics` | its [`Mounts`](endpoints::Mounts) |
//! | [`console`] | answers the calls of the console, and keeps its history and events | a [`DataView`](console::DataView) |
//! | [`command`] | executes the commands of operators, such as a split of a shard | the encoded request, and its user |
//! | [`users`] | shows, changes and tests one user on all APIs | a [`GrantLanguage`](users::GrantLanguage) |
//! | [`archive`] | sets the continuous backup by command or by flags, and shows its state | |
//! | [`metrics`] | counts, and encodes for Prometheus | an [`ApiMetrics`](metrics::ApiMetrics) |
//! | [`audit`] | writes the audit log | the method, user, subject and outcome of a change |
//! | [`spans`] | follows sampled requests through the event loops, and exports all spans | the span of each sampled request |
//! | [`security`] | lists what the node leaves open, and when its certificates expire | its ports |
//! | [`service_manager`] | reports the node's state to systemd | |
//! | [`peer_members`] | lists the members over HTTP at the peer port | |
//! | [`address_check`] | logs the members whose peer URLs are out of date | |
//!
//! What must never live here: a dependency on a keyspace or a client API, the name of an API's method, or a listener.
//! The etcd API identifies users. Probes and metrics keep etcd's formats, so that tools for etcd work.
//!
//! Open first: `keyspace.rs`, `endpoints.rs`, `command.rs`.

pub mod address_check;
pub mod archive;
pub mod audit;
mod behaviours;
mod checkup;
pub mod command;
pub mod console;
pub mod endpoints;
mod health;
pub mod keyspace;
mod logins;
pub mod metrics;
pub mod peer_members;
pub mod private_names;
mod probes;
mod quotas;
mod recovery;
mod recovery_concerns;
pub mod security;
pub mod service_manager;
mod shards;
pub mod spans;
pub mod topology;
pub mod users;
mod version;

pub use quorate_admin_proto::shards as wire;
