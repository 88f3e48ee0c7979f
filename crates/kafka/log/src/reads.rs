//! Reads of segments. The event loop only takes a view, and the caller reads it on a thread that may block.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_engine::EngineError;
use quorate_kafka_wire::batch;

use crate::log::Log;
use crate::store::{Aborts, Segment};
use crate::{Aborted, Found};

/// A fetch reads from at most so many segments.
const SEGMENTS_MAX: usize = 16;
/// A longer batch is loaded only by a read that has room for it.
const LONG_BATCH_BYTES: usize = 1 << 20;

/// The batches from an offset on, as they were when a fetch found them.
#[derive(Clone)]
pub struct Records {
    view: View,
    bytes: u64,
    stable_offset: i64,
    /// No batch from this offset on is read.
    upto: i64,
    aborts: Aborts,
    /// Batches that are in no segment.
    loose: Vec<Vec<u8>>,
    latest_feed: u64,
}

/// A search by time that is yet to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Search {
    view: View,
    /// None for the highest one.
    timestamp: Option<i64>,
    stable_offset: i64,
}

/// Segments, of which the records from an offset on count.
#[derive(Clone)]
struct View {
    segments: Arc<[Segment]>,
    offset: i64,
}

impl Records {
    pub(crate) fn new(log: &Log, mut offset: i64, bytes_max: u64, mutants: Mutants) -> Self {
        if mutants.has("fetches_from_the_next_batch") {
            let mut tails = log.segments.iter().flat_map(|it| &it.tail);
            let around = tails.find(|it| it.base_offset < offset && offset < it.end_offset);
            offset = around.map_or(offset, |it| it.end_offset);
        }
        // The bytes that certainly follow the offset, and an estimate of the others.
        let (mut segments, mut bytes, mut estimated) = (Vec::new(), 0, 0);
        for segment in log.segments_from(offset).iter().take(SEGMENTS_MAX) {
            let Segment { span, extent, tail, .. } = segment;
            if offset <= span.base_offset {
                bytes += extent.bytes;
            } else if offset < extent.end_offset {
                let per_offset =
                    extent.bytes.div_ceil(extent.end_offset.abs_diff(span.base_offset));
                estimated = per_offset.saturating_mul(extent.end_offset.abs_diff(offset));
            }
            let tail = &tail[tail.partition_point(|it| it.end_offset <= offset)..];
            let mut taken = 0;
            while let Some(batch) = tail.get(taken).filter(|_| bytes <= bytes_max) {
                (taken, bytes) = (taken + 1, bytes + batch.len() as u64);
            }
            segments.push(segment.with_tail(&tail[..taken]));
            // The tail may be cut short here, and a read must not go on after a gap.
            if bytes > bytes_max {
                break;
            }
        }
        let stable_offset = match mutants.has("ignores_the_last_stable_offset") {
            true => log.end_offset,
            false => log.stable_offset(),
        };
        let end_of = |it: &Segment| it.tail.last().map_or(it.extent.end_offset, |it| it.end_offset);
        let end = segments.iter().map(end_of).fold(offset, i64::max);
        // A transaction's marker may be far beyond the records that are read.
        let marking = match mutants.has("omits_aborted_ranges_of_later_segments") {
            true => &log.segments_from(offset)[..segments.len().min(1)],
            false => log.segments_from(offset),
        };
        let aborts = Aborts::of(marking, offset..end.min(stable_offset));
        let view = View { segments: segments.into(), offset };
        Records {
            view,
            bytes: bytes + estimated,
            stable_offset,
            upto: i64::MAX,
            aborts,
            loose: Vec::new(),
            latest_feed: log.latest_feed(),
        }
    }

    /// Batches from outside a partition, without transactions. `bytes` is the estimate for [`Records::bytes`].
    pub fn of_batches(loose: Vec<Vec<u8>>, bytes: u64, end_offset: i64) -> Self {
        let (view, aborts) = (View { segments: Arc::default(), offset: 0 }, Aborts::of(&[], 0..0));
        Records {
            view,
            bytes,
            stable_offset: end_offset,
            upto: i64::MAX,
            aborts,
            loose,
            latest_feed: 0,
        }
    }

    /// The id of the latest feed that had written to the partition, or 0.
    pub fn latest_feed(&self) -> u64 {
        self.latest_feed
    }

    /// The last stable offset: all transactions below it had ended.
    pub fn stable_offset(&self) -> i64 {
        self.stable_offset
    }

    /// Only the batches below the last stable offset, for a consumer of committed records.
    pub fn stable(mut self) -> Self {
        self.upto = self.stable_offset;
        if self.view.offset >= self.upto {
            (self.view.segments, self.bytes) = (Arc::default(), 0);
        }
        for Segment { span, extent, tail, .. } in self.view.segments.iter() {
            let unstable =
                tail.iter().filter(|it| it.base_offset >= self.upto).map(|it| it.len() as u64);
            let on_disk = if span.base_offset >= self.upto { extent.bytes } else { 0 };
            self.bytes = self.bytes.saturating_sub(on_disk + unstable.sum::<u64>());
        }
        self
    }

    /// Whether there is no batch.
    pub fn is_empty(&self) -> bool {
        self.view.segments.is_empty() && self.loose.is_empty()
    }

    /// About how many bytes there are. It counts little further than the fetch's limit.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether [`Records::read`] needs no disk.
    pub fn is_in_memory(&self) -> bool {
        self.view.segments.iter().all(|it| it.extent.end_offset <= self.view.offset)
    }

    /// Whole batches of up to so many bytes, beginning with the one around the offset. With `at_least_one`, that batch is
    /// returned however large it is.
    ///
    /// # Errors
    /// If a file cannot be read, or the replica has left. The replica learns of damage, and fetches a snapshot. The
    /// only replica gives the batches before the damage, and a [lost](EngineError::is_lost) error if there are none.
    pub fn read(&self, bytes_max: usize, at_least_one: bool) -> Result<Bytes, EngineError> {
        self.read_with_end(bytes_max, at_least_one).map(|(bytes, _)| bytes)
    }

    /// The same for [stable](Records::stable) batches, with the aborted transactions among them.
    ///
    /// # Errors
    /// As [`Records::read`].
    pub fn read_committed(
        &self,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<(Bytes, Vec<Aborted>), EngineError> {
        let (bytes, end) = self.read_with_end(bytes_max, at_least_one)?;
        let aborted = if bytes.is_empty() {
            Vec::new()
        } else {
            self.aborts.within(self.view.offset..end)?
        };
        Ok((bytes, aborted))
    }

    /// About the length of the first batch in the segments. A long batch is not loaded for that.
    ///
    /// # Errors
    /// As [`Records::read`].
    pub fn first_batch_bytes(&self) -> Result<usize, EngineError> {
        let View { segments, offset } = &self.view;
        for segment in segments.iter() {
            let mut reader = segment.noting(segment.read_near(*offset))?;
            while let Some(length) = reader.next_length_from(*offset)? {
                if length > LONG_BATCH_BYTES {
                    return Ok(length);
                }
                if let Some(first) = reader.next_from(*offset)?.filter(|it| it.end_offset > *offset)
                {
                    return Ok(first.len());
                }
            }
        }
        Ok(0)
    }

    /// The batches, and the offset after them.
    fn read_with_end(
        &self,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<(Bytes, i64), EngineError> {
        let mut output = Vec::with_capacity(bytes_max.min(self.bytes as usize));
        let mut end = self.view.offset;
        for batch in &self.loose {
            let fits =
                output.len() + batch.len() <= bytes_max || (at_least_one && output.is_empty());
            if !fits {
                break;
            }
            output.extend_from_slice(batch);
        }
        match self.read_segments((bytes_max, at_least_one), &mut output, &mut end) {
            Err(error) if output.is_empty() || !error.is_lost() => Err(error),
            _ => Ok((output.into(), end)),
        }
    }

    /// Adds batches to the output, and moves the end behind them.
    fn read_segments(
        &self,
        (bytes_max, at_least_one): (usize, bool),
        output: &mut Vec<u8>,
        end: &mut i64,
    ) -> Result<(), EngineError> {
        let View { segments, offset } = &self.view;
        for segment in segments.iter() {
            let mut reader = segment.noting(segment.read_near(*offset))?;
            while let Some(length) = reader.next_length_from(*offset)? {
                let taken = output.len();
                let fits = |length| taken + length <= bytes_max || (at_least_one && taken == 0);
                if !fits(length) && length > LONG_BATCH_BYTES {
                    return Ok(());
                }
                let Some(batch) = reader.next_from(*offset)?.filter(|it| it.end_offset > *offset)
                else {
                    continue;
                };
                if !fits(batch.len()) || batch.base_offset >= self.upto {
                    return Ok(());
                }
                batch.write_to(output);
                *end = batch.end_offset;
            }
        }
        Ok(())
    }
}

impl Search {
    pub(crate) fn new(log: &Log, timestamp: Option<i64>) -> Self {
        // Only the first segment can have records before the start, so of the others one is enough.
        let (first, mut others) = (log.segments.first(), log.segments.iter().skip(1));
        let other = match timestamp {
            Some(timestamp) => others.find(|it| it.span.max_timestamp >= timestamp),
            None => others.rev().max_by_key(|it| it.span.max_timestamp),
        };
        let segments = first.into_iter().chain(other).cloned().collect();
        Search {
            view: View { segments, offset: log.start_offset },
            timestamp,
            stable_offset: log.stable_offset(),
        }
    }

    /// The last stable offset. A consumer of committed records must not be told of a record from there on.
    pub fn stable_offset(&self) -> i64 {
        self.stable_offset
    }

    /// The record that was looked for; none if there is no such record.
    ///
    /// # Errors
    /// As [`Records::read`].
    pub fn run(&self) -> Result<Option<Found>, EngineError> {
        let mut best: Option<Found> = None;
        for segment in self.view.segments.iter() {
            let found = match self.timestamp {
                Some(_) if best.is_some() => break,
                Some(timestamp) => self.scan(segment, timestamp, false),
                None if segment.span.base_offset < self.view.offset => self.scan(segment, 0, true),
                None => self.scan(segment, segment.span.max_timestamp.max(0), false),
            };
            let is_better = |it: &Found| best.is_none_or(|best| it.timestamp > best.timestamp);
            best = segment.noting(found)?.filter(is_better).or(best);
        }
        Ok(best)
    }

    /// The first record from a time on, or the first of those with the highest timestamp.
    fn scan(
        &self,
        segment: &Segment,
        mut from_time: i64,
        wants_highest: bool,
    ) -> Result<Option<Found>, EngineError> {
        let (mut found, start) = (None, self.view.offset);
        if segment.span.max_timestamp < from_time {
            return Ok(None);
        }
        let mut reader = segment
            .read_from(|it| it.max_timestamp_before < from_time || it.base_offset <= start)?;
        while let Some(batch) = reader.next_from(start)? {
            if batch.max_timestamp < from_time || batch.end_offset <= start {
                continue;
            }
            let (bytes, leader_epoch) = (batch.to_vec(), batch.leader_epoch);
            let Ok(records) = batch::Records::of(&bytes) else { continue };
            for batch::Record { offset, timestamp, .. } in records.iter().flatten() {
                if offset >= start && timestamp >= from_time {
                    found = Some(Found { offset, timestamp, leader_epoch });
                    match timestamp.checked_add(1).filter(|_| wants_highest) {
                        Some(later) => from_time = later,
                        None => return Ok(found),
                    }
                }
            }
        }
        Ok(found)
    }
}

impl fmt::Debug for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "about {} bytes from offset {}", self.bytes, self.view.offset)
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} segments from offset {}", self.segments.len(), self.offset)
    }
}

/// Two are equal if one is a clone of the other.
impl PartialEq for Records {
    fn eq(&self, other: &Self) -> bool {
        self.view == other.view
    }
}

impl Eq for Records {}

impl PartialEq for View {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.segments, &other.segments)
    }
}

impl Eq for View {}
