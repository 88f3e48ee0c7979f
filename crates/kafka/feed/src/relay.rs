//! The relay of one feed. Any number of relays may run for a feed, and each may be dropped at any moment.

use std::time::Duration;

use quorate_kafka_catalog::{FeedDirectory, FeedEntry};
use quorate_kafka_keyspace::KafkaClient;
use quorate_root::error::Error;
use quorate_tls::LogThrottle;

use crate::{Interruption, RedisCheck, etcd, redis, reset};

/// The pause after a failure.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Delivers the changes of a feed that has started, until the feed ends.
pub(crate) async fn run(node: KafkaClient, feed: FeedEntry, redis_check: RedisCheck) {
    let (node, feed, throttle) = (&node, &feed, LogThrottle::default());
    loop {
        let Err(interruption) = match reset::write(node, feed).await {
            Ok(()) if feed.is_redis => redis::run(node, feed, &redis_check, &throttle).await,
            Ok(()) => etcd::run(node, feed).await,
            Err(interruption) => Err(interruption),
        };
        match interruption {
            Interruption::Ended => return,
            Interruption::Retry(why) => report_retry(&throttle, feed.id, &why),
            Interruption::Stop(why) => {
                // The next relay may not find the reason again.
                while stop(node, feed.id, &why).await.is_err() {
                    node.sleep(RETRY_AFTER).await;
                }
                return;
            }
        }
        node.sleep(RETRY_AFTER).await;
    }
}

/// Tells the operator why a relay tries again.
pub(crate) fn report_retry(throttle: &LogThrottle, feed: u64, why: &str) {
    if throttle.is_news(why) {
        tracing::warn!(feed, why, "a change feed is held up; it tries again");
    }
}

/// Stops a feed for good, unless it has ended.
pub(crate) async fn stop(node: &KafkaClient, feed: u64, why: &str) -> Result<(), Error> {
    if node.change_feeds(|directory| directory.stop_feed(feed, why)).await? {
        tracing::error!(
            feed,
            why,
            "a change feed has stopped; `quorate feed restart` starts it from a new copy"
        );
    }
    Ok(())
}
