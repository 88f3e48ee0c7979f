//! The families `quorate_consul_…`, `quorate_registry_…` and `quorate_probe…`.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use http::StatusCode;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use quorate_admin::metrics::encode::{Histogram, counter, gauge};
use quorate_admin::metrics::{ApiMetrics, Traffic};
use quorate_agent::ProbeMetrics;
use quorate_frontend::request_stats::BUCKETS;
use quorate_registry::layout::Section;
use quorate_runtime::metrics::Durations;

use crate::failure::ConsulError;
use crate::service::Service;

/// One HTTP/2 connection can bring that many, so the limit on connections does not bound them.
const BLOCKED_MAX: usize = 65_536;
/// A node holds one blocking query for so many bytes of its memory budget.
const BUDGET_BYTES_PER_BLOCKED: usize = 16 << 10;

/// Every status that the API answers with.
const CODES: [u16; 12] = [200, 400, 401, 403, 404, 405, 409, 413, 429, 500, 501, 507];

const SECTIONS: [(Section, &str, &str); 5] = [
    (Section::Node, "quorate_registry_nodes", "Nodes in the catalog, without the shared node"),
    (Section::Instance, "quorate_registry_instances", "Registered instances of services"),
    (Section::Check, "quorate_registry_checks", "Registered health checks"),
    (Section::Value, "quorate_registry_keys", "Configuration keys"),
    (Section::Session, "quorate_registry_sessions", "Sessions"),
];

#[derive(Debug)]
pub(crate) struct Stats {
    responses: [AtomicU64; CODES.len()],
    pub(crate) durations: Durations,
    pub(crate) wakeups: AtomicU64,
    blocked: AtomicI64,
    blocked_max: i64,
}

/// The families of this node's probes.
#[derive(Debug)]
pub(crate) struct Probes(pub(crate) Arc<ProbeMetrics>);

/// Counts as a blocked query until it is dropped.
pub(crate) struct Blocked<'a>(&'a Stats);

impl Stats {
    pub(crate) fn new(budget_bytes: usize) -> Self {
        Stats {
            responses: Default::default(),
            durations: Durations::new(&BUCKETS),
            wakeups: AtomicU64::new(0),
            blocked: AtomicI64::new(0),
            blocked_max: (budget_bytes / BUDGET_BYTES_PER_BLOCKED).min(BLOCKED_MAX) as i64,
        }
    }

    pub(crate) fn count(&self, status: StatusCode) {
        if let Some(place) = CODES.iter().position(|code| status == *code) {
            self.responses[place].fetch_add(1, Relaxed);
        }
    }

    pub(crate) fn block(&self) -> Result<Blocked<'_>, ConsulError> {
        let (before, blocked) = (self.blocked.fetch_add(1, Relaxed), Blocked(self));
        let why = || format!("this node holds at most {} blocking queries", self.blocked_max);
        (before < self.blocked_max)
            .then_some(blocked)
            .ok_or_else(|| ConsulError::new(StatusCode::TOO_MANY_REQUESTS, why()))
    }
}

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        self.0.blocked.fetch_sub(1, Relaxed);
    }
}

impl ApiMetrics for Service {
    fn traffic(&self) -> Vec<Traffic> {
        vec![Traffic::of("consul", &self.stats.durations)]
    }

    fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let Stats { responses, durations, wakeups, blocked, .. } = &self.stats;
        let (name, help) =
            ("quorate_consul_requests", "Requests that were answered, by their status");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (code, count) in CODES.iter().zip(responses) {
            ConstCounter::new(count.load(Relaxed))
                .encode(family.encode_family(&[("code", *code)])?)?;
        }
        let name = "quorate_consul_request_duration_seconds";
        let help = "How long a request took, without blocking queries";
        let family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        Histogram::of(durations).encode(family)?;

        let help = "Blocking queries that wait for a change";
        gauge(encoder, "quorate_consul_blocking_queries", help, blocked.load(Relaxed))?;
        let help = "How often a change has woken a blocking query";
        counter(encoder, "quorate_consul_wakeups", help, wakeups.load(Relaxed))?;
        let help = "Answers that were encoded; requests with the same query share one";
        counter(
            encoder,
            "quorate_consul_encoded_answers",
            help,
            self.answers.encoded.load(Relaxed),
        )?;

        for (section, name, help) in SECTIONS {
            gauge(encoder, name, help, self.agent.read(|view| view.count(section)) as i64)?;
        }
        let failed = self.agent.read(|view| {
            view.nodes()
                .filter_map(|it| view.agent_check(&it.id))
                .filter(|it| it.is_critical())
                .count()
        });
        gauge(
            encoder,
            "quorate_registry_failed_nodes",
            "Nodes whose agent has lost its lease",
            failed as i64,
        )?;
        let help = "The size of the registry, as its limit counts it";
        gauge(encoder, "quorate_registry_bytes", help, self.agent.read(|view| view.bytes()) as i64)
    }
}

impl ApiMetrics for Probes {
    fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let help = "HTTP and TCP checks that this node probes, or is asked to confirm";
        gauge(encoder, "quorate_probed_checks", help, self.0.checks.load(Relaxed))?;
        let help = "Probes that have begun and whose result is not stored yet";
        gauge(encoder, "quorate_probes_in_flight", help, self.0.in_flight.load(Relaxed))?;

        let help = "Probes by their result; unknown if this node lacked files or memory";
        let mut family =
            encoder.encode_descriptor("quorate_probes", help, None, MetricType::Counter)?;
        for (result, count) in self.0.results() {
            ConstCounter::new(count).encode(family.encode_family(&[("result", result)])?)?;
        }

        let (name, help) =
            ("quorate_probe_delay_seconds", "How long a probe waited after it was due");
        Histogram::of(&self.0.delays).encode(encoder.encode_descriptor(
            name,
            help,
            None,
            MetricType::Histogram,
        )?)
    }
}
