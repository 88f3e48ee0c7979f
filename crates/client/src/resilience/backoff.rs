//! Exponential backoff with full jitter (Brooker, "Exponential backoff and jitter", 2015).

use std::time::Duration;

/// How often the longest pause doubles, at most.
const DOUBLINGS_MAX: u32 = 4;

/// The pauses between the attempts of one operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    first: Duration,
    doublings: u32,
}

impl Backoff {
    /// `first` is the longest that the first pause can be.
    pub(crate) fn new(first: Duration) -> Self {
        Backoff { first, doublings: 0 }
    }

    /// The next pause. Without the random number, operations that failed together would return together and fail again.
    pub(crate) fn next_pause(&mut self, random: u32) -> Duration {
        let longest = self.first.saturating_mul(1 << self.doublings);
        self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
        (longest / 1024).saturating_mul((random >> 22) + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Duration = Duration::from_millis(1024);

    #[test]
    fn the_longest_pause_doubles_four_times() {
        let mut backoff = Backoff::new(FIRST);
        let pauses = [(); 7].map(|()| backoff.next_pause(u32::MAX));
        assert_eq!(pauses, [1, 2, 4, 8, 16, 16, 16].map(|times| FIRST * times));
    }

    #[test]
    fn jitter_spreads_a_pause_over_its_whole_range() {
        let pause = |random| Backoff::new(FIRST).next_pause(random).as_millis();
        assert_eq!([0, u32::MAX / 2, u32::MAX].map(pause), [1, 512, 1024]);
    }

    #[test]
    fn no_setting_overflows() {
        let mut backoff = Backoff::new(Duration::MAX);
        assert!((0..9).all(|_| backoff.next_pause(u32::MAX) > FIRST));
    }
}
