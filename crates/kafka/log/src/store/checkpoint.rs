//! The checkpoint: all of a partition but its batches, and how much of each segment's files counts.
//!
//! Segments are synced before the checkpoint that names them, and deleted after one that does not. So the checkpoint on the disk
//! always describes a complete state.
//!
//! A full disk takes no new checkpoint, and gets room only from the segments that a trim has dropped. So these are deleted first,
//! and one of them is renamed to `OFFSET.trimmed`, which takes no space. With that name, a restart
//! [trims](Log::trim_ahead) the old checkpoint's state before it applies any entry.

#![expect(clippy::disallowed_types, reason = "flushes, imports and installs take turns")]

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use prost::Message as _;
use quorate_core::{Mutants, SortedMap, lock};
use quorate_engine::{BatchNumber, EngineError};
use quorate_multiraft::model::Stop;

use super::folder::Folder;
use super::segment::{Extent, Files, Segment, Span, Writer, unless_damaged};
use crate::Cursors;
use crate::entry::Clean;
use crate::log::{Compacted, EpochStart, Log, Marked, Progress, Trimmed};
use crate::producers::{Producer, Producers};
use crate::transactions::{Open, Transactions};

pub(super) const NAME: &str = "checkpoint";
const TRIMMED: &str = ".trimmed";

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Checkpoint {
    #[prost(bytes = "bytes", tag = "1")]
    marker: Bytes,
    #[prost(message, required, tag = "2")]
    pub(super) summary: Summary,
    #[prost(message, required, tag = "3")]
    cleaned: Clean,
    #[prost(message, repeated, tag = "4")]
    pub(super) segments: Vec<SegmentRecord>,
    /// From feature level 21 on.
    #[prost(message, optional, tag = "20")]
    progress: Option<Progress>,
}

/// The part that is the same on all replicas.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Summary {
    #[prost(int64, tag = "1")]
    start_offset: i64,
    #[prost(int64, tag = "2")]
    end_offset: i64,
    #[prost(uint64, tag = "3")]
    epoch_base: u64,
    #[prost(message, repeated, tag = "4")]
    epochs: Vec<EpochStart>,
    #[prost(message, repeated, tag = "5")]
    pub(super) producers: Vec<Producer>,
    #[prost(int64, tag = "6")]
    first_new_producer: i64,
    #[prost(message, required, tag = "7")]
    goal: Clean,
    #[prost(message, repeated, tag = "8")]
    compactions: Vec<Compacted>,
    #[prost(message, optional, tag = "23")]
    cursors: Option<Cursors>,
    #[prost(message, repeated, tag = "9")]
    pub(super) transactions: Vec<Open>,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct SegmentRecord {
    #[prost(message, required, tag = "1")]
    pub(super) span: Span,
    #[prost(uint64, tag = "2")]
    pub(super) number: u64,
    #[prost(message, required, tag = "3")]
    pub(super) extent: Extent,
    /// Only in a snapshot: it leaves out the segment's batches below this offset.
    #[prost(int64, tag = "4")]
    pub(super) held: i64,
}

/// The checkpoint file of one replica.
#[derive(Default)]
pub(super) struct Checkpoints(Mutex<OnDisk>);

#[derive(Default)]
struct OnDisk {
    batch: BatchNumber,
    /// The files that it may name: after a failed write, those of both checkpoints.
    named: NamedSegments,
    /// Where the last segment of the last durable checkpoint begins.
    last_base: i64,
    /// The offset in the name that ends with [`TRIMMED`].
    trim: Option<i64>,
}

/// Segments by the numbers of their files. Most partitions have one, and a map allocates for four values.
type NamedSegments = SortedMap<u64, Box<Segment>>;

/// What a flush has written, by the numbers of the files: the new extent, and how many batches of the tail it holds.
pub(super) type Flushed = SortedMap<u64, (Extent, usize)>;

impl SegmentRecord {
    pub(super) fn of(Segment { span, files, extent, .. }: &Segment) -> Self {
        SegmentRecord { span: *span, number: files.number, extent: *extent, held: 0 }
    }
}

impl Checkpoint {
    pub(super) fn of(Marked { log, marker }: &Marked) -> Self {
        let summary = Summary {
            start_offset: log.start_offset,
            end_offset: log.end_offset,
            epoch_base: log.epoch_base,
            epochs: log.epochs.clone(),
            producers: log.producers.to_vec(),
            first_new_producer: log.producers.first_new_id,
            goal: log.goal,
            compactions: log.compactions.clone(),
            cursors: log.cursors.clone(),
            transactions: log.transactions.to_vec(),
        };
        let segments = log.segments.iter().map(SegmentRecord::of).collect();
        let Log { cleaned, progress, .. } = *log;
        Checkpoint { marker: marker.clone(), summary, cleaned, segments, progress }
    }

    /// The state, with a segment for each record.
    pub(super) fn into_state(self, segment: impl FnMut(SegmentRecord) -> Segment) -> Marked {
        let Checkpoint { marker, summary, cleaned, segments, progress } = self;
        let log = Log {
            start_offset: summary.start_offset,
            end_offset: summary.end_offset,
            epoch_base: summary.epoch_base,
            epochs: summary.epochs,
            producers: Producers::new(summary.producers, summary.first_new_producer),
            transactions: Transactions::new(summary.transactions),
            goal: summary.goal,
            compactions: summary.compactions,
            cursors: summary.cursors,
            cleaned,
            progress,
            segments: segments.into_iter().map(segment).collect(),
        };
        // A copy, so that it does not keep the whole checkpoint in memory.
        Marked { log, marker: Bytes::copy_from_slice(&marker) }
    }
}

impl Checkpoints {
    /// Reads the state, from a folder with these names. A segment whose file is too short is marked as damaged.
    pub(super) fn load(&self, folder: &Arc<Folder>, names: &[String]) -> Result<Marked, Stop> {
        let trims = names.iter().filter_map(|it| it.strip_suffix(TRIMMED)?.parse().ok());
        let mut on_disk = lock(&self.0);
        on_disk.trim = trims.max();
        if !names.iter().any(|name| name == NAME) {
            return Ok(Marked::default());
        }
        // A process that was killed may have left a checkpoint whose name is not durable.
        folder.sync()?;
        let newer = || Stop::Unknown("a later version has written the partition".into());
        let checkpoint = Checkpoint::decode(folder.read(NAME)?.ok_or_else(newer)?);
        let checkpoint = checkpoint.map_err(|it| folder.damage(NAME, &it.to_string()))?;
        let mut state = checkpoint.into_state(|SegmentRecord { span, number, extent, .. }| {
            folder.note_number(number);
            Segment { span, files: Files::numbered(folder, number, true), extent, tail: Vec::new() }
        });
        if let Some(offset) = on_disk.trim.take_if(|it| *it <= state.log.start_offset) {
            folder.remove(&trim_name(offset))?;
        } else if let Some(offset) = on_disk.trim {
            state.log.trim_ahead(offset);
            folder.open(&trim_name(offset))?.empty()?;
        }
        for segment in &state.log.segments {
            unless_damaged(segment.noting(segment.check_length()))?;
        }
        (on_disk.named, on_disk.last_base) = (segments_of(&state.log), state.log.last_base());
        Ok(state)
    }

    /// Makes a state durable, unless a later one is. A failure leaves nothing that a second attempt relies on: that one writes
    /// the same batches again, because a failed sync may have dropped them.
    pub(super) fn write(
        &self,
        folder: &Folder,
        (state, batch): (Marked, BatchNumber),
        mutants: Mutants,
    ) -> Result<Flushed, EngineError> {
        let mut on_disk = lock(&self.0);
        if batch <= on_disk.batch {
            return Ok(Flushed::new());
        }
        let (named, last_base) = (segments_of(&state.log), state.log.last_base());
        let trimmed = state.log.trimmed();
        let flushed = stage(folder, state, mutants).inspect_err(|error| {
            if matches!(error, EngineError::Full { .. }) {
                // After an error here, the next flush tries again.
                on_disk.free(folder, trimmed).ok();
            }
        })?;
        on_disk.publish(folder, (named, last_base), batch)?;
        Ok(flushed)
    }

    /// Makes an imported state durable, whose segments are. Returns false if the checkpoint is as it was; after an error it may
    /// be either.
    pub(super) fn install(
        &self,
        folder: &Folder,
        (state, batch): (&Marked, BatchNumber),
    ) -> Result<bool, EngineError> {
        let mut on_disk = lock(&self.0);
        let is_staged = folder.stage(NAME, &Checkpoint::of(state).encode_to_vec()).is_ok();
        if is_staged {
            on_disk.publish(folder, (segments_of(&state.log), state.log.last_base()), batch)?;
        }
        Ok(is_staged)
    }

    /// Does work while no flush runs.
    pub(super) fn in_turn<T>(&self, work: impl FnOnce() -> T) -> T {
        let _turn = lock(&self.0);
        work()
    }
}

impl OnDisk {
    /// Puts the staged checkpoint in place, and releases the files that it does not name.
    fn publish(
        &mut self,
        folder: &Folder,
        (named, last_base): (NamedSegments, i64),
        batch: BatchNumber,
    ) -> Result<(), EngineError> {
        named.values().for_each(|it| it.files.set_named(true));
        self.named.extend(named.clone());
        folder.publish(NAME)?;
        self.named.retain(|number, _| !named.contains_key(number));
        self.named.values().for_each(|it| it.files.set_named(false));
        (self.batch, self.named, self.last_base) = (batch, named, last_base);
        self.trim.take_if(|offset| folder.remove(&trim_name(*offset)).is_ok());
        Ok(())
    }

    /// Deletes the trimmed segments that only the checkpoint on the disk holds. It writes to no file.
    fn free(&mut self, folder: &Folder, trimmed: Trimmed) -> Result<(), EngineError> {
        let offset = trimmed.ahead_of(self.last_base);
        let is_unused =
            |it: &Segment| it.span.end_offset <= offset && Arc::strong_count(&it.files) == 1;
        let Some(first) = self.named.values().find(|it| is_unused(it)) else { return Ok(()) };
        if self.trim.is_none_or(|earlier| earlier < offset) {
            let name = self.trim.map_or_else(|| Files::log_name_of(first.files.number), trim_name);
            folder.rename(&name, &trim_name(offset))?;
            self.trim = Some(offset);
        }
        folder.sync()?;
        self.trim.into_iter().try_for_each(|it| folder.open(&trim_name(it))?.empty())?;
        self.named.values().filter(|it| is_unused(it)).try_for_each(|it| it.files.remove())?;
        // One that has lost its last reader meanwhile is deleted by its drop.
        self.named
            .extract_if(.., |_, it| is_unused(it))
            .for_each(|(_, it)| it.files.set_named(false));
        // A file system may reuse the space only when the removal is durable.
        folder.sync()
    }
}

/// Makes the tails durable, and writes the checkpoint beside the present one.
fn stage(folder: &Folder, mut state: Marked, mutants: Mutants) -> Result<Flushed, EngineError> {
    let (mut flushed, mut has_new_names) = (Flushed::new(), false);
    for segment in state.log.segments.iter_mut().filter(|it| !it.tail.is_empty()) {
        let mut writer = Writer::new(segment);
        writer.push_logged(&segment.tail)?;
        has_new_names |= writer.has_created(&segment.extent);
        segment.extent = match mutants.has("checkpoints_before_syncing_segments") {
            true => writer.write()?,
            false => writer.sync()?,
        };
        flushed.insert(segment.files.number, (segment.extent, segment.tail.len()));
    }
    if has_new_names || state.log.segments.iter().any(|it| !it.files.is_named()) {
        folder.sync()?;
    }
    folder.stage(NAME, &Checkpoint::of(&state).encode_to_vec())?;
    Ok(flushed)
}

fn segments_of(log: &Log) -> NamedSegments {
    log.segments
        .iter()
        .map(|it| (it.files.number, Box::new(it.with_tail(&[]))))
        .collect::<SortedMap<_, _>>()
}

fn trim_name(offset: i64) -> String {
    format!("{offset}{TRIMMED}")
}
