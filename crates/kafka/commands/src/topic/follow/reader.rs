//! Reads the committed records of one partition of either cluster, to compare them.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_kafka_wire::batch::{BatchError, Record, Records};
use quorate_kafka_wire::messages::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use quorate_kafka_wire::{ErrorCode, Uuid};

use super::records::BY_NAME_VERSION;
use super::{Fault, Place, describe};
use crate::brokers::{Brokers, EARLIEST};
use crate::topic::committed::{CommittedRecords, READ_COMMITTED, holes_end};

/// What the first fetch takes. Each later one takes twice as much, up to the second value.
const FETCH_BYTES_MIN: i32 = 64 << 10;
const FETCH_BYTES_MAX: i32 = 4 << 20;

/// Its key is random, so no producer can choose records whose hashes collide.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// A record, with hashes for its bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct HashedRecord {
    pub(super) offset: i64,
    pub(super) key: Option<u64>,
    pub(super) is_tombstone: bool,
    content: u64,
}

/// A partition in one of the clusters.
#[derive(Clone)]
pub(super) struct PartitionSide {
    pub(super) place: Place,
    pub(super) topic_id: Uuid,
    pub(super) leader: String,
    /// "here" or "at the source".
    pub(super) whose: &'static str,
}

pub(super) struct PartitionReader {
    pub(super) side: PartitionSide,
    /// The partition's start offset, as far as it is known.
    pub(super) start: i64,
    /// The next offset to fetch.
    pub(super) position: i64,
    /// Whether compaction has removed records from what was fetched.
    pub(super) has_holes: bool,
    /// The last stable offset in the last answer.
    stable: i64,
    fetch_bytes: i32,
    /// The batches of the last answer, each with the offset that was asked for. They are decompressed one at a time.
    batches: VecDeque<(Bytes, i64)>,
    entries: VecDeque<HashedRecord>,
}

impl HashedRecord {
    fn of(record: &Record<'_>) -> Self {
        let headers = Vec::from_iter(record.headers());
        HashedRecord {
            offset: record.offset,
            key: record.key.map(|key| HASHER.hash_one(key)),
            is_tombstone: record.value.is_none(),
            content: HASHER.hash_one((record.timestamp, record.value, headers)),
        }
    }
}

impl PartitionReader {
    pub(super) fn new(side: &PartitionSide, position: i64) -> Self {
        PartitionReader {
            side: side.clone(),
            start: 0,
            position,
            has_holes: false,
            stable: i64::MAX,
            fetch_bytes: FETCH_BYTES_MIN,
            batches: VecDeque::new(),
            entries: VecDeque::new(),
        }
    }

    /// The next record before `end`, or without one before the last stable offset. It stays the next until
    /// [`PartitionReader::pass`].
    pub(super) async fn peek(
        &mut self,
        brokers: &mut Brokers,
        end: Option<i64>,
    ) -> Result<Option<HashedRecord>, Fault> {
        loop {
            if let Some(entry) = self.entries.front() {
                return Ok(end.is_none_or(|end| entry.offset < end).then_some(*entry));
            }
            if let Some((batch, from)) = self.batches.pop_front() {
                self.entries = entries(&batch, from).map_err(|error| self.unreadable(error))?;
                continue;
            }
            let position = self.position;
            if position >= end.unwrap_or(self.stable) {
                return Ok(None);
            }
            fetch(brokers, &mut [&mut *self]).await.pop().unwrap_or(Ok(()))?;
            if self.position == position && position < end.unwrap_or(self.stable) {
                return Err(Fault::Passing(format!(
                    "{} gives no records from offset {position} on; a transaction may be open there",
                    self.name()
                )));
            }
        }
    }

    pub(super) fn pass(&mut self) {
        self.entries.pop_front();
    }

    async fn accept(&mut self, brokers: &mut Brokers, data: &PartitionData) -> Result<(), Fault> {
        if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            let PartitionSide { place: (topic, index), leader, .. } = &self.side;
            let leaders = SortedMap::from([(*index, leader.clone())]);
            let start = brokers.offsets_at(topic, &leaders, EARLIEST).await.remove(index);
            let missing =
                || Fault::Passing(format!("{} has no offset {}", self.name(), self.position));
            self.start = start.filter(|start| *start > self.position).ok_or_else(missing)?;
            self.position = self.start;
            return Ok(());
        }
        Fault::check(data.error_code, None, &self.name())?;
        let committed = CommittedRecords::of(data).map_err(|error| self.unreadable(error))?;
        let (from, records) = (self.position, data.records.clone().unwrap_or_default());
        self.batches.extend(committed.batches.iter().map(|it| (records.slice_ref(it), from)));
        self.has_holes |= holes_end(data, from).is_some();
        (self.position, self.stable) = (committed.next_offset(from), data.last_stable_offset);
        self.start = self.start.max(data.log_start_offset);
        self.fetch_bytes = FETCH_BYTES_MAX.min(2 * self.fetch_bytes);
        Ok(())
    }

    fn name(&self) -> String {
        format!("{} {}", describe(&self.side.place), self.side.whose)
    }

    fn unreadable(&self, error: BatchError) -> Fault {
        Fault::stop(&format!("{}, near offset {}: {error}", self.name(), self.position))
    }
}

/// Fetches once for readers of one cluster, with one request to each broker. The outcomes are in their order.
pub(super) async fn fetch(
    brokers: &mut Brokers,
    readers: &mut [&mut PartitionReader],
) -> Vec<Result<(), Fault>> {
    let mut requests = SortedMap::<String, FetchRequest>::new();
    for PartitionReader { side, position, fetch_bytes, .. } in readers.iter().map(|it| &**it) {
        let (topic, index) = &side.place;
        let wanted = FetchPartition {
            partition: *index,
            fetch_offset: *position,
            partition_max_bytes: *fetch_bytes,
            ..Default::default()
        };
        let request = requests.entry(side.leader.clone()).or_default();
        request.isolation_level = READ_COMMITTED;
        match request.topics.iter_mut().find(|it| it.topic == *topic) {
            Some(known) => known.partitions.push(wanted),
            None => request.topics.push(FetchTopic {
                topic: topic.clone(),
                topic_id: side.topic_id,
                partitions: vec![wanted],
            }),
        }
    }
    let has_ids = readers.iter().all(|it| it.side.topic_id != Uuid::ZERO);
    let answers = brokers.at_each(BY_NAME_VERSION + i16::from(has_ids), &requests).await;
    let answers = answers.into_iter().map(|answer| {
        let answer = answer?;
        Fault::check(answer.error_code, None, "a fetch").map(|()| answer.responses)
    });
    let (answers, mut outcomes) =
        (requests.into_keys().zip(answers).collect::<SortedMap<_, _>>(), Vec::new());
    for reader in readers {
        let PartitionSide { place: (name, index), topic_id, leader, .. } = reader.side.clone();
        let answer = answers.get(&leader);
        let topics = answer.into_iter().flatten().flatten();
        let topics = topics
            .filter(|it| it.topic == name || (it.topic.is_empty() && it.topic_id == topic_id));
        outcomes.push(
            match (
                topics.flat_map(|it| &it.partitions).find(|it| it.partition_index == index),
                answer,
            ) {
                (Some(data), _) => reader.accept(brokers, data).await,
                (None, Some(Err(Fault::Passing(why)))) => Err(Fault::Passing(why.clone())),
                (None, Some(Err(Fault::Final(error)))) => Err(Fault::stop(&error.to_string())),
                (None, _) => Err(Fault::Passing(format!("{} has not answered", reader.name()))),
            },
        );
    }
    outcomes
}

/// The records of a batch from an offset on.
pub(super) fn entries(batch: &[u8], from: i64) -> Result<VecDeque<HashedRecord>, BatchError> {
    let records = Records::of(batch)?;
    let wanted = records.iter().filter(|it| !it.as_ref().is_ok_and(|it| it.offset < from));
    wanted.map(|it| it.map(|it| HashedRecord::of(&it))).collect()
}
