//! Starts and ends the tasks of a node. Where a task runs matters only for speed: two of one kind do no harm.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_feed_relay::{duties, relay};
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::tasks;
use quorate_kafka_catalog::FeedDirectory;
use quorate_kafka_keyspace::KafkaClient;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::RedisCheck;
use crate::host::NodeHost;

/// How often a node checks what it leads, and the same in a cluster that has never had a feed.
const CHECK_EVERY: Duration = Duration::from_millis(100);
const CHECK_WITHOUT_FEEDS_EVERY: Duration = Duration::from_millis(500);

/// Runs until the node stops.
pub(crate) async fn run(node: NodeClient, me: NodeId, redis_check: RedisCheck) {
    // A task ends when its set is dropped.
    let (mut relays, mut duties) = (BTreeMap::<u64, JoinSet<()>>::new(), JoinSet::new());
    loop {
        let catalog = KafkaClient::new(&node)
            .catalog(false)
            .await
            .unwrap_or_else(|_| KafkaClient::new(&node).cached_catalog());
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
        let leaders = KafkaClient::new(&node)
            .leaders(started.iter().map(|(first, _)| *first).collect::<Vec<_>>())
            .await;
        started.retain(|(first, _)| leaders.get(&first.group).is_some_and(|it| it.node == me));
        relays.retain(|id, _| started.iter().any(|(_, feed)| feed.id == *id));
        for (_, feed) in started {
            let running = relays.entry(feed.id).or_default();
            if running.is_empty() {
                let (host, feed) = (NodeHost::of_relay(&node, &redis_check), feed.clone());
                running.spawn(tasks::supervised(
                    "feed relay",
                    async move { relay(&host, &feed).await },
                ));
            }
        }
        if node.status().await.is_ok_and(|status| status.leader == Some(me)) {
            if duties.is_empty() {
                let host = NodeHost::new(&node);
                duties.spawn(tasks::supervised(
                    "feed duties",
                    async move { duties::run(&host).await },
                ));
            }
        } else {
            duties.shutdown().await;
        }
        sleep(CHECK_EVERY).await;
    }
}
