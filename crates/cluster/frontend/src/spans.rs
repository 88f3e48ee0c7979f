//! Samples requests, and records their spans. `quorate-admin` adds the spans of the event loops, and exports them all.
//!
//! As in etcd, a request with a `traceparent` header (W3C Trace Context) is sampled if the header says so. Of the other requests,
//! a configured share is. Recording never waits: a span that finds the queue full is dropped and counted.
//!
//! Every text of a span is a `&'static str`, so a span cannot hold a key, a value or anything else that a client has sent.

use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_core::{NodeId, lock};
pub use quorate_runtime::trace::{SpanContext, current, within};
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// The header that names the trace of a request.
pub const TRACEPARENT: &str = "traceparent";

/// How many spans may wait for their export.
const QUEUED_MAX: usize = 8192;
/// How many requests are sampled in a second because their clients demand it.
const DEMANDS_PER_SECOND: u32 = 1000;
/// A sampled request that takes so long is logged. It is etcd's default.
const SLOW: Duration = Duration::from_millis(300);
const SLOW_LINES_PER_SECOND: u32 = 10;
const MILLION: u64 = 1_000_000;

/// The kind of request that a span measures, in OpenTelemetry's terms for RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The protocol, such as `grpc`.
    pub system: &'static str,
    /// The full name of the service.
    pub service: &'static str,
    /// The name of the method.
    pub method: &'static str,
}

/// What a span measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// A client's request.
    Request(Operation),
    /// The wait for another node.
    Call(&'static str),
    /// The work for another node.
    Answer(&'static str),
    /// A step within this node.
    Step(&'static str),
}

/// The value of an attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attribute {
    /// A count, an index or a code.
    Number(u64),
    /// A member.
    Node(NodeId),
}

/// A span that has ended.
#[derive(Clone, Debug)]
pub struct Span {
    /// Its trace and its id.
    pub context: SpanContext,
    /// Its parent; none for the root of a trace.
    pub parent: Option<NonZeroU64>,
    /// What it measures.
    pub subject: Subject,
    /// When it began and ended.
    pub times: Range<Instant>,
    /// Its attributes.
    pub attributes: Vec<(&'static str, Attribute)>,
    /// What has failed, if anything has.
    pub error: Option<&'static str>,
}

/// What became of a node's spans.
#[derive(Debug, Default)]
pub struct SpanCounts {
    /// The collector has taken them.
    pub exported: AtomicU64,
    /// They have found the queue full.
    pub queue_full: AtomicU64,
    /// The collector has refused them, or has not answered.
    pub export_failed: AtomicU64,
    /// Their clients have demanded them beyond the limit.
    pub rate_limited: AtomicU64,
}

/// Records the spans of one node.
#[derive(Debug)]
pub struct Spans {
    /// What became of them.
    pub counts: SpanCounts,
    per_million: u64,
    queue: Sender<Span>,
    demands: RateLimit,
    slow_lines: RateLimit,
}

/// A span that has not ended. If it is dropped, it ends as cancelled.
#[derive(Debug)]
pub struct OpenSpan(Box<Open>);

#[derive(Debug)]
struct Open {
    span: Span,
    has_ended: bool,
    may_wait: bool,
    spans: Arc<Spans>,
}

/// Admits so many events in each second.
#[derive(Debug)]
struct RateLimit {
    per_second: u32,
    /// When the present second began, and how many were admitted in it.
    window: Mutex<(Instant, u32)>,
}

impl Spans {
    /// Samples so many of a million requests that have no trace. The spans arrive in the receiver.
    pub fn new(per_million: u32) -> (Arc<Self>, Receiver<Span>) {
        let (queue, ended) = channel(QUEUED_MAX);
        let spans = Spans {
            counts: SpanCounts::default(),
            per_million: per_million.into(),
            queue,
            demands: RateLimit::new(DEMANDS_PER_SECOND),
            slow_lines: RateLimit::new(SLOW_LINES_PER_SECOND),
        };
        (Arc::new(spans), ended)
    }

    /// Begins the span of a request, if it is sampled. The request must then run [`within`] the span's context.
    pub fn sample(
        self: &Arc<Self>,
        traceparent: Option<&[u8]>,
        operation: impl FnOnce() -> Operation,
    ) -> Option<OpenSpan> {
        let (trace, parent) = match traceparent.and_then(read_traceparent) {
            Some((_, false)) => return None,
            Some((parent, true)) if self.demands.admits(Instant::now()) || self.draws() => {
                (parent.trace, Some(parent.span))
            }
            Some(_) => {
                self.counts.rate_limited.fetch_add(1, Relaxed);
                return None;
            }
            None if self.draws() => {
                let trace = u128::from(random().get()) << 64 | u128::from(random().get());
                (trace.to_be_bytes(), None)
            }
            None => return None,
        };
        Some(self.open(trace, parent, Subject::Request(operation())))
    }

    /// Begins a span below another.
    pub fn child(self: &Arc<Self>, parent: SpanContext, subject: Subject) -> OpenSpan {
        self.open(parent.trace, Some(parent.span), subject)
    }

    fn draws(&self) -> bool {
        self.per_million > 0 && random().get() % MILLION < self.per_million
    }

    fn open(
        self: &Arc<Self>,
        trace: [u8; 16],
        parent: Option<NonZeroU64>,
        subject: Subject,
    ) -> OpenSpan {
        let (context, now) = (SpanContext { trace, span: random() }, Instant::now());
        let (attributes, error) = (Vec::new(), Some("cancelled"));
        let span = Span { context, parent, subject, times: now..now, attributes, error };
        OpenSpan(Box::new(Open { span, has_ended: false, may_wait: false, spans: self.clone() }))
    }

    fn log_if_slow(&self, Span { context, subject, times, .. }: &Span) {
        let took = times.end - times.start;
        if let Subject::Request(Operation { service, method, .. }) = subject
            && took >= SLOW
            && self.slow_lines.admits(times.end)
        {
            tracing::warn!(
                request = format_args!("{service}/{method}"),
                took_ms = took.as_millis() as u64,
                trace_id = format_args!("{:032x}", u128::from_be_bytes(context.trace)),
                "a request was slow"
            );
        }
    }
}

impl OpenSpan {
    /// Its trace and its id.
    pub fn context(&self) -> SpanContext {
        self.0.span.context
    }

    /// Adds an attribute.
    pub fn with(mut self, key: &'static str, value: Attribute) -> Self {
        self.0.span.attributes.push((key, value));
        self
    }

    /// Says whether the request may wait for other clients, so that it is never logged as slow.
    pub fn may_wait(mut self, may_wait: bool) -> Self {
        self.0.may_wait = may_wait;
        self
    }

    /// Ends the span. `error` names the failure, if there was one.
    pub fn end(mut self, error: Option<&'static str>) {
        self.0.span.error = error;
    }

    /// Ends a span whose times were taken before.
    pub fn took(mut self, times: Range<Instant>) {
        (self.0.span.times, self.0.has_ended) = (times, true);
        self.end(None);
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        if !self.has_ended {
            self.span.times.end = Instant::now();
        }
        if !self.may_wait {
            self.spans.log_if_slow(&self.span);
        }
        let attributes = std::mem::take(&mut self.span.attributes);
        if self.spans.queue.try_send(Span { attributes, ..self.span.clone() }).is_err() {
            self.spans.counts.queue_full.fetch_add(1, Relaxed);
        }
    }
}

impl RateLimit {
    fn new(per_second: u32) -> Self {
        RateLimit { per_second, window: Mutex::new((Instant::now(), 0)) }
    }

    fn admits(&self, now: Instant) -> bool {
        let mut window = lock(&self.window);
        if now - window.0 >= Duration::from_secs(1) {
            *window = (now, 0);
        }
        let is_admitted = window.1 < self.per_second;
        window.1 += u32::from(is_admitted);
        is_admitted
    }
}

/// Reads `00-TRACE-SPAN-FLAGS`, in hexadecimal: the parent, and whether it is sampled. Later versions may have more fields.
fn read_traceparent(header: &[u8]) -> Option<(SpanContext, bool)> {
    let mut parts = str::from_utf8(header).ok()?.trim().split('-');
    let mut next = |digits| {
        let is_hex = |part: &&str| part.bytes().all(|byte| byte.is_ascii_hexdigit());
        let part = parts.next().filter(|part| part.len() == digits).filter(is_hex)?;
        u128::from_str_radix(part, 16).ok()
    };
    let (version, trace, span, flags) = (next(2)?, next(32)?, next(16)?, next(2)?);
    let parent = SpanContext { trace: trace.to_be_bytes(), span: NonZeroU64::new(span as u64)? };
    (version != 0xff && trace != 0).then_some((parent, flags & 1 == 1))
}

/// The standard library gives each hasher other keys, without a system call.
fn random() -> NonZeroU64 {
    NonZeroU64::new(RandomState::new().hash_one(0)).unwrap_or(NonZeroU64::MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn get() -> Operation {
        Operation { system: "test", service: "Map", method: "Get" }
    }

    #[test]
    fn a_trace_is_read_as_the_standard_writes_it_and_nothing_else_is_one() {
        let read = |text: &str| read_traceparent(text.as_bytes());
        let (parent, is_sampled) = read(SAMPLED).expect("it is the standard's example");
        assert_eq!((parent.trace[0], parent.span.get() as u8, is_sampled), (0x4b, 0xb7, true));
        assert_eq!(read(&SAMPLED.replace("-01", "-00")), Some((parent, false)));
        assert!(read(&format!("{}-more", SAMPLED.replacen("00", "01", 1))).is_some());
        let none = SAMPLED.replace("00f067aa0ba902b7", "0000000000000000");
        let (last_version, signed) =
            (SAMPLED.replacen("00", "ff", 1), SAMPLED.replace("-01", "-+1"));
        for text in ["", "00", "nonsense-x-y-z", &SAMPLED[..50], &last_version, &none, &signed] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn the_header_decides_before_the_rate() {
        let unsampled = SAMPLED.replace("-01", "-00");
        for (per_million, header, is_sampled) in [
            (0, None, false),
            (0, Some(SAMPLED), true),
            (1_000_000, None, true),
            (1_000_000, Some("nonsense"), true),
            (1_000_000, Some(unsampled.as_str()), false),
        ] {
            let span = Spans::new(per_million).0.sample(header.map(str::as_bytes), get);
            assert_eq!(span.is_some(), is_sampled, "{per_million} {header:?}");
        }
    }

    #[test]
    fn demands_beyond_the_limit_are_counted_until_the_next_second() {
        let (spans, _ended) = Spans::new(0);
        // The window begins in the future, so it lasts however slow this test is.
        let begins = Instant::now() + Duration::from_secs(3600);
        spans.demands.window.lock().unwrap().0 = begins;
        let demand = |_| spans.sample(Some(SAMPLED.as_bytes()), get);
        assert_eq!(
            (0..DEMANDS_PER_SECOND + 7).filter_map(demand).count() as u32,
            DEMANDS_PER_SECOND
        );
        assert_eq!(spans.counts.rate_limited.load(Relaxed), 7);
        assert!(spans.demands.admits(begins + Duration::from_secs(1)));
    }

    #[test]
    fn spans_that_are_not_taken_are_dropped_and_counted() {
        let (spans, ended) = Spans::new(1_000_000);
        (0..QUEUED_MAX + 7).for_each(|_| drop(spans.sample(None, get)));
        assert_eq!((ended.len(), spans.counts.queue_full.load(Relaxed)), (QUEUED_MAX, 7));
    }
}
