//! The metrics of the data on a node's disk.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use quorate_frontend::vitals::{KeyspaceSize, Vitals};

use super::encode::{counter, gauge};

#[derive(Debug)]
pub(super) struct StorageMetrics(pub(super) Vitals);

impl StorageMetrics {
    fn by_keyspace(
        &self,
        encoder: &mut DescriptorEncoder,
        name: &str,
        help: &str,
        bytes_of: fn(&KeyspaceSize) -> Option<u64>,
    ) -> fmt::Result {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (keyspace, size) in self.0.keyspaces.borrow().iter() {
            if let Some(bytes) = bytes_of(size) {
                let gauge = ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX));
                gauge.encode(family.encode_family(&[("keyspace", *keyspace)])?)?;
            }
        }
        Ok(())
    }
}

impl Collector for StorageMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let integrity = self.0.integrity.borrow().clone();
        let help = "Replicas on this node that are damaged, or differ from the others";
        gauge(&mut encoder, "quorate_replicas_damaged", help, integrity.damaged() as i64)?;
        let help = "Times that a replica on this node was found damaged";
        counter(&mut encoder, "quorate_damage_found", help, integrity.damage_found)?;
        let help = "Bytes that the scrub has checked";
        counter(&mut encoder, "quorate_scrubbed_bytes", help, integrity.scrubbed_bytes)?;
        let help = "Times that this node has compared the replicas of a shard";
        counter(&mut encoder, "quorate_shard_comparisons", help, integrity.comparisons)?;

        let disk = *self.0.disk.borrow();
        let help = "Free space on the disk of the data directory, with the reserve";
        gauge(&mut encoder, "quorate_disk_free_bytes", help, disk.free_bytes as i64)?;
        let help = "The size of the disk of the data directory";
        gauge(&mut encoder, "quorate_disk_size_bytes", help, disk.size_bytes as i64)?;
        let help = "Whether the node refuses writes because its disk is full";
        gauge(&mut encoder, "quorate_disk_is_full", help, disk.is_full.into())?;

        let help = "What this node's replicas of a keyspace occupy: what its quota limits";
        self.by_keyspace(&mut encoder, "quorate_keyspace_size_bytes", help, |it| {
            Some(it.used_bytes)
        })?;
        let help = "What this node's replicas of a keyspace may occupy";
        self.by_keyspace(&mut encoder, "quorate_keyspace_quota_bytes", help, |it| it.quota_bytes)
    }
}
