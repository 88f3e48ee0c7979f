//! The *beats* are instants at a fixed distance, on which periodic timers meet.
//!
//! Waking a thread costs more than most rounds of periodic work. Timers that end on the same beat share one wake-up. The beats
//! fall on the whole seconds of the system clock, as it was at the start of the process. So nodes whose clocks agree send their
//! periodic messages together, and a thread finds those of all peers in one or two wake-ups. Only the cost depends on that clock.

pub(crate) mod sleepers;

use std::pin::Pin;
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime};

const BEAT_EVERY: Duration = Duration::from_millis(50);
/// A wait of this length seldom moves the thread's alarm, which is set for the next tick.
const LONG_SLEEP: Duration = Duration::from_millis(200);
/// A period ends on a multiple of the first of these that divides it. So equal periods meet, and long ones meet the short ones.
const GRIDS_MS: [u64; 6] = [1_000, 500, 250, 200, 100, 50];

/// An instant, and how long after a whole second of the system clock that was.
static ORIGIN: LazyLock<(Instant, u32)> = LazyLock::new(|| {
    let since_1970 = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    (Instant::now(), since_1970.subsec_nanos())
});

/// Waits between two rounds of periodic work. The wait is shorter than `period` by at most a quarter, and by less than a second.
pub fn next_round(period: Duration) -> impl Future<Output = ()> + Send {
    sleep_until(end_of_period(Instant::now(), period))
}

/// Waits until an instant. A wait for a beat costs fewer wake-ups here than with tokio's timers.
pub async fn sleep_until(at: Instant) {
    let has_slept = since_beat(at, BEAT_EVERY).is_zero() && sleepers::try_sleep_until(at).await;
    if !has_slept {
        tokio::time::sleep_until(at.into()).await;
    }
}

/// Waits for a duration. A long wait, such as a timeout, does not wake the thread before its end, as tokio's timers do.
pub fn sleep(duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    match Instant::now().checked_add(duration).filter(|_| duration >= LONG_SLEEP) {
        None => Box::pin(tokio::time::sleep(duration)),
        Some(at) => Box::pin(async move {
            if !sleepers::try_sleep_until(at).await {
                tokio::time::sleep_until(at.into()).await;
            }
        }),
    }
}

/// The first beat after an instant.
pub fn after(at: Instant) -> Instant {
    at + (BEAT_EVERY - since_beat(at, BEAT_EVERY))
}

/// The deadline of [`next_round`]. Only a period of whole beats moves, because any other would be cut short again and again.
pub(crate) fn end_of_period(now: Instant, period: Duration) -> Instant {
    let at = now + period;
    grid_of(period).map_or(at, |every| at - since_beat(at, every).min(period / 4))
}

/// The first instant from `at` on at which a timer with this period meets the others.
pub(crate) fn meeting_from(at: Instant, period: Duration) -> Instant {
    let missed = grid_of(period).map(|every| (every, since_beat(at, every)));
    missed.filter(|(_, since)| !since.is_zero()).map_or(at, |(every, since)| at + (every - since))
}

fn grid_of(period: Duration) -> Option<Duration> {
    let mut grids = GRIDS_MS.into_iter().map(Duration::from_millis);
    grids.find(|every| period.as_nanos().is_multiple_of(every.as_nanos()))
}

fn since_beat(at: Instant, every: Duration) -> Duration {
    let (origin, offset_ns) = *ORIGIN;
    let (behind, ahead) =
        (at.saturating_duration_since(origin), origin.saturating_duration_since(at));
    let nanos = i64::from(offset_ns) + behind.as_nanos() as i64 - ahead.as_nanos() as i64;
    Duration::from_nanos(nanos.rem_euclid(every.as_nanos() as i64) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_of_whole_beats_moves_to_a_beat_and_stays_there() {
        let ms = Duration::from_millis;
        let first = meeting_from(Instant::now(), ms(1_000));
        let short = [(40, 100, 115), (116, 100, 200), (203, 100, 300), (3, 50, 50), (3, 60, 63)];
        let long = [(53, 500, 500), (3, 250, 250), (400, 1_000, 1_150), (1_150, 2_000, 3_000)];
        for (now, period, end) in short.into_iter().chain(long) {
            assert_eq!(end_of_period(first + ms(now), ms(period)), first + ms(end), "at {now} ms");
        }
        assert_eq!(after(first + ms(101)), first + ms(150));
        for (at, period, meeting) in [(101, 100, 200), (200, 100, 200), (7, 60, 7)] {
            assert_eq!(meeting_from(first + ms(at), ms(period)), first + ms(meeting));
        }
    }
}
