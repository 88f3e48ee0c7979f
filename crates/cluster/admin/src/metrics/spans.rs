//! The metrics of tracing.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use quorate_frontend::spans::{SpanCounts, Spans};

use super::encode::{counter, counters_by_reason};

/// All are zero while tracing is off.
#[derive(Debug)]
pub(super) struct SpanMetrics(pub(super) Option<Arc<Spans>>);

impl Collector for SpanMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let zero = SpanCounts::default();
        let counts = self.0.as_ref().map_or(&zero, |spans| &spans.counts);
        let help = "Spans that the trace collector has taken";
        counter(&mut encoder, "quorate_spans_exported", help, counts.exported.load(Relaxed))?;
        let (name, help) = ("quorate_spans_dropped", "Spans that the trace collector did not get");
        let reasons = [
            ("export_failed", &counts.export_failed),
            ("queue_full", &counts.queue_full),
            ("rate_limited", &counts.rate_limited),
        ];
        counters_by_reason(&mut encoder, name, help, &reasons)
    }
}
