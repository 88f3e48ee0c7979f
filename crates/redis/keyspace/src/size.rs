//! A shard's leader has the shard split when it has been too large for a while.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_multiraft::directory::{Directory, ShardEntry};
use quorate_multiraft::{Host, SURVEY_TICKS, load};
use quorate_redis::{Slot, SlotRange};

use crate::Slots;
use crate::split::is_settled;

/// No shard splits by itself while so many are being split.
const SPLITS_MAX: usize = 2;

/// The measurements of one replica.
#[derive(Debug, Default)]
pub(crate) struct Growth {
    /// For how long it has led a shard that is too large, and which slots that had. After a split, the time begins again.
    too_large_for: Duration,
    measured: Option<RangeInclusive<u16>>,
    size: LiveSize,
    /// The size that counts for a split, while the replica has been at rest since it was measured.
    resting_bytes: Option<u64>,
}

/// Estimates what a replica would occupy if its engine had given back the space of the slots that were split off. From level 21
/// on, the engine's size lacks them at once, and this subtracts next to nothing.
#[derive(Debug, Default)]
struct LiveSize {
    /// The last slot, the keys and the bytes at the last tick.
    last: Option<(Slot, u64, u64)>,
    left_behind_bytes: u64,
}

impl Growth {
    /// The replica has been busy, so the next survey measures it.
    pub(crate) fn note_change(&mut self) {
        self.resting_bytes = None;
    }
}

impl LiveSize {
    /// Takes note of the replica as it is now, and returns the estimate.
    fn estimate(&mut self, last_slot: Slot, keys: u64, bytes: u64) -> u64 {
        if let Some((old_slot, old_keys, old_bytes)) = self.last.replace((last_slot, keys, bytes)) {
            if old_slot != last_slot {
                let per_key = old_bytes.saturating_sub(self.left_behind_bytes) / old_keys.max(1);
                self.left_behind_bytes += per_key * old_keys.saturating_sub(keys);
            }
            let freed = old_bytes.saturating_sub(bytes);
            self.left_behind_bytes = self.left_behind_bytes.saturating_sub(freed);
        }
        bytes.saturating_sub(self.left_behind_bytes)
    }
}

impl Slots {
    /// Measures the replicas. To be called at each survey.
    pub(crate) fn measure(&mut self, host: &Host) {
        let directory = host.directory();
        let Some(placement) = directory.placement().filter(|_| !self.shards.is_behind(host)) else {
            return;
        };
        let passed = self.config.tick_interval * SURVEY_TICKS as u32;
        for shard in directory.shards() {
            let Some(replica) = self.shards.get_mut(shard.group()) else { continue };
            let Some(last_slot) = replica.state.store.slots().last().map(|it| it.last) else {
                continue;
            };
            let bytes = replica.state.growth.resting_bytes.unwrap_or_else(|| {
                let (keys, bytes) = (replica.state.store.keys(), replica.occupied_bytes());
                let bytes = replica.state.growth.size.estimate(last_slot, keys, bytes);
                // No split divides the backlog of a feed. With the keys of its records it takes up to twice its bytes.
                bytes.saturating_sub(replica.state.store.backlog_bytes().saturating_mul(2))
            });
            let is_above = placement.split_bytes > 0 && bytes > placement.split_bytes;
            // A defragmentation shrinks a replica at rest, so no split relies on an old size.
            replica.state.growth.resting_bytes = (!is_above).then_some(bytes);
            let store = &replica.state.store;
            // Keys that a split has left behind take space until they are removed.
            let is_too_large = replica.raft().is_leader()
                && is_above
                // The split would wait for a member without a vote, and the shard is not repaired meanwhile.
                && is_settled(replica.raft().membership())
                && store.keys_in(SlotRange::ALL) == store.keys();
            let Growth { too_large_for, measured, .. } = &mut replica.state.growth;
            let is_same = measured.replace(shard.slots()) == Some(shard.slots());
            *too_large_for =
                if is_too_large && is_same { *too_large_for + passed } else { Duration::ZERO };
        }
    }

    /// The next directory, if a shard whose leader is here has been too large for a while.
    pub(crate) fn due_split(&self, host: &Host) -> Option<Directory> {
        let directory = host.directory();
        let (config, shards) = (&self.options, directory.shards());
        let planned = directory.planned().count();
        if planned >= SPLITS_MAX || shards.len() + planned >= config.shards_max {
            return None;
        }
        let is_due = |shard: &&ShardEntry| {
            let growth = self.shards.get(shard.group()).map(|replica| &replica.state.growth);
            growth.is_some_and(|it| {
                it.too_large_for > config.split_after && it.measured == Some(shard.slots())
            })
        };
        let plan = match host.root().level >= load::LEVEL {
            true => Directory::plan_automatic_split,
            false => Directory::plan_split,
        };
        shards.iter().filter(is_due).find_map(|it| plan(directory, it.group(), None).ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_space_of_slots_that_were_split_off_does_not_count_before_or_after_it_is_freed() {
        let slot = |number| Slot::new(number).expect("it is a slot");
        let mut size = LiveSize::default();
        assert_eq!(size.estimate(slot(99), 10, 1_000), 1_000);
        assert_eq!(size.estimate(slot(49), 4, 1_000), 400);
        assert_eq!(size.estimate(slot(49), 6, 1_200), 600);
        assert_eq!(size.estimate(slot(49), 6, 600), 600);
        assert_eq!(size.estimate(slot(49), 9, 900), 900);
    }
}
