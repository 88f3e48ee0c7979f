//! The last durable record, noted outside the segments to detect that the end of the log is gone.
//!
//! ```text
//! crc32c u32 | zero u32 | sequence u64 | identity of the file u64
//! ```
//!
//! A watermark proves nothing if it is lost together with the records before it. So the file of the
//! [high-water mark](super::high_water_mark) has this note too, behind the bytes that earlier versions read and write.
//!
//! The note is written after its record is durable, and a log never gives up its last records. So each note stays true, also
//! through a power cut or the run of an earlier version, and needs no sync. A damaged note proves nothing.
//!
//! The exception is a copy of a running node's files, whose note may have been copied later than its segment. The note therefore
//! names the file that it was written to. In a copy it counts only if the log ends in a broken record.

use std::io;

use super::record::{Epoch, LogId, Sequence, long, word};
use crate::vfs::VfsFile;

const OFFSET: u64 = 64;
const BYTES: usize = 24;

/// What the note says. The default proves nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DurableEnd {
    last: Sequence,
    is_copy: bool,
}

impl DurableEnd {
    pub(super) fn read(file: &impl VfsFile, log_id: LogId) -> io::Result<Self> {
        let mut bytes = [0; BYTES];
        match file.read_at(&mut bytes, OFFSET) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(Self::default()),
            Err(error) => Err(error),
            Ok(()) if word(&bytes, 0) != checksum(log_id, &bytes) => Ok(Self::default()),
            Ok(()) => Ok(Self {
                last: Sequence(long(&bytes, 8)),
                is_copy: long(&bytes, 16) != file.identity(),
            }),
        }
    }

    /// The last durable record, if the log lacks it. `next` is the log's first missing record, and `rest` are the bytes from its
    /// place on, in a segment of this epoch.
    pub(super) fn lost(self, next: Sequence, rest: &[u8], epoch: Epoch) -> Option<Sequence> {
        let is_broken = rest.get(..12).is_some_and(|header| word(header, 8) == epoch.0);
        (self.last >= next && (is_broken || !self.is_copy)).then_some(self.last)
    }

    /// Notes the last durable record in the file that `open` gives.
    ///
    /// # Errors
    /// Only if the old note, which is that of a copy, says more than is true. Otherwise that note does no harm.
    pub(super) fn note<F: VfsFile>(
        &mut self,
        open: impl FnOnce() -> io::Result<F>,
        log_id: LogId,
        last: Sequence,
    ) -> io::Result<()> {
        let (new, is_wrong) = (Self { last, is_copy: false }, self.last > last);
        if std::mem::replace(self, new) == new {
            return Ok(());
        }
        let written = open().and_then(|file| {
            let mut bytes = [0; BYTES];
            bytes[8..16].copy_from_slice(&last.0.to_le_bytes());
            bytes[16..].copy_from_slice(&file.identity().to_le_bytes());
            let checksum = checksum(log_id, &bytes);
            bytes[..4].copy_from_slice(&checksum.to_le_bytes());
            file.write_at(&bytes, OFFSET)?;
            // At this advice Linux begins to write a dirty page, and does not wait for it.
            file.evict();
            if is_wrong { file.sync_data() } else { Ok(()) }
        });
        if is_wrong { written } else { Ok(()) }
    }
}

fn checksum(log_id: LogId, bytes: &[u8; BYTES]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&log_id.0.to_le_bytes()), &bytes[4..])
}
