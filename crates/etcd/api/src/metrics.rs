//! What `/metrics` shows: counters that the face keeps, and gauges that are computed from the node's status at each
//! scrape.
//!
//! Metrics with etcd's names have etcd's meaning, so that dashboards for etcd keep working. Metrics that etcd does not have
//! begin with `quorate_`.

mod process;
mod scrape;
mod shards;
mod vitals;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use prometheus_client::encoding::text;
use prometheus_client::registry::Registry;
use quorate_core::NodeId;
use quorate_frontend::vitals::Vitals;
use quorate_frontend::watch_server::Watched;
use quorate_node::error::Error as NodeError;
use quorate_node::ranges::RangeStatus;
use quorate_node::service::{ShardStatus, Status};
use quorate_runtime::Metrics as RuntimeMetrics;
use quorate_runtime::metrics::Durations;
use tonic::Code;

use crate::error::Error;
use crate::method::Method;
use crate::spans::OpenSpan;
use scrape::Scrape;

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

/// What the face has counted since it was made.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    calls: Calls,
    unknown_calls: AtomicU64,
    /// Messages of clients and to clients, by themselves: what carries them is not counted.
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    proposals_pending: AtomicI64,
    proposals_failed: AtomicU64,
    health_checks_passed: AtomicU64,
    health_checks_failed: AtomicU64,
    connections: AtomicI64,
}

/// Calls by method.
#[derive(Debug)]
struct Calls([MethodCalls; Method::COUNT]);

/// The upper bounds of the buckets for the duration of calls, in seconds. They are the defaults of Prometheus' clients.
const CALL_BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// The calls of one method.
#[derive(Debug)]
struct MethodCalls {
    started: AtomicU64,
    messages_received: AtomicU64,
    messages_sent: AtomicU64,
    /// Those that were answered, by code.
    answered: [AtomicU64; CODES.len()],
    /// How long they took until the last message was sent.
    took: Durations,
}

impl Default for Calls {
    fn default() -> Self {
        Calls(std::array::from_fn(|_| MethodCalls {
            started: AtomicU64::default(),
            messages_received: AtomicU64::default(),
            messages_sent: AtomicU64::default(),
            answered: Default::default(),
            took: Durations::new(&CALL_BUCKETS),
        }))
    }
}

impl Counters {
    /// Counts a call that has begun.
    pub(crate) fn open_call(self: &Arc<Self>, method: Method, span: Option<OpenSpan>) -> OpenCall {
        self.of(method).started.fetch_add(1, Relaxed);
        let (counters, began) = (self.clone(), Instant::now());
        OpenCall { counters, method, began, span, is_over: false }
    }

    /// A message of a client has come.
    pub(crate) fn count_received(&self, method: Method, bytes: usize) {
        self.of(method).messages_received.fetch_add(1, Relaxed);
        self.received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// A message has gone to a client.
    pub(crate) fn count_sent(&self, method: Method, bytes: usize) {
        self.of(method).messages_sent.fetch_add(1, Relaxed);
        self.count_sent_piece(bytes);
    }

    /// More of a message has gone to a client.
    pub(crate) fn count_sent_piece(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes as u64, Relaxed);
    }

    fn of(&self, method: Method) -> &MethodCalls {
        &self.calls.0[method as usize]
    }

    /// A call to a method that the face does not have has been refused.
    pub(crate) fn count_unknown_call(&self) {
        self.unknown_calls.fetch_add(1, Relaxed);
    }

    /// A health check has ended.
    pub(crate) fn count_health_check(&self, passed: bool) {
        let counter = if passed { &self.health_checks_passed } else { &self.health_checks_failed };
        counter.fetch_add(1, Relaxed);
    }

    /// A command is under way until the returned value is dropped, also if its client went away.
    pub(crate) fn proposal(&self) -> Proposal<'_> {
        self.proposals_pending.fetch_add(1, Relaxed);
        Proposal { counters: self }
    }

    /// A connection has been opened or closed.
    pub(crate) fn count_connection(&self, change: i64) {
        self.connections.fetch_add(change, Relaxed);
    }
}

/// A call that is not fully answered yet. If this is dropped before [`OpenCall::end`], the client has cancelled the call.
#[derive(Debug)]
pub(crate) struct OpenCall {
    pub(crate) counters: Arc<Counters>,
    pub(crate) method: Method,
    began: Instant,
    /// None if no span is sent for this call.
    span: Option<OpenSpan>,
    is_over: bool,
}

impl OpenCall {
    pub(crate) fn end(mut self, code: Code) {
        self.close(code);
    }

    fn close(&mut self, code: Code) {
        if std::mem::replace(&mut self.is_over, true) {
            return;
        }
        let calls = self.counters.of(self.method);
        calls.answered[code as usize].fetch_add(1, Relaxed);
        calls.took.add(self.began.elapsed());
        if let Some(span) = self.span.take() {
            span.end(code);
        }
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.close(Code::Cancelled);
    }
}

/// A command under way.
#[derive(Debug)]
pub(crate) struct Proposal<'a> {
    counters: &'a Counters,
}

impl Proposal<'_> {
    /// Counts the failures that are the cluster's; a request that was refused on its merits is none.
    pub(crate) fn count_failure(&self, error: &Error) {
        let failed = matches!(
            error,
            Error::Node(NodeError::NoLeader | NodeError::TimedOut | NodeError::Stopped)
        );
        self.counters.proposals_failed.fetch_add(u64::from(failed), Relaxed);
    }
}

impl Drop for Proposal<'_> {
    fn drop(&mut self) {
        self.counters.proposals_pending.fetch_sub(1, Relaxed);
    }
}

/// What there is to show metrics of.
pub(crate) struct Shown<'a> {
    pub(crate) member: NodeId,
    pub(crate) counters: &'a Counters,
    pub(crate) watched: &'a Watched,
    pub(crate) runtime: &'a RuntimeMetrics,
    pub(crate) status: &'a Status,
    pub(crate) shards: &'a [ShardStatus],
    pub(crate) ranges: &'a [RangeStatus],
    pub(crate) vitals: &'a Vitals,
}

/// The text of `/metrics`, in OpenMetrics.
pub(crate) fn open_metrics(shown: &Shown<'_>) -> String {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Scrape::new(shown)));
    let shards = shards::Shards { member: shown.member, shards: shown.shards.to_vec() };
    registry.register_collector(Box::new(shards));
    registry.register_collector(Box::new(shards::Ranges(shown.ranges.to_vec())));
    registry.register_collector(Box::new(vitals::VitalsMetrics(shown.vitals.clone())));
    let mut text = String::with_capacity(16 * 1024);
    text::encode(&mut text, &registry).expect("a string takes what is written to it");
    text.lines().flat_map(|line| [with_bound_last(line), "\n".into()]).collect()
}

/// Moves the label `le` of a histogram's line behind all other labels. Scripts that were written for etcd expect it there.
fn with_bound_last(line: &str) -> Cow<'_, str> {
    let bucket = || {
        let (name, labels) = line.split_once("_bucket{le=")?;
        let (bound, labels) = labels.split_once(',')?;
        let (labels, count) = labels.rsplit_once('}')?;
        Some(format!("{name}_bucket{{{labels},le={bound}}}{count}"))
    };
    bucket().map_or(Cow::Borrowed(line), Cow::Owned)
}

/// The same in Prometheus' own older format, which etcd has, for who doesn't ask for the newer one: there, what is said of
/// a counter is said of its full name.
pub(crate) fn plain_text(open_metrics: &str) -> String {
    let counters: Vec<&str> = open_metrics
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"))
        .collect();
    let mut text = String::with_capacity(open_metrics.len() + 16 * counters.len());
    for line in open_metrics.lines().filter(|line| *line != "# EOF") {
        let named = ["# HELP ", "# TYPE "].into_iter().find_map(|what| {
            let (name, rest) = line.strip_prefix(what)?.split_once(' ')?;
            counters.contains(&name).then_some((what, name, rest))
        });
        match named {
            Some((what, name, rest)) => text.push_str(&format!("{what}{name}_total {rest}")),
            // In the older format, whole numbers have no decimal point.
            None => text.push_str(&line.replace(".0\"}", "\"}")),
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_of_a_bucket_is_its_last_label() {
        for (line, expected) in [
            (r#"a_bucket{le="0.5",b="c",d="e"} 7"#, r#"a_bucket{b="c",d="e",le="0.5"} 7"#),
            (r#"a_bucket{le="+Inf"} 7"#, r#"a_bucket{le="+Inf"} 7"#),
            (r#"a{b="c"} 7"#, r#"a{b="c"} 7"#),
        ] {
            assert_eq!(with_bound_last(line), expected);
        }
    }

    #[test]
    fn the_older_format_names_counters_in_full_and_has_no_end() {
        let open = "# HELP a Of a.\n# TYPE a counter\na_total 1\n# HELP b Of b.\n# TYPE b gauge\nb 2\n# EOF\n";
        let plain = "# HELP a_total Of a.\n# TYPE a_total counter\na_total 1\n# HELP b Of b.\n# TYPE b gauge\nb 2\n";
        assert_eq!(plain_text(open), plain);
    }
}
