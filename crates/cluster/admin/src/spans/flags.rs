//! The flags for traces of calls, which go to an OpenTelemetry collector. They are etcd's.

use clap::{ArgAction, Args};

use super::SpanConfig;

/// Flags of traces.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct TraceFlags {
    /// Send traces of calls to an OpenTelemetry collector
    ///
    /// It gets the calls that their clients trace, and --distributed-tracing-sampling-rate of a million others.
    #[arg(long, env = "QUORATE_ENABLE_DISTRIBUTED_TRACING", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    enable_distributed_tracing: bool,

    /// The address of the collector, which gets the traces as OTLP over gRPC, without TLS
    #[arg(long, value_name = "HOST:PORT", env = "QUORATE_DISTRIBUTED_TRACING_ADDRESS")]
    #[arg(default_value = "localhost:4317")]
    distributed_tracing_address: String,

    /// The name of the service in traces: the same on all nodes
    #[arg(long, value_name = "NAME", env = "QUORATE_DISTRIBUTED_TRACING_SERVICE_NAME")]
    #[arg(default_value = "etcd")]
    distributed_tracing_service_name: String,

    /// The name of this node in traces; by default its --name
    #[arg(long, value_name = "NAME", env = "QUORATE_DISTRIBUTED_TRACING_INSTANCE_ID")]
    #[arg(default_value = "")]
    distributed_tracing_instance_id: String,

    /// How many of a million calls are traced, among those that their clients do not trace
    #[arg(long, value_name = "N", env = "QUORATE_DISTRIBUTED_TRACING_SAMPLING_RATE")]
    #[arg(default_value_t = 0)]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    distributed_tracing_sampling_rate: u32,
}

impl TraceFlags {
    /// The exporter's configuration, if traces are on.
    pub fn spans(&self) -> Option<SpanConfig> {
        self.enable_distributed_tracing.then(|| SpanConfig {
            collector: authority(&self.distributed_tracing_address).into(),
            service: self.distributed_tracing_service_name.clone(),
            instance: self.distributed_tracing_instance_id.clone(),
            per_million: self.distributed_tracing_sampling_rate,
        })
    }
}

/// OpenTelemetry's own settings name a collector by a URL, so that form is taken too.
fn authority(address: &str) -> &str {
    address.strip_prefix("http://").map_or(address, |rest| rest.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collector_may_be_named_by_a_url() {
        for address in ["127.0.0.1:4317", "http://127.0.0.1:4317", "http://127.0.0.1:4317/"] {
            assert_eq!(authority(address), "127.0.0.1:4317");
        }
    }
}
