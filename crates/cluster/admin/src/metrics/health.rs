//! The metrics of unavailable and under-replicated shards. They are about the whole cluster, so all nodes report the same.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use quorate_multiraft::health::{Health, KeyspaceHealth};

use super::encode::gauge;

/// The most shards of one keyspace and one state that have a series of their own.
const SHOWN_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct HealthMetrics(pub(super) Health);

impl Collector for HealthMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let keyspaces = &self.0.keyspaces;
        if keyspaces.is_empty() {
            return Ok(());
        }
        let all: fn(&KeyspaceHealth) -> usize = |it| it.shards as usize;
        for (name, help, count) in [
            ("quorate_keyspace_shards", "Shards of each keyspace", all),
            (
                "quorate_keyspace_shards_unavailable",
                "Shards in the cluster that have no leader that serves",
                |it| it.unavailable.len(),
            ),
            (
                "quorate_keyspace_shards_under_replicated",
                "Available shards in the cluster that have fewer working replicas than they should",
                |it| it.under_replicated.len(),
            ),
        ] {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for keyspace in keyspaces {
                let labels = [("keyspace", keyspace.name.as_str())];
                ConstGauge::new(count(keyspace) as i64).encode(family.encode_family(&labels)?)?;
            }
        }
        let name = "quorate_shard_unhealthy";
        let help = "1 for each shard that is unavailable or under-replicated; at most 256 of each state in a keyspace";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for KeyspaceHealth { name, unavailable, under_replicated, .. } in keyspaces {
            for (state, shards) in
                [("unavailable", unavailable), ("under_replicated", under_replicated)]
            {
                for shard in shards.iter().take(SHOWN_MAX) {
                    let labels = [
                        ("keyspace", name.clone()),
                        ("shard", shard.group.to_string()),
                        ("state", state.to_owned()),
                    ];
                    ConstGauge::new(1_i64).encode(family.encode_family(&labels)?)?;
                }
            }
        }
        Ok(())
    }
}

/// The number of zones that a majority depends on.
#[derive(Debug)]
pub(super) struct CriticalZones(pub(super) usize);

impl Collector for CriticalZones {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let help = "Zones whose loss would leave the cluster or a shard without a majority";
        gauge(&mut encoder, "quorate_zones_critical", help, self.0 as i64)
    }
}
