//! Long batches that a segment does not write, because the write-ahead log has them in files: its [blobs](find_blob).
//!
//! A flush links such a file as `N.blobs/POSITION`, and leaves a hole in `N.log` in the place of the batch's records. Frames,
//! positions and checksums are the same with and without a link. So each replica decides for itself, a second attempt may decide
//! otherwise, and after any trouble with a link the flush writes the records. A reader takes the copy that has the
//! right checksum.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_engine::EngineError;
use quorate_kafka_wire::batch::HEADER_BYTES;
use quorate_storage::log::find_blob;

use super::{FRAME_HEADER_BYTES, Files, Reader, Writer, unless_damaged};
use crate::batch::{BLOB_BYTES_MIN, Batch};
use crate::store::folder::{BLOBS_SUFFIX, File};

/// A blob is compared in parts that stay in the processor's cache.
const COMPARED_BYTES: usize = 128 << 10;

impl Files {
    pub(crate) fn note_blobs(&self) {
        self.has_blobs.store(true, Ordering::Release);
    }

    pub(super) fn has_blobs(&self) -> bool {
        self.has_blobs.load(Ordering::Acquire)
    }

    pub(super) fn blobs_name(&self) -> String {
        format!("{}{BLOBS_SUFFIX}", self.number)
    }

    fn open_blob(&self, position: u64) -> Result<Option<File>, EngineError> {
        unless_damaged(self.folder.open(&self.blob_name(position)))
    }

    fn blob_name(&self, position: u64) -> String {
        format!("{}/{position}", self.blobs_name())
    }
}

impl Reader<'_> {
    /// Takes the next batch from its blob, or else from its frame, and checks it.
    pub(super) fn take_batch(
        &mut self,
        length: usize,
        checksum: u32,
    ) -> Result<Bytes, EngineError> {
        let (files, at) = (&self.segment.files, self.cursor.position);
        let may_have_blob =
            files.has_blobs() && (BLOB_BYTES_MIN..=Batch::BYTES_MAX).contains(&length);
        let linked = if may_have_blob { self.take_blob(length, checksum) } else { Ok(None) };
        if let Ok(Some(bytes)) = linked {
            return Ok(bytes);
        }
        self.fill(FRAME_HEADER_BYTES + length)?;
        let bytes = self.buffer.split_to(FRAME_HEADER_BYTES + length).split_off(FRAME_HEADER_BYTES);
        match linked {
            _ if files.checksum(at, &bytes) == checksum => Ok(bytes),
            Err(error) => Err(error),
            Ok(_) => Err(self.damage()),
        }
    }

    /// None if the next batch has no link. After an error the frame can still be read.
    fn take_blob(&mut self, length: usize, checksum: u32) -> Result<Option<Bytes>, EngineError> {
        let (files, at) = (&self.segment.files, self.cursor.position);
        let Some(blob) = files.open_blob(at)? else { return Ok(None) };
        let mut bytes = Vec::from(blob.read_at(0, length)?);
        // Only the frame's copy of the header has the offset and the epoch.
        self.fill(FRAME_HEADER_BYTES + HEADER_BYTES)?;
        bytes[..HEADER_BYTES].copy_from_slice(&self.buffer[FRAME_HEADER_BYTES..][..HEADER_BYTES]);
        if files.checksum(at, &bytes) != checksum {
            return Err(blob.damage("it does not match the checksum in its segment"));
        }
        self.buffer.clear();
        Ok(Some(bytes.into()))
    }
}

impl Writer {
    /// As [`Writer::push`], for batches that have come through this node's write-ahead log.
    pub(crate) fn push_logged(&mut self, batches: &[Batch]) -> Result<(), EngineError> {
        let is_long = |it: &Batch| it.len() >= BLOB_BYTES_MIN;
        let names = match batches.iter().any(is_long) {
            true => self.files.folder.list_log(),
            false => Vec::new(),
        };
        for batch in batches {
            if is_long(batch) && self.link(&names, batch.as_logged()) == Ok(true) {
                self.has_linked = true;
                let records = self.push_header(batch);
                self.log.write_with_hole(&self.files.folder, records.len() as u64)?;
            } else {
                self.push(batch)?;
            }
        }
        Ok(())
    }

    /// Links the next batch's blob, if one of these names in the write-ahead log has its bytes.
    fn link(&self, names: &[String], bytes: &[u8]) -> Result<bool, EngineError> {
        let (files, folder) = (&self.files, &self.files.folder);
        // The link of an earlier attempt must stay, because a checkpoint whose write has failed may rely on it.
        if let Some(earlier) = files.open_blob(self.extent.bytes)? {
            files.note_blobs();
            return holds(&earlier, bytes);
        }
        let Some(name) = find_blob(names, bytes) else { return Ok(false) };
        let blob = folder.open_in_log(name)?;
        if !holds(&blob, bytes)? {
            return Ok(false);
        }
        if !self.has_linked {
            files.note_blobs();
            folder.make_inner(&files.blobs_name())?;
        }
        folder.link(&blob, &files.blob_name(self.extent.bytes))?;
        if !folder.is_cached() {
            blob.evict();
        }
        Ok(true)
    }
}

fn holds(file: &File, bytes: &[u8]) -> Result<bool, EngineError> {
    for (part, at) in bytes.chunks(COMPARED_BYTES).zip((0..).step_by(COMPARED_BYTES)) {
        if file.read_at(at, part.len())? != part {
            return Ok(false);
        }
    }
    Ok(file.len()? == bytes.len() as u64)
}
