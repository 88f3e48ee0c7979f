//! Writing tables in short steps.
//!
//! A flush or a merge at full speed uses a whole core, and at its end the disk has to write a whole table in one piece. All
//! other syncs on that disk wait for it, and so do the clients whose writes are in the log. So tables are written at a
//! bounded rate, and synced while they grow. The threads write at full speed only if they fall behind the incoming writes,
//! or if another tree waits for a thread.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use lsm_tree::TableId;
use lsm_tree::compaction::filter::{CompactionFilter, Context, Factory, ItemAccessor, Verdict};
use quorate_core::lock;

use super::sharing::RECORD_KEY;
use super::workers::Workers;
use crate::dropped::Dropped;

/// How much is written between two pauses, in bytes of keys and values: a fraction of a millisecond of work.
const STEP_BYTES: u64 = 64 << 10;
/// How much of a table is written between two syncs. Another sync on the disk may have to wait for so much.
const SYNC_BYTES: u64 = 1 << 20;
/// How many bytes a second are written at least: a memtable in some seconds.
const RATE_MIN: u64 = 8 << 20;
/// How much faster a memtable is written than it was filled, so that there is time left until the next is full.
const FLUSH_SPEED: u64 = 2;
/// The same for merges, which write a byte several times.
const MERGE_SPEED: u64 = 4;
/// The longest sleep of a thread before it checks whether it should go on.
pub(super) const PAUSE_MAX: Duration = Duration::from_millis(20);

/// What the jobs of a tree tell each other while they write.
#[derive(Debug, Default)]
pub(super) struct Orders {
    is_stopped: AtomicBool,
    /// Whether merges have fallen behind.
    is_late: AtomicBool,
    /// Whether the tree has long values.
    is_long: AtomicBool,
    /// Whether a caller waits for a [`Reclaim`](crate::Reclaim).
    is_reclaiming: AtomicBool,
    /// How fast memtables were filled of late, in bytes a second.
    filled: AtomicU64,
    /// The table that the next merge begins with, or an earlier one.
    merged_from: AtomicU64,
    /// The ranges that the next merge discards.
    dropped: Mutex<Dropped>,
    /// Whether the tables may have a newer record of those ranges, so that no merge may discard any.
    is_record_changing: AtomicBool,
}

impl Orders {
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Acquire)
    }

    /// Says whether merges are to go as fast as they can.
    pub(super) fn hurry_merges(&self, is_late: bool) {
        self.is_late.store(is_late, Ordering::Relaxed);
    }

    /// Says whether the tree has long values. Their merges hold much memory, so they take no pauses.
    pub(super) fn set_long(&self, is_long: bool) {
        self.is_long.store(is_long, Ordering::Relaxed);
    }

    /// Says whether a caller waits for space. Then flushes and merges take no pauses.
    pub(super) fn set_reclaiming(&self, is_reclaiming: bool) {
        self.is_reclaiming.store(is_reclaiming, Ordering::Relaxed);
    }

    pub(super) fn is_reclaiming(&self) -> bool {
        self.is_reclaiming.load(Ordering::Relaxed)
    }

    /// Says which table comes next, before a merge begins.
    pub(super) fn merge_from(&self, next: TableId) {
        self.merged_from.store(next, Ordering::Relaxed);
    }

    /// Says which ranges are durably dropped.
    pub(super) fn discard(&self, dropped: &Dropped) {
        lock(&self.dropped).clone_from(dropped);
    }

    /// Says whether a flush is replacing the record of the dropped ranges.
    pub(super) fn set_record_changing(&self, is_changing: bool) {
        self.is_record_changing.store(is_changing, Ordering::SeqCst);
    }

    /// Notes how long it took to fill a memtable.
    pub(super) fn note_filled(&self, bytes: u64, within: Duration) {
        let millis = u64::try_from(within.as_millis()).unwrap_or(u64::MAX).max(1);
        self.filled.store(bytes.saturating_mul(1000) / millis, Ordering::Relaxed);
    }

    fn rate(&self, speed: u64) -> u64 {
        self.filled.load(Ordering::Relaxed).saturating_mul(speed).max(RATE_MIN)
    }
}

/// One run of tables that is being written.
#[derive(Debug)]
pub(super) struct Steps {
    growing: Growing,
    /// In bytes a second.
    rate: u64,
    step_bytes: u64,
    unsynced_bytes: u64,
    /// When the next step may begin.
    next_at: Instant,
}

impl Steps {
    /// The steps of a flush, whose first table will have this id, or a later one.
    pub(super) fn of_flush(orders: &Orders, tables: PathBuf, first: TableId) -> Self {
        Steps::new(orders.rate(FLUSH_SPEED), tables, first)
    }

    fn new(rate: u64, tables: PathBuf, first: TableId) -> Self {
        let growing = Growing { tables, id: first, file: None, synced_bytes: 0 };
        Steps { growing, rate, step_bytes: 0, unsynced_bytes: 0, next_at: Instant::now() }
    }

    /// Is told of each entry before it is written. Ends a step when it is time, with a pause unless there is a hurry.
    pub(super) fn take(&mut self, bytes: usize, is_hurried: impl Fn() -> bool) -> io::Result<()> {
        self.step_bytes += bytes as u64;
        if self.step_bytes < STEP_BYTES {
            return Ok(());
        }
        let written = std::mem::take(&mut self.step_bytes);
        self.unsynced_bytes += written;
        if self.unsynced_bytes >= SYNC_BYTES {
            self.unsynced_bytes = 0;
            self.growing.sync()?;
        }
        let now = Instant::now();
        if is_hurried() {
            self.next_at = now;
            return Ok(());
        }
        self.next_at += Duration::from_secs_f64(written as f64 / self.rate as f64);
        // What was missed is not made up for in one go.
        self.next_at = self.next_at.max(now);
        // The pause for a long value takes seconds, and a hurry may begin meanwhile.
        let mut left = self.next_at - now;
        while left > PAUSE_MAX {
            std::thread::sleep(PAUSE_MAX);
            if is_hurried() {
                self.next_at = Instant::now();
            }
            left = self.next_at.saturating_duration_since(Instant::now());
        }
        std::thread::sleep(left);
        Ok(())
    }
}

/// The table that is being written. The library does not say which it is, but counts them, and both threads may write one.
/// So this may be the other thread's for a while, which does no harm: the library syncs each table when it is complete.
#[derive(Debug)]
struct Growing {
    tables: PathBuf,
    id: TableId,
    file: Option<File>,
    synced_bytes: u64,
}

impl Growing {
    fn sync(&mut self) -> io::Result<()> {
        if self.has_grown()? || self.open(self.id + u64::from(self.file.is_some()))? {
            // The library hears of a failure only if its own handle is told as well, which not every system does.
            self.file.as_ref().map_or(Ok(()), File::sync_data)?;
        }
        Ok(())
    }

    /// Whether more was written to the table since it was last looked at.
    fn has_grown(&mut self) -> io::Result<bool> {
        let Some(file) = &self.file else { return Ok(false) };
        let bytes = file.metadata()?.len();
        Ok(std::mem::replace(&mut self.synced_bytes, bytes) != bytes)
    }

    /// Goes on to another table, if it is there.
    fn open(&mut self, id: TableId) -> io::Result<bool> {
        match File::open(self.tables.join(id.to_string())) {
            Ok(file) => {
                *self = Growing {
                    id,
                    file: Some(file),
                    synced_bytes: 0,
                    tables: std::mem::take(&mut self.tables),
                };
                Ok(true)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Has merges write in steps, and end when the engine is closed.
pub(super) struct MergeInSteps {
    pub(super) orders: Arc<Orders>,
    /// The directory of the tables.
    pub(super) tables: PathBuf,
    pub(super) mergers: Arc<Workers>,
}

impl Factory for MergeInSteps {
    fn name(&self) -> &str {
        "steps"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        let orders = self.orders.clone();
        let first = orders.merged_from.load(Ordering::Relaxed);
        let steps = Steps::new(orders.rate(MERGE_SPEED), self.tables.clone(), first);
        let dropped = match orders.is_record_changing.load(Ordering::SeqCst) {
            true => Dropped::default(),
            false => lock(&orders.dropped).clone(),
        };
        Box::new(Merging { orders, mergers: self.mergers.clone(), steps, dropped })
    }
}

/// A merge under way: it looks at each entry, and keeps all but those of dropped ranges.
struct Merging {
    orders: Arc<Orders>,
    mergers: Arc<Workers>,
    steps: Steps,
    dropped: Dropped,
}

impl CompactionFilter for Merging {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        if self.orders.is_stopped() {
            return Err(stopped());
        }
        let bytes = item.key().len() + item.value()?.len();
        self.steps.take(bytes, || {
            self.orders.is_late.load(Ordering::Relaxed)
                || self.orders.is_long.load(Ordering::Relaxed)
                || self.orders.is_reclaiming()
                || self.mergers.is_crowded()
        })?;
        let is_dropped = self.dropped.contains(item.key()) && item.key()[..] != *RECORD_KEY;
        Ok(if is_dropped { Verdict::Destroy } else { Verdict::Keep })
    }
}

/// Why what was begun is not completed when the engine is closed.
pub(super) fn stopped() -> lsm_tree::Error {
    lsm_tree::Error::Io(io::Error::new(io::ErrorKind::Interrupted, "the engine is closing"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(steps: &mut Steps, bytes: u64, is_hurried: bool) -> Duration {
        let began = Instant::now();
        for _ in 0..bytes / 1024 {
            steps.take(1024, || is_hurried).expect("there is no table that could fail");
        }
        began.elapsed()
    }

    #[test]
    fn a_flush_is_spread_over_half_the_time_that_it_took_to_fill_the_memtable() {
        let dir = tempfile::tempdir().expect("a directory");
        let orders = Orders::default();
        orders.note_filled(16 << 20, Duration::from_millis(500));
        let mut steps = Steps::of_flush(&orders, dir.path().into(), 1);
        assert_eq!(steps.rate, 64 << 20);
        assert!(entries(&mut steps, 16 << 20, false) >= Duration::from_millis(240));
    }

    #[test]
    fn a_memtable_that_took_hours_to_fill_is_written_within_seconds() {
        let orders = Orders::default();
        orders.note_filled(16 << 20, Duration::from_secs(86_400));
        assert_eq!(orders.rate(FLUSH_SPEED), RATE_MIN);
    }

    #[test]
    fn a_hurried_step_takes_no_pause() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut steps = Steps::of_flush(&Orders::default(), dir.path().into(), 1);
        // With pauses it would take a minute and more.
        assert!(entries(&mut steps, 512 << 20, true) < Duration::from_secs(60));
        assert!(entries(&mut steps, 1 << 20, false) >= Duration::from_millis(120));
    }

    #[test]
    fn the_table_that_grows_is_found_and_left_when_it_is_complete() {
        let dir = tempfile::tempdir().expect("a directory");
        let table = |id: u64| dir.path().join(id.to_string());
        let write =
            |id: u64, bytes: usize| std::fs::write(table(id), vec![0; bytes]).expect("room");
        let mut growing = Growing { tables: dir.path().into(), id: 7, file: None, synced_bytes: 0 };
        let mut step = || {
            growing.sync().expect("the disk is well");
            growing.file.is_some().then_some(growing.id)
        };
        assert_eq!(step(), None, "it is not there yet");
        write(7, 10);
        assert_eq!(step(), Some(7));
        write(8, 10);
        write(7, 20);
        assert_eq!(step(), Some(7), "it has grown");
        assert_eq!(step(), Some(8));
        assert_eq!(step(), Some(8), "there is no other");
    }
}
