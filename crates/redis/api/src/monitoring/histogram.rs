//! Counts durations in buckets. Each power of two has eight, so a bucket's bound is at most an eighth too high.
//!
//! The crate `hdrhistogram` has no buckets that one thread adds to while another reads them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Enough for 2³² µs. Longer times are in the last bucket.
const BUCKETS: usize = 240;

/// The buckets of one thread.
pub(super) struct Buckets([AtomicU64; BUCKETS]);

/// The sum of some [`Buckets`].
pub(crate) struct Histogram([u64; BUCKETS]);

impl Buckets {
    pub(super) fn new() -> Self {
        Buckets([const { AtomicU64::new(0) }; BUCKETS])
    }

    pub(super) fn add(&self, micros: u64, count: u64) {
        self.0[bucket(micros)].fetch_add(count, Relaxed);
    }

    pub(super) fn reset(&self) {
        self.0.iter().for_each(|count| count.store(0, Relaxed));
    }
}

impl Default for Histogram {
    fn default() -> Self {
        Histogram([0; BUCKETS])
    }
}

impl Histogram {
    pub(super) fn add(&mut self, buckets: &Buckets) {
        self.0.iter_mut().zip(&buckets.0).for_each(|(sum, count)| *sum += count.load(Relaxed));
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The microseconds that so many of a thousand durations do not exceed.
    pub(crate) fn percentile(&self, per_mille: u64) -> u64 {
        let rank = (u128::from(self.count()) * u128::from(per_mille)).div_ceil(1000).max(1);
        self.cumulative().find(|(_, count)| u128::from(*count) >= rank).map_or(0, |it| it.0)
    }

    /// Each power of two of microseconds at which the count rises, with how many durations do not exceed it.
    pub(super) fn by_powers_of_two(&self) -> Vec<(u64, u64)> {
        let powers =
            self.cumulative().filter(|(bound, count)| bound.is_power_of_two() && *count > 0);
        let mut powers: Vec<_> = powers.collect();
        powers.dedup_by_key(|(_, count)| *count);
        powers
    }

    fn cumulative(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().enumerate().scan(0, |sum, (place, count)| {
            *sum += count;
            Some((bound(place), *sum))
        })
    }
}

fn bucket(micros: u64) -> usize {
    let below = micros.saturating_sub(1).min(u32::MAX.into());
    let shift = below.max(8).ilog2() - 3;
    shift as usize * 8 + (below >> shift) as usize
}

/// The most microseconds in a bucket.
fn bound(bucket: usize) -> u64 {
    let shift = (bucket / 8).saturating_sub(1);
    ((bucket - shift * 8 + 1) as u64) << shift
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bucket_ends_at_its_bound() {
        for place in 0..BUCKETS {
            assert_eq!(bucket(bound(place)), place);
            assert_eq!(bucket(bound(place) + 1), (place + 1).min(BUCKETS - 1));
        }
        assert_eq!((bucket(0), bucket(u64::MAX)), (0, BUCKETS - 1));
    }

    #[test]
    fn percentiles_and_powers_follow_the_durations() {
        let (buckets, mut histogram) = (Buckets::new(), Histogram::default());
        [3; 98].into_iter().chain([1000, 1024]).for_each(|micros| buckets.add(micros, 1));
        histogram.add(&buckets);
        assert_eq!([500, 980, 990].map(|it| histogram.percentile(it)), [3, 3, 1024]);
        assert_eq!(histogram.by_powers_of_two(), [(4, 98), (1024, 100)]);
    }
}
