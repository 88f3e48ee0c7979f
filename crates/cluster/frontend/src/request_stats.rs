//! Counters for a protocol whose clients send commands over a connection. `quorate-admin` shows them as metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use quorate_runtime::metrics::Durations;

/// The upper bounds of the latency buckets, in seconds.
pub const BUCKETS: [f64; 16] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0,
];

/// The counters of one client API on one node.
#[derive(Debug)]
pub struct RequestStats {
    /// The commands that were answered.
    pub commands: AtomicU64,
    /// One duration for all commands that a client has sent together, so a pipeline reads the clock only twice.
    pub durations: Durations,
    connections: AtomicU64,
    errors: Vec<(&'static str, AtomicU64)>,
}

/// Counts as a connection until it is dropped.
#[derive(Debug)]
pub struct OpenConnection {
    stats: Arc<RequestStats>,
    /// The place of its last error among the codes; beyond them if there is none.
    last_error: AtomicUsize,
}

impl RequestStats {
    /// Counts errors with these codes. The set is fixed, so that clients cannot create series.
    pub fn new(error_codes: impl Iterator<Item = &'static str>) -> Self {
        RequestStats {
            commands: AtomicU64::new(0),
            durations: Durations::new(&BUCKETS),
            connections: AtomicU64::new(0),
            errors: error_codes.map(|code| (code, AtomicU64::new(0))).collect(),
        }
    }

    /// Counts a new connection.
    pub fn open_connection(self: &Arc<Self>) -> OpenConnection {
        self.connections.fetch_add(1, Relaxed);
        OpenConnection { stats: self.clone(), last_error: AtomicUsize::new(usize::MAX) }
    }

    /// The number of open connections.
    pub fn connections(&self) -> u64 {
        self.connections.load(Relaxed)
    }

    /// Counts an error that a client is sent. The code is one of those of [`RequestStats::new`].
    pub fn count_error(&self, code: &str) {
        if let Some((_, count)) = self.errors.iter().find(|(known, _)| *known == code) {
            count.fetch_add(1, Relaxed);
        }
    }

    /// The number of errors with each code.
    pub fn errors(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.errors.iter().map(|(code, count)| (*code, count.load(Relaxed)))
    }
}

impl OpenConnection {
    /// As [`RequestStats::count_error`].
    pub fn count_error(&self, code: &str) {
        self.stats.count_error(code);
        let place = self.stats.errors.iter().position(|(known, _)| *known == code);
        self.last_error.store(place.unwrap_or(usize::MAX), Relaxed);
    }

    /// The code of the last error since the previous call, for a span.
    pub fn take_error(&self) -> Option<&'static str> {
        self.stats.errors.get(self.last_error.swap(usize::MAX, Relaxed)).map(|(code, _)| *code)
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.stats.connections.fetch_sub(1, Relaxed);
    }
}
