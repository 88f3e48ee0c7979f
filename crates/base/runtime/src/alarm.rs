//! A timer of the system, for one task.

use std::io;
use std::task::Context;
use std::time::{Duration, Instant};

/// Wakes up at a given time, more exactly than the runtime's own timers, whose millisecond is longer than what a
/// quick operation takes.
#[cfg(target_os = "linux")]
pub struct Alarm {
    timer: tokio::io::unix::AsyncFd<rustix::fd::OwnedFd>,
    set_for: Option<Instant>,
}

#[cfg(target_os = "linux")]
impl Alarm {
    /// Must be called within a runtime.
    pub fn new() -> io::Result<Self> {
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
    pub fn wake_at(&mut self, time: Instant, context: &mut Context<'_>) -> io::Result<()> {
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
pub struct Alarm(std::pin::Pin<Box<tokio::time::Sleep>>);

#[cfg(not(target_os = "linux"))]
impl Alarm {
    /// Must be called within a runtime.
    pub fn new() -> io::Result<Self> {
        Ok(Alarm(Box::pin(tokio::time::sleep(Duration::ZERO))))
    }

    /// Wakes the task at that time, or immediately if it has passed.
    pub fn wake_at(&mut self, time: Instant, context: &mut Context<'_>) -> io::Result<()> {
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
