//! The *beats* of a process are instants at a fixed distance, on which its periodic timers meet.
//!
//! Waking a thread costs more than most rounds of periodic work. Timers that end on the same beat share one wake-up.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use tokio::time::{Sleep, sleep_until};

const BEAT_EVERY: Duration = Duration::from_millis(50);

static FIRST_BEAT: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Waits between two rounds of periodic work. The wait is shorter than `period` by at most a quarter, and by less than a beat.
pub fn next_round(period: Duration) -> Sleep {
    sleep_until(end_of_period(Instant::now(), period).into())
}

/// The first beat after an instant.
pub fn after(at: Instant) -> Instant {
    at + (BEAT_EVERY - since_beat(at))
}

/// The deadline of [`next_round`]. Only a period of whole beats moves, because any other would be cut short again and again.
pub(crate) fn end_of_period(now: Instant, period: Duration) -> Instant {
    let at = now + period;
    let is_whole = period.as_nanos().is_multiple_of(BEAT_EVERY.as_nanos());
    if is_whole { at - since_beat(at).min(period / 4) } else { at }
}

fn since_beat(at: Instant) -> Duration {
    let since_first = at.saturating_duration_since(*FIRST_BEAT);
    Duration::from_nanos((since_first.as_nanos() % BEAT_EVERY.as_nanos()) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_of_whole_beats_moves_to_a_beat_and_stays_there() {
        let (first, ms) = (*FIRST_BEAT, Duration::from_millis);
        for (now, period, end) in [(40, 100, 115), (116, 100, 200), (203, 100, 300), (3, 60, 63)] {
            assert_eq!(end_of_period(first + ms(now), ms(period)), first + ms(end), "at {now} ms");
        }
        assert_eq!(after(first + ms(101)), first + ms(150));
    }
}
