//! Executes compactions in the background, a few segments at a time.
//!
//! A *pass* maps the keys of the records that were never compacted to their last offsets. If there are too many keys, it stops
//! early, and another pass follows. It then goes through the segments in [steps](step), from the oldest on. A step's result
//! takes the place of its segments, and the next step waits for the checkpoint that frees those.
//!
//! The order keeps each state between two steps sound: a tombstone goes only after the values that it deletes, and a marker
//! only after the records that it aborts. The checkpoint has the pass's [`Progress`], so a restart or a snapshot goes on there.

mod step;
mod turns;

use std::sync::Arc;
use std::task::Poll;

use quorate_core::Mutants;
use quorate_engine::{BatchNumber, EngineError};
use tracing::warn;

use super::folder::Folder;
use super::pool::{Job, Pool, Spawn};
use crate::entry::Clean;
use crate::log::{Log, Progress};
use step::{Outcome, Rewritten, Room, Step};
use turns::{Turn, Turns};

/// The feature level from which on a checkpoint may have a [`Progress`]. Below it, a pass is a single step.
pub(crate) const STEPS_LEVEL: u32 = 21;
/// A step reads so many bytes of segments, or one longer segment.
pub(crate) const STEP_BYTES_MAX: u64 = if cfg!(test) { 100 << 10 } else { 64 << 20 };
/// For how many polls a partition is not compacted after an error. It doubles with each error in a row.
const PAUSE_POLLS: u32 = 100;
const DOUBLINGS_MAX: u32 = 8;
/// After how many polls a step that has found no room measures the disk again.
const ROOM_POLLS: u32 = 10;
/// A compaction is not called behind before it has taken so many polls, and producers have added so many bytes.
const BEHIND_POLLS_MIN: u32 = 600;
const BEHIND_BYTES_MIN: u64 = 4 * STEP_BYTES_MAX;

/// Why a replica's compaction does not free its space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompactionTrouble {
    /// The partition has doubled while one compaction was running.
    Behind,
    /// The next step waits for disk space.
    NoRoom {
        /// How many more bytes must be free.
        missing_bytes: u64,
    },
    /// The last step has failed.
    Failed(EngineError),
}

/// What the cleaners of an event loop share. A clone is a handle on the same.
#[derive(Clone)]
pub(super) struct Cleaners {
    /// Runs one step at a time, which bounds the memory for keys.
    pool: Pool,
    turns: Turns,
}

/// The compaction of one replica.
pub(super) struct Cleaner {
    shared: Cleaners,
    /// Whether the cluster has reached [`STEPS_LEVEL`].
    pub(super) has_steps: bool,
    /// Each export holds a clone. It keeps the replaced segments on the disk, so a step frees nothing meanwhile.
    pub(super) exports: Arc<()>,
    job: Option<(Job<Outcome>, Attempt)>,
    /// Only a pass that is longer than a step has one.
    turn: Option<Turn>,
    /// The batch that frees the segments of the last step, if its pass goes on.
    freeing: BatchNumber,
    /// The last attempt and the room that it needs, if it has found too little.
    needed: Option<(Attempt, u64)>,
    trouble: Option<CompactionTrouble>,
    pending: Option<Pending>,
    pause: u32,
    doublings: u32,
}

/// The oldest goal that the segments do not show yet.
#[derive(Clone, Copy)]
struct Pending {
    goal: Clean,
    /// The end offset when the work on it began.
    end_offset: i64,
    polls: u32,
}

/// What the need for room depends on, while no step succeeds.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Attempt {
    goal: Clean,
    start_offset: i64,
    has_steps: bool,
}

impl Cleaners {
    pub(super) fn new(spawn: Spawn) -> Self {
        Cleaners { pool: Pool::new(spawn, 1), turns: Turns::default() }
    }
}

impl Cleaner {
    pub(super) fn new(shared: Cleaners) -> Self {
        Cleaner {
            shared,
            has_steps: false,
            exports: Arc::default(),
            job: None,
            turn: None,
            freeing: BatchNumber(0),
            needed: None,
            trouble: None,
            pending: None,
            pause: 0,
            doublings: 0,
        }
    }

    /// Forgets the work on a state that was replaced.
    pub(super) fn cancel(&mut self) {
        (self.job, self.turn, self.needed) = (None, None, None);
        (self.trouble, self.pending) = (None, None);
    }

    pub(super) fn trouble(&self, log: &Log) -> Option<CompactionTrouble> {
        let Pending { end_offset, polls, .. } = self.pending?;
        let older = log.segments.len() - log.segments_from(end_offset).len();
        let (old, new) = log.segments.split_at(older);
        let [old, new] = [old, new].map(|it| it.iter().map(|it| it.span.bytes).sum::<u64>());
        let is_behind = polls >= BEHIND_POLLS_MIN && new > old.max(BEHIND_BYTES_MIN);
        self.trouble.clone().or(is_behind.then_some(CompactionTrouble::Behind))
    }

    /// Starts a step, or takes its result. Returns whether the log has changed: the caller then flushes the next batch.
    pub(super) fn poll(
        &mut self,
        log: &mut Log,
        folder: &Arc<Folder>,
        (newest, durable): (BatchNumber, BatchNumber),
        mutants: Mutants,
    ) -> bool {
        let begun = Pending { goal: log.goal, end_offset: log.end_offset, polls: 0 };
        let pending = self.pending.get_or_insert(begun);
        pending.polls = pending.polls.saturating_add(1);
        let may_start = self.turn.as_mut().is_none_or(Turn::has_come) && durable >= self.freeing;
        let Some((job, attempt)) = &self.job else {
            self.pause = self.pause.saturating_sub(1);
            if self.pause == 0 && may_start {
                self.start(log, folder, mutants);
            }
            return false;
        };
        let (Poll::Ready(result), attempt) = (job.poll(), *attempt) else { return false };
        (self.job, self.needed) = (None, None);
        match result {
            Ok(Outcome::Rewritten(mut done)) => {
                done.keys.take_if(|_| mutants.has("takes_a_step_for_the_whole_pass"));
                self.replace(log, done, BatchNumber(newest.0 + 1));
                return true;
            }
            Ok(Outcome::NoRoom { needed_bytes, missing_bytes }) => {
                if !matches!(self.trouble, Some(CompactionTrouble::NoRoom { .. })) {
                    let path = folder.path().display();
                    warn!(%path, missing_bytes, "the compaction of a partition waits for disk space");
                }
                self.trouble = Some(CompactionTrouble::NoRoom { missing_bytes });
                (self.needed, self.pause) = (Some((attempt, needed_bytes)), ROOM_POLLS);
            }
            Err(error) => {
                warn!(%error, "cannot compact a partition; this node goes on trying");
                self.trouble = Some(CompactionTrouble::Failed(error));
                self.pause = PAUSE_POLLS << self.doublings;
                self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
            }
        }
        self.turn = None;
        false
    }

    /// Lets other partitions go first, because this one cannot be flushed.
    pub(super) fn yield_turn(&mut self) {
        self.turn = None;
    }

    fn start(&mut self, log: &Log, folder: &Arc<Folder>, mutants: Mutants) {
        let segments = log.segments_to_clean();
        let bytes: u64 = segments.iter().map(|it| it.span.bytes).sum();
        if self.turn.is_none() && bytes > STEP_BYTES_MAX {
            // The pass begins at a later poll. By then a replica that has just started also knows the feature level.
            self.turn = Some(self.shared.turns.join());
            return;
        }
        let has_steps = self.has_steps;
        let attempt = Attempt { goal: log.goal, start_offset: log.start_offset, has_steps };
        let room = Room {
            has_steps,
            may_use_reserve: has_steps && Arc::strong_count(&self.exports) == 1,
            needed_bytes: self.needed.filter(|it| it.0 == attempt).map_or(0, |it| it.1),
        };
        let (step, keys) =
            (Step::new(log, folder, room, mutants), self.turn.as_ref().and_then(Turn::take_keys));
        self.job = Some((self.shared.pool.start(move || step.run(keys)), attempt));
    }

    /// Puts a step's result in the place of its segments. A trim may have dropped some of them meanwhile.
    fn replace(&mut self, log: &mut Log, done: Rewritten, batch: BatchNumber) {
        let Rewritten { pass, keys, end_offset, mut segments } = done;
        segments.retain(|it| it.span.end_offset > log.start_offset);
        let [first, end] = [log.progress.map_or(0, |it| it.end_offset), end_offset]
            .map(|offset| log.segments.partition_point(|it| it.span.end_offset <= offset));
        log.segments.splice(first..end.max(first), segments);
        if let Some(keys) = keys {
            (log.progress, self.freeing) = (Some(Progress { pass, end_offset }), batch);
            if let Some(turn) = &self.turn {
                turn.keep(keys);
            }
        } else {
            (log.cleaned, log.progress, self.turn) = (pass, None, None);
        }
        (self.trouble, self.doublings) = (None, 0);
        self.pending.take_if(|it| log.shows(it.goal));
    }
}
