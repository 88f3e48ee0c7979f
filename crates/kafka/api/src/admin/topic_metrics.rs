//! The metrics of single topics and consumer groups. Requests count only their bytes; a scrape reads the rest.
//!
//! A node reports the partitions and coordinators that it leads, so the values of all nodes add up.

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use quorate_admin::private_names;
use quorate_core::SortedMap;
use quorate_frontend::node_client::NodeClient;
use quorate_kafka_groups::{GroupProgress, Offset};
use quorate_kafka_keyspace::progress::{self, GetGroupProgress, ReplicaExtent};
use quorate_kafka_keyspace::{KafkaClient, KafkaShard, TopicCatalog};

/// How many topics, and how many groups, have series unless the operator says otherwise.
const NAMES_MAX: usize = 1_000;
/// A scrape reads no further group once it has so many offsets for each permitted name.
const OFFSETS_PER_NAME: usize = 16;
/// Each series repeats the id of its group, so an offset counts once more for each so many bytes of that id.
const ID_BYTES_PER_OFFSET: usize = 128;

/// A family's name and its help.
type Family = (&'static str, &'static str);
type Labels = Vec<(&'static str, String)>;

const BYTES: Family =
    ("quorate_kafka_topic_bytes", "The size of the records in a topic's replicas on this node");
const START: Family = (
    "quorate_kafka_topic_start_offset",
    "The sum of the start offsets of the partitions that this node leads",
);
const END: Family = (
    "quorate_kafka_topic_end_offset",
    "The sum of the end offsets of the partitions that this node leads",
);
const PRODUCED: Family = (
    "quorate_kafka_topic_produced_bytes",
    "Bytes of valid record batches that producers have sent to this node",
);
const FETCHED: Family = (
    "quorate_kafka_topic_fetched_bytes",
    "Bytes of record batches that consumers have fetched from this node",
);
const MEMBERS: Family =
    ("quorate_kafka_group_members", "Members of a consumer group that this node coordinates");
const LAG: Family = (
    "quorate_kafka_group_lag",
    "Retained offsets after a group's commits; absent while a leader does not answer",
);
const OMITTED: Family =
    ("quorate_kafka_names_omitted", "Topics or groups without series; see --kafka-metrics-names");

#[derive(Debug, Default)]
struct TopicMetrics(SortedMap<Family, Vec<(Labels, i64)>>);

/// Reads the metrics of at most so many topics and groups.
pub(super) async fn collect(node: &NodeClient, names_max: Option<usize>) -> Box<dyn Collector> {
    let (client, mut metrics) = (KafkaClient::new(node), TopicMetrics::default());
    let catalog = client.cached_catalog();
    if !catalog.coordinators.is_empty() {
        let names_max = match names_max {
            Some(count) => count,
            // A scraper has no user, so it passes this check only while authentication is off.
            None if private_names::may_see(node).await => NAMES_MAX,
            None => 0,
        };
        metrics.add_topics(&client, &catalog, names_max).await;
        metrics.add_groups(&client, &catalog, names_max).await;
    }
    Box::new(metrics)
}

impl TopicMetrics {
    fn add(&mut self, family: Family, labels: &[(&'static str, &str)], value: i64) {
        let labels = labels.iter().map(|(name, value)| (*name, String::from(*value))).collect();
        self.0.entry(family).or_default().push((labels, value));
    }

    async fn add_topics(&mut self, client: &KafkaClient, catalog: &TopicCatalog, names_max: usize) {
        let mut topics = Vec::from_iter(catalog.topics.values().filter(|it| !it.is_internal()));
        self.add(OMITTED, &[("kind", "topic")], topics.len().saturating_sub(names_max) as i64);
        topics.truncate(names_max);
        let groups = topics.iter().flat_map(|it| &it.partitions).map(|it| it.group.0).collect();
        let Ok(extents) = progress::extents(client, groups).await else { return };
        for topic in topics {
            let here = || topic.partitions.iter().filter_map(|it| extents.get(&it.group.0));
            let (led, labels) =
                (|| here().filter(|it| it.is_leader), [("topic", topic.name.as_str())]);
            self.add(PRODUCED, &labels, topic.traffic.produced_bytes.load(Relaxed) as i64);
            self.add(FETCHED, &labels, topic.traffic.fetched_bytes.load(Relaxed) as i64);
            self.add(BYTES, &labels, here().map(|it| it.bytes as i64).sum());
            self.add(START, &labels, led().map(|it| it.start_offset).fold(0, i64::saturating_add));
            self.add(END, &labels, led().map(|it| it.end_offset).fold(0, i64::saturating_add));
        }
    }

    async fn add_groups(&mut self, client: &KafkaClient, catalog: &TopicCatalog, names_max: usize) {
        let (groups, total) = led_groups(client, catalog, names_max).await;
        self.add(OMITTED, &[("kind", "group")], total.saturating_sub(groups.len()) as i64);
        let shards = groups
            .iter()
            .flat_map(|it| &it.offsets)
            .filter_map(|it| shard_of(catalog, it))
            .collect();
        let extents = leader_extents(client, shards).await;
        for GroupProgress { id, members, mut offsets } in groups {
            self.add(MEMBERS, &[("group", id.as_str())], members as i64);
            offsets.retain(|it| it.offset >= 0 && shard_of(catalog, it).is_some());
            for same in offsets.chunk_by(|one, next| one.partition.topic == next.partition.topic) {
                let lag = same.iter().try_fold(0_i64, |sum, it| {
                    let extent = extents.get(&shard_of(catalog, it)?.group.0)?;
                    let next = it.offset.max(extent.start_offset);
                    Some(sum.saturating_add(extent.end_offset.saturating_sub(next).max(0)))
                });
                if let Some(lag) = lag {
                    self.add(
                        LAG,
                        &[("group", id.as_str()), ("topic", same[0].partition.topic.as_str())],
                        lag,
                    );
                }
            }
        }
    }
}

impl Collector for TopicMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for ((name, help), series) in &self.0 {
            let is_counter = [PRODUCED.0, FETCHED.0].contains(name);
            let kind = if is_counter { MetricType::Counter } else { MetricType::Gauge };
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for (labels, value) in series {
                let sample = family.encode_family(labels)?;
                match is_counter {
                    true => ConstCounter::new(*value as u64).encode(sample)?,
                    false => ConstGauge::new(*value).encode(sample)?,
                }
            }
        }
        Ok(())
    }
}

/// The first groups that this node coordinates, and the number of all those groups.
async fn led_groups(
    client: &KafkaClient,
    catalog: &TopicCatalog,
    names_max: usize,
) -> (Vec<GroupProgress>, usize) {
    let (mut groups, mut total, mut room) =
        (Vec::new(), 0, names_max.saturating_mul(OFFSETS_PER_NAME));
    for shard in &catalog.coordinators {
        let mut after = Some(String::new());
        loop {
            let call = GetGroupProgress {
                shard: shard.group,
                after: after.filter(|_| room > 0 && groups.len() < names_max),
            };
            let (count, page) = client.call_loop(shard.event_loop, call).await.unwrap_or_default();
            after = page.last().map(|it| it.id.clone());
            room = room.saturating_sub(
                page.iter()
                    .map(|it| it.offsets.len() * (1 + it.id.len() / ID_BYTES_PER_OFFSET))
                    .sum(),
            );
            groups.extend(page);
            if after.is_none() {
                total += count;
                break;
            }
        }
    }
    groups.truncate(names_max);
    (groups, total)
}

/// The extents that the leaders of some partitions give, by their groups.
async fn leader_extents(
    client: &KafkaClient,
    shards: Vec<&KafkaShard>,
) -> SortedMap<u32, ReplicaExtent> {
    let (leaders, mut asked, mut extents) =
        (client.leaders(shards).await, Vec::new(), SortedMap::new());
    for member in client.members(false).await.map(|it| it.members).unwrap_or_default() {
        let led = Vec::from_iter(
            leaders.iter().filter(|it| it.1.node == member.node).map(|(group, _)| group.0),
        );
        if !led.is_empty() {
            asked.push((member, led));
        }
    }
    for answer in progress::of_members(client, asked).await.into_values() {
        extents.extend(answer.extents.iter().filter(|it| it.is_leader).map(|it| (it.group, *it)));
    }
    extents
}

/// The partition of an offset, unless its topic was deleted.
fn shard_of<'a>(catalog: &'a TopicCatalog, offset: &Offset) -> Option<&'a KafkaShard> {
    catalog
        .topic(&offset.partition.topic)
        .filter(|it| offset.topic_id == it.id[..])?
        .partition(offset.partition.index)
}
