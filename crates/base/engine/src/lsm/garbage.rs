//! Estimates which share of a tree's bytes belongs to deleted and overwritten values, and keeps needless tombstones out of it.
//!
//! A tombstone does not say how long its value was, so counting tombstones misses a few long values among many short ones.
//! Instead, blocks are sampled at even distances through all files, and each block's key is looked up in the newer runs.

use std::sync::Arc;

use bytes::Bytes;

use super::index::DataBlock;
use super::memtable::Memtable;
use super::resources::StepCounter;
use super::sharing::RECORD_KEY;
use super::tables::Tables;
use crate::{Effort, Result};

const SAMPLES: u64 = 128;
/// A block of this size is mostly one value.
const LONG_BLOCK_BYTES: u64 = 16 << 10;
/// A flush for the sake of space is expected to free at least this.
const FREED_BYTES_MIN: u64 = 1 << 20;
/// What a rewrite needs beside the estimated size of its tables.
const MARGIN_BYTES: u64 = 1 << 20;
/// After so many needed tombstones in a row, only one in so many is looked up. A large deletion would read all that it deletes.
const NEEDED_IN_A_ROW_MAX: u64 = 64;

/// What the samples of one set of tables have shown.
#[derive(Default)]
pub(super) struct Garbage {
    disk_bytes: u64,
    /// The samples whose keys no newer table changes.
    live: Vec<DataBlock>,
    /// How many were deleted, or replaced by a much shorter value.
    freed: u64,
    /// How many are in dropped ranges.
    dropped: u64,
    /// How many were replaced by a value of about their size.
    replaced: u64,
    /// How many are in other runs than the oldest.
    recent: u64,
    defers_merges: bool,
}

/// Decides which tombstones a flush writes. A merge drops a tombstone only in the last level, even if it hides nothing.
pub(super) struct TombstoneFilter {
    /// All that is older than the flush. Merges may replace these tables meanwhile, but they change no key's value.
    older: Tables,
    needed_in_a_row: u64,
    steps: StepCounter,
}

impl TombstoneFilter {
    pub(super) fn over(older: Tables, steps: StepCounter) -> Self {
        TombstoneFilter { older, needed_in_a_row: 0, steps }
    }

    /// Whether the tombstone of a key is written. It is left out only if the key certainly has no value to hide.
    pub(super) fn keeps(&mut self, key: &[u8]) -> bool {
        let is_looked_up = self.needed_in_a_row < NEEDED_IN_A_ROW_MAX
            || self.needed_in_a_row.is_multiple_of(NEEDED_IN_A_ROW_MAX);
        self.steps.add(is_looked_up.into());
        let is_needless = is_looked_up && matches!(self.older.get(key), Ok(None | Some(None)));
        self.needed_in_a_row = if is_needless { 0 } else { self.needed_in_a_row + 1 };
        !is_needless
    }
}

impl Garbage {
    /// Samples tables. It reads from the disk.
    pub(super) fn of(tables: &Tables) -> Result<Self> {
        let mut garbage = Garbage {
            disk_bytes: tables.disk_bytes(),
            defers_merges: tables.defers_merges(),
            ..Garbage::default()
        };
        let runs = tables.runs().count();
        // A long block is sampled many times in a row, and each lookup may decompress another long block.
        let (mut looked_up, mut newer) = (None, None);
        for (run, block) in tables.sample(SAMPLES)? {
            if tables.dropped().contains(&block.last_key) && block.last_key != RECORD_KEY {
                garbage.dropped += 1;
                continue;
            }
            let sample = Some((run, block.last_key.clone()));
            if looked_up != sample {
                (looked_up, newer) = (sample, tables.get_above(run, &block.last_key)?);
            }
            garbage.recent += u64::from(run + 1 < runs);
            match &newer {
                None => garbage.live.push(block),
                Some(newer) if frees(&block, newer.as_ref()) => garbage.freed += 1,
                Some(_) => garbage.replaced += 1,
            }
        }
        Ok(garbage)
    }

    /// Whether a rewrite is worth its work. Unasked, it is once a quarter is freed or a half is replaced: steady overwriting
    /// causes merges anyway.
    pub(super) fn is_worth_rewriting(&self, effort: Option<Effort>) -> bool {
        match effort {
            None => self.is_much(0, 0) || 4 * self.dropped >= SAMPLES,
            Some(_) => (self.freed + self.replaced + self.dropped) * 50 >= SAMPLES,
        }
    }

    /// Whether a flush of these memtables, newest first, would make a rewrite worth its work.
    pub(super) fn is_worth_flushing(&self, memtables: &[Arc<Memtable>]) -> bool {
        let is_freed = |block: &&DataBlock| {
            let newer = memtables.iter().find_map(|memtable| memtable.get(&block.last_key));
            newer.is_some_and(|newer| frees(block, newer.as_ref()))
        };
        let more = self.live.iter().filter(is_freed).count() as u64;
        let bytes = memtables.iter().map(|memtable| memtable.bytes()).sum();
        self.bytes_of(more) >= FREED_BYTES_MIN && self.is_much(more, bytes)
    }

    /// The free space that a rewrite needs: the old files stay until the new ones are complete.
    pub(super) fn bytes_to_rewrite(&self) -> u64 {
        let kept = SAMPLES.saturating_sub(self.freed + self.replaced + self.dropped);
        self.bytes_of(kept + 1) + MARGIN_BYTES
    }

    /// Whether there is much garbage after a flush that frees so many samples, and adds so many bytes.
    fn is_much(&self, more_freed: u64, more_bytes: u64) -> bool {
        let freed = self.freed + more_freed;
        if !self.defers_merges {
            return 4 * freed + 2 * self.replaced >= SAMPLES;
        }
        // New keys need the space of deleted ones again, so that space counts as replaced.
        let more = more_bytes / self.bytes_of(1).max(1);
        let refilled = freed.min((self.recent + more).saturating_sub(self.replaced));
        4 * (freed - refilled) + 2 * (self.replaced + refilled) >= SAMPLES + more
    }

    fn bytes_of(&self, samples: u64) -> u64 {
        self.disk_bytes / SAMPLES * samples
    }
}

/// Whether a newer change to a block's key gives most of the block's space up.
fn frees(block: &DataBlock, newer: Option<&Bytes>) -> bool {
    newer.is_none_or(|value| block.bytes >= LONG_BLOCK_BYTES.max(4 * value.len() as u64))
}
