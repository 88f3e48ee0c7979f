//! Reads on behind damage, in a partition that has no other replica.
//!
//! The length of a damaged frame cannot be trusted, so a reader searches for the next sound frame. A checksum covers the frame's
//! position, so a batch inside a record's value is never taken for a frame. The sound batches on both sides tell which offsets
//! are lost. Nothing is written: after a restart, the next read or the scrub finds the gap again.
//!
//! A compaction does not end a gap. It writes a segment for those offsets, whose checksums are wrong on purpose.

#![expect(clippy::disallowed_types, reason = "readers on other threads find the gaps")]

use std::ops::Range;
use std::sync::Mutex;

use bytes::{Buf, Bytes};
use quorate_core::{SortedMap, lock};
use quorate_engine::EngineError;
use quorate_kafka_wire::batch::Marker;

use super::{
    Aborts, Cursor, FRAME_HEADER_BYTES, READ_BYTES, Reader, Segment, Span, Writer, unless_damaged,
};
use crate::batch::Batch;
use crate::store::folder::VERSION;

/// A batch's offset and length. The length does not count these bytes.
const PREFIX_BYTES: usize = 12;
/// So many bytes show whether a frame may begin at a position.
const PROBE_BYTES: usize = FRAME_HEADER_BYTES + PREFIX_BYTES;

/// Damaged frames between two sound ones.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Gap {
    /// The offsets that they may have had.
    pub(crate) offsets: Range<i64>,
    /// The position after them.
    end: u64,
}

/// What comes next in a segment.
pub(crate) enum Item {
    Batch(Batch),
    Gap(Gap),
}

/// The known gaps of a segment's file, by their positions.
#[derive(Default)]
pub(super) struct Gaps(Mutex<SortedMap<u64, Gap>>);

impl Gap {
    /// The lost offsets from a partition's start on, in words; none if they are all deleted.
    pub(crate) fn in_words(&self, start_offset: i64) -> Option<String> {
        match (self.offsets.start.max(start_offset), self.offsets.end - 1) {
            (first, last) if first > last => None,
            (first, last) if first == last => Some(format!("offset {first}")),
            (first, last) => Some(format!("offsets {first} to {last}")),
        }
    }
}

impl Segment {
    /// What the known damage has cost from a partition's start on, in words.
    pub(crate) fn losses(&self, start_offset: i64) -> Vec<String> {
        let Some(damage) = self.files.damage.get() else { return Vec::new() };
        let gaps = lock(&self.files.gaps.0);
        if gaps.is_empty() {
            return vec![damage.to_string()];
        }
        merged(gaps.values()).iter().filter_map(|it| it.in_words(start_offset)).collect()
    }

    /// Batches without records that cover a gap. An aborted transaction gets its marker again, or it would seem committed.
    pub(crate) fn fill(&self, gap: &Gap) -> Result<Vec<Vec<u8>>, EngineError> {
        let Range { start: mut next, end } = gap.offsets;
        let mut batches = Vec::new();
        let mut cover = |batches: &mut Vec<_>, until: i64, marker: Option<Vec<u8>>| {
            while next < until {
                let last_delta = i32::try_from(until - next - 1).unwrap_or(i32::MAX - 1);
                batches.push(Marker::for_lost(next, last_delta));
                next += i64::from(last_delta) + 1;
            }
            next += i64::from(marker.is_some());
            batches.extend(marker);
        };
        let aborts = Aborts::of(&[self.with_tail(&[])], gap.offsets.clone());
        for it in aborts.within(gap.offsets.clone())?.iter().filter(|it| it.marker_offset < end) {
            cover(&mut batches, it.marker_offset, Some(it.to_marker()));
        }
        cover(&mut batches, end, None);
        Ok(batches)
    }

    /// A durable segment that is nothing but one of this segment's gaps.
    pub(crate) fn copy_gap(&self, gap: &Gap) -> Result<Segment, EngineError> {
        let span = Span::beginning(gap.offsets.start, self.span.first_time_ms);
        let mut new = Segment::new(&self.files.folder, span);
        let mut writer = Writer::new(&new);
        for batch in self.fill(gap)?.into_iter().filter_map(|it| Batch::parse(it.into())) {
            new.span.add(&batch, self.span.last_time_ms);
            let records = writer.push_header(&batch);
            writer.log.buffer.extend(records.iter().map(|byte| !byte));
        }
        new.extent = writer.sync()?;
        // The replica must not seem repaired.
        new.read(Cursor::default()).next_item()?;
        Ok(new)
    }

    /// The gap that begins at a damaged frame.
    fn find_gap(&self, damaged: Cursor) -> Result<Gap, EngineError> {
        let first = damaged.offset.max(self.span.base_offset);
        let mut gap = Gap { offsets: first..self.extent.end_offset, end: self.extent.bytes };
        let folder = &self.files.folder;
        let Some(file) = unless_damaged(folder.open(&self.files.log_name()))? else {
            return Ok(gap);
        };
        let (mut begin, end) = (damaged.position + 1, file.len()?.min(self.extent.bytes));
        while begin + PROBE_BYTES as u64 <= end {
            folder.check_open()?;
            let bytes = file.read_at(begin, READ_BYTES.min((end - begin) as usize))?;
            for (position, probe) in (begin..).zip(bytes.windows(PROBE_BYTES)) {
                if !may_begin_frame(probe) {
                    continue;
                }
                let read = self.read(Cursor { position, ..Cursor::default() }).next();
                if let Some(Some(batch)) = unless_damaged(read)? {
                    (gap.offsets.end, gap.end) = (batch.base_offset, position);
                    return Ok(gap);
                }
            }
            begin += (bytes.len() + 1 - PROBE_BYTES) as u64;
        }
        Ok(gap)
    }
}

impl Reader<'_> {
    /// As [`Reader::next`], for a caller that needs no batch below an offset.
    pub(crate) fn next_from(&mut self, offset: i64) -> Result<Option<Batch>, EngineError> {
        self.passing_gaps(offset, Reader::next)
    }

    /// As [`Reader::next_length`], for such a caller.
    pub(crate) fn next_length_from(&mut self, offset: i64) -> Result<Option<usize>, EngineError> {
        self.passing_gaps(offset, Reader::next_length)
    }

    /// As [`Reader::next`], but the only copy gives a gap in the place of an error. Any damage is noted for the replica.
    pub(crate) fn next_item(&mut self) -> Result<Option<Item>, EngineError> {
        match self.next() {
            Err(error) if error.is_damage() && self.segment.files.folder.is_only_copy() => {
                Ok(Some(Item::Gap(self.pass_gap(&error)?)))
            }
            read => Ok(self.segment.noting(read)?.map(Item::Batch)),
        }
    }

    /// The same, for a caller that has no use for the gaps.
    pub(crate) fn next_sound(&mut self) -> Result<Option<Batch>, EngineError> {
        self.next_from(i64::MAX)
    }

    /// Goes on behind the damage that the last read has met, and notes it for the replica.
    pub(crate) fn pass_gap(&mut self, damage: &EngineError) -> Result<Gap, EngineError> {
        let (files, at) = (&self.segment.files, self.cursor.position);
        let known = lock(&files.gaps.0).get(&at).cloned();
        // A later view of the segment may have found a longer gap.
        let gap = match known.filter(|it| it.end <= self.segment.extent.bytes) {
            Some(gap) => gap,
            None => self.segment.find_gap(self.cursor)?,
        };
        lock(&files.gaps.0).insert(at, gap.clone());
        files.damage.get_or_init(|| damage.clone());
        (self.cursor.position, self.cursor.offset) = (gap.end, gap.offsets.end);
        self.buffer = Bytes::new();
        Ok(gap)
    }

    /// The only copy passes the gaps below an offset. Any other gap is an error that names its offsets.
    fn passing_gaps<T>(
        &mut self,
        offset: i64,
        read: fn(&mut Self) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        loop {
            let files = &self.segment.files;
            let damage = match read(self) {
                Err(error) if error.is_damage() && files.folder.is_only_copy() => error,
                read => return self.segment.noting(read),
            };
            if let Some(lost) = self.pass_gap(&damage)?.in_words(offset) {
                let why = format!("it lacks {lost}");
                return Err(files.folder.damage(&files.log_name(), &why).in_only_copy());
            }
        }
    }
}

/// Joins the gaps that overlap. A reader that the index sends into the middle of a gap finds its second part by itself.
fn merged<'a>(gaps: impl Iterator<Item = &'a Gap>) -> Vec<Gap> {
    let mut merged: Vec<Gap> = Vec::new();
    for gap in gaps {
        match merged.last_mut().filter(|it| gap.offsets.start < it.offsets.end) {
            Some(Gap { offsets, .. }) => {
                *offsets = offsets.start.min(gap.offsets.start)..offsets.end.max(gap.offsets.end)
            }
            None => merged.push(gap.clone()),
        }
    }
    merged
}

/// Whether a frame's version is right, and its length is that of its batch.
fn may_begin_frame(probe: &[u8]) -> bool {
    let length_at = |at: usize| u64::from((&probe[at..]).get_u32());
    probe[0] == VERSION && length_at(1) == length_at(PROBE_BYTES - 4) + PREFIX_BYTES as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_that_overlap_are_named_once() {
        let gaps = [10..40, 20..40, 30..35, 41..42].map(|offsets| Gap { offsets, end: 0 });
        let words = Vec::from_iter(merged(gaps.iter()).iter().filter_map(|it| it.in_words(0)));
        assert_eq!(words, ["offsets 10 to 39", "offset 41"]);
    }
}
