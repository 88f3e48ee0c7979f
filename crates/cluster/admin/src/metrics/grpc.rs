//! The standard metrics of a gRPC server, for any table of methods.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use quorate_core::SortedMap;
use quorate_frontend::request_stats::BUCKETS;
use quorate_frontend::spans::{Attribute, OpenSpan};
use quorate_runtime::metrics::Durations;
use tonic::Code;

use super::encode::{Histogram, counter};
use super::{ApiMetrics, Traffic};

/// gRPC's codes by number, as its metrics spell them.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The first bound that `/metrics` shows, in seconds. From it on, the buckets are the defaults of Prometheus' clients.
const FIRST_BOUND: f64 = 0.005;

/// etcd's bounds for `etcd_server_request_duration_seconds`.
const REQUEST_BUCKETS: [f64; 14] = [
    0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.024, 2.048, 4.096,
    8.192,
];

/// The labels of one method.
#[derive(Clone, Copy, Debug)]
pub struct MethodLabels {
    /// The full name of the service.
    pub service: &'static str,
    /// The name of the method.
    pub name: &'static str,
    /// The label `grpc_type`, such as `unary`.
    pub shape: &'static str,
    /// The console's series that counts its calls, if one does.
    pub series: Option<&'static str>,
    /// The label `type` in `etcd_server_request_duration_seconds`, if that counts its calls.
    pub request_type: Option<&'static str>,
}

/// The counters of a gRPC server. A `method` is an index into the table given to [`GrpcMetrics::new`].
#[derive(Debug, Default)]
pub struct GrpcMetrics {
    methods: Vec<MethodCalls>,
    unknown_calls: AtomicU64,
    /// Bytes of messages, without their framing.
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
}

/// The calls of one method.
#[derive(Debug)]
struct MethodCalls {
    labels: [(&'static str, &'static str); 3],
    series: Option<&'static str>,
    started: AtomicU64,
    received: AtomicU64,
    sent: AtomicU64,
    /// The calls that have ended, by code.
    handled: [AtomicU64; CODES.len()],
    /// The time until the last message of a call was sent.
    durations: Durations,
    /// The type of its requests, and the durations of those that failed and of those that succeeded.
    requests: Option<(&'static str, [Durations; 2])>,
}

/// A call in flight. If this is dropped before [`OpenCall::end`], the client has cancelled the call.
#[derive(Debug)]
pub struct OpenCall {
    metrics: Arc<GrpcMetrics>,
    method: usize,
    began: Instant,
    /// None if the call is not sampled.
    span: Option<OpenSpan>,
    code: Code,
}

impl GrpcMetrics {
    /// Counters for these methods, all at zero.
    pub fn new(methods: impl Iterator<Item = MethodLabels>) -> Self {
        let methods = methods.map(|MethodLabels { service, name, shape, series, request_type }| {
            MethodCalls {
                series,
                labels: [("grpc_method", name), ("grpc_service", service), ("grpc_type", shape)],
                started: AtomicU64::default(),
                received: AtomicU64::default(),
                sent: AtomicU64::default(),
                handled: Default::default(),
                durations: Durations::new(&BUCKETS),
                requests: request_type
                    .map(|it| (it, [(); 2].map(|()| Durations::new(&REQUEST_BUCKETS)))),
            }
        });
        GrpcMetrics { methods: methods.collect(), ..GrpcMetrics::default() }
    }

    /// Counts a call that has begun. The span ends with the call.
    pub fn open_call(self: &Arc<Self>, method: usize, span: Option<OpenSpan>) -> OpenCall {
        self.methods[method].started.fetch_add(1, Relaxed);
        let (metrics, began) = (self.clone(), Instant::now());
        OpenCall { metrics, method, began, span, code: Code::Cancelled }
    }

    /// Counts a message from a client.
    pub fn count_received(&self, method: usize, bytes: usize) {
        self.methods[method].received.fetch_add(1, Relaxed);
        self.received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Counts a call to a method that is not in the table.
    pub fn count_unknown_call(&self) {
        self.unknown_calls.fetch_add(1, Relaxed);
    }

    fn encode_requests(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let (name, help) =
            ("etcd_server_request_duration_seconds", "How long requests took, by type");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (kind, by_success) in self.methods.iter().filter_map(|calls| calls.requests.as_ref()) {
            for (success, durations) in ["false", "true"].into_iter().zip(by_success) {
                let histogram = Histogram::of(durations);
                if histogram.count() > 0 {
                    histogram
                        .encode(family.encode_family(&[("success", success), ("type", *kind)])?)?;
                }
            }
        }
        Ok(())
    }

    fn encode_totals(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let totals = [
            (
                "etcd_network_client_grpc_received_bytes",
                "Bytes of clients' messages",
                self.received_bytes.load(Relaxed),
            ),
            (
                "etcd_network_client_grpc_sent_bytes",
                "Bytes of messages to clients",
                self.sent_bytes.load(Relaxed),
            ),
            (
                "quorate_grpc_unknown_calls",
                "Calls to methods that this server does not have",
                self.unknown_calls.load(Relaxed),
            ),
        ];
        totals.into_iter().try_for_each(|(name, help, value)| counter(encoder, name, help, value))
    }
}

impl ApiMetrics for GrpcMetrics {
    fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        self.encode_totals(encoder)?;
        self.encode_requests(encoder)?;
        let started: fn(&MethodCalls) -> &AtomicU64 = |calls| &calls.started;
        let families = [
            ("grpc_server_started", "Calls that have begun", started),
            ("grpc_server_msg_received", "Messages of clients", |calls| &calls.received),
            ("grpc_server_msg_sent", "Messages to clients", |calls| &calls.sent),
        ];
        for (name, help, count) in families {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for calls in &self.methods {
                let metric = ConstCounter::new(count(calls).load(Relaxed));
                metric.encode(family.encode_family(&calls.labels)?)?;
            }
        }
        let (name, help) = ("grpc_server_handled", "Calls that have been answered");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for calls in &self.methods {
            let [name, service, shape] = calls.labels;
            let by_code = calls.handled.iter().map(|count| count.load(Relaxed)).zip(CODES);
            for (count, code) in by_code.filter(|(count, _)| *count > 0) {
                let labels = [("grpc_code", code), name, service, shape];
                ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
            }
        }
        let help = "How long calls took, to their last message";
        let name = "grpc_server_handling_seconds";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for calls in &self.methods {
            let histogram = Histogram::of(&calls.durations).merged_below(FIRST_BOUND);
            if histogram.count() > 0 {
                histogram.encode(family.encode_family(&calls.labels)?)?;
            }
        }
        Ok(())
    }

    fn traffic(&self) -> Vec<Traffic> {
        let mut all = SortedMap::new();
        for calls in &self.methods {
            let Some(name) = calls.series else { continue };
            let sum = all.entry(name).or_insert_with(|| Traffic::none(name));
            sum.add(&Traffic::of(name, &calls.durations));
        }
        all.into_values().collect()
    }
}

impl OpenCall {
    /// Counts a message to the client.
    pub fn count_sent(&self, bytes: usize) {
        self.metrics.methods[self.method].sent.fetch_add(1, Relaxed);
        self.count_sent_piece(bytes);
    }

    /// Counts further bytes of a message that is already counted.
    pub fn count_sent_piece(&self, bytes: usize) {
        self.metrics.sent_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Ends the call with a status code.
    pub fn end(mut self, code: Code) {
        self.code = code;
        drop(self);
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        let (calls, code) = (&self.metrics.methods[self.method], self.code);
        calls.handled[code as usize].fetch_add(1, Relaxed);
        let took = self.began.elapsed();
        calls.durations.add(took);
        if let Some((_, by_success)) = &calls.requests {
            by_success[usize::from(code == Code::Ok)].add(took);
        }
        if let Some(span) = self.span.take() {
            let span = span.with("rpc.grpc.status_code", Attribute::Number(code as u64));
            span.end((code != Code::Ok).then(|| code.description()));
        }
    }
}
