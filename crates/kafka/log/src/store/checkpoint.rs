//! The checkpoint: all of a partition but its batches, and how much of each segment's files counts.
//!
//! Segments are synced before the checkpoint that names them, and deleted after one that does not. So the checkpoint on the disk
//! always describes a complete state.

#![expect(clippy::disallowed_types, reason = "a flush in the background and an install take turns")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use prost::Message as _;
use quorate_core::Mutants;
use quorate_engine::{BatchNumber, EngineError};
use quorate_multiraft::model::Stop;

use super::folder::Folder;
use super::pool::lock;
use super::segment::{Extent, Files, Segment, Span, Writer};
use crate::entry::Clean;
use crate::log::{Compacted, EpochStart, Log, Marked};
use crate::producers::{Producer, Producers};

const NAME: &str = "checkpoint";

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
    /// Only in a snapshot: it leaves out the batches below this offset, unless they are compacted.
    #[prost(int64, tag = "5")]
    pub(super) held: i64,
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
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct SegmentRecord {
    #[prost(message, required, tag = "1")]
    pub(super) span: Span,
    #[prost(uint64, tag = "2")]
    number: u64,
    #[prost(message, required, tag = "3")]
    extent: Extent,
}

/// The checkpoint file of one replica.
#[derive(Default)]
pub(super) struct Checkpoints(Mutex<OnDisk>);

#[derive(Default)]
struct OnDisk {
    batch: BatchNumber,
    /// The files that it may name: after a failed write, those of both checkpoints.
    named: BTreeMap<u64, Arc<Files>>,
    failed_flushes: u64,
}

/// What a flush has written, by the numbers of the files: the new extent, and how many batches of the tail it holds.
pub(super) type Flushed = BTreeMap<u64, (Extent, usize)>;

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
        };
        let record = |it: &Segment| SegmentRecord {
            span: it.span,
            number: it.files.number,
            extent: it.extent,
        };
        let segments = log.segments.iter().map(record).collect();
        Checkpoint { marker: marker.clone(), summary, cleaned: log.cleaned, segments, held: 0 }
    }

    /// The state, with a segment for each record.
    pub(super) fn into_state(self, segment: impl FnMut(SegmentRecord) -> Segment) -> Marked {
        let Checkpoint { marker, summary, cleaned, segments, .. } = self;
        let log = Log {
            start_offset: summary.start_offset,
            end_offset: summary.end_offset,
            epoch_base: summary.epoch_base,
            epochs: summary.epochs,
            producers: Producers::new(summary.producers, summary.first_new_producer),
            goal: summary.goal,
            compactions: summary.compactions,
            cleaned,
            segments: segments.into_iter().map(segment).collect(),
        };
        // A copy, so that it does not keep the whole checkpoint in memory.
        Marked { log, marker: Bytes::copy_from_slice(&marker) }
    }
}

impl Checkpoints {
    /// Reads the state, and deletes the files that it does not name. Without a sound checkpoint nothing is deleted.
    pub(super) fn load(&self, folder: &Arc<Folder>) -> Result<Marked, Stop> {
        let names = folder.list()?;
        let numbered = || names.iter().filter_map(|name| Some((Files::number_in(name)?, name)));
        numbered().for_each(|(number, _)| folder.note_number(number));
        if !names.iter().any(|name| name == NAME) {
            return Ok(Marked::default());
        }
        // A process that was killed may have left a checkpoint whose name is not durable.
        folder.sync()?;
        let newer = || Stop::Unknown("a later version has written the partition".into());
        let checkpoint = Checkpoint::decode(folder.read(NAME)?.ok_or_else(newer)?);
        let checkpoint = checkpoint.map_err(|it| folder.damage(NAME, &it.to_string()))?;
        let state = checkpoint.into_state(|SegmentRecord { span, number, extent }| {
            folder.note_number(number);
            Segment { span, files: Files::numbered(folder, number, true), extent, tail: Vec::new() }
        });
        state.log.segments.iter().try_for_each(Segment::check_length)?;
        let named = &mut lock(&self.0).named;
        *named = files_of(&state.log);
        let strays = numbered().filter(|(number, _)| !named.contains_key(number));
        for (folder, name) in strays.map(|(_, name)| (folder.clone(), name.clone())) {
            folder.pool.clone().submit(move || drop(folder.remove(&name)));
        }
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
        let named = files_of(&state.log);
        let flushed = stage(folder, state, mutants).inspect_err(|_| on_disk.failed_flushes += 1)?;
        on_disk.publish(folder, named, batch)?;
        Ok(flushed)
    }

    pub(super) fn failed_flushes(&self) -> u64 {
        lock(&self.0).failed_flushes
    }

    /// Makes an imported state durable. Returns false if the checkpoint is as it was; after an error it may be either.
    ///
    /// `failed_before` is given if the import shares files with flushes, whose failed syncs may have dropped its batches.
    pub(super) fn install(
        &self,
        folder: &Folder,
        (state, batch): (&Marked, BatchNumber),
        failed_before: Option<u64>,
    ) -> Result<bool, EngineError> {
        let mut on_disk = lock(&self.0);
        let is_staged = failed_before.is_none_or(|before| before >= on_disk.failed_flushes)
            && folder.sync().is_ok()
            && folder.stage(NAME, &Checkpoint::of(state).encode_to_vec()).is_ok();
        if is_staged {
            on_disk.publish(folder, files_of(&state.log), batch)?;
        }
        Ok(is_staged)
    }
}

impl OnDisk {
    /// Puts the staged checkpoint in place, and releases the files that it does not name.
    fn publish(
        &mut self,
        folder: &Folder,
        named: BTreeMap<u64, Arc<Files>>,
        batch: BatchNumber,
    ) -> Result<(), EngineError> {
        named.values().for_each(|files| files.set_named(true));
        self.named.extend(named.clone());
        folder.publish(NAME).inspect_err(|_| self.failed_flushes += 1)?;
        self.named.retain(|number, _| !named.contains_key(number));
        self.named.values().for_each(|files| files.set_named(false));
        (self.batch, self.named) = (batch, named);
        Ok(())
    }
}

/// Makes the tails durable, and writes the checkpoint beside the present one.
fn stage(folder: &Folder, mut state: Marked, mutants: Mutants) -> Result<Flushed, EngineError> {
    let (mut flushed, mut has_new_names) = (Flushed::new(), false);
    for segment in state.log.segments.iter_mut().filter(|it| !it.tail.is_empty()) {
        let mut writer = Writer::new(segment);
        segment.tail.iter().try_for_each(|batch| writer.push(batch))?;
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

/// Deletes the files with numbers below `first_new`, which no usable checkpoint names.
pub(super) fn remove_older(folder: &Arc<Folder>, first_new: u64) {
    let shared = folder.clone();
    folder.pool.submit(move || {
        let is_older = |name: &String| Files::number_in(name).is_some_and(|it| it < first_new);
        let older = shared.list().into_iter().flatten().filter(is_older);
        older.for_each(|name| drop(shared.remove(&name)));
    });
}

fn files_of(log: &Log) -> BTreeMap<u64, Arc<Files>> {
    log.segments.iter().map(|it| (it.files.number, it.files.clone())).collect()
}
