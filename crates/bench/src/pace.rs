//! When each operation is due, and waiting until then.
//!
//! Operations of a paced run are due at even intervals from its start, whether or not earlier ones are finished. An
//! operation that waits because the server or the generator is late keeps its due time, and its latency counts from then.
//! Otherwise a stall of a second would count as one slow operation, and not as the thousands that it delayed.

use std::io;
use std::task::Context;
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

/// Wakes up at a given time, more exactly than the runtime's own timers, whose millisecond is longer than what a
/// quick operation takes.
#[cfg(target_os = "linux")]
pub(crate) struct Alarm {
    timer: tokio::io::unix::AsyncFd<rustix::fd::OwnedFd>,
    set_for: Option<Instant>,
}

#[cfg(target_os = "linux")]
impl Alarm {
    /// Must be called within a runtime.
    pub(crate) fn new() -> io::Result<Self> {
        use rustix::time::{TimerfdClockId, TimerfdFlags, timerfd_create};
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        #[expect(
            deprecated,
            reason = "its successor is unsafe because a type may lie about its descriptor; an OwnedFd does not"
        )]
        let timer = tokio::io::unix::AsyncFd::new(timer)?;
        Ok(Alarm { timer, set_for: None })
    }

    /// Wakes the task at that time. If it has passed, the runtime still looks at its sockets first.
    pub(crate) fn wake_at(&mut self, time: Instant, context: &mut Context<'_>) -> io::Result<()> {
        use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_settime};
        // Setting the timer also resets it, so it is never read.
        while let std::task::Poll::Ready(ready) = self.timer.poll_read_ready(context) {
            ready?.clear_ready();
            self.set_for = None;
        }
        if self.set_for.replace(time) == Some(time) {
            return Ok(());
        }
        // Zero would switch it off.
        let wait = time.saturating_duration_since(Instant::now()).max(Duration::from_nanos(1));
        let zero = Timespec { tv_sec: 0, tv_nsec: 0 };
        let value =
            Timespec { tv_sec: wait.as_secs() as i64, tv_nsec: i64::from(wait.subsec_nanos()) };
        let once = Itimerspec { it_interval: zero, it_value: value };
        timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once)?;
        Ok(())
    }
}

/// Wakes up at a given time, to the millisecond.
#[cfg(not(target_os = "linux"))]
pub(crate) struct Alarm(std::pin::Pin<Box<tokio::time::Sleep>>);

#[cfg(not(target_os = "linux"))]
impl Alarm {
    /// Must be called within a runtime.
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Alarm(Box::pin(tokio::time::sleep(Duration::ZERO))))
    }

    /// Wakes the task at that time, or immediately if it has passed.
    pub(crate) fn wake_at(&mut self, time: Instant, context: &mut Context<'_>) -> io::Result<()> {
        self.0.as_mut().reset(time.into());
        if self.0.as_mut().poll(context).is_ready() {
            context.waker().wake_by_ref();
        }
        Ok(())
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

    #[tokio::test]
    async fn an_alarm_can_be_set_again_and_for_the_past() {
        let mut alarm = Alarm::new().unwrap();
        for wait_us in [300, 300, 0, 0] {
            let time = Instant::now() + Duration::from_micros(wait_us);
            let mut is_set = false;
            let woken = std::future::poll_fn(|context| {
                if std::mem::replace(&mut is_set, true) && Instant::now() >= time {
                    return std::task::Poll::Ready(());
                }
                alarm.wake_at(time, context).unwrap();
                std::task::Poll::Pending
            });
            woken.await;
        }
    }
}
