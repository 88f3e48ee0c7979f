//! The etcd v3 API: gRPC services and HTTP endpoints on one port.
//!
//! This crate translates requests and decides nothing about data. *Follow one write*: [`serve()`] accepts the connection and
//! distinguishes gRPC from plain HTTP; `http2` reads its frames; `grpc` reads the one message of a unary call; [`convert`] turns
//! wire fields into the store's types; `kv` sends the command to the node through a [`Handle`](quorate_runtime::Handle); the
//! answer goes back the same way. One task serves a connection with all its unary calls.
//!
//! What lives here: the translation of the wire format ([`proto`]), the services, and the port. Plain HTTP requests and
//! administration commands that arrive there go to [`quorate_admin`].
//!
//! What must never live here: a rule about the meaning of a request. The node decides whether a key may be empty, a revision
//! is too old, or a transaction writes one key twice, because other APIs need the same rules. The only exceptions are
//! requests that the store's types cannot express: see [`convert`].
//!
//! Open first: [`convert`], then `grpc.rs`, then `serve.rs`.
//!
//! *Coverage.* Every method of etcd 3.7, and gRPC's health service. Calls of other methods get `UNIMPLEMENTED` and the
//! method's name.
//!
//! *Omitted.* Compressed answers.

pub mod backend;
pub mod convert;

mod audit;
mod auth;
mod cluster;
mod compression;
mod console;
mod election;
mod error;
mod face;
mod gateway;
mod grpc;
mod health;
mod http2;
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
mod other_api;
mod outbound;
mod pages;
mod refusal;
mod reserved;
mod serve;
mod snapshot;
mod token;
mod watch;
mod websocket;

pub use error::Error;
pub use face::{
    AuthBarrier, Clocks, ETCD_VERSION, Face, FaceConfig, MESSAGE_OVERHEAD_BYTES, REQUEST_BYTES_MAX,
};
pub use http2::ResponseDecoder;
pub use pages::is_cross_origin;
pub use quorate_access::password::PASSWORD_BYTES_MAX;
pub use quorate_etcd_proto as proto;
pub use quorate_frontend::listener::ClientListener;
pub use serve::{METRICS_CONNECTIONS_MAX, Serving, serve, serve_metrics};
pub use token::{ClockReading, JwtConfig, JwtError, RunClock, TokenKind};
