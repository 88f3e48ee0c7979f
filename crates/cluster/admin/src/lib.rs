//! Administration of a node: what operators and their tools use, whichever client APIs the node serves.
//!
//! | module | what it does | what a client API passes in |
//! |---|---|---|
//! | [`keyspace`] | adds the commands, metrics and probes of each keyspace | a [`KeyspaceAdmin`](keyspace::KeyspaceAdmin) |
//! | [`endpoints`] | answers plain HTTP: the console's files, probes and `/metrics` | its [`Mounts`](endpoints::Mounts) |
//! | [`console`] | has the console's page, and the views of the APIs' data | a [`DataView`](console::DataView) |
//! | [`command`] | lists the commands of operators, and the users that may send them | |
//! | [`consent`] | keeps clients without a login from changing users while an authorizer restricts them | |
//! | [`users`] | translates between a user's grants and the records of each API | a [`GrantLanguage`](users::GrantLanguage) |
//! | [`archive`] | reads the state of the continuous backup | |
//! | [`metrics`] | counts, and encodes for Prometheus | an [`ApiMetrics`](metrics::ApiMetrics) |
//! | [`audit`] | writes the audit log | the method, user, subject and outcome of a change |
//! | [`spans`] | follows sampled requests through the event loops, and exports all spans | the span of each sampled request |
//! | [`security`] | lists what the node leaves open, and when its certificates expire | its ports |
//! | [`service_manager`] | reports the node's state to systemd | |
//! | [`peer_members`] | lists the members over HTTP at the peer port | |
//!
//! `quorate-admin-service` executes the commands, and answers the calls of the console.
//!
//! What must never live here: a dependency on a keyspace or a client API, the name of an API's method, or a listener.
//! The etcd API identifies users. Probes and metrics keep etcd's formats, so that tools for etcd work.
//!
//! Open first: `keyspace.rs`, `endpoints.rs`, `command.rs`.

pub mod archive;
pub mod audit;
pub mod command;
pub mod consent;
pub mod console;
pub mod endpoints;
pub mod keyspace;
mod logins;
pub mod metrics;
pub mod peer_members;
pub mod private_names;
mod probes;
mod quotas;
pub mod security;
pub mod service_manager;
pub mod spans;
pub mod users;

pub use quorate_admin_proto::shards as wire;
