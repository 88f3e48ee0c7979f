//! Makes a partition durable. Applying an entry changes only memory; a flush in the background writes the new batches, syncs
//! them, and replaces the checkpoint. Until then Raft's log has the entries, and a restart applies them again.

mod checkpoint;
mod cleaner;
mod export;
mod folder;
mod folders;
mod import;
mod integrity;
mod pool;
mod received;
mod segment;

use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::{Mutants, SortedMap};
use quorate_engine::{BatchNumber, EngineError, Scrub, Size};
use quorate_multiraft::model::{Digest, Stop, Storage};
use quorate_raft::Index;

use crate::Partition;
use crate::log::{Log, Marked};
use checkpoint::{Checkpoints, Flushed};
pub use cleaner::CompactionTrouble;
use cleaner::{Cleaner, Cleaners};
pub(crate) use cleaner::{STEP_BYTES_MAX, STEPS_LEVEL};
pub use export::{LogExport, Position};
pub use folder::Measure;
pub(crate) use folder::{Folder, VERSION};
pub use folders::Folders;
pub use import::LogImport;
pub(crate) use pool::Job;
pub use pool::Spawn;
use pool::Work;
use received::{Held, Piece, Received};
use segment::Files;
pub(crate) use segment::{Aborts, Segment, Span};

/// After so many new bytes a partition flushes by itself.
const FLUSH_BYTES: u64 = 8 << 20;
/// With so many bytes that are not durable, further entries wait.
const UNFLUSHED_BYTES_MAX: u64 = 128 << 20;
/// For how many polls a flush waits for blobs. The write-ahead log may itself wait for the room that the flush frees.
const BLOB_POLLS_MAX: u32 = 3;
/// The entries that a leader keeps for a follower that gets a snapshot. Beyond them, a further round brings the batches.
const BACKLOG_BYTES_MAX: usize = 32 << 20;
/// How many pieces a follower names. They take about 1 MB.
const HELD_PIECES_MAX: usize = 32_768;

/// The folder of one replica, and the state in it.
pub struct Volume {
    pub(crate) folder: Arc<Folder>,
    checkpoints: Arc<Checkpoints>,
    received: Arc<Received>,
    /// The files that no sound checkpoint names. Without one, they stay until another replica is known to have the records.
    strays: Vec<String>,
    pub(crate) mutants: Mutants,
    /// False until the checkpoint was read, and if it is damaged.
    pub(crate) is_loaded: bool,
    is_suspected: bool,
    /// Whether the state was dropped to make room for a snapshot. Only then is a checkpoint without a marker written.
    has_yielded: bool,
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
    /// Why the last flush has failed, or the damage in the checkpoint.
    error: Option<EngineError>,
    /// The bytes of batches that no flush has taken.
    fresh_bytes: u64,
    /// The newest long entry that was applied, while this node's write-ahead log has not synced it.
    unlogged: Option<Index>,
    cleaner: Cleaner,
}

struct Flush {
    job: Job<Flushed>,
    batch: BatchNumber,
    bytes: u64,
    postponed: Option<Postponed>,
}

/// The work of a flush that waits until the write-ahead log has an entry's blob, so that it need not write that batch.
struct Postponed {
    work: Work,
    until: Index,
    polls: u32,
}

impl Volume {
    fn new(folder: Folder, cleaners: Cleaners) -> Self {
        Volume {
            folder: Arc::new(folder),
            checkpoints: Arc::default(),
            received: Arc::default(),
            strays: Vec::new(),
            mutants: Mutants::NONE,
            is_loaded: false,
            is_suspected: false,
            has_yielded: false,
            state: Marked::default(),
            is_changed: false,
            is_freeing: false,
            newest: BatchNumber(0),
            wanted: BatchNumber(0),
            durable: BatchNumber(0),
            flush: None,
            error: None,
            fresh_bytes: 0,
            unlogged: None,
            cleaner: Cleaner::new(cleaners),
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

    /// The bytes of the batches that are durable only in Raft's log.
    pub fn unflushed_bytes(&self) -> u64 {
        self.fresh_bytes + self.flush.as_ref().map_or(0, |it| it.bytes)
    }

    /// Has the newest records checked once the replica starts, because the write-ahead log's copy of some was damaged.
    pub fn suspect_newest(&mut self) {
        self.is_suspected = true;
    }

    pub(crate) fn load(&mut self) -> Result<(), Stop> {
        if !self.is_loaded {
            // Damage is not read twice: the files of the received pieces must have one owner.
            self.error.clone().map_or(Ok(()), Err)?;
            self.read_folder()?;
            if self.is_suspected {
                self.folder.pool.submit(integrity::find_newest_gaps(self.log()));
            }
            if self.mutants.has("forgets_a_pending_compaction") {
                self.state.log.cleaned = self.state.log.goal;
            }
            if self.mutants.has("replays_without_cutting")
                && let Some(last) = self.state.log.segments.last_mut()
            {
                last.extent.bytes =
                    self.folder.open(&Files::log_name_of(last.files.number))?.len()?;
            }
        }
        self.damage().map_or(Ok(()), |damage| Err(damage.clone().into()))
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
        self.discard_received(self.state.log.end_offset);
        result
    }

    /// Lets compactions stop between steps. That needs [`STEPS_LEVEL`].
    pub(crate) fn allow_steps(&mut self) {
        self.cleaner.has_steps = true;
    }

    /// Why compaction does not free this replica's space.
    pub(crate) fn compaction_trouble(&self) -> Option<CompactionTrouble> {
        self.cleaner.trouble(self.log())
    }

    /// Notes that an entry is being applied which may have a blob.
    pub(crate) fn expect_blob(&mut self, index: Index) {
        self.unlogged = Some(index);
    }

    /// Notes that this node's write-ahead log has synced the entries up to an index.
    pub(crate) fn note_logged(&mut self, upto: Index) {
        self.unlogged.take_if(|it| *it <= upto);
        self.resume_flush_if(|it| it.until <= upto);
    }

    /// The damage that a reader has found. In the only copy, that of deleted records does not count.
    pub(crate) fn damage(&self) -> Option<&EngineError> {
        let Log { segments, start_offset, .. } = &self.state.log;
        let counts =
            |it: &Segment| !self.folder.is_only_copy() || !it.losses(*start_offset).is_empty();
        segments.iter().find_map(|it| it.files.damage.get().filter(|_| counts(it)))
    }

    /// Reads the checkpoint and the received pieces. Damage in the checkpoint leaves the state empty.
    fn read_folder(&mut self) -> Result<(), Stop> {
        let names = self.folder.list()?;
        let has = |wanted| names.iter().any(|name| name == wanted);
        let numbered = || names.iter().filter_map(|name| Some((Files::number_in(name)?, name)));
        numbered().for_each(|(number, _)| self.folder.note_number(number));
        let loaded = match self.checkpoints.load(&self.folder, &names) {
            Err(Stop::Storage(error)) if error.is_damage() => Err(error),
            loaded => Ok(loaded?),
        };
        let segments = loaded.iter().flat_map(|state| &state.log.segments);
        let mut files =
            segments.map(|it| (it.files.number, it.files.clone())).collect::<SortedMap<_, _>>();
        if has(received::NAME) {
            self.received.load(&self.folder, &mut files)?;
        }
        let lists = numbered().filter(|(_, name)| Files::is_aborted_name(name));
        lists.filter_map(|(number, _)| files.get(&number)).for_each(|it| it.note_aborted_file());
        let blobs = numbered().filter(|(_, name)| name.ends_with(folder::BLOBS_SUFFIX));
        blobs.filter_map(|(number, _)| files.get(&number)).for_each(|it| it.note_blobs());
        let strays = numbered().filter(|(number, _)| !files.contains_key(number));
        self.strays = strays.map(|(_, name)| name.clone()).collect();
        self.error = loaded.as_ref().err().cloned();
        (self.state, self.is_loaded) = (loaded?, true);
        if has(checkpoint::NAME) {
            self.has_yielded = self.state.marker.is_empty();
            self.remove_strays();
        }
        Ok(())
    }

    fn remove_strays(&mut self) {
        let (folder, names) = (self.folder.clone(), std::mem::take(&mut self.strays));
        if !names.is_empty() {
            self.folder.pool.submit(move || names.iter().for_each(|it| drop(folder.remove(it))));
        }
    }

    /// Deletes the received pieces, if a state with this end has no use for them.
    fn discard_received(&self, end_offset: i64) {
        if self.received.discard_if_reached(end_offset) {
            let (folder, checkpoints) = (self.folder.clone(), self.checkpoints.clone());
            let received = self.received.clone();
            self.folder.pool.submit(move || drop(checkpoints.in_turn(|| received.write(&folder))));
        }
    }

    fn begin_import(&mut self, is_snapshot: bool) -> LogImport {
        // Now it is known that another replica has the records, and the disk may have no room for them twice.
        self.remove_strays();
        LogImport::new(self, is_snapshot)
    }

    /// Frees what the leader has trimmed, if its last snapshot has found no room. Otherwise that room might never come.
    fn follow_trim(&mut self) {
        let (trimmed, log) = (self.received.take_trimmed(), &mut self.state.log);
        if let Some(trimmed) = trimmed.filter(|_| !log.segments.is_empty()) {
            let before = log.segments.len();
            log.trim_ahead(trimmed.ahead_of(log.last_base()));
            if log.segments.len() < before {
                self.newest.0 += 1;
            }
            self.flush_without_poll();
        }
    }

    /// Drops the state, if a trim cannot make room for a snapshot because the leader has compacted the segments. The pieces that
    /// the snapshot uses stay. The group does not rely on this state, which has fallen behind the leader's log.
    fn yield_to_snapshot(&mut self) -> bool {
        let segments = &self.state.log.segments;
        let (is_crowded, before) = (self.received.is_crowded_by(segments), segments.len());
        self.follow_trim();
        let yields = is_crowded && self.state.log.segments.len() == before;
        if yields {
            (self.state, self.fresh_bytes, self.has_yielded) = (Marked::default(), 0, true);
            self.newest.0 += 1;
            self.cleaner.cancel();
        }
        if self.has_yielded && self.newest > self.durable {
            self.flush_without_poll();
        }
        yields
    }

    /// A replica that waits for a snapshot may not be polled.
    fn flush_without_poll(&mut self) {
        self.flush();
        self.start_flush();
        self.resume_flush_if(|_| true);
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
            let (job, work) = Job::of(move || checkpoints.write(&folder, (state, batch), mutants));
            let (bytes, mut postponed) = (std::mem::take(&mut self.fresh_bytes), None);
            match self.unlogged.take() {
                Some(until) => postponed = Some(Postponed { work, until, polls: 0 }),
                None => self.folder.pool.submit(work),
            }
            self.flush = Some(Flush { job, batch, bytes, postponed });
        }
    }

    fn resume_flush_if(&mut self, is_due: impl FnOnce(&mut Postponed) -> bool) {
        if let Some(due) = self.flush.as_mut().and_then(|it| it.postponed.take_if(is_due)) {
            self.folder.pool.submit(due.work);
        }
    }

    fn collect_flush(&mut self) {
        let Some(Flush { job, batch, bytes, .. }) = &self.flush else { return };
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

    fn poll(&mut self, despite_damage: bool) -> Result<BatchNumber, EngineError> {
        self.resume_flush_if(|it| {
            it.polls += 1;
            it.polls > BLOB_POLLS_MAX
        });
        self.collect_flush();
        let damage = self.damage().filter(|_| !despite_damage);
        if let Some(damage) = damage.or(self.error.as_ref().filter(|it| it.is_damage())) {
            return Err(damage.clone());
        }
        if self.error.is_some() {
            self.cleaner.yield_turn();
        }
        let (log, batches) = (&mut self.state.log, (self.newest, self.durable));
        if log.needs_cleaning() && self.cleaner.poll(log, &self.folder, batches, self.mutants) {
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

    fn install(&mut self, import: LogImport) -> Result<bool, EngineError> {
        let Some((mut state, is_snapshot)) = import.finish() else { return Ok(false) };
        if self.mutants.has("forgets_a_pending_compaction") {
            state.log.cleaned = state.log.goal;
        }
        if self.mutants.has("keeps_its_prefix_after_a_missed_compaction") {
            let first = state.log.segments.first().map_or(0, |it| it.span.base_offset);
            let own = self.state.log.segments_from(state.log.start_offset).iter();
            let prefix = own.take_while(|it| it.span.end_offset <= first && it.tail.is_empty());
            state.log.segments.splice(..0, prefix.cloned());
        }
        let batch = BatchNumber(self.newest.0 + 1);
        let is_installed = self.checkpoints.install(&self.folder, (&state, batch));
        if is_installed == Ok(false) {
            if is_snapshot {
                self.received.note_no_room(&state.log);
            }
            return is_installed;
        }
        // After an error either checkpoint may be on the disk. The replica then asks for a snapshot again.
        self.newest = batch;
        is_installed?;
        self.discard_received(i64::MAX);
        (self.state, self.is_loaded, self.is_changed) = (state, true, false);
        (self.wanted, self.durable) = (self.newest, self.newest);
        (self.flush, self.error, self.fresh_bytes) = (None, None, 0);
        self.has_yielded = false;
        self.cleaner.cancel();
        Ok(true)
    }

    /// What the known damage has cost; none unless the state was loaded.
    pub(crate) fn losses(&self) -> Option<Vec<String>> {
        let Log { segments, start_offset, .. } = self.log();
        let losses = segments.iter().flat_map(|it| it.losses(*start_offset));
        self.is_loaded.then(|| losses.collect())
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

    fn is_incremental(&self) -> bool {
        true
    }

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
        self.volume.poll(false)
    }

    fn poll_despite_damage(&mut self, _may_move: bool) -> Result<BatchNumber, EngineError> {
        self.volume.poll(true)
    }

    fn size(&self) -> Size {
        let Volume { state, fresh_bytes, wanted, durable, .. } = &self.volume;
        Size {
            disk_bytes: state.log.segments.iter().map(|it| it.extent.disk_bytes()).sum(),
            unflushed_bytes: self.volume.unflushed_bytes(),
            fresh_bytes: *fresh_bytes,
            memory_bytes: self.volume.unflushed_bytes(),
            merge_bytes: 0,
            is_merging: state.log.needs_cleaning() || wanted > durable,
        }
    }

    fn digest(&mut self) -> Digest {
        let state = self.volume.state.clone();
        Box::new(move || integrity::digest(&state))
    }

    fn export(&mut self, chunk_bytes: usize) -> Result<LogExport, EngineError> {
        self.export_beyond(Bytes::new(), chunk_bytes)
    }

    fn held(&mut self) -> Bytes {
        let volume = &mut self.volume;
        volume.follow_trim();
        if volume.mutants.has("transfer_restarts_from_zero") {
            volume.discard_received(i64::MAX);
        }
        let pieces = volume.received.sound_pieces(Piece::all_in(volume.log()), volume.mutants);
        let mut pieces: Vec<_> = pieces.iter().map(|it| it.contents).collect();
        pieces.dedup();
        pieces.truncate(HELD_PIECES_MAX);
        Held { pieces }.encode_to_vec().into()
    }

    fn yield_to_snapshot(&mut self) -> Option<EngineError> {
        self.volume.yield_to_snapshot().then(|| self.volume.folder.full())
    }

    fn why_yielded(&self) -> Option<EngineError> {
        let Volume { has_yielded, state, folder, .. } = &self.volume;
        (*has_yielded && state.marker.is_empty()).then(|| folder.full())
    }

    fn export_beyond(&mut self, held: Bytes, chunk_bytes: usize) -> Result<LogExport, EngineError> {
        Ok(LogExport::new(&self.volume, Held::decode(held).unwrap_or_default(), chunk_bytes))
    }

    fn import(&mut self) -> Option<LogImport> {
        Some(self.volume.begin_import(false))
    }

    fn import_beyond(&mut self) -> Option<LogImport> {
        Some(self.volume.begin_import(true))
    }

    fn distrust(&mut self, why: &EngineError) {
        self.volume.log().segments.iter().for_each(|it| drop(it.files.damage.set(why.clone())));
    }

    fn backlog_bytes_max(&self) -> usize {
        // Each compaction changes the compacted segments, so rounds might never end before the next.
        if self.volume.log().goal.upto == 0 { BACKLOG_BYTES_MAX } else { usize::MAX }
    }

    fn install(&mut self, import: LogImport) -> Result<bool, EngineError> {
        self.volume.install(import)
    }

    fn scrub(&self, below: u64) -> Option<Scrub> {
        integrity::scrub(self.volume.log(), below, self.volume.folder.is_only_copy())
    }

    fn is_saturated(&self) -> bool {
        // On a full disk the leader refuses appends, and a trim must still get through.
        self.volume.unflushed_bytes() >= UNFLUSHED_BYTES_MAX
            && !matches!(self.volume.error, Some(EngineError::Full { .. }))
    }
}
