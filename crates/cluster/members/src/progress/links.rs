//! The figures of a link to a peer.
//!
//! A busy peer delays probes, and a busy link delays messages, so neither figure alone shows a bad link. Together they do:
//!
//! | the link | its probes | the real connections |
//! |---|---|---|
//! | is long | are all slow | |
//! | is saturated | all wait in a queue | wait for the rest of a message most of the time |
//! | loses packets | are often late, and else quick | send segments again |

use std::collections::VecDeque;
use std::time::Duration;

const ROUND_TRIPS_KEPT: usize = 32;
/// All of so many round trips must be slow. Load delays only some of them.
const LASTING: usize = 8;
/// How many round trips make a latest figure.
const LATEST: usize = 3;
/// So many of the kept round trips must be late. A link with fewer than [`RARELY`] is sound.
const OFTEN: usize = 4;
const RARELY: usize = 2;
/// A share spans so many samples.
const SHARE_SAMPLES: usize = 20;

/// The times of the last probes of one peer in milliseconds, the newest first.
#[derive(Debug, Default)]
pub(super) struct RoundTrips(VecDeque<u64>);

/// The recent growth of one counter, as a share of another's.
#[derive(Debug, Default)]
pub(super) struct Share(VecDeque<(u64, u64)>);

impl RoundTrips {
    pub(super) fn add(&mut self, took: Duration) {
        self.0.push_front(took.as_millis() as u64);
        self.0.truncate(ROUND_TRIPS_KEPT);
    }

    /// The least of the last ones; 0 after too few.
    pub(super) fn lasting(&self) -> u64 {
        if self.0.len() < LASTING { 0 } else { self.least(LASTING) }
    }

    /// The median of the last few, so that one late probe changes nothing.
    pub(super) fn latest(&self) -> u64 {
        self.nth_worst(LATEST, LATEST.div_ceil(2)).unwrap_or_else(|| self.least(LATEST))
    }

    /// By how much round trips are often late. It is 0 if the last ones were all as slow.
    pub(super) fn frequent_delay(&self) -> u64 {
        self.nth_worst(ROUND_TRIPS_KEPT, OFTEN).unwrap_or(0).saturating_sub(self.least(LATEST))
    }

    /// By how much more than one round trip was late.
    pub(super) fn rare_delay(&self) -> u64 {
        self.nth_worst(ROUND_TRIPS_KEPT, RARELY)
            .unwrap_or(0)
            .saturating_sub(self.least(ROUND_TRIPS_KEPT))
    }

    fn least(&self, last: usize) -> u64 {
        self.0.iter().take(last).copied().min().unwrap_or(0)
    }

    fn nth_worst(&self, last: usize, n: usize) -> Option<u64> {
        let mut times = Vec::from_iter(self.0.iter().take(last).copied());
        times.sort_unstable();
        times.into_iter().nth_back(n - 1)
    }
}

impl Share {
    /// Takes the totals of the part and of the whole.
    pub(super) fn add(&mut self, totals: (u64, u64)) {
        self.0.push_front(totals);
        self.0.truncate(SHARE_SAMPLES + 1);
    }

    /// It is 0 after too few samples.
    pub(super) fn percent(&self) -> u64 {
        let (Some(new), Some(old)) = (self.0.front(), self.0.get(SHARE_SAMPLES)) else { return 0 };
        (100 * new.0.saturating_sub(old.0)).checked_div(new.1.saturating_sub(old.1)).unwrap_or(0)
    }
}
