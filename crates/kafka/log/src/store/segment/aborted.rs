//! Finds the aborted transactions that have records in a range of offsets.
//!
//! The marker of such a transaction says where it has begun. A segment lists its markers in `N.aborted`, so the list of a
//! partition is not in memory, and is trimmed, compacted and copied with the segments.

use std::ops::Range;
use std::sync::atomic::Ordering;

use bytes::{Buf, BufMut, Bytes};
use quorate_core::SortedMap;
use quorate_engine::EngineError;

use super::{Appender, Cursor, File, Files, Segment};
use crate::batch::{Aborted, Batch};

pub(super) const ENTRY_BYTES: u64 = 36;
/// How many entries are read at a time.
const READ_ENTRIES: u64 = 512;
/// For how many offsets a [`Sieve`] has the transactions in memory.
const WINDOW_OFFSETS: i64 = 1 << 16;

/// The segments with markers that concern a range of offsets. Their tails have only those markers.
#[derive(Clone, Default)]
pub(crate) struct Aborts(Vec<Segment>);

/// Tells for batches in rising order whether they were aborted.
pub(crate) struct Sieve<'a> {
    aborts: &'a Aborts,
    window_end: i64,
    /// The offsets of markers, by producer and first offset.
    markers: SortedMap<(i64, i64), i64>,
}

/// Gathers the transactions with records in a range, from markers in rising order.
struct Finder {
    range: Range<i64>,
    found: Vec<Aborted>,
    /// Whether no later marker can concern the range.
    is_done: bool,
}

impl Aborts {
    pub(crate) fn of(segments: &[Segment], range: Range<i64>) -> Self {
        let concerns = |it: &&Segment| {
            it.span.end_offset > range.start
                && it.span.aborted_from.is_some_and(|it| it < range.end)
        };
        let view = |segment: &Segment| {
            let tail =
                &segment.tail[segment.tail.partition_point(|it| it.end_offset <= range.start)..];
            let mut finder = Finder::new(range.clone());
            let needed = tail.iter().take_while(|it| finder.see(it.aborted()));
            segment.with_tail(&needed.filter(|it| it.is_abort).cloned().collect::<Vec<_>>())
        };
        Aborts(segments.iter().filter(concerns).map(view).collect())
    }

    /// The transactions with records in a part of the range, in the order of their markers.
    pub(crate) fn within(&self, range: Range<i64>) -> Result<Vec<Aborted>, EngineError> {
        let mut finder = Finder::new(range.clone());
        for segment in self.0.iter().filter(|it| it.span.end_offset > range.start) {
            if finder.is_done {
                break;
            }
            if segment.extent.aborted_entries > 0 && segment.extent.end_offset > range.start {
                segment.noting(segment.find_on_disk(&mut finder))?;
            }
            segment.tail.iter().all(|it| finder.see(it.aborted()));
        }
        Ok(finder.found)
    }

    pub(crate) fn sieve(&self) -> Sieve<'_> {
        Sieve { aborts: self, window_end: i64::MIN, markers: SortedMap::new() }
    }
}

impl Sieve<'_> {
    pub(crate) fn is_aborted(&mut self, batch: &Batch) -> Result<bool, EngineError> {
        let (Some(producer), offset) = (batch.transactional_producer(), batch.base_offset) else {
            return Ok(false);
        };
        if offset >= self.window_end {
            self.window_end = offset.saturating_add(WINDOW_OFFSETS);
            let found = self.aborts.within(offset..self.window_end)?.into_iter();
            self.markers = found
                .map(|it| ((it.producer_id, it.first_offset), it.marker_offset))
                .collect::<SortedMap<_, _>>();
        }
        let last = self.markers.range((producer, i64::MIN)..=(producer, offset)).next_back();
        Ok(last.is_some_and(|(_, marker)| offset < *marker))
    }
}

impl Finder {
    fn new(range: Range<i64>) -> Self {
        Finder { range, found: Vec::new(), is_done: false }
    }

    /// Takes what a batch says. Returns whether it was still needed.
    fn see(&mut self, aborted: Option<Aborted>) -> bool {
        let is_needed = !self.is_done;
        if let Some(it) = aborted.filter(|it| is_needed && it.marker_offset >= self.range.start) {
            self.found.extend((it.first_offset < self.range.end).then_some(it));
            self.is_done = it.stable_offset >= self.range.end;
        }
        is_needed
    }
}

impl Segment {
    /// Checks all entries of the list.
    pub(super) fn check_aborted(&self) -> Result<(), EngineError> {
        let count = self.extent.aborted_entries;
        (0..count).step_by(READ_ENTRIES as usize).try_for_each(|first| {
            let file = self.files.folder.open(&self.files.aborted_name())?;
            self.entries(&file, first..count.min(first + READ_ENTRIES)).map(drop)
        })
    }

    /// Reads the list. While that is damaged it reads the batches, because a gap would show aborted records.
    fn find_on_disk(&self, finder: &mut Finder) -> Result<(), EngineError> {
        let (before, may_rebuild) =
            (finder.found.len(), !self.files.has_failed_to_reindex.load(Ordering::Acquire));
        if self.mending_index(self.find_in_list(finder), may_rebuild)?.is_none() {
            finder.found.truncate(before);
            let on_disk = self.with_tail(&[]);
            let mut reader = on_disk.read(Cursor::default());
            while reader.next()?.is_some_and(|it| finder.see(it.aborted())) {}
        }
        Ok(())
    }

    fn find_in_list(&self, finder: &mut Finder) -> Result<(), EngineError> {
        self.files.folder.check_open()?;
        let file = self.files.folder.open(&self.files.aborted_name())?;
        let count = self.extent.aborted_entries;
        let (mut low, mut high) = (0, count);
        while high - low > READ_ENTRIES {
            let middle = low.midpoint(high);
            let entries = self.entries(&file, middle..middle + 1)?;
            match entries.iter().all(|it| it.marker_offset < finder.range.start) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        while low < count && !finder.is_done {
            let end = count.min(low + READ_ENTRIES);
            self.entries(&file, low..end)?.into_iter().all(|it| finder.see(Some(it)));
            low = end;
        }
        Ok(())
    }

    fn entries(&self, file: &File, numbers: Range<u64>) -> Result<Vec<Aborted>, EngineError> {
        let length = (numbers.end - numbers.start) * ENTRY_BYTES;
        let mut bytes: Bytes = file.read_at(numbers.start * ENTRY_BYTES, length as usize)?;
        let entry = |number| {
            let at = number * ENTRY_BYTES;
            let checksum = self.files.checksum(at, &bytes[..ENTRY_BYTES as usize - 4]);
            let [producer_id, first_offset, marker_offset, stable_offset] =
                [(); 4].map(|()| bytes.get_i64());
            match bytes.get_u32() == checksum {
                true => Ok(Aborted { producer_id, first_offset, marker_offset, stable_offset }),
                false => Err(file.damage(&format!("the checksum at byte {at} is wrong"))),
            }
        };
        numbers.map(entry).collect()
    }
}

impl Appender {
    pub(super) fn put_aborted(&mut self, files: &Files, it: Aborted) {
        let (start, begin) = (self.position, self.buffer.len());
        for number in [it.producer_id, it.first_offset, it.marker_offset, it.stable_offset] {
            self.buffer.put_i64(number);
        }
        self.buffer.put_u32(files.checksum(start + begin as u64, &self.buffer[begin..]));
        files.note_aborted_file();
    }
}
