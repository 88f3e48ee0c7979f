//! Makes a partition durable. Applying an entry changes only memory; a flush in the background writes the new batches, syncs
//! them, and replaces the checkpoint. Until then Raft's log has the entries, and a restart applies them again.

mod checkpoint;
mod cleaner;
mod folder;
mod folders;
mod integrity;
mod pool;
mod segment;
mod transfer;

use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_engine::{BatchNumber, EngineError, Scrub, Size};
use quorate_multiraft::model::{Digest, Stop, Storage};

use crate::Partition;
use crate::log::{Log, Marked};
use checkpoint::{Checkpoints, Flushed};
use cleaner::Cleaner;
pub(crate) use folder::{Folder, VERSION};
pub use folders::Folders;
pub use pool::Spawn;
use pool::{Job, Pool};
pub(crate) use segment::{Segment, Span};
pub use transfer::{LogExport, LogImport, Position};

/// After so many new bytes a partition flushes by itself.
const FLUSH_BYTES: u64 = 8 << 20;
/// With so many bytes that are not durable, further entries wait.
const UNFLUSHED_BYTES_MAX: u64 = 128 << 20;

/// The folder of one replica, and the state in it.
pub struct Volume {
    pub(crate) folder: Arc<Folder>,
    checkpoints: Arc<Checkpoints>,
    pub(crate) mutants: Mutants,
    /// False until the checkpoint was read, and if it is damaged.
    is_loaded: bool,
    state: Marked,
    /// Whether the state has changed since the newest batch.
    is_changed: bool,
    /// Whether that change frees space once it is durable.
    is_freeing: bool,
    newest: BatchNumber,
    /// The newest batch that is to be made durable.
    wanted: BatchNumber,
    durable: BatchNumber,
    flush: Option<Flush>,
    /// Why the last flush has failed.
    error: Option<EngineError>,
    /// How many flushes are known to have failed. [`Checkpoints`] counts them too, and also those that are not collected yet.
    failed_flushes: u64,
    /// The bytes of batches that no flush has taken.
    fresh_bytes: u64,
    cleaner: Cleaner,
}

struct Flush {
    job: Job<Flushed>,
    batch: BatchNumber,
    bytes: u64,
}

impl Volume {
    fn new(folder: Folder, cleaner: Pool) -> Self {
        Volume {
            folder: Arc::new(folder),
            checkpoints: Arc::default(),
            mutants: Mutants::NONE,
            is_loaded: false,
            state: Marked::default(),
            is_changed: false,
            is_freeing: false,
            newest: BatchNumber(0),
            wanted: BatchNumber(0),
            durable: BatchNumber(0),
            flush: None,
            error: None,
            failed_flushes: 0,
            fresh_bytes: 0,
            cleaner: Cleaner::new(cleaner),
        }
    }

    /// Makes the state durable, on this thread.
    ///
    /// # Errors
    /// If it cannot be written. The state on the disk is then an earlier one.
    pub fn close(mut self) -> Result<(), EngineError> {
        self.collect_flush();
        self.write_now()
    }

    pub(crate) fn load(&mut self) -> Result<(), Stop> {
        if !self.is_loaded {
            (self.state, self.is_loaded) = (self.checkpoints.load(&self.folder)?, true);
            if self.mutants.has("forgets_a_pending_compaction") {
                self.state.log.cleaned = self.state.log.goal;
            }
        }
        Ok(())
    }

    /// Writes the first state of a shard, unless there is a state. One that cannot be used is left for the replica to report.
    pub(crate) fn initialize(
        mut self,
        marker: &[u8],
        epoch_base: u64,
    ) -> Result<Self, EngineError> {
        match self.load() {
            Ok(()) if self.state.marker.is_empty() => {
                self.change(|log, _| log.epoch_base = epoch_base);
                self.commit(Some(marker));
                self.write_now()?;
            }
            Err(Stop::Storage(error)) if !error.is_damage() => return Err(error),
            _ => {}
        }
        Ok(self)
    }

    pub(crate) fn log(&self) -> &Log {
        &self.state.log
    }

    /// Changes the state.
    pub(crate) fn change<T>(&mut self, change: impl FnOnce(&mut Log, &Arc<Folder>) -> T) -> T {
        let log = &mut self.state.log;
        let (start_offset, end_offset) = (log.start_offset, log.end_offset);
        let result = change(log, &self.folder);
        let newest = log.segments.last().and_then(|it| it.tail.last());
        self.fresh_bytes +=
            newest.filter(|it| it.end_offset > end_offset).map_or(0, |it| it.len() as u64);
        self.is_freeing |= log.start_offset > start_offset;
        self.is_changed = true;
        result
    }

    /// The damage that a reader has found.
    pub(crate) fn damage(&self) -> Option<&EngineError> {
        self.state.log.segments.iter().find_map(|it| it.files.damage.get())
    }

    fn commit(&mut self, marker: Option<&[u8]>) -> BatchNumber {
        let marker = marker.filter(|it| **it != self.state.marker);
        if std::mem::take(&mut self.is_changed) || marker.is_some() {
            self.newest.0 += 1;
        }
        marker.into_iter().for_each(|it| self.state.marker = Bytes::copy_from_slice(it));
        if std::mem::take(&mut self.is_freeing) || self.fresh_bytes >= FLUSH_BYTES {
            self.flush();
        }
        self.newest
    }

    fn flush(&mut self) {
        self.wanted = self.newest;
        self.collect_flush();
        // After an error, only a poll tries again.
        if self.error.is_none() {
            self.start_flush();
        }
    }

    fn start_flush(&mut self) {
        if self.flush.is_none() && self.wanted > self.durable && self.is_loaded {
            let (checkpoints, folder) = (self.checkpoints.clone(), self.folder.clone());
            let (state, batch, mutants) = (self.state.clone(), self.newest, self.mutants);
            let job =
                self.folder.pool.start(move || checkpoints.write(&folder, (state, batch), mutants));
            self.flush = Some(Flush { job, batch, bytes: std::mem::take(&mut self.fresh_bytes) });
        }
    }

    fn collect_flush(&mut self) {
        let Some(Flush { job, batch, bytes }) = &self.flush else { return };
        let Poll::Ready(result) = job.poll() else { return };
        match result {
            Ok(flushed) => {
                for segment in &mut self.state.log.segments {
                    if let Some(&(extent, batches)) = flushed.get(&segment.files.number) {
                        (segment.extent, segment.tail) = (extent, segment.tail.split_off(batches));
                    }
                }
                (self.durable, self.error) = (*batch, None);
            }
            Err(error) => (self.fresh_bytes, self.error) = (self.fresh_bytes + bytes, Some(error)),
        }
        self.failed_flushes += u64::from(self.error.is_some());
        self.flush = None;
    }

    fn write_now(&mut self) -> Result<(), EngineError> {
        if self.newest > self.durable && self.is_loaded {
            self.checkpoints.write(
                &self.folder,
                (self.state.clone(), self.newest),
                self.mutants,
            )?;
            self.durable = self.newest;
        }
        Ok(())
    }

    fn poll(&mut self) -> Result<BatchNumber, EngineError> {
        self.collect_flush();
        if let Some(damage) = self.damage().or(self.error.as_ref().filter(|it| it.is_damage())) {
            return Err(damage.clone());
        }
        if self.state.log.needs_cleaning() && self.cleaner.step(&mut self.state.log, &self.folder) {
            self.newest.0 += 1;
            self.wanted = self.newest;
        }
        self.start_flush();
        match &self.error {
            Some(error) => Err(error.clone()),
            None if self.mutants.has("releases_the_log_early") => Ok(self.wanted),
            None => Ok(self.durable),
        }
    }

    fn unflushed_bytes(&self) -> u64 {
        self.fresh_bytes + self.flush.as_ref().map_or(0, |it| it.bytes)
    }

    fn install(&mut self, import: LogImport) -> Result<bool, EngineError> {
        let failed_before = import.failed_flushes;
        let Some((mut state, first_number)) = import.finish() else { return Ok(false) };
        if self.mutants.has("forgets_a_pending_compaction") {
            state.log.cleaned = state.log.goal;
        }
        let batch = BatchNumber(self.newest.0 + 1);
        let is_installed = self.checkpoints.install(&self.folder, (&state, batch), failed_before);
        if is_installed == Ok(false) {
            return is_installed;
        }
        // After an error either checkpoint may be on the disk. The replica then asks for a snapshot again.
        self.newest = batch;
        is_installed?;
        if !self.is_loaded {
            checkpoint::remove_older(&self.folder, first_number);
        }
        (self.state, self.is_loaded, self.is_changed) = (state, true, false);
        (self.wanted, self.durable) = (self.newest, self.newest);
        (self.flush, self.error, self.fresh_bytes) = (None, None, 0);
        self.failed_flushes = self.checkpoints.failed_flushes();
        self.cleaner.cancel();
        Ok(true)
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        self.folder.close();
    }
}

impl Storage for Partition {
    type Export = LogExport;
    type Import = LogImport;

    fn marker(&self) -> &[u8] {
        &self.volume.state.marker
    }

    fn commit(&mut self, marker: Option<&[u8]>) -> BatchNumber {
        self.volume.commit(marker)
    }

    fn flush(&mut self) {
        self.volume.flush();
    }

    fn poll(&mut self) -> Result<BatchNumber, EngineError> {
        self.volume.poll()
    }

    fn size(&self) -> Size {
        let Volume { state, fresh_bytes, wanted, durable, .. } = &self.volume;
        Size {
            disk_bytes: state.log.segments.iter().map(|it| it.extent.disk_bytes()).sum(),
            unflushed_bytes: self.volume.unflushed_bytes(),
            fresh_bytes: *fresh_bytes,
            is_merging: state.log.needs_cleaning() || wanted > durable,
        }
    }

    fn digest(&mut self) -> Digest {
        let state = self.volume.state.clone();
        Box::new(move || integrity::digest(&state))
    }

    fn export(&mut self, chunk_bytes: usize) -> Result<LogExport, EngineError> {
        self.export_beyond(0, chunk_bytes)
    }

    /// The offset after the last batch on the disk.
    fn held(&self) -> u64 {
        let ends = self.volume.log().segments.iter().map(|it| it.extent.end_offset);
        ends.max().map_or(0, i64::unsigned_abs)
    }

    fn export_beyond(&mut self, held: u64, chunk_bytes: usize) -> Result<LogExport, EngineError> {
        let held = held.try_into().unwrap_or(0);
        Ok(LogExport::new(&self.volume.state, held, chunk_bytes, self.volume.mutants))
    }

    fn import_beyond(&mut self) -> Option<LogImport> {
        Some(self.import()?.beyond(self.volume.log(), self.volume.failed_flushes))
    }

    fn import(&mut self) -> Option<LogImport> {
        let Volume { folder, is_loaded, state, newest, .. } = &self.volume;
        if *is_loaded && state.marker.is_empty() && *newest == BatchNumber(0) {
            // An earlier import was interrupted, or the checkpoint is lost. Now it is known that another replica has the records.
            checkpoint::remove_older(folder, folder.next_number());
        }
        Some(LogImport::new(folder))
    }

    fn install(&mut self, import: LogImport) -> Result<bool, EngineError> {
        self.volume.install(import)
    }

    fn scrub(&self, below: u64) -> Option<Scrub> {
        integrity::scrub(self.volume.log(), below)
    }

    fn is_saturated(&self) -> bool {
        // On a full disk the leader refuses appends, and a trim must still get through.
        self.volume.unflushed_bytes() >= UNFLUSHED_BYTES_MAX
            && !matches!(self.volume.error, Some(EngineError::Full { .. }))
    }
}
