//! Change feeds: the changes of etcd or Redis keys as a topic. `docs/internals/feeds.md` has the design.
//!
//! | module | what it does |
//! |---|---|
//! | `commands.rs` | creates and deletes feeds, and measures their lag |
//! | `supervisor.rs` | runs the *relay* of each feed on the node that leads its first partition |
//! | `host.rs` | gives the relays of `quorate-feed-relay` the node, timers and threads |
//! | `access.rs` | stops a feed whose creator has lost a permission |
//! | `survey.rs` | keeps the lag of all feeds, for metrics |
//!
//! What must never live here: state that a feed needs, and decisions about delivery, which the simulator would not see. This
//! crate uses the node only as a client.
//!
//! Open first: `supervisor.rs`, `host.rs`, `commands.rs`.

mod access;
mod commands;
mod host;
mod supervisor;
mod survey;

use quorate_frontend::node_client::NodeClient;
use quorate_frontend::tasks;
use quorate_kv::auth::{Principal, ROOT};

pub use access::RedisCheck;
pub use commands::{FeedError, Lag, NewFeed, Status, create, delete, list};
pub use survey::Survey;

/// Runs this node's part in all feeds, until the node stops. Returns what it measures.
pub fn start(node: &NodeClient, me: quorate_core::NodeId, redis_check: RedisCheck) -> Survey {
    let survey = Survey::default();
    tasks::spawn("feeds", supervisor::run(as_root(node), me, redis_check));
    tasks::spawn("feed survey", survey.clone().run(as_root(node)));
    survey
}

/// The relays check the permissions of a feed's creator themselves.
fn as_root(node: &NodeClient) -> NodeClient {
    node.on_behalf_of(Principal { user: ROOT.to_owned(), checked_at: None })
}
