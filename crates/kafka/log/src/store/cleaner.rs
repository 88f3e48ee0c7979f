//! Executes compactions in the background: it rewrites the segments below the goal, and then puts the new ones in their place.
//!
//! A pass maps the keys of the records that were never compacted to their last offsets. If there are too many keys, it stops
//! early, and another pass follows.
//!
//! The goal is never beyond the last stable offset. Aborted records are removed and replace no others. A marker goes when a
//! tombstone in its place would.

use std::sync::Arc;
use std::task::Poll;

use quorate_core::{Mutants, SortedMap};
use quorate_engine::EngineError;
use quorate_kafka_wire::batch::{self, BatchHeader, Record, Records};
use sha2::{Digest as _, Sha256};
use tracing::warn;

use super::folder::Folder;
use super::pool::{Job, Pool};
use super::segment::{Aborts, Cursor, Item, Segment, Span, Writer};
use crate::batch::Batch;
use crate::entry::Clean;
use crate::log::Log;

/// About 50 MB of memory.
const KEYS_MAX: usize = if cfg!(test) { 3 } else { 1 << 20 };
/// For how many polls a partition is not compacted after an error. It doubles with each error in a row.
const PAUSE_POLLS: u32 = 100;
const DOUBLINGS_MAX: u32 = 8;
/// After so many bytes a pass checks again that the disk has room.
const ROOM_CHECK_BYTES: usize = 1 << 20;

/// A key's hash. It is cryptographic, because a collision would remove a record.
type KeyHash = [u8; 16];

/// The compaction of one replica.
pub(super) struct Cleaner {
    pool: Pool,
    job: Option<Job<Rewritten>>,
    pause: u32,
    doublings: u32,
}

struct Pass {
    folder: Arc<Folder>,
    segments: Vec<Segment>,
    start_offset: i64,
    cleaned: Clean,
    goal: Clean,
    aborts: Aborts,
    mutants: Mutants,
}

struct Rewritten {
    cleaned: Clean,
    /// The new segments replace all that end up to here.
    end_offset: i64,
    segments: Vec<Segment>,
}

impl Cleaner {
    pub(super) fn new(pool: Pool) -> Self {
        Cleaner { pool, job: None, pause: 0, doublings: 0 }
    }

    pub(super) fn cancel(&mut self) {
        self.job = None;
    }

    /// Starts a pass, or takes its result. Returns whether the log has changed.
    pub(super) fn step(&mut self, log: &mut Log, folder: &Arc<Folder>, mutants: Mutants) -> bool {
        let Some(job) = &self.job else {
            self.pause = self.pause.saturating_sub(1);
            if self.pause == 0 {
                let below =
                    log.segments.iter().take_while(|it| it.span.base_offset < log.goal.upto);
                let (segments, folder) = (below.cloned().collect(), folder.clone());
                let Log { start_offset, cleaned, goal, .. } = *log;
                let aborts = Aborts::of(&log.segments, 0..goal.upto);
                let pass = Pass { folder, segments, start_offset, cleaned, goal, aborts, mutants };
                self.job = Some(self.pool.start(move || pass.run()));
            }
            return false;
        };
        let Poll::Ready(result) = job.poll() else { return false };
        self.job = None;
        match result {
            Ok(Rewritten { cleaned, end_offset, mut segments }) => {
                segments.retain(|it| it.span.end_offset > log.start_offset);
                let replaced = log.segments.partition_point(|it| it.span.end_offset <= end_offset);
                log.segments.splice(..replaced, segments);
                (log.cleaned, self.doublings) = (cleaned, 0);
                true
            }
            Err(error) => {
                warn!(%error, "cannot compact a partition; this node goes on trying");
                self.pause = PAUSE_POLLS << self.doublings;
                self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
                false
            }
        }
    }
}

impl Pass {
    fn run(self) -> Result<Rewritten, EngineError> {
        let (last_offsets, upto) = self.map_keys()?;
        let cleaned =
            Clean { upto, tombstones_below: self.goal.tombstones_below.min(upto), ..self.goal };
        let keeps = |record: &Record<'_>| {
            record.key.is_none_or(|key| {
                last_offsets.get(&hash(key)).is_none_or(|last| *last <= record.offset)
                    && (record.value.is_some() || record.offset >= cleaned.tombstones_below)
            })
        };
        let mut done = Rewritten { cleaned, end_offset: 0, segments: Vec::new() };
        let mut open: Option<(Segment, Writer)> = None;
        let (mut unchecked_bytes, mut sieve) = (0, self.aborts.sieve());
        for old in self.segments.iter().take_while(|it| it.span.base_offset < upto) {
            let mut reader = old.read(Cursor::default());
            while let Some(item) = reader.next_item()? {
                let batch = match item {
                    Item::Batch(batch) => batch,
                    Item::Gap(gap) if gap.offsets.end <= self.start_offset => continue,
                    Item::Gap(gap) => {
                        done.segments.extend(open.take().map(finish).transpose()?);
                        done.segments.push(old.copy_gap(&gap)?);
                        continue;
                    }
                };
                if batch.end_offset <= self.start_offset
                    || (batch.base_offset < upto && sieve.is_aborted(&batch)?)
                {
                    continue;
                }
                let kept = match batch.is_marker() {
                    true => Some(batch).filter(|it| it.end_offset > cleaned.tombstones_below),
                    false => thin(batch, keeps),
                };
                let Some(batch) = kept else { continue };
                let is_full = |(it, _): &mut (Segment, _)| {
                    it.span.bytes + batch.len() as u64 > self.goal.segment_bytes
                };
                done.segments.extend(open.take_if(is_full).map(finish).transpose()?);
                let (new, writer) = open.get_or_insert_with(|| {
                    let span = Span::beginning(batch.base_offset, old.span.first_time_ms);
                    let new = Segment::new(&self.folder, span);
                    let writer = Writer::new(&new);
                    (new, writer)
                });
                new.span.add(&batch, old.span.last_time_ms);
                unchecked_bytes += batch.len();
                if unchecked_bytes >= ROOM_CHECK_BYTES {
                    self.folder.check_room(2)?;
                    unchecked_bytes = 0;
                }
                writer.push(&batch)?;
            }
            done.end_offset = old.span.end_offset;
        }
        done.segments.extend(open.map(finish).transpose()?);
        Ok(done)
    }

    /// The last offset of each key since the last pass, and up to which offset that is complete.
    fn map_keys(&self) -> Result<(SortedMap<KeyHash, i64>, i64), EngineError> {
        let (mut last_offsets, first) = (SortedMap::new(), self.cleaned.upto);
        let (mut sieve, counts_aborted) =
            (self.aborts.sieve(), self.mutants.has("aborted_record_wins"));
        for segment in self.segments.iter().filter(|it| it.span.end_offset > first) {
            let mut reader = segment.noting(segment.read_near(first))?;
            while let Some(batch) = reader.next_sound()? {
                if batch.end_offset <= first {
                    continue;
                }
                if last_offsets.len() >= KEYS_MAX {
                    return Ok((last_offsets, batch.base_offset));
                }
                if batch.is_marker() || (sieve.is_aborted(&batch)? && !counts_aborted) {
                    continue;
                }
                if let Ok(records) = Records::of(&batch.to_vec()) {
                    let keyed =
                        records.iter().flatten().filter_map(|it| Some((it.key?, it.offset)));
                    last_offsets.extend(keyed.map(|(key, offset)| (hash(key), offset)));
                }
            }
        }
        Ok((last_offsets, self.goal.upto))
    }
}

/// The batch with the records that stay; none if it has none. One that cannot be decoded stays whole.
fn thin(batch: Batch, keeps: impl FnMut(&Record<'_>) -> bool) -> Option<Batch> {
    let Ok(bytes) = batch::retain(&batch.to_vec(), keeps) else { return Some(batch) };
    if BatchHeader::parse(&bytes).is_ok_and(|header| header.record_count == 0) {
        return None;
    }
    Batch::parse(bytes.into()).or(Some(batch))
}

fn finish((segment, mut writer): (Segment, Writer)) -> Result<Segment, EngineError> {
    Ok(Segment { extent: writer.sync()?, ..segment })
}

fn hash(key: &[u8]) -> KeyHash {
    let digest = Sha256::digest(key);
    std::array::from_fn(|at| digest[at])
}
