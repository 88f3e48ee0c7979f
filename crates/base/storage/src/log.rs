//! The write-ahead log: records of opaque bytes, numbered densely, durable after [`Log::sync`].
//!
//! # One batch
//!
//! A busy caller encodes its records into [`PendingRecords`], whose buffer [`Log::append_pending`]
//! takes over. [`Log::append`] copies a record into the log's buffer. Neither touches the disk.
//! [`Log::sync`] writes the buffer in one piece over space that is already allocated and zeroed, and
//! asks for one `fdatasync`. Where the batch runs over the end of a segment, the first part is written
//! and synced first, then the next segment is opened, then the rest follows. The last write of a batch
//! is padded with zeros to a whole page, so that overwriting a recycled file never has to read the
//! old page first.
//!
//! # Segments
//!
//! Segments are files of a fixed length, unless a long record [stretches](LogOptions::stretches_segments) one.
//! A log may [begin with shorter ones](LogOptions::first_segment_bytes).
//! They are named by their index. The next one is filled with zeros in
//! advance, in small steps ([`Log::prepare_step`], and automatically during `sync` once the current
//! segment is half full). The first one is filled when the log is created. [`Log::release_before`]
//! releases segments; a few of them are kept and reused without being cleared. Each use of a file
//! has its own epoch, which every record in it carries, so that remains of an earlier use are never
//! taken for records.
//!
//! # Wiping
//!
//! A released record stays readable in a file that is reused. [`Log::seal`] ends that for all records so far: the next record
//! begins a segment in a new file, and each earlier file is removed at its release.
//!
//! # Blobs
//!
//! A caller may name long parts of a record that its store will keep as they are ([`Log::append_with_blobs`]). These go to files
//! of their own, which the store can link: see `blobs.rs`. Their batch also waits for the syncs of those files and of
//! the directory.
//!
//! # What recovery can tell, and what it cannot
//!
//! Every record carries how much of its segment was durable when it was written. With that,
//! [recovery](Log::open) distinguishes a torn tail, which it cuts, from corruption of durable data,
//! which it reports and never cuts. See [`LogError::Corrupt`].
//!
//! There is one exception. Only later writes prove that the records of the *last* synced batch were
//! durable: the next batch, the next segment, or a watermark. If the process dies before any of
//! these, and a record of that batch is then corrupted, it looks like a batch whose sync never
//! finished. So it is cut, together with the later records of that batch. [`Log::close`] and every
//! open write a watermark, and [`Log::write_watermark`] lets an idle caller do so. They cannot
//! protect a batch that was the last write before a crash. No data within the batch would help: a
//! checksum over the whole batch, or the number of its records, only shows that the batch is
//! incomplete, which is true of a torn and of a corrupted one. The content of the damaged sector
//! distinguishes them only if it was zero before, and not in a reused segment. Only a second write,
//! after the sync, could prove that the first was durable.
//!
//! Three more faults cannot be detected here, because the remaining log is intact: the disk was
//! replaced by an older copy of itself; the disk was emptied; the disk has acknowledged the last
//! batch, but never written it, or written it elsewhere. (If another batch follows such a batch,
//! the fault is detected.) A node that must survive these faults compares its log with those of its
//! peers before it votes.
//!
//! If the file of the last segment is gone, this is detected too: see `high_water_mark.rs`. It is
//! not detected before the log has recorded that it uses that segment. It does so once the segment
//! is half full, when the log is idle, and when it is opened. The same file can note the last durable
//! record, which shows that the end of a segment is gone with its watermark: see `durable_end.rs`.
//!
//! # A full disk
//!
//! Segments are allocated ahead, so that only a new one needs room. If a batch needs a new segment
//! and there is no room for one, it is not written: [`Log::sync`] returns [`LogError::Full`], keeps
//! the batch, and tries again at the next call. When a segment is half full, the next one is
//! allocated. If that fails, [`Log::is_full`] reports it while there is still room for the work
//! under way, and [`Log::has_room`] tells whether a given amount fits. There is room again when
//! segments are released, or when an operator frees space.
//!
//! File systems that never write in place (Btrfs, ZFS) may refuse any write. The batch waits then, too,
//! but a part of it may be durable already.
//!
//! # Failure
//!
//! Any other failed write, and any failed sync, is final: what is on the disk is not known any more,
//! and a sync that succeeds after one that failed says nothing about the first. The log answers
//! [`LogError::Poisoned`] from then on; the caller ends the process.

mod blobs;
mod buffer;
mod durable_end;
mod error;
mod high_water_mark;
mod options;
mod pending;
mod pool;
mod record;
mod recovery;
mod salvage;
mod segment;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use bytes::Bytes;

#[cfg(feature = "mutants")]
pub use crate::mutant::Mutant;
pub use blobs::find_blob;
pub use error::{LogError, Result};
pub use options::LogOptions;
pub use pending::PendingRecords;
pub use record::{LogId, RECORD_BYTES_MAX, RECORD_OVERHEAD_BYTES_MAX, Sequence};
pub use recovery::Recovered;
pub use salvage::{LogRemains, RecordRemains};

use blobs::Blobs;
use buffer::{Buffer, Part};
use error::Attempt;
use high_water_mark::HighWaterMark;
use pool::Pool;
use record::{ALIGNMENT, Epoch, Kind, Stamp};
use recovery::Tail;
use segment::{HEADER_BYTES, HIGH_WATER_MARK_NAME, Header, Index};

#[cfg(not(feature = "mutants"))]
use crate::mutant::Mutant;
use crate::vfs::{SECTOR_BYTES, Vfs, VfsDir, VfsFile};

/// Batches end on such a boundary, so that the page cache never has to read what is overwritten.
const PAGE_BYTES: u64 = 4096;

/// A write-ahead log in a directory of its own.
///
/// Its life: [`Log::open`] hands over what there is; then any number of [`append`](Log::append),
/// [`sync`](Log::sync) and [`release_before`](Log::release_before); then [`close`](Log::close), or
/// a crash.
///
/// Invariants:
/// - `durable < next`; records from `durable + 1` up to `next - 1` are in `buffer` and nowhere else.
/// - Every segment before the one in use is complete and durable.
/// - No record spans two segments.
#[derive(Debug)]
pub struct Log<V: Vfs> {
    vfs: V,
    dir: PathBuf,
    /// Stays open, so that it can be synced when the process can open no more files.
    names: V::Dir,
    options: LogOptions,
    active: Active<V::File>,
    /// All segments with records that are not released, oldest first; the last is the one in use.
    retained: VecDeque<Retained>,
    pool: Pool<V::File>,
    high_water_mark: HighWaterMark,
    /// Framed records that are not written yet. Reused.
    buffer: Buffer,
    /// Where in `buffer` each further segment begins. Reused.
    cuts: Vec<Cut>,
    blobs: Blobs,
    /// Whether new segments allow blobs. Earlier versions cannot read those, so this waits for the caller's first blob.
    wants_blobs: bool,
    /// The batches since a log with blobs has last found that it need not inline them.
    unchecked_batches: u32,
    next: Sequence,
    durable: Sequence,
    /// Whether everything durable is vouched for by something after it.
    is_marked: bool,
    /// The bytes that were written to the second half of a segment since the last [`Log::prepare_ahead`].
    unprepared_bytes: u64,
    /// The last segment that takes no further record, and is not reused: see [`Log::seal`].
    sealed: Index,
    poison: Option<String>,
}

/// The segment in use.
#[derive(Debug)]
struct Active<F> {
    file: F,
    path: PathBuf,
    header: Header,
    /// How far the segment is written and durable.
    end: u64,
}

/// A segment that holds records which are not released.
#[derive(Clone, Copy, Debug)]
struct Retained {
    index: Index,
    first: Sequence,
    capacity: u64,
}

#[derive(Clone, Copy, Debug)]
struct Cut {
    at: usize,
    first: Sequence,
    /// The length of the segment that begins here.
    capacity: u64,
}

impl<V: Vfs> Log<V> {
    /// Opens the log in `dir`, or creates one there, and hands each of its records to `on_record`,
    /// in order.
    ///
    /// The records of one segment share one allocation: who keeps a small one for long should copy
    /// it. If this fails, what was handed over is to be forgotten; until it has returned, nothing
    /// may leave the node on account of a record.
    pub fn open(
        vfs: V,
        dir: impl Into<PathBuf>,
        options: LogOptions,
        mut on_record: impl FnMut(Sequence, Bytes),
    ) -> Result<(Self, Recovered)> {
        assert!(
            [options.segment_bytes, options.segment_bytes_at(Index(1))]
                .into_iter()
                .all(|bytes| bytes >= 2 * HEADER_BYTES && bytes.is_multiple_of(SECTOR_BYTES)),
            "a segment is some whole sectors long and has room for a record"
        );
        let dir = dir.into();
        vfs.create_dir_all(&dir).attempt("create directory", &dir)?;
        let names = vfs.open_dir(&dir).attempt("open directory", &dir)?;
        let tail = match recovery::recover(&vfs, &dir, &options, &mut on_record)? {
            Some(tail) => tail,
            None => create(&vfs, &dir, &options)?,
        };
        let recovered = tail.recovered;
        let mut log = Self {
            active: Active { file: tail.file, path: tail.path, header: tail.header, end: tail.end },
            retained: tail.retained,
            pool: tail.pool,
            high_water_mark: tail.high_water_mark,
            buffer: Buffer::default(),
            cuts: Vec::new(),
            blobs: tail.blobs,
            wants_blobs: false,
            unchecked_batches: 0,
            next: tail.next,
            durable: recovered.last,
            is_marked: tail.is_marked,
            unprepared_bytes: 0,
            sealed: Index(0),
            poison: None,
            vfs,
            dir,
            names,
            options,
        };
        match log.write_watermark() {
            // A log that cannot be marked can be read, and be written to as far as there is room.
            Err(LogError::Full { .. }) => {}
            outcome => drop(outcome?),
        }
        Ok((log, recovered))
    }

    /// Takes a record into the next batch and returns its place. It is durable once a later
    /// [`Log::sync`] has returned that place or a later one. Refuses with [`LogError::TooLarge`]
    /// what is longer than [`Log::record_bytes_max`].
    pub fn append(&mut self, record: &[u8]) -> Result<Sequence> {
        self.append_record(std::iter::once(Part::Plain(record)))
    }

    /// Like [`Log::append`], for a record that is `rest` with blobs inserted at these rising positions of `rest`. The
    /// log does not copy a blob, and may keep it in [a file of its own](find_blob).
    pub fn append_with_blobs(&mut self, rest: &[u8], blobs: &[(usize, Bytes)]) -> Result<Sequence> {
        if blobs.is_empty() {
            return self.append(rest);
        }
        let (mut parts, mut from) = (Vec::new(), 0);
        for (at, blob) in blobs {
            parts.extend([Part::Plain(&rest[from..*at]), Part::Blob(blob)]);
            from = *at;
        }
        parts.push(Part::Plain(&rest[from..]));
        self.wants_blobs = true;
        self.append_record(parts.iter().copied())
    }

    /// Makes everything appended so far durable; returns the last record's place. Without new
    /// records it returns immediately. [`LogError::Full`] leaves everything as it was, to be tried
    /// again; any other failure is final.
    pub fn sync(&mut self) -> Result<Sequence> {
        self.sync_records()?;
        self.prepare_ahead()?;
        Ok(self.durable)
    }

    /// The part of [`Log::sync`] that acknowledgements must wait for. [`Log::prepare_ahead`] is to follow.
    pub fn sync_records(&mut self) -> Result<Sequence> {
        self.check_alive()?;
        if !self.buffer.is_empty() {
            let outcome = self.write_batch();
            if matches!(outcome, Err(LogError::Full { .. })) {
                // A log whose batch waits for room is never idle.
                self.inline_blobs()?;
            }
            if self.options.has(Mutant::IgnoresFull)
                && matches!(outcome, Err(LogError::Full { .. }))
            {
                self.buffer.clear();
                self.cuts.clear();
            } else {
                self.note_failure(outcome)?;
            }
            self.durable = Sequence(self.next.0 - 1);
            self.count_batch();
        }
        Ok(self.durable)
    }

    /// Does what has to be done before the next segment is needed, in pace with the batches since the last call.
    pub fn prepare_ahead(&mut self) -> Result<()> {
        self.check_alive()?;
        if self.is_inlining() {
            self.inline_blobs()?;
        }
        match std::mem::take(&mut self.unprepared_bytes) {
            0 => Ok(()),
            written => {
                let outcome = self.keep_pace(written);
                self.note_failure(outcome)
            }
        }
    }

    /// Whether [`Log::prepare_ahead`] would wait for the disk.
    pub fn is_preparation_due(&self) -> bool {
        self.is_inlining()
            || self.unprepared_bytes > 0
                && (self.high_water_mark.is_behind(self.active.header.index)
                    || self.pool.is_step_due(self.unprepared_bytes))
    }

    /// Syncs, and then writes and syncs a mark that everything so far is durable, so that rot in it
    /// will be told from a torn tail (see the [module](self)). Free of cost if the mark is there.
    pub fn write_watermark(&mut self) -> Result<Sequence> {
        self.sync()?;
        if !self.is_marked {
            let header = self.place(self.buffer.len(), Kind::Watermark, std::iter::empty());
            self.push(&header, std::iter::empty());
            let outcome = self.sync();
            if matches!(outcome, Err(LogError::Full { .. })) {
                // The mark was all that there was. Another one is made when it is tried again.
                self.buffer.clear();
                self.cuts.clear();
            }
            outcome?;
            self.is_marked = true;
        }
        self.note_high_water_mark()?;
        self.note_durable_end()?;
        Ok(self.durable)
    }

    /// Notes the last durable record outside the segments, [if the options say so](LogOptions::notes_durable_end). It waits for
    /// no sync, so a busy caller may do it now and then. Each watermark does it too.
    pub fn note_durable_end(&mut self) -> Result<()> {
        self.check_alive()?;
        if !self.options.notes_durable_end {
            return Ok(());
        }
        let (path, noted) =
            (self.dir.join(HIGH_WATER_MARK_NAME), &mut self.high_water_mark.durable_end);
        let outcome = noted.note(|| self.vfs.open(&path), self.options.log_id, self.durable);
        self.note_failure(outcome.attempt("write", &path))
    }

    /// Syncs and marks the log as closed in good order, if there is room for the mark.
    pub fn close(mut self) -> Result<()> {
        self.sync()?;
        match self.write_watermark() {
            Err(LogError::Full { .. }) => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    /// Gives up the records before `sequence`, as far as they fill whole segments. When this
    /// returns that is durable.
    pub fn release_before(&mut self, sequence: Sequence) -> Result<()> {
        self.check_alive()?;
        // One directory sync for each segment and oldest first: if two were pending at the same
        // time, a crash could keep the later removal and lose the earlier one, which would leave a
        // gap.
        while self.retained.len() > 1 && self.retained[1].first <= sequence {
            let released = self.retained.pop_front().expect("there are two");
            let capacity = Some(released.capacity).filter(|_| released.index > self.sealed);
            let outcome = self.pool.give(&self.vfs, &self.names, released.index, capacity);
            self.note_failure(outcome)?;
            // Only now, because a segment without its blobs is corrupt.
            let outcome = self.blobs.release(&self.vfs, &self.dir, released.index);
            self.note_failure(outcome)?;
        }
        Ok(())
    }

    /// Begins to [wipe](self#wiping) all records that were appended so far. The next batch or watermark begins a new segment.
    /// Returns false if there is no room for that: the log then goes on in its present segment.
    pub fn seal(&mut self) -> Result<bool> {
        self.check_alive()?;
        if self.is_full() {
            return Ok(false);
        }
        let outcome = self.pool.clear(&self.vfs, &self.names);
        let outcome = outcome.and_then(|()| self.pool.reserve(&self.vfs, self.cuts.len() + 1));
        match self.note_failure(outcome) {
            Err(LogError::Full { .. }) => return Ok(false),
            outcome => outcome?,
        }
        (self.sealed, self.is_marked) = (self.last_index(), false);
        Ok(true)
    }

    /// Whether no file has a record from before the last [`Log::seal`].
    pub fn is_wiped(&self) -> bool {
        self.retained[0].index > self.sealed
    }

    /// Does one bounded piece of the work that has to be done before the next segment is needed,
    /// for callers with time to spare; returns whether more is left. [`LogError::Full`] leaves
    /// everything as it was, to be tried again.
    pub fn prepare_step(&mut self) -> Result<bool> {
        self.check_alive()?;
        let outcome = self.pool.step(&self.vfs);
        self.note_failure(outcome)
    }

    /// Calls [`Log::write_watermark`], and [`Log::prepare_step`] if the next segment lacks its room or will be needed soon.
    /// On a disk that is short of space, it first inlines some blobs.
    pub fn do_idle_work(&mut self) -> Result<()> {
        self.check_alive()?;
        self.inline_blobs()?;
        self.write_watermark()?;
        if self.is_idle_step_due() {
            self.prepare_step()?;
        }
        Ok(())
    }

    /// Whether [`Log::do_idle_work`] has anything to do.
    pub fn has_idle_work(&self) -> bool {
        !self.is_marked
            || self.high_water_mark.is_behind(self.active.header.index)
            || self.is_idle_step_due()
            || self.must_inline_blobs()
    }

    /// The first record that the log still has, or will have.
    pub fn first(&self) -> Sequence {
        self.retained[0].first
    }

    /// The place of the next record to be appended.
    pub fn next(&self) -> Sequence {
        self.next
    }

    /// The last record that is durable.
    pub fn durable(&self) -> Sequence {
        self.durable
    }

    /// How many bytes are waiting for the next [`Log::sync`].
    pub fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Whether there was no room for the next segment when it was last tried to allocate one. What is
    /// left of the segment in use is for what is under way; the moment to take in nothing more.
    pub fn is_full(&self) -> bool {
        self.pool.is_full()
    }

    /// Whether records of so many bytes in all, each of them counted with
    /// [`RECORD_OVERHEAD_BYTES_MAX`], fit in after those that wait, as far as is known: as long as no
    /// segment was refused room, anything does.
    pub fn has_room(&self, bytes: u64) -> bool {
        if !self.is_full() {
            return true;
        }
        let (start, capacity) = self.piece_at(self.buffer.len());
        let ready = self.pool.ready().saturating_sub(self.cuts.len()) as u64;
        let room = (capacity - start)
            + ready
                * (self.options.segment_bytes_at(self.active.header.index.next()) - HEADER_BYTES);
        // A mark that everything is durable is to fit in as well.
        bytes + record::HEADER_BYTES as u64 <= room
    }

    /// The longest record that can be appended: a segment without its own and the record's header,
    /// unless segments stretch. It is never more than [`RECORD_BYTES_MAX`].
    pub fn record_bytes_max(&self) -> u64 {
        let room = self.options.segment_bytes - HEADER_BYTES - record::HEADER_BYTES as u64;
        if self.options.stretches_segments { RECORD_BYTES_MAX } else { room.min(RECORD_BYTES_MAX) }
    }

    /// A quiet log may not need its next segment for days, so it only reserves the room.
    fn is_idle_step_due(&self) -> bool {
        self.pool.has_step_left()
            && (self.pool.ready() == 0 || self.is_full() || self.is_half_full())
    }

    fn is_half_full(&self) -> bool {
        self.active.end > self.active.header.capacity / 2
    }

    fn append_record<'a>(
        &mut self,
        parts: impl Iterator<Item = Part<'a>> + Clone,
    ) -> Result<Sequence> {
        let sequence = self.next;
        let header = self.admit(self.buffer.len(), parts.clone())?;
        self.push(&header, parts);
        Ok(sequence)
    }

    /// Numbers a record, and returns its header. The caller puts both at this position, where the batch now ends.
    fn admit<'a>(
        &mut self,
        at: usize,
        parts: impl Iterator<Item = Part<'a>> + Clone,
    ) -> Result<[u8; record::HEADER_BYTES]> {
        self.check_alive()?;
        let bytes = parts.clone().map(|part| part.len() as u64).sum();
        let bytes_max = self.record_bytes_max();
        if bytes > bytes_max {
            return Err(LogError::TooLarge { bytes, bytes_max });
        }
        let header = self.place(at, Kind::Data, parts);
        self.next = self.next.next();
        self.is_marked = false;
        Ok(header)
    }

    /// The header of a record at this position, where the batch now ends. A record that does not fit begins a new segment.
    fn place<'a>(
        &mut self,
        at: usize,
        kind: Kind,
        parts: impl Iterator<Item = Part<'a>> + Clone,
    ) -> [u8; record::HEADER_BYTES] {
        let payload = parts.clone().map(|part| part.len()).sum();
        let framed = record::framed_bytes(payload) as u64;
        let (start, capacity) = self.piece_at(at);
        if start + framed > capacity || self.last_index() <= self.sealed {
            let needed = (HEADER_BYTES + framed).next_multiple_of(SECTOR_BYTES);
            let capacity = self.options.segment_bytes_at(self.last_index().next()).max(needed);
            self.cuts.push(Cut { at, first: self.next, capacity });
        }
        let sequence = if kind == Kind::Data { self.next } else { self.durable };
        let stamp = Stamp { epoch: self.epoch(), kind, sequence, synced: self.synced_bytes() };
        record::header(self.options.log_id, stamp, parts)
    }

    /// Copies a record to the end of the batch.
    fn push<'a>(&mut self, header: &[u8], parts: impl Iterator<Item = Part<'a>>) {
        self.buffer.push(Part::Plain(header), self.piece_at(self.buffer.len()).0);
        parts.for_each(|part| self.buffer.push(part, self.piece_at(self.buffer.len()).0));
        self.buffer.pad_to(self.buffer.len().next_multiple_of(ALIGNMENT));
    }

    /// For a position in the batch's last segment: its offset in that segment, and the length of the segment.
    fn piece_at(&self, at: usize) -> (u64, u64) {
        match self.cuts.last() {
            None => (self.active.end + at as u64, self.active.header.capacity),
            Some(cut) => (HEADER_BYTES + (at - cut.at) as u64, cut.capacity),
        }
    }

    /// The segment in which the batch now ends.
    fn last_index(&self) -> Index {
        Index(self.active.header.index.0 + self.cuts.len() as u64)
    }

    /// The epoch of the segment in which the batch now ends.
    fn epoch(&self) -> Epoch {
        self.cuts.iter().fold(self.active.header.epoch, |epoch, _| epoch.next())
    }

    /// How much of the segment in which the batch now ends will be durable when it is written.
    fn synced_bytes(&self) -> u64 {
        if self.cuts.is_empty() { self.active.end } else { HEADER_BYTES }
    }

    fn write_batch(&mut self) -> Result<()> {
        // All the room that the batch needs comes first, so that a full disk is met before anything
        // has changed.
        self.pool.reserve(&self.vfs, self.cuts.len())?;
        // Some file systems take room even for what is overwritten, and may have it for a part of the
        // batch only. So written records leave the buffer immediately.
        while let Some(&Cut { at, first, capacity }) = self.cuts.first() {
            if at > 0 {
                self.write_piece(at)?;
                self.buffer.remove_before(at);
                self.cuts.iter_mut().for_each(|cut| cut.at -= at);
            }
            self.rotate(first, capacity)?;
            self.cuts.remove(0);
        }
        let length = self.buffer.len();
        let end = self.active.end + length as u64;
        let padded = end.next_multiple_of(PAGE_BYTES).min(self.active.header.capacity);
        self.buffer.pad_to(length + (padded - end) as usize);
        let written = self.write_piece(self.buffer.len());
        self.buffer.pad_to(length);
        written?;
        // The padding is room for the next batch and no part of this one.
        self.active.end = end;
        self.buffer.clear();
        if self.is_half_full() {
            self.unprepared_bytes += length as u64;
        }
        Ok(())
    }

    /// Writes and syncs the first `bytes` of the buffer. If there is no room for them, that may be
    /// repeated.
    fn write_piece(&mut self, bytes: usize) -> Result<()> {
        let in_files = self.write_blobs(bytes)?;
        let active = &mut self.active;
        assert_eq!(active.end % ALIGNMENT as u64, 0, "a record must begin aligned");
        let written = self.buffer.write(&active.file, active.end, bytes, in_files);
        written.attempt_in_room("write", &active.path)?;
        if !self.options.has(Mutant::SkipsSync) {
            active.file.sync_data().attempt("sync", &active.path)?;
        }
        active.end += bytes as u64;
        Ok(())
    }

    /// Goes on to the next segment, which will begin with `first`. The one in use must be synced.
    fn rotate(&mut self, first: Sequence, capacity: u64) -> Result<()> {
        let (file, path) = self.pool.take(&self.vfs)?;
        let header = Header {
            log_id: self.options.log_id,
            index: self.active.header.index.next(),
            first,
            epoch: self.active.header.epoch.next(),
            capacity,
            allows_blobs: self.wants_blobs,
        };
        // No file of the pool is shorter than the first segment.
        let stretched = match capacity > self.options.segment_bytes_at(Index(1)) {
            true => file.allocate(capacity).attempt_in_room("reserve space for", &path),
            false => Ok(()),
        };
        let path = match stretched
            .and_then(|()| segment::activate(&self.vfs, &self.dir, &file, &path, &header))
        {
            Err(full @ LogError::Full { .. }) => {
                self.pool.take_back(file, path);
                return Err(full);
            }
            activated => activated?,
        };
        if !self.options.has(Mutant::ForgetsDirectory) {
            self.names.sync().attempt("sync directory", &self.dir)?;
        }
        self.active = Active { file, path, header, end: HEADER_BYTES };
        self.retained.push_back(Retained::of(&header));
        self.pool.grow_to(self.options.segment_bytes_at(header.index.next()));
        Ok(())
    }

    /// A full disk is no failure here: the batches are durable already.
    fn keep_pace(&mut self, written: u64) -> Result<()> {
        let index = self.active.header.index;
        if self.high_water_mark.is_behind(index) {
            self.note_high_water_mark()?;
            if !self.high_water_mark.is_behind(index) {
                return Ok(());
            }
            // There was no room for the note, and so there may be none for the next segment.
        }
        match self.pool.keep_pace(&self.vfs, written) {
            Err(LogError::Full { .. }) => Ok(()),
            outcome => outcome,
        }
    }

    fn note_high_water_mark(&mut self) -> Result<()> {
        let index = self.active.header.index;
        let outcome = self.high_water_mark.note(
            &self.vfs,
            &self.dir,
            &self.names,
            self.options.log_id,
            index,
        );
        self.note_failure(outcome)
    }

    fn check_alive(&self) -> Result<()> {
        match &self.poison {
            None => Ok(()),
            Some(cause) => Err(LogError::Poisoned { dir: self.dir.clone(), cause: cause.clone() }),
        }
    }

    fn note_failure<T>(&mut self, outcome: Result<T>) -> Result<T> {
        outcome.inspect_err(|error| {
            if !matches!(error, LogError::Full { .. }) {
                self.poison = Some(error.to_string());
            }
        })
    }
}

impl Retained {
    fn of(header: &Header) -> Self {
        Self { index: header.index, first: header.first, capacity: header.capacity }
    }
}

/// Whether a name in a log's directory belongs to the log. The log leaves other names alone.
pub fn is_log_file(name: &str) -> bool {
    segment::Name::parse(name) != segment::Name::Foreign
}

/// Creates the first segment of a log.
fn create<V: Vfs>(vfs: &V, dir: &Path, options: &LogOptions) -> Result<Tail<V::File>> {
    let capacity = options.segment_bytes_at(Index(1));
    let mut pool = Pool::new(dir, capacity, options.free_segments_max);
    // This happens once in a log's life, and no client waits for it, so the first segment is also
    // filled with zeros immediately.
    while pool.step(vfs)? {}
    let (file, path) = pool.take(vfs)?;
    pool.grow_to(options.segment_bytes_at(Index(2)));
    let header = Header {
        log_id: options.log_id,
        index: Index(1),
        first: Sequence(1),
        epoch: Epoch(1),
        capacity,
        allows_blobs: false,
    };
    let path = segment::activate(vfs, dir, &file, &path, &header)?;
    vfs.sync_dir(dir).attempt("sync directory", dir)?;
    let recovered =
        Recovered { first: Sequence(1), last: Sequence(0), zeroed_bytes: 0, is_new: true };
    Ok(Tail {
        file,
        path,
        header,
        end: HEADER_BYTES,
        next: Sequence(1),
        is_marked: true,
        retained: VecDeque::from([Retained::of(&header)]),
        pool,
        blobs: Blobs::default(),
        high_water_mark: HighWaterMark::default(),
        recovered,
    })
}
