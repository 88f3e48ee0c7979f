//! Recovery: reads the log, cuts a tail that a crash has torn, and detects corruption.
//!
//! The whole log is read and checked before anything is changed, so a refused directory stays as it
//! was. The checks, in their order:
//!
//! 1. Every segment but the last was synced whole before the next one got its name. So missing or
//!    invalid data in it *was* durable: this is corruption. The same is true of a missing segment
//!    between two others or, if the log has recorded it, after the last one.
//! 2. In the last segment the valid records from its start up to the first bad place are the log.
//!    If a valid record after that place shows that the segment was durable beyond it when the
//!    record was written, this is corruption. So it is if the log has [noted](super::durable_end) a later record as durable.
//! 3. Otherwise the bad place belongs to the last batch, whose sync never finished. It is a torn
//!    tail. Everything from there on is overwritten with zeros, so that remains can never be taken
//!    for records. The blobs from there on are removed, or they would replace parts of later records.
//!
//! Then the part of the log that no later record proves to be durable is written again and synced.
//! It has to be durable, because the caller will act on these records. A sync alone is not enough:
//! if an earlier sync has failed, the operating system may return these bytes from memory although
//! the disk never got them, and would not write them again.
//!
//! Recovery may be interrupted at any point and repeated: it only clears data that was already
//! found to be torn, and the rewriting changes no byte.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::Retained;
use super::blobs::{Blob, Blobs};
use super::durable_end::DurableEnd;
use super::error::{Attempt, LogError, Result};
use super::high_water_mark::HighWaterMark;
use super::options::LogOptions;
use super::pool::{Pool, ZEROS, write_zeros};
use super::record::{self, ALIGNMENT, Found, Kind, Sequence};
use super::segment::{HEADER_BYTES, HIGH_WATER_MARK_NAME, Header, Index, Intact, Name};
use crate::mutant::Mutant;
use crate::vfs::{Vfs, VfsFile};

/// How much of the remains is looked at, and zeroed if need be, at a time.
const REMAINS_BYTES: usize = ZEROS.len();

/// What opening a log has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovered {
    /// The first record that the log still has; one past `last` if it has none.
    pub first: Sequence,
    /// The last record, which is durable like all before it.
    pub last: Sequence,
    /// How many bytes after the last record were zeroed: what a crash has torn, or what the earlier
    /// life of a recycled segment had left there.
    pub zeroed_bytes: u64,
    /// Whether there was no log and one was created.
    pub is_new: bool,
}

/// A log that was read back, ready to be appended to.
pub(super) struct Tail<F> {
    pub(super) file: F,
    pub(super) path: PathBuf,
    pub(super) header: Header,
    /// Where the next record goes.
    pub(super) end: u64,
    pub(super) next: Sequence,
    /// Whether the last thing in the log says that everything before it is durable.
    pub(super) is_marked: bool,
    pub(super) retained: VecDeque<Retained>,
    pub(super) pool: Pool<F>,
    pub(super) blobs: Blobs,
    pub(super) high_water_mark: HighWaterMark,
    pub(super) recovered: Recovered,
}

/// The log's directory, sorted by what its names stand for.
#[derive(Default)]
pub(super) struct Listing {
    pub(super) segments: Vec<Index>,
    free: Vec<Index>,
    pub(super) blobs: Blobs,
    /// The names of files that were going to become segments.
    preparing: Vec<String>,
    has_high_water_mark: bool,
}

/// One segment as it was read.
struct Segment<F> {
    file: F,
    path: PathBuf,
    header: Header,
    /// The first record of the whole log.
    log_first: Sequence,
    bytes: Bytes,
    /// The records up to the first bad place, watermarks included.
    found: Vec<Found>,
    /// The first bad place.
    end: usize,
    /// The sequence expected there.
    next: Sequence,
    /// The names of the blobs of the record there.
    suspects: Vec<String>,
}

/// Reads the log in `dir` and hands over its records; `None` if there is none.
pub(super) fn recover<V: Vfs>(
    vfs: &V,
    dir: &Path,
    options: &LogOptions,
    on_record: &mut dyn FnMut(Sequence, Bytes),
) -> Result<Option<Tail<V::File>>> {
    let mut listing = Listing::read(vfs, dir)?;
    let high_water_mark = listing.read_high_water_mark(vfs, dir, options)?;
    let Some((&last, complete)) = listing.segments.split_last() else {
        // The segment in use is never released: where there are free files or blobs there was a log.
        let gone = high_water_mark.noted().or(listing.free.first().map(|index| index.next()));
        if let Some(index) = gone.or(listing.blobs.files.last().map(|blob| blob.segment)) {
            let place = Intact { readable_from: None, sequence: Sequence(1) };
            return Err(missing(dir, index, place));
        }
        // The very first segment was being made.
        Pool::new(dir, options.segment_bytes, 0).adopt(vfs, &[], &listing.preparing)?;
        return Ok(None);
    };

    let mut retained = VecDeque::new();
    let mut previous: Option<Segment<V::File>> = None;
    for &index in complete.iter().chain([&last]) {
        if let Some(previous) = &mut previous {
            // Only one segment is in memory at a time.
            previous.hand_over(on_record);
            (previous.bytes, previous.found) = (Bytes::new(), Vec::new());
        }
        let segment = Segment::read(vfs, dir, (index, &listing.blobs), options, previous.as_ref())?;
        if let Some(previous) = previous.take() {
            previous.check_complete(&segment.header)?;
        }
        retained.push_back(Retained::of(&segment.header));
        previous = Some(segment);
    }
    let mut segment = previous.expect("there is a last segment");
    // A blob is written only after the name of its segment is durable.
    if high_water_mark.noted().max(listing.blobs.files.last().map(|blob| blob.segment)) > Some(last)
    {
        return Err(missing(dir, last.next(), segment.place()));
    }
    if !options.has(Mutant::CutsRot) {
        segment.check_torn()?;
        segment.check_end(high_water_mark.durable_end)?;
    }

    let remains = segment.remains();
    if options.has(Mutant::LosesTail) && !remains.is_empty() {
        segment.lose_last_record();
    }
    segment.hand_over(on_record);
    let zeroed_bytes = segment.make_durable(&remains)?;
    let mut pool = Pool::new(dir, options.segment_bytes_at(last.next()), options.free_segments_max);
    pool.adopt(vfs, &listing.free, &listing.preparing)?;
    // A process that was killed between a rename and the sync of it has left a name that can be
    // seen and is not durable.
    vfs.sync_dir(dir).attempt("sync directory", dir)?;
    // Only now, because a segment whose release was not durable could come back without its blobs.
    if !listing.blobs.files.is_empty() {
        let live = (retained[0].index, 0)..(last, segment.end as u64);
        let is_live = |blob: &Blob| {
            live.contains(&(blob.segment, blob.offset)) || options.has(Mutant::KeepsTornBlobs)
        };
        listing.blobs.remove(vfs, dir, |blob| !blob.is_finished || !is_live(blob))?;
        vfs.sync_dir(dir).attempt("sync directory", dir)?;
    }

    let recovered = Recovered {
        first: retained[0].first,
        last: Sequence(segment.next.0 - 1),
        zeroed_bytes,
        is_new: false,
    };
    let is_marked = match segment.found.last() {
        Some(found) => found.stamp.kind == Kind::Watermark,
        // An empty segment vouches for all before it by being there.
        None => true,
    };
    Ok(Some(Tail {
        file: segment.file,
        path: segment.path,
        header: segment.header,
        end: segment.end as u64,
        next: segment.next,
        is_marked,
        retained,
        pool,
        blobs: listing.blobs,
        high_water_mark,
        recovered,
    }))
}

impl Listing {
    pub(super) fn read<V: Vfs>(vfs: &V, dir: &Path) -> Result<Self> {
        let mut listing = Self::default();
        for name in vfs.list(dir).attempt("list", dir)? {
            match Name::parse(&name) {
                Name::Segment(index) => listing.segments.push(index),
                Name::Free(index) => listing.free.push(index),
                Name::Blob(blob) => _ = listing.blobs.files.insert(blob),
                Name::Preparing => listing.preparing.push(name),
                Name::HighWaterMark => listing.has_high_water_mark = true,
                Name::Foreign => {}
            }
        }
        // Zero-padded names sort like their numbers; the seam promises sorted names, but a gap that
        // is only a matter of order must not be taken for a missing segment.
        listing.segments.sort_unstable();
        Ok(listing)
    }

    pub(super) fn read_high_water_mark<V: Vfs>(
        &self,
        vfs: &V,
        dir: &Path,
        options: &LogOptions,
    ) -> Result<HighWaterMark> {
        if !self.has_high_water_mark || options.has(Mutant::MissesNothing) {
            return Ok(HighWaterMark::default());
        }
        twice(&dir.join(HIGH_WATER_MARK_NAME), || HighWaterMark::read(vfs, dir, options.log_id))
    }
}

impl<F: VfsFile> Segment<F> {
    fn read<V: Vfs<File = F>>(
        vfs: &V,
        dir: &Path,
        (index, blobs): (Index, &Blobs),
        options: &LogOptions,
        previous: Option<&Self>,
    ) -> Result<Self> {
        let nothing = Intact { readable_from: None, sequence: Sequence(1) };
        let place = previous.map_or(nothing, Self::place);
        if let Some(previous) = previous
            && previous.header.index.next() != index
        {
            return Err(missing(dir, previous.header.index.next(), place));
        }
        let path = index.path(dir);
        let (file, mut bytes) = read_segment(vfs, &path)?;
        let header = Header::decode(&path, &bytes, (options.log_id, index, place))?;
        let log_first = place.readable_from.unwrap_or(header.first);
        if previous.is_some_and(|previous| previous.header.epoch >= header.epoch) {
            let what = "its epoch is not later than the segment's before it";
            return Err(LogError::NotALog { file: path, what });
        }
        let blobs = blobs.files.iter().filter(|blob| blob.segment == index && blob.is_finished);
        for blob in blobs.clone() {
            let path = dir.join(blob.name());
            twice(&path, || blob.read_into(&vfs.open(&path)?, &mut bytes))?;
        }

        let (mut found, mut end, mut next) = (Vec::new(), HEADER_BYTES as usize, header.first);
        while let Some(record) = record::find(&bytes, end, options.log_id, header.epoch) {
            let (expected, after) = match record.stamp.kind {
                Kind::Data => (next, next.next()),
                Kind::Watermark => (Sequence(next.0 - 1), next),
            };
            if record.stamp.sequence != expected {
                break;
            }
            end = record.end;
            next = after;
            found.push(record);
        }
        let bad = end..end + record::claimed_bytes(&bytes, end);
        let suspects =
            blobs.filter(|it| bad.contains(&(it.offset as usize))).map(Blob::name).collect();
        Ok(Self { file, path, header, log_first, bytes: bytes.into(), found, end, next, suspects })
    }

    /// Judges a segment that another one follows.
    fn check_complete(&self, following: &Header) -> Result<()> {
        if self.next == following.first {
            return Ok(());
        }
        let what = format!(
            "no valid record is there, although the next segment begins with record {}",
            following.first
        );
        Err(self.corrupt(what))
    }

    /// Judges the last segment: is what lies beyond its records a torn tail?
    fn check_torn(&self) -> Result<()> {
        let mut offset = self.end + ALIGNMENT;
        while offset < self.bytes.len() {
            let record = record::find(&self.bytes, offset, self.header.log_id, self.header.epoch);
            let Some(record) = record else {
                offset += ALIGNMENT;
                continue;
            };
            if record.stamp.synced > self.end as u64 {
                let what = format!(
                    "no valid record is there, although record {} at byte {offset} was written \
                     when the first {} bytes were durable",
                    record.stamp.sequence, record.stamp.synced
                );
                return Err(self.corrupt(what));
            }
            offset = record.end;
        }
        Ok(())
    }

    /// Judges the last segment: does it have all records that were noted as durable?
    fn check_end(&self, noted: DurableEnd) -> Result<()> {
        match noted.lost(self.next, &self.bytes[self.end..], self.header.epoch) {
            Some(last) => {
                Err(self.corrupt(format!("the log ends there, but had reached record {last}")))
            }
            None => Ok(()),
        }
    }

    fn corrupt(&self, mut what: String) -> LogError {
        if !self.suspects.is_empty() {
            what += &format!("; the damage may also be in {}", self.suspects.join(" or "));
        }
        LogError::Corrupt {
            file: self.path.clone(),
            offset: self.end as u64,
            sequence: self.next,
            readable_from: Some(self.log_first),
            what,
        }
    }

    /// Where the log is whole up to, as far as this segment goes.
    fn place(&self) -> Intact {
        Intact { readable_from: Some(self.log_first), sequence: self.next }
    }

    fn hand_over(&self, on_record: &mut dyn FnMut(Sequence, Bytes)) {
        for found in self.found.iter().filter(|found| found.stamp.kind == Kind::Data) {
            on_record(found.stamp.sequence, self.bytes.slice(found.payload.clone()));
        }
    }

    /// The pieces beyond the records in which anything but zeros lies.
    fn remains(&self) -> Vec<std::ops::Range<usize>> {
        let mut remains: Vec<std::ops::Range<usize>> = Vec::new();
        let mut start = self.end;
        while start < self.bytes.len() {
            let end = (start + REMAINS_BYTES).min(self.bytes.len());
            if self.bytes[start..end] != ZEROS[..end - start] {
                remains.push(start..end);
            }
            start = end;
        }
        remains
    }

    /// Zeroes what lies beyond the records and makes sure that the records are on the disk; returns
    /// how many bytes were zeroed.
    fn make_durable(&self, remains: &[std::ops::Range<usize>]) -> Result<u64> {
        for range in remains {
            write_zeros(&self.file, range.start as u64, range.end as u64)
                .attempt("zero the torn tail of", &self.path)?;
        }
        let vouched = self.found.last().map_or(HEADER_BYTES, |found| found.stamp.synced);
        let unvouched = usize::try_from(vouched).unwrap_or(self.end).min(self.end)..self.end;
        self.file
            .write_at(&self.bytes[unvouched.clone()], unvouched.start as u64)
            .attempt("write again the last records of", &self.path)?;
        self.file.sync_data().attempt("sync", &self.path)?;
        Ok(remains.iter().map(|range| range.len() as u64).sum())
    }

    /// The deliberate bug of [`Mutant::LosesTail`](super::Mutant::LosesTail).
    fn lose_last_record(&mut self) {
        while let Some(lost) = self.found.pop() {
            self.end = lost.payload.start - record::HEADER_BYTES;
            if lost.stamp.kind == Kind::Data {
                self.next = lost.stamp.sequence;
                break;
            }
        }
    }
}

fn missing(dir: &Path, index: Index, place: Intact) -> LogError {
    let Intact { readable_from, sequence } = place;
    LogError::Missing { file: index.path(dir), sequence, readable_from }
}

/// Opens a segment's file, and reads all of it.
pub(super) fn read_segment<V: Vfs>(vfs: &V, path: &Path) -> Result<(V::File, Vec<u8>)> {
    twice(path, || {
        let file = vfs.open(path)?;
        let length = usize::try_from(file.len()?).expect("a segment fits into memory");
        let mut bytes = vec![0; length];
        file.read_at(&mut bytes, 0)?;
        Ok((file, bytes))
    })
}

/// Reads a file, and tries again if that fails: some failures pass, and the data is checked.
pub(super) fn twice<T>(file: &Path, mut read: impl FnMut() -> io::Result<T>) -> Result<T> {
    let unreadable = |source| LogError::Unreadable { file: file.to_owned(), source };
    read().or_else(|_| read()).map_err(unreadable)
}
