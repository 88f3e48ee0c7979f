//! Finds damage that no fetch meets: the digest compares replicas, and the scrub checks files.

use prost::Message as _;
use quorate_engine::{EngineError, FileCheck, Scrub};
use sha2::{Digest as _, Sha256};

use super::checkpoint::Checkpoint;
use super::segment::{Cursor, Segment};
use crate::log::{Log, Marked};

struct SegmentCheck {
    segment: Segment,
    cursor: Cursor,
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
pub(super) fn scrub(log: &Log, below: u64) -> Option<Scrub> {
    let older = log.segments.iter().filter(|it| it.files.number < below);
    let segment = older.max_by_key(|it| it.files.number)?.with_tail(&[]);
    Some(Box::new(SegmentCheck { segment, cursor: Cursor::default() }))
}

impl FileCheck for SegmentCheck {
    fn number(&self) -> u64 {
        self.segment.files.number
    }

    fn step(&mut self, bytes_max: u64) -> Result<u64, EngineError> {
        let (mut reader, begin) = (self.segment.read(self.cursor), self.cursor.position);
        while reader.cursor.position - begin < bytes_max {
            if reader.next()?.is_none() {
                self.segment.check_index()?;
                break;
            }
        }
        self.cursor = reader.cursor;
        Ok(self.cursor.position - begin)
    }

    fn report(&self, damage: &EngineError) {
        self.segment.files.damage.get_or_init(|| damage.clone());
    }
}
