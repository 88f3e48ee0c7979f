//! The state of a partition, and what entries do to it. Nothing here touches the disk.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_kafka_wire::batch::BatchHeader;

use crate::batch::Batch;
use crate::entry::{Append, Change, Clean};
use crate::producers::{Appended, Claim, Producers};
use crate::store::{Folder, Segment, Span};
use crate::transactions::Transactions;
use crate::{Cursors, Refusal, Reply};

/// Of more leader epochs the oldest are forgotten. They then seem to end later, which makes no consumer go back.
const EPOCHS_MAX: usize = 1_024;
const COMPACTIONS_MAX: usize = 32;

/// A partition. A clone is a view that later entries do not change.
#[derive(Clone, Default)]
pub(crate) struct Log {
    pub(crate) start_offset: i64,
    pub(crate) end_offset: i64,
    /// What is added to a term to get a leader epoch.
    pub(crate) epoch_base: u64,
    /// The epochs that have records, in order.
    pub(crate) epochs: Vec<EpochStart>,
    pub(crate) producers: Producers,
    pub(crate) transactions: Transactions,
    /// None until a change feed has written here.
    pub(crate) cursors: Option<Cursors>,
    /// The newest compaction that was applied.
    pub(crate) goal: Clean,
    /// The compactions whose tombstones are still there, in order.
    pub(crate) compactions: Vec<Compacted>,
    /// The compaction that this replica's segments show. It follows the goal in the background.
    pub(crate) cleaned: Clean,
    /// The later compaction that its first segments show already.
    pub(crate) progress: Option<Progress>,
    /// In order; none is empty. Those from the goal on are the same on all replicas.
    pub(crate) segments: Vec<Segment>,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct EpochStart {
    #[prost(int32, tag = "1")]
    epoch: i32,
    #[prost(int64, tag = "2")]
    offset: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Compacted {
    #[prost(int64, tag = "1")]
    pub(crate) upto: i64,
    #[prost(uint64, tag = "2")]
    pub(crate) time_ms: u64,
}

/// How far a pass of compaction has come.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Progress {
    #[prost(message, required, tag = "1")]
    pub(crate) pass: Clean,
    /// The segments that end up to here show the pass.
    #[prost(int64, tag = "2")]
    pub(crate) end_offset: i64,
}

/// How far committed entries have trimmed a partition.
#[derive(Clone, Copy)]
pub(crate) struct Trimmed {
    start_offset: i64,
    /// An offset up to the start at which a segment has begun on all replicas; 0 if none is known.
    boundary: i64,
}

/// What an entry has beside its change.
#[derive(Clone, Copy)]
pub(crate) struct Stamp {
    pub(crate) term: u64,
    pub(crate) time_ms: u64,
}

impl Trimmed {
    /// How far an earlier state can be [trimmed ahead](Log::trim_ahead), given where its last segment begins. That segment must
    /// stay or end at a known offset, or the later ones would begin elsewhere than on other replicas.
    pub(crate) fn ahead_of(self, last_base: i64) -> i64 {
        self.boundary.max(self.start_offset.min(last_base))
    }
}

impl Log {
    pub(crate) fn leader_epoch(&self, term: u64) -> i32 {
        i32::try_from(self.epoch_base.saturating_add(term)).unwrap_or(i32::MAX)
    }

    /// The epoch of the record at an offset.
    pub(crate) fn epoch_at(&self, offset: i64) -> Option<i32> {
        let after = self.epochs.partition_point(|it| it.offset <= offset);
        Some(self.epochs[..after].last().filter(|_| offset < self.end_offset)?.epoch)
    }

    /// The newest epoch that is not above `epoch`, and the offset at which the next one begins.
    pub(crate) fn epoch_end(&self, epoch: i32, current: i32) -> (i32, i64) {
        let (before, after) =
            self.epochs.split_at(self.epochs.partition_point(|it| it.epoch <= epoch));
        match epoch {
            _ if epoch < 0 || epoch > current => (-1, -1),
            _ if epoch == current => (current, self.end_offset),
            _ => (
                before.last().map_or(epoch, |it| it.epoch),
                after.first().map_or(self.end_offset, |it| it.offset.max(self.start_offset)),
            ),
        }
    }

    /// The segments from the one that has an offset on, or from the next after a hole.
    pub(crate) fn segments_from(&self, offset: i64) -> &[Segment] {
        &self.segments[self.segments.partition_point(|it| it.span.end_offset <= offset)..]
    }

    /// Applies the change of an entry. A compaction has no result.
    pub(crate) fn apply(
        &mut self,
        change: Change,
        stamp: Stamp,
        folder: &Arc<Folder>,
        mutants: Mutants,
    ) -> Option<Result<Reply, Refusal>> {
        Some(match change {
            Change::Append(append) => self.append(append, stamp, folder, mutants),
            Change::Copy(copied) => self.copy(copied, stamp, folder, mutants),
            Change::Settle(settle) => Ok(self.settle(settle, stamp, folder, mutants)),
            Change::Recall(ticket) => Ok(Reply::Recalled(self.producers.recall(ticket))),
            Change::Deliver(deliver) => Ok(self.deliver(deliver, stamp, folder, mutants)),
            Change::Trim(trim) => self.trim(trim.offset),
            Change::Clean(clean) => {
                self.clean(clean, stamp.time_ms);
                return None;
            }
        })
    }

    pub(crate) fn append(
        &mut self,
        append: Append,
        stamp: Stamp,
        folder: &Arc<Folder>,
        mutants: Mutants,
    ) -> Result<Reply, Refusal> {
        let header = Batch::header_of(&append.batch).ok_or(Refusal::InvalidRecord)?;
        let (first_sequence, last_sequence) = (header.base_sequence, header.last_sequence());
        let (id, epoch) = (header.producer_id, header.producer_epoch.into());
        let claim = (id >= 0).then_some(Claim { id, epoch, first_sequence, last_sequence });
        self.producers.first_new_id = self.producers.first_new_id.max(append.first_new_producer);
        let is_free = |claim: &Claim| append.begins_anywhere && !self.producers.knows(claim.id);
        if let Some(claim) = claim.filter(|it| !is_free(it))
            && let Some(first_copy) = self.producers.check(claim, mutants)?
        {
            return Ok(self.reply(first_copy));
        }
        self.admit(&header, &append, mutants)?;
        let base_offset = self.end_offset;
        if let Some(ticket) = append.ticket {
            self.transactions.note(ticket, base_offset, stamp.time_ms);
        }
        let append_time_ms = if header.has_log_append_time() { header.max_timestamp } else { -1 };
        let appended = Appended { first_sequence, last_sequence, base_offset, append_time_ms };
        claim.into_iter().for_each(|claim| self.producers.record(claim, appended, stamp.time_ms));
        self.producers.expire(stamp.time_ms, append.next_producer, &self.transactions.by_producer);
        self.store(append.batch, &header, (append.segment_bytes, append.segment_ms), stamp, folder);
        Ok(self.reply(appended))
    }

    /// Puts a batch at the end offset, in a new segment if the last has reached the size or the age, or is compacted.
    pub(crate) fn store(
        &mut self,
        batch: Bytes,
        header: &BatchHeader,
        (segment_bytes, segment_ms): (u64, u64),
        stamp: Stamp,
        folder: &Arc<Folder>,
    ) {
        let (base_offset, leader_epoch) = (self.end_offset, self.leader_epoch(stamp.term));
        if self.epochs.last().is_none_or(|it| it.epoch < leader_epoch) {
            self.epochs.drain(..self.epochs.len().saturating_sub(EPOCHS_MAX - 1));
            self.epochs.push(EpochStart { epoch: leader_epoch, offset: base_offset });
        }
        let has_room = |Segment { span, .. }: &Segment| {
            span.bytes + batch.len() as u64 <= segment_bytes
                && stamp.time_ms.saturating_sub(span.first_time_ms) < segment_ms
                && span.end_offset > self.goal.upto
        };
        // A batch below the start was trimmed ahead.
        let is_kept = base_offset >= self.start_offset;
        if is_kept && !self.segments.last().is_some_and(has_room) {
            self.segments.push(Segment::new(folder, Span::beginning(base_offset, stamp.time_ms)));
        }
        let batch = Batch::new(batch, header, base_offset, leader_epoch);
        self.end_offset = batch.end_offset;
        if let Some(last) = self.segments.last_mut().filter(|_| is_kept) {
            last.span.add(&batch, stamp.time_ms);
            last.tail.push(batch);
        }
    }

    /// Moves the start offset, and drops the segments before it. Producers stay, or a retry could be appended again.
    pub(crate) fn trim(&mut self, offset: Option<i64>) -> Result<Reply, Refusal> {
        let offset = offset.unwrap_or(self.end_offset);
        if !(0..=self.end_offset).contains(&offset) {
            return Err(Refusal::OffsetOutOfRange);
        }
        self.trim_ahead(offset);
        let start_offset = self.start_offset;
        let begun = self.epochs.partition_point(|it| it.offset <= start_offset);
        self.epochs.drain(..begun.saturating_sub(1));
        Ok(Reply::Trimmed { start_offset })
    }

    /// Drops the segments that a committed trim will drop, so that a full disk gets their space back. The start may then lie
    /// beyond the end. Once that trim is applied, the state is the same as on other replicas.
    pub(crate) fn trim_ahead(&mut self, offset: i64) {
        let start_offset = self.start_offset.max(offset);
        self.start_offset = start_offset;
        self.segments.retain(|it| it.span.end_offset > start_offset);
    }

    pub(crate) fn trimmed(&self) -> Trimmed {
        let first = self.segments.first().map_or(self.start_offset, |it| it.span.base_offset);
        // Compaction gives each replica its own segments below the goal.
        let boundary =
            if (self.goal.upto..=self.start_offset).contains(&first) { first } else { 0 };
        Trimmed { start_offset: self.start_offset, boundary }
    }

    /// Where the last segment begins; 0 if there is none.
    pub(crate) fn last_base(&self) -> i64 {
        self.segments.last().map_or(0, |it| it.span.base_offset)
    }

    /// Sets the goal of compaction. It ends where a segment begins, or at the end offset: the next batch then begins a segment.
    pub(crate) fn clean(&mut self, clean: Clean, time_ms: u64) {
        let bases = self.segments.iter().map(|it| it.span.base_offset);
        // The leader names the base of a segment. Whether that is trimmed already must not matter.
        let trimmed = (clean.upto <= self.start_offset).then_some(clean.upto);
        // A batch may have overtaken the entry.
        let rolled = (clean.rolls && clean.upto == self.end_offset).then_some(clean.upto);
        let bases = bases.filter(|it| *it <= clean.upto).chain(trimmed).chain(rolled);
        let upto = bases.fold(self.goal.upto, i64::max);
        if upto > self.goal.upto {
            // Beyond the limit, the tombstones of the compaction before stay for longer.
            self.compactions.truncate(COMPACTIONS_MAX - 1);
            self.compactions.push(Compacted { upto, time_ms });
        }
        let tombstones_below = clean.tombstones_below.min(upto).max(self.goal.tombstones_below);
        self.compactions.retain(|it| it.upto > tombstones_below);
        self.goal = Clean { upto, tombstones_below, rolls: false, ..clean };
    }

    /// Whether the segments do not show the newest compaction yet.
    pub(crate) fn needs_cleaning(&self) -> bool {
        !self.shows(self.goal)
    }

    /// Whether all segments show this compaction or a later one.
    pub(crate) fn shows(&self, goal: Clean) -> bool {
        self.cleaned.upto >= goal.upto && self.cleaned.tombstones_below >= goal.tombstones_below
    }

    /// The compaction that the segment with this base offset shows.
    pub(crate) fn cleaned_at(&self, base_offset: i64) -> Clean {
        self.progress.filter(|it| base_offset < it.end_offset).map_or(self.cleaned, |it| it.pass)
    }

    /// The segments that the running pass has not reached, or else those of the next pass.
    pub(crate) fn segments_to_clean(&self) -> &[Segment] {
        let Progress { pass, end_offset } =
            self.progress.unwrap_or(Progress { pass: self.goal, end_offset: 0 });
        let segments = self.segments_from(end_offset);
        &segments[..segments.partition_point(|it| it.span.base_offset < pass.upto)]
    }

    fn reply(&self, Appended { base_offset, append_time_ms, .. }: Appended) -> Reply {
        Reply::Appended { base_offset, append_time_ms, start_offset: self.start_offset }
    }
}

/// A partition with the marker of the last entry in it.
#[derive(Clone, Default)]
pub(crate) struct Marked {
    pub(crate) log: Log,
    pub(crate) marker: Bytes,
}
