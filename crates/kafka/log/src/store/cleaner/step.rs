//! One step of a compaction, which runs off the event loop: it rewrites the next few segments, as far as the disk has room.
//!
//! The goal is never beyond the last stable offset. Aborted records are removed and replace no others. A marker goes when a
//! tombstone in its place would.

use std::sync::Arc;

use quorate_core::{Mutants, SortedMap};
use quorate_engine::{DiskSpace, EngineError};
use quorate_kafka_wire::batch::{self, BatchHeader, Record, Records};
use sha2::{Digest as _, Sha256};

use super::STEP_BYTES_MAX;
use crate::batch::Batch;
use crate::entry::Clean;
use crate::log::{Log, Progress};
use crate::store::folder::Folder;
use crate::store::segment::{Aborts, Cursor, Item, Segment, Sieve, Span, Writer};

/// About 50 MB of memory.
const KEYS_MAX: usize = if cfg!(test) { 3 } else { 1 << 20 };
/// After so many bytes a step checks again that the disk has room.
const ROOM_CHECK_BYTES: usize = 1 << 20;
/// A shorter segment is rewritten even if it loses nothing, so that it is merged with its neighbours.
const UNCHANGED_BYTES_MIN: u64 = STEP_BYTES_MAX / 128;

/// A key's hash. It is cryptographic, because a collision would remove a record.
type KeyHash = [u8; 16];

/// What a pass removes.
pub(super) struct Keys {
    pass: Clean,
    last_offsets: SortedMap<KeyHash, i64>,
}

/// How a step may use the disk.
#[derive(Clone, Copy)]
pub(super) struct Room {
    /// Otherwise the step is the whole pass.
    pub(super) has_steps: bool,
    /// Whether the next checkpoint frees the step's segments, so that the step only borrows its room.
    pub(super) may_use_reserve: bool,
    /// What an earlier attempt has needed.
    pub(super) needed_bytes: u64,
}

pub(super) struct Step {
    folder: Arc<Folder>,
    /// All that the pass has yet to compact.
    segments: Vec<Segment>,
    start_offset: i64,
    cleaned: Clean,
    progress: Option<Progress>,
    goal: Clean,
    aborts: Aborts,
    room: Room,
    mutants: Mutants,
}

pub(super) enum Outcome {
    Rewritten(Rewritten),
    NoRoom { needed_bytes: u64, missing_bytes: u64 },
}

pub(super) struct Rewritten {
    pub(super) pass: Clean,
    /// For the next step; none if the pass is complete.
    pub(super) keys: Option<Keys>,
    /// The new segments replace those after the last step that end up to here.
    pub(super) end_offset: i64,
    pub(super) segments: Vec<Segment>,
}

/// The segments that a step has made.
#[derive(Default)]
struct Output {
    closed: Vec<Segment>,
    open: Option<(Segment, Writer)>,
    written_bytes: u64,
    unchecked_bytes: usize,
}

impl Room {
    /// How many bytes of segments a step reads. It stays out of the reserve if it can, because that would stop the producers.
    fn step_bytes(self, disk: Option<DiskSpace>) -> u64 {
        let spare = disk.map_or(u64::MAX, |it| {
            it.free_bytes.saturating_sub(it.reserve_bytes()).max(it.reserve_bytes() / 16)
        });
        if self.has_steps { spare.min(STEP_BYTES_MAX) } else { u64::MAX }
    }

    /// How many more bytes must be free before so many are written. A few kilobytes are always tried.
    fn missing_bytes(self, bytes: u64, disk: Option<DiskSpace>) -> u64 {
        let Some(disk) = disk.filter(|it| bytes > it.reserve_bytes() / 1_024) else { return 0 };
        let reserve = disk.reserve_bytes();
        let left = if self.may_use_reserve { reserve / 8 } else { 2 * reserve };
        (bytes + left).saturating_sub(disk.free_bytes)
    }
}

impl Step {
    pub(super) fn new(log: &Log, folder: &Arc<Folder>, room: Room, mutants: Mutants) -> Self {
        let Log { start_offset, cleaned, progress, goal, .. } = *log;
        let aborts = Aborts::of(&log.segments, progress.map_or(0, |it| it.end_offset)..goal.upto);
        let (folder, segments) = (folder.clone(), log.segments_to_clean().to_vec());
        Step { folder, segments, start_offset, cleaned, progress, goal, aborts, room, mutants }
    }

    /// `keys` are those of the step before, if they were kept.
    pub(super) fn run(self, keys: Option<Keys>) -> Result<Outcome, EngineError> {
        let (room, disk) = (self.room, self.folder.disk_space());
        let no_room = |needed_bytes| match room.missing_bytes(needed_bytes, disk) {
            0 => None,
            missing_bytes => Some(Outcome::NoRoom { needed_bytes, missing_bytes }),
        };
        if let Some(outcome) = no_room(room.needed_bytes) {
            return Ok(outcome);
        }
        let keys = keys.map_or_else(|| self.map_keys(), Ok)?;
        let count = self.segments.partition_point(|it| it.span.base_offset < keys.pass.upto);
        let (mut output, mut sieve) = (Output::default(), self.aborts.sieve());
        let (mut taken, mut read_bytes, step_bytes) = (0, 0, room.step_bytes(disk));
        for old in &self.segments[..count] {
            read_bytes += old.span.bytes;
            if taken > 0 && read_bytes > step_bytes {
                break;
            }
            if self.stays_as_it_is(old, &keys)? {
                output.close()?;
                output.closed.push(old.clone());
            } else {
                if no_room(output.written_bytes + old.span.bytes).is_some()
                    && let Some(outcome) =
                        no_room(output.written_bytes + self.kept_bytes(old, &keys)?)
                {
                    if taken > 0 && room.has_steps {
                        break;
                    }
                    return Ok(outcome);
                }
                self.rewrite(old, &keys, &mut sieve, &mut output)?;
            }
            taken += 1;
        }
        output.close()?;
        let end_offset = self.segments[..taken].last().map_or(0, |it| it.span.end_offset);
        let (pass, keys) = (keys.pass, (taken < count).then_some(keys));
        Ok(Outcome::Rewritten(Rewritten { pass, keys, end_offset, segments: output.closed }))
    }

    /// The last offset of each key since the last pass. A pass that has begun needs only the keys in its remaining segments.
    fn map_keys(&self) -> Result<Keys, EngineError> {
        let pass = self.progress.map_or(self.goal, |it| it.pass);
        let (mut last_offsets, first) = (SortedMap::new(), self.cleaned.upto);
        let (mut sieve, counts_aborted) =
            (self.aborts.sieve(), self.mutants.has("aborted_record_wins"));
        for segment in self.segments.iter().filter(|it| it.span.end_offset > first) {
            let mut reader = segment.noting(segment.read_near(first))?;
            while let Some(batch) = reader.next_sound()? {
                if batch.end_offset <= first {
                    continue;
                }
                let is_full = last_offsets.len() >= KEYS_MAX && self.progress.is_none();
                if is_full || batch.base_offset >= pass.upto {
                    let upto = batch.base_offset.min(pass.upto);
                    let tombstones_below = pass.tombstones_below.min(upto);
                    let pass = Clean { upto, tombstones_below, ..pass };
                    return Ok(Keys { pass, last_offsets });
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
        Ok(Keys { pass, last_offsets })
    }

    /// Whether a segment loses nothing, and is too long to be merged with another like it.
    fn stays_as_it_is(&self, old: &Segment, keys: &Keys) -> Result<bool, EngineError> {
        if !old.tail.is_empty()
            || old.span.bytes < UNCHANGED_BYTES_MIN.max(self.segment_bytes() / 2)
        {
            return Ok(false);
        }
        let (mut reader, mut sieve) = (old.read(Cursor::default()), self.aborts.sieve());
        while let Some(batch) = reader.next_sound()? {
            let kept = self.kept(batch.clone(), keys, &mut sieve)?;
            if kept.is_none_or(|it| it.as_logged() != batch.as_logged()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The length of what stays of a segment.
    fn kept_bytes(&self, old: &Segment, keys: &Keys) -> Result<u64, EngineError> {
        let (mut reader, mut sieve) = (old.read(Cursor::default()), self.aborts.sieve());
        let mut bytes = 0;
        while let Some(batch) = reader.next_sound()? {
            bytes += self.kept(batch, keys, &mut sieve)?.map_or(0, |it| it.len() as u64);
        }
        Ok(bytes)
    }

    fn rewrite(
        &self,
        old: &Segment,
        keys: &Keys,
        sieve: &mut Sieve<'_>,
        output: &mut Output,
    ) -> Result<(), EngineError> {
        let mut reader = old.read(Cursor::default());
        while let Some(item) = reader.next_item()? {
            let batch = match item {
                Item::Batch(batch) => batch,
                Item::Gap(gap) if gap.offsets.end <= self.start_offset => continue,
                Item::Gap(gap) => {
                    output.close()?;
                    output.closed.push(old.copy_gap(&gap)?);
                    continue;
                }
            };
            let Some(batch) = self.kept(batch, keys, sieve)? else { continue };
            let bytes = batch.len() as u64;
            if output.open.as_ref().is_some_and(|it| it.0.span.bytes + bytes > self.segment_bytes())
            {
                output.close()?;
            }
            let (new, writer) = output.open.get_or_insert_with(|| {
                let span = Span::beginning(batch.base_offset, old.span.first_time_ms);
                let new = Segment::new(&self.folder, span);
                let writer = Writer::new(&new);
                (new, writer)
            });
            new.span.add(&batch, old.span.last_time_ms);
            output.written_bytes += bytes;
            output.unchecked_bytes += batch.len();
            // Others may take the room meanwhile.
            if output.unchecked_bytes >= ROOM_CHECK_BYTES {
                if self.room.missing_bytes(bytes, self.folder.disk_space()) > 0 {
                    return Err(self.folder.full());
                }
                output.unchecked_bytes = 0;
            }
            writer.push(&batch)?;
        }
        Ok(())
    }

    /// What stays of a batch.
    fn kept(
        &self,
        batch: Batch,
        Keys { pass, last_offsets }: &Keys,
        sieve: &mut Sieve<'_>,
    ) -> Result<Option<Batch>, EngineError> {
        if batch.end_offset <= self.start_offset
            || (batch.base_offset < pass.upto && sieve.is_aborted(&batch)?)
        {
            return Ok(None);
        }
        let keeps = |record: &Record<'_>| {
            record.key.is_none_or(|key| {
                last_offsets.get(&hash(key)).is_none_or(|last| *last <= record.offset)
                    && (record.value.is_some() || record.offset >= pass.tombstones_below)
            })
        };
        Ok(match batch.is_marker() {
            true => Some(batch).filter(|it| it.end_offset > pass.tombstones_below),
            false => thin(batch, keeps),
        })
    }

    /// Up to which length segments are merged. A longer one would need more room in the next pass.
    fn segment_bytes(&self) -> u64 {
        self.goal.segment_bytes.min(STEP_BYTES_MAX)
    }
}

impl Output {
    /// Makes the open segment durable.
    fn close(&mut self) -> Result<(), EngineError> {
        if let Some((segment, mut writer)) = self.open.take() {
            self.closed.push(Segment { extent: writer.sync()?, ..segment });
        }
        Ok(())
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

fn hash(key: &[u8]) -> KeyHash {
    let digest = Sha256::digest(key);
    std::array::from_fn(|at| digest[at])
}
