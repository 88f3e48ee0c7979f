//! A partition as a stream, for snapshots and backups: the checkpoint and then the batches, each after its length in 4 bytes.
//!
//! The stream is cut into chunks without regard to batches. The receiver writes its own segments and indexes.
//!
//! A chunk is the version, the CRC-32C of the stream before it, its part of the stream, and its own CRC-32C. Two exports of one
//! state differ if a flush or a compaction came between them, so their chunks must not be mixed.
//!
//! A snapshot leaves out the beginning of each segment that the receiver [holds](super::received), and its checkpoint says so.
//!
//! Markers can take the place of damaged batches, so that all offsets stay: for a salvage, and in the only copy if the damaged
//! records are deleted.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;

use bytes::{BufMut, Bytes};
use prost::Message as _;
use quorate_core::StableSort;
use quorate_engine::EngineError;
use quorate_multiraft::model::Export;

use super::Volume;
use super::checkpoint::Checkpoint;
use super::folder::seal;
use super::pool::{Job, Pool};
use super::received::{Contents, Held};
use super::segment::{Cursor, Segment};

/// How many chunks are read ahead at a time. The next are read when half as many are left.
const CHUNKS_AHEAD: usize = 16;

/// The chunks of a partition.
pub struct LogExport {
    source: Arc<Source>,
    pool: Pool,
    position: Position,
    /// The chunks that follow the position.
    ahead: VecDeque<Chunk>,
    /// Reads those after them.
    job: Option<Job<Vec<Chunk>>>,
    /// Why it could not.
    error: Option<EngineError>,
}

/// A place between two chunks of a [`LogExport`].
#[derive(Clone)]
pub struct Position {
    /// The bytes that were read, and are in no chunk yet. It is empty only at the end.
    rest: Bytes,
    segment: usize,
    /// None before the segment's first batch that is sent.
    cursor: Option<Cursor>,
    checksum: u32,
    /// The damaged records that were left out, in words.
    skipped: Vec<String>,
}

#[derive(Clone)]
struct Source {
    /// The segments that the receiver does not hold whole, each with the offset from which it is sent.
    segments: Vec<(Segment, i64)>,
    chunk_bytes: usize,
    start_offset: i64,
    is_only_copy: bool,
    skips_damage: bool,
    /// Tells the cleaner that these segments stay on the disk.
    _pin: Arc<()>,
}

struct Chunk {
    bytes: Bytes,
    after: Position,
}

impl LogExport {
    pub(super) fn new(volume: &Volume, mut held: Held, chunk_bytes: usize) -> Self {
        let (log, mut checkpoint) = (volume.log(), Checkpoint::of(&volume.state));
        if volume.mutants.has("exports_without_producers") {
            checkpoint.summary.producers.clear();
        }
        if volume.mutants.has("exports_without_open_transactions") {
            checkpoint.summary.transactions.clear();
        }
        held.pieces.stable_sort_by_key(|it| it.base_offset);
        let mut segments = Vec::new();
        for (segment, record) in log.segments.iter().zip(&mut checkpoint.segments) {
            let whole = Contents::of(log, segment, segment.span.end_offset);
            let piece = whole.longest_beginning(&held.pieces, |it| it);
            record.held = piece.map_or(0, |it| it.end_offset);
            if record.held < whole.end_offset {
                segments.push((segment.clone(), record.held));
            }
        }
        let length = (checkpoint.encoded_len() as u32).to_be_bytes();
        let rest = [&length[..], &checkpoint.encode_to_vec()].concat().into();
        let (chunk_bytes, _pin) = (chunk_bytes.max(1), volume.cleaner.exports.clone());
        LogExport {
            source: Arc::new(Source {
                segments,
                chunk_bytes,
                start_offset: log.start_offset,
                is_only_copy: volume.folder.is_only_copy(),
                skips_damage: false,
                _pin,
            }),
            pool: volume.folder.pool.clone(),
            position: Position { rest, segment: 0, cursor: None, checksum: 0, skipped: Vec::new() },
            ahead: VecDeque::new(),
            job: None,
            error: None,
        }
    }

    fn collect(&mut self) {
        let Some(Poll::Ready(result)) = self.job.as_ref().map(Job::poll) else { return };
        self.job = None;
        match result {
            Ok(chunks) => self.ahead.extend(chunks),
            Err(error) => self.error = Some(error),
        }
    }
}

impl Export for LogExport {
    type Position = Position;

    fn position(&self) -> Position {
        self.position.clone()
    }

    fn rewind(&mut self, position: Position) {
        (self.position, self.job, self.error) = (position, None, None);
        self.ahead.clear();
    }

    fn is_ready(&mut self) -> bool {
        self.collect();
        let last = self.ahead.back().map_or(&self.position, |it| &it.after);
        let is_over = last.rest.is_empty() || self.error.is_some();
        if !is_over && self.job.is_none() && self.ahead.len() <= CHUNKS_AHEAD / 2 {
            let (source, from) = (self.source.clone(), last.clone());
            self.job = Some(self.pool.start(move || source.chunks(from, CHUNKS_AHEAD)));
        }
        is_over || !self.ahead.is_empty()
    }

    fn read(&mut self) -> Result<Option<(Bytes, bool)>, EngineError> {
        if self.ahead.is_empty() {
            self.job = None;
            self.error.take().map_or(Ok(()), Err)?;
            self.ahead = self.source.chunks(self.position(), 1)?.into();
        }
        let Some(Chunk { bytes, after }) = self.ahead.pop_front() else { return Ok(None) };
        self.position = after;
        Ok(Some((bytes, self.position.rest.is_empty())))
    }

    fn skip_damage(&mut self) {
        Arc::make_mut(&mut self.source).skips_damage = true;
    }

    fn skipped(&self) -> Vec<String> {
        self.position.skipped.clone()
    }
}

impl Source {
    /// So many chunks from a position on, or all that are left.
    fn chunks(&self, mut position: Position, count: usize) -> Result<Vec<Chunk>, EngineError> {
        let mut chunks = Vec::new();
        while chunks.len() < count && !position.rest.is_empty() {
            position = self.fill(position)?;
            let Position { rest, checksum, .. } = &mut position;
            let part = rest.split_to(rest.len().min(self.chunk_bytes));
            let bytes = seal(&[&checksum.to_be_bytes(), &part[..]].concat()).into();
            *checksum = crc32c::crc32c_append(*checksum, &part);
            chunks.push(Chunk { bytes, after: position.clone() });
        }
        Ok(chunks)
    }

    /// The position with more bytes than a chunk takes, or with all that are left.
    fn fill(&self, mut next: Position) -> Result<Position, EngineError> {
        if next.rest.len() > self.chunk_bytes {
            return Ok(next);
        }
        let mut rest = next.rest.to_vec();
        while let Some((segment, first)) = self.segments.get(next.segment) {
            let mut reader = match next.cursor {
                Some(cursor) => segment.read(cursor),
                None => segment.noting(segment.read_near(*first))?,
            };
            loop {
                match segment.noting(reader.next()) {
                    Ok(None) => break,
                    Ok(Some(batch)) if batch.end_offset <= *first => continue,
                    Ok(Some(batch)) => {
                        rest.put_u32(batch.len() as u32);
                        batch.write_to(&mut rest);
                    }
                    Err(error) if error.is_damage() && (self.skips_damage || self.is_only_copy) => {
                        let gap = reader.pass_gap(&error)?;
                        let lost = gap.in_words(self.start_offset);
                        if lost.is_some() && !self.skips_damage {
                            return Err(error);
                        }
                        next.skipped.extend(lost);
                        for marker in segment.fill(&gap)? {
                            rest.put_u32(marker.len() as u32);
                            rest.extend_from_slice(&marker);
                        }
                    }
                    Err(error) => return Err(error),
                }
                if rest.len() > self.chunk_bytes {
                    return Ok(Position { rest: rest.into(), cursor: Some(reader.cursor), ..next });
                }
            }
            (next.segment, next.cursor) = (next.segment + 1, None);
        }
        Ok(Position { rest: rest.into(), ..next })
    }
}
