//! A shard's leader reports its size to the directory, for the balancer.
//!
//! Each report is an entry of root's log, and the size of a store swings with its flushes and merges. So only a large change
//! that lasts is reported.

use quorate_core::{GroupId, SortedMap};

use crate::directory::{Directory, ShardEntry};
use crate::{Host, Shards};

/// A change is large if it is at least this, and a quarter of the reported size.
const STEP_BYTES_MIN: u64 = 32 << 20;
/// For how many surveys in a row it must have been seen.
const SURVEYS_MIN: u32 = 30;

impl Shards {
    pub(super) fn survey_sizes(&mut self, groups: &[GroupId], host: &Host) {
        let placed = groups.iter().filter_map(|group| host.directory().placed_shard(*group));
        let resized = placed.filter(|shard| host.has_level() && self.new_size(shard).is_some());
        let seen = |group| self.resized.get(&group).map_or(1, |surveys| surveys.saturating_add(1));
        self.resized = resized.map(|shard| (shard.group(), seen(shard.group()))).collect();
    }

    /// The next directory, if there are sizes to report.
    pub(super) fn due_sizes(&self, directory: &Directory) -> Option<Directory> {
        let due = self.resized.iter().filter(|(_, surveys)| **surveys >= SURVEYS_MIN);
        let sizes = due
            .filter_map(|(group, _)| Some((*group, self.new_size(directory.shard(*group)?)?)))
            .collect::<SortedMap<_, _>>();
        (!sizes.is_empty()).then(|| directory.with_sizes(&sizes))
    }

    /// The size of a shard that is led from here, if it is far from the reported one.
    fn new_size(&self, shard: &ShardEntry) -> Option<u64> {
        let bytes = self.get(shard.group()).filter(|it| it.raft.is_leader())?.occupied_bytes();
        (bytes.abs_diff(shard.bytes()) >= STEP_BYTES_MIN.max(shard.bytes() / 4)).then_some(bytes)
    }
}
