//! The framed records that are not written yet. They lie in one piece, except for the whole pages of their blobs.

use std::io;
use std::ops::{Deref, Range};

use bytes::{Bytes, BytesMut};

use super::PAGE_BYTES;
use crate::vfs::VfsFile;

/// A buffer that has grown beyond this size is freed after its batch.
const BYTES_KEPT: usize = 12 << 20;

/// A part of a record.
#[derive(Clone, Copy)]
pub(super) enum Part<'a> {
    Plain(&'a [u8]),
    Blob(&'a Bytes),
}

/// Bytes as the segments will have them. All positions and lengths count the blobs in full.
#[derive(Debug, Default)]
pub(super) struct Buffer {
    copied: BytesMut,
    blobs: Vec<BufferedBlob>,
    /// The sum of the blobs' gaps.
    gap_bytes: usize,
}

#[derive(Debug)]
pub(super) struct BufferedBlob {
    pub(super) bytes: Bytes,
    /// Where it begins in its segment.
    pub(super) offset: u64,
    /// The range of `bytes` that is not copied. It has whole pages, because the system reads a page before it writes a
    /// part of it.
    gap: Range<usize>,
    /// Where that range begins in the buffer.
    gap_at: usize,
}

impl Deref for Part<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Part::Plain(bytes) => bytes,
            Part::Blob(bytes) => bytes,
        }
    }
}

impl Buffer {
    pub(super) fn len(&self) -> usize {
        self.copied.len() + self.gap_bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a part that will begin at this offset of its segment.
    pub(super) fn push(&mut self, part: Part<'_>, offset: u64) {
        if let Part::Blob(bytes) = part
            && let Some(gap) = whole_pages(offset, bytes.len())
        {
            let gap_at = self.len() + gap.start;
            self.copied.extend_from_slice(&bytes[..gap.start]);
            self.copied.extend_from_slice(&bytes[gap.end..]);
            self.gap_bytes += gap.len();
            self.blobs.push(BufferedBlob { bytes: bytes.clone(), offset, gap, gap_at });
        } else {
            // With room for the padding, which would otherwise copy a long record once more.
            self.copied.reserve(part.len() + PAGE_BYTES as usize);
            self.copied.extend_from_slice(&part);
        }
    }

    /// Takes over whole framed records without blobs, and gives its own memory in exchange.
    pub(super) fn exchange(&mut self, records: &mut BytesMut) {
        assert!(self.is_empty(), "only an empty buffer is exchanged");
        std::mem::swap(&mut self.copied, records);
    }

    /// Adds zeros at the end, or removes those again.
    pub(super) fn pad_to(&mut self, length: usize) {
        self.copied.resize(length - self.gap_bytes, 0);
    }

    /// The blobs of the records that end up to a position.
    pub(super) fn blobs_before(&self, end: usize) -> &[BufferedBlob] {
        &self.blobs[..self.blobs.partition_point(|it| it.gap_at < end)]
    }

    /// Writes the records that end up to a position. It leaves out the gaps of the first `skipped` blobs.
    pub(super) fn write(
        &self,
        file: &dyn VfsFile,
        offset: u64,
        end: usize,
        skipped: usize,
    ) -> io::Result<()> {
        let (mut at, mut copied) = (0, &self.copied[..]);
        for (number, blob) in self.blobs_before(end).iter().enumerate() {
            let (before, rest) = copied.split_at(blob.gap_at - at);
            file.write_at(before, offset + at as u64)?;
            if number >= skipped {
                file.write_at(&blob.bytes[blob.gap.clone()], offset + blob.gap_at as u64)?;
            }
            (at, copied) = (blob.gap_at + blob.gap.len(), rest);
        }
        file.write_at(&copied[..end - at], offset + at as u64)
    }

    /// Removes the records that end up to a position.
    pub(super) fn remove_before(&mut self, end: usize) {
        let blobs = self.blobs_before(end).len();
        let gap_bytes: usize = self.blobs.drain(..blobs).map(|it| it.gap.len()).sum();
        self.blobs.iter_mut().for_each(|it| it.gap_at -= end);
        self.copied.copy_within(end - gap_bytes.., 0);
        self.copied.truncate(self.copied.len() - (end - gap_bytes));
        self.gap_bytes -= gap_bytes;
    }

    pub(super) fn clear(&mut self) {
        self.remove_before(self.len());
        clear(&mut self.copied);
    }
}

/// Empties a buffer for the next batch.
pub(super) fn clear(bytes: &mut BytesMut) {
    bytes.clear();
    if bytes.capacity() > BYTES_KEPT {
        *bytes = BytesMut::new();
    }
}

/// The range of a blob that fills whole pages, if the blob has this length and this offset in its segment.
pub(super) fn whole_pages(offset: u64, length: usize) -> Option<Range<usize>> {
    let start = offset.next_multiple_of(PAGE_BYTES);
    let end = (offset + length as u64) / PAGE_BYTES * PAGE_BYTES;
    (start < end).then(|| (start - offset) as usize..(end - offset) as usize)
}
