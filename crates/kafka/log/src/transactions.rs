//! A partition as a participant of transactions: which are open, and the markers that end them.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{GroupId, Mutants, SortedMap, SortedSet};
use quorate_kafka_groups::transactions::{DOUBT_AFTER_MS, Producer, Ticket, Verdict};
use quorate_kafka_wire::batch::{BatchHeader, Marker};
use quorate_multiraft::evidence::{Evidence, PARTS_MAX};

use crate::batch::{Aborted, Batch};
use crate::entry::{Append, Settle};
use crate::log::{Log, Stamp};
use crate::store::Folder;
use crate::{Partition, Partitions, Refusal, Reply};

/// Entries depend on it.
const OPEN_MAX: usize = 10_000;

/// A transaction that has records here, and no marker.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Open {
    #[prost(message, required, tag = "1")]
    ticket: Ticket,
    #[prost(int64, tag = "2")]
    first_offset: i64,
    /// The leader's time at its first append.
    #[prost(uint64, tag = "3")]
    time_ms: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Transactions {
    pub(crate) by_producer: SortedMap<i64, Open>,
    first_offsets: SortedSet<i64>,
}

impl Transactions {
    pub(crate) fn new(all: Vec<Open>) -> Self {
        let first_offsets = all.iter().map(|it| it.first_offset).collect();
        let by_producer = all.into_iter().map(|it| (it.ticket.producer.id, it)).collect();
        Transactions { by_producer, first_offsets }
    }

    pub(crate) fn to_vec(&self) -> Vec<Open> {
        self.by_producer.values().copied().collect()
    }

    pub(crate) fn first_offset_of(&self, producer: i64) -> Option<i64> {
        self.by_producer.get(&producer).map(|it| it.first_offset)
    }

    /// Notes a batch of a transaction.
    pub(crate) fn note(&mut self, ticket: Ticket, first_offset: i64, time_ms: u64) {
        let open = Open { ticket, first_offset, time_ms };
        let open = self.by_producer.entry(ticket.producer.id).or_insert(open);
        self.first_offsets.insert(open.first_offset);
    }
}

impl Partition {
    /// Appends the markers of all open transactions. This bypasses Raft, so it is only for a scratch copy from a backup.
    pub fn end_transactions(&mut self, has_committed: &dyn Fn(Ticket) -> bool) {
        for Open { ticket, time_ms, .. } in self.volume.log().transactions.to_vec() {
            let verdict = Verdict::new(ticket, has_committed(ticket));
            let settle =
                Settle { verdict, segment_bytes: u64::MAX, segment_ms: u64::MAX, next_producer: 0 };
            self.volume.change(|log, folder| {
                log.settle(settle, Stamp { term: 0, time_ms }, folder, Mutants::NONE)
            });
        }
    }
}

impl Partitions {
    /// The evidence of a replica in this loop, for the report of a recovery: its open and its last transactions.
    pub fn evidence(&self, group: GroupId) -> Option<Evidence> {
        let replica = self.shards.get(group)?;
        let log = replica.state.volume.log();
        let open = log.transactions.by_producer.values().map(|it| it.ticket.open_part());
        let parts = open.chain(log.producers.ended_parts()).take(PARTS_MAX).collect();
        Some(Evidence { applied: replica.applied().0, parts, ..Evidence::default() })
    }
}

impl Log {
    /// The last stable offset: all transactions below it have ended.
    pub(crate) fn stable_offset(&self) -> i64 {
        let first = self.transactions.first_offsets.first();
        first.map_or(self.end_offset, |first| self.start_offset.max(*first).min(self.end_offset))
    }

    /// The ticket of a producer's open transaction, unless the producer may have gone on to another.
    pub(crate) fn ticket_of(&self, producer: Producer) -> Option<Ticket> {
        let open = self.transactions.by_producer.get(&producer.id);
        open.filter(|it| it.ticket.producer == producer && !self.may_have_lost_marker(it))
            .map(|it| it.ticket)
    }

    pub(crate) fn has_open_transactions(&self) -> bool {
        !self.transactions.by_producer.is_empty()
    }

    /// The transactions whose marker may never come by itself. A leader's time may lie behind that of the one before.
    pub(crate) fn doubts(&self, now_ms: u64) -> impl Iterator<Item = Ticket> {
        let is_in_doubt = move |it: &&Open| {
            it.time_ms.abs_diff(now_ms) >= DOUBT_AFTER_MS || self.may_have_lost_marker(it)
        };
        self.transactions.by_producer.values().filter(is_in_doubt).map(|it| it.ticket)
    }

    /// Whether a transaction is from before a restore or a recovery. An older client keeps its epoch, so its next batch may
    /// belong to another transaction, and must not share this one's verdict.
    fn may_have_lost_marker(&self, open: &Open) -> bool {
        self.epoch_at(open.first_offset).unwrap_or(0) < self.leader_epoch(0)
    }

    /// Fails unless a new batch belongs to the transaction that its producer has here, or may begin one.
    pub(crate) fn admit(
        &self,
        header: &BatchHeader,
        append: &Append,
        mutants: Mutants,
    ) -> Result<(), Refusal> {
        let (id, all) = (header.producer_id, &self.transactions.by_producer);
        let Some(ticket) = append.ticket else {
            return if all.contains_key(&id) { Err(Refusal::InvalidTxnState) } else { Ok(()) };
        };
        let ended = self.producers.ended(id);
        if ended.is_some_and(|it| ticket.number <= it) && !mutants.has("appends_after_the_marker") {
            return Err(Refusal::StaleTicket);
        }
        match all.get(&id) {
            Some(open) if open.ticket.number == ticket.number => Ok(()),
            Some(_) => Err(Refusal::StaleTicket),
            None if all.len() >= OPEN_MAX => Err(Refusal::TooManyTransactions),
            None if append.begins_at_zero && ended.is_none() && header.base_sequence != 0 => {
                Err(Refusal::OutOfOrderSequenceNumber)
            }
            None => Ok(()),
        }
    }

    /// Appends the marker of a transaction, unless that was done before.
    pub(crate) fn settle(
        &mut self,
        settle: Settle,
        stamp: Stamp,
        folder: &Arc<Folder>,
        mutants: Mutants,
    ) -> Reply {
        let Verdict { ticket, commits, .. } = settle.verdict;
        let (id, open) = (ticket.producer.id, &mut self.transactions);
        let is_due = match open.by_producer.get(&id) {
            // A consumer would take the marker of any other transaction for the end of this one.
            Some(it) => {
                it.ticket.number == ticket.number
                    || mutants.has("old_marker_ends_the_next_transaction")
            }
            None => self.producers.ended(id).is_none_or(|it| it < ticket.number),
        };
        self.producers.end(settle.verdict, stamp.time_ms);
        self.producers.expire(stamp.time_ms, settle.next_producer, &open.by_producer);
        if !is_due {
            return Reply::Settled;
        }
        let first_offset = open.by_producer.remove(&id).map(|it| it.first_offset);
        open.first_offsets.remove(&first_offset.unwrap_or(-1));
        // The start offset must not count here, because a replica may have trimmed ahead.
        let stable_offset = open.first_offsets.first().copied().unwrap_or(self.end_offset + 1);
        let note = first_offset.filter(|_| !commits).map(|it| Aborted::note(it, stable_offset));
        let producer_epoch = i16::try_from(ticket.producer.epoch).unwrap_or(i16::MAX);
        let marker = Marker { producer_id: id, producer_epoch, commits, coordinator_epoch: 0 };
        let timestamp = stamp.time_ms.try_into().unwrap_or(i64::MAX);
        let batch = Bytes::from(marker.to_batch_with(timestamp, &note.unwrap_or_default()));
        let header = Batch::header_of(&batch).expect("a marker is a batch");
        self.store(batch, &header, (settle.segment_bytes, settle.segment_ms), stamp, folder);
        Reply::Settled
    }
}
