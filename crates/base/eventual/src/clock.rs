//! A hybrid logical clock with bounded drift.
//!
//! Stamps only decide between concurrent writes: a write removes the values that it has seen, whatever their stamps. So a stamp
//! from a wrong clock need not be followed, and is never refused.

use bytes::Bytes;
use quorate_core::UnixMillis;

use super::codec::{Codec, Malformed, fields};

const COUNTER_BITS: u32 = 16;

/// Milliseconds since 1970, and below them a counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Stamp(u64);

fields!(Stamp: 0);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Clock {
    /// The last reading, plus the ticks since. None before the first.
    pub(super) wall: Option<UnixMillis>,
    /// Whether the host has checked the readings against a majority of the clocks.
    pub(super) is_checked: bool,
    /// The time by which keys expire while the host holds time. Stamps go on.
    pub(super) held: Option<UnixMillis>,
    pub(super) is_hold_in_doubt: bool,
    /// The newest stamp that was given or followed.
    last: Stamp,
}

impl Stamp {
    fn at(time: UnixMillis) -> Self {
        Stamp(time.0.min(u64::MAX >> (COUNTER_BITS + 1)) << COUNTER_BITS)
    }

    pub(super) fn time(self) -> UnixMillis {
        UnixMillis(self.0 >> COUNTER_BITS)
    }
}

impl Clock {
    /// The own time, or the median of all clocks if the own is unchecked and too far from that.
    pub(super) fn agreed(
        &self,
        peers: impl Iterator<Item = UnixMillis>,
        drift_ms: u64,
    ) -> UnixMillis {
        let own = self.wall.unwrap_or_default();
        let mut all: Vec<UnixMillis> = peers.chain([own]).collect();
        all.sort_unstable();
        let median = all[(all.len() - 1) / 2];
        if own.0.abs_diff(median.0) > drift_ms && !self.is_checked { median } else { own }
    }

    /// Follows a stamp, unless it is beyond a time.
    pub(super) fn observe(&mut self, stamp: Stamp, limit: UnixMillis) {
        if stamp <= Stamp::at(limit) {
            self.last = self.last.max(stamp);
        }
    }

    /// Starts again if the stamps have run beyond a time. Then they fall, and the node needs a new actor.
    pub(super) fn rewind(&mut self, limit: UnixMillis) -> bool {
        let is_ahead = self.last > Stamp::at(limit);
        if is_ahead {
            self.last = Stamp::default();
        }
        is_ahead
    }

    pub(super) fn next(&mut self, now: UnixMillis) -> Stamp {
        self.last = Stamp(self.last.0 + 1).max(Stamp::at(now));
        self.last
    }
}
