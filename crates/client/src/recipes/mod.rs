//! Coordination on etcd keys that are bound to the lease of a [`Session`]: lock, election, semaphore and double barrier.
//!
//! | file | what it holds |
//! |---|---|
//! | `session.rs` | the lease and its renewal |
//! | `place.rs` | a key of a session: created at most once, and deleted when it is dropped |
//! | `queue.rs` | lock and semaphore: the oldest keys under `NAME/` hold |
//! | `election.rs` | a lock whose key has a value, and its observers |
//! | `barrier.rs` | keys under `NAME/waiters/`, and `NAME/ready` |
//!
//! A recipe decides only by a linearizable read. A watch just says when to read again. After a write with an unknown outcome it
//! reads too, and any later write has a condition that the first one would have made false.

mod barrier;
mod election;
mod place;
mod queue;
mod session;

use thiserror::Error;

use crate::error::ClientError;
pub use barrier::Entered;
pub use election::{Leadership, Observer};
pub use queue::{FencingToken, Guard};
pub use session::Session;

/// The most permits of a semaphore, and the most participants of a barrier. Each of them reads the keys of the others.
const COUNT_MAX: u32 = 10_000;

/// Why a recipe has failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RecipeError {
    /// A request failed in a way that waiting does not cure, such as a missing permission.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The session is over.
    #[error(
        "the session is over: its lease could not be renewed, or was revoked; open another one"
    )]
    SessionLost,
    /// The caller's key is gone.
    #[error("the key is gone: its lease has ended, or another client has deleted it")]
    KeyLost,
    /// A count that no semaphore or barrier can have.
    #[error("the count is {0}; give one between 1 and {COUNT_MAX}")]
    BadCount(u32),
    /// The semaphore or barrier is in use with another count.
    #[error(
        "the name is in use with a count of {theirs}, not {ours}; give the same count everywhere"
    )]
    OtherCount {
        /// The count of this call.
        ours: u32,
        /// The count of the oldest key.
        theirs: u32,
    },
    /// The barrier already has all its participants.
    #[error("the barrier already has all its participants; try again when they have left")]
    BarrierFull,
    /// Waiting at a node needs a session that has not been used.
    #[error("waiting at a node needs a session of its own; open another one")]
    SessionInUse,
}

/// The value of the keys of a semaphore or a barrier.
fn count_value(count: u32) -> Result<bytes::Bytes, RecipeError> {
    match count {
        1..=COUNT_MAX => Ok(count.to_string().into()),
        _ => Err(RecipeError::BadCount(count)),
    }
}

/// Refuses a key with another count. The keys of stock clients have none.
fn check_count(ours: u32, value: &[u8]) -> Result<(), RecipeError> {
    match number(value) {
        Some(theirs) if theirs != ours => Err(RecipeError::OtherCount { ours, theirs }),
        _ => Ok(()),
    }
}

fn number<T: std::str::FromStr>(value: &[u8]) -> Option<T> {
    str::from_utf8(value).ok()?.parse().ok()
}
