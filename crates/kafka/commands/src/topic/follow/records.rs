//! Copies records in rounds: one fetch from each broker of the source, and then one request to each broker here.

use quorate_core::{SortedMap, SortedSet, StableSort};
use quorate_kafka_wire::batch::BatchHeader;
use quorate_kafka_wire::messages::{
    CopiedPartition, CopiedPartitionResult, CopyRecordsRequest, FetchPartition, FetchRequest,
    FetchTopic, PartitionData,
};
use quorate_kafka_wire::{ErrorCode, REQUEST_BYTES_MAX, Uuid};

use super::reader::{PartitionSide, entries};
use super::tombstones::{Moment, SourceCompaction};
use super::{Fault, Follower, Place, defer, describe};
use crate::brokers::{EARLIEST, LATEST, TIMEOUT_MS};
use crate::topic::committed::{CommittedRecords, READ_COMMITTED, cut_to, headers, holes_end};

/// What a round fetches from all brokers together, and from one partition.
const ROUND_BYTES: usize = 16 << 20;
const PARTITION_BYTES: i32 = 4 << 20;
/// The largest batch that fits into a request.
const BATCH_BYTES_MAX: usize = REQUEST_BYTES_MAX - 1024;
/// The records of one request to the cluster, unless it has only one piece.
const PIECES_BYTES_MAX: usize = 20 << 20;
/// How long a round waits for records if no partition lags.
const WAIT_MS: i32 = 200;
/// The last version of Fetch that names topics. The next has their ids, so it cannot read a new topic of the same name.
pub(super) const BY_NAME_VERSION: i16 = 12;

/// A partition that is being copied.
pub(super) struct FollowedPartition {
    pub(super) source_leader: Option<String>,
    /// The source's leader epoch in its metadata. A restart of the leader raises it, also if no request has failed.
    source_term: Option<i32>,
    pub(super) leader: Option<String>,
    /// The topic's id and the leader epoch here. After a deletion, a restore or a recovery they differ, and so may the end.
    pub(super) term: Option<(Uuid, i32)>,
    /// Where the copy ends, once the cluster has said so.
    pub(super) end: Option<i64>,
    /// The source's last stable offset and end, from its last answer.
    pub(super) source_ends: Option<(i64, i64)>,
    pub(super) source_start: i64,
    /// Whether the source was seen to have the last records of the copy, since it last may have lost any.
    pub(super) is_checked: bool,
    pub(super) compaction: SourceCompaction,
    source_id: Uuid,
    origin: String,
    /// The start offset that the cluster was given last.
    start: i64,
    /// The source's leader epoch before the end, or -1. With it, the source tells if it has lost what was copied.
    epoch: i32,
    /// The last round in which it had a turn. Only the first partition of a fetch is sure to get records.
    served: u64,
}

/// What is sent to one partition.
struct Piece {
    copied: CopiedPartition,
    epoch: i32,
    /// The last offset of each batch, and its number of records.
    counts: Vec<(i64, u64)>,
}

impl FollowedPartition {
    pub(super) fn new(source_id: Uuid, origin: String) -> Self {
        FollowedPartition {
            source_leader: None,
            source_term: None,
            leader: None,
            term: None,
            end: None,
            source_ends: None,
            source_start: 0,
            is_checked: false,
            compaction: SourceCompaction::default(),
            source_id,
            origin,
            start: 0,
            epoch: -1,
            served: 0,
        }
    }

    /// How many offsets the source has beyond the copy.
    pub(super) fn lag(&self) -> Option<i64> {
        Some(self.source_ends?.1.saturating_sub(self.end?).max(0))
    }

    /// The partition here and at the source, if both have a leader.
    pub(super) fn sides(&self, place: &Place) -> Option<[PartitionSide; 2]> {
        let side = |topic_id, leader: &Option<String>, whose| {
            Some(PartitionSide { place: place.clone(), topic_id, leader: leader.clone()?, whose })
        };
        Some([
            side(self.term?.0, &self.leader, "here")?,
            side(self.source_id, &self.source_leader, "at the source")?,
        ])
    }

    /// Notes the source's leader, and its epoch.
    pub(super) fn set_source_leader(&mut self, leader: Option<String>, term: Option<i32>) {
        if self.source_leader != leader || self.source_term != term {
            self.doubt();
        }
        (self.source_leader, self.source_term) = (leader, term);
    }

    /// Notes that the source's leader has failed or changed, so its log may be another now.
    fn doubt(&mut self) {
        self.is_checked = false;
        self.compaction.forget_survey(self.end.unwrap_or(0));
    }

    /// Notes an answer of the source. Returns whether the end of the copy must be checked before it is taken.
    fn needs_check(&mut self, data: &PartitionData) -> bool {
        if data.error_code.is_error() || data.diverging_epoch.end_offset >= 0 {
            self.doubt();
            return false;
        }
        let base = self.position().unwrap_or(0);
        self.source_start = self.source_start.max(data.log_start_offset.min(base));
        // Not every source answers with a diverging epoch. But the records after a loss have a new one.
        let is_same = headers(data).last().is_none_or(|it| it.leader_epoch == self.epoch);
        self.is_checked = (self.is_checked && is_same) || self.is_empty();
        !self.is_checked
    }

    /// Whether the copy has no offset that the source still keeps.
    fn is_empty(&self) -> bool {
        self.end.unwrap_or(0) <= self.source_start
    }

    /// The first offset that is wanted.
    fn position(&self) -> Option<i64> {
        Some(self.end?.max(self.source_start))
    }

    fn has_more(&self) -> bool {
        self.source_ends.zip(self.end).is_none_or(|((stable, _), end)| end < stable)
    }

    /// A piece without records. It changes nothing unless the source's start has moved.
    fn piece(&self, (topic, index): &Place) -> Piece {
        let position = self.position().unwrap_or(0);
        let copied = CopiedPartition {
            topic: topic.clone(),
            origin: self.origin.clone(),
            index: *index,
            start_offset: self.source_start,
            base_offset: position,
            end_offset: position,
            ..Default::default()
        };
        Piece { copied, epoch: self.epoch, counts: Vec::new() }
    }
}

impl Follower<'_> {
    /// Runs one round.
    pub(super) async fn copy_records(&mut self) -> Result<(), Fault> {
        self.rounds += 1;
        let (mut pieces, mut deferred) = (Vec::new(), Ok(()));
        for (place, partition) in &self.partitions {
            if partition.leader.is_none() || partition.source_leader.is_none() {
                let side = if partition.leader.is_none() { "here" } else { "at the source" };
                let why = format!("{} has no leader {side}", describe(place));
                defer(Err(Fault::Passing(why)), &mut deferred)?;
            } else if partition.end.is_none() {
                pieces.push(partition.piece(place));
            }
        }
        let has_ids = self.partitions.values().all(|it| it.source_id != Uuid::ZERO);
        let ids = self.partitions.iter().map(|((name, _), it)| (it.source_id, name.clone()));
        let names = ids.collect::<SortedMap<_, _>>();
        let (fetches, asked, mut fetched) = (self.fetches(), Moment::now(), Vec::new());
        let answers = self.source.at_each(BY_NAME_VERSION + i16::from(has_ids), &fetches).await;
        for (leader, answer) in fetches.keys().zip(answers) {
            let topics = answer.map_err(Fault::from).and_then(|it| {
                Fault::check(it.error_code, None, "a fetch from the source").map(|()| it.responses)
            });
            let Ok(topics) = topics else {
                let led = self
                    .partitions
                    .values_mut()
                    .filter(|it| it.source_leader.as_ref() == Some(leader));
                led.for_each(FollowedPartition::doubt);
                defer(topics.map(drop), &mut deferred)?;
                continue;
            };
            for topic in topics {
                let by_id = names.get(&topic.topic_id).filter(|_| topic.topic.is_empty());
                for data in topic.partitions {
                    fetched.push((
                        (by_id.unwrap_or(&topic.topic).clone(), data.partition_index),
                        data,
                    ));
                }
            }
        }
        // The check comes after the fetch, or the source could lose records in between.
        let unchecked = fetched.iter().filter(|(place, data)| {
            self.partitions.get_mut(place).is_some_and(|it| it.needs_check(data))
        });
        let unchecked = Vec::from_iter(unchecked.map(|(place, _)| place.clone()));
        defer(self.check_ends(&unchecked).await, &mut deferred)?;
        for (place, data) in &fetched {
            let piece = self.take(place, data, asked).await;
            defer(piece.map(|piece| pieces.extend(piece)), &mut deferred)?;
        }
        defer(self.write(pieces).await, &mut deferred)?;
        deferred
    }

    /// The request for each broker of the source.
    fn fetches(&self) -> SortedMap<String, FetchRequest> {
        let mut partitions =
            Vec::from_iter(self.partitions.iter().filter(|it| it.1.leader.is_some()));
        partitions.stable_sort_by_key(|(_, it)| it.served);
        let max_wait_ms = if partitions.iter().any(|it| it.1.has_more()) { 0 } else { WAIT_MS };
        let mut fetches = SortedMap::<String, FetchRequest>::new();
        for ((topic, index), partition) in partitions {
            let Some((leader, fetch_offset)) =
                partition.source_leader.clone().zip(partition.position())
            else {
                continue;
            };
            let wanted = FetchPartition {
                partition: *index,
                fetch_offset,
                last_fetched_epoch: partition.epoch,
                partition_max_bytes: PARTITION_BYTES,
                ..Default::default()
            };
            let topics = &mut fetches.entry(leader).or_default().topics;
            match topics.last_mut().filter(|last| last.topic == *topic) {
                Some(last) => last.partitions.push(wanted),
                None => topics.push(FetchTopic {
                    topic: topic.clone(),
                    topic_id: partition.source_id,
                    partitions: vec![wanted],
                }),
            }
        }
        let max_bytes = (ROUND_BYTES / fetches.len().max(1)) as i32;
        for fetch in fetches.values_mut() {
            (fetch.max_wait_ms, fetch.min_bytes) = (max_wait_ms, 1);
            (fetch.max_bytes, fetch.isolation_level) = (max_bytes, READ_COMMITTED);
        }
        fetches
    }

    /// What a fetched partition has for the cluster.
    async fn take(
        &mut self,
        place: &Place,
        data: &PartitionData,
        asked: Moment,
    ) -> Result<Option<Piece>, Fault> {
        if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            return self.find_start(place).await.map(|()| None);
        }
        let Some(partition) = self.partitions.get_mut(place) else { return Ok(None) };
        let (mut piece, what) =
            (partition.piece(place), format!("{} at the source", describe(place)));
        partition.source_ends = None;
        Fault::check(data.error_code, None, &what)?;
        if data.diverging_epoch.end_offset >= 0 {
            return Err(lost(place, data.diverging_epoch.end_offset));
        }
        if !partition.is_checked {
            return Ok(None);
        }
        partition.source_ends = Some((data.last_stable_offset, data.high_watermark));
        let base = piece.copied.base_offset;
        let unreadable = |error| Fault::stop(&format!("{what}, from offset {base} on: {error}"));
        // What a survey has covered is copied first. A busy source may have new holes after each one.
        let covered = partition.compaction.limit().and_then(|limit| cut_to(data, base..limit));
        let data = covered.as_ref().unwrap_or(data);
        let committed = CommittedRecords::of(data).map_err(unreadable)?;
        piece.copied.end_offset = committed.next_offset(base);
        partition.compaction.observe(base, data.last_stable_offset, asked);
        if let Some(holes_end) = holes_end(data, base).filter(|_| !partition.is_empty()) {
            let mut tombstones = SortedSet::new();
            for batch in &committed.batches {
                let records = entries(batch, base).map_err(unreadable)?;
                tombstones.extend(records.iter().filter(|it| it.is_tombstone).map(|it| it.offset));
            }
            if !partition.compaction.allows(base..piece.copied.end_offset, holes_end, &tombstones) {
                return self.survey_tombstones(place).await.map(|()| None);
            }
        }
        piece.epoch = committed.last.map_or(piece.epoch, |it| it.leader_epoch);
        let mut records = Vec::new();
        for bytes in committed.batches {
            let header = BatchHeader::parse(bytes).map_err(unreadable)?;
            if header.last_offset() >= base {
                records.extend_from_slice(bytes);
                piece
                    .counts
                    .push((header.last_offset(), header.record_count.unsigned_abs().into()));
            }
        }
        if records.len() > BATCH_BYTES_MAX {
            return Err(Fault::stop(&format!(
                "{what} has a batch at offset {base} that does not fit into a request of 100 MiB"
            )));
        }
        piece.copied.records = records.into();
        let is_news = partition.end != Some(piece.copied.end_offset)
            || partition.start < partition.source_start;
        Ok(is_news.then_some(piece))
    }

    /// Finds out why the source does not have the offset that is wanted.
    async fn find_start(&mut self, place: &Place) -> Result<(), Fault> {
        let (topic, index) = place;
        let Some(partition) = self.partitions.get_mut(place) else { return Ok(()) };
        let leader = partition
            .source_leader
            .clone()
            .map(|it| (*index, it))
            .into_iter()
            .collect::<SortedMap<_, _>>();
        let start = self.source.offsets_at(topic, &leader, EARLIEST).await.remove(index);
        let end = self.source.offsets_at(topic, &leader, LATEST).await.remove(index);
        let (position, copied) = (partition.position().unwrap_or(0), partition.end.unwrap_or(0));
        partition.source_ends = None;
        match start.zip(end) {
            Some((_, end)) if end < position => Err(lost(place, end)),
            Some((start, _)) if start > position => {
                (partition.source_start, partition.epoch) = (start, -1);
                if copied == 0 {
                    return Ok(());
                }
                self.note(&format!(
                    "the source has deleted records of {} before they were copied",
                    describe(place)
                ))
            }
            _ => Err(Fault::Passing(format!(
                "{} has no offset {position} at the source",
                describe(place)
            ))),
        }
    }

    async fn write(&mut self, mut pieces: Vec<Piece>) -> Result<(), Fault> {
        let place_of = |piece: &Piece| (piece.copied.topic.clone(), piece.copied.index);
        pieces
            .sort_by_cached_key(|piece| self.partitions.get(&place_of(piece)).map(|it| it.served));
        let mut by_leader = SortedMap::<String, (usize, Vec<Piece>)>::new();
        for piece in pieces {
            let leader = self.partitions.get(&place_of(&piece)).and_then(|it| it.leader.clone());
            let Some(leader) = leader else { continue };
            let (bytes, sent) = by_leader.entry(leader).or_default();
            // A piece that does not fit is fetched again.
            if sent.is_empty() || *bytes + piece.copied.records.len() <= PIECES_BYTES_MAX {
                *bytes += piece.copied.records.len();
                sent.push(piece);
            }
        }
        let requests = by_leader.iter().map(|(leader, (_, pieces))| {
            let partitions = pieces.iter().map(|it| it.copied.clone()).collect();
            (leader.clone(), CopyRecordsRequest { timeout_ms: TIMEOUT_MS, partitions })
        });
        let answers = self.cluster.at_each(0, &requests.collect()).await;
        let mut deferred = Ok(());
        for ((_, pieces), answer) in by_leader.into_values().zip(answers) {
            match answer {
                Ok(answer) => {
                    for (piece, result) in pieces.iter().zip(&answer.partitions) {
                        defer(self.finish(&place_of(piece), piece, result), &mut deferred)?;
                    }
                }
                Err(error) => defer(Err(error.into()), &mut deferred)?,
            }
        }
        deferred
    }

    fn finish(
        &mut self,
        place: &Place,
        piece: &Piece,
        result: &CopiedPartitionResult,
    ) -> Result<(), Fault> {
        let Some(partition) = self.partitions.get_mut(place) else { return Ok(()) };
        partition.served = self.rounds;
        // The next comparison of the topics says what has happened.
        if result.error_code == ErrorCode::POLICY_VIOLATION {
            return Err(Fault::Passing(format!("topic {} no longer follows the source", place.0)));
        }
        Fault::check(result.error_code, result.error_message.as_deref(), &describe(place))?;
        let (end, is_whole) = (result.end_offset, result.end_offset == piece.copied.end_offset);
        self.records += piece.counts.iter().filter(|it| it.0 < end).map(|it| it.1).sum::<u64>();
        (partition.end, partition.epoch) = (Some(end), if is_whole { piece.epoch } else { -1 });
        if is_whole {
            partition.start = piece.copied.start_offset;
        }
        Ok(())
    }
}

fn lost(place: &Place, offset: i64) -> Fault {
    Fault::stop(&format!(
        "the source has lost the records of {} from offset {offset} on, which were copied; \
         delete the topic here, and follow again",
        describe(place)
    ))
}
