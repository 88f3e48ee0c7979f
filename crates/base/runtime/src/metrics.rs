//! The runtime's counters, which any thread can read.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{NodeId, SortedMap, lock};

use crate::log_wipes::LogWipes;
use crate::pulse::LoopPulses;

/// The upper bounds of the buckets for disks and networks, in seconds.
const BUCKETS: [f64; 12] =
    [0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.256, 1.024];

/// The most peers whose bytes are counted individually; further peers are not counted. The limit is needed because a process
/// that knows the cluster's id may claim any node id.
const PEERS_MAX: usize = 256;

/// Traffic with one peer.
#[derive(Debug, Default)]
pub struct PeerBytes {
    /// Bytes sent.
    pub sent: AtomicU64,
    /// Bytes received.
    pub received: AtomicU64,
    /// For how many microseconds its connections have waited for the rest of a message.
    pub waited_micros: AtomicU64,
    /// Messages that were not sent, because there was no connection or it was too slow.
    pub messages_dropped: AtomicU64,
    /// How often it has called.
    pub(crate) calls: AtomicU64,
    /// How often the last of its calls has ended.
    pub disconnects: AtomicU64,
    /// Whether this node reaches it through a third node now.
    pub is_detoured: AtomicBool,
    /// The time from a request to its answer.
    pub round_trips: Durations,
    /// Where the peer asks to be called back, while its calls are open.
    calls_from: Mutex<Option<String>>,
}

impl PeerBytes {
    /// Where the peer asks to be called back, as it says itself; empty if it does not say, none if it does not call now.
    pub fn calls_from(&self) -> Option<String> {
        lock(&self.calls_from).clone()
    }

    pub(crate) fn note_calls_from(&self, address: Option<String>) {
        Metrics::add(&self.disconnects, usize::from(address.is_none()));
        *lock(&self.calls_from) = address;
    }
}

/// A histogram of durations.
#[derive(Debug)]
pub struct Durations {
    /// The upper bounds of the buckets, in seconds; the last bucket has none.
    bounds: &'static [f64],
    counts: Vec<AtomicU64>,
    nanos: AtomicU64,
}

impl Default for Durations {
    fn default() -> Self {
        Durations::new(&BUCKETS)
    }
}

impl Durations {
    /// An empty histogram with these upper bounds, in seconds.
    pub fn new(bounds: &'static [f64]) -> Self {
        let counts = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Durations { bounds, counts, nanos: AtomicU64::new(0) }
    }

    /// Adds a duration.
    pub fn add(&self, took: Duration) {
        let seconds = took.as_secs_f64();
        let bucket = self.bounds.partition_point(|bound| *bound < seconds);
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.nanos.fetch_add(took.as_nanos() as u64, Ordering::Relaxed);
    }

    /// The upper bound and the count of each bucket, and the sum of all durations. The last bound is infinite.
    pub fn read(&self) -> (Vec<(f64, u64)>, Duration) {
        let bounds = self.bounds.iter().copied().chain([f64::INFINITY]);
        let counts = self.counts.iter().map(|count| count.load(Ordering::Relaxed));
        let took = Duration::from_nanos(self.nanos.load(Ordering::Relaxed));
        (bounds.zip(counts).collect(), took)
    }
}

/// Counters of one node's runtime since it started.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Turns of the event loop.
    pub turns: AtomicU64,
    /// Shows whether a loop is in a long turn.
    pub pulses: LoopPulses,
    /// The same for a second observer, which looks for loops that hang.
    pub watched_pulses: LoopPulses,
    /// Connections on the peer port that were closed because the other side is not a peer of ours.
    pub strangers: AtomicU64,
    /// Connections with peers that were lost.
    pub disconnects: AtomicU64,
    /// The peers that are reached through a third node now.
    pub detours: AtomicU64,
    /// Messages that were not sent because the peer was not connected, or too slow.
    pub messages_dropped: AtomicU64,
    /// Messages sent.
    pub messages_sent: AtomicU64,
    /// Bytes sent to peers.
    pub bytes_sent: AtomicU64,
    /// Syncs that were put off because there was no room on the disk.
    pub syncs_put_off: AtomicU64,
    /// Linearizable reads that found no leader, or timed out.
    pub reads_failed: AtomicU64,
    /// Those of them that timed out.
    pub reads_timed_out: AtomicU64,
    /// Locked once for each connection, and when the metrics are read.
    peers: Mutex<SortedMap<NodeId, Arc<PeerBytes>>>,
    /// How many logs have no room. The stores count as one more.
    full_logs: AtomicU32,
    /// Whether the first event loop's log is among them.
    pub is_first_log_full: AtomicBool,
    /// The syncs of the log.
    pub syncs: Durations,
    /// The longest of them since the last [`Metrics::take_slowest_sync`].
    slowest_sync_nanos: AtomicU64,
    /// The wipes of the logs.
    pub wipes: LogWipes,
    /// The flushes of the stores to the disk.
    pub flushes: Durations,
}

impl Metrics {
    /// The bytes exchanged with each peer that there was a connection with.
    pub fn peers(&self) -> Vec<(NodeId, Arc<PeerBytes>)> {
        let peers = lock(&self.peers);
        peers.iter().map(|(peer, bytes)| (*peer, bytes.clone())).collect()
    }

    /// Where the bytes exchanged with a peer are counted.
    pub fn peer(&self, peer: NodeId) -> Arc<PeerBytes> {
        let mut peers = lock(&self.peers);
        if peers.len() >= PEERS_MAX && !peers.contains_key(&peer) {
            return Arc::default();
        }
        peers.entry(peer).or_default().clone()
    }

    /// Whether there is no room on the disk for more than what is under way: the moment to take no more writes from
    /// clients.
    pub fn is_disk_full(&self) -> bool {
        self.full_logs.load(Ordering::Relaxed) > 0
    }

    /// A log or the stores have run out of room, or have room again. Each of them reports only changes.
    pub fn note_disk_full(&self, is_full: bool) {
        if is_full {
            self.full_logs.fetch_add(1, Ordering::Relaxed);
        } else {
            self.full_logs.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// The longest sync of any log that has ended since the last call, if one has.
    pub fn take_slowest_sync(&self) -> Option<Duration> {
        let nanos = self.slowest_sync_nanos.swap(0, Ordering::Relaxed);
        (nanos > 0).then(|| Duration::from_nanos(nanos))
    }

    pub(crate) fn note_sync(&self, took: Duration) {
        self.syncs.add(took);
        self.slowest_sync_nanos.fetch_max(took.as_nanos() as u64, Ordering::Relaxed);
    }

    pub(crate) fn count(counter: &AtomicU64) {
        Metrics::add(counter, 1);
    }

    pub(crate) fn add(counter: &AtomicU64, more: usize) {
        counter.fetch_add(more as u64, Ordering::Relaxed);
    }
}
