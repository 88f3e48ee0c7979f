//! Bounds the memory of merges whose tables have long values.
//!
//! A long value fills a block by itself. A merge holds one decompressed block of each run that it reads. The table that it writes
//! holds dozens more, because each key in its unwritten index is a slice of a block. So such merges begin with fewer runs, write
//! smaller tables, and run one at a time.

use std::collections::HashMap;

use lsm_tree::TableId;
use lsm_tree::compaction::Leveled;

use super::index;
use super::tables::Tables;
use crate::Result;

/// The usual size at which a merge begins its next table.
const TABLE_BYTES: u64 = 64 << 20;
/// About how many blocks the unwritten part of an index refers to.
const INDEXED_BLOCKS: u64 = 64;
/// How many blocks a merge holds beside those of the new runs.
const WORKING_BLOCKS: u64 = 6;
/// The most tables that a tree is divided into for the sake of memory.
const TABLES_MAX: u64 = 512;
/// How many new runs with long values start a merge.
const NEW_RUNS: u8 = 2;

/// How the next merge of a tree runs.
#[derive(Default)]
pub(super) struct MergePlan {
    /// The decompressed size of each table, so that the next plan need not read it again.
    decompressed: HashMap<TableId, u64>,
    /// The size at which the merge begins its next table.
    pub(super) table_bytes: u64,
    /// The approximate memory of the merge; 0 if the tree has no long values.
    pub(super) memory_bytes: u64,
}

impl MergePlan {
    /// Plans a merge whose unwritten index holds about `bytes_max`. It reads from the disk.
    pub(super) fn next(&self, tables: &Tables, bytes_max: u64) -> Result<MergePlan> {
        let (mut decompressed, mut long_bytes, mut longest_block) = (HashMap::new(), 0, 0);
        for table in tables.runs().flatten() {
            let bytes = match self.decompressed.get(&table.id()) {
                Some(bytes) => *bytes,
                None => tables.read(table, || index::decompressed_bytes(table))?,
            };
            decompressed.insert(table.id(), bytes);
            let block_bytes = bytes / table.metadata.data_block_count.max(1);
            if block_bytes > bytes_max / INDEXED_BLOCKS {
                long_bytes += bytes;
                longest_block = block_bytes.max(longest_block);
            }
        }
        let table_bytes = match long_bytes / bytes_max.max(1) {
            0 | 1 => TABLE_BYTES,
            count => (tables.disk_bytes() / count.min(TABLES_MAX)).clamp(1, TABLE_BYTES),
        };
        let memory_bytes = longest_block * (tables.newest_runs() as u64 + WORKING_BLOCKS);
        Ok(MergePlan { decompressed, table_bytes, memory_bytes })
    }

    pub(super) fn has_long_values(&self) -> bool {
        self.memory_bytes > 0
    }

    pub(super) fn strategy(&self) -> Leveled {
        let strategy = Leveled::default().with_table_target_size(self.table_bytes);
        if self.has_long_values() { strategy.with_l0_threshold(NEW_RUNS) } else { strategy }
    }

    /// Whether new runs pile up. The strategy merges nothing into tables that are far above its size, so only a rewrite helps.
    pub(super) fn is_stuck(&self, tables: &Tables) -> bool {
        self.table_bytes < TABLE_BYTES && tables.newest_runs() > usize::from(NEW_RUNS)
    }
}
