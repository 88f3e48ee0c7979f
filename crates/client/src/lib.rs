//! A thin client for the etcd v3 API: endpoints, failover, and errors that say what may have happened.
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
//! own are in [`client`], `session.rs` and `watch.rs`.
//!
//! Open first: [`client`], then [`error`], then `session.rs`.

mod calls;
pub mod client;
mod connector;
pub mod endpoint;
pub mod error;
mod login;
mod session;
mod shards;
mod watch;

pub use client::{BoxFuture, Client, Options, Snapshot};
pub use endpoint::Endpoint;
pub use error::{ClientError, Outcome};
pub use login::Credentials;
pub use quorate_etcd_proto as proto;
pub use quorate_tls::Dialer;
pub use session::Leaders;
pub use watch::Watch;
