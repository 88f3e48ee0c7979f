//! Idempotent producers: a partition keeps each one's epoch and last batches, to refuse gaps and recognize retries.

use quorate_core::{Mutants, SortedMap, SortedSet};
use quorate_kafka_groups::transactions::{self, Ticket, Verdict};
use quorate_multiraft::evidence::TransactionPart;

use crate::settings::DAY_MS;
use crate::{KnownProducer, Refusal};

/// Clients have at most so many batches in flight.
const BATCHES_KEPT: usize = 5;
/// Beyond so many, the producer that has been idle for longest expires early. Entries depend on it, as on the time below.
const PRODUCERS_MAX: usize = 10_000;
const EXPIRES_AFTER_MS: u64 = DAY_MS;

/// The producer's fields in a batch's header.
#[derive(Clone, Copy)]
pub(crate) struct Claim {
    pub(crate) id: i64,
    pub(crate) epoch: i32,
    pub(crate) first_sequence: i32,
    pub(crate) last_sequence: i32,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Producer {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int32, tag = "2")]
    epoch: i32,
    #[prost(uint64, tag = "3")]
    last_time_ms: u64,
    /// Oldest first.
    #[prost(message, repeated, tag = "4")]
    batches: Vec<Appended>,
    /// The highest number of a transaction whose verdict has come.
    #[prost(uint64, tag = "5")]
    ended: u64,
    /// Whether that transaction has committed, if its verdict was to be stored.
    #[prost(bool, optional, tag = "6")]
    has_committed: Option<bool>,
}

/// A batch of a producer, with the reply that it got.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Appended {
    #[prost(int32, tag = "1")]
    pub(crate) first_sequence: i32,
    #[prost(int32, tag = "2")]
    pub(crate) last_sequence: i32,
    #[prost(int64, tag = "3")]
    pub(crate) base_offset: i64,
    #[prost(sint64, tag = "4")]
    pub(crate) append_time_ms: i64,
}

#[derive(Clone, Default)]
pub(crate) struct Producers {
    by_id: SortedMap<i64, Producer>,
    by_time: SortedSet<(u64, i64)>,
    /// An unknown producer with a lower id may have expired, so it may go on with any sequence number.
    pub(crate) first_new_id: i64,
}

impl Claim {
    /// Sequence numbers wrap to 0 after 2³¹ − 1.
    pub(crate) fn sequence_after(sequence: i32, count: i32) -> i32 {
        sequence.wrapping_add(count) & i32::MAX
    }
}

impl Producers {
    pub(crate) fn new(all: Vec<Producer>, first_new_id: i64) -> Self {
        let by_id = all.into_iter().map(|it| (it.id, it)).collect::<SortedMap<_, _>>();
        let by_time = by_id.values().map(|it| (it.last_time_ms, it.id)).collect();
        Producers { by_id, by_time, first_new_id }
    }

    pub(crate) fn to_vec(&self) -> Vec<Producer> {
        self.by_id.values().cloned().collect()
    }

    pub(crate) fn knows(&self, id: i64) -> bool {
        self.by_id.contains_key(&id)
    }

    /// Whether a producer has written with a later epoch.
    pub(crate) fn is_fenced(&self, id: i64, epoch: i32) -> bool {
        self.by_id.get(&id).is_some_and(|known| epoch < known.epoch)
    }

    /// The highest number of a producer's transactions that has ended; none if the producer is unknown.
    pub(crate) fn ended(&self, id: i64) -> Option<u64> {
        self.by_id.get(&id).map(|it| it.ended)
    }

    /// Whether a transaction has committed, if it is its producer's last with a verdict, and that was stored.
    pub(crate) fn recall(&self, ticket: Ticket) -> Option<bool> {
        self.by_id.get(&ticket.producer.id).filter(|it| it.ended == ticket.number)?.has_committed
    }

    /// The last transaction with a verdict of each producer, beginning with the latest producers.
    pub(crate) fn ended_parts(&self) -> impl Iterator<Item = TransactionPart> {
        self.by_id.values().rev().filter(|it| it.ended > 0).map(|it| TransactionPart {
            id: it.id.cast_unsigned(),
            number: it.ended,
            has_committed: it.has_committed.or(Some(true)),
            ..TransactionPart::default()
        })
    }

    /// All producers, with the first offsets of their open transactions.
    pub(crate) fn describe(&self, open_from: impl Fn(i64) -> Option<i64>) -> Vec<KnownProducer> {
        let describe = |it: &Producer| KnownProducer {
            producer: transactions::Producer { id: it.id, epoch: it.epoch },
            last_sequence: it.batches.last().map(|it| it.last_sequence),
            last_time_ms: it.last_time_ms,
            has_marker: it.ended > 0,
            open_from: open_from(it.id),
        };
        self.by_id.values().map(describe).collect()
    }

    /// Refuses a transaction's batches from now on, and those of earlier epochs than its verdict's.
    pub(crate) fn end(&mut self, verdict: Verdict, time_ms: u64) {
        let Ticket { producer: transactions::Producer { id, epoch }, number, .. } = verdict.ticket;
        let producer = self.by_id.entry(id).or_default();
        self.by_time.remove(&(producer.last_time_ms, id));
        if producer.epoch < epoch {
            (producer.epoch, producer.batches) = (epoch, Vec::new());
        }
        if producer.ended < number {
            (producer.ended, producer.has_committed) = (number, verdict.stored_outcome());
        }
        (producer.id, producer.last_time_ms) = (id, time_ms);
        self.by_time.insert((time_ms, id));
    }

    /// The sequence number with which a producer's next batch of an epoch must begin.
    pub(crate) fn next_sequence(&self, id: i64, epoch: i32) -> i32 {
        let last =
            self.by_id.get(&id).filter(|it| it.epoch == epoch).and_then(|it| it.batches.last());
        last.map_or(0, |it| Claim::sequence_after(it.last_sequence, 1))
    }

    /// Whether a batch may be appended. Returns its first copy if it is a retry.
    pub(crate) fn check(
        &self,
        claim: Claim,
        mutants: Mutants,
    ) -> Result<Option<Appended>, Refusal> {
        let expected = match self.by_id.get(&claim.id) {
            None if claim.id < self.first_new_id => return Ok(None),
            None if mutants.has("accepts_any_first_sequence") => return Ok(None),
            // Otherwise a second batch could overtake a first one that was refused.
            None => 0,
            Some(known) if claim.epoch < known.epoch => {
                let is_checked = !mutants.has("fences_producers_only_before_proposing");
                return if is_checked { Err(Refusal::InvalidProducerEpoch) } else { Ok(None) };
            }
            Some(known) if claim.epoch > known.epoch => 0,
            Some(known) => {
                let sequences = (claim.first_sequence, claim.last_sequence);
                let is_same = |it: &&Appended| (it.first_sequence, it.last_sequence) == sequences;
                if let Some(first_copy) = known.batches.iter().find(is_same) {
                    return Ok(Some(*first_copy));
                }
                known.batches.last().map_or(0, |it| Claim::sequence_after(it.last_sequence, 1))
            }
        };
        match claim.first_sequence == expected {
            true => Ok(None),
            false => Err(Refusal::OutOfOrderSequenceNumber),
        }
    }

    pub(crate) fn record(&mut self, Claim { id, epoch, .. }: Claim, batch: Appended, time_ms: u64) {
        let producer = self.by_id.entry(id).or_default();
        self.by_time.remove(&(producer.last_time_ms, id));
        if producer.epoch != epoch {
            producer.batches.clear();
        } else if producer.batches.len() >= BATCHES_KEPT {
            producer.batches.remove(0);
        }
        producer.batches.push(batch);
        (producer.id, producer.epoch, producer.last_time_ms) = (id, epoch, time_ms);
        self.by_time.insert((time_ms, id));
    }

    /// An id from `next_id` on was made up by its client, and must not excuse the producers that get lower ones later.
    ///
    /// The producers in `open` have an open transaction. They stay, or a retry would be appended twice.
    pub(crate) fn expire<T>(&mut self, now_ms: u64, next_id: i64, open: &SortedMap<i64, T>) {
        let mut spared = Vec::new();
        while let Some(&(time_ms, id)) = self.by_time.first()
            && (now_ms.saturating_sub(time_ms) > EXPIRES_AFTER_MS
                || self.by_id.len() > PRODUCERS_MAX + open.len())
        {
            self.by_time.pop_first();
            if open.contains_key(&id) {
                spared.push(id);
                continue;
            }
            self.by_id.remove(&id);
            self.first_new_id = self.first_new_id.max(id.saturating_add(1).min(next_id));
        }
        // As the most recent ones, so that the next append does not pass them again.
        for id in spared {
            self.by_id.entry(id).and_modify(|it| it.last_time_ms = now_ms);
            self.by_time.insert((now_ms, id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE_OPEN: SortedMap<i64, ()> = SortedMap::new();
    const OUT_OF_ORDER: Result<bool, Refusal> = Err(Refusal::OutOfOrderSequenceNumber);

    /// Sends a batch of two records. Returns whether it is new.
    fn send(
        all: &mut Producers,
        id: i64,
        epoch: i32,
        first_sequence: i32,
    ) -> Result<bool, Refusal> {
        let last_sequence = Claim::sequence_after(first_sequence, 1);
        let claim = Claim { id, epoch, first_sequence, last_sequence };
        let is_new = all.check(claim, Mutants::NONE)?.is_none();
        if is_new {
            all.record(claim, Appended { first_sequence, last_sequence, ..Appended::default() }, 0);
            all.expire(0, 8, &NONE_OPEN);
        }
        Ok(is_new)
    }

    #[test]
    fn the_last_five_batches_are_recognized_and_a_new_epoch_begins_at_0() {
        let all = &mut Producers::default();
        assert_eq!(send(all, 7, 0, 2), OUT_OF_ORDER);
        (0..6).for_each(|batch| assert_eq!(send(all, 7, 0, 2 * batch), Ok(true)));
        assert_eq!(send(all, 7, 0, 2), Ok(false));
        assert_eq!(
            [send(all, 7, 0, 0), send(all, 7, 0, 14), send(all, 7, 1, 12)],
            [OUT_OF_ORDER; 3]
        );
        assert_eq!([send(all, 7, 1, 0), send(all, 7, 1, 2)], [Ok(true); 2]);
        assert_eq!(send(all, 7, 0, 12), Err(Refusal::InvalidProducerEpoch));
    }

    #[test]
    fn an_expired_producer_goes_on_and_its_sequence_wraps() {
        let all = &mut Producers::default();
        assert_eq!([send(all, 7, 0, 0), send(all, 1 << 62, 0, 0)], [Ok(true); 2]);
        all.expire(EXPIRES_AFTER_MS, 8, &NONE_OPEN);
        assert_eq!(send(all, 7, 0, i32::MAX), OUT_OF_ORDER);
        all.expire(EXPIRES_AFTER_MS + 1, 8, &NONE_OPEN);
        assert_eq!([send(all, 7, 0, i32::MAX), send(all, 7, 0, 1)], [Ok(true); 2]);
        assert_eq!(send(all, 8, 0, 2), OUT_OF_ORDER);
    }

    #[test]
    fn a_producer_with_an_open_transaction_does_not_expire() {
        let all = &mut Producers::default();
        assert_eq!([send(all, 6, 0, 0), send(all, 7, 0, 0)], [Ok(true); 2]);
        all.expire(EXPIRES_AFTER_MS + 1, 8, &SortedMap::from([(6, ())]));
        assert_eq!([send(all, 6, 0, 0), send(all, 7, 0, 0)], [Ok(false), Ok(true)]);
    }

    #[test]
    fn the_number_of_producers_is_bounded() {
        let all = &mut Producers::default();
        (0..=PRODUCERS_MAX as i64).for_each(|id| assert_eq!(send(all, id, 0, 0), Ok(true)));
        assert_eq!(
            (all.by_id.len(), all.by_time.len(), all.first_new_id),
            (PRODUCERS_MAX, PRODUCERS_MAX, 1)
        );
    }
}
