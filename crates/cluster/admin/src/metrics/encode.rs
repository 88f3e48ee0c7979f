//! Encodes single metrics.

use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use quorate_runtime::metrics::Durations;

/// A histogram of durations, at one moment.
pub struct Histogram {
    /// The sum of all durations.
    seconds: f64,
    /// The upper bound of each bucket, and the count in it.
    buckets: Vec<(f64, u64)>,
}

impl Histogram {
    /// The durations so far.
    pub fn of(durations: &Durations) -> Self {
        let (buckets, took) = durations.read();
        Histogram { seconds: took.as_secs_f64(), buckets }
    }

    /// The same, with the buckets below a bound merged into the one that ends there.
    pub(super) fn merged_below(mut self, bound: f64) -> Self {
        let first = self.buckets.partition_point(|(upper, _)| *upper < bound);
        let merged: u64 = self.buckets.drain(..first).map(|(_, count)| count).sum();
        // The last bound is infinite, so a bucket is left.
        self.buckets[0].1 += merged;
        self
    }

    pub(super) fn count(&self) -> u64 {
        self.buckets.iter().map(|(_, count)| count).sum()
    }

    /// Encodes it.
    ///
    /// # Errors
    /// Only those of the encoder.
    pub fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        encoder.encode_histogram::<NoLabelSet>(self.seconds, self.count(), &self.buckets, None)
    }
}

/// Encodes a gauge without labels.
///
/// # Errors
/// Only those of the encoder.
pub fn gauge(encoder: &mut DescriptorEncoder, name: &str, help: &str, value: i64) -> fmt::Result {
    let metric = ConstGauge::new(value);
    metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
}

/// Encodes a counter without labels.
///
/// # Errors
/// Only those of the encoder.
pub fn counter(encoder: &mut DescriptorEncoder, name: &str, help: &str, value: u64) -> fmt::Result {
    let metric = ConstCounter::new(value);
    metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
}

/// Encodes a counter with the label `reason`.
pub(super) fn counters_by_reason(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    counts: &[(&str, &AtomicU64)],
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (reason, count) in counts {
        let labels = [("reason", *reason)];
        ConstCounter::new(count.load(Relaxed)).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}
