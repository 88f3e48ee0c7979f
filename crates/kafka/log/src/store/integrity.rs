//! Finds damage that no fetch meets: the digest compares replicas, and the scrub checks files.

use prost::Message as _;
use quorate_engine::{EngineError, FileCheck, Scrub};
use sha2::{Digest as _, Sha256};

use super::checkpoint::Checkpoint;
use super::segment::{Cursor, Segment};
use crate::log::{Log, Marked};

/// About the most of a partition's bytes that the write-ahead log has too.
const LOGGED_BYTES_MAX: u64 = 512 << 20;

struct SegmentCheck {
    segment: Segment,
    cursor: Cursor,
    is_only_copy: bool,
}

/// A hash of the state. It leaves out the compacted batches, because each replica rewrites those in its own time.
pub(super) fn digest(state: &Marked) -> Result<u64, EngineError> {
    let mut hash = Sha256::new_with_prefix(Checkpoint::of(state).summary.encode_to_vec());
    let first = state.log.start_offset.max(state.log.goal.upto);
    for segment in state.log.segments_from(first) {
        let mut reader = segment.read(Cursor::default());
        while let Some(batch) = segment.noting(reader.next())? {
            hash.update(crc32c::crc32c(&batch.to_vec()).to_be_bytes());
        }
    }
    Ok(hash.finalize().iter().take(8).fold(0, |all, byte| all << 8 | u64::from(*byte)))
}

/// The check of the segment with the highest number below this one.
pub(super) fn scrub(log: &Log, below: u64, is_only_copy: bool) -> Option<Scrub> {
    let older = log.segments.iter().filter(|it| it.files.number < below);
    let segment = older.max_by_key(|it| it.files.number)?.with_tail(&[]);
    Some(Box::new(SegmentCheck { segment, cursor: Cursor::default(), is_only_copy }))
}

/// The work of finding the gaps in the segments whose batches the write-ahead log may still have.
pub(super) fn find_newest_gaps(log: &Log) -> impl FnOnce() + Send + use<> {
    let (mut segments, mut bytes) = (Vec::new(), 0);
    for segment in log.segments.iter().rev() {
        segments.push(segment.with_tail(&[]));
        bytes += segment.extent.bytes;
        if bytes >= LOGGED_BYTES_MAX {
            break;
        }
    }
    move || {
        for segment in segments {
            let mut check = SegmentCheck { segment, cursor: Cursor::default(), is_only_copy: true };
            // After an error, a later read or the scrub finds them.
            check.step(u64::MAX).ok();
        }
    }
}

impl FileCheck for SegmentCheck {
    fn number(&self) -> u64 {
        self.segment.files.number
    }

    fn step(&mut self, bytes_max: u64) -> Result<u64, EngineError> {
        let (mut reader, begin) = (self.segment.read(self.cursor), self.cursor.position);
        while reader.cursor.position - begin < bytes_max {
            match reader.next() {
                Ok(Some(_)) => {}
                Ok(None) => {
                    self.segment.check_index()?;
                    break;
                }
                // The replica reports the gap, and the scrub goes on to find the others.
                Err(error) if error.is_damage() && self.is_only_copy => {
                    reader.pass_gap(&error)?;
                }
                Err(error) => return Err(error),
            }
        }
        self.cursor = reader.cursor;
        Ok(self.cursor.position - begin)
    }

    fn report(&self, damage: &EngineError) {
        self.segment.files.damage.get_or_init(|| damage.clone());
    }
}
