//! Finds the slot at which a shard's load divides, from the keys of a few of its commands.

use quorate_placement::hash;

/// How many of the latest samples are kept, and how many a verdict needs.
const SAMPLES_MAX: usize = 256;
const SAMPLES_MIN: usize = 64;
/// The verdict is renewed after so many samples, so that a report of an idle shard costs nothing.
const SAMPLES_PER_VERDICT: usize = 32;
/// The most commands from one sample to the next. The mean is half of it.
const STRIDE_MAX: usize = 128;
/// A load divides if the smaller half has at least one of so many samples.
const SMALLER_HALF_ONE_IN: usize = 5;
/// How much of a hot key is kept.
const KEY_BYTES_MAX: usize = 128;

/// The slots of the latest sampled commands of one replica.
#[derive(Debug, Default)]
pub struct KeySamples {
    /// How many commands come before the next sample.
    skipped: usize,
    /// How many commands were chosen, also those without a key.
    chosen: usize,
    taken: Option<Box<Taken>>,
}

#[derive(Debug, Default)]
struct Taken {
    count: usize,
    slots: Vec<u16>,
    dividing_slot: Option<u16>,
    hot_slot: Option<u16>,
    /// The last sampled key of the hot slot.
    hot_key: Option<Vec<u8>>,
}

impl KeySamples {
    /// The position of the next command to [take](KeySamples::take) among those of a request. Call it until there is none.
    #[inline]
    pub fn next_among(&mut self, commands: usize) -> Option<usize> {
        if let Some(left) = self.skipped.checked_sub(commands) {
            self.skipped = left;
            return None;
        }
        // A fixed stride could meet the same key of a client's cycle each time. Short first strides give an early verdict.
        let stride_max = STRIDE_MAX.min(1 + self.chosen / SAMPLES_PER_VERDICT);
        let place = self.skipped;
        self.chosen += 1;
        self.skipped += 1 + hash(self.chosen as u64) as usize % stride_max;
        Some(place)
    }

    /// Takes the key of such a command.
    pub fn take(&mut self, slot: u16, key: &[u8]) {
        let taken = self.taken.get_or_insert_default();
        match taken.slots.get_mut(taken.count % SAMPLES_MAX) {
            Some(oldest) => *oldest = slot,
            None => taken.slots.push(slot),
        }
        taken.count += 1;
        if taken.count >= SAMPLES_MIN && taken.count.is_multiple_of(SAMPLES_PER_VERDICT) {
            taken.judge();
        }
        if taken.hot_slot == Some(slot) {
            let kept = taken.hot_key.get_or_insert_default();
            kept.clear();
            kept.extend_from_slice(&key[..key.len().min(KEY_BYTES_MAX)]);
        }
    }

    /// The beginning of a key in the slot that has most of the load, if there is such a slot.
    pub fn hot_key(&self) -> Option<&[u8]> {
        self.taken.as_ref()?.hot_key.as_deref()
    }

    /// The first slot of the upper half of the load, if the load divides.
    pub(crate) fn dividing_slot(&self) -> Option<u16> {
        self.taken.as_ref()?.dividing_slot
    }

    /// The slot that keeps the load from dividing.
    pub(crate) fn hot_slot(&self) -> Option<u16> {
        self.taken.as_ref()?.hot_slot
    }
}

impl Taken {
    fn judge(&mut self) {
        let mut slots = self.slots.clone();
        slots.sort_unstable();
        let (count, median) = (slots.len(), slots[slots.len() / 2]);
        let smaller_half = |below: &usize| (*below).min(count - below);
        let cuts =
            [slots.partition_point(|it| *it < median), slots.partition_point(|it| *it <= median)];
        let cut = cuts.into_iter().max_by_key(smaller_half);
        let cut = cut.filter(|below| smaller_half(below) * SMALLER_HALF_ONE_IN >= count);
        self.dividing_slot = cut.map(|below| (slots[below - 1] + 1).midpoint(slots[below]));
        let hot_slot = cut.is_none().then_some(median);
        if std::mem::replace(&mut self.hot_slot, hot_slot) != hot_slot {
            self.hot_key = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Requests of so many commands go through these slots again and again.
    fn sampled(slots: &[u16], commands: usize) -> KeySamples {
        let mut samples = KeySamples::default();
        for first in (0..200_000).step_by(commands) {
            while let Some(place) = samples.next_among(commands) {
                let slot = slots[(first + place) % slots.len()];
                samples.take(slot, slot.to_string().repeat(200).as_bytes());
            }
        }
        samples
    }

    #[test]
    fn a_load_divides_near_its_middle_whatever_the_cycle_of_its_client() {
        for (cycle, commands) in [(64, 1), (128, 16), (1_000, 500)] {
            let samples = sampled(&Vec::from_iter(1_000..1_000 + cycle), commands);
            let at = samples.dividing_slot().expect("it divides") - 1_000;
            assert!((cycle * 4 / 10..=cycle * 6 / 10).contains(&at), "{at} of {cycle}");
            assert_eq!((samples.hot_slot(), samples.hot_key()), (None, None));
            assert!(samples.chosen < 200_000 / 32);
        }
        assert_eq!(sampled(&[7, 8], 1).dividing_slot(), Some(8));
    }

    #[test]
    fn a_slot_with_most_of_the_load_is_named_with_the_beginning_of_its_key() {
        let samples = sampled(&[5, 5, 5, 5, 1, 5, 5, 5, 5, 9], 3);
        assert_eq!((samples.dividing_slot(), samples.hot_slot()), (None, Some(5)));
        assert_eq!(samples.hot_key(), Some(&[b'5'; KEY_BYTES_MAX][..]));
    }
}
