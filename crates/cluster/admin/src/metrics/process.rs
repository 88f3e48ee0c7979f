//! The metrics of this process: its log, and those that every exporter for Prometheus has.

use std::fmt;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use quorate_frontend::process_stats::{ProcessStats, Times};
use quorate_runtime::log_output::DROPPED;

use super::encode::{counters_by_reason, gauge};

pub(super) fn encode(process: &ProcessStats, encoder: &mut DescriptorEncoder) -> fmt::Result {
    let reasons = [("queue_full", &DROPPED.queue_full), ("write_failed", &DROPPED.write_failed)];
    let help = "Lines that an output of the log did not get, including audit lines";
    counters_by_reason(encoder, "quorate_log_lines_dropped", help, &reasons)?;
    let gauges = [
        (
            "process_resident_memory_bytes",
            "Memory of the process that is in RAM",
            process.resident_bytes,
        ),
        ("process_virtual_memory_bytes", "Memory of the process", process.virtual_bytes),
        ("process_open_fds", "Open files of the process", process.open_files),
        ("process_max_fds", "How many files the process may open", process.files_max),
    ];
    for (name, help, value) in gauges {
        if let Some(value) = value {
            gauge(encoder, name, help, value)?;
        }
    }
    let Some(Times { worked, started, .. }) = process.times else { return Ok(()) };
    let (metric, name) = (ConstCounter::new(worked), "process_cpu_seconds");
    let help = "How long processors have worked for the process";
    metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)?;
    let (metric, name) = (ConstGauge::new(started), "process_start_time_seconds");
    let help = "When the process started, in seconds since 1970";
    metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
}
