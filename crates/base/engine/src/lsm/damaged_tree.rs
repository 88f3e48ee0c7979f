//! Merges in a tree that keeps a damaged table, because the tree has no other copy.
//!
//! No merge can read that table, and the table must stay: a read that meets its damage must fail, and not find an older value.
//! So its level and the deeper ones are *frozen*, and the levels above it are merged among themselves. Those merges keep their
//! tombstones, and free nothing in the frozen levels.
//!
//! The library has no merge of chosen tables, only one of whole levels. So a damaged table of the first level, where all
//! flushes go, is moved down with all its neighbours. That gives a deeper level several runs, which the usual merges cannot take.
//! They would sink the newest run below the older ones. Earlier versions have no other merges, so the caller must allow the move.

use std::sync::Arc;

use lsm_tree::compaction::{CompactionStrategy, MoveDown, PullDown};
use lsm_tree::{AbstractTree, Table};

use super::background::OpenTree;
use super::scrub::TableCheck;
use crate::{FileCheck, Result};

/// How many new runs start a merge.
const NEW_RUNS: usize = 4;
/// A level is merged into the next one once that is less than so many times larger.
const RATIO: u64 = 8;
/// New runs are not merged into a level of this size, if there is an empty one above it.
const LEVEL_BYTES: u64 = 256 << 20;
const CHECKED_AT_ONCE_BYTES: u64 = 1 << 20;

/// Whether a level below the first has several runs.
pub(super) fn has_moved_runs(tree: &OpenTree) -> bool {
    tree.tree.current_version().iter_levels().skip(1).any(|it| it.run_count() > 1)
}

/// The first level with a damaged table. It reads all levels but the last, which is the result if those are sound.
pub(super) fn find_frozen_level(tree: &OpenTree) -> Result<u8> {
    let version = tree.tree.current_version();
    let last = version.level_count() as u8 - 1;
    for (number, level) in (0..last).zip(version.iter_levels()) {
        for table in level.iter().flat_map(|run| run.iter()) {
            if is_damaged(tree, table)? {
                return Ok(number);
            }
        }
    }
    Ok(last)
}

/// The next merge or move, if one is due, and the first frozen level after it.
pub(super) fn next_step(tree: &OpenTree, frozen: u8) -> Option<(Arc<dyn CompactionStrategy>, u8)> {
    let version = tree.tree.current_version();
    let sizes = Vec::from_iter(version.iter_levels().map(|it| it.size()));
    let size = |level: u8| sizes[usize::from(level)];
    let first_used = (1..sizes.len() as u8).find(|level| size(*level) > 0);
    if frozen == 0 {
        // The library sorts the moved tables into runs only in a level that has a run already.
        let to = first_used.or((version.l0().run_count() == 1).then_some(sizes.len() as u8 - 1))?;
        return Some((Arc::new(MoveDown(0, to)), to));
    }
    let first_used = first_used.unwrap_or(frozen).min(frozen);
    if let Some(from) = (first_used..frozen - 1).find(|it| size(*it) * RATIO > size(it + 1)) {
        return Some((Arc::new(PullDown(from, from + 1)), frozen));
    }
    let is_closed = first_used == frozen || (size(first_used) > LEVEL_BYTES && first_used > 1);
    let to = first_used - u8::from(is_closed);
    let is_due = version.l0().run_count() >= NEW_RUNS && to > 0;
    is_due.then(|| (Arc::new(PullDown(0, to)) as _, frozen))
}

fn is_damaged(tree: &OpenTree, table: &Table) -> Result<bool> {
    let mut check = TableCheck::new(table.clone(), tree.tree_dir.clone());
    while !tree.orders.is_stopped() {
        match check.step(CHECKED_AT_ONCE_BYTES) {
            Ok(CHECKED_AT_ONCE_BYTES) => {}
            Err(error) if error.is_damage() => {
                check.report(&error);
                return Ok(true);
            }
            end => return end.map(|_| false),
        }
    }
    Ok(false)
}
