//! Traces requests across nodes, and sends the spans to an OpenTelemetry collector (OTLP over gRPC).
//!
//! | file | what it does |
//! |---|---|
//! | [`quorate_frontend::spans`] | samples requests, and queues all spans |
//! | this one, `spans/otlp.rs` | export the queue, on a thread of their own |
//! | `spans/tracer.rs` | observes an event loop |
//! | `spans/requests.rs` | follows a request to its shards |
//! | `spans/entries.rs` | follows its entries to each replica's disk and state |

mod entries;
mod flags;
mod otlp;
mod requests;
mod tracer;

use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime};

use quorate_core::NodeId;
use quorate_frontend::spans::{Span, Spans};
use quorate_tls::LogThrottle;
use tokio::sync::mpsc::Receiver;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

pub use flags::TraceFlags;
pub use tracer::observer;

/// The most spans in one request.
const BATCH: usize = 1024;
/// How long spans are gathered before they are sent.
const BATCH_DELAY: Duration = Duration::from_millis(500);
/// How long the collector may take to answer.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping node waits for the collector.
const FLUSH_WITHIN: Duration = Duration::from_secs(2);
const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// The instrumentation scope of all spans.
const SCOPE: &str = "quorate";

/// Where spans are sent, and how many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpanConfig {
    /// The collector, as `HOST:PORT`.
    pub collector: String,
    /// The service's name, the same for all nodes.
    pub service: String,
    /// The id of this instance; empty for the node's name.
    pub instance: String,
    /// How many of a million requests without a trace are sampled.
    pub per_million: u32,
}

/// Sends the spans of a node. Dropping it sends those that are left, and blocks for that, but not for long.
#[derive(Debug)]
pub struct Exporter {
    spans: Arc<Spans>,
    stop: watch::Sender<bool>,
    thread: Option<JoinHandle<()>>,
}

/// The exporter's thread.
struct Export {
    address: String,
    resource: otlp::Resource,
    spans: Arc<Spans>,
    log_throttle: LogThrottle,
}

impl Exporter {
    /// Starts to export the spans of the node with this name and id.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(config: &SpanConfig, name: &str, me: NodeId) -> io::Result<Self> {
        let (spans, ended) = Spans::new(config.per_million);
        let instance = if config.instance.is_empty() { name } else { &config.instance };
        let attributes = vec![
            otlp::KeyValue::of("service.name", &config.service),
            otlp::KeyValue::of("service.instance.id", instance),
            otlp::KeyValue::of("quorate.node", &format!("{:x}", me.0)),
        ];
        let export = Export {
            address: config.collector.clone(),
            resource: otlp::Resource { attributes },
            spans: spans.clone(),
            log_throttle: LogThrottle::default(),
        };
        let (stop, stopped) = watch::channel(false);
        let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                runtime.block_on(export.run(ended, stopped));
                // A lookup of the collector's name may hang.
                runtime.shutdown_background();
            }
            Err(error) => tracing::error!(%error, "no spans are sent: their thread cannot run"),
        };
        let thread = thread::Builder::new().name("spans".into()).spawn(run)?;
        Ok(Exporter { spans, stop, thread: Some(thread) })
    }

    /// Records the spans that it sends.
    pub fn spans(&self) -> &Arc<Spans> {
        &self.spans
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        // A panic of the thread was printed when it happened.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Export {
    async fn run(self, mut ended: Receiver<Span>, mut stopped: watch::Receiver<bool>) {
        // A scheme would be taken for the host's name.
        if self.address.contains("://") {
            let collector = self.address;
            tracing::error!(
                collector,
                "no spans are sent: write the collector as HOST:PORT; TLS is not spoken"
            );
            return;
        }
        let collector = match Endpoint::from_shared(format!("http://{}", self.address)) {
            Ok(endpoint) => endpoint.connect_timeout(EXPORT_TIMEOUT).connect_lazy(),
            Err(error) => {
                let collector = self.address;
                tracing::error!(collector, %error, "no spans are sent: the collector's address is invalid");
                return;
            }
        };
        let mut flushing = stopped.clone();
        let send_all = async {
            loop {
                let mut batch = Vec::new();
                tokio::select! {
                    () = gather(&mut ended, &mut batch) => {}
                    _ = flushing.wait_for(|is_stopped| *is_stopped) => {}
                }
                batch
                    .extend(std::iter::from_fn(|| ended.try_recv().ok()).take(BATCH - batch.len()));
                if batch.is_empty() {
                    return;
                }
                self.send(collector.clone(), batch).await;
            }
        };
        let overdue = async {
            let _ = stopped.changed().await;
            sleep(FLUSH_WITHIN).await;
        };
        tokio::select! {
            () = send_all => {}
            () = overdue => tracing::warn!(collector = self.address, "the last spans are lost: the trace collector is too slow"),
        }
    }

    /// Sends a batch once, and counts what became of it.
    async fn send(&self, collector: Channel, batch: Vec<Span>) {
        let (count, now) = (batch.len() as u64, (Instant::now(), SystemTime::now()));
        let spans = batch.into_iter().map(|span| otlp::Span::of(span, now)).collect();
        let scope = Some(otlp::Scope { name: SCOPE.to_owned() });
        let (resource, scope_spans) =
            (Some(self.resource.clone()), vec![otlp::ScopeSpans { scope, spans }]);
        let resource_spans = vec![otlp::ResourceSpans { resource, scope_spans }];
        let answer =
            timeout(EXPORT_TIMEOUT, call(collector, otlp::ExportRequest { resource_spans }));
        let late = |_| Err(Status::deadline_exceeded("no answer in time"));
        let lost = match answer.await.unwrap_or_else(late) {
            Ok(answer) => {
                answer.partial_success.map_or(0, |it| it.rejected_spans.max(0) as u64).min(count)
            }
            Err(status) => {
                if self.log_throttle.is_news("collector") {
                    let causes = std::iter::successors(status.source(), |&cause| cause.source());
                    let why = causes.last().map_or(status.message().into(), ToString::to_string);
                    tracing::warn!(
                        collector = self.address,
                        why,
                        "the trace collector refuses spans; it must take OTLP over gRPC without TLS, usually at port 4317"
                    );
                }
                count
            }
        };
        self.spans.counts.exported.fetch_add(count - lost, Relaxed);
        self.spans.counts.export_failed.fetch_add(lost, Relaxed);
    }
}

/// Waits for a span, and then until the batch is full or its time is over.
async fn gather(ended: &mut Receiver<Span>, batch: &mut Vec<Span>) {
    ended.recv_many(batch, BATCH).await;
    let until = Instant::now() + BATCH_DELAY;
    // It polls, so that recording a span never has to wake this thread.
    while batch.len() + ended.len() < BATCH && Instant::now() < until {
        sleep(BATCH_DELAY / 50).await;
    }
}

async fn call(
    collector: Channel,
    request: otlp::ExportRequest,
) -> Result<otlp::ExportResponse, Status> {
    let mut client = tonic::client::Grpc::new(collector);
    client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let codec = ProstCodec::<otlp::ExportRequest, otlp::ExportResponse>::default();
    let path = http::uri::PathAndQuery::from_static(EXPORT);
    client.unary(tonic::Request::new(request), path, codec).await.map(tonic::Response::into_inner)
}
