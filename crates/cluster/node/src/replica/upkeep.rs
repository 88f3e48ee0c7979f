//! Regular work of a replica: has its store made durable, and drops the log before that.
//!
//! Every tick notes how far the store has come, and asks the engine how far it is durable. Once a note is durable, the
//! log before it can go ([`raft::Raft::compact`]). An engine that has much to make durable is told to; so the log that a
//! restart has to apply again stays short, and so does the part of it in memory.
//!
//! [`raft::Raft::compact`]: quorate_raft::Raft::compact

use std::collections::VecDeque;

use quorate_core::Out;
use quorate_engine::{BatchNumber, EngineError};
use quorate_raft::Index;

use super::Replica;
use super::state_machine::StateMachine;
use crate::effects::EffectAdapter;
use crate::node::{Config, Node};

/// For how many ticks a leader may be unable to read its store until it hands over.
const STALLED_TICKS_MAX: u32 = 10;

/// After how many looks without anything new a replica that may rest has its store made durable.
const QUIET_TICKS: u32 = 50;

/// How far a store is durable.
#[derive(Debug, Default)]
pub(crate) struct Upkeep {
    /// Which entry each of some batches had come to, oldest first; those that are not durable yet.
    notes: VecDeque<(BatchNumber, Index)>,
    /// The newest entry whose effect is known to be durable.
    durable: Index,
    /// The newest entry that was told to be made durable.
    flushed: Index,
    /// Whether that was at a time of this member's own: see [`Replica::flush_bytes`].
    is_staggered: bool,
    /// Whether the engine's disk had no space left at the last tick.
    is_full: bool,
    /// Whether the store was larger than its quota at the last tick.
    is_over_quota: bool,
    /// Whether all deletions were written at the last tick.
    has_written_deletions: bool,
    /// Why the store could not be made durable at the last tick, but for a full disk.
    unwritten: Option<EngineError>,
    /// For how many ticks in a row the store could not be read.
    stalled_for: u32,
    /// The newest entry that was applied at the last look, and for how many looks it has been.
    last_applied: Index,
    quiet_for: u32,
}

impl Upkeep {
    /// That of a store that begins durably at this entry.
    pub(crate) fn beginning(applied: Index) -> Self {
        Upkeep { durable: applied, flushed: applied, ..Upkeep::default() }
    }

    /// Whether, at the last tick, the engine's disk had no space left, or the store was larger than its quota.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full || self.is_over_quota
    }

    /// Whether the store was larger than its quota at the last tick.
    pub(crate) fn is_over_quota(&self) -> bool {
        self.is_over_quota
    }

    /// Why the store could not be made durable at the last tick, but for a full disk.
    pub(crate) fn unwritten(&self) -> Option<&EngineError> {
        self.unwritten.as_ref()
    }

    /// Up to `durable`, batches are durable: the newest entry whose effect is.
    fn settle(&mut self, durable: BatchNumber) -> Option<Index> {
        let mut settled = None;
        while let Some((_, index)) = self.notes.pop_front_if(|(batch, _)| *batch <= durable) {
            settled = Some(index);
        }
        self.durable = settled.unwrap_or(self.durable);
        settled
    }
}

impl<S: StateMachine> Replica<S> {
    /// Does what is due. It applies no entry: [`Replica::try_again`] comes first, and its caller sees to what follows from that.
    pub(crate) fn keep_up(
        &mut self,
        config: &Config,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) {
        S::at_upkeep(self, config);
        if self.has_failed() {
            return;
        }
        self.yield_if_stalled(config, effects, out);
        let applied = self.applied();
        let batch = self.store.commit();
        if self.upkeep.notes.back().is_none_or(|(newest, _)| *newest < batch) {
            self.upkeep.notes.push_back((batch, applied));
        }
        let size = self.store.size();
        let bytes = size.disk_bytes + size.unflushed_bytes;
        self.upkeep.is_over_quota = S::quota_bytes(config).is_some_and(|quota| bytes > quota);
        let has_written_deletions = self.store.is_plain();
        let had_written_deletions =
            std::mem::replace(&mut self.upkeep.has_written_deletions, has_written_deletions);
        let is_readable_again = has_written_deletions && !had_written_deletions;
        let is_due = size.fresh_bytes >= self.flush_bytes(config)
            // What is on the disk until then is refused by earlier versions.
            || is_readable_again
            || applied.0 - self.upkeep.flushed.0 >= config.flush_entries
            // What was removed makes room only once that is durable.
            || (self.upkeep.is_over_quota && size.fresh_bytes > 0);
        if is_due {
            self.upkeep.flushed = applied;
            // All members start, and finish a deletion, at about the same time.
            self.upkeep.is_staggered = !is_readable_again;
            self.store.flush();
        }
        match self.store.poll() {
            Ok(durable) => {
                self.upkeep.is_full = false;
                self.upkeep.unwritten = None;
                if let Some(upto) = self.upkeep.settle(durable) {
                    self.with_raft(config, effects, out, |raft, out| {
                        raft.compact(&config.raft, upto, out);
                    });
                }
            }
            // Nothing is lost: the log has it all, and the engine tries again.
            Err(EngineError::Full { .. }) => self.upkeep.is_full = true,
            Err(error) if error.is_damage() || config.mutants().has("gives_up_good_state") => {
                self.fail(config, error, effects, out);
            }
            Err(error) => self.upkeep.unwritten = Some(error),
        }
    }

    /// This replica needs one of the oldest records of a log that is too long: writes what it needs again, in at most so many
    /// bytes. If that is too little, its store is made durable, and needs less of the log from then on.
    pub(crate) fn write_log_again(
        &mut self,
        config: &Config,
        bytes_max: usize,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) {
        if self.has_failed() {
            return;
        }
        let (durable, applied) = (self.upkeep.durable, self.applied());
        let is_written = self.with_raft(config, effects, out, |raft, out| {
            raft.write_again(&config.raft, durable, bytes_max, out)
        });
        let is_flushing = self.upkeep.flushed > durable;
        if !is_written && !is_flushing && applied > durable {
            self.upkeep.flushed = applied;
            self.store.flush();
        }
    }

    /// How many new bytes are due to be made durable. All members hold the same, and would always do so at the same time, which
    /// slows down a majority at once. So each begins with another part of the full size.
    fn flush_bytes(&self, config: &Config) -> u64 {
        if self.upkeep.is_staggered {
            return config.flush_bytes;
        }
        let voters = self.raft().membership().voters();
        let place = voters.range(..=config.raft.me).count().max(1) as u64;
        config.flush_bytes / voters.len().max(1) as u64 * place
    }

    /// A leader that can't read its store applies nothing, and so answers no client: another one may be able to.
    pub(crate) fn yield_if_stalled(
        &mut self,
        config: &Config,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<S::Engine>>,
    ) {
        self.upkeep.stalled_for = if self.is_stalled() { self.upkeep.stalled_for + 1 } else { 0 };
        if self.upkeep.stalled_for > 0 && self.upkeep.stalled_for.is_multiple_of(STALLED_TICKS_MAX)
        {
            self.with_raft(config, effects, out, |raft, out| raft.step_aside(&config.raft, out));
        }
    }

    /// Whether there is nothing to look after until something more is applied. To be asked after [`Replica::keep_up`]. The store
    /// of a replica that has been quiet for a while is made durable, so that it comes to rest.
    pub(crate) fn is_at_rest(&mut self) -> bool {
        let last = std::mem::replace(&mut self.upkeep.last_applied, self.applied);
        self.upkeep.quiet_for = if last == self.applied { self.upkeep.quiet_for + 1 } else { 0 };
        if self.upkeep.quiet_for == QUIET_TICKS {
            self.store.flush();
        }
        self.upkeep.notes.is_empty()
            && !self.store.size().is_merging
            && !self.is_stalled()
            && !self.is_throttled
            && self.upkeep.unwritten.is_none()
    }
}
