//! The metrics of the service registry's HTTP and TCP checks.

use std::fmt;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use quorate_runtime::metrics::Durations;

use super::ApiMetrics;
use super::encode::{Histogram, gauge};

const RESULTS: [&str; 4] = ["passing", "warning", "critical", "unknown"];
/// The upper bounds of the buckets of delays, in seconds.
const BUCKETS: [f64; 6] = [0.01, 0.1, 1.0, 10.0, 60.0, 600.0];

/// The probes of one node.
#[derive(Debug)]
pub struct ProbeMetrics {
    /// The checks that the node probes.
    pub checks: AtomicI64,
    /// The probes in flight, with the writes of their results.
    pub in_flight: AtomicI64,
    /// For how long each probe has waited after it was due.
    pub delays: Durations,
    results: [AtomicU64; RESULTS.len()],
}

impl Default for ProbeMetrics {
    fn default() -> Self {
        let (checks, in_flight, results) = Default::default();
        ProbeMetrics { checks, in_flight, delays: Durations::new(&BUCKETS), results }
    }
}

impl ProbeMetrics {
    /// Counts a probe by the status that it has found. It has found none if the node lacked the resources.
    pub fn count(&self, status: Option<&str>) {
        let known = RESULTS.iter().position(|result| Some(*result) == status);
        self.results[known.unwrap_or(RESULTS.len() - 1)].fetch_add(1, Relaxed);
    }
}

impl ApiMetrics for ProbeMetrics {
    fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let help = "HTTP and TCP checks that this node probes, or is asked to confirm";
        gauge(encoder, "quorate_probed_checks", help, self.checks.load(Relaxed))?;
        let help = "Probes that have begun and whose result is not stored yet";
        gauge(encoder, "quorate_probes_in_flight", help, self.in_flight.load(Relaxed))?;

        let help = "Probes by their result; unknown if this node lacked files or memory";
        let mut family =
            encoder.encode_descriptor("quorate_probes", help, None, MetricType::Counter)?;
        for (result, count) in RESULTS.into_iter().zip(&self.results) {
            ConstCounter::new(count.load(Relaxed))
                .encode(family.encode_family(&[("result", result)])?)?;
        }

        let (name, help) =
            ("quorate_probe_delay_seconds", "How long a probe waited after it was due");
        Histogram::of(&self.delays).encode(encoder.encode_descriptor(
            name,
            help,
            None,
            MetricType::Histogram,
        )?)
    }
}
