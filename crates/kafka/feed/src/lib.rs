//! Change feeds: the changes of etcd or Redis keys as a topic. `docs/internals/feeds.md` has the design.
//!
//! | module | what it does |
//! |---|---|
//! | `commands.rs` | creates, restarts and deletes feeds, and measures their lag |
//! | `supervisor.rs` | runs the *relay* of each feed on the node that leads its first partition |
//! | `relay.rs`, `etcd.rs`, `redis.rs` | the relays: they read changes from the history, or from a [source](quorate_changes) |
//! | `delivery.rs` | writes each record to its partition exactly once |
//! | `reset.rs` | writes the record that begins a restarted feed |
//! | `json.rs` | the form of etcd's records |
//! | `duties.rs` | what root's leader does: it starts feeds, releases history, and enforces etcd's bound |
//! | `access.rs` | stops a feed whose creator has lost a permission |
//! | `survey.rs` | keeps the lag of all feeds, for metrics |
//!
//! What must never live here: state that a feed needs, I/O, a clock or a thread (`clippy.toml`). The simulator runs this crate.
//!
//! Open first: `delivery.rs`, `redis.rs`, `etcd.rs`.

mod access;
mod commands;
mod delivery;
mod duties;
mod etcd;
mod json;
mod redis;
mod relay;
mod reset;
mod supervisor;
mod survey;

use quorate_duties::LocalNode;
use quorate_kafka_keyspace::KafkaClient;
use quorate_kv::auth::{Principal, ROOT};

pub use access::RedisCheck;
pub use commands::{FeedError, FeedSnapshot, NewFeed, create, delete, list};
pub use duties::start_feed;
pub use quorate_changes::{Interruption, Lag};
pub use supervisor::supervise;
pub use survey::FeedSurvey;

/// Runs this node's part in all feeds, until the node stops. Returns what it measures.
pub fn start(node: &LocalNode, redis_check: RedisCheck) -> FeedSurvey {
    supervise(node, redis_check, |_, is_leader| is_leader);
    FeedSurvey::start(node)
}

/// The relays check the permissions of a feed's creator themselves.
fn as_root(node: &LocalNode) -> KafkaClient {
    KafkaClient::new(&node.on_behalf_of(Principal::new(ROOT.to_owned(), None)))
}
