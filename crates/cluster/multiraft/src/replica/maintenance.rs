//! Regular work of a replica: has its store made durable, and drops the log before that.
//!
//! Every tick notes how far the store has come, and asks the engine how far it is durable. Once a note is durable, the
//! log before it can go ([`raft::Raft::compact`]). An engine that has much to make durable is told to; so the log that a
//! restart has to apply again stays short, and so does the part of it in memory.
//!
//! [`raft::Raft::compact`]: quorate_raft::Raft::compact

use std::collections::VecDeque;

use quorate_engine::{BatchNumber, EngineError};
use quorate_raft::{Index, KeptRoom};

use super::Replica;
use crate::Context;

/// For how many ticks a leader may be unable to read its store until it transfers leadership.
const STALLED_TICKS_MAX: u32 = 10;

/// After how many ticks without anything new a replica that may rest has its store made durable.
const QUIET_TICKS: u32 = 50;

/// How far a store is durable.
#[derive(Debug, Default)]
pub(crate) struct Maintenance {
    /// Which entry each of some batches had come to, oldest first; those that are not durable yet.
    /// The last field is the memory of all entries that were applied until then.
    notes: VecDeque<(BatchNumber, Index, u64)>,
    /// The newest entry whose effect is known to be durable.
    durable: Index,
    /// The memory of all entries up to that one.
    durable_bytes: u64,
    /// The newest entry that was told to be made durable.
    flushed: Index,
    /// Whether that was at a time of this member's own: see [`Replica::flush_bytes`].
    is_staggered: bool,
    /// Whether the engine's disk had no space left at the last tick.
    is_full: bool,
    /// Whether the store was larger than its quota at the last tick.
    is_over_quota: bool,

    /// Why the store could not be made durable at the last tick, but for a full disk.
    unwritten: Option<EngineError>,
    /// For how many ticks in a row the store could not be read.
    stalled_for: u32,
    /// The newest entry that was applied at the last tick, and for how many ticks it has been.
    last_applied: Index,
    quiet_for: u32,
}

impl Maintenance {
    /// That of a store that begins durably at this entry.
    pub(crate) fn beginning(applied: Index) -> Self {
        Maintenance { durable: applied, flushed: applied, ..Maintenance::default() }
    }

    /// Why the store could not be made durable at the last tick, but for a full disk.
    pub(crate) fn unwritten(&self) -> Option<&EngineError> {
        self.unwritten.as_ref()
    }

    pub(super) fn durable(&self) -> Index {
        self.durable
    }

    /// The state has changed without an entry of the replica's own log.
    pub(super) fn note_activity(&mut self) {
        self.quiet_for = 0;
    }

    pub(super) fn shrink(&mut self) {
        self.notes.shrink_to_fit();
    }

    /// Up to `durable`, batches are durable: the newest entry whose effect is.
    fn settle(&mut self, durable: BatchNumber) -> Option<Index> {
        let mut settled = None;
        while let Some((_, index, bytes)) = self.notes.pop_front_if(|(batch, ..)| *batch <= durable)
        {
            (settled, self.durable_bytes) = (Some(index), bytes);
        }
        self.durable = settled.unwrap_or(self.durable);
        settled
    }
}

impl Replica {
    /// Whether disks have no space left, or the state or its keyspace exceeds a quota. A model then refuses what grows data.
    pub fn is_full(&self) -> bool {
        self.is_disk_full() || self.is_over_quota() || self.has_space_alarm
    }

    /// Whether the disk had no space left at the last tick.
    pub fn is_disk_full(&self) -> bool {
        self.maintenance.is_full
    }

    /// Whether the state was larger than its quota at the last tick.
    pub fn is_over_quota(&self) -> bool {
        self.maintenance.is_over_quota
    }

    /// Flushes the state now, at an occasion that all members have at about the same time.
    pub fn flush(&mut self) {
        (self.maintenance.flushed, self.maintenance.is_staggered) =
            (self.applied_to_state(), false);
        self.state.commit(None);
        self.state.flush();
    }

    /// Flushes the state if that is due, and compacts the log. It applies no entry: [`Replica::retry`] comes first.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        assert!(!self.state.is_retained(), "a retained state must not be flushed");
        if self.failed.is_none() {
            self.yield_if_stalled(cx);
            self.flush_and_compact(cx);
        }
        self.raft.limit_backlog(self.state.backlog_bytes_max());
        cx.host.limit_backlog(self.group, &mut self.raft);
    }

    /// The last entry of the log that a flush makes needless. A mirror needs its whole log at each start.
    fn applied_to_state(&self) -> Index {
        if self.mirror.is_some() { self.maintenance.durable } else { self.applied }
    }

    fn flush_and_compact(&mut self, cx: &mut Context<'_>) {
        let applied = self.applied_to_state();
        let batch = self.state.commit(None);
        if self.maintenance.notes.back().is_none_or(|(newest, ..)| *newest < batch) {
            self.maintenance.notes.push_back((batch, applied, self.memory.applied_bytes()));
        }
        let size = self.state.size();
        let is_due = size.fresh_bytes >= self.flush_bytes()
            || applied.0 - self.maintenance.flushed.0 >= self.config.flush_entries
            || self.memory.wants_flush(self.maintenance.flushed > self.maintenance.durable)
            // After a crash, the hash would begin at an earlier index, and no longer be comparable to the archive's.
            || self.hash.is_some_and(|it| it.since > self.maintenance.flushed.max(self.maintenance.durable).0)
            // What was removed or replaced makes room only once that is durable.
            || (self.exceeds_quota(self.occupied_bytes()) && size.fresh_bytes > 0);
        if is_due {
            self.maintenance.flushed = applied;
            self.maintenance.is_staggered = true;
            self.state.flush();
        }
        let polled = self.poll_state(cx);
        if polled.is_err() {
            self.memory.suspend();
        }
        match polled {
            Ok(durable) => {
                self.maintenance.is_full = false;
                self.maintenance.unwritten = None;
                if let Some(upto) = self.maintenance.settle(durable) {
                    self.config.raft.assert(upto <= applied, "only applied entries are compacted");
                    let room = self.memory.kept_room(self.maintenance.quiet_for >= QUIET_TICKS);
                    let kept = self.with_raft(cx, |raft, config, out| {
                        raft.compact_within(config, upto, room, out)
                    });
                    self.memory.set_kept(kept);
                }
                self.memory.measure(self.maintenance.durable_bytes, self.state.size());
            }
            // Nothing is lost: the log has it all, and the engine tries again.
            Err(EngineError::Full { .. }) => self.maintenance.is_full = true,
            Err(error) if error.is_damage() || self.config.mutants().has("gives_up_good_state") => {
                self.give_up_state(error, cx);
            }
            Err(error) => self.maintenance.unwritten = Some(error),
        }
        // After the poll, so that a write that follows a defragmentation finds the new size.
        self.measure_against_quota();
    }

    fn exceeds_quota(&self, bytes: u64) -> bool {
        self.config.quota_bytes.is_some_and(|quota| bytes > quota)
    }

    /// Unflushed changes count uncompressed, and beside the values that they replace. So the refusals begin only after a flush,
    /// unless that flush is so slow that the state doubles.
    fn measure_against_quota(&mut self) {
        let (occupied, in_files) = (self.occupied_bytes(), self.state.size().disk_bytes);
        let is_over = self.maintenance.is_over_quota;
        self.maintenance.is_over_quota =
            self.exceeds_quota(if is_over { occupied } else { in_files.max(occupied / 2) });
    }

    /// This replica needs one of the oldest records of a log that is too long: writes what it needs again, in at most so many
    /// bytes. If that is too little, its store is made durable, and needs less of the log from then on.
    pub fn rewrite_log(&mut self, bytes_max: usize, cx: &mut Context<'_>) {
        if self.failed.is_some() || self.state.is_retained() {
            return;
        }
        let (durable, applied) = (self.maintenance.durable, self.applied_to_state());
        let is_written = self
            .with_raft(cx, |raft, config, out| raft.write_again(config, durable, bytes_max, out));
        let is_flushing = self.maintenance.flushed > durable;
        if !is_written && !is_flushing && applied > durable {
            self.maintenance.flushed = applied;
            self.state.flush();
        }
    }

    /// Makes the state durable up to an applied entry, and drops the log up to there and all partial imports. Returns whether
    /// that is done.
    pub(crate) fn drop_entries(&mut self, upto: Index, cx: &mut Context<'_>) -> bool {
        let upto = upto.min(self.applied_to_state());
        if self.maintenance.durable >= upto {
            let room = KeptRoom { bytes: 0, silent_bytes: 0, spare_bytes: 0 };
            self.with_raft(cx, |raft, config, out| raft.compact_within(config, upto, room, out));
        } else if self.maintenance.flushed < upto {
            self.flush();
        }
        self.raft.log().base().index >= upto && self.drop_partial_imports()
    }

    /// How many new bytes are due to be made durable. All members hold the same, and would always do so at the same time, which
    /// slows down a majority at once. So each begins with another part of the full size.
    fn flush_bytes(&self) -> u64 {
        if self.maintenance.is_staggered {
            return self.config.flush_bytes;
        }
        let voters = self.raft().membership().voters();
        let place = voters.range(..=self.config.raft.me).count().max(1) as u64;
        self.config.flush_bytes / voters.len().max(1) as u64 * place
    }

    /// A leader that can't read its store applies nothing, and so answers no client: another one may be able to.
    pub(crate) fn yield_if_stalled(&mut self, cx: &mut Context<'_>) {
        self.maintenance.stalled_for =
            if self.is_stalled() { self.maintenance.stalled_for + 1 } else { 0 };
        if self.maintenance.stalled_for > 0
            && self.maintenance.stalled_for.is_multiple_of(STALLED_TICKS_MAX)
        {
            self.with_raft(cx, |raft, config, out| raft.step_aside(config, out));
        }
    }

    /// Whether this replica is quiet, and keeps entries that no follower lacks in memory that other replicas need.
    pub(crate) fn has_entries_to_release(&self) -> bool {
        self.maintenance.quiet_for > 0
            && self.memory.keeps_too_much()
            && self.raft.held_by_all().is_none_or(|held| held >= self.maintenance.durable)
    }

    /// Whether there is nothing to maintain until something more is applied. To be asked after [`Replica::tick`]. The store
    /// of a replica that has been quiet for a while is made durable, so that it comes to rest.
    pub(crate) fn is_at_rest(&mut self) -> bool {
        let last = std::mem::replace(&mut self.maintenance.last_applied, self.applied);
        self.maintenance.quiet_for =
            if last == self.applied { self.maintenance.quiet_for + 1 } else { 0 };
        // Damage may stop an engine's merges until the level that confirms entries, and it can then take only so many flushes.
        let spares_flushes =
            self.keeps_damage() && self.state.reads_to_apply() && self.raft.confirmed().is_none();
        if self.maintenance.quiet_for == QUIET_TICKS && !spares_flushes {
            self.state.flush();
        }
        let has_replies = self.sessions.as_mut().is_some_and(|it| it.tick(&self.config));
        !has_replies
            && self.maintenance.notes.is_empty()
            && !self.state.size().is_merging
            && !self.is_stalled()
            && !self.raft.has_follower_catching_up()
            && !self.is_throttled
            && !self.has_entries_to_release()
            && (self.failed.is_some()
                || self.maintenance.durable_bytes == self.memory.applied_bytes())
            && self.maintenance.unwritten.is_none()
    }
}
