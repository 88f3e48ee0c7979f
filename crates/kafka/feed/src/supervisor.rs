//! Starts and ends the tasks of a node. Where a task runs matters only for speed: two of one kind do no harm.

use std::time::Duration;

use quorate_core::SortedMap;
use quorate_duties::rest::Changing;
use quorate_duties::{LocalNode, until};
use quorate_kafka_catalog::FeedDirectory;
use quorate_kafka_keyspace::KafkaClient;
use tokio::sync::oneshot;

use crate::{RedisCheck, as_root, duties, relay};

/// How often a node checks what it leads, and the same in a cluster that has never had a feed.
const CHECK_EVERY: Duration = Duration::from_millis(100);
const CHECK_WITHOUT_FEEDS_EVERY: Duration = Duration::from_millis(500);

/// Says whether a task runs on this node.
type Chooser = Box<dyn Fn(Option<&str>, bool) -> bool + Send + Sync>;

/// Runs the tasks that `runs_here` chooses, until the node stops.
///
/// For a relay, `runs_here` gets the topic, and whether this node leads its first partition. For the duties of root's leader, it
/// gets no topic, and whether this node leads root. The server follows the leaders, and the simulator also chooses other nodes.
pub fn supervise(
    node: &LocalNode,
    redis_check: RedisCheck,
    runs_here: impl Fn(Option<&str>, bool) -> bool + Send + Sync + 'static,
) {
    start(as_root(node), redis_check, Box::new(runs_here));
}

fn start(node: KafkaClient, redis_check: RedisCheck, runs_here: Chooser) {
    node.clone().spawn("feeds", run(node, redis_check, runs_here));
}

async fn run(node: KafkaClient, redis_check: RedisCheck, runs_here: Chooser) {
    let (me, mut relays, mut of_leader) = (node.me(), SortedMap::<u64, _>::new(), None);
    while let Ok(catalog) = node.catalog(false).await {
        // A hold is there from the cluster's start, so no task has begun.
        let is_held = catalog.directory().catalog().held_time().is_some() || node.is_standby();
        if catalog.directory().feeds_version() == 0 || is_held {
            node.rest(CHECK_WITHOUT_FEEDS_EVERY, Changing::CLUSTER).await;
            continue;
        }
        let mut started = Vec::new();
        for (topic, feed) in catalog.directory().feeds() {
            let first = catalog.topic(topic).and_then(|topic| topic.partition(0));
            let first = first.filter(|_| feed.is_live() && feed.start.is_some());
            started.extend(first.map(|first| (first, topic, feed)));
        }
        let leaders = node.leaders(started.iter().map(|it| it.0).collect::<Vec<_>>()).await;
        started.retain(|(first, topic, _)| {
            runs_here(Some(topic), leaders.get(&first.group).is_some_and(|it| it.node == me))
        });
        relays.retain(|id, _| started.iter().any(|(.., feed)| feed.id == *id));
        for (.., feed) in started {
            let relay = || relay::run(node.clone(), feed.clone(), redis_check.clone());
            relays.entry(feed.id).or_insert_with(|| spawn(&node, "feed relay", relay()));
        }
        let leads_root = node.status().await.is_ok_and(|status| status.leader == Some(me));
        if !runs_here(None, leads_root) {
            of_leader = None;
        } else if of_leader.is_none() {
            let client = node.clone();
            of_leader =
                Some(spawn(&node, "feed duties", async move { duties::run(&client).await }));
        }
        node.rest(CHECK_EVERY, Changing::SHARDS).await;
    }
}

/// Starts a task that ends when the result is dropped. It runs on the last loop's thread, so that it does not delay root.
fn spawn(
    node: &LocalNode,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) -> oneshot::Sender<()> {
    let (handle, dropped) = oneshot::channel();
    let task = until(dropped, Box::pin(task));
    node.spawn_on(
        node.loops().last().unwrap_or_default(),
        name,
        Box::pin(async { _ = task.await }),
    );
    handle
}
