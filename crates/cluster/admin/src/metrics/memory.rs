//! The metrics of the memory budget.

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use quorate_runtime::memory::NodeMemory;

use super::encode::gauge;

#[derive(Debug)]
pub(super) struct MemoryMetrics(pub(super) NodeMemory);

impl Collector for MemoryMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let help = "The memory budget of the node";
        gauge(&mut encoder, "quorate_memory_budget_bytes", help, self.0.bytes() as i64)?;
        let (help, bytes) =
            ("The caches of the storage engines", self.0.cached_bytes.load(Relaxed));
        gauge(&mut encoder, "quorate_memory_cache_bytes", help, bytes as i64)?;
        let (help, bytes) =
            ("Applied writes that await their flush", self.0.buffered_bytes.load(Relaxed));
        gauge(&mut encoder, "quorate_memory_write_buffer_bytes", help, bytes as i64)?;
        let labels =
            ["peer_queues", "replies", "requests", "script_data", "scripts", "subscriptions"]
                .map(|name| [("pool", name)]);
        let pools = [
            &self.0.peer_queues,
            &self.0.replies,
            &self.0.requests,
            &self.0.script_data,
            &self.0.scripts,
            &self.0.subscriptions,
        ];
        for (name, help, values) in [
            (
                "quorate_memory_pool_bytes",
                "The size of each memory pool",
                pools.map(|it| it.bytes()),
            ),
            (
                "quorate_memory_pool_reserved_bytes",
                "The part of each memory pool that is in use",
                pools.map(|it| it.reserved_bytes()),
            ),
        ] {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (labels, bytes) in labels.iter().zip(values) {
                ConstGauge::new(bytes as i64).encode(family.encode_family(labels)?)?;
            }
        }
        let (name, help) =
            ("quorate_memory_pool_shortages", "Reservations that did not fit into a memory pool");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (labels, pool) in labels.iter().zip(pools) {
            ConstCounter::new(pool.shortages()).encode(family.encode_family(labels)?)?;
        }
        Ok(())
    }
}
