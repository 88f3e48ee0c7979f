//! Hides the names of topics from users that may not see all of them.

use quorate_frontend::access::OpenTo;
use quorate_frontend::node_client::NodeClient;
use quorate_kafka_keyspace::KafkaClient;
use quorate_multiraft::directory::TOPIC_PREFIX;

/// Unless the user of `node` has the role root or authentication is off, renames each keyspace `topic/NAME` to `topic/#SHARD`,
/// after the shard of its first partition. The topics move to the end, in the order of those shards.
pub(crate) async fn hide<T>(
    node: &NodeClient,
    items: &mut Vec<T>,
    keyspace: fn(&mut T) -> &mut String,
) {
    let is_topic = |item: &mut T| keyspace(item).starts_with(TOPIC_PREFIX);
    if !items.iter_mut().any(is_topic) || OpenTo::Root.check(node).await.is_ok() {
        return;
    }
    let catalog = KafkaClient::new(node).catalog(false).await.unwrap_or_default();
    let renamed = |mut item: T| {
        let name = keyspace(&mut item);
        // A topic that was just deleted is left out.
        let shard = catalog.topic(name.strip_prefix(TOPIC_PREFIX)?)?.partition(0)?.group.0;
        *name = format!("{TOPIC_PREFIX}#{shard}");
        Some((shard, item))
    };
    let mut topics: Vec<_> = items.extract_if(.., is_topic).filter_map(renamed).collect();
    topics.sort_by_key(|(shard, _)| *shard);
    items.extend(topics.into_iter().map(|(_, item)| item));
}
