//! What engines share, so that a thousand idle ones cost little more than one.

use std::fmt;
use std::num::NonZero;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use lsm_tree::{Cache, DescriptorTable};

use super::budget::Budget;
use super::long_merges::{LongMerges, LongWrites};
use super::ranges::{Pool, RangeLimits};
use super::rows::RowCache;
use super::workers::Workers;

/// How many tables are kept open to be read.
const OPEN_TABLES_MAX: usize = 256;

/// How much [`Resources`] have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// How much memory all memtables may take until the largest are flushed. Writes never wait, so the memtables take more
    /// while the disk is behind.
    pub memtables_bytes: u64,
    /// How much memory keeps blocks that were read.
    pub cache_bytes: u64,
    /// About how much memory the unwritten part of a table may hold, in a merge or an import.
    pub merge_bytes: u64,
    /// How many threads flush at most. As many others merge, so no flush waits for a merge.
    pub threads: NonZero<usize>,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            memtables_bytes: 256 << 20,
            cache_bytes: 128 << 20,
            merge_bytes: 256 << 20,
            threads: NonZero::<usize>::MIN,
        }
    }
}

/// Threads, caches, open files and a memory budget, for any number of engines on any threads. A clone is a handle on
/// the same ones.
#[derive(Clone)]
pub struct Resources {
    // The keys of both caches have the id of the tree, which the library gives out once in a process.
    pub(super) blocks: Arc<Cache>,
    pub(super) files: Arc<DescriptorTable>,
    pub(super) rows: Option<Arc<RowCache>>,
    pub(super) ranges: Arc<Pool>,
    pub(super) steps: StepCounter,
    pub(super) budget: Arc<Budget>,
    pub(super) flushers: Arc<Workers>,
    pub(super) mergers: Arc<Workers>,
    pub(super) long_merges: Arc<LongMerges>,
    pub(super) limits: Limits,
}

/// What [`Resources::steps`] and [`Resources::table_reads`] return. A clone is a handle on the same numbers.
#[derive(Clone, Default)]
pub(super) struct StepCounter(Arc<Counts>);

#[derive(Default)]
struct Counts {
    steps: AtomicU64,
    table_reads: AtomicU64,
}

impl StepCounter {
    pub(super) fn add(&self, steps: u64) {
        if steps > 0 {
            self.0.steps.fetch_add(steps, Ordering::Relaxed);
        }
    }

    pub(super) fn add_table_read(&self) {
        self.0.table_reads.fetch_add(1, Ordering::Relaxed);
    }
}

impl Resources {
    /// New ones. No thread runs until an engine has work.
    pub fn new(limits: Limits) -> Self {
        Resources::with_files(limits, Arc::new(DescriptorTable::new(OPEN_TABLES_MAX)))
    }

    /// Other ones, for engines that must not compete with these. Only the limit on open files is shared.
    pub fn beside(&self, limits: Limits) -> Self {
        Resources::with_files(limits, self.files.clone())
    }

    /// The same, with a cache of so many bytes for single keys and their values. By default, and with 0, there is none.
    pub fn with_rows(self, bytes: u64) -> Self {
        Resources { rows: (bytes > 0).then(|| RowCache::new(bytes)), ..self }
    }

    /// The same, with the cache of rows that other resources have.
    pub fn with_rows_of(self, other: &Resources) -> Self {
        Resources { rows: other.rows.clone(), ..self }
    }

    /// The same, with other settings for the cache of ranges.
    pub fn with_ranges(self, limits: RangeLimits) -> Self {
        Resources { ranges: Pool::new(limits), ..self }
    }

    /// The same resources, whose large merges take turns with these writes.
    pub fn with_long_writes(self, writes: Box<dyn LongWrites>) -> Self {
        Resources { long_merges: Arc::new(LongMerges::beside(writes)), ..self }
    }

    fn with_files(limits: Limits, files: Arc<DescriptorTable>) -> Self {
        Resources {
            blocks: Arc::new(Cache::with_capacity_bytes(limits.cache_bytes)),
            files,
            rows: None,
            ranges: Pool::new(RangeLimits::default()),
            steps: StepCounter::default(),
            budget: Budget::new(limits.memtables_bytes),
            flushers: Workers::new("engine-flush", limits.threads.get()),
            mergers: Workers::new("engine-merge", limits.threads.get()),
            long_merges: Arc::default(),
            limits,
        }
    }

    /// How many threads flush, merge or work on rows now.
    pub fn threads(&self) -> usize {
        let on_rows = self.rows.as_ref().map_or(0, |rows| rows.threads());
        self.flushers.threads() + self.mergers.threads() + on_rows
    }

    /// What the memtables took of memory when their engines were last polled, in bytes.
    pub fn memtables_bytes(&self) -> u64 {
        self.budget.used_bytes()
    }

    /// About what the cached blocks, rows and ranges take of memory, in bytes.
    pub fn cached_bytes(&self) -> u64 {
        self.blocks.size() + self.rows_bytes() + self.ranges_bytes()
    }

    /// About what the cached rows take of memory, in bytes.
    pub fn rows_bytes(&self) -> u64 {
        self.rows.as_ref().map_or(0, |rows| rows.used_bytes())
    }

    /// Sets the size of the cache of rows, if there is one. Rows that no longer fit stay until they are trimmed.
    pub fn resize_rows(&self, bytes: u64) {
        self.rows.iter().for_each(|rows| rows.resize(bytes));
    }

    /// Evicts rows until the others fit, or so many bytes are freed. That takes too long for a thread that serves requests.
    pub fn trim_rows(&self, bytes: u64) {
        self.rows.iter().for_each(|rows| rows.trim(bytes));
    }

    /// About what the cached ranges take of memory, in bytes. Writes count once their engine is polled.
    pub fn ranges_bytes(&self) -> u64 {
        self.ranges.used_bytes()
    }

    /// How many entries the engines have written, scanned, cached, flushed and merged, dead ones included. It measures their
    /// work without a clock. A scan counts when it is dropped. Reads of single keys do not count.
    pub fn steps(&self) -> u64 {
        self.steps.0.steps.load(Ordering::Relaxed)
    }

    /// How many reads of single keys have gone to the tables, because neither a row nor a memtable had the answer.
    pub fn table_reads(&self) -> u64 {
        self.steps.0.table_reads.load(Ordering::Relaxed)
    }
}

impl Default for Resources {
    fn default() -> Self {
        Resources::new(Limits::default())
    }
}

impl fmt::Debug for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resources")
            .field("threads", &self.threads())
            .field("memtables_bytes", &self.memtables_bytes())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::{Batch, Engine, EngineOptions, LsmEngine};

    #[test]
    fn engines_flush_and_close_while_a_merge_of_another_holds_every_merging_thread() {
        let resources = Resources::default();
        let (release, held) = mpsc::channel::<()>();
        resources.mergers.run(u64::MAX, move || while held.recv().is_ok() {}).expect("a thread");
        let dir = tempfile::tempdir().expect("a directory");
        let options = EngineOptions { resources: resources.clone(), ..EngineOptions::default() };
        let mut engine = LsmEngine::open(dir.path(), options).expect("the engine opens");
        for _ in 0..3 {
            let mut batch = Batch::default();
            batch.put("key", "value");
            let written = engine.write(&mut batch);
            engine.flush();
            while engine.poll().expect("the disk is well") < written {
                std::thread::yield_now();
            }
        }
        assert!(resources.mergers.is_crowded(), "the engine's own merge waits");
        engine.close().expect("the disk is well");
        assert!(!resources.mergers.is_crowded(), "a closed engine leaves no job behind");
        drop(release);
    }
}
