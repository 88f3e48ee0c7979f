//! Logins, and a node's copy of the users with its lease.
//!
//! Root stores the users and their grants ([`quorate_kv::auth`]). Most APIs send their requests past root, so each node checks
//! those requests against a copy. The lease and the barrier are duties, which the simulator runs too.
//!
//! | item | what it does |
//! |---|---|
//! | [`AuthCache`] | keeps the copy, and renews its lease |
//! | [`UsersBarrier`] | waits until no node serves clients by an older copy |
//! | [`changes`] | commits an operator's change of a user or a role, and passes the barrier |
//! | [`users`], [`NodeUsers`] | log a connection in, and tell when its access ends |
//! | [`logins`] | logs in by certificate or OpenID token, and delays failed logins |
//! | [`password`], [`scram`] | hash and check passwords |
//! | [`signing`] | makes and checks the signatures of tokens |
//! | [`token_key`] | draws a new key for tokens, after a restore or for an operator |
//! | [`labels`] | names credentials and users for the logs |
//! | [`quotas`] | slows down the clients that are over their quotas |
//!
//! What must never live here: what a grant means in one API, or that API's messages.
//!
//! Open first: `cache.rs`, `barrier.rs`, `users.rs`.

mod barrier;
mod cache;
pub mod changes;
pub mod labels;
pub mod level;
#[expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the simulator has no certificates or tokens"
)]
pub mod logins;
mod node_users;
#[expect(clippy::disallowed_types, reason = "the simulator checks no passwords")]
#[cfg_attr(test, allow(clippy::disallowed_methods, reason = "the tests run on tokio"))]
pub mod password;
#[expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the simulator has no connections"
)]
pub mod quotas;
mod recoveries;
pub mod scram;
pub mod signing;
pub mod token_key;
#[expect(clippy::disallowed_methods, reason = "the simulator has no connections")]
pub mod users;

pub use barrier::{UsersBarrier, log_the_commit};
pub use cache::AuthCache;
pub use node_users::NodeUsers;
