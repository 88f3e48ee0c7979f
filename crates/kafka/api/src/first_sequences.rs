//! Lets a producer that a partition does not know begin above sequence 0, as Kafka 4.4 does.
//!
//! Such a batch may also be the second of a producer whose first has failed. If it were appended, each retry of the first would
//! be refused (KAFKA-15591). So a partition refuses it at first. A connection finishes its batches in order, and by then knows
//! whether an earlier one has failed. If none has, it sends the batch again as `Command::AppendAnywhere`.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Mutex;

use quorate_core::{SortedMap, lock};
use quorate_kafka_wire::batch::BatchHeader;

/// A connection with more failed streams than this begins all further ones at sequence 0.
const STREAMS_MAX: usize = 256;

/// A batch's place in a *stream*: the batches of one producer and epoch for one partition.
#[derive(Clone, Copy)]
pub(crate) struct BatchPlace {
    stream: u64,
    sequence: i32,
}

/// The lowest sequence of each stream that has failed on a connection, and has not been appended since.
#[derive(Default)]
pub(crate) struct FailedBatches(Mutex<SortedMap<u64, i32>>);

impl BatchPlace {
    /// None for a batch without a producer.
    pub(crate) fn of(topic: &str, partition: i32, batch: &[u8]) -> Option<Self> {
        let header = BatchHeader::parse(batch).ok().filter(|it| it.producer_id >= 0)?;
        let stream = (topic, partition, header.producer_id, header.producer_epoch);
        let stream = BuildHasherDefault::<DefaultHasher>::new().hash_one(stream);
        Some(BatchPlace { stream, sequence: header.base_sequence })
    }
}

impl FailedBatches {
    pub(crate) fn note(&self, BatchPlace { stream, sequence }: BatchPlace, has_failed: bool) {
        let mut lowest = lock(&self.0);
        if lowest.len() > STREAMS_MAX {
            return;
        }
        if has_failed {
            let known = lowest.entry(stream).or_insert(sequence);
            *known = sequence.min(*known);
        } else {
            // The partition knows the producer now, and checks the order itself.
            lowest.remove(&stream);
        }
    }

    /// Whether a batch may overtake one that has failed.
    pub(crate) fn precede(&self, place: BatchPlace) -> bool {
        let lowest = lock(&self.0);
        lowest.len() > STREAMS_MAX
            || lowest.get(&place.stream).is_some_and(|it| *it < place.sequence)
    }
}
