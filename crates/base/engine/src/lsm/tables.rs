//! The files as they are at one moment, for reading.
//!
//! A tree changes its tables under a lock that it holds while it syncs. Readers and writers must not wait for that, so
//! reads bypass the tree: they go to its tables, which never change, and whose files stay for as long as a handle to
//! them exists. Only this file knows how the library lays out a tree; this is why the library's version is pinned.

use std::collections::HashSet;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::table::filter::standard_bloom;
use lsm_tree::{AbstractTree, InternalValue, Slice, Table, TableId};

use super::background::OpenTree;
use super::index::{self, DataBlock};
use super::memtable::Change;
use super::scrub::TableCheck;
use super::tree_dir::TreeDir;
use super::{fault, sharing};
use crate::Result;
use crate::dropped::Dropped;

/// From this average size of its entries on, the merges of a tree cost more than its reads.
const LARGE_ENTRY_BYTES: u64 = 512;

/// The tables of a tree: runs of tables that do not overlap, newest run first.
pub(super) struct Tables {
    runs: Vec<Vec<Table>>,
    /// How many of the runs each level has.
    runs_by_level: Vec<usize>,
    newest_runs: usize,
    newest_bytes: u64,
    disk_bytes: u64,
    /// The ranges that are durably dropped, and their part of `disk_bytes`.
    dropped: Dropped,
    dropped_bytes: u64,
    entries: u64,
    tombstones: u64,
    version: u64,
    may_defer_merges: bool,
    /// Stays for as long as this, and learns of damage.
    tree_dir: Arc<TreeDir>,
}

impl Tables {
    /// The tables that the tree has now.
    pub(super) fn of(tree: &OpenTree) -> Self {
        let version = tree.tree.current_version();
        let runs: Vec<Vec<Table>> =
            version.iter_levels().flat_map(|level| level.iter()).map(|run| run.to_vec()).collect();
        let all = || runs.iter().flatten();
        Tables {
            runs_by_level: version.iter_levels().map(|level| level.run_count()).collect(),
            dropped: Dropped::default(),
            dropped_bytes: 0,
            newest_runs: version.l0().run_count(),
            newest_bytes: version.l0().size(),
            disk_bytes: all().map(|table| table.metadata.file_size).sum(),
            entries: all().map(|table| table.metadata.item_count).sum(),
            tombstones: all().map(Table::tombstone_count).sum(),
            version: version.id(),
            may_defer_merges: tree.defers_merges,
            tree_dir: tree.tree_dir.clone(),
            runs,
        }
    }

    /// The same, with the ranges that are dropped in them. It reads from the disk.
    pub(super) fn with_dropped(self, dropped: Dropped) -> Self {
        Tables { dropped_bytes: sharing::bytes_in(&self, &dropped), dropped, ..self }
    }

    pub(super) fn tree_dir(&self) -> &TreeDir {
        &self.tree_dir
    }

    pub(super) fn dropped(&self) -> &Dropped {
        &self.dropped
    }

    pub(super) fn dropped_bytes(&self) -> u64 {
        self.dropped_bytes
    }

    /// The runs of each level.
    pub(super) fn levels(&self) -> impl Iterator<Item = &[Vec<Table>]> {
        let mut rest = &self.runs[..];
        self.runs_by_level.iter().filter_map(move |count| rest.split_off(..*count))
    }

    /// How often the tree has changed.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// How many runs there are that were not merged yet, each of which a read may have to look into.
    pub(super) fn newest_runs(&self) -> usize {
        self.newest_runs
    }

    /// Whether [`EngineOptions::defers_merges`](super::EngineOptions::defers_merges) applies.
    pub(super) fn defers_merges(&self) -> bool {
        self.may_defer_merges && self.disk_bytes >= self.entries * LARGE_ENTRY_BYTES
    }

    /// How many new runs start a merge. With more than twice as many, merges hurry.
    pub(super) fn runs_to_merge(&self) -> u8 {
        if self.defers_merges() { 8 } else { 4 }
    }

    /// What the files occupy.
    pub(super) fn disk_bytes(&self) -> u64 {
        self.disk_bytes
    }

    /// Whether rewriting everything is worth the space, when nothing else is to be done: where a quarter of the entries
    /// are deletions, or more is in the newest runs than below them. Either way a byte pays for few others.
    pub(super) fn is_worth_rewriting(&self) -> bool {
        // A third are deletions once a cache has replaced all of its keys.
        let parts = if self.defers_merges() { 3 } else { 4 };
        let is_mostly_gone = self.tombstones > 0 && self.tombstones * parts >= self.entries;
        let is_mostly_new = self.newest_runs >= 2 && self.newest_bytes * 2 > self.disk_bytes;
        is_mostly_gone || is_mostly_new
    }

    /// Whether a rewrite could drop anything.
    pub(super) fn may_have_garbage(&self) -> bool {
        self.runs.len() > 1 || self.tombstones > 0 || self.dropped_bytes > 0
    }

    /// About so many data blocks, at even distances through all files, each with the place of its run.
    pub(super) fn sample(&self, count: u64) -> Result<Vec<(usize, DataBlock)>> {
        let mut points =
            (0..count).map(|it| (2 * it + 1) * self.disk_bytes / (2 * count)).peekable();
        let (mut samples, mut start) = (Vec::new(), 0);
        for (place, run) in self.runs.iter().enumerate() {
            for table in run {
                let end = start + table.metadata.file_size;
                let inside = std::iter::from_fn(|| points.next_if(|point| *point < end));
                let offsets: Vec<u64> = inside.map(|point| point - start).collect();
                if !offsets.is_empty() {
                    let blocks = self.read(table, || index::blocks_at(table, &offsets))?;
                    samples.extend(blocks.into_iter().map(|block| (place, block)));
                }
                start = end;
            }
        }
        Ok(samples)
    }

    /// The check of the table with the highest id below this one.
    pub(super) fn scrub(&self, below: TableId) -> Option<crate::Scrub> {
        let older = self.runs.iter().flatten().filter(|table| table.id() < below);
        let table = older.max_by_key(|table| table.id())?.clone();
        Some(Box::new(TableCheck::new(table, self.tree_dir.clone())))
    }

    /// The ids of the tables.
    pub(super) fn ids(&self) -> impl Iterator<Item = TableId> + '_ {
        self.runs.iter().flatten().map(|table| table.id())
    }

    /// How many entries the tables have that merges have replaced in a later set.
    pub(super) fn entries_not_in(&self, later: &Tables) -> u64 {
        self.not_in(later).map(|table| table.metadata.item_count).sum()
    }

    /// Removes the blocks of those tables from the cache. They would stay until it is full, however little data there is.
    pub(super) fn evict_blocks_not_in(&self, later: &Tables, tree_id: u64) {
        for table in self.not_in(later) {
            // Damage in a replaced table harms nobody, and only leaves its blocks in the cache.
            let _ = fault::guarded("read", &table.path, || index::evict_blocks(table, tree_id));
        }
    }

    fn not_in(&self, later: &Tables) -> impl Iterator<Item = &Table> {
        let kept: HashSet<TableId> = later.ids().collect();
        self.runs.iter().flatten().filter(move |table| !kept.contains(&table.id()))
    }

    /// The newest change to a key, if there is one.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>> {
        self.get_above(self.runs.len(), key)
    }

    /// The same, in the runs that are newer than the one at a place.
    pub(super) fn get_above(&self, run: usize, key: &[u8]) -> Result<Option<Option<Bytes>>> {
        let hash = standard_bloom::Builder::get_hash(key);
        for run in &self.runs[..run] {
            let place =
                run.partition_point(|table| *table.metadata.key_range.max().as_ref() < *key);
            let Some(table) = run.get(place) else { continue };
            if *table.metadata.key_range.min().as_ref() > *key {
                continue;
            }
            let found = self.read(table, || table.get(key, u64::MAX, hash))?;
            if let Some(found) = found {
                return Ok(Some(change(found).1));
            }
        }
        Ok(None)
    }

    /// For each run the changes in a range, keys rising or falling.
    pub(super) fn sources<'a>(
        &'a self,
        range: &(Bound<Bytes>, Bound<Bytes>),
        is_rising: bool,
    ) -> impl Iterator<Item = Box<dyn Iterator<Item = Result<Change>> + 'a>> {
        let bounds = (range.0.clone().map(Slice::from), range.1.clone().map(Slice::from));
        self.runs.iter().map(move |run| {
            let first = run.partition_point(|table| is_before(table, &bounds.0));
            let end = run.partition_point(|table| !is_after(table, &bounds.1));
            let tables = run.get(first..end).unwrap_or_default().iter();
            let bounds = bounds.clone();
            // One table after the other, each opened when its turn comes.
            let source: Box<dyn Iterator<Item = Result<Change>> + 'a> = if is_rising {
                Box::new(tables.flat_map(move |table| {
                    let mut pairs = table.range(bounds.clone());
                    self.checked(table, move || pairs.next())
                }))
            } else {
                Box::new(tables.rev().flat_map(move |table| {
                    let mut pairs = table.range(bounds.clone());
                    self.checked(table, move || pairs.next_back())
                }))
            };
            source
        })
    }

    /// The runs, newest first.
    pub(super) fn runs(&self) -> impl Iterator<Item = &[Table]> {
        self.runs.iter().map(Vec::as_slice)
    }

    /// The changes of one table from a key on, up to the first error.
    pub(super) fn changes_from<'a>(
        &'a self,
        table: &'a Table,
        from: Bytes,
    ) -> impl Iterator<Item = Result<Change>> + 'a {
        let mut pairs = table.range(Slice::from(from)..);
        self.checked(table, move || pairs.next())
    }

    /// What a table yields, up to the first error.
    fn checked<'a>(
        &'a self,
        table: &'a Table,
        mut next: impl FnMut() -> Option<lsm_tree::Result<InternalValue>> + 'a,
    ) -> impl Iterator<Item = Result<Change>> + 'a {
        let mut is_over = false;
        std::iter::from_fn(move || {
            if is_over {
                return None;
            }
            let item = self.read(table, || next().transpose());
            is_over = item.is_err();
            item.map(|found| found.map(change)).transpose()
        })
    }

    /// Reads a table. Readers on other threads can tell nobody of damage, so the tree remembers it.
    pub(super) fn read<T>(
        &self,
        table: &Table,
        ask: impl FnOnce() -> lsm_tree::Result<T>,
    ) -> Result<T> {
        let answer = fault::guarded("read", &table.path, ask);
        answer.inspect_err(|error| self.tree_dir.note_damage(error))
    }
}

/// Whether all keys of a table lie before a range that starts so.
fn is_before(table: &Table, start: &Bound<Slice>) -> bool {
    let last = table.metadata.key_range.max();
    match start {
        Bound::Included(key) => last < key,
        Bound::Excluded(key) => last <= key,
        Bound::Unbounded => false,
    }
}

/// Whether all keys of a table lie after a range that ends so.
fn is_after(table: &Table, end: &Bound<Slice>) -> bool {
    let first = table.metadata.key_range.min();
    match end {
        Bound::Included(key) => first > key,
        Bound::Excluded(key) => first >= key,
        Bound::Unbounded => false,
    }
}

fn change(found: InternalValue) -> Change {
    let is_gone = found.key.is_tombstone();
    (found.key.user_key.into(), (!is_gone).then(|| found.value.into()))
}
