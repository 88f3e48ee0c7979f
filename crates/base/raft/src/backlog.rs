//! The entries that a leader keeps for a follower that catches up from a snapshot.
//!
//! A snapshot is useless without the entries after it, and the log is compacted many times during a long transfer. So compaction
//! moves these entries into the follower's *backlog*, and replication reads them from there. A backlog begins when a snapshot is
//! offered, and ends when the follower has acknowledged all committed entries.
//!
//! The backlog is not a part of the log. It is only in the leader's memory, so it holds back no record of a write-ahead log that
//! groups share. Its entries are committed, and followers receive them in ordinary messages.
//!
//! The leader abandons a backlog, and starts again with a new snapshot, if
//!
//! - the follower acknowledges no chunk and no entry for [`STALLED_TIMEOUTS_MAX`] election timeouts;
//! - the backlog exceeds [`Config::backlog_bytes_max`], or the host needs the memory ([`Raft::limit_backlog`]);
//! - the backlog doubles after the transfer, plus a margin: this follower is slower than the writes.
//!
//! Writes are never throttled instead. That would let one slow member stop a group whose majority is healthy.
//!
//! A follower whose state is damaged still takes entries and helps to commit them, but cannot apply them before its snapshot. So
//! the same limits bound what it gets meanwhile. The later entries wait in its backlog.

use std::collections::VecDeque;
use std::sync::Arc;

use super::log::{Index, Log, bytes_of};
use super::replication::Progress;
use super::snapshot::Snapshot;
use super::transfer::Transfer;
use super::{Config, Raft, Role};

/// How many election timeouts a follower may pause while it catches up. Installing a snapshot is such a pause.
pub const STALLED_TIMEOUTS_MAX: u32 = 120;
/// The margin for bursts of writes after the transfer, in multiples of [`Config::bytes_kept`].
const BURST_MARGIN: usize = 16;

/// The entries that one compaction has removed from the log. Followers share it.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Segment {
    log: Log,
    /// The approximate size in memory.
    bytes: usize,
}

/// The compacted entries that one follower needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Backlog {
    /// The last index of the follower's snapshot.
    snapshot: Index,
    /// Consecutive segments. The last one ends at the base of the log.
    segments: VecDeque<Arc<Segment>>,
    bytes: usize,
    /// The size that the backlog reached during the transfer.
    transfer_bytes: usize,
    /// The follower's acknowledged chunks and entries at the last tick.
    position: (u64, Index),
    /// Election timeouts since `position` changed.
    stalled_timeouts: u32,
}

impl Backlog {
    pub(super) fn after(snapshot: Index) -> Self {
        Backlog { snapshot, ..Backlog::default() }
    }

    /// Frees the segments that end at or before `matched`.
    pub(super) fn release(&mut self, matched: Index) {
        while let Some(segment) = self.segments.pop_front_if(|it| it.log.last_index() <= matched) {
            self.bytes -= segment.bytes;
        }
    }
}

impl Progress {
    /// The segment that holds `index` for this follower, or else `log`. For an index that is gone, the oldest of them.
    pub(super) fn source<'a>(&'a self, log: &'a Log, index: Index) -> &'a Log {
        let Some(backlog) = &self.backlog else { return log };
        let at = backlog.segments.partition_point(|it| it.log.last_index() < index);
        backlog.segments.get(at).map_or(log, |segment| &segment.log)
    }

    pub(super) fn backlog_bytes(&self) -> usize {
        self.backlog.as_ref().map_or(0, |backlog| backlog.bytes)
    }

    /// Whether the follower has a part of a snapshot, or has yet to replay its backlog.
    pub(super) fn is_catching_up(&self) -> bool {
        self.chunks_acknowledged() > 0 || self.backlog_bytes() > 0
    }

    pub(super) fn chunks_acknowledged(&self) -> u64 {
        self.transfer().map_or(0, Transfer::acknowledged)
    }

    /// Drops the backlog together with the transfer, which would be useless without it.
    pub(super) fn abandon_catch_up(&mut self) {
        self.backlog = None;
        self.end_transfer();
    }

    /// Counts an election timeout.
    pub(super) fn tick_backlog(&mut self) {
        let position = (self.chunks_acknowledged(), self.matched());
        let Some(backlog) = &mut self.backlog else { return };
        let has_moved = std::mem::replace(&mut backlog.position, position) != position;
        backlog.stalled_timeouts =
            if has_moved { 0 } else { backlog.stalled_timeouts.saturating_add(1) };
        if backlog.stalled_timeouts > STALLED_TIMEOUTS_MAX && backlog.bytes > 0 {
            self.abandon_catch_up();
        }
    }

    /// The index after which compaction must keep entries for this follower.
    fn retains_after(&self) -> Option<Index> {
        self.backlog.as_ref().map(|backlog| backlog.snapshot.max(self.matched()))
    }

    fn retain(&mut self, config: &Config, segment: &Arc<Segment>) {
        let is_needed = self.retains_after().is_some_and(|after| after < segment.log.last_index());
        let is_transferring = self.transfer().is_some();
        let Some(backlog) = self.backlog.as_mut().filter(|_| is_needed) else { return };
        backlog.segments.push_back(segment.clone());
        backlog.bytes += segment.bytes;
        if is_transferring {
            backlog.transfer_bytes = backlog.bytes;
        }
        let margin = config.bytes_kept.saturating_mul(BURST_MARGIN);
        let bytes_max = margin.saturating_add(2 * backlog.transfer_bytes);
        if backlog.bytes > bytes_max.min(config.backlog_bytes_max)
            || (!is_transferring && config.mutants.has("drops_backlog_after_transfer"))
        {
            self.abandon_catch_up();
        }
    }
}

impl Raft {
    /// The approximate memory of this leader's backlogs, in bytes.
    pub fn backlog_bytes(&self) -> usize {
        let Role::Leader(leader) = &self.role else { return 0 };
        // The longest backlog contains the segments of all others.
        leader.progress.values().map(Progress::backlog_bytes).max().unwrap_or(0)
    }

    /// Abandons each backlog above `bytes_max`. A host calls this to share its memory among groups.
    pub fn limit_backlog(&mut self, bytes_max: usize) {
        let Role::Leader(leader) = &mut self.role else { return };
        leader.progress.values_mut().for_each(|it| it.limit_room(bytes_max));
        let too_long = leader.progress.values_mut().filter(|it| it.backlog_bytes() > bytes_max);
        too_long.for_each(Progress::abandon_catch_up);
    }

    /// Whether a follower catches up from this leader's snapshot. Another leader would have to start again.
    pub fn has_follower_catching_up(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.progress.values().any(Progress::is_catching_up)
    }

    /// Moves the base of the log up. Every compaction of a running member goes through here, so backlogs have no gaps.
    pub(super) fn compact_log(&mut self, config: &Config, base: Snapshot) {
        let is_held = self.log.term_at(base.index) == Some(base.term);
        config.assert(base.index <= self.commit, "only committed entries are compacted");
        config.assert(is_held, "a compaction ends at an entry of the log");
        if let Role::Leader(leader) = &mut self.role
            && let Some(after) = leader.progress.values().filter_map(Progress::retains_after).min()
            && let Some(log) = self.log.copy_between(after, base.index)
        {
            let entries = log.slice(log.first_index()..=log.last_index());
            let bytes = bytes_of(entries) + size_of_val(entries);
            let segment = Arc::new(Segment { log, bytes });
            leader.progress.values_mut().for_each(|progress| progress.retain(config, &segment));
        }
        self.log.compact(base);
    }
}
