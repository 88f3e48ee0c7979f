//! What root's leader does for feeds. None of it needs a relay, so the bounds hold while a feed is stuck.

use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_kafka_catalog::{FeedDirectory, FeedEntry};
use quorate_kafka_keyspace::KafkaClient;
use quorate_kv::request::{Command, CompactRequest, Revision};
use quorate_kv::reserved;

use crate::delivery::LiveFeed;
use crate::relay::stop;
use crate::{Interruption, etcd, redis};

const CHECK_EVERY: Duration = Duration::from_millis(100);
/// A partition that does not answer must not hold up the other feeds for longer.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// Without a compaction that waits, history is released in so many steps for each bound. Each is a change of the directory.
const STEPS_OF_A_BOUND: u64 = 8;
/// The registry compacts its history by itself, so a feed of its keys also releases history at every so many checks.
const CHECKS_PER_REGISTRY_RELEASE: u32 = 100;

/// Runs until it is dropped. A step that fails is taken again.
pub(crate) async fn run(node: &KafkaClient) {
    let shards = async {
        let mut configured = 0;
        loop {
            configured = configure(node, configured).await.unwrap_or(configured);
            node.next_round(CHECK_EVERY).await;
        }
    };
    let history = async {
        for check in (1..=CHECKS_PER_REGISTRY_RELEASE).cycle() {
            release_history(node, check == CHECKS_PER_REGISTRY_RELEASE).await.ok();
            node.next_round(CHECK_EVERY).await;
        }
    };
    let ((), ()) = join(shards, history).await;
}

/// Makes a new feed take all changes from now on.
///
/// # Errors
/// If the feed has ended, or a shard does not answer. Root's leader starts it later then.
pub async fn start_feed(node: &KafkaClient, id: u64) -> Result<(), Interruption> {
    let directory = node.cluster(true).await?.directory;
    let is_redis = LiveFeed::of(node, id).await?.feed.is_redis;
    let revision = match is_redis {
        true if node.mutants().has("starts_before_the_shards_have_it") => 0,
        true => redis::configure(node, &directory).await.map(|()| 0)?,
        false => node.status().await?.revision.0,
    };
    node.change_feeds(|directory| directory.start_feed(id, revision)).await?;
    Ok(())
}

/// Starts the feeds whose creators have not, and has the shards drop those that have ended. Returns the version that they have.
async fn configure(node: &KafkaClient, configured: u64) -> Result<u64, Interruption> {
    let directory = node.cluster(false).await?.directory;
    let mut starts = Vec::new();
    for (_, feed) in directory.feeds() {
        if feed.is_live() && feed.start.is_none() {
            starts.push(start_feed(node, feed.id));
        }
    }
    join_all(starts).await;
    if configured < directory.feeds_version() {
        redis::configure(node, &directory).await?;
    }
    Ok(directory.feeds_version())
}

/// Moves the holds of etcd's feeds, and makes the compaction that they have put off.
async fn release_history(node: &KafkaClient, releases_registry: bool) -> Result<(), Interruption> {
    let (status, directory) = (node.status().await?, node.cluster(false).await?.directory);
    let (deferred, mut feeds) = (directory.deferred_compaction(), Vec::new());
    for (_, feed) in directory.feeds() {
        if feed.is_live() && !feed.is_redis && feed.start.is_some() {
            let is_awaited = releases_registry
                && status.level >= reserved::LEVEL
                && reserved::meets_prefix(&feed.prefix);
            let wanted = if is_awaited { status.revision.0 } else { deferred };
            feeds.push(move_hold(node, feed, status.revision.0, wanted));
        }
    }
    join_all(feeds).await;
    let hold = node.cluster(false).await?.directory.history_hold();
    let revision = Revision(hold.map_or(deferred, |hold| hold.min(deferred)));
    if revision.0 > status.compact_revision.0.max(0) {
        node.command(Command::Compact(CompactRequest { revision, physical: false })).await?;
    }
    Ok(())
}

async fn move_hold(
    node: &KafkaClient,
    feed: &FeedEntry,
    now: i64,
    deferred: i64,
) -> Result<(), Interruption> {
    let gains = |revision: i64| u64::try_from(revision.saturating_sub(feed.hold)).unwrap_or(0);
    // A compaction that waits follows the feed in steps. On a full disk, each step may make room for the next deliveries.
    let is_worth = |revision: i64| {
        (feed.hold < deferred && gains(revision) > 0)
            || gains(revision) > feed.backlog_max / STEPS_OF_A_BOUND
    };
    if !is_worth(now) {
        return Ok(());
    }
    let delivered = node.timeout(ANSWER_WITHIN, etcd::delivered(node, feed.id)).await;
    let delivered = delivered.and_then(Result::ok).flatten().unwrap_or(feed.hold);
    if gains(now).saturating_sub(gains(delivered)) > feed.backlog_max
        && !node.mutants().has("holds_history_beyond_the_bound")
    {
        let why = format!("the backlog has passed its bound of {} revisions", feed.backlog_max);
        stop(node, feed.id, &why).await?;
    } else if is_worth(delivered) {
        node.change_feeds(|directory| directory.release_history(feed.id, delivered)).await?;
    }
    Ok(())
}
