//! The two jobs of a tree: one writes memtables to files, the other merges files. They run on shared threads, and only if
//! there is work. A job does one flush or one turn of merges, and then queues up again behind those of other trees.
//!
//! While they work, neither holds a lock that readers or the writer need. Their results become visible as a new set of
//! tables, which the engine adopts when it is polled.

use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use lsm_tree::{AbstractTree, AnyTree, InternalValue, SeqNo, Table, ValueType};
use quorate_core::lock;

use super::garbage::{Garbage, TombstoneFilter};
use super::long_merges::MergeTurn;
use super::memtable::Memtable;
use super::merge_plan::MergePlan;
use super::ranges::Ranges;
use super::scan::Merge;
use super::sharing::{self, RECORD_KEY};
use super::steps::{Orders, Steps, stopped};
use super::tables::Tables;
use super::tree_dir::{self, TreeDir};
use super::{FlushObserver, Resources, damaged_tree, fault, spare_record};
use crate::dropped::Dropped;
use crate::reclaim::Completion;
use crate::{BatchNumber, DiskSpace, Effort, EngineError, Reclaim, Result};

/// How long after an error nothing is tried again.
const PAUSE: Duration = Duration::from_millis(100);
/// The same after damage. The next attempt will probably write as much, and fail at the same block.
const PAUSE_AFTER_DAMAGE: Duration = Duration::from_secs(60);

/// How long the thread that frees a memtable leaves the allocator to others before it goes on.
const PAUSE_BETWEEN_FREES: Duration = Duration::from_millis(1);

/// Old versions are never read: a view holds the memtables and tables that it reads.
const KEEP_NO_OLD_VERSIONS: SeqNo = SeqNo::MAX;

/// A tree, where it is, and what its jobs tell each other.
pub(super) struct OpenTree {
    pub(super) tree: AnyTree,
    pub(super) tree_dir: Arc<TreeDir>,
    pub(super) orders: Arc<Orders>,
    pub(super) observer: FlushObserver,
    pub(super) resources: Resources,
    pub(super) defers_merges: bool,
}

impl Drop for OpenTree {
    fn drop(&mut self) {
        let tables = fault::guarded("close", self.tree_dir.path(), || {
            Ok(self.tree.current_version().iter_tables().map(Table::id).collect())
        });
        let tables = tables.unwrap_or_default();
        self.tree_dir.close_files_at_end(self.resources.files.clone(), self.tree.id(), tables);
    }
}

/// A memtable that is written to no more, and the last batch in it.
#[derive(Clone)]
pub(super) struct Sealed {
    pub(super) memtable: Arc<Memtable>,
    pub(super) upto: BatchNumber,
}

/// What the engine learns when it is polled.
pub(super) struct Progress {
    pub(super) tables: Arc<Tables>,
    pub(super) durable: BatchNumber,
    pub(super) is_merging: bool,
    pub(super) merge_bytes: u64,
    pub(super) error: Option<EngineError>,
    /// The reclaims that end once the tables before these are removed.
    pub(super) reclaimed: Vec<Completion>,
}

/// A reclaim that waits for a merge.
struct Wanted {
    /// The batch that must be durable first.
    upto: BatchNumber,
    effort: Effort,
    completion: Completion,
}

/// The jobs of a tree, and what they share with the engine. When it is dropped, they have ended.
pub(super) struct Background {
    shared: Arc<Shared>,
}

struct Shared {
    tree: OpenTree,
    state: Mutex<State>,
    /// A job has ended.
    changed: Condvar,
}

#[derive(Clone, Copy)]
enum Job {
    /// It also frees what is retired.
    Flush,
    Merge,
}

/// How a merge has ended without an error of the tree.
enum Merged {
    /// It is done, or was not due.
    Done,
    /// A rewrite was due, and was not begun.
    LacksSpace(EngineError),
}

/// What the engine reads no more. It takes a while to free a memtable, or to remove the files of tables, so the thread that
/// flushes does it, and not the one that writes.
#[derive(Default)]
pub(super) struct Retired {
    pub(super) memtables: Vec<Arc<Memtable>>,
    pub(super) tables: Vec<Arc<Tables>>,
    pub(super) ranges: Vec<Arc<Ranges>>,
    pub(super) reclaimed: Vec<Completion>,
}

struct State {
    /// Oldest first.
    sealed: VecDeque<Sealed>,
    tables: Arc<Tables>,
    durable: BatchNumber,
    /// A caller waits until this batch is durable.
    awaited: BatchNumber,
    has_new_tables: bool,
    flushing: Attempts,
    merging: Attempts,
    /// All tables that ever were part of the tree since it was opened.
    known: HashSet<u64>,
    retired: Retired,
    /// Whether a failed attempt may have left files. Until they are removed, no table is begun.
    has_strays: bool,
    /// The last estimate. It is renewed whenever the merges have come to rest.
    garbage: Arc<Garbage>,
    /// The plan of the last merge.
    plan: Arc<MergePlan>,
    wanted: Vec<Wanted>,
    reclaimed: Vec<Completion>,
    damage: KeptDamage,
    /// Whether a damaged table may leave the first level.
    may_move: bool,
}

/// Whether the merges go [around damage](damaged_tree).
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeptDamage {
    None,
    Unlocated,
    /// The first frozen level.
    From(u8),
}

/// How a job fares with its work.
#[derive(Default)]
struct Attempts {
    /// Whether the job waits for a thread, or runs.
    is_under_way: bool,
    /// Why the last one failed that has ended.
    error: Option<EngineError>,
    /// After a failure, the next one waits until the engine is polled at this time or later.
    held_until: Option<Instant>,
}

impl Attempts {
    fn fail(&mut self, error: EngineError) {
        let pause = if error.is_damage() { PAUSE_AFTER_DAMAGE } else { PAUSE };
        self.error = Some(error);
        self.held_until = Some(Instant::now() + pause);
    }

    fn is_held(&self) -> bool {
        self.held_until.is_some()
    }

    /// Allows another attempt if it is time. Returns whether that is new.
    fn release(&mut self) -> bool {
        self.held_until.take_if(|until| *until <= Instant::now()).is_some()
    }
}

impl State {
    fn attempts(&mut self, job: Job) -> &mut Attempts {
        match job {
            Job::Flush => &mut self.flushing,
            Job::Merge => &mut self.merging,
        }
    }

    fn may_flush(&self) -> bool {
        !self.sealed.is_empty() && !self.flushing.is_held() && !self.has_strays
    }

    fn may_merge(&self) -> bool {
        let is_wanted = self.wanted.iter().any(|wanted| wanted.upto <= self.durable);
        (self.has_new_tables || is_wanted) && !self.merging.is_held() && !self.has_strays
    }
}

impl Background {
    /// Begins to look after a tree, whose tables have the record of these ranges.
    pub(super) fn start(
        tree: OpenTree,
        durable: BatchNumber,
        dropped: &Dropped,
    ) -> (Self, Arc<Tables>) {
        let tables = Arc::new(Tables::of(&tree).with_dropped(dropped.clone()));
        tree.orders.discard(dropped);
        if !dropped.ranges().is_empty() {
            spare_record::write(&tree.tree_dir, &sharing::encode(dropped));
        }
        let state = State {
            sealed: VecDeque::new(),
            known: tables.ids().collect(),
            tables: tables.clone(),
            durable,
            awaited: durable,
            has_new_tables: tables.ids().next().is_some(),
            flushing: Attempts::default(),
            merging: Attempts::default(),
            retired: Retired::default(),
            has_strays: false,
            garbage: Arc::default(),
            plan: Arc::default(),
            wanted: Vec::new(),
            reclaimed: Vec::new(),
            damage: match damaged_tree::has_moved_runs(&tree) {
                true => KeptDamage::Unlocated,
                false => KeptDamage::None,
            },
            may_move: false,
        };
        let shared = Arc::new(Shared { tree, state: Mutex::new(state), changed: Condvar::new() });
        shared.schedule(&mut lock(&shared.state));
        (Background { shared }, tables)
    }

    pub(super) fn tree_dir(&self) -> &TreeDir {
        &self.shared.tree.tree_dir
    }

    /// Hands over memtables, newest first, which were filled in this time. They become durable together, with the batch `upto`.
    pub(super) fn flush(&self, sealed: Vec<Arc<Memtable>>, upto: BatchNumber, filled_in: Duration) {
        self.shared.tree.orders.note_filled(sealed.iter().map(|it| it.bytes()).sum(), filled_in);
        let mut state = lock(&self.shared.state);
        state.sealed.extend(sealed.into_iter().rev().map(|memtable| Sealed { memtable, upto }));
        self.shared.schedule(&mut state);
    }

    /// Has the garbage dropped once a batch is durable.
    pub(super) fn reclaim(&self, upto: BatchNumber, effort: Effort) -> Reclaim {
        let (reclaim, completion) = Reclaim::begin();
        let mut state = lock(&self.shared.state);
        // The caller must not wait out the pause after damage.
        let has_met_damage = state.merging.error.as_ref().is_some_and(EngineError::is_damage);
        state.merging.held_until.take_if(|_| has_met_damage);
        state.wanted.push(Wanted { upto, effort, completion });
        self.shared.tree.orders.set_reclaiming(true);
        self.shared.schedule(&mut state);
        reclaim
    }

    pub(super) fn garbage(&self) -> Arc<Garbage> {
        lock(&self.shared.state).garbage.clone()
    }

    /// What was done. What failed is tried again from here on, and stays an error until it succeeds.
    pub(super) fn progress(&self) -> Progress {
        let mut state = lock(&self.shared.state);
        if state.flushing.release() | state.merging.release() {
            self.shared.schedule(&mut state);
        }
        let State { flushing, merging, .. } = &*state;
        let found = self.tree_dir().damage();
        let error = found.or(flushing.error.as_ref()).or(merging.error.as_ref()).cloned();
        let is_merging = state.has_new_tables || merging.is_under_way || !state.wanted.is_empty();
        let reclaimed = std::mem::take(&mut state.reclaimed);
        let delays_writes = is_merging
            && !error.as_ref().is_some_and(EngineError::is_damage)
            && !self.shared.tree.resources.long_merges.awaits_writes();
        Progress {
            tables: state.tables.clone(),
            durable: state.durable,
            is_merging,
            merge_bytes: if delays_writes { state.plan.memory_bytes } else { 0 },
            error,
            reclaimed,
        }
    }

    /// Has the merges go on around the damage, which no other map will replace.
    pub(super) fn accept_damage(&self, may_move: bool) {
        let mut state = lock(&self.shared.state);
        let is_news = std::mem::replace(&mut state.may_move, may_move) != may_move;
        if is_news || matches!(state.damage, KeptDamage::None | KeptDamage::Unlocated) {
            (state.damage, state.has_new_tables) = (KeptDamage::Unlocated, true);
            state.merging.held_until = None;
            self.shared.schedule(&mut state);
        }
    }

    /// Why the last flush has failed, if it has.
    pub(super) fn flush_error(&self) -> Option<EngineError> {
        lock(&self.shared.state).flushing.error.clone()
    }

    /// Frees what is read no more, elsewhere.
    pub(super) fn retire(&self, retired: Retired) {
        let mut state = lock(&self.shared.state);
        state.retired.memtables.extend(retired.memtables);
        state.retired.tables.extend(retired.tables);
        state.retired.ranges.extend(retired.ranges);
        state.retired.reclaimed.extend(retired.reclaimed);
        self.shared.schedule(&mut state);
    }

    /// Has the flushes up to a batch take no pauses.
    pub(super) fn hurry(&self, upto: BatchNumber) {
        lock(&self.shared.state).awaited = upto;
    }

    /// Waits until a batch is durable, or something went wrong.
    pub(super) fn wait(&self, upto: BatchNumber) {
        let mut state = lock(&self.shared.state);
        state.awaited = upto;
        let is_waiting = |state: &mut State| {
            state.durable < upto && !state.flushing.is_held() && !state.merging.is_held()
        };
        drop(self.shared.changed.wait_while(state, is_waiting));
    }

    /// Asks the jobs to stop. What is retired is still freed.
    pub(super) fn stop(&self) {
        let mut state = lock(&self.shared.state);
        self.shared.tree.orders.stop();
        self.shared.schedule(&mut state);
    }

    pub(super) fn has_stopped(&self) -> bool {
        // Each job has a handle.
        Arc::strong_count(&self.shared) == 1
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let OpenTree { tree, orders, resources, .. } = &self.shared.tree;
        // Under the lock, so that no merge is queued from here on.
        let state = lock(&self.shared.state);
        orders.stop();
        drop(state);
        // The merge first: when it ends, it may queue the other job.
        resources.mergers.cancel(tree.id());
        resources.flushers.cancel(tree.id());
    }
}

impl Shared {
    fn is_stopped(&self) -> bool {
        self.tree.orders.is_stopped()
    }

    /// Queues the jobs that have work.
    fn schedule(self: &Arc<Self>, state: &mut State) {
        let Retired { memtables, tables, ranges, reclaimed } = &state.retired;
        let has_retired = memtables.len() + tables.len() + ranges.len() + reclaimed.len() > 0;
        let is_flush_due = match self.is_stopped() {
            true => !state.sealed.is_empty(),
            false => state.may_flush(),
        };
        if has_retired || is_flush_due {
            self.queue(Job::Flush, state);
        }
        if state.may_merge() && !self.is_stopped() {
            self.queue(Job::Merge, state);
        }
    }

    fn queue(self: &Arc<Self>, job: Job, state: &mut State) {
        let attempts = state.attempts(job);
        if attempts.is_under_way {
            return;
        }
        let OpenTree { tree, tree_dir, resources, .. } = &self.tree;
        let workers = match job {
            Job::Flush => &resources.flushers,
            Job::Merge => &resources.mergers,
        };
        let shared = self.clone();
        match workers.run(tree.id(), move || shared.run(job)) {
            Ok(()) => attempts.is_under_way = true,
            Err(error) => {
                attempts.fail(fault::of_system(&error, "start a thread for", tree_dir.path()));
            }
        }
    }

    fn run(self: &Arc<Self>, job: Job) {
        let outcome = match job {
            Job::Flush => self.free_retired_and_flush(),
            Job::Merge => self.merge(),
        };
        let mut state = lock(&self.state);
        if let Err(error) = outcome
            && !self.is_stopped()
        {
            if let Job::Flush = job {
                state.wanted.drain(..).for_each(|wanted| wanted.completion.fail(&error));
                self.tree.orders.set_reclaiming(false);
            }
            state.attempts(job).fail(error);
            state.has_strays = true;
        }
        // The job that ends last removes them, since the other's new tables would look like strays. It keeps the other from
        // being queued meanwhile.
        if state.has_strays && !(state.flushing.is_under_way && state.merging.is_under_way) {
            (state.flushing.is_under_way, state.merging.is_under_way) = (true, true);
            let known = state.known.clone();
            drop(state);
            self.remove_strays(&known);
            state = lock(&self.state);
            (state.flushing.is_under_way, state.merging.is_under_way) = (false, false);
            state.has_strays = false;
        }
        state.attempts(job).is_under_way = false;
        self.schedule(&mut state);
        self.changed.notify_all();
    }

    fn free_retired_and_flush(&self) -> Result<()> {
        let retired = std::mem::take(&mut lock(&self.state).retired);
        drop(retired.tables);
        drop(retired.reclaimed);
        drop(retired.ranges);
        retired.memtables.into_iter().for_each(|memtable| self.free(memtable));
        let mut state = lock(&self.state);
        if self.is_stopped() {
            // It takes a while to free them, so it is done here, and without the lock.
            let sealed = std::mem::take(&mut state.sealed);
            drop(state);
            drop(sealed);
            return Ok(());
        }
        let Some(last) = state.sealed.back().filter(|_| state.may_flush()) else { return Ok(()) };
        let upto = last.upto;
        let sealed: Vec<Sealed> = state.sealed.iter().cloned().collect();
        drop(state);
        let began = Instant::now();
        let record = sealed.iter().rev().find_map(|it| it.memtable.get(RECORD_KEY)?.as_ref());
        if record.is_some() {
            spare_record::remove(&self.tree.tree_dir)?;
            self.tree.orders.set_record_changing(true);
        }
        self.write_tables(&sealed, record.is_some())?;
        if let Some(record) = record {
            spare_record::write(&self.tree.tree_dir, record);
        }
        self.tree.observer.tell(began.elapsed());
        let mut state = self.publish();
        if record.is_some_and(|it| *it == sharing::encode(state.tables.dropped())) {
            self.tree.orders.set_record_changing(false);
        }
        state.sealed.drain(..sealed.len());
        state.durable = upto;
        state.flushing.error = None;
        Ok(())
    }

    /// Writes memtables to one run of tables, which the tree adopts atomically and durably.
    fn write_tables(&self, sealed: &[Sealed], has_record: bool) -> Result<()> {
        let sources = sealed.iter().rev().map(|sealed| -> Box<dyn Iterator<Item = _>> {
            Box::new(sealed.memtable.all_changes().map(Ok))
        });
        let number = highest_number(&self.tree.tree) + 1;
        let OpenTree { tree, tree_dir, orders, resources, .. } = &self.tree;
        let mut steps = Steps::of_flush(orders, tree_dir.tables(), tree.next_table_id());
        let changes = Merge::new(sources, true).map(|change: Result<_>| {
            if self.is_stopped() {
                return Err(stopped());
            }
            let (key, value) = change.map_err(|_| stopped())?;
            steps.take(key.len() + value.as_ref().map_or(0, Bytes::len), || {
                let state = lock(&self.state);
                state.awaited > state.durable
                    || orders.is_reclaiming()
                    || state.sealed.len() > sealed.len()
                    || resources.flushers.is_crowded()
                    || resources.budget.is_tight()
            })?;
            Ok(match value {
                Some(value) => InternalValue::from_components(key, value, number, ValueType::Value),
                None => InternalValue::new_tombstone(key, number),
            })
        });
        // A flush that has failed may have left values on the disk that the tree does not know of.
        // The tombstones of a reopened range must outlast the older ones, which a merge may be discarding.
        let keeps_all = has_record || lock(&self.state).flushing.error.is_some();
        let mut filter = TombstoneFilter::over(Tables::of(&self.tree), resources.steps.clone());
        let changes = changes.filter(move |change| match change {
            Ok(change) if change.is_tombstone() => keeps_all || filter.keeps(&change.key.user_key),
            _ => true,
        });
        let tables = write_tables(&self.tree, changes)?;
        resources.steps.add(sealed.iter().map(|sealed| sealed.memtable.entries()).sum());
        resources.long_merges.note_flushed(sealed.iter().map(|it| it.memtable.bytes()).sum());
        // There are none if the batches have left nothing to write.
        if tables.is_empty() { Ok(()) } else { take_up(&self.tree, &tables) }
    }

    /// Frees a memtable a little at a time: the thread that writes shares the allocator.
    fn free(&self, memtable: Arc<Memtable>) {
        let Some(memtable) = Arc::into_inner(memtable) else { return };
        memtable.free(|| {
            if !self.is_stopped() && !self.tree.resources.flushers.is_crowded() {
                thread::sleep(PAUSE_BETWEEN_FREES);
            }
        });
    }

    /// Does one merge, and further ones while long writes are paused for them.
    fn merge(&self) -> Result<()> {
        crate::lower_thread_priority();
        let mut turn = None;
        loop {
            self.merge_once(&mut turn)?;
            let has_more = !self.is_stopped() && lock(&self.state).may_merge();
            if !has_more || !turn.as_ref().is_some_and(MergeTurn::has_time_left) {
                return Ok(());
            }
        }
    }

    /// Does one merge, if there is a reason to. Its new tables are the reason to look again.
    fn merge_once<'a>(&'a self, turn: &mut Option<MergeTurn<'a>>) -> Result<()> {
        let mut state = lock(&self.state);
        if self.is_stopped() || !state.may_merge() {
            return Ok(());
        }
        state.has_new_tables = false;
        let durable = state.durable;
        let due: Vec<Wanted> = state.wanted.extract_if(.., |it| it.upto <= durable).collect();
        if due.is_empty() && state.damage != KeptDamage::None {
            drop(state);
            let outcome = self.merge_around_damage();
            let mut state = lock(&self.state);
            state.has_new_tables |= outcome.is_err();
            return outcome.map(|()| state.merging.error = None);
        }
        drop(state);
        let is_full = due.iter().any(|wanted| wanted.effort == Effort::Full);
        let outcome = self.plan_merge().and_then(|mut plan| {
            if plan.has_long_values() && turn.is_none() {
                *turn = MergeTurn::take(&self.tree.resources, &self.tree.orders, &plan);
                // Flushes have gone on meanwhile.
                plan = self.plan_merge()?;
            }
            match due.first() {
                None => self.merge_or_rewrite(&plan),
                Some(_) if is_full => self.rewrite(Some(Effort::Full), &plan),
                Some(wanted) => self.rewrite(Some(wanted.effort), &plan),
            }
        });
        let mut state = lock(&self.state);
        for Wanted { completion, .. } in due {
            // The levels were not looked at.
            state.has_new_tables = true;
            match &outcome {
                Ok(Merged::Done) => state.reclaimed.push(completion),
                Ok(Merged::LacksSpace(error)) | Err(error) => completion.fail(error),
            }
        }
        self.tree.orders.set_reclaiming(!state.wanted.is_empty());
        match outcome {
            Ok(_) => state.merging.error = None,
            Err(_) => state.has_new_tables = true,
        }
        outcome.map(drop)
    }

    fn merge_around_damage(&self) -> Result<()> {
        let OpenTree { tree, tree_dir, orders, .. } = &self.tree;
        let known = lock(&self.state).damage;
        let frozen = match known {
            KeptDamage::From(level) => level,
            KeptDamage::None | KeptDamage::Unlocated => {
                damaged_tree::find_frozen_level(&self.tree)?
            }
        };
        lock(&self.state).damage = KeptDamage::From(frozen);
        if frozen == 0 && !lock(&self.state).may_move {
            return Ok(());
        }
        let Some((step, frozen)) = damaged_tree::next_step(&self.tree, frozen) else {
            return Ok(());
        };
        orders.merge_from(tree.next_table_id());
        let merge = || tree.compact(step, KEEP_NO_OLD_VERSIONS);
        match fault::guarded("merge tables of", tree_dir.path(), merge) {
            Ok(()) => {
                self.publish().damage = KeptDamage::From(frozen);
                Ok(())
            }
            Err(error) => {
                if error.is_damage() {
                    let frozen = damaged_tree::find_frozen_level(&self.tree)?;
                    lock(&self.state).damage = KeptDamage::From(frozen);
                }
                Err(error)
            }
        }
    }

    fn plan_merge(&self) -> Result<Arc<MergePlan>> {
        let state = lock(&self.state);
        let (last, tables) = (state.plan.clone(), state.tables.clone());
        drop(state);
        let plan = Arc::new(last.next(&tables, self.tree.resources.limits.merge_bytes)?);
        self.tree.orders.set_long(plan.has_long_values());
        lock(&self.state).plan = plan.clone();
        Ok(plan)
    }

    fn merge_or_rewrite(&self, plan: &MergePlan) -> Result<Merged> {
        let OpenTree { tree, tree_dir, orders, .. } = &self.tree;
        let strategy = Arc::new(plan.strategy());
        let (earlier, before) = (lock(&self.state).tables.clone(), tree.current_version().id());
        orders.merge_from(tree.next_table_id());
        fault::guarded("merge tables of", tree_dir.path(), || {
            tree.compact(strategy, KEEP_NO_OLD_VERSIONS)
        })?;
        let version = self.publish_merged(earlier);
        // If nothing presses: deletions, and what overwrites, sink to the level of what they are about only as more is written
        // above them, which may be never.
        if version == before { self.rewrite(None, plan) } else { Ok(Merged::Done) }
    }

    /// Rewrites all tables without their garbage, if that is worth the effort. There is none unless a caller has asked.
    fn rewrite(&self, effort: Option<Effort>, plan: &MergePlan) -> Result<Merged> {
        let OpenTree { tree, tree_dir, orders, .. } = &self.tree;
        let tables = lock(&self.state).tables.clone();
        let garbage = Arc::new(Garbage::of(&tables)?);
        lock(&self.state).garbage = garbage.clone();
        let is_due = tables.is_worth_rewriting()
            || plan.is_stuck(&tables)
            || garbage.is_worth_rewriting(effort)
            || (effort == Some(Effort::Full) && tables.may_have_garbage());
        if !is_due {
            return Ok(Merged::Done);
        }
        // An attempt that cannot succeed would fill the disk again and again, and stop the writes of the node.
        let needed = garbage.bytes_to_rewrite();
        // The node refuses writes while its reserve is touched, so a rewrite that is not asked for leaves it alone.
        let kept = |disk: DiskSpace| if effort.is_none() { disk.reserve_bytes() } else { 0 };
        if DiskSpace::at(tree_dir.path()).is_some_and(|disk| disk.free_bytes < needed + kept(disk))
        {
            let (path, mib) = (tree_dir.path().display(), needed.div_ceil(1 << 20));
            let what = format!("{path}, whose rewrite needs {mib} MiB");
            return Ok(Merged::LacksSpace(EngineError::Full { what }));
        }
        orders.merge_from(tree.next_table_id());
        fault::guarded("rewrite", tree_dir.path(), || {
            tree.major_compact(plan.table_bytes, KEEP_NO_OLD_VERSIONS)
        })?;
        self.publish_merged(tables);
        Ok(Merged::Done)
    }

    /// Publishes the result of a merge of these tables, and returns its version.
    fn publish_merged(&self, earlier: Arc<Tables>) -> u64 {
        let later = self.publish().tables.clone();
        earlier.evict_blocks_not_in(&later, self.tree.tree.id());
        drop(earlier);
        later.version()
    }

    /// Makes the tables that the tree has now visible. The state is returned for what goes with them.
    fn publish(&self) -> MutexGuard<'_, State> {
        // The lock of the tree is taken before ours, and waiting for it blocks no other thread.
        loop {
            // If the record cannot be read now, the ranges of the earlier tables are still dropped.
            let earlier = lock(&self.state).tables.dropped().clone();
            let tables = Tables::of(&self.tree);
            let dropped = sharing::recorded_in(&tables).unwrap_or(earlier);
            let tables = Arc::new(tables.with_dropped(dropped));
            self.tree
                .orders
                .hurry_merges(tables.newest_runs() > 2 * usize::from(tables.runs_to_merge()));
            let mut state = lock(&self.state);
            // The other job may have been faster with something newer.
            if tables.version() >= state.tables.version() {
                state.has_new_tables |= tables.version() != state.tables.version();
                state.known.extend(tables.ids());
                self.tree.orders.discard(tables.dropped());
                self.tree.resources.steps.add(state.tables.entries_not_in(&tables));
                let old = std::mem::replace(&mut state.tables, tables);
                state.retired.tables.push(old);
                return state;
            }
        }
    }

    /// Removes what a failed attempt has left, so that trying again on a full disk does not make it worse.
    fn remove_strays(&self, known: &HashSet<u64>) {
        let tables = Tables::of(&self.tree);
        let current: HashSet<u64> = tables.ids().collect();
        tree_dir::remove_strays(&self.tree.tree_dir, tables.version(), |id| {
            known.contains(&id) || current.contains(&id)
        });
    }
}

/// Writes changes whose keys rise to tables, durably, that are part of no tree yet.
pub(super) fn write_tables(
    tree: &OpenTree,
    changes: impl Iterator<Item = lsm_tree::Result<InternalValue>>,
) -> Result<Vec<Table>> {
    let path = tree.tree_dir.path();
    let written = fault::guarded("write tables of", path, || tree.tree.flush_to_tables(changes))?;
    Ok(written.map(|(tables, _)| tables).unwrap_or_default())
}

/// Makes tables part of a tree, durably and atomically.
pub(super) fn take_up(tree: &OpenTree, tables: &[Table]) -> Result<()> {
    fault::guarded("write the list of tables of", tree.tree_dir.path(), || {
        tree.tree.register_tables(tables, None, None, &[], KEEP_NO_OLD_VERSIONS)
    })
}

/// The highest number that a change in the tables has.
pub(super) fn highest_number(tree: &AnyTree) -> SeqNo {
    tree.get_highest_persisted_seqno().unwrap_or(0)
}
