//! What change feeds read, deliver and drop, and when they stop. `docs/internals/feeds.md` has the design.
//!
//! Each job is a future that acts only through a [`Host`]. So it is a deterministic state machine, and the server
//! (`quorate-feed`) and the simulator run the same code.
//!
//! | module | what it does |
//! |---|---|
//! | [`etcd`], [`redis`] | the *relays*: they read changes from the history, or from the outboxes of shards |
//! | `delivery.rs` | writes each record to its partition exactly once |
//! | `json.rs` | the form of the records |
//! | [`duties`] | what root's leader does: it starts feeds, releases history, and enforces etcd's bound |
//!
//! What must never live here: state that a feed needs, I/O, a clock or a thread (`clippy.toml`). Any number of relays may run for
//! one feed, and each may be dropped at any moment.
//!
//! Open first: `delivery.rs`, `redis.rs`, `etcd.rs`.

mod delivery;
pub mod duties;
pub mod etcd;
mod host;
mod json;
pub mod redis;

use std::time::Duration;

use quorate_multiraft::Failure;
use quorate_multiraft::directory::Feed;
use quorate_root::error::Error;

pub use host::{DirectoryChange, Host};

/// The pause after a failure.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Why a relay does not go on.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Interruption {
    /// It begins again after a pause.
    #[error("{0}")]
    Retry(String),
    /// The feed stops for good, because it would skip changes, or has lost a permission.
    #[error("{0}")]
    Stop(String),
    /// The feed was stopped or deleted.
    #[error("the feed has ended")]
    Ended,
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Self {
        Interruption::Retry(error.to_string())
    }
}

impl From<Failure> for Interruption {
    fn from(failure: Failure) -> Self {
        Error::from(failure).into()
    }
}

/// Delivers the changes of a feed that has started, until the feed ends.
pub async fn relay(host: &impl Host, feed: &Feed) {
    loop {
        let Err(interruption) = match feed.is_redis {
            true => redis::run(host, feed).await,
            false => etcd::run(host, feed).await,
        };
        match interruption {
            Interruption::Ended => return,
            Interruption::Retry(why) => host.report_retry(feed.id, &why),
            Interruption::Stop(why) => {
                // The next relay may not find the reason again.
                while stop(host, feed.id, &why).await.is_err() {
                    host.sleep(RETRY_AFTER).await;
                }
                return;
            }
        }
        host.sleep(RETRY_AFTER).await;
    }
}

/// Stops a feed for good, unless it has ended.
async fn stop(host: &impl Host, feed: u64, why: &str) -> Result<(), Error> {
    if host.change_directory(&|directory| directory.stop_feed(feed, why)).await? {
        host.report_stop(feed, why);
    }
    Ok(())
}
