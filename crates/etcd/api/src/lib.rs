//! The etcd v3 API: gRPC services and their JSON gateway, on the node's [HTTP port](quorate_http).
//!
//! This crate translates requests and decides nothing about data. *Follow one write*: `routes` gets the call from the port;
//! `grpc` reads the one message of a unary call; [`convert`] turns wire fields into the store's types; `kv` sends the command to
//! the node; the answer goes back the same way. One task serves a connection with all its unary calls.
//!
//! What lives here: the translation of the wire format ([`proto`]), the services, and the administration of etcd's shards.
//! Administration commands share etcd's logins, and go on to [`quorate_admin`].
//!
//! What must never live here: a rule about the meaning of a request. The node decides whether a key may be empty, a revision
//! is too old, or a transaction writes one key twice, because other APIs need the same rules. The only exceptions are
//! requests that the store's types cannot express: see [`convert`].
//!
//! Open first: [`convert`], then `grpc.rs`, then `routes.rs`.
//!
//! *Coverage.* Every method of etcd 3.7, and gRPC's health service. Calls of other methods get `UNIMPLEMENTED` and the
//! method's name.
//!
//! *Omitted.* Compressed answers.

pub mod backend;
pub mod convert;
pub mod plugin;

mod admin;
mod audit;
mod auth;
mod catalog;
mod cluster;
mod compression;
mod console;
mod denials;
mod election;
mod error;
mod face;
mod fairness;
mod gateway;
mod grants;
mod grpc;
mod health;
mod identities;
mod inbound;
mod kv;
mod leader;
mod lease;
mod local_login;
mod lock;
mod lock_queue;
mod long_read;
mod maintenance;
mod metadata;
mod method;
mod origin;
mod outbound;
mod previous_values;
mod quota;
mod redis_guard;
mod refusal;
mod reserved;
mod routes;
mod snapshot;
mod token;
mod watch;
mod websocket;

pub use admin::EtcdAdmin;
pub use error::Error;
pub use face::{
    Clocks, ETCD_VERSION, EtcdConfig, EtcdService, MESSAGE_OVERHEAD_BYTES, REQUEST_BYTES_MAX,
};
pub use quorate_access::password::PASSWORD_BYTES_MAX;
pub use quorate_etcd_proto as proto;
pub use quorate_frontend::listener::ClientListener;
pub use routes::router_without_server;
pub use token::{ClockReading, JwtConfig, JwtError, RunClock, TokenKind};
