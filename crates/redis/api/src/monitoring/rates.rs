//! The commands and bytes of the last two seconds, for `INFO`.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use quorate_core::lock;

use super::counters::{Counters, Total};

/// How often each port asks for a sample.
pub(crate) const SAMPLE_EVERY: Duration = Duration::from_millis(500);
/// A rate is measured from the newest sample that is so old.
const WINDOW: Duration = Duration::from_millis(1500);

const MEASURED: [Total; 3] = [Total::Commands, Total::InputBytes, Total::OutputBytes];

/// Samples of the counters, the oldest first.
#[derive(Default)]
pub(crate) struct Rates(Mutex<VecDeque<(Instant, [u64; 3])>>);

impl Rates {
    pub(crate) fn sample(&self, counters: &Counters) {
        let mut samples = lock(&self.0);
        samples.push_back((Instant::now(), MEASURED.map(|total| counters.total(total))));
        while samples.get(1).is_some_and(|(at, _)| at.elapsed() >= WINDOW) {
            samples.pop_front();
        }
    }

    /// Begins again, after the counters were reset.
    pub(crate) fn reset(&self) {
        *lock(&self.0) = [(Instant::now(), [0; 3])].into();
    }

    /// The commands, the bytes read and the bytes written in a second. None before the first sample.
    pub(crate) fn per_second(&self, counters: &Counters) -> Option<[f64; 3]> {
        let (at, before) = *lock(&self.0).front()?;
        let seconds = at.elapsed().max(SAMPLE_EVERY).as_secs_f64();
        let rate = |place: usize| counters.total(MEASURED[place]).saturating_sub(before[place]);
        Some([0, 1, 2].map(|place| rate(place) as f64 / seconds))
    }
}
