//! What clients are sent without asking: messages on channels, and invalidations of the keys that they cache.
//!
//! ```text
//! shard's leader --long poll--> link --> hub --> inbox of a client --> its connection
//! ```
//!
//! | module | what it does |
//! |---|---|
//! | `hub.rs` | knows which clients of this node subscribe to what, and fans events out |
//! | `link.rs` | asks one shard for its events, and finds out where some were missed |
//! | `inbox.rs` | holds a bounded number of bytes for one client |
//! | `subscriber.rs` | `SUBSCRIBE` and the like |
//! | `pubsub.rs` | `PUBSUB` |
//! | `notifications.rs` | sets and tells `notify-keyspace-events` |
//! | `tracking.rs`, `readers.rs` | `CLIENT TRACKING`, and who has read which key |
//! | `signed.rs` | marks the writes of a client that is not to be told of them |

mod hub;
mod inbox;
mod link;
pub(crate) mod notifications;
pub(crate) mod pubsub;
mod readers;
mod signed;
mod subscriber;
mod tracking;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) use hub::Hub;
pub(crate) use inbox::Inbox;
pub(crate) use subscriber::{Subscriber, Subscription};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
