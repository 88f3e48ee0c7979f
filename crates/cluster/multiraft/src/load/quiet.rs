//! Follows the shards with slots that are quiet, and finds the neighbours among them that are small enough to merge.
//!
//! A merged shard has at most a quarter of the size and a hundredth of the load that would split it, so it stays whole for long.

use std::time::Duration;

use quorate_core::{GroupId, SortedMap};

use super::busy::{is_sound, split_load};
use super::meter::{LoadSettings, Survey};
use crate::directory::{Directory, ShardEntry};

/// For how long neighbours are quiet until they merge, unless the operator says otherwise.
pub const MERGE_AFTER: Duration = Duration::from_secs(30 * 60);

/// So many quiet shards together have the load of a split.
const QUIET_SHARDS_PER_SPLIT: u32 = 200;
/// So many merged shards together have the size of a split.
const MERGED_SHARDS_PER_SPLIT: u64 = 4;
/// The most that two shards occupy together, because the upper one passes through the log of the lower one.
const MERGED_BYTES_MAX: u64 = 256 << 20;
/// The most merges at a time.
const MERGES_MAX: usize = 4;

/// Since when each quiet shard has been so.
#[derive(Debug, Default)]
pub(super) struct QuietShards(SortedMap<GroupId, Duration>);

impl QuietShards {
    /// A window has ended with these loads. Returns the upper shards of the merges to begin now.
    pub(super) fn take_merges(
        &mut self,
        directory: &Directory,
        survey: &Survey<'_>,
        loads: &SortedMap<GroupId, u32>,
        (settings, now): (&LoadSettings, Duration),
    ) -> Vec<GroupId> {
        let before = std::mem::take(&mut self.0);
        let Some(placement) = directory.placement().filter(|it| it.is_balancing) else {
            return Vec::new();
        };
        let load_max = split_load(directory, settings) / QUIET_SHARDS_PER_SPLIT;
        let quiet = directory.shards().iter().map(ShardEntry::group);
        let quiet = quiet.filter(|group| loads.get(group).is_some_and(|load| *load <= load_max));
        self.0.extend(quiet.map(|group| (group, before.get(&group).copied().unwrap_or(now))));
        let chosen = placement.merge_after_seconds.map(|it| Duration::from_secs(it.into()));
        let after = chosen.unwrap_or(MERGE_AFTER);
        let bytes_max = MERGED_BYTES_MAX.min(placement.split_bytes / MERGED_SHARDS_PER_SPLIT);
        let (mut merges, room) =
            (Vec::new(), MERGES_MAX.saturating_sub(directory.merges().count()));
        if after.is_zero() || bytes_max == 0 {
            return merges;
        }
        for pair in directory.shards().windows(2).filter(|it| it[1].is_split_off_automatically()) {
            let is_due =
                |it: &ShardEntry| self.0.get(&it.group()).is_some_and(|it| *it + after <= now);
            let bytes = |shard| bytes_if_fit(survey, shard);
            if merges.len() < room
                && pair.iter().all(is_due)
                && bytes(&pair[0])
                    .zip(bytes(&pair[1]))
                    .is_some_and(|(a, b)| a.saturating_add(b) <= bytes_max)
            {
                // After a failure, the wait begins again.
                pair.iter().for_each(|it| _ = self.0.remove(&it.group()));
                merges.push(pair[1].group());
            }
        }
        merges
    }
}

/// What a shard's leader occupies; none unless the shard may merge now.
fn bytes_if_fit(survey: &Survey<'_>, shard: &ShardEntry) -> Option<u64> {
    let is_fit = shard.is_idle()
        && !shard.is_pinned()
        && shard.nodes().all(|node| is_sound(survey, node, shard));
    let reports = shard.nodes().filter_map(|node| survey.report(node, shard.group()));
    reports.filter(|it| it.is_serving && is_fit).map(|it| it.bytes).max()
}
