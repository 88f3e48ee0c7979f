//! When each operation is due.
//!
//! Operations of a paced run are due at even intervals from its start, whether or not earlier ones are finished. An
//! operation that waits because the server or the generator is late keeps its due time, and its latency counts from then.
//! Otherwise a stall of a second would count as one slow operation, and not as the thousands that it delayed.

use std::time::{Duration, Instant};

/// The due times of one thread of the generator: every `of`-th of all, from the `first` on.
#[derive(Clone, Debug)]
pub(crate) struct Schedule {
    start: Instant,
    rate: f64,
    next: u64,
    of: u64,
}

impl Schedule {
    /// `rate` operations a second from `start` on, over all threads.
    pub(crate) fn new(start: Instant, rate: f64, first: u64, of: u64) -> Self {
        Schedule { start, rate, next: first, of }
    }

    /// When the next operation is due.
    pub(crate) fn due(&self) -> Instant {
        // From the index and not from the due time before, so that no error of rounding adds up.
        self.start + Duration::from_secs_f64(self.next as f64 / self.rate)
    }

    /// Goes on to the one after it.
    pub(crate) fn advance(&mut self) {
        self.next += self.of;
    }

    /// Goes on to the first that is not due before this time. Returns how many it has left out.
    pub(crate) fn skip_until(&mut self, time: Instant) -> u64 {
        let end = (time.saturating_duration_since(self.start).as_secs_f64() * self.rate).ceil();
        let mut skipped = (end as u64).saturating_sub(self.next).div_ceil(self.of);
        self.next += skipped * self.of;
        // The two ways to compute it may round differently.
        if self.due() < time {
            self.advance();
            skipped += 1;
        }
        skipped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dues(mut schedule: Schedule, count: usize) -> Vec<Instant> {
        let next = |_| {
            let due = schedule.due();
            schedule.advance();
            due
        };
        (0..count).map(next).collect()
    }

    #[test]
    fn operations_are_due_at_even_distances() {
        let start = Instant::now();
        let ms = |ms| start + Duration::from_millis(ms);
        assert_eq!(dues(Schedule::new(start, 1000.0, 0, 1), 3), [ms(0), ms(1), ms(2)]);
    }

    #[test]
    fn threads_share_the_operations_without_a_gap() {
        let start = Instant::now();
        let mut both = dues(Schedule::new(start, 10.0, 0, 2), 5);
        both.extend(dues(Schedule::new(start, 10.0, 1, 2), 5));
        both.sort();
        assert_eq!(both, dues(Schedule::new(start, 10.0, 0, 1), 10));
    }

    #[test]
    fn no_error_of_rounding_adds_up() {
        let start = Instant::now();
        let mut schedule = Schedule::new(start, 3.0, 0, 1);
        (0..3_000_000).for_each(|_| schedule.advance());
        assert_eq!(schedule.due(), start + Duration::from_secs(1_000_000));
    }

    #[test]
    fn what_is_left_out_is_counted() {
        let start = Instant::now();
        let mut schedule = Schedule::new(start, 1000.0, 1, 2);
        assert_eq!(schedule.skip_until(start + Duration::from_micros(9500)), 5);
        assert_eq!(schedule.skip_until(start), 0);
        assert_eq!(schedule.due(), start + Duration::from_millis(11));
    }
}
