//! Starts and ends the tasks of a node. Where a task runs matters only for speed: two of one kind do no harm.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_frontend::node_client::NodeClient;
use quorate_node::directory::Feed;
use quorate_node::error::Error;
use quorate_tls::LogThrottle;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::{Interruption, RedisCheck, duties, etcd, redis};

/// The pause after a failure.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How often a node checks what it leads, and the same in a cluster that has never had a feed.
const CHECK_EVERY: Duration = Duration::from_millis(100);
const CHECK_WITHOUT_FEEDS_EVERY: Duration = Duration::from_millis(500);

/// Runs until the node stops.
pub(crate) async fn run(node: NodeClient, me: NodeId, redis_check: RedisCheck) {
    // A task ends when its set is dropped.
    let (mut relays, mut duties) = (BTreeMap::<u64, JoinSet<()>>::new(), JoinSet::new());
    loop {
        let catalog = node.catalog(false).await.unwrap_or_else(|_| node.cached_catalog());
        if catalog.directory().feeds_version() == 0 {
            sleep(CHECK_WITHOUT_FEEDS_EVERY).await;
            continue;
        }
        let mut started = Vec::new();
        for (topic, feed) in catalog.directory().feeds() {
            let first = catalog.topic(topic).and_then(|topic| topic.partition(0));
            started.extend(
                first.filter(|_| feed.is_live() && feed.start.is_some()).map(|it| (it, feed)),
            );
        }
        let leaders =
            node.leaders(started.iter().map(|(first, _)| *first).collect::<Vec<_>>()).await;
        started.retain(|(first, _)| leaders.get(&first.group).is_some_and(|it| it.node == me));
        relays.retain(|id, _| started.iter().any(|(_, feed)| feed.id == *id));
        for (_, feed) in started {
            let tasks = relays.entry(feed.id).or_default();
            if tasks.is_empty() {
                tasks.spawn(relay(node.clone(), feed.clone(), redis_check.clone()));
            }
        }
        if node.status().await.is_ok_and(|status| status.leader == Some(me)) {
            if duties.is_empty() {
                duties.spawn(duties::run(node.clone()));
            }
        } else {
            duties.shutdown().await;
        }
        sleep(CHECK_EVERY).await;
    }
}

/// Stops a feed for good, unless it has ended.
pub(crate) async fn stop(node: &NodeClient, feed: u64, why: &str) -> Result<(), Error> {
    if node.change_feeds(|directory| directory.stop_feed(feed, why)).await? {
        tracing::error!(
            feed,
            why,
            "a change feed has stopped; delete it, and create it again with --contents"
        );
    }
    Ok(())
}

pub(crate) fn log_retry(throttle: &LogThrottle, feed: u64, why: &str) {
    if throttle.is_news(why) {
        tracing::warn!(feed, why, "a change feed is held up; it tries again");
    }
}

async fn relay(node: NodeClient, feed: Feed, redis_check: RedisCheck) {
    let log_throttle = LogThrottle::default();
    loop {
        let Err(interruption) = match feed.is_redis {
            true => redis::run(&node, &feed, &redis_check).await,
            false => etcd::run(&node, &feed).await,
        };
        match interruption {
            Interruption::Ended => return,
            Interruption::Retry(why) => log_retry(&log_throttle, feed.id, &why),
            Interruption::Stop(why) => {
                // The next relay may not find the reason again.
                while stop(&node, feed.id, &why).await.is_err() {
                    sleep(RETRY_AFTER).await;
                }
                return;
            }
        }
        sleep(RETRY_AFTER).await;
    }
}
