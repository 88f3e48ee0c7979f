//! Limits the requests in flight whose replies have an unknown size, and cannot be left out or built again.
//!
//! A reservation for the longest reply would leave room for only a few such requests, although most replies are short. So their
//! number follows the replies, like TCP's congestion window:
//!
//! - The window begins with as many requests as half of the pool has room for in the worst case.
//! - Each reply widens it by one, up to twice the requests that were lately in flight.
//! - A long reply narrows it to the number of such replies that fit.
//! - It doubles while no request ends, so that requests which wait for a lock or a leader do not block the others.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::lock;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// After this time, the window loses the width that was not used.
const PERIOD: Duration = Duration::from_secs(1);
/// A full window doubles after this time without progress.
const STUCK_AFTER: Duration = Duration::from_millis(500);

/// The window of one API.
#[derive(Debug)]
pub struct ReplyWindow {
    counts: Mutex<WindowCounts>,
    /// The oldest waiter holds this lock.
    queue: tokio::sync::Mutex<()>,
    freed: Notify,
}

/// Counts a request as in flight, until it is dropped.
#[derive(Debug)]
pub struct WindowPermit {
    window: Arc<ReplyWindow>,
    reply_bytes: Option<usize>,
}

#[derive(Debug)]
struct WindowCounts {
    room_bytes: usize,
    width_min: usize,
    width: usize,
    in_flight: usize,
    /// The most requests in flight since `period_began`.
    peak: usize,
    period_began: Instant,
    progress_at: Instant,
}

impl ReplyWindow {
    /// A window for replies of up to `reply_bytes_max` in a pool of `pool_bytes`.
    pub fn new(pool_bytes: usize, reply_bytes_max: usize) -> Arc<Self> {
        let counts = Mutex::new(WindowCounts::new(pool_bytes / 2, reply_bytes_max, Instant::now()));
        Arc::new(ReplyWindow { counts, queue: tokio::sync::Mutex::new(()), freed: Notify::new() })
    }

    /// A permit, unless the window is full.
    pub fn try_enter(self: &Arc<Self>) -> Option<WindowPermit> {
        let is_admitted = lock(&self.counts).admit(Instant::now());
        is_admitted.then(|| WindowPermit { window: self.clone(), reply_bytes: None })
    }

    /// Waits for a permit. The future can be dropped.
    pub fn enter(self: Arc<Self>) -> Pin<Box<dyn Future<Output = WindowPermit> + Send>> {
        Box::pin(async move {
            let _oldest = self.queue.lock().await;
            loop {
                if let Some(permit) = self.try_enter() {
                    return permit;
                }
                timeout(STUCK_AFTER, self.freed.notified()).await.unwrap_or_default();
            }
        })
    }
}

impl WindowPermit {
    /// Ends the request, whose reply has so many bytes.
    pub fn finish(mut self, reply_bytes: usize) {
        self.reply_bytes.replace(reply_bytes);
    }
}

impl Drop for WindowPermit {
    fn drop(&mut self) {
        lock(&self.window.counts).release(self.reply_bytes, Instant::now());
        self.window.freed.notify_one();
    }
}

impl WindowCounts {
    fn new(room_bytes: usize, reply_bytes_max: usize, now: Instant) -> Self {
        let width = (room_bytes / reply_bytes_max.max(1)).max(2);
        WindowCounts {
            room_bytes,
            width_min: width,
            width,
            in_flight: 0,
            peak: 0,
            period_began: now,
            progress_at: now,
        }
    }

    fn admit(&mut self, now: Instant) -> bool {
        let age = now.duration_since(self.period_began);
        if age >= PERIOD {
            let used = if age < 2 * PERIOD { self.peak } else { self.in_flight };
            self.width = self.width.min(2 * used).max(self.width_min);
            (self.peak, self.period_began) = (self.in_flight, now);
        }
        if self.in_flight >= self.width {
            if now.duration_since(self.progress_at) < STUCK_AFTER {
                return false;
            }
            self.width = 2 * self.in_flight;
        }
        self.in_flight += 1;
        (self.peak, self.progress_at) = (self.peak.max(self.in_flight), now);
        true
    }

    fn release(&mut self, reply_bytes: Option<usize>, now: Instant) {
        self.in_flight -= 1;
        self.progress_at = now;
        if let Some(bytes) = reply_bytes {
            let wider = self.width + usize::from(self.width < 2 * self.peak);
            self.width = wider.min(self.room_bytes / bytes.max(1)).max(self.width_min);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(counts: &mut WindowCounts, now: Instant) -> usize {
        (0..1_000).take_while(|_| counts.admit(now)).count()
    }

    #[test]
    fn short_replies_widen_the_window_and_long_ones_or_a_pause_narrow_it() {
        let start = Instant::now();
        let mut counts = WindowCounts::new(4_000, 1_000, start);
        let mut round = |bytes, now| {
            let admitted = fill(&mut counts, now);
            (0..admitted).for_each(|_| counts.release(Some(bytes), now));
            admitted
        };
        assert_eq!([1_000, 1, 1, 500, 1].map(|bytes| round(bytes, start)), [4, 4, 8, 16, 8]);
        assert_eq!(round(1, start + 2 * PERIOD), 4);
    }

    #[test]
    fn requests_that_are_stuck_let_others_pass() {
        let start = Instant::now();
        let mut counts = WindowCounts::new(4_000, 1_000, start);
        assert_eq!(
            [0, 0, 1, 2].map(|it| fill(&mut counts, start + STUCK_AFTER * it)),
            [4, 0, 4, 8]
        );
    }
}
