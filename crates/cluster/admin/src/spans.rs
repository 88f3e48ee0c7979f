//! Sends spans to an OpenTelemetry collector (OTLP over gRPC). A span is the method, duration and outcome of one call.
//!
//! As in etcd, a call with a `traceparent` header (W3C Trace Context) has a span if the header's "sampled" flag is set. Of the
//! calls without the header, a configured share has one. Calls never wait for the collector: if it is too slow, spans are
//! dropped.

use std::fmt;
use std::sync::OnceLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_tls::LogThrottle;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tonic::Status;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

/// How many spans may wait to be sent.
const QUEUED_MAX: usize = 2048;
/// The most spans in one request.
const BATCH: usize = 512;
/// How long spans are gathered before they are sent.
const BATCH_DELAY: Duration = Duration::from_secs(5);
/// How long the collector may take to answer.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
const MILLION: u32 = 1_000_000;

/// Where spans are sent, and how many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpanConfig {
    /// The collector, as `HOST:PORT`.
    pub collector: String,
    /// The service's name, the same for all nodes.
    pub service: String,
    /// The id of this instance; may be empty.
    pub instance: String,
    /// How many of a million calls without a trace have a span.
    pub per_million: u32,
}

/// The kind of call that a span measures, in OpenTelemetry's terms for RPC.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    /// The protocol, such as `grpc`.
    pub system: &'static str,
    /// The full name of the service.
    pub service: &'static str,
    /// The name of the method.
    pub method: &'static str,
}

/// Records spans, and sends them.
pub struct Spans {
    config: SpanConfig,
    scope: &'static str,
    queue: OnceLock<Sender<wire::Span>>,
}

impl fmt::Debug for Spans {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spans").field("config", &self.config).finish_non_exhaustive()
    }
}

/// The span of a call that has not ended.
#[derive(Debug)]
pub struct OpenSpan {
    span: wire::Span,
    queue: Sender<wire::Span>,
}

impl Spans {
    /// An exporter for one client API. `scope` names the instrumentation scope: the API's crate.
    pub fn new(config: SpanConfig, scope: &'static str) -> Self {
        Spans { config, scope, queue: OnceLock::new() }
    }

    /// Begins the span of a call; none if the call is not sampled.
    pub fn begin(&self, operation: Operation, traceparent: Option<&str>) -> Option<OpenSpan> {
        let parent = traceparent.and_then(Trace::read);
        let is_sampled = match &parent {
            Some(trace) => trace.is_sampled,
            None => random::<4>()
                .is_some_and(|drawn| u32::from_ne_bytes(drawn) % MILLION < self.config.per_million),
        };
        let span_id = random::<8>().filter(|_| is_sampled)?;
        let (trace_id, parent_span_id) = match parent {
            Some(Trace { trace, span, .. }) => (trace, span),
            None => (random::<16>()?.to_vec(), Vec::new()),
        };
        let attribute = |key: &str, value: &str| wire::KeyValue::of(key, value);
        let span = wire::Span {
            trace_id,
            span_id: span_id.to_vec(),
            parent_span_id,
            name: format!("{}/{}", operation.service, operation.method),
            kind: wire::SERVER,
            start_time_unix_nano: now(),
            attributes: vec![
                attribute("rpc.system", operation.system),
                attribute("rpc.service", operation.service),
                attribute("rpc.method", operation.method),
            ],
            ..Default::default()
        };
        let queue = self.queue.get_or_init(|| {
            let (queue, spans) = channel(QUEUED_MAX);
            tokio::spawn(send_all(self.config.clone(), self.scope, spans));
            queue
        });
        Some(OpenSpan { span, queue: queue.clone() })
    }
}

impl OpenSpan {
    /// Adds a numeric attribute, such as the status code of a protocol.
    pub fn add_attribute(&mut self, key: &str, value: i64) {
        let value = Some(wire::AnyValue { int: Some(value), ..Default::default() });
        self.span.attributes.push(wire::KeyValue { key: key.to_owned(), value });
    }

    /// Ends the span and queues it for export. `error` describes the failure, if the call failed.
    pub fn end(mut self, error: Option<&str>) {
        self.span.end_time_unix_nano = now();
        self.span.status =
            error.map(|error| wire::Status { message: error.to_owned(), code: wire::ERROR });
        // The span is lost if the queue is full, or the node stops.
        let _ = self.queue.try_send(self.span);
    }
}

/// The content of a `traceparent` header.
#[derive(Debug, PartialEq, Eq)]
struct Trace {
    trace: Vec<u8>,
    span: Vec<u8>,
    is_sampled: bool,
}

impl Trace {
    /// Reads `00-TRACE-SPAN-FLAGS`, in hexadecimal. Later versions may have more fields at the end.
    fn read(text: &str) -> Option<Self> {
        let mut parts = text.trim().split('-').map(bytes_of);
        let (version, trace, span, flags) =
            (parts.next()??, parts.next()??, parts.next()??, parts.next()??);
        let is_whole = (version.len(), trace.len(), span.len(), flags.len()) == (1, 16, 8, 1);
        let is_some = |id: &[u8]| id.iter().any(|byte| *byte != 0);
        let is_valid = is_whole && version[0] != 0xff && is_some(&trace) && is_some(&span);
        is_valid.then(|| Trace { trace, span, is_sampled: flags[0] & 1 == 1 })
    }
}

fn bytes_of(hex: &str) -> Option<Vec<u8>> {
    let digits = hex.as_bytes().chunks(2);
    digits.map(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok()).collect()
}

fn random<const BYTES: usize>() -> Option<[u8; BYTES]> {
    let mut drawn = [0; BYTES];
    getrandom::fill(&mut drawn).ok().map(|()| drawn)
}

fn now() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_nanos()).unwrap_or(u64::MAX)
}

/// Sends spans in batches, until the queue is closed and empty.
async fn send_all(config: SpanConfig, scope: &'static str, mut spans: Receiver<wire::Span>) {
    let collector = match Endpoint::from_shared(format!("http://{}", config.collector)) {
        Ok(endpoint) => {
            endpoint.timeout(EXPORT_TIMEOUT).connect_timeout(EXPORT_TIMEOUT).connect_lazy()
        }
        Err(error) => {
            tracing::error!(collector = config.collector, %error, "no spans are sent: the collector's address is invalid");
            return;
        }
    };
    let log_throttle = LogThrottle::default();
    let mut is_open = true;
    while is_open {
        let mut batch = Vec::new();
        let gathered = async {
            while batch.len() < BATCH {
                match spans.recv().await {
                    Some(span) => batch.push(span),
                    None => return false,
                }
            }
            true
        };
        is_open = tokio::time::timeout(BATCH_DELAY, gathered).await.unwrap_or(true);
        if !batch.is_empty()
            && let Err(refused) = export(collector.clone(), &config, scope, batch).await
            && log_throttle.is_news("collector")
        {
            let why = refused.message();
            tracing::warn!(collector = config.collector, why, "the trace collector refuses spans");
        }
    }
}

async fn export(
    collector: Channel,
    config: &SpanConfig,
    scope: &str,
    spans: Vec<wire::Span>,
) -> Result<(), Status> {
    let instance = Some(&config.instance).filter(|instance| !instance.is_empty());
    let instance = instance.map(|instance| wire::KeyValue::of("service.instance.id", instance));
    let service = wire::KeyValue::of("service.name", &config.service);
    let resource = wire::Resource { attributes: [service].into_iter().chain(instance).collect() };
    let scope = wire::Scope { name: scope.to_owned() };
    let request = wire::ExportRequest {
        resource_spans: vec![wire::ResourceSpans {
            resource: Some(resource),
            scope_spans: vec![wire::ScopeSpans { scope: Some(scope), spans }],
        }],
    };
    let mut client = tonic::client::Grpc::new(collector);
    client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let codec = ProstCodec::<wire::ExportRequest, wire::ExportResponse>::default();
    let path = http::uri::PathAndQuery::from_static(EXPORT);
    client.unary(tonic::Request::new(request), path, codec).await.map(|_| ())
}

/// The fields of OTLP's messages that are sent.
mod wire {
    /// The kind of a span on the server's side.
    pub(super) const SERVER: i32 = 2;
    /// The status of a call that failed.
    pub(super) const ERROR: i32 = 2;

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct ExportRequest {
        #[prost(message, repeated, tag = "1")]
        pub(super) resource_spans: Vec<ResourceSpans>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct ExportResponse {}

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct ResourceSpans {
        #[prost(message, optional, tag = "1")]
        pub(super) resource: Option<Resource>,
        #[prost(message, repeated, tag = "2")]
        pub(super) scope_spans: Vec<ScopeSpans>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Resource {
        #[prost(message, repeated, tag = "1")]
        pub(super) attributes: Vec<KeyValue>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct ScopeSpans {
        #[prost(message, optional, tag = "1")]
        pub(super) scope: Option<Scope>,
        #[prost(message, repeated, tag = "2")]
        pub(super) spans: Vec<Span>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Scope {
        #[prost(string, tag = "1")]
        pub(super) name: String,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Span {
        #[prost(bytes = "vec", tag = "1")]
        pub(super) trace_id: Vec<u8>,
        #[prost(bytes = "vec", tag = "2")]
        pub(super) span_id: Vec<u8>,
        #[prost(bytes = "vec", tag = "4")]
        pub(super) parent_span_id: Vec<u8>,
        #[prost(string, tag = "5")]
        pub(super) name: String,
        #[prost(int32, tag = "6")]
        pub(super) kind: i32,
        #[prost(fixed64, tag = "7")]
        pub(super) start_time_unix_nano: u64,
        #[prost(fixed64, tag = "8")]
        pub(super) end_time_unix_nano: u64,
        #[prost(message, repeated, tag = "9")]
        pub(super) attributes: Vec<KeyValue>,
        #[prost(message, optional, tag = "15")]
        pub(super) status: Option<Status>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Status {
        #[prost(string, tag = "2")]
        pub(super) message: String,
        #[prost(int32, tag = "3")]
        pub(super) code: i32,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct KeyValue {
        #[prost(string, tag = "1")]
        pub(super) key: String,
        #[prost(message, optional, tag = "2")]
        pub(super) value: Option<AnyValue>,
    }

    /// Exactly one of these fields is set.
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct AnyValue {
        #[prost(string, optional, tag = "1")]
        pub(super) text: Option<String>,
        #[prost(int64, optional, tag = "3")]
        pub(super) int: Option<i64>,
    }

    impl KeyValue {
        pub(super) fn of(key: &str, value: &str) -> Self {
            let value = AnyValue { text: Some(value.to_owned()), int: None };
            KeyValue { key: key.to_owned(), value: Some(value) }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::poll_fn;
    use std::pin::pin;

    use bytes::Buf;
    use http::{Request, Response};
    use hyper::body::{Body, Incoming};
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use prost::Message;
    use tokio::net::TcpListener;

    use super::*;

    /// The length of the prefix of a gRPC message.
    const PREFIX_BYTES: usize = 5;
    const GET: Operation = Operation { system: "test", service: "Map", method: "Get" };

    /// A collector for one connection. It passes on the spans that it gets.
    async fn collect(listener: TcpListener, exported: Sender<(String, wire::ExportRequest)>) {
        let (stream, _) = listener.accept().await.expect("it is called");
        let service = service_fn(|request: Request<Incoming>| {
            let exported = exported.clone();
            async move {
                let path = request.uri().path().to_owned();
                let mut body = pin!(request.into_body());
                let mut message = bytes::BytesMut::new();
                while let Some(frame) = poll_fn(|context| body.as_mut().poll_frame(context)).await {
                    message.extend(frame.expect("it is whole").into_data().ok());
                }
                message.advance(PREFIX_BYTES);
                let request = wire::ExportRequest::decode(message).expect("it is a request");
                exported.send((path, request)).await.expect("the test waits");
                Ok::<_, Infallible>(Response::new(String::new()))
            }
        });
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        // This fails when the client leaves.
        let _ = server.serve_connection(TokioIo::new(stream), service).await;
    }

    #[tokio::test]
    async fn a_collector_receives_the_spans_of_sampled_calls() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
        let collector = listener.local_addr().expect("it is bound").to_string();
        let (exported, mut received) = channel(1);
        tokio::spawn(collect(listener, exported));
        let (service, instance) = ("etcd".to_owned(), "n1".to_owned());
        let spans = Spans::new(SpanConfig { collector, service, instance, per_million: 0 }, "api");
        assert!(spans.begin(GET, None).is_none(), "no span was requested");
        let unsampled = SAMPLED.replace("-01", "-00");
        assert!(spans.begin(GET, Some(&unsampled)).is_none());
        spans.begin(GET, Some(SAMPLED)).expect("it is sampled").end(Some("not found"));
        // Gathered spans are also sent at the end.
        drop(spans);
        let (path, request) = received.recv().await.expect("it is exported");
        assert_eq!(path, EXPORT);
        let resource = &request.resource_spans[0];
        let named = &resource.resource.as_ref().expect("it is named").attributes;
        assert_eq!(named[1], wire::KeyValue::of("service.instance.id", "n1"));
        let [span] = &resource.scope_spans[0].spans[..] else { panic!("{request:?}") };
        assert_eq!(span.name, "Map/Get");
        assert_eq!(resource.scope_spans[0].scope, Some(wire::Scope { name: "api".into() }));
        assert_eq!((span.trace_id[0], span.parent_span_id[7]), (0x4b, 0xb7));
        assert_eq!(span.status.as_ref().map(|status| status.code), Some(wire::ERROR));
        assert!(span.start_time_unix_nano <= span.end_time_unix_nano);
    }

    const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn a_trace_is_read_as_the_standard_writes_it_and_nothing_else_is_one() {
        let trace = Trace::read(SAMPLED).expect("it is the standard's example");
        assert_eq!((trace.trace[0], trace.span[7], trace.is_sampled), (0x4b, 0xb7, true));
        assert!(!Trace::read(&SAMPLED.replace("-01", "-00")).expect("it is one").is_sampled);
        assert!(Trace::read(&format!("{}-more", SAMPLED.replacen("00", "01", 1))).is_some());
        let none = SAMPLED.replace("00f067aa0ba902b7", "0000000000000000");
        for text in
            ["", "00", "nonsense-x-y-z", &SAMPLED[..50], &SAMPLED.replacen("00", "ff", 1), &none]
        {
            assert_eq!(Trace::read(text), None, "{text}");
        }
    }
}
