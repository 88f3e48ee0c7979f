//! A partition as a stream, for snapshots and backups: the checkpoint and then the batches, each after its length in 4 bytes.
//!
//! The stream is cut into chunks without regard to batches. The receiver writes its own segments and indexes, so both sides hold
//! little more than one batch in memory.
//!
//! A chunk is the version, the CRC-32C of the stream before it, its part of the stream, and its own CRC-32C. Two exports of one
//! state differ if a flush or a compaction came between them, so their chunks must not be mixed.
//!
//! From the goal of compaction on, all replicas have the same segments with the same bytes. So a snapshot leaves out those that
//! the receiver has on its disk, and the receiver goes on at the end of its last one.

#![expect(clippy::disallowed_types, reason = "files are synced in the background")]

use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message as _;
use quorate_core::Mutants;
use quorate_engine::EngineError;
use quorate_multiraft::model::{Export, Import};

use super::checkpoint::Checkpoint;
use super::folder::{File, Folder, VERSION, seal, unseal};
use super::pool::lock;
use super::segment::{Cursor, Segment, Span, Writer};
use crate::batch::Batch;
use crate::log::{Log, Marked};

/// An import syncs in the background after so many bytes, so that little is left to sync on the event loop at its end.
const SYNC_BYTES: usize = 4 << 20;
/// With so many open files that wait for their sync, an import syncs them itself.
const UNSYNCED_FILES_MAX: usize = 64;

/// The chunks of a partition.
pub struct LogExport {
    segments: Vec<Segment>,
    /// The offsets that are left out.
    held: Range<i64>,
    chunk_bytes: usize,
    position: Position,
}

/// A place between two chunks of a [`LogExport`].
#[derive(Clone)]
pub struct Position {
    /// The bytes that were read, and are in no chunk yet.
    rest: Bytes,
    segment: usize,
    cursor: Cursor,
    checksum: u32,
}

/// A partition that is arriving. Dropping it deletes its files.
pub struct LogImport {
    folder: Arc<Folder>,
    first_number: u64,
    /// The bytes of an item that is not complete yet.
    rest: BytesMut,
    checksum: u32,
    state: Option<Marked>,
    /// How many segments are complete.
    complete: usize,
    /// Writes the next one, once that has a batch from this import.
    writer: Option<Writer>,
    /// The offset after the last batch in that segment.
    end_offset: i64,
    /// The receiver's segments that were never compacted.
    own: Vec<Segment>,
    /// The offsets that the receiver has stored since it said what it holds.
    stored: Range<i64>,
    /// How many flushes had failed when an import began that may share files with them.
    pub(super) failed_flushes: Option<u64>,
    unsynced_bytes: usize,
    syncs: Arc<Syncs>,
}

#[derive(Default)]
struct Syncs {
    waiting: Mutex<Vec<Arc<File>>>,
    /// Locked during a sync. A failed sync is reported only once, so it must be remembered.
    has_failed: Mutex<bool>,
}

impl LogExport {
    pub(super) fn new(state: &Marked, held: i64, chunk_bytes: usize, mutants: Mutants) -> Self {
        let mut checkpoint = Checkpoint::of(state);
        checkpoint.held = held;
        if mutants.has("exports_without_producers") {
            checkpoint.summary.producers.clear();
        }
        let length = (checkpoint.encoded_len() as u32).to_be_bytes();
        let rest = [&length[..], &checkpoint.encode_to_vec()].concat().into();
        let position = Position { rest, segment: 0, cursor: Cursor::default(), checksum: 0 };
        LogExport {
            segments: state.log.segments.clone(),
            held: state.log.goal.upto..held,
            chunk_bytes: chunk_bytes.max(1),
            position,
        }
    }

    /// The position with more bytes than a chunk takes, or with all that are left.
    fn read_ahead(&self) -> Result<Position, EngineError> {
        let mut next = self.position.clone();
        if next.rest.len() > self.chunk_bytes {
            return Ok(next);
        }
        let mut rest = next.rest.to_vec();
        while let Some(segment) = self.segments.get(next.segment) {
            let is_held =
                next.cursor == Cursor::default() && self.held.contains(&segment.span.base_offset);
            let mut reader = match is_held {
                true => segment.noting(segment.read_near(self.held.end))?,
                false => segment.read(next.cursor),
            };
            while let Some(batch) = segment.noting(reader.next())? {
                if self.held.contains(&batch.base_offset) {
                    continue;
                }
                rest.put_u32(batch.len() as u32);
                batch.write_to(&mut rest);
                if rest.len() > self.chunk_bytes {
                    return Ok(Position { rest: rest.into(), cursor: reader.cursor, ..next });
                }
            }
            (next.segment, next.cursor) = (next.segment + 1, Cursor::default());
        }
        Ok(Position { rest: rest.into(), ..next })
    }
}

impl Export for LogExport {
    type Position = Position;

    fn position(&self) -> Position {
        self.position.clone()
    }

    fn rewind(&mut self, position: Position) {
        self.position = position;
    }

    fn read(&mut self) -> Result<Option<(Bytes, bool)>, EngineError> {
        self.position = self.read_ahead()?;
        let Position { rest, checksum, .. } = &mut self.position;
        let part = rest.split_to(rest.len().min(self.chunk_bytes));
        let chunk = seal(&[&checksum.to_be_bytes(), &part[..]].concat());
        *checksum = crc32c::crc32c_append(*checksum, &part);
        Ok((!part.is_empty()).then(|| (chunk.into(), rest.is_empty())))
    }
}

impl LogImport {
    pub(super) fn new(folder: &Arc<Folder>) -> Self {
        LogImport {
            folder: folder.clone(),
            first_number: folder.next_number(),
            rest: BytesMut::new(),
            checksum: 0,
            state: None,
            complete: 0,
            writer: None,
            end_offset: 0,
            own: Vec::new(),
            stored: 0..0,
            failed_flushes: None,
            unsynced_bytes: 0,
            syncs: Arc::default(),
        }
    }

    /// Lets the import take segments from the receiver's log.
    pub(super) fn beyond(self, log: &Log, failed_flushes: u64) -> Self {
        let own = log.segments_from(log.goal.upto).iter().map(|it| it.with_tail(&[])).collect();
        LogImport { own, failed_flushes: Some(failed_flushes), ..self }
    }

    /// The state with durable segments, and a number that is below those of its files. None if it is not complete.
    pub(super) fn finish(self) -> Option<(Marked, u64)> {
        self.marker()?;
        self.state.filter(|_| self.syncs.run()).map(|state| (state, self.first_number))
    }

    fn take_items(&mut self) -> Option<()> {
        while let Ok(length) = (&self.rest[..]).try_get_u32().map(|it| it as usize) {
            if length > Batch::BYTES_MAX {
                return None;
            }
            if self.rest.len() < 4 + length {
                break;
            }
            let item = self.rest.split_to(4 + length).split_off(4).freeze();
            if self.state.is_some() {
                self.take_batch(&Batch::parse(item)?)?;
            } else {
                self.take_checkpoint(Checkpoint::decode(item).ok()?)?;
            }
        }
        Some(())
    }

    fn take_checkpoint(&mut self, checkpoint: Checkpoint) -> Option<()> {
        let (held, own) = (checkpoint.held, std::mem::take(&mut self.own));
        let mut state = checkpoint.into_state(|it| Segment::new(&self.folder, it.span));
        let left_out = state.log.goal.upto..held;
        for new in
            state.log.segments.iter_mut().filter(|it| left_out.contains(&it.span.base_offset))
        {
            let Span { base_offset, end_offset, .. } = new.span;
            let old =
                &own[own.binary_search_by_key(&base_offset, |it| it.span.base_offset).ok()?];
            if !(held.min(end_offset)..=end_offset).contains(&old.extent.end_offset) {
                return None;
            }
            (new.files, new.extent) = (old.files.clone(), old.extent);
            self.stored = held..old.extent.end_offset;
        }
        self.state = Some(state);
        self.pass_complete()
    }

    /// Goes on to the first segment that lacks a batch.
    fn pass_complete(&mut self) -> Option<()> {
        let segments = &self.state.as_ref()?.log.segments;
        while let Some(Segment { span, extent, .. }) = segments.get(self.complete) {
            if extent.end_offset < span.end_offset {
                self.end_offset = extent.end_offset.max(span.base_offset);
                break;
            }
            (self.complete, self.writer) = (self.complete + 1, None);
        }
        Some(())
    }

    fn take_batch(&mut self, batch: &Batch) -> Option<()> {
        if self.stored.contains(&batch.base_offset) {
            return Some(());
        }
        let log = &mut self.state.as_mut()?.log;
        let segment = log.segments.get_mut(self.complete)?;
        // Only compaction leaves holes.
        let follows =
            (self.end_offset..=self.end_offset.max(log.goal.upto)).contains(&batch.base_offset);
        if !follows || batch.end_offset > segment.span.end_offset.min(log.end_offset) {
            return None;
        }
        let writer = self.writer.get_or_insert_with(|| Writer::new(segment));
        writer.push(batch).ok()?;
        (self.end_offset, self.unsynced_bytes) =
            (batch.end_offset, self.unsynced_bytes + batch.len());
        let is_complete = batch.end_offset == segment.span.end_offset;
        if is_complete || self.unsynced_bytes >= SYNC_BYTES {
            (segment.extent, self.unsynced_bytes) = (writer.write().ok()?, 0);
            let (syncs, mut waiting) = (self.syncs.clone(), lock(&self.syncs.waiting));
            waiting.extend(writer.written().cloned());
            let is_behind = waiting.len() >= UNSYNCED_FILES_MAX;
            drop(waiting);
            match is_behind {
                true => syncs.run().then_some(())?,
                false => self.folder.pool.submit(move || _ = syncs.run()),
            }
        }
        if is_complete { self.pass_complete() } else { Some(()) }
    }
}

impl Import for LogImport {
    fn add(&mut self, chunk: &[u8]) -> Result<bool, String> {
        let Some((version, mut part)) = unseal(chunk) else { return Ok(false) };
        if version != VERSION {
            return Err(format!("a partition has the unknown format {version}"));
        }
        if part.try_get_u32() != Ok(self.checksum) {
            return Ok(false);
        }
        self.checksum = crc32c::crc32c_append(self.checksum, part);
        self.rest.extend_from_slice(part);
        Ok(self.take_items().is_some())
    }

    fn marker(&self) -> Option<Bytes> {
        let Marked { log, marker } = self.state.as_ref()?;
        (self.complete == log.segments.len() && self.rest.is_empty()).then(|| marker.clone())
    }
}

impl Syncs {
    /// Returns whether all files so far are durable.
    fn run(&self) -> bool {
        let mut has_failed = lock(&self.has_failed);
        let files = std::mem::take(&mut *lock(&self.waiting));
        *has_failed |= files.iter().any(|file| file.sync().is_err());
        !*has_failed
    }
}
