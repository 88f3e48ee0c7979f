//! A sample of this process's recent requests, from which the console finds the busiest keys, users and shards.
//!
//! Each thread counts down to its next sample, so the other requests take no lock and read no clock. The gaps are random, because
//! a fixed gap could always meet the same request of a client's loop. They grow with the load, and are a sample's *weight*.

use std::cell::Cell;
use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use quorate_core::lock;

const SAMPLES_MAX: usize = 1024;
/// Longer keys and names of users are cut.
const NAME_BYTES_MAX: usize = 128;
/// Older samples are not reported.
const AGE_MAX: Duration = Duration::from_secs(60);
/// A thread aims at one sample in this time.
const SAMPLE_EVERY: Duration = Duration::from_millis(100);
/// After a heavy load, a thread misses at most so many requests of a light one.
const GAP_MAX: u32 = 2048;

static SAMPLES: Mutex<VecDeque<(Instant, LoadSample)>> = Mutex::new(VecDeque::new());

thread_local! {
    /// The requests before the next sample.
    static SKIPS: Cell<u32> = const { Cell::new(0) };
    static PACE: Cell<SamplePace> = const { Cell::new(SamplePace::FIRST) };
}

/// One sampled request.
#[derive(Clone, Debug)]
pub struct LoadSample {
    /// The API, in lower case.
    pub api: &'static str,
    /// Empty without a login.
    pub user: String,
    /// The request's first key, or its topic; empty if it has none.
    pub key: Vec<u8>,
    /// The key's database, or the topic's partition.
    pub part: i32,
    /// The number of requests that the sample stands for.
    pub weight: u32,
}

#[derive(Clone, Copy)]
struct SamplePace {
    sampled_at: Option<Instant>,
    /// The requests after that sample, up to and including the next sample.
    gap: u32,
    /// The largest gap that could have been drawn.
    gap_max: u32,
}

impl SamplePace {
    const FIRST: Self = SamplePace { sampled_at: None, gap: 1, gap_max: 1 };

    /// The pace after a sample. It slows down gradually, so that a short burst does not hide the requests after it.
    fn next(self, now: Instant, random: u32) -> Self {
        let took = self.sampled_at.map_or(AGE_MAX, |at| now - at);
        let fitting = (2 * self.gap * SAMPLE_EVERY).div_duration_f32(took) as u32;
        let gap_max = fitting.clamp(1, GAP_MAX.min(2 * self.gap_max));
        SamplePace { sampled_at: Some(now), gap: 1 + random % gap_max, gap_max }
    }
}

/// Counts a request. If it returns true, the caller passes that request to [`record`] before it awaits anything.
#[inline]
pub fn is_due() -> bool {
    let skips = SKIPS.get();
    SKIPS.set(skips.saturating_sub(1));
    skips == 0
}

/// Keeps a request as a sample. The arguments are the fields of a [`LoadSample`].
#[cold]
pub fn record(api: &'static str, user: &str, key: &[u8], part: i32) {
    let (now, pace) = (Instant::now(), PACE.get());
    let next = pace.next(now, RandomState::new().hash_one(pace.gap) as u32);
    PACE.set(next);
    SKIPS.set(next.gap - 1);
    let user = user[..user.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
    let key = key[..key.len().min(NAME_BYTES_MAX)].to_vec();
    let mut samples = lock(&SAMPLES);
    if samples.len() == SAMPLES_MAX {
        samples.pop_front();
    }
    samples.push_back((now, LoadSample { api, user, key, part, weight: pace.gap }));
}

/// The recent samples, and the time that they cover.
pub fn recent() -> (Vec<LoadSample>, Duration) {
    let samples = lock(&SAMPLES);
    let now = Instant::now();
    let covered = samples.front().map_or(AGE_MAX, |(at, _)| AGE_MAX.min(now - *at));
    let recent = samples.iter().filter(|(at, _)| now - *at <= covered);
    (recent.map(|(_, sample)| sample.clone()).collect(), covered)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heavy_load_is_sampled_rarely_and_a_light_one_fully() {
        let (mut pace, mut now) = (SamplePace::FIRST, Instant::now());
        for _ in 0..20 {
            now += pace.gap * Duration::from_micros(10);
            pace = pace.next(now, u32::MAX);
        }
        assert_eq!(pace.gap, GAP_MAX);
        assert_eq!(pace.next(now, u32::MAX).gap, GAP_MAX);
        assert_eq!(pace.next(now + pace.gap * Duration::from_secs(1), u32::MAX).gap, 1);
    }

    #[test]
    fn the_weights_add_up_to_the_requests_and_the_memory_is_bounded() {
        let (mut requests, name) = (0, "€".repeat(NAME_BYTES_MAX));
        for _ in 0..2 * SAMPLES_MAX {
            requests = 1;
            while !is_due() {
                requests += 1;
            }
            record("etcd", &name, name.as_bytes(), 0);
        }
        let samples = SAMPLES.lock().expect("no test panics with the lock");
        let (_, last) = &samples[SAMPLES_MAX - 1];
        assert_eq!((samples.len(), last.weight), (SAMPLES_MAX, requests));
        assert!(last.user.len().max(last.key.len()) <= NAME_BYTES_MAX);
    }
}
