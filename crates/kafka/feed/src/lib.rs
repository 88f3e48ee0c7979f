//! Change feeds: the changes of etcd or Redis keys as a topic. `docs/internals/feeds.md` has the design.
//!
//! | module | what it does |
//! |---|---|
//! | `commands.rs` | creates, starts and deletes feeds, and measures their lag |
//! | `supervisor.rs` | runs the *relay* of each feed on the node that leads its first partition |
//! | `etcd.rs`, `redis.rs` | the relays: they read changes from the history, or from the outboxes of shards |
//! | `delivery.rs` | writes each record to its partition exactly once |
//! | `access.rs` | stops a feed whose creator has lost a permission |
//! | `json.rs` | the form of the records |
//! | `survey.rs` | keeps the lag of all feeds, for metrics |
//! | `duties.rs` | what root's leader does: it configures shards, releases history, and enforces etcd's bound |
//!
//! What must never live here: state that a feed needs. This crate uses the node only as a client, and any number of relays may
//! run for one feed.
//!
//! Open first: `delivery.rs`, `redis.rs`, `etcd.rs`.

mod access;
mod commands;
mod delivery;
mod duties;
mod etcd;
mod json;
mod redis;
mod supervisor;
mod survey;

use quorate_frontend::node_client::NodeClient;
use quorate_kv::auth::{Principal, ROOT};
use quorate_node::Failure;
use quorate_node::error::Error;

pub use access::RedisCheck;
pub use commands::{FeedError, Lag, NewFeed, Status, create, delete, list};
pub use survey::Survey;

/// Why a relay does not go on.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Interruption {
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

/// Runs this node's part in all feeds, until the node stops. Returns what it measures.
pub fn start(node: &NodeClient, me: quorate_core::NodeId, redis_check: RedisCheck) -> Survey {
    let survey = Survey::default();
    tokio::spawn(supervisor::run(as_root(node), me, redis_check));
    tokio::spawn(survey.clone().run(as_root(node)));
    survey
}

/// The relays check the permissions of a feed's creator themselves.
fn as_root(node: &NodeClient) -> NodeClient {
    node.on_behalf_of(Principal { user: ROOT.to_owned(), checked_at: None })
}

/// Runs work that must not hold up the event loop, whose thread the relays share.
async fn off_loop<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Interruption> + Send + 'static,
) -> Result<T, Interruption> {
    tokio::task::spawn_blocking(work).await.map_err(|it| Interruption::Retry(it.to_string()))?
}
