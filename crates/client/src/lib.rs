//! The Rust client: failover, routing, caches and coordination, with errors that say what may have happened.
//!
//! | to | use |
//! |---|---|
//! | call the etcd v3 API, and administer a cluster | [`Client`] |
//! | read and write the Redis keyspace at each slot's leader | [`RedisClient`] |
//! | schedule tasks and sagas, keep an event log | [`RedisClient::queue`], [`RedisClient::event_log`] |
//! | cache keys until they change | [`Client::cache`], [`RedisOptions::cache`] |
//! | retry with backoff, and spare a failing endpoint | [`Policy`] |
//! | take a lock, lead an election, share a semaphore, meet at a barrier | [`Session`] |
//!
//! `docs/services/rust-client.md` is the manual, and `examples/` has programs to run.
//!
//! A [`Client`] has one connection to each endpoint. It is opened when it is first needed, and again when it has broken. If
//! an endpoint cannot serve an operation, the client tries the next one, **but only if the operation cannot happen twice**:
//! always for a read, and for a write only if it certainly *did not* happen. All other failures end in a
//! [`ClientError`] whose [`outcome`](ClientError::outcome) says whether the caller may repeat the operation blindly.
//!
//! With several endpoints, the client asks one for its status before the first write there, and again after a failure or a
//! refusal for lack of space. An endpoint that hangs does not get the write. Voters with a leader and with space come first,
//! then full nodes and learners, then nodes without a leader.
//!
//! What must never live here: a retry that hides an unknown outcome, or any output.
//!
//! A client may log in as a [user](Client::for_user). Most calls are in `calls.rs`, one method each. Calls with rules of their
//! own are in [`client`], `lease.rs` and `watch.rs`.
//!
//! Open first: [`client`], then [`error`], then `recipes/mod.rs`.

mod archive;
mod cache;
mod calls;
pub mod certificates;
pub mod client;
mod connections;
mod connector;
pub mod endpoint;
pub mod error;
mod feeds;
mod lease;
mod login;
mod operation;
mod quotas;
mod recipes;
mod requests;
mod resilience;
mod routed;
mod shards;
mod snapshot;
mod watch;

pub use cache::{CacheOptions, CacheStats, PrefixCache};
pub use client::{BoxFuture, Client, Options, Snapshot};
pub use endpoint::Endpoint;
pub use error::{ClientError, Outcome};
pub use lease::Leaders;
pub use login::Credentials;
pub use quorate_etcd_proto as proto;
pub use quorate_tls::Dialer;
pub use recipes::{Entered, FencingToken, Guard, Leadership, Observer, RecipeError, Session};
pub use resilience::Policy;
pub use routed::{RedisClient, RedisOptions, ServiceError, Transaction, events, eventual, tasks};
pub use watch::Watch;
