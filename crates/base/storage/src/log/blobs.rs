//! Blobs: long parts of records that have files of their own, so that a store can keep them without writing them again.
//!
//! A blob's record takes its full length in the segment, and its checksum covers the blob. The log only leaves the blob's pages of
//! the segment unwritten, and recovery reads the file into that gap. So a lost or damaged blob is judged like any other sector,
//! and without room for a file the blob goes into the segment, whose space is allocated.
//!
//! A file is named `SEGMENT-OFFSET-LABEL.blob`. It gets that name after its sync, and never changes. A store that
//! [finds](find_blob) it may therefore make a hard link to it. The log removes its own name when it releases the segment.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use super::buffer::BufferedBlob;
use super::error::{Attempt, LogError, Result};
use super::options::LogOptions;
use super::segment::Index;
use crate::mutant::Mutant;
use crate::vfs::{Vfs, VfsFile};

const SUFFIX: &str = ".blob";
const UNFINISHED_SUFFIX: &str = ".blob-new";
/// A label is the checksum of a blob's first bytes.
const LABELLED_BYTES: usize = 64;
/// How many files are open, and synced together.
const FILES_MAX: usize = 8;

/// The name of a blob's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Blob {
    pub(super) segment: Index,
    pub(super) offset: u64,
    label: u32,
    /// Whether the file was synced.
    pub(super) is_finished: bool,
}

/// The blob files of one log.
#[derive(Debug, Default)]
pub(super) struct Blobs(pub(super) BTreeSet<Blob>);

impl Blob {
    fn unfinished(segment: Index, BufferedBlob { bytes, offset, .. }: &BufferedBlob) -> Self {
        Blob { segment, offset: *offset, label: label(bytes), is_finished: false }
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        let (stem, _) = name.split_once('.')?;
        let mut fields = stem.split('-');
        let blob = Blob {
            segment: Index(fields.next()?.parse().ok()?),
            offset: fields.next()?.parse().ok()?,
            label: u32::from_str_radix(fields.next()?, 16).ok()?,
            is_finished: name.ends_with(SUFFIX),
        };
        (blob.name() == name).then_some(blob)
    }

    pub(super) fn name(&self) -> String {
        let suffix = if self.is_finished { SUFFIX } else { UNFINISHED_SUFFIX };
        format!("{:020}-{:010}-{:08x}{suffix}", self.segment.0, self.offset, self.label)
    }

    /// Reads the file into its gap. A file that does not fit is left out, so that its record is invalid.
    pub(super) fn read_into(&self, file: &impl VfsFile, segment: &mut [u8]) -> io::Result<()> {
        let end = self.offset.saturating_add(file.len()?);
        segment.get_mut(self.offset as usize..end as usize).map_or(Ok(()), |it| file.read_at(it, 0))
    }
}

impl Blobs {
    /// Makes files of a segment's blobs, in order and as far as there is room. Returns their number. The caller syncs the directory.
    pub(super) fn write<V: Vfs>(
        &mut self,
        (vfs, dir): (&V, &Path),
        segment: Index,
        blobs: &[BufferedBlob],
        options: &LogOptions,
    ) -> Result<usize> {
        let mut count = 0;
        for blobs in blobs.chunks(FILES_MAX) {
            match self.write_together((vfs, dir), segment, blobs, options) {
                Ok(()) => count += blobs.len(),
                Err(LogError::Full { .. }) => {
                    self.remove(vfs, dir, |it| !it.is_finished)?;
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(count)
    }

    /// Removes some files. That is durable after the next sync of the directory.
    pub(super) fn remove<V: Vfs>(
        &mut self,
        vfs: &V,
        dir: &Path,
        is_obsolete: impl Fn(&Blob) -> bool,
    ) -> Result<()> {
        for blob in self.0.extract_if(.., is_obsolete) {
            let path = dir.join(blob.name());
            match vfs.remove(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.attempt("remove", &path)?,
            }
        }
        Ok(())
    }

    fn write_together<V: Vfs>(
        &mut self,
        (vfs, dir): (&V, &Path),
        segment: Index,
        blobs: &[BufferedBlob],
        options: &LogOptions,
    ) -> Result<()> {
        let mut files = Vec::new();
        for buffered in blobs {
            let blob = Blob::unfinished(segment, buffered);
            let path = dir.join(blob.name());
            let file = vfs.create_new(&path).attempt_in_room("create", &path)?;
            self.0.insert(blob);
            file.write_at(&buffered.bytes, 0).attempt_in_room("write", &path)?;
            files.push(file);
        }
        if !options.has(Mutant::SkipsBlobSync) {
            vfs.sync_together(&files).attempt_in_room("sync the new blobs in", dir)?;
        }
        for blob in blobs.iter().map(|it| Blob::unfinished(segment, it)) {
            let (finished, path) = (Blob { is_finished: true, ..blob }, dir.join(blob.name()));
            vfs.rename(&path, &dir.join(finished.name())).attempt_in_room("rename", &path)?;
            self.0.remove(&blob);
            self.0.insert(finished);
        }
        Ok(())
    }
}

/// Among the sorted names in a log's directory, the newest blob that may hold these bytes. The caller must compare its contents.
pub fn find_blob<'a>(names: &'a [String], bytes: &[u8]) -> Option<&'a str> {
    let ending = format!("-{:08x}{SUFFIX}", label(bytes));
    names.iter().rfind(|it| it.ends_with(&ending)).map(String::as_str)
}

fn label(bytes: &[u8]) -> u32 {
    crc32c::crc32c(&bytes[..bytes.len().min(LABELLED_BYTES)])
}
