//! A segment: consecutive record batches. The first ones are in a file, and the newest wait in memory for the next flush.
//!
//! | file | holds |
//! |---|---|
//! | `N.log` | frames: the version (1 byte), the batch's length (4), a checksum (4), and the batch as a fetch returns it |
//! | `N.index` | for every 16 KiB: a base offset (8), its position (8), the highest timestamp before it (8), a checksum (4) |
//! | `N.aborted` | for each aborted transaction: its producer, first offset, marker and stable offset (8 each), a checksum (4) |
//! | `N.blobs/POSITION` | a [long batch](blobs), whose records are a hole in `N.log` |
//!
//! A checksum also covers N and the position, so it finds a write that has gone to the wrong place. A damaged index is written
//! again from its segment. Until then reads begin earlier. The same holds for the list of aborted transactions.

mod aborted;
mod appender;
mod blobs;
mod gaps;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::{Buf, BufMut, Bytes};
use quorate_engine::EngineError;
use tracing::warn;

use super::folder::{BLOBS_SUFFIX, File, Folder, VERSION};
use crate::batch::Batch;
pub(crate) use aborted::{Aborts, Sieve};
use appender::Appender;
use gaps::Gaps;
pub(crate) use gaps::Item;

const ABORTED_SUFFIX: &str = ".aborted";
const FRAME_HEADER_BYTES: usize = 9;
const INDEX_ENTRY_BYTES: usize = 28;
const INDEX_INTERVAL_BYTES: u64 = 16 << 10;
const READ_BYTES: usize = 128 << 10;
/// What is read for a header that a hole may follow.
const HEADER_READ_BYTES: usize = 512;
const WRITE_BYTES: usize = 1 << 20;
/// Records of this length are written from where they are. A copy would cost more than a further system call.
const UNBUFFERED_BYTES: usize = 128 << 10;

/// What a segment holds.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Span {
    #[prost(int64, tag = "1")]
    pub(crate) base_offset: i64,
    /// The offset after its last batch.
    #[prost(int64, tag = "2")]
    pub(crate) end_offset: i64,
    /// The sum of its batches' lengths.
    #[prost(uint64, tag = "3")]
    pub(crate) bytes: u64,
    /// Negative if no record has a timestamp.
    #[prost(sint64, tag = "4")]
    pub(crate) max_timestamp: i64,
    /// The leader's time at the first append.
    #[prost(uint64, tag = "5")]
    pub(crate) first_time_ms: u64,
    /// The leader's time at the last append.
    #[prost(uint64, tag = "6")]
    pub(crate) last_time_ms: u64,
    /// The lowest first offset of the transactions that its markers abort.
    #[prost(int64, optional, tag = "7")]
    aborted_from: Option<i64>,
}

/// The part of a segment that is in its files. The files may be longer after a crash; the next flush overwrites the rest.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Extent {
    #[prost(uint64, tag = "1")]
    pub(crate) bytes: u64,
    #[prost(uint64, tag = "2")]
    index_entries: u64,
    /// The position in the last index entry.
    #[prost(uint64, tag = "3")]
    indexed_at: u64,
    #[prost(sint64, tag = "4")]
    max_timestamp: i64,
    #[prost(int64, tag = "5")]
    pub(crate) end_offset: i64,
    #[prost(uint64, tag = "6")]
    aborted_entries: u64,
}

/// The files of a segment. They are deleted when no checkpoint names them and no reader holds them.
pub(crate) struct Files {
    folder: Arc<Folder>,
    pub(crate) number: u64,
    /// Whether the checkpoint on the disk may name them.
    is_named: AtomicBool,
    /// What a reader has found.
    pub(crate) damage: OnceLock<EngineError>,
    /// Where that damage is, as far as readers have gone on behind it.
    gaps: Gaps,
    /// Whether a rebuild of the index is running.
    is_reindexing: AtomicBool,
    /// Whether the last one has failed. Only the scrub then tries again, because each attempt reads the whole segment.
    has_failed_to_reindex: AtomicBool,
    /// Whether there may be a list of aborted transactions. Most segments have none.
    has_aborted_file: AtomicBool,
    /// Whether there may be a folder of blobs.
    has_blobs: AtomicBool,
}

/// A segment. A clone is a view that later entries do not change.
#[derive(Clone)]
pub(crate) struct Segment {
    pub(crate) span: Span,
    pub(crate) files: Arc<Files>,
    pub(crate) extent: Extent,
    /// The batches after the extent. They share their memory with Raft's log, which keeps them for as long.
    pub(crate) tail: Vec<Batch>,
}

/// A place between two batches of a segment.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) position: u64,
    in_tail: usize,
    /// No later batch begins below this offset.
    offset: i64,
}

/// An entry of the index.
pub(crate) struct Landmark {
    pub(crate) base_offset: i64,
    position: u64,
    pub(crate) max_timestamp_before: i64,
}

/// Reads the batches of a segment, and checks them.
pub(crate) struct Reader<'a> {
    segment: &'a Segment,
    pub(crate) cursor: Cursor,
    file: Option<File>,
    /// The bytes of the file from the cursor on.
    buffer: Bytes,
}

/// Adds batches to the files of a segment.
pub(crate) struct Writer {
    files: Arc<Files>,
    extent: Extent,
    log: Appender,
    index: Appender,
    aborted: Appender,
    has_linked: bool,
}

impl Span {
    pub(crate) fn beginning(base_offset: i64, time_ms: u64) -> Self {
        let (first_time_ms, last_time_ms) = (time_ms, time_ms);
        let end_offset = base_offset;
        Span {
            base_offset,
            end_offset,
            max_timestamp: -1,
            first_time_ms,
            last_time_ms,
            ..Span::default()
        }
    }

    pub(crate) fn add(&mut self, batch: &Batch, time_ms: u64) {
        self.end_offset = batch.end_offset;
        self.bytes += batch.len() as u64;
        self.max_timestamp = self.max_timestamp.max(batch.max_timestamp);
        self.last_time_ms = time_ms;
        let aborted_from = batch.aborted().map(|it| it.first_offset);
        self.aborted_from = self.aborted_from.into_iter().chain(aborted_from).min();
    }
}

impl Extent {
    pub(crate) const EMPTY: Extent = Extent {
        bytes: 0,
        index_entries: 0,
        indexed_at: 0,
        max_timestamp: -1,
        end_offset: 0,
        aborted_entries: 0,
    };

    pub(crate) fn disk_bytes(&self) -> u64 {
        self.bytes + self.index_bytes() + self.aborted_bytes()
    }

    fn aborted_bytes(&self) -> u64 {
        self.aborted_entries * aborted::ENTRY_BYTES
    }

    fn index_bytes(&self) -> u64 {
        self.index_entries * INDEX_ENTRY_BYTES as u64
    }
}

impl Files {
    /// Files with a new number. They are created when they are first written.
    pub(crate) fn new(folder: &Arc<Folder>) -> Arc<Self> {
        Files::numbered(folder, folder.next_number(), false)
    }

    pub(crate) fn numbered(folder: &Arc<Folder>, number: u64, is_named: bool) -> Arc<Self> {
        let (folder, is_named) = (folder.clone(), AtomicBool::new(is_named));
        let (damage, is_reindexing, has_failed_to_reindex, has_aborted_file) = Default::default();
        Arc::new(Files {
            folder,
            number,
            is_named,
            damage,
            gaps: Gaps::default(),
            is_reindexing,
            has_failed_to_reindex,
            has_aborted_file,
            has_blobs: AtomicBool::new(false),
        })
    }

    /// The number in the name of a segment's file.
    pub(crate) fn number_in(name: &str) -> Option<u64> {
        [".log", ".index", ABORTED_SUFFIX, BLOBS_SUFFIX]
            .iter()
            .find_map(|it| name.strip_suffix(it))?
            .parse()
            .ok()
    }

    pub(crate) fn is_aborted_name(name: &str) -> bool {
        name.ends_with(ABORTED_SUFFIX)
    }

    pub(crate) fn note_aborted_file(&self) {
        self.has_aborted_file.store(true, Ordering::Release);
    }

    pub(crate) fn is_named(&self) -> bool {
        self.is_named.load(Ordering::Acquire)
    }

    pub(crate) fn set_named(&self, is_named: bool) {
        self.is_named.store(is_named, Ordering::Release);
    }

    pub(crate) fn log_name_of(number: u64) -> String {
        format!("{number}.log")
    }

    /// Deletes the files on this thread.
    pub(crate) fn remove(&self) -> Result<(), EngineError> {
        self.names().iter().try_for_each(|it| self.folder.remove(it))
    }

    fn names(&self) -> Vec<String> {
        let aborted = self.has_aborted_file.load(Ordering::Acquire).then(|| self.aborted_name());
        let blobs = self.has_blobs().then(|| self.blobs_name());
        [self.log_name(), self.index_name()].into_iter().chain(aborted).chain(blobs).collect()
    }

    fn aborted_name(&self) -> String {
        format!("{}{ABORTED_SUFFIX}", self.number)
    }

    fn log_name(&self) -> String {
        Files::log_name_of(self.number)
    }

    fn index_name(&self) -> String {
        format!("{}.index", self.number)
    }

    fn checksum(&self, position: u64, bytes: &[u8]) -> u32 {
        let place = u128::from(self.number) << 64 | u128::from(position);
        crc32c::crc32c_append(crc32c::crc32c(&place.to_be_bytes()), bytes)
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        if !*self.is_named.get_mut() {
            let (folder, names) = (self.folder.clone(), self.names());
            // Deleting a large file takes long. One that stays is deleted at the next start.
            self.folder.pool.submit(move || names.iter().for_each(|it| drop(folder.remove(it))));
        }
    }
}

impl Segment {
    pub(crate) fn new(folder: &Arc<Folder>, span: Span) -> Self {
        Segment { span, files: Files::new(folder), extent: Extent::EMPTY, tail: Vec::new() }
    }

    /// A view with these batches in the place of the tail.
    pub(crate) fn with_tail(&self, tail: &[Batch]) -> Self {
        let Segment { span, extent, .. } = *self;
        Segment { span, files: self.files.clone(), extent, tail: tail.to_vec() }
    }

    pub(crate) fn read(&self, cursor: Cursor) -> Reader<'_> {
        Reader { segment: self, cursor, file: None, buffer: Bytes::new() }
    }

    /// Reads from a batch that is not after the one with an offset.
    pub(crate) fn read_near(&self, offset: i64) -> Result<Reader<'_>, EngineError> {
        match offset {
            _ if offset >= self.extent.end_offset => {
                Ok(self.read(Cursor { position: self.extent.bytes, ..Cursor::default() }))
            }
            _ if offset <= self.span.base_offset => Ok(self.read(Cursor::default())),
            _ => self.read_from(|landmark| landmark.base_offset <= offset),
        }
    }

    /// Reads from the last index entry that passes a test. Those that pass must come first.
    pub(crate) fn read_from(
        &self,
        passes: impl Fn(&Landmark) -> bool,
    ) -> Result<Reader<'_>, EngineError> {
        let (mut low, mut high, mut cursor) = (0, self.extent.index_entries, Cursor::default());
        let may_rebuild = !self.files.has_failed_to_reindex.load(Ordering::Acquire);
        let open = || self.files.folder.open(&self.files.index_name());
        if high > 0
            && let Some(index) = self.mending_index(open(), may_rebuild)?
        {
            while low < high {
                let middle = low.midpoint(high);
                match self.mending_index(self.landmark(&index, middle), may_rebuild)? {
                    Some(it) if passes(&it) => {
                        (low, cursor.position, cursor.offset) =
                            (middle + 1, it.position, it.base_offset);
                    }
                    _ => high = middle,
                }
            }
        }
        Ok(self.read(cursor))
    }

    /// Checks that the file is not shorter than the checkpoint says.
    pub(crate) fn check_length(&self) -> Result<(), EngineError> {
        let file = self.files.folder.open(&self.files.log_name())?;
        if file.len()? < self.extent.bytes { Err(file.damage("it ends early")) } else { Ok(()) }
    }

    /// Checks all entries of the index and of the aborted transactions, and has them rebuilt if one is damaged.
    pub(crate) fn check_index(&self) -> Result<(), EngineError> {
        self.mending_index(self.check_aborted(), true)?;
        if self.extent.index_entries == 0 {
            return Ok(());
        }
        let checked = self.files.folder.open(&self.files.index_name()).and_then(|index| {
            (0..self.extent.index_entries).try_for_each(|it| self.landmark(&index, it).map(drop))
        });
        self.mending_index(checked, true).map(drop)
    }

    /// Has the replica's next poll report damage that a read has met.
    pub(crate) fn noting<T>(&self, result: Result<T, EngineError>) -> Result<T, EngineError> {
        if let Some(error) = result.as_ref().err().filter(|it| it.is_damage()) {
            self.files.damage.get_or_init(|| error.clone());
        }
        result
    }

    /// The result of a read of the index; none after damage. The index is then rebuilt in the background.
    fn mending_index<T>(
        &self,
        result: Result<T, EngineError>,
        may_rebuild: bool,
    ) -> Result<Option<T>, EngineError> {
        if let Some(damage) = result.as_ref().err().filter(|it| it.is_damage() && may_rebuild)
            && !self.files.is_reindexing.swap(true, Ordering::AcqRel)
        {
            warn!(%damage, "the index of a segment is rebuilt; check the disk");
            let segment = self.with_tail(&[]);
            self.files.folder.pool.submit(move || {
                let rebuilt = segment.rebuild_index();
                if let Err(error) = &rebuilt {
                    warn!(%error, "cannot rebuild the index of a segment; the scrub will try again");
                }
                segment.files.has_failed_to_reindex.store(rebuilt.is_err(), Ordering::Release);
                segment.files.is_reindexing.store(false, Ordering::Release);
            });
        }
        unless_damaged(result)
    }

    /// Writes the index in place. Its bytes follow from the batches, so readers and flushes need not wait.
    fn rebuild_index(&self) -> Result<(), EngineError> {
        let mut writer = Writer::new(&Segment { extent: Extent::EMPTY, ..self.with_tail(&[]) });
        let mut reader = self.read(Cursor::default());
        while let Some(batch) = reader.next()? {
            writer.index(&batch);
        }
        writer.sync()?;
        self.files.folder.sync()
    }

    fn landmark(&self, index: &File, number: u64) -> Result<Landmark, EngineError> {
        let at = number * INDEX_ENTRY_BYTES as u64;
        let mut entry = index.read_at(at, INDEX_ENTRY_BYTES)?;
        let checksum = self.files.checksum(at, &entry[..INDEX_ENTRY_BYTES - 4]);
        let (base_offset, position) = (entry.get_i64(), entry.get_u64());
        let landmark = Landmark { base_offset, position, max_timestamp_before: entry.get_i64() };
        match entry.get_u32() == checksum {
            true => Ok(landmark),
            false => Err(index.damage(&format!("the checksum at byte {at} is wrong"))),
        }
    }
}

impl Reader<'_> {
    /// The length of the next batch, which is neither loaded nor checked yet; none at the segment's end.
    pub(crate) fn next_length(&mut self) -> Result<Option<usize>, EngineError> {
        let left = self.segment.extent.bytes.saturating_sub(self.cursor.position);
        if left == 0 {
            return Ok(self.segment.tail.get(self.cursor.in_tail).map(Batch::len));
        }
        self.fill(FRAME_HEADER_BYTES)?;
        let length = (&self.buffer[1..]).get_u32();
        if u64::from(length) > left { Err(self.damage()) } else { Ok(Some(length as usize)) }
    }

    /// The next batch; none at the segment's end.
    pub(crate) fn next(&mut self) -> Result<Option<Batch>, EngineError> {
        let (Segment { extent, tail, .. }, at) = (self.segment, self.cursor.position);
        if at >= extent.bytes {
            let batch = tail.get(self.cursor.in_tail).cloned();
            self.cursor.in_tail += usize::from(batch.is_some());
            return Ok(batch);
        }
        self.fill(FRAME_HEADER_BYTES)?;
        let mut header = &self.buffer[..];
        let (version, length, checksum) = (header.get_u8(), header.get_u32(), header.get_u32());
        let bytes = self.take_batch(length as usize, checksum)?;
        // The checkpoint of a later format is refused, so another version here is damage.
        let batch =
            Batch::parse(bytes).filter(|_| version == VERSION).ok_or_else(|| self.damage())?;
        self.cursor.position += (FRAME_HEADER_BYTES + batch.len()) as u64;
        self.cursor.offset = batch.end_offset;
        Ok(Some(batch))
    }

    fn fill(&mut self, needed: usize) -> Result<(), EngineError> {
        if self.buffer.len() >= needed {
            return Ok(());
        }
        let left = (self.segment.extent.bytes - self.cursor.position) as usize;
        if needed > left.min(FRAME_HEADER_BYTES + Batch::BYTES_MAX) {
            return Err(self.damage());
        }
        let files = &self.segment.files;
        files.folder.check_open()?;
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(files.folder.open(&files.log_name())?),
        };
        let may_meet_hole = files.has_blobs() && self.buffer.is_empty();
        let ahead = if may_meet_hole { HEADER_READ_BYTES } else { READ_BYTES };
        let length = (needed + FRAME_HEADER_BYTES).max(ahead).min(left);
        self.buffer = file.read_at(self.cursor.position, length)?;
        Ok(())
    }

    fn damage(&self) -> EngineError {
        let why = format!("the checksum at byte {} is wrong", self.cursor.position);
        self.segment.files.folder.damage(&self.segment.files.log_name(), &why)
    }
}

impl Writer {
    /// Begins at the end of a segment's extent.
    pub(crate) fn new(Segment { files, extent, .. }: &Segment) -> Self {
        Writer {
            log: Appender::new(files.log_name(), true, extent.bytes),
            index: Appender::new(files.index_name(), false, extent.index_bytes()),
            aborted: Appender::new(files.aborted_name(), false, extent.aborted_bytes()),
            files: files.clone(),
            extent: *extent,
            has_linked: false,
        }
    }

    /// Whether a file was created, whose name is yet to be made durable.
    pub(crate) fn has_created(&self, before: &Extent) -> bool {
        before.bytes == 0
            || self.has_linked
            || (before.index_entries == 0 && self.extent.index_entries > 0)
            || (before.aborted_entries == 0 && self.extent.aborted_entries > 0)
    }

    pub(crate) fn push(&mut self, batch: &Batch) -> Result<(), EngineError> {
        let records = self.push_header(batch);
        if records.len() >= UNBUFFERED_BYTES {
            return self.log.write_with(&self.files.folder, records);
        }
        self.log.buffer.extend_from_slice(records);
        if self.log.buffer.len() >= WRITE_BYTES { self.write().map(drop) } else { Ok(()) }
    }

    /// Adds a batch's frame up to its records, and returns those.
    fn push_header<'a>(&mut self, batch: &'a Batch) -> &'a [u8] {
        let position = self.extent.bytes;
        self.index(batch);
        let frames = &mut self.log.buffer;
        frames.put_u8(VERSION);
        frames.put_u32(batch.len() as u32);
        frames.put_u32(0);
        let begin = frames.len();
        let records = batch.write_header_to(frames);
        let checksum =
            crc32c::crc32c_append(self.files.checksum(position, &frames[begin..]), records);
        frames[begin - 4..begin].copy_from_slice(&checksum.to_be_bytes());
        records
    }

    /// Adds a batch to the index and the extent.
    fn index(&mut self, batch: &Batch) {
        let extent = &mut self.extent;
        if extent.bytes - extent.indexed_at >= INDEX_INTERVAL_BYTES {
            let (entries, start) = (&mut self.index.buffer, self.index.position);
            let begin = entries.len();
            entries.put_i64(batch.base_offset);
            entries.put_u64(extent.bytes);
            entries.put_i64(extent.max_timestamp);
            entries.put_u32(self.files.checksum(start + begin as u64, &entries[begin..]));
            (extent.index_entries, extent.indexed_at) = (extent.index_entries + 1, extent.bytes);
        }
        if let Some(aborted) = batch.aborted() {
            self.aborted.put_aborted(&self.files, aborted);
            extent.aborted_entries += 1;
        }
        extent.bytes += (FRAME_HEADER_BYTES + batch.len()) as u64;
        extent.max_timestamp = extent.max_timestamp.max(batch.max_timestamp);
        extent.end_offset = batch.end_offset;
    }

    /// Writes all batches. Returns the extent, which is durable once the files are synced.
    pub(crate) fn write(&mut self) -> Result<Extent, EngineError> {
        self.log.write(&self.files.folder)?;
        self.index.write(&self.files.folder)?;
        self.aborted.write(&self.files.folder)?;
        Ok(self.extent)
    }

    /// Writes all batches, and makes them durable.
    pub(crate) fn sync(&mut self) -> Result<Extent, EngineError> {
        self.write()?;
        self.log
            .file
            .iter()
            .chain(&self.index.file)
            .chain(&self.aborted.file)
            .try_for_each(File::sync)?;
        if self.has_linked {
            self.files.folder.child(&self.files.blobs_name()).sync()?;
        }
        if !self.files.folder.is_cached() {
            self.log.file.iter().for_each(File::evict);
        }
        Ok(self.extent)
    }
}

pub(super) fn unless_damaged<T>(result: Result<T, EngineError>) -> Result<Option<T>, EngineError> {
    match result {
        Err(error) if error.is_damage() => Ok(None),
        result => result.map(Some),
    }
}
