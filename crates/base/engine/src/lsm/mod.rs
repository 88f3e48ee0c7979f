//! An engine on a disk: a log-structured merge tree without a log.
//!
//! Writes go to a memtable in memory. When a memtable is full or has to be flushed, it is sealed, and a thread writes it to
//! a table: a file of sorted changes. Another thread merges tables into larger ones, and drops overwritten and deleted
//! values. `benches/ENGINES.md` compares this design with others.
//!
//! *Memory first.* An engine may keep its keys in a hash table too (`rows`). While they fit, no read of a single key reaches a
//! memtable or a file. Its writes are then sorted into memtables only in bulk, or when a scan needs them (`memtables`).
//!
//! *Batches are atomic.* A memtable is sealed only between batches, and becomes part of the tree by renaming one file. So a
//! crash leaves all batches up to some point, each of them complete.
//!
//! *Reads and writes do not wait for the disk's syncs.* They take no lock that is held during a sync: memtables are read
//! without a lock, and tables never change. A view is a handle on the memtables and tables of its moment, and their files
//! stay while it is held.
//!
//! *In short steps.* Both threads write at a bounded rate, so that a node's log and its clients hardly notice them (`steps`).
//!
//! *Many engines* share threads, the block cache, open files and a memory budget ([`Resources`]). They may also share the memory
//! for their rows. An idle engine has no thread.
//!
//! *Space.* Tables are levelled, so overwritten values cost about a tenth of a large tree, and no more than the whole of a
//! small one. Deleted values take space until their tombstones reach the last level. If they are a quarter of all bytes
//! (`garbage`), or tombstones are a quarter of all entries, the whole tree is rewritten without them. That waits until there is
//! no other work, and the disk has room for what remains. A memtable whose deletions free so much is flushed early.
//!
//! *Caches.* A full cache deletes as much as it adds, so these rules would rewrite three old bytes for each new one. With
//! [`EngineOptions::defers_merges`], deleted bytes count as overwritten ones as far as new bytes have taken their place.
//!
//! *Scans do not slow down with history.* A range in which a scan has met many dead entries is cached without them (`ranges`).
//! A flush leaves out the tombstones of keys that no table has, so a short-lived key never reaches the disk (`garbage`).
//!
//! *Splits.* A new engine can begin with the tables of another, and an engine can drop ranges without tombstones (`sharing`).
//!
//! *Damage.* Every block of a table carries a checksum, the list of tables another, the pointer to the tree a third. The
//! library that reads tables panics on some inconsistencies. These panics are caught and reported as damage. A scrub checks a
//! whole table. The blocks around a damaged one can still be read (`salvage`), and the newer tables are still merged
//! (`damaged_tree`).
//!
//! Open first: this file, `background`, `tree_dir`.

mod background;
mod budget;
mod cursor;
mod cut;
mod damaged_tree;
mod fault;
mod garbage;
mod import;
mod index;
mod long_merges;
mod memtable;
mod memtables;
mod merge_plan;
mod partial;
mod ranges;
mod resources;
mod rows;
mod salvage;
mod scan;
mod scrub;
mod sharing;
mod span;
mod spare_record;
mod steps;
mod table_list;
mod tables;
mod tree_dir;
mod workers;

use std::fmt;
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrayvec::ArrayVec;
use bytes::Bytes;
use lsm_tree::config::{CompressionPolicy, PartitioningPolicy};
use lsm_tree::{CompressionType, Config, SequenceNumberCounter};

use crate::{Batch, BatchNumber, Effort, Engine, Reclaim, Result, Size, View};
use background::{Background, OpenTree, Retired};
use budget::Account;
use cut::Cut;
use memtable::Usage;
use memtable::prefetch::GROUP;
use memtables::Memtables;
use partial::Partials;
use ranges::{Ranges, Share};
use rows::{RowReader, Rows};
use scan::Snapshot;
use steps::{MergeInSteps, Orders};
use tree_dir::TreeDir;

pub use import::LsmImport;
pub use long_merges::LongWrites;
pub use ranges::RangeLimits;
pub use resources::{Limits, Resources};

/// How often an engine that is written to checks whether a flush would free much space.
const CHECK_GARBAGE_EVERY: Duration = Duration::from_secs(3);

/// Up to how many sealed memtables a reclaim that is only tried adds one. They pile up on a full disk, and reads look into each.
const SEALED_MAX: usize = 64;

/// How many runs may pile up if damage has left no level to merge them into. The library counts a level's runs in one byte.
const UNMERGED_RUNS_MAX: usize = 200;

/// How many keys a poll passes of a range that a view has asked to be cached: some tens of microseconds of work.
const HINTED_KEYS_MAX: usize = 256;

/// A batch of this size is reported to the budget without waiting for a poll, because a merge may be about to begin.
const LONG_BATCH_BYTES: u64 = 1 << 20;

/// A smaller block cache may have no room for the whole filter of a table, which each read would then load again.
const WHOLE_FILTERS_FROM_BYTES: u64 = 64 << 20;

/// How values are kept in files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// As they are.
    None,
    /// With LZ4.
    #[default]
    Lz4,
}

/// What may be chosen about an engine. All of it may change from one opening to the next.
#[derive(Clone, Debug)]
pub struct EngineOptions {
    /// At what size a memtable is flushed without being asked. Several of them may be in memory at a time.
    pub memtable_bytes: u64,
    /// What it shares with other engines. By default it has its own.
    pub resources: Resources,
    /// How what is written from now on is kept.
    pub compression: Compression,
    /// Whether a tree with large entries writes less, and has more runs and garbage instead. Filters hide the further runs from
    /// reads of single keys, but not from scans.
    pub defers_merges: bool,
    /// Keys that begin with one of these bytes get no rows. That suits keys that are only scanned.
    pub rowless: &'static [u8],
    /// Is told how long each flush took.
    pub observer: FlushObserver,
}

/// A function that is called after each flush with the time that it took, on the thread that flushes.
#[derive(Clone, Default)]
pub struct FlushObserver(Option<Arc<dyn Fn(Duration) + Send + Sync>>);

impl FlushObserver {
    /// An observer that calls this function.
    pub fn new(observe: impl Fn(Duration) + Send + Sync + 'static) -> Self {
        FlushObserver(Some(Arc::new(observe)))
    }

    fn tell(&self, took: Duration) {
        if let Some(observe) = &self.0 {
            observe(took);
        }
    }
}

impl fmt::Debug for FlushObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FlushObserver").field(&self.0.is_some()).finish()
    }
}

impl Default for EngineOptions {
    fn default() -> Self {
        EngineOptions {
            memtable_bytes: 64 << 20,
            resources: Resources::default(),
            compression: Compression::default(),
            defers_merges: false,
            rowless: &[],
            observer: FlushObserver::default(),
        }
    }
}

/// An engine on a disk (see the [module](self)). Dropped, it behaves as if it had crashed; [`LsmEngine::close`] flushes
/// first.
pub struct LsmEngine {
    dir: PathBuf,
    options: EngineOptions,
    account: Account,
    /// Of the memory for cached ranges.
    share: Arc<Share>,
    /// The map as it is now.
    now: Snapshot,
    /// Its keys once more, to be found faster. If the map changes in any other way than by a batch, they are opened again.
    rows: Option<Rows>,
    /// The last batch of each sealed memtable, in the order of the snapshot.
    sealed_upto: Vec<BatchNumber>,
    /// When the memtables were last sealed.
    filled_since: Instant,
    garbage_checked_at: Instant,
    written: BatchNumber,
    durable: BatchNumber,
    is_merging: bool,
    merge_bytes: u64,
    /// What the tables occupied without the dropped ranges, when the last range was dropped.
    kept_bytes: u64,
    /// Whether the rows were opened again because the tree keeps damage.
    has_accepted_damage: bool,
    background: Background,
    /// Of trees whose place was taken, until their jobs have ended.
    leaving: Vec<Background>,
    /// Trees that were not adopted after all, and that the pointer may name.
    doubtful: Vec<Arc<TreeDir>>,
    partials: Partials,
}

impl LsmEngine {
    /// Opens the engine in a directory, which is made if it is missing. Views of an earlier engine there may lose their files.
    pub fn open(dir: impl AsRef<Path>, options: EngineOptions) -> Result<Self> {
        let dir = dir.as_ref().to_path_buf();
        let (tree_dir, is_new) = tree_dir::open(&dir)?;
        let tree = open_tree(tree_dir, &options)?;
        if is_new {
            tree_dir::point_to(&dir, &tree.tree_dir)?;
        }
        let dropped = sharing::recorded_in(&tables::Tables::of(&tree))?;
        let partials = Partials::open(&dir, &tree.tree_dir, &options);
        tree_dir::remove_others(&dir, &tree.tree_dir, &|other| partials.has(other))?;
        let (background, tables) = Background::start(tree, BatchNumber(0), &dropped);
        let share = options.resources.ranges.share();
        let (ranges, steps) = (share.open(), options.resources.steps.clone());
        let now = Snapshot { memtables: Memtables::default(), tables, dropped, ranges, steps };
        Ok(LsmEngine {
            dir,
            account: options.resources.budget.account(),
            share,
            rows: open_rows(&options, &now),
            options,
            sealed_upto: Vec::new(),
            filled_since: Instant::now(),
            garbage_checked_at: Instant::now(),
            written: BatchNumber(0),
            durable: BatchNumber(0),
            is_merging: false,
            merge_bytes: 0,
            kept_bytes: 0,
            has_accepted_damage: false,
            now,
            background,
            leaving: Vec::new(),
            doubtful: Vec::new(),
            partials,
        })
    }

    /// Flushes, and waits until all is durable.
    pub fn close(mut self) -> Result<()> {
        self.flush();
        while self.poll()? < self.written {
            self.background.wait(self.written);
        }
        Ok(())
    }

    /// Whether each key has a row, so that no read of a short value or of a missing key reaches a file.
    pub fn has_all_rows(&self) -> bool {
        self.rows.as_ref().is_some_and(Rows::are_complete)
    }

    /// Picks up what was done behind.
    fn pick_up(&mut self) -> Result<()> {
        let progress = self.background.progress();
        self.durable = self.durable.max(progress.durable);
        self.is_merging = progress.is_merging;
        self.merge_bytes = progress.merge_bytes;
        // Of the sealed memtables the oldest is last.
        let flushed = self.sealed_upto.iter().rev().take_while(|upto| **upto <= progress.durable);
        let kept = self.sealed_upto.len() - flushed.count();
        self.sealed_upto.truncate(kept);
        if !Arc::ptr_eq(&self.now.tables, &progress.tables) {
            let memtables = self.now.memtables.keep_sealed(kept);
            let tables = std::mem::replace(&mut self.now.tables, progress.tables);
            self.background.retire(Retired {
                memtables,
                tables: vec![tables],
                ..Retired::default()
            });
        }
        if !progress.reclaimed.is_empty() {
            self.background.retire(Retired { reclaimed: progress.reclaimed, ..Retired::default() });
        }
        self.leaving.retain(|background| !background.has_stopped());
        progress.error.map_or(Ok(()), Err)
    }

    /// Makes sure that the pointer names the tree in use. Until it does, a restart may find another, so nothing is durable.
    fn mend_pointer(&mut self) -> Result<()> {
        if !self.doubtful.is_empty() {
            tree_dir::point_to(&self.dir, self.background.tree_dir())?;
            self.doubtful.drain(..).for_each(|tree_dir| tree_dir.give_up(true));
        }
        Ok(())
    }

    fn reopen_rows(&mut self) {
        // The old rows make room before the warm-up of the new ones begins.
        self.rows = None;
        self.rows = open_rows(&self.options, &self.now);
    }

    /// Tells the budget what the memtables take.
    fn report(&mut self) {
        let (active, sealed) = self.now.memtables.usage();
        self.account.report(active.footprint(), sealed.footprint());
    }

    /// Passes some keys of a range in which a view has met many dead entries, so that the range is cached.
    fn follow_hint(&self) {
        let Some((start, end)) = self.now.ranges.take_hint() else { return };
        // An error ends the hint. If it is damage, the tree remembers it.
        let mut passed = self.now.pass(start.upto(&end)).map_while(Result::ok);
        if let Some((last, _)) = passed.nth(HINTED_KEYS_MAX) {
            self.now.ranges.hint(&Cut::past(last, true), &end);
        }
    }

    /// Whether the memtable deletes so much of the tables that it should not wait until it is full.
    fn frees_much(&mut self) -> bool {
        if self.active().bytes == 0 || self.garbage_checked_at.elapsed() < CHECK_GARBAGE_EVERY {
            return false;
        }
        self.garbage_checked_at = Instant::now();
        self.background.garbage().is_worth_flushing(self.now.memtables.active())
    }

    /// The size of the changes that are not sealed.
    fn active(&self) -> Usage {
        self.now.memtables.usage().0
    }
}

impl fmt::Debug for LsmEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LsmEngine").finish_non_exhaustive()
    }
}

impl View for LsmEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        match &self.rows {
            Some(rows) => rows.get(key, &self.now),
            None => self.now.get(key),
        }
    }

    fn scan(
        &self,
        range: impl RangeBounds<Bytes>,
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes)>> {
        self.now.scan((range.start_bound().cloned(), range.end_bound().cloned()))
    }

    fn pass(
        &self,
        range: impl RangeBounds<Bytes>,
    ) -> impl Iterator<Item = Result<(Bytes, Option<Bytes>)>> {
        self.now.pass((range.start_bound().cloned(), range.end_bound().cloned()))
    }
}

impl Engine for LsmEngine {
    type View = LsmView;
    type Import = LsmImport;

    fn prefetch(&self, mut keys: impl Iterator<Item = Bytes>, will_write: bool) {
        loop {
            let group: ArrayVec<Bytes, GROUP> = keys.by_ref().take(GROUP).collect();
            let group: ArrayVec<&[u8], GROUP> = group.iter().map(|key| &key[..]).collect();
            // Most reads end in the rows, if there are any. A write is more often that of a new key.
            if self.rows.as_ref().is_none_or(|rows| !rows.prefetch(&group) && will_write) {
                self.now.memtables.all().iter().for_each(|memtable| memtable.prefetch(&group));
            }
            if !group.is_full() {
                return;
            }
        }
    }

    fn write(&mut self, batch: &mut Batch) -> BatchNumber {
        self.now.steps.add(batch.changes().len() as u64);
        Ranges::write(&mut self.now.ranges, batch.changes());
        let values = batch.changes().iter().flat_map(|(_, value)| value);
        let is_long = values.map(|value| value.len() as u64).sum::<u64>() >= LONG_BATCH_BYTES;
        match &self.rows {
            Some(rows) => rows.write(batch, &mut self.now.memtables),
            None => self.now.memtables.insert(batch.drain()),
        }
        self.now.memtables.sort_if_full();
        if is_long {
            self.report();
        }
        self.written.0 += 1;
        self.written
    }

    fn view(&self) -> LsmView {
        LsmView { snapshot: Arc::new(self.now.clone()), rows: self.rows.as_ref().map(Rows::reader) }
    }

    fn flush(&mut self) {
        let sealed = self.sealed_upto.first().copied().unwrap_or(self.durable);
        if sealed == self.written {
            return;
        }
        let upto = self.written;
        let filled_in = std::mem::replace(&mut self.filled_since, Instant::now()).elapsed();
        let sealed = self.now.memtables.seal();
        sealed.iter().for_each(|_| self.sealed_upto.insert(0, upto));
        self.background.flush(sealed, upto, filled_in);
        self.report();
    }

    fn poll(&mut self) -> Result<BatchNumber> {
        let picked_up = self.pick_up();
        self.follow_hint();
        self.share.settle();
        self.report();
        if self.active().footprint() >= self.options.memtable_bytes
            || self.account.is_due()
            || self.frees_much()
        {
            self.flush();
        }
        // A damaged engine fails every poll, and is still written to.
        picked_up.and(self.mend_pointer())?;
        Ok(self.durable)
    }

    fn poll_despite_damage(&mut self, may_move: bool) -> Result<BatchNumber> {
        match self.poll() {
            Err(error)
                if error.is_damage() && self.now.tables.newest_runs() < UNMERGED_RUNS_MAX =>
            {
                self.background.accept_damage(may_move);
                // A row would let a write to a damaged key succeed, and the replay after a crash could not repeat that write.
                if !std::mem::replace(&mut self.has_accepted_damage, true) {
                    self.reopen_rows();
                }
                self.mend_pointer()?;
                self.background.flush_error().map_or(Ok(self.durable), Err)
            }
            polled => polled,
        }
    }

    fn size(&self) -> Size {
        let (active, sealed) = self.now.memtables.usage();
        Size {
            disk_bytes: self.disk_bytes(),
            unflushed_bytes: (active + sealed).bytes,
            fresh_bytes: active.footprint(),
            memory_bytes: (active + sealed).footprint(),
            merge_bytes: self.merge_bytes,
            is_merging: self.is_merging,
        }
    }

    fn reclaim(&mut self, effort: Effort) -> Reclaim {
        if effort == Effort::Full || self.sealed_upto.len() < SEALED_MAX {
            self.flush();
        }
        self.is_merging = true;
        self.background.reclaim(self.sealed_upto.first().copied().unwrap_or(self.durable), effort)
    }

    fn scrub(&self, below: u64) -> Option<crate::Scrub> {
        self.now.tables.scrub(below)
    }

    fn salvage(&self, from: Bytes) -> impl Iterator<Item = Result<(Bytes, Option<Bytes>)>> {
        self.now.salvage(from, &|_, _| {})
    }

    fn import(&mut self) -> Result<LsmImport> {
        self.mend_pointer()?;
        let tree_dir = tree_dir::beside(&self.dir, self.background.tree_dir())?;
        Ok(LsmImport::new(open_tree(tree_dir, &self.options)?))
    }

    fn adopt(&mut self, import: LsmImport) -> Result<()> {
        self.discard_partial_imports();
        let (tree, dropped) = import.finish()?;
        let tree_dir = tree.tree_dir.clone();
        let adopted = BatchNumber(self.written.0 + 1);
        let (background, tables) = Background::start(tree, adopted, &dropped);
        if let Err(error) = tree_dir::point_to(&self.dir, &tree_dir) {
            if !tree_dir.is_given_up() {
                self.doubtful.push(tree_dir);
            }
            return Err(error);
        }
        let old = std::mem::replace(&mut self.background, background);
        let (ranges, steps) = (self.share.open(), self.now.steps.clone());
        let new = Snapshot { memtables: Memtables::default(), tables, dropped, ranges, steps };
        let now = std::mem::replace(&mut self.now, new);
        self.reopen_rows();
        self.has_accepted_damage = false;
        old.tree_dir().give_up(true);
        old.retire(Retired {
            memtables: now.memtables.into_all(),
            tables: vec![now.tables],
            ranges: vec![now.ranges],
            ..Retired::default()
        });
        old.stop();
        self.leaving.push(old);
        self.sealed_upto.clear();
        self.written = adopted;
        self.durable = adopted;
        self.report();
        Ok(())
    }
}

/// An [`LsmEngine`] as it was.
#[derive(Clone)]
pub struct LsmView {
    snapshot: Arc<Snapshot>,
    rows: Option<RowReader>,
}

impl fmt::Debug for LsmView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LsmView").finish_non_exhaustive()
    }
}

impl LsmView {
    /// See [`AnyView::salvage`](crate::AnyView::salvage).
    pub(crate) fn salvage<'a>(
        &'a self,
        from: Bytes,
        on_damage: crate::OnDamage<'a>,
    ) -> impl Iterator<Item = Result<(Bytes, Option<Bytes>)>> + 'a {
        self.snapshot.salvage(from, on_damage)
    }
}

impl View for LsmView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let known = self.rows.as_ref().and_then(|rows| rows.get(key, &self.snapshot));
        known.map_or_else(|| self.snapshot.get(key), Ok)
    }

    fn scan(
        &self,
        range: impl RangeBounds<Bytes>,
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes)>> {
        self.snapshot.scan((range.start_bound().cloned(), range.end_bound().cloned()))
    }

    fn pass(
        &self,
        range: impl RangeBounds<Bytes>,
    ) -> impl Iterator<Item = Result<(Bytes, Option<Bytes>)>> {
        self.snapshot.pass((range.start_bound().cloned(), range.end_bound().cloned()))
    }
}

/// The rows of a map, if the engine has memory for rows. They begin to warm up.
fn open_rows(options: &EngineOptions, now: &Snapshot) -> Option<Rows> {
    options.resources.rows.as_ref().map(|cache| Rows::open(cache, options.rowless, now))
}

/// Opens the tree in a directory, or makes it.
fn open_tree(tree_dir: Arc<TreeDir>, options: &EngineOptions) -> Result<OpenTree> {
    let resources = options.resources.clone();
    let orders = Arc::new(Orders::default());
    let merges = MergeInSteps {
        orders: orders.clone(),
        tables: tree_dir.tables(),
        mergers: resources.mergers.clone(),
    };
    let compression = match options.compression {
        Compression::None => CompressionType::None,
        Compression::Lz4 => CompressionType::Lz4,
    };
    let is_small = resources.limits.cache_bytes < WHOLE_FILTERS_FROM_BYTES;
    let filters = PartitioningPolicy::new([false, is_small, is_small, true]);
    let tree = fault::guarded("open", tree_dir.path(), || {
        // The numbers that the library counts are for trees that keep old versions; ours does not.
        let unused = SequenceNumberCounter::default;
        Config::new(tree_dir.path(), unused(), unused())
            .use_cache(resources.blocks.clone())
            .use_descriptor_table(Some(resources.files.clone()))
            .data_block_compression_policy(CompressionPolicy::all(compression))
            // Until a merge writes an index block, each key in it keeps a whole decompressed data block in memory. With one
            // index block for a table, long values that compress well take gigabytes.
            .index_block_partitioning_policy(PartitioningPolicy::new([false, true]))
            .filter_block_partitioning_policy(filters)
            .with_compaction_filter_factory(Some(Arc::new(merges)))
            .open()
            .map_err(|error| fault::of_opening(error, &tree_dir.tables()))
    })?;
    Ok(OpenTree {
        tree,
        tree_dir,
        orders,
        observer: options.observer.clone(),
        resources,
        defers_merges: options.defers_merges,
    })
}
