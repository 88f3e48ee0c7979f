//! The metrics of fetch sessions and of fetches within a zone.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::encoding::DescriptorEncoder;
use quorate_admin::metrics::ApiMetrics;
use quorate_admin::metrics::encode::counter;

/// The families `quorate_kafka_fetch…`.
#[derive(Debug, Default)]
pub(crate) struct FetchMetrics {
    pub(crate) incremental: AtomicU64,
    pub(crate) same_zone_bytes: AtomicU64,
}

impl ApiMetrics for FetchMetrics {
    #[rustfmt::skip]
    fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        for (name, value, help) in [
            ("quorate_kafka_fetch_incremental", &self.incremental, "Fetches that continued a fetch session"),
            ("quorate_kafka_fetch_same_zone_bytes", &self.same_zone_bytes, "Bytes of records for consumers in this node's zone"),
        ] {
            counter(encoder, name, help, value.load(Ordering::Relaxed))?;
        }
        Ok(())
    }
}
