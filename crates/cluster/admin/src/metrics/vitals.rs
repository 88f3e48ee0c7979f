//! The metrics of a node's votes and repairs, and of the members' clocks.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use super::encode::{counter, gauge};
use crate::endpoints::Endpoints;
use crate::keyspace::MetricsSection;

#[derive(Debug)]
pub(super) struct VitalsMetrics(pub(super) Endpoints);

impl Collector for VitalsMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let help = "Groups in which this node has yet to regain its vote since its start";
        gauge(
            &mut encoder,
            "quorate_votes_missing",
            help,
            self.0.vitals.missing_votes.borrow().len() as i64,
        )?;

        for keyspace in &self.0.keyspaces {
            keyspace.encode_metrics(&self.0, MetricsSection::Readiness, &mut encoder)?;
        }

        let help = "How often a replica of any shard on this node has entered a new term";
        counter(&mut encoder, "quorate_shard_elections", help, self.0.node.shard_elections())?;

        let help = "Bytes of repairs and backups that have counted against their rate limit";
        counter(&mut encoder, "quorate_repair_bytes", help, self.0.node.repair_bytes())?;

        let clocks = self.0.vitals.clocks.borrow();
        let help = "Whether the clocks of a majority agree with cluster time";
        gauge(&mut encoder, "quorate_clock_is_agreed", help, clocks.is_agreed.into())?;

        let name = "quorate_clock_shard_ahead_seconds";
        let help =
            "How far the time of a Redis shard on this node is ahead of cluster time, at most";
        let ahead = ConstGauge::new(clocks.shard_ahead_ms as f64 / 1e3);
        ahead.encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;

        let name = "quorate_clock_offset_seconds";
        let help = "How far each member's system clock is ahead of cluster time";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (member, offset) in &clocks.offsets {
            let labels = [("member", format!("{:x}", member.0))];
            ConstGauge::new(offset.ms as f64 / 1e3).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
