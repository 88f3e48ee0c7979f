//! Receives the stream of an [export](super::export), and writes its segments beside those of the state.
//!
//! The event loop only checks and queues chunks. Each job in the background writes the queue, syncs it, and lists the result as
//! [received](super::received). A snapshot may continue the file of the state's last segment. That is safe because all replicas
//! have the same bytes there, and because jobs and flushes take turns, so that each sees the failure of its own sync.

use std::sync::Arc;
use std::task::Poll;

use bytes::{Buf, Bytes, BytesMut};
use prost::Message as _;
use quorate_core::Mutants;
use quorate_engine::EngineError;
use quorate_multiraft::model::Import;
use tracing::warn;

use super::Volume;
use super::checkpoint::{Checkpoint, Checkpoints};
use super::folder::{Folder, VERSION, unseal};
use super::pool::{Job, Pool, Queued};
use super::received::{Contents, Piece, Received};
use super::segment::{Segment, Writer};
use crate::batch::Batch;
use crate::log::Marked;

/// A job takes several syncs, so it begins only when so many bytes wait.
const JOB_BYTES: usize = 4 << 20;
/// The chunks that all imports of an event loop hold in memory. Beyond that, each gets one chunk at a time.
const QUEUED_BYTES_MAX: usize = 16 << 20;

/// A partition that is arriving. Dropping it deletes its files, unless it is a snapshot.
pub struct LogImport {
    pool: Pool,
    checksum: u32,
    queue: Vec<Queued>,
    queued_bytes: usize,
    stage: Stage,
}

enum Stage {
    Idle(Box<Receiver>),
    Busy(Job<Box<Receiver>>),
    Failed,
}

/// The part of an import that uses the disk.
struct Receiver {
    folder: Arc<Folder>,
    checkpoints: Arc<Checkpoints>,
    received: Arc<Received>,
    mutants: Mutants,
    round: u64,
    /// Whether this is a snapshot of the replica's own group. Only then are pieces used and kept.
    is_snapshot: bool,
    /// The pieces of the state, until the checkpoint has come.
    own: Vec<Piece>,
    /// The bytes of an item that is not complete yet.
    rest: BytesMut,
    state: Option<Marked>,
    /// How many segments are complete.
    complete: usize,
    /// Writes the next one, once the job has a batch for it.
    writer: Option<Writer>,
    /// The offset after the last batch that is stored.
    end_offset: i64,
    /// Whether a file's name may not be durable.
    has_new_names: bool,
    /// Whether files were deleted for this import. A file system may reuse their space only when that is durable.
    has_removals: bool,
}

impl LogImport {
    pub(super) fn new(volume: &Volume, is_snapshot: bool) -> Self {
        let receiver = Receiver {
            folder: volume.folder.clone(),
            checkpoints: volume.checkpoints.clone(),
            received: volume.received.clone(),
            round: volume.received.begin_round(),
            mutants: volume.mutants,
            is_snapshot,
            own: Piece::all_in(volume.log()),
            rest: BytesMut::new(),
            state: None,
            complete: 0,
            writer: None,
            end_offset: 0,
            // Those of a compaction's result.
            has_new_names: true,
            has_removals: volume.has_yielded,
        };
        let (pool, stage) = (volume.folder.pool.clone(), Stage::Idle(Box::new(receiver)));
        LogImport { pool, checksum: 0, queue: Vec::new(), queued_bytes: 0, stage }
    }

    /// The state with durable segments, and whether it is a snapshot. None if it is not complete.
    pub(super) fn finish(mut self) -> Option<(Marked, bool)> {
        self.store_now();
        self.marker()?;
        let Stage::Idle(receiver) = self.stage else { return None };
        Some((receiver.state?, receiver.is_snapshot))
    }

    /// The work of storing the queue, unless it is empty or a job is running. The caller sets the next stage.
    fn take_work(&mut self) -> Option<impl FnOnce() -> Result<Box<Receiver>, EngineError> + use<>> {
        match std::mem::replace(&mut self.stage, Stage::Failed) {
            Stage::Idle(mut receiver) if !self.queue.is_empty() => {
                let (parts, checkpoints) =
                    (std::mem::take(&mut self.queue), receiver.checkpoints.clone());
                self.queued_bytes = 0;
                Some(move || checkpoints.in_turn(|| receiver.store(&parts)).map(|()| receiver))
            }
            stage => {
                self.stage = stage;
                None
            }
        }
    }

    fn store_now(&mut self) {
        if let Some(work) = self.take_work() {
            self.stage = work().map_or(Stage::Failed, Stage::Idle);
        }
    }

    fn store_in_background(&mut self) {
        if let Some(work) = self.take_work() {
            self.stage = Stage::Busy(self.pool.start(work));
        }
    }

    fn collect(&mut self) {
        if let Stage::Busy(job) = &self.stage
            && let Poll::Ready(result) = job.poll()
        {
            self.stage = result.map_or(Stage::Failed, Stage::Idle);
        }
        if matches!(self.stage, Stage::Failed) {
            self.queue.clear();
        }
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
        // Only a caller that may wait leaves a full queue.
        if self.queued_bytes >= JOB_BYTES {
            self.store_now();
        }
        self.checksum = crc32c::crc32c_append(self.checksum, part);
        self.queued_bytes += part.len();
        self.queue.push(self.pool.queue(part));
        Ok(!matches!(self.stage, Stage::Failed))
    }

    fn is_ready(&mut self) -> bool {
        self.collect();
        let is_crowded = self.pool.queued_bytes() >= QUEUED_BYTES_MAX;
        if is_crowded || self.queued_bytes >= JOB_BYTES {
            self.store_in_background();
        }
        !is_crowded || !matches!(self.stage, Stage::Busy(_))
    }

    fn is_settled(&mut self) -> bool {
        self.collect();
        self.store_in_background();
        !matches!(self.stage, Stage::Busy(_))
    }

    fn marker(&self) -> Option<Bytes> {
        let Stage::Idle(receiver) = &self.stage else { return None };
        let state = receiver.state.as_ref();
        state
            .filter(|_| receiver.is_complete() && self.queue.is_empty())
            .map(|it| it.marker.clone())
    }
}

impl Receiver {
    fn is_complete(&self) -> bool {
        self.rest.is_empty()
            && self.state.as_ref().is_some_and(|it| it.log.segments.len() == self.complete)
    }

    /// Makes parts of the stream durable.
    fn store(&mut self, parts: &[Queued]) -> Result<(), EngineError> {
        if !self.received.is_current(self.round) {
            return Err(refused("a later one has begun"));
        }
        let result = self.write(parts);
        if let (Err(error @ EngineError::Full { .. }), Some(state)) = (&result, &self.state) {
            if self.folder.is_newly_full() {
                warn!(%error, "no room for the copy of a partition; free the disk, or delete records");
            }
            if self.is_snapshot {
                self.received.note_no_room(&state.log);
            }
        }
        result
    }

    fn write(&mut self, parts: &[Queued]) -> Result<(), EngineError> {
        if std::mem::take(&mut self.has_removals) {
            self.folder.sync()?;
        }
        for part in parts {
            self.rest.extend_from_slice(&part.bytes);
            self.take_items()?;
        }
        self.sync_segment()?;
        if std::mem::take(&mut self.has_new_names) {
            self.folder.sync()?;
        }
        if let Some(state) = self.state.as_ref().filter(|_| self.is_snapshot) {
            self.received.keep(self.round, &state.log);
            // The checkpoint follows the last job.
            if !self.is_complete() {
                self.received.write(&self.folder)?;
            }
        }
        Ok(())
    }

    fn take_items(&mut self) -> Result<(), EngineError> {
        while let Ok(length) = (&self.rest[..]).try_get_u32().map(|it| it as usize) {
            if length > Batch::BYTES_MAX {
                return Err(refused("a batch is too long"));
            }
            if self.rest.len() < 4 + length {
                break;
            }
            let item = self.rest.split_to(4 + length).split_off(4).freeze();
            if self.state.is_some() {
                self.take_batch(&Batch::parse(item).ok_or_else(|| refused("a batch is invalid"))?)?;
            } else {
                let invalid = |_| refused("its checkpoint is invalid");
                self.take_checkpoint(Checkpoint::decode(item).map_err(invalid)?)?;
            }
        }
        Ok(())
    }

    /// Begins each segment with its longest piece. That may have grown since the leader was told.
    fn take_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), EngineError> {
        let left_out: Vec<i64> = checkpoint.segments.iter().map(|it| it.held).collect();
        let mut state = checkpoint.into_state(|it| Segment::new(&self.folder, it.span));
        let mut pieces = self.received.sound_pieces(std::mem::take(&mut self.own), self.mutants);
        pieces.retain(|_| self.is_snapshot);
        for (at, left_out) in left_out.into_iter().enumerate() {
            let new = &state.log.segments[at];
            let whole = Contents::of(&state.log, new, new.span.end_offset);
            let piece = whole.longest_beginning(&pieces, |it| &it.contents);
            if piece.map_or(0, |it| it.contents.end_offset) < left_out {
                return Err(refused("it leaves out batches that are not here"));
            }
            if let Some(Piece { segment, .. }) = piece {
                segment.noting(segment.check_length())?;
                state.log.segments[at] = Segment { span: new.span, ..segment.clone() };
            }
        }
        if self.is_snapshot {
            // This frees the pieces that are of no use.
            self.received.keep(self.round, &state.log);
            // The list on the disk must not name bytes that this snapshot overwrites with others.
            if Piece::have_rival_ends(&pieces) {
                self.received.write(&self.folder)?;
            }
        }
        self.state = Some(state);
        self.pass_complete();
        Ok(())
    }

    /// Goes on to the first segment that lacks a batch.
    fn pass_complete(&mut self) {
        let segments = self.state.iter().flat_map(|it| it.log.segments.iter().skip(self.complete));
        let mut passed = 0;
        for Segment { span, extent, .. } in segments {
            self.end_offset = extent.end_offset.max(span.base_offset);
            if extent.end_offset < span.end_offset {
                break;
            }
            passed += 1;
        }
        self.complete += passed;
    }

    fn take_batch(&mut self, batch: &Batch) -> Result<(), EngineError> {
        if batch.end_offset <= self.end_offset {
            return Ok(());
        }
        let misplaced = || refused("a batch is not where its checkpoint says");
        let log = &self.state.as_ref().ok_or_else(misplaced)?.log;
        let segment = log.segments.get(self.complete).ok_or_else(misplaced)?;
        // Only compaction leaves holes.
        let follows =
            (self.end_offset..=self.end_offset.max(log.goal.upto)).contains(&batch.base_offset);
        if !follows || batch.end_offset > segment.span.end_offset.min(log.end_offset) {
            return Err(misplaced());
        }
        if self.writer.is_none() {
            self.folder.check_room()?;
        }
        self.writer.get_or_insert_with(|| Writer::new(segment)).push(batch)?;
        self.end_offset = batch.end_offset;
        if batch.end_offset == segment.span.end_offset {
            self.sync_segment()?;
            self.pass_complete();
        }
        Ok(())
    }

    fn sync_segment(&mut self) -> Result<(), EngineError> {
        let segment = self.state.as_mut().and_then(|it| it.log.segments.get_mut(self.complete));
        if let (Some(mut writer), Some(segment)) = (self.writer.take(), segment) {
            self.has_new_names |= writer.has_created(&segment.extent);
            segment.extent = writer.sync()?;
        }
        Ok(())
    }
}

fn refused(why: &str) -> EngineError {
    EngineError::Io { action: "receive", what: "the copy of a partition".into(), why: why.into() }
}
