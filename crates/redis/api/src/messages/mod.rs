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
//! | `catch_up.rs` | waits for the invalidations of earlier writes |
//! | `changes.rs` | keeps a message behind the subscriptions that have arrived before it |
//! | `confirmation.rs` | decides for which shards a change of subscriptions waits |
//! | `subscriber.rs` | holds one connection's subscriptions |
//! | `pubsub.rs` | `PUBSUB` |
//! | `readers.rs` | knows which client has read which key |
//! | `signed.rs` | marks the writes of a client that is not to be told of them |

pub(crate) mod catch_up;
pub(crate) mod changes;
mod confirmation;
pub(crate) mod hub;
pub(crate) mod link;
pub(crate) mod pubsub;
pub(crate) mod readers;
pub(crate) mod signed;
pub(crate) mod subscriber;
