//! What root's leader does for feeds. None of it needs a relay, so the bounds hold while a feed is stuck.

use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_frontend::node_client::NodeClient;
use quorate_kv::request::{Command, CompactRequest, Revision};
use quorate_node::directory::Feed;
use tokio::time::{sleep, timeout};

use crate::delivery::Target;
use crate::supervisor::stop;
use crate::{Interruption, commands, etcd, redis};

const CHECK_EVERY: Duration = Duration::from_millis(100);
/// A partition that does not answer must not hold up the other feeds for longer.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// Without a compaction that waits, history is released in so many steps for each bound. Each is a change of the directory.
const STEPS_OF_A_BOUND: u64 = 8;

/// Runs until it is dropped. A step that fails is taken again.
pub(crate) async fn run(node: NodeClient) {
    let shards = async {
        let mut configured = 0;
        loop {
            configured = configure(&node, configured).await.unwrap_or(configured);
            sleep(CHECK_EVERY).await;
        }
    };
    let history = async {
        loop {
            release_history(&node).await.ok();
            sleep(CHECK_EVERY).await;
        }
    };
    let ((), ()) = join(shards, history).await;
}

/// Starts the feeds whose creators have not, and has the shards drop those that have ended. Returns the version that they have.
async fn configure(node: &NodeClient, configured: u64) -> Result<u64, Interruption> {
    let catalog = node.catalog(false).await?;
    let directory = catalog.directory();
    let mut starts = Vec::new();
    for (_, feed) in directory.feeds() {
        if feed.is_live() && feed.start.is_none() {
            starts.push(commands::start(node, feed.id));
        }
    }
    join_all(starts).await;
    if configured < directory.feeds_version() {
        redis::configure(node, directory).await?;
    }
    Ok(directory.feeds_version())
}

/// Moves the holds of etcd's feeds, and makes the compaction that they have put off.
async fn release_history(node: &NodeClient) -> Result<(), Interruption> {
    let (status, catalog) = (node.status().await?, node.catalog(false).await?);
    let (deferred, mut feeds) = (catalog.directory().deferred_compaction(), Vec::new());
    for (_, feed) in catalog.directory().feeds() {
        if feed.is_live() && !feed.is_redis && feed.start.is_some() {
            feeds.push(move_hold(node, feed, status.revision.0, deferred));
        }
    }
    join_all(feeds).await;
    let hold = node.cached_catalog().directory().history_hold();
    let revision = Revision(hold.map_or(deferred, |hold| hold.min(deferred)));
    if revision.0 > status.compact_revision.0.max(0) {
        node.command(Command::Compact(CompactRequest { revision, physical: false })).await?;
    }
    Ok(())
}

async fn move_hold(
    node: &NodeClient,
    feed: &Feed,
    now: i64,
    deferred: i64,
) -> Result<(), Interruption> {
    let gains = |revision: i64| u64::try_from(revision.saturating_sub(feed.hold)).unwrap_or(0);
    let is_worth = |revision: i64| {
        (feed.hold < deferred && deferred <= revision)
            || gains(revision) > feed.backlog_max / STEPS_OF_A_BOUND
    };
    if !is_worth(now) {
        return Ok(());
    }
    let target = Target::of(node, feed.id).await?;
    let delivered = timeout(ANSWER_WITHIN, etcd::delivered(&target)).await;
    let delivered = delivered.ok().and_then(Result::ok).flatten().unwrap_or(feed.hold);
    if gains(now).saturating_sub(gains(delivered)) > feed.backlog_max {
        let why = format!("the backlog has passed its bound of {} revisions", feed.backlog_max);
        stop(node, feed.id, &why).await?;
    } else if is_worth(delivered) {
        node.change_feeds(|directory| directory.release_history(feed.id, delivered)).await?;
    }
    Ok(())
}
