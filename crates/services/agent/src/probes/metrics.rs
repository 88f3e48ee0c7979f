//! The metrics of the service registry's HTTP and TCP checks.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use quorate_runtime::metrics::Durations;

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
    pub(super) fn count(&self, status: Option<&str>) {
        let known = RESULTS.iter().position(|result| Some(*result) == status);
        self.results[known.unwrap_or(RESULTS.len() - 1)].fetch_add(1, Relaxed);
    }

    /// The number of probes with each result.
    pub fn results(&self) -> impl Iterator<Item = (&'static str, u64)> {
        RESULTS.into_iter().zip(self.results.iter().map(|count| count.load(Relaxed)))
    }
}
