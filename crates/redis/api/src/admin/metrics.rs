//! The metrics of Redis shards: totals, and some for each replica that this node has.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use quorate_admin::metrics::encode::gauge;
use quorate_core::NodeId;
use quorate_redis_duties::{QueueStatus, ShardStatus};

/// The most shards that have metrics of their own: the first that have a replica here, in the order of their slots.
const SHOWN_MAX: usize = 256;

/// The shards, as one member knows them.
#[derive(Debug)]
pub(super) struct SlotMetrics {
    pub(super) member: NodeId,
    pub(super) shards: Vec<ShardStatus>,
    pub(super) queues: Vec<QueueStatus>,
    /// How many of the queues are named.
    pub(super) queues_max: usize,
}

impl Collector for SlotMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        if self.shards.is_empty() {
            return Ok(());
        }
        let all = || self.shards.iter();
        let here = || all().filter(|shard| shard.nodes.contains(&self.member));
        let leads = |shard: &ShardStatus| shard.leader == Some(self.member);
        let changing =
            all().filter(|shard| shard.is_moving || shard.is_being_split || shard.is_being_merged);
        let leaderless = here().filter(|shard| shard.leader.is_none());
        for (name, help, count) in [
            ("quorate_shards", "Shards of the Redis keyspace", all().count()),
            (
                "quorate_shards_changing",
                "Redis shards that split or change a replica",
                changing.count(),
            ),
            ("quorate_shards_here", "Redis shards with a replica on this node", here().count()),
            (
                "quorate_shards_led",
                "Redis shards that this node leads",
                here().filter(|it| leads(it)).count(),
            ),
            (
                "quorate_shards_leaderless",
                "Redis shards with a replica on this node that knows no leader",
                leaderless.count(),
            ),
        ] {
            gauge(&mut encoder, name, help, count as i64)?;
        }
        let shown = || here().take(SHOWN_MAX).map(|shard| (shard, [("shard", shard.group.0)]));
        let keys: &dyn Fn(&ShardStatus) -> u64 = &|shard| shard.keys;
        for (name, help, value) in [
            ("quorate_shard_keys", "Keys in this node's replica of a Redis shard", keys),
            (
                "quorate_shard_size_bytes",
                "The size of this node's replica of a Redis shard",
                &|shard| shard.bytes,
            ),
            ("quorate_shard_is_leader", "Whether this node leads a Redis shard", &|shard| {
                leads(shard).into()
            }),
        ] {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (shard, labels) in shown() {
                let value = i64::try_from(value(shard)).unwrap_or(i64::MAX);
                ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
            }
        }
        let (name, help) = (
            "quorate_shard_commands",
            "Commands that this node's replica of a Redis shard has executed",
        );
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (shard, labels) in shown() {
            ConstCounter::new(shard.commands).encode(family.encode_family(&labels)?)?;
        }
        super::queue_metrics::encode(&self.queues, self.queues_max, &mut encoder)
    }
}
