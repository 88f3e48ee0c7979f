//! One rate limit for the repairs and backups of a node, shared by its event loops and duties.
//!
//! A sender pays after each piece, and gets a [`RepairTurn`]: the sum of all bytes that were sent so far. It sends its next
//! piece once the ticks have granted as many. So senders take turns, and a piece of any size gets through.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The limit. The default has none.
#[derive(Debug, Default)]
pub struct RepairRate {
    bytes_per_second: u64,
    spent_bytes: AtomicU64,
    granted_bytes: AtomicU64,
}

/// A sender's place in the queue. The default is due.
#[derive(Clone, Copy, Debug, Default)]
pub struct RepairTurn(u64);

impl RepairRate {
    /// A limit of so many bytes a second; none for 0.
    pub fn new(bytes_per_second: u64) -> Self {
        RepairRate { bytes_per_second, ..RepairRate::default() }
    }

    /// Counts a piece, and returns the turn for the sender's next one.
    pub fn spend(&self, bytes: usize) -> RepairTurn {
        RepairTurn(self.spent_bytes.fetch_add(bytes as u64, Relaxed) + bytes as u64)
    }

    /// Whether a sender may go on.
    pub fn is_due(&self, turn: RepairTurn) -> bool {
        self.bytes_per_second == 0 || turn.0 <= self.granted_bytes.load(Relaxed)
    }

    /// The sum of all pieces.
    pub fn spent_bytes(&self) -> u64 {
        self.spent_bytes.load(Relaxed)
    }

    /// Grants the bytes of one tick. Unused grants lapse. Only the first loop calls this.
    pub(crate) fn grant(&self, tick: Duration) {
        let more = self.bytes_per_second.saturating_mul(tick.as_millis() as u64) / 1000;
        let used = self.granted_bytes.load(Relaxed).min(self.spent_bytes());
        self.granted_bytes.store(used + more, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_share_the_rate_and_save_nothing_while_idle() {
        let (rate, tick) = (RepairRate::new(1000), Duration::from_millis(100));
        (0..100).for_each(|_| rate.grant(tick));
        let mut senders = [(RepairTurn::default(), 0); 2];
        for _ in 0..100 {
            rate.grant(tick);
            for (turn, bytes) in senders.iter_mut().filter(|(turn, _)| rate.is_due(*turn)) {
                (*turn, *bytes) = (rate.spend(250), *bytes + 250);
            }
        }
        assert_eq!(senders.map(|(_, bytes)| bytes), [5250; 2]);
    }
}
