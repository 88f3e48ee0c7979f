//! Deadlines for a protocol's timers.
//!
//! A follower resets its election timer with every message of its leader, and it almost never fires. So if a timer is set to
//! a later time, its old entry stays in the queue, and is moved only when it is the first.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::time::{Duration, Instant};

use quorate_core::SortedMap;

use crate::beat;

/// A loop that is later than this for a deadline was *absent*: busy, blocked or paused.
const ABSENT_AFTER: Duration = Duration::from_millis(50);
/// The most time that a timer gets after an absence.
const GRACE_MAX: Duration = Duration::from_millis(500);

/// After so many periods without a record, the periodic timer returns to its beat.
const IDLE_PERIODS: u32 = 30;

/// The timers of one node that are set.
#[derive(Debug)]
pub(crate) struct Timers<T> {
    set: SortedMap<T, Deadline>,
    /// In the order of time; the time of an entry may be before its timer's deadline, never after it.
    queue: BinaryHeap<Reverse<(Instant, T)>>,
    /// Those that fire at the end of the batch.
    now: Vec<T>,
    /// The last deadline of the periodic timer.
    period_ended_at: Option<Instant>,
    /// The loop's last record, and for how many periods it has been the last.
    last_record: (u64, u32),
}

#[derive(Clone, Copy, Debug)]
struct Deadline {
    at: Instant,
    queued_at: Instant,
}

impl<T: Clone + Ord> Timers<T> {
    pub(crate) fn new() -> Self {
        Timers {
            set: SortedMap::new(),
            queue: BinaryHeap::new(),
            now: Vec::new(),
            period_ended_at: None,
            last_record: (0, 0),
        }
    }

    /// Sets a timer to fire at the end of the batch.
    pub(crate) fn arm_now(&mut self, timer: T) {
        self.set.remove(&timer);
        if !self.now.contains(&timer) {
            self.now.push(timer);
        }
    }

    /// Sets a timer to fire at the end of the batch, before the others.
    pub(crate) fn arm_first(&mut self, timer: T) {
        self.disarm(&timer);
        self.now.insert(0, timer);
    }

    /// Sets a timer.
    pub(crate) fn arm(&mut self, timer: T, at: Instant) {
        self.now.retain(|due| *due != timer);
        match self.set.get_mut(&timer) {
            Some(deadline) if deadline.queued_at <= at => deadline.at = at,
            _ => {
                self.queue.push(Reverse((at, timer.clone())));
                self.set.insert(timer, Deadline { at, queued_at: at });
            }
        }
    }

    /// Sets the periodic timer to one period after its last deadline, but at most `catch_up` earlier than one period from now.
    ///
    /// The timer begins on a [`beat`], and leaves it if it is too late to catch up. Leases count its periods, so it must never
    /// hurry back, and should not wait either. A loop with leases writes records all the time, so the timer waits for its beat
    /// only after [`IDLE_PERIODS`] with the same `last_record`.
    pub(crate) fn arm_periodic(
        &mut self,
        timer: T,
        now: Instant,
        period: Duration,
        catch_up: Duration,
        last_record: u64,
    ) {
        let late =
            self.period_ended_at.map_or(Duration::ZERO, |at| now.saturating_duration_since(at));
        let at = now + period.saturating_sub(late.min(catch_up));
        let idle_for = if self.last_record.0 == last_record { self.last_record.1 + 1 } else { 0 };
        self.last_record = (last_record, idle_for % IDLE_PERIODS);
        let at = match self.period_ended_at {
            None => beat::meeting_from(now, period),
            Some(_) if idle_for == IDLE_PERIODS => beat::meeting_from(at, period),
            Some(_) => at,
        };
        self.period_ended_at = Some(at);
        self.arm(timer, at);
    }

    /// Postpones the chosen timers by the time for which the loop was absent, so that it first reads the waiting messages.
    /// [`ABSENT_AFTER`] always counts, so they also fire in a loop that is late in every turn.
    pub(crate) fn discount_absence(&mut self, now: Instant, is_chosen: fn(&T) -> bool) {
        let Some(late) = self.next_at().filter(|at| *at < now).map(|at| now - at) else { return };
        let Some(absence) = late.checked_sub(ABSENT_AFTER) else { return };
        for (_, deadline) in self.set.iter_mut().filter(|(timer, _)| is_chosen(timer)) {
            deadline.at = (deadline.at + absence).min(now + GRACE_MAX).max(deadline.at);
        }
    }

    /// Unsets a timer.
    pub(crate) fn disarm(&mut self, timer: &T) {
        self.now.retain(|due| due != timer);
        self.set.remove(timer);
    }

    /// The next timer that is due; it is unset. Those whose deadline has passed come first, in the order of their
    /// deadlines; those for the end of the batch come last, so that work at the end of a batch knows of every deadline that
    /// has passed by `now`.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<T> {
        if self.next_at().is_some_and(|at| at <= now) {
            let Reverse((_, timer)) = self.queue.pop()?;
            self.set.remove(&timer);
            return Some(timer);
        }
        if self.now.is_empty() { None } else { Some(self.now.remove(0)) }
    }

    /// The next deadline.
    pub(crate) fn next_at(&mut self) -> Option<Instant> {
        loop {
            let mut first = self.queue.peek_mut()?;
            let Reverse((queued_at, timer)) = &*first;
            match self.set.get_mut(timer).filter(|deadline| deadline.queued_at == *queued_at) {
                Some(deadline) if deadline.at == *queued_at => return Some(deadline.at),
                Some(deadline) => {
                    deadline.queued_at = deadline.at;
                    first.0.0 = deadline.at;
                }
                // Unset since, or set again for an earlier time.
                None => drop(PeekMut::pop(first)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(timers: &mut Timers<u8>, now: Instant) -> Vec<u8> {
        std::iter::from_fn(|| timers.pop_due(now)).collect()
    }

    #[test]
    fn timers_fire_once_in_the_order_of_their_deadlines() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut timers = Timers::new();
        timers.arm(1, at(20));
        timers.arm(2, at(10));
        assert_eq!(due(&mut timers, at(9)), []);
        assert_eq!(due(&mut timers, at(20)), [2, 1]);
        assert_eq!(due(&mut timers, at(99)), []);
    }

    #[test]
    fn the_absence_of_the_loop_does_not_count_as_the_silence_of_a_peer() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut timers = Timers::new();
        timers.arm(1, at(100));
        timers.arm(2, at(500));
        timers.discount_absence(at(3000), |timer| *timer == 2);
        assert_eq!(due(&mut timers, at(3349)), [1]);
        assert_eq!(due(&mut timers, at(3350)), [2]);
    }

    #[test]
    fn a_periodic_timer_makes_up_for_being_late_but_not_for_a_pause() {
        let ms = Duration::from_millis;
        let (start, mut timers) = (beat::meeting_from(Instant::now(), ms(100)), Timers::new());
        for (now, next) in [(7, 100), (103, 200), (225, 300), (5000, 5075), (5076, 5175)] {
            timers.arm_periodic(1, start + ms(now), ms(100), ms(25), 0);
            assert_eq!(timers.next_at(), Some(start + ms(next)), "at {now} ms");
        }
    }

    #[test]
    fn a_periodic_timer_returns_to_its_beat_only_without_records_and_never_hurries() {
        let ms = Duration::from_millis;
        for (records_per_period, ends_on_beat) in [(0, true), (1, false)] {
            let mut now = beat::meeting_from(Instant::now(), ms(100));
            let mut timers = Timers::new();
            timers.arm_periodic(1, now, ms(100), ms(0), 0);
            now += ms(40);
            for period in 0..3 * u64::from(IDLE_PERIODS) {
                timers.arm_periodic(1, now, ms(100), ms(0), period * records_per_period);
                let next = timers.next_at().unwrap();
                assert!(next >= now + ms(100));
                now = next;
            }
            assert_eq!(beat::meeting_from(now, ms(100)) == now, ends_on_beat);
        }
    }

    #[test]
    fn a_timer_set_later_or_earlier_fires_at_its_new_deadline_alone() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut timers = Timers::new();
        timers.arm(1, at(10));
        timers.arm(1, at(30));
        assert_eq!(due(&mut timers, at(29)), []);
        timers.arm(1, at(40));
        timers.arm(1, at(35));
        assert_eq!(due(&mut timers, at(36)), [1]);
        assert_eq!(due(&mut timers, at(99)), []);
    }

    #[test]
    fn an_unset_timer_does_not_fire_even_if_it_is_set_again_later() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut timers = Timers::new();
        timers.arm(1, at(10));
        timers.disarm(&1);
        timers.arm(1, at(20));
        assert_eq!(due(&mut timers, at(15)), []);
        assert_eq!(due(&mut timers, at(20)), [1]);
        timers.arm_now(2);
        timers.disarm(&2);
        assert_eq!(due(&mut timers, at(99)), []);
    }

    #[test]
    fn a_timer_for_the_end_of_the_batch_is_due_at_once_and_after_every_deadline_that_has_passed() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut timers = Timers::new();
        timers.arm_now(7);
        timers.arm_now(7);
        timers.arm(2, at(2));
        timers.arm(1, at(1));
        timers.arm(3, at(4));
        assert_eq!(due(&mut timers, at(3)), [1, 2, 7]);
    }

    #[test]
    fn timers_that_were_set_later_fire_in_the_order_of_their_new_deadlines() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut timers = Timers::new();
        timers.arm(1, at(10));
        timers.arm(2, at(20));
        timers.arm(1, at(30));
        assert_eq!(due(&mut timers, at(40)), [2, 1]);
    }
}
