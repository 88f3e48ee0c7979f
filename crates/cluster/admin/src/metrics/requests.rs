//! The metrics of a client API that keeps [`RequestStats`].

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use quorate_frontend::request_stats::RequestStats;

use super::encode::{Histogram, counter, gauge};
use super::{ApiMetrics, Traffic};

/// The families `quorate_API_…`.
#[derive(Debug)]
pub struct RequestMetrics {
    /// The API's name in those of its metrics.
    pub api: &'static str,
    /// Its counters.
    pub stats: Arc<RequestStats>,
}

impl ApiMetrics for RequestMetrics {
    fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let RequestMetrics { api, stats } = self;
        let [connections, commands, errors, durations] =
            ["connections", "commands", "errors", "request_duration_seconds"]
                .map(|name| format!("quorate_{api}_{name}"));
        gauge(encoder, &connections, "Open connections of this API", stats.connections() as i64)?;
        counter(encoder, &commands, "Commands that were answered", stats.commands.load(Relaxed))?;

        let help = "Error replies, by their first word";
        let mut family = encoder.encode_descriptor(&errors, help, None, MetricType::Counter)?;
        for (code, count) in stats.errors() {
            ConstCounter::new(count).encode(family.encode_family(&[("code", code)])?)?;
        }

        let help = "How long a command took, or a pipeline that arrived together; without the wait of a blocked client";
        let family = encoder.encode_descriptor(&durations, help, None, MetricType::Histogram)?;
        Histogram::of(&stats.durations).encode(family)
    }

    fn traffic(&self) -> Vec<Traffic> {
        let requests = self.stats.commands.load(Relaxed);
        vec![Traffic { requests, ..Traffic::of(self.api, &self.stats.durations) }]
    }
}
