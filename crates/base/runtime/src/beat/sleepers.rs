//! Wakes the tasks that wait for a beat, with one [`Alarm`] for each thread.
//!
//! tokio keeps its timers in a hierarchical wheel, and wakes the thread every 64 ms to move the next ones to the lowest level.
//! That would almost double the wake-ups for beats.

use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use quorate_core::SortedMap;

use crate::alarm::Alarm;
use crate::tasks;

thread_local! {
    /// None unless this thread has an alarm.
    static SLEEPERS: RefCell<Option<Sleepers>> = const { RefCell::new(None) };
}

/// A deadline, and a number that tells its sleepers apart.
type SleeperId = (Instant, u64);

#[derive(Default)]
struct Sleepers {
    wakers: SortedMap<SleeperId, Waker>,
    /// The task that owns the alarm, and the time that the alarm is set for.
    alarm_task: Option<Waker>,
    alarm_at: Option<Instant>,
}

/// Dropping this cancels a sleep.
struct SleepGuard(SleeperId);

impl Sleepers {
    fn add(&mut self, id: SleeperId, waker: &Waker) {
        self.wakers.entry(id).or_insert_with(|| waker.clone()).clone_from(waker);
        if self.alarm_at.is_none_or(|at| id.0 < at)
            && let Some(task) = self.alarm_task.take()
        {
            task.wake();
        }
    }

    /// Wakes the sleepers that are due, and sets the alarm for the next one. Ready only if the alarm has failed.
    fn poll_alarm(&mut self, alarm: &mut Alarm, context: &mut Context<'_>) -> Poll<()> {
        let (now, before) = (Instant::now(), self.wakers.len());
        while let Some(due) = self.wakers.first_entry().filter(|it| it.key().0 <= now) {
            due.remove().wake();
        }
        if self.wakers.len() < before {
            // The woken tasks run first and name their next deadlines, so the alarm is set only once.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.alarm_task = Some(context.waker().clone());
        self.alarm_at = self.wakers.keys().next().map(|id| id.0);
        match self.alarm_at.map(|at| alarm.wake_at(at, context)) {
            Some(Err(_)) => Poll::Ready(()),
            _ => Poll::Pending,
        }
    }
}

impl Drop for SleepGuard {
    fn drop(&mut self) {
        with_sleepers(|it| it.wakers.remove(&self.0));
    }
}

/// Gives this thread an alarm until [`stop`], unless the system refuses one. The current runtime must have only this thread.
pub(crate) fn start() {
    let Ok(mut alarm) = Alarm::new() else { return };
    SLEEPERS.set(Some(Sleepers::default()));
    tasks::spawn("beats", async move {
        poll_fn(|context| {
            with_sleepers(|it| it.poll_alarm(&mut alarm, context)).unwrap_or(Poll::Ready(()))
        })
        .await;
        stop();
    });
}

/// Ends all sleeps of this thread early.
pub(crate) fn stop() {
    let Sleepers { wakers, alarm_task, .. } = SLEEPERS.take().unwrap_or_default();
    wakers.into_values().chain(alarm_task).for_each(Waker::wake);
}

/// Returns true at the deadline, or false as soon as this thread has no alarm.
pub(super) async fn try_sleep_until(at: Instant) -> bool {
    static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);
    let guard = SleepGuard((at, NEXT_NUMBER.fetch_add(1, Ordering::Relaxed)));
    poll_fn(|context| {
        if Instant::now() >= at {
            return Poll::Ready(true);
        }
        match with_sleepers(|it| it.add(guard.0, context.waker())) {
            Some(()) => Poll::Pending,
            None => Poll::Ready(false),
        }
    })
    .await
}

fn with_sleepers<T>(act: impl FnOnce(&mut Sleepers) -> T) -> Option<T> {
    SLEEPERS.try_with(|it| it.borrow_mut().as_mut().map(act)).ok().flatten()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_short_sleep_overtakes_a_long_one_and_a_cancelled_one_leaves_nothing() {
        start();
        let far = Instant::now() + Duration::from_secs(3600);
        let long = tokio::spawn(try_sleep_until(far));
        for _ in 0..3 {
            tokio::task::yield_now().await;
            let at = Instant::now() + Duration::from_millis(5);
            assert!(try_sleep_until(at).await && Instant::now() >= at);
        }
        assert_eq!(try_sleep_until(far).now_or_never(), None);
        assert_eq!(with_sleepers(|it| it.wakers.len()), Some(1));
        stop();
        assert!(!long.await.unwrap());
    }
}
