//! The pauses of the whole process, which show as samples that come late.

use std::collections::VecDeque;
use std::time::Duration;

const KEPT_FOR: Duration = Duration::from_secs(120);
const RECENT_FOR: Duration = Duration::from_secs(15);
/// A sample counts as late from here on. Load delays single samples, and a limit on the CPU delays each.
const LATE: Duration = Duration::from_millis(25);
/// After so many late samples in a row, the process is throttled.
const THROTTLED_AFTER: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Pauses {
    ended_at: VecDeque<Duration>,
    late_in_a_row: u32,
    /// The sum of their delays since the last pause.
    lost: Duration,
}

impl Pauses {
    /// Takes the delay of a sample. Delays in a row add up to a pause when they reach `limit`.
    pub(super) fn on_sample(&mut self, now: Duration, late: Duration, limit: Duration) {
        (self.late_in_a_row, self.lost) = match late >= LATE {
            true => (self.late_in_a_row.saturating_add(1), self.lost + late),
            false => (0, Duration::ZERO),
        };
        if self.lost >= limit {
            self.ended_at.push_back(now);
            self.lost = Duration::ZERO;
        }
        self.ended_at.retain(|at| now < *at + KEPT_FOR);
    }

    pub(super) fn count(&self) -> u64 {
        self.ended_at.len() as u64
    }

    pub(super) fn is_last_recent(&self, now: Duration) -> bool {
        self.ended_at.back().is_some_and(|at| now < *at + RECENT_FOR)
    }

    /// The part of a sync that is the disk's. A throttled process also stops between samples, so its syncs prove nothing.
    pub(super) fn disk_time(&self, took: Duration, late: Duration) -> Duration {
        if self.late_in_a_row >= THROTTLED_AFTER {
            Duration::ZERO
        } else {
            took.saturating_sub(late)
        }
    }
}
