//! The *beats* of a thread are instants at a fixed distance, on which its periodic timers meet.
//!
//! Waking a thread costs more than most rounds of periodic work. Timers that end on the same beat share one wake-up.
//! Leases count the ticks of an event loop, so a tick cannot move to a beat. Instead the beats follow the thread's ticks.

pub(crate) mod sleepers;

use std::cell::Cell;
use std::time::{Duration, Instant};

const BEAT_EVERY: Duration = Duration::from_millis(50);
/// Every second beat is a *main* beat. Longer periods meet on those, so a thread without heartbeats sleeps through the others.
const MAIN_BEAT_EVERY: Duration = Duration::from_millis(100);

thread_local! {
    /// One of this thread's main beats, past or future.
    static MAIN_BEAT: Cell<Instant> = Cell::new(Instant::now());
}

/// Waits between two rounds of periodic work. The wait is shorter than `period` by at most a quarter, and by less than two beats.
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

/// The first beat after an instant.
pub fn after(at: Instant) -> Instant {
    at + (BEAT_EVERY - since_beat(at, BEAT_EVERY))
}

/// Makes the deadline of a tick a main beat of this thread.
pub(crate) fn follow_tick(at: Instant) {
    MAIN_BEAT.set(at);
}

/// The deadline of [`next_round`]. Only a period of whole beats moves, because any other would be cut short again and again.
pub(crate) fn end_of_period(now: Instant, period: Duration) -> Instant {
    let at = now + period;
    let divides = |every: &Duration| period.as_nanos().is_multiple_of(every.as_nanos());
    match [MAIN_BEAT_EVERY, BEAT_EVERY].into_iter().find(divides) {
        Some(every) => at - since_beat(at, every).min(period / 4),
        None => at,
    }
}

fn since_beat(at: Instant, every: Duration) -> Duration {
    let beat = MAIN_BEAT.get();
    let (behind, ahead) = (at.saturating_duration_since(beat), beat.saturating_duration_since(at));
    let nanos = behind.as_nanos() as i128 - ahead.as_nanos() as i128;
    Duration::from_nanos(nanos.rem_euclid(every.as_nanos() as i128) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_of_whole_beats_moves_to_a_beat_and_stays_there() {
        let (first, ms) = (Instant::now(), Duration::from_millis);
        follow_tick(first + ms(200));
        let short = [(40, 100, 115), (116, 100, 200), (203, 100, 300), (3, 50, 50), (3, 60, 63)];
        for (now, period, end) in short.into_iter().chain([(53, 500, 500), (3, 250, 250)]) {
            assert_eq!(end_of_period(first + ms(now), ms(period)), first + ms(end), "at {now} ms");
        }
        assert_eq!(after(first + ms(101)), first + ms(150));
        follow_tick(first + ms(307));
        assert_eq!(after(first + ms(310)), first + ms(357));
    }
}
