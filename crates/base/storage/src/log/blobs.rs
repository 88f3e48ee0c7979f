//! Blobs: long parts of records that have files of their own, so that a store can keep them without writing them again.
//!
//! A blob's record takes its full length in the segment, and its checksum covers the blob. The log only leaves the
//! blob's pages of the segment unwritten, and recovery reads the file into that gap. So a lost or damaged blob is
//! judged like any other sector, and without room for a file the blob goes into the segment, whose space is allocated.
//!
//! A file is named `SEGMENT-OFFSET-LABEL.blob`. It gets that name after its sync, and never changes. A store that
//! [finds](find_blob) it may therefore make a hard link to it. The log removes its own name when it releases the segment.
//!
//! Until then, the store frees no space by removing its link. A full disk gets no writes that would release the segment. So when
//! space runs short, the log *inlines* its blobs: it copies them into their gaps, and removes its names.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use super::Log;
use super::buffer::{BufferedBlob, whole_pages};
use super::error::{Attempt, LogError, Result};
use super::options::LogOptions;
use super::segment::Index;
use crate::mutant::Mutant;
use crate::vfs::{Vfs, VfsDir, VfsFile};

const SUFFIX: &str = ".blob";
const UNFINISHED_SUFFIX: &str = ".blob-new";
/// A label is the checksum of a blob's first bytes.
const LABELLED_BYTES: usize = 64;
/// How much of a blob is in memory while it is inlined.
const INLINED_BYTES: usize = 1 << 20;
/// How many blobs are inlined in one step. No batch is synced meanwhile.
const INLINED_PER_STEP: usize = 4;
/// A busy log with blobs measures the free space after so many batches.
const BATCHES_PER_CHECK: u32 = 16;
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
pub(super) struct Blobs {
    pub(super) files: BTreeSet<Blob>,
    /// The last file that could not be inlined because of a failed read. It stays until its release.
    unreadable: Option<Blob>,
    /// See [`Log::take_unreadable_blobs`].
    unreported: Vec<(PathBuf, io::Error)>,
    /// Whether the last new file has found no room. The free space of the disk does not show a user's quota.
    was_refused: bool,
}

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

    /// Copies the file into its gap, durably. After [`LogError::Full`] and [`LogError::Unreadable`] the log is as good as before.
    fn inline<V: Vfs>(&self, vfs: &V, dir: &Path, options: &LogOptions) -> Result<()> {
        let (path, blob_path) = (self.segment.path(dir), dir.join(self.name()));
        let unreadable = |source| LogError::Unreadable { file: blob_path.clone(), source };
        let segment = vfs.open(&path).attempt_in_room("open", &path)?;
        let file = match vfs.open(&blob_path).attempt_in_room("open", &blob_path) {
            Err(LogError::Io { source, .. }) => return Err(unreadable(source)),
            opened => opened?,
        };
        let room = segment.len().attempt("open", &path)?.saturating_sub(self.offset);
        let length = file.len().map_err(unreadable)?.min(room);
        let gap = whole_pages(self.offset, length as usize).unwrap_or_default();
        for at in gap.clone().step_by(INLINED_BYTES) {
            let mut bytes = vec![0; INLINED_BYTES.min(gap.end - at)];
            file.read_at(&mut bytes, at as u64).map_err(unreadable)?;
            segment.write_at(&bytes, self.offset + at as u64).attempt_in_room("write", &path)?;
        }
        if options.has(Mutant::SkipsInlinedSync) {
            return Ok(());
        }
        segment.sync_data().attempt("sync", &path)
    }

    /// Reads the file into its gap. A file that does not fit is left out, so that its record is invalid.
    pub(super) fn read_into(&self, file: &impl VfsFile, segment: &mut [u8]) -> io::Result<()> {
        let end = self.offset.saturating_add(file.len()?);
        segment.get_mut(self.offset as usize..end as usize).map_or(Ok(()), |it| file.read_at(it, 0))
    }
}

impl Blobs {
    /// Makes files of a segment's blobs, in order and as far as there is room. Returns their number. The caller syncs
    /// the directory.
    fn write<V: Vfs>(
        &mut self,
        (vfs, dir): (&V, &Path),
        segment: Index,
        blobs: &[BufferedBlob],
        options: &LogOptions,
    ) -> Result<usize> {
        let mut count = 0;
        self.was_refused = false;
        for blobs in blobs.chunks(FILES_MAX) {
            match self.write_together((vfs, dir), segment, blobs, options) {
                Ok(()) => count += blobs.len(),
                Err(LogError::Full { .. }) => {
                    self.remove(vfs, dir, |it| !it.is_finished)?;
                    self.was_refused = true;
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
        for blob in self.files.extract_if(.., is_obsolete) {
            let path = dir.join(blob.name());
            match vfs.remove(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.attempt("remove", &path)?,
            }
        }
        Ok(())
    }

    /// Gives up the files of a released segment, without waiting for their removal. The next start removes any that have stayed.
    pub(super) fn release<V: Vfs>(&mut self, vfs: &V, dir: &Path, segment: Index) -> Result<()> {
        let released = self.files.extract_if(.., |it| it.segment <= segment);
        vfs.discard(released.map(|it| dir.join(it.name())).collect())
            .attempt("remove blobs in", dir)
    }

    fn next_to_inline(&self) -> Option<Blob> {
        self.files.iter().copied().find(|it| Some(*it) > self.unreadable)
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
            self.files.insert(blob);
            file.write_at(&buffered.bytes, 0).attempt_in_room("write", &path)?;
            files.push(file);
        }
        if !options.has(Mutant::SkipsBlobSync) {
            vfs.sync_together(&files).attempt_in_room("sync the new blobs in", dir)?;
        }
        for blob in blobs.iter().map(|it| Blob::unfinished(segment, it)) {
            let (finished, path) = (Blob { is_finished: true, ..blob }, dir.join(blob.name()));
            vfs.rename(&path, &dir.join(finished.name())).attempt_in_room("rename", &path)?;
            self.files.remove(&blob);
            self.files.insert(finished);
        }
        Ok(())
    }
}

impl<V: Vfs> Log<V> {
    /// The blobs that could not be read since the last call, and why. The log may not open again before their release.
    pub fn take_unreadable_blobs(&mut self) -> Vec<(PathBuf, io::Error)> {
        std::mem::take(&mut self.blobs.unreported)
    }

    /// Gives durable files to the blobs in the first `bytes` of the buffer, in order. Returns how many have got one.
    pub(super) fn write_blobs(&mut self, bytes: usize) -> Result<usize> {
        let (header, blobs) = (self.active.header, self.buffer.blobs_before(bytes));
        if blobs.is_empty() || !header.allows_blobs || !self.vfs.suits_links(&self.dir) {
            return Ok(0);
        }
        let count = self.blobs.write((&self.vfs, &self.dir), header.index, blobs, &self.options)?;
        if !self.options.has(Mutant::ForgetsBlobNames) {
            self.names.sync().attempt("sync directory", &self.dir)?;
        }
        Ok(count)
    }

    /// If space is short, inlines some blobs, as far as the disk allows.
    pub(super) fn inline_blobs(&mut self) -> Result<()> {
        let outcome = if self.must_inline_blobs() { self.inline_oldest_blobs() } else { Ok(()) };
        self.note_failure(outcome)
    }

    fn inline_oldest_blobs(&mut self) -> Result<()> {
        for _ in 0..INLINED_PER_STEP {
            let Some(blob) = self.blobs.next_to_inline() else { break };
            match blob.inline(&self.vfs, &self.dir, &self.options) {
                Ok(()) => self.blobs.remove(&self.vfs, &self.dir, |it| *it == blob)?,
                Err(LogError::Unreadable { file, source }) => {
                    self.blobs.unreadable = Some(blob);
                    self.blobs.unreported.push((file, source));
                }
                Err(LogError::Full { .. }) => {
                    self.unchecked_batches = 0;
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        // A file system may reuse the space only when the removal is durable.
        self.names.sync().attempt("sync directory", &self.dir)
    }

    pub(super) fn must_inline_blobs(&self) -> bool {
        self.blobs.next_to_inline().is_some()
            && (self.blobs.was_refused || self.is_full() || !self.vfs.suits_links(&self.dir))
    }

    pub(super) fn count_batch(&mut self) {
        self.unchecked_batches = self.unchecked_batches.saturating_add(1);
        if self.is_inlining() && !self.must_inline_blobs() {
            self.unchecked_batches = 0;
        }
    }

    /// Whether a busy log inlines some blobs after each batch.
    pub(super) fn is_inlining(&self) -> bool {
        self.unchecked_batches >= BATCHES_PER_CHECK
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
