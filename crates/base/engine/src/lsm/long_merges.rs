//! Lets merges of long values take turns with each other, and with long writes.
//!
//! Such a merge holds about six values. A long write holds as many copies on its way through request, log, peers and memtable.
//! A small memory budget has room for only one of the two. So a large merge goes through these steps:
//!
//! 1. It lets a write begin that has waited for the previous turn.
//! 2. It pauses further long writes, before their requests are read.
//! 3. It waits until the writes in flight are answered, and their memtables are flushed.
//! 4. It merges. The next merges of its tree follow in the same turn, so that new runs do not pile up.
//!
//! Each wait is bounded, because a client may be slow, and a follower cannot pause its leader's clients.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, MutexGuard, TryLockError};
use std::thread;
use std::time::{Duration, Instant};

use super::Resources;
use super::merge_plan::MergePlan;
use super::steps::{Orders, PAUSE_MAX};

/// How long a merge waits for a waiting write to begin.
const BEGIN_WITHIN: Duration = Duration::from_millis(500);
/// How long a merge waits for answers, and then for flushes.
const END_WITHIN: Duration = Duration::from_secs(5);
/// A wait also ends once the bytes of so many long values are flushed. Each new run makes the merge larger.
const FLUSHED_VALUES_MAX: u64 = 2;
/// After this time, a turn begins no further merge.
const TURN: Duration = Duration::from_secs(3);

/// The long writes that are on their way to the engines.
pub trait LongWrites: Send + Sync {
    /// Whether a merge with so much memory leaves no room for them.
    fn conflict_with(&self, merge_bytes: u64) -> bool;

    /// Sets whether new ones wait.
    fn set_paused(&self, is_paused: bool);

    /// Whether some wait for memory.
    fn are_waiting(&self) -> bool;

    /// Whether some have begun, and are not answered yet.
    fn are_in_flight(&self) -> bool;
}

/// The turns of all trees that share their resources.
#[derive(Default)]
pub(super) struct LongMerges {
    writes: Option<Box<dyn LongWrites>>,
    turn: Mutex<()>,
    awaits_writes: AtomicBool,
    flushed_bytes: AtomicU64,
}

/// One tree's right to merge long values. Long writes go on when it is dropped.
pub(super) struct MergeTurn<'a> {
    paused: Option<&'a dyn LongWrites>,
    began: Instant,
    _held: MutexGuard<'a, ()>,
}

impl LongMerges {
    pub(super) fn beside(writes: Box<dyn LongWrites>) -> Self {
        LongMerges { writes: Some(writes), ..LongMerges::default() }
    }

    /// Whether merges wait for writes. The writes must then not wait for a merge.
    pub(super) fn awaits_writes(&self) -> bool {
        self.awaits_writes.load(Relaxed)
    }

    pub(super) fn note_flushed(&self, bytes: u64) {
        self.flushed_bytes.fetch_add(bytes, Relaxed);
    }
}

impl<'a> MergeTurn<'a> {
    /// Waits for a tree's turn. An engine that closes does not wait, and may get none.
    pub(super) fn take(
        resources: &'a Resources,
        orders: &Orders,
        plan: &MergePlan,
    ) -> Option<Self> {
        let merges = &*resources.long_merges;
        let held = loop {
            match merges.turn.try_lock() {
                Err(TryLockError::WouldBlock) if !orders.is_stopped() => thread::sleep(PAUSE_MAX),
                outcome => break outcome.ok()?,
            }
        };
        let wait_while = |within: Duration, condition: &dyn Fn() -> bool| {
            let (began, flushed) = (Instant::now(), || merges.flushed_bytes.load(Relaxed));
            let flushed_max = flushed() + FLUSHED_VALUES_MAX * plan.longest_block;
            while condition()
                && began.elapsed() < within
                && flushed() < flushed_max
                && !orders.is_stopped()
            {
                thread::sleep(PAUSE_MAX);
            }
        };
        let paused = merges.writes.as_deref().filter(|it| it.conflict_with(plan.memory_bytes));
        if let Some(writes) = paused {
            wait_while(BEGIN_WITHIN, &|| writes.are_waiting() && !writes.are_in_flight());
            writes.set_paused(true);
            merges.awaits_writes.store(writes.are_in_flight(), Relaxed);
            wait_while(END_WITHIN, &|| writes.are_in_flight());
            merges.awaits_writes.store(false, Relaxed);
            let bytes_max = resources.limits.memtables_bytes;
            wait_while(END_WITHIN, &|| resources.memtables_bytes() > bytes_max);
        }
        Some(MergeTurn { paused, began: Instant::now(), _held: held })
    }

    /// Whether the tree's next merge belongs to this turn.
    pub(super) fn has_time_left(&self) -> bool {
        self.paused.is_some() && self.began.elapsed() < TURN
    }
}

impl Drop for MergeTurn<'_> {
    fn drop(&mut self) {
        if let Some(writes) = self.paused {
            writes.set_paused(false);
        }
    }
}
