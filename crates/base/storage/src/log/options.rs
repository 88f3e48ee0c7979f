//! The options of a log.

use super::record::LogId;
use super::segment::Index;
use crate::mutant::Mutant;

/// The options of a log. Begin with [`LogOptions::new`] and change what needs to be.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogOptions {
    /// Which log this is. A log that is there must carry the same id.
    pub log_id: LogId,
    /// The length of each new segment: a multiple of 512, at least 1024. 64 MiB unless changed.
    pub segment_bytes: u64,
    /// A shorter length for the first segment, under the same rules. Each further one is twice as long, up to `segment_bytes`.
    pub first_segment_bytes: Option<u64>,
    /// Whether a record that fits no such segment gets a longer one. Unless this is set, the record is refused.
    pub stretches_segments: bool,
    /// How many released segments are kept for use again. 2 unless changed.
    pub free_segments_max: usize,
    /// Whether the log [notes its last durable record](super::Log::note_durable_end) outside the segments. Off unless changed.
    pub notes_durable_end: bool,
    /// A deliberate bug, for tests of the tests.
    #[cfg(feature = "mutants")]
    pub mutant: Option<Mutant>,
}

impl LogOptions {
    /// The defaults, for the log with this id.
    pub fn new(log_id: LogId) -> Self {
        Self {
            log_id,
            segment_bytes: 64 << 20,
            first_segment_bytes: None,
            stretches_segments: false,
            free_segments_max: 2,
            notes_durable_end: false,
            #[cfg(feature = "mutants")]
            mutant: None,
        }
    }

    /// The length of a new segment, unless a record needs more.
    pub(super) fn segment_bytes_at(&self, index: Index) -> u64 {
        let first = self.first_segment_bytes.unwrap_or(self.segment_bytes);
        first.saturating_mul(1_u64 << index.0.saturating_sub(1).min(63)).min(self.segment_bytes)
    }

    #[cfg(feature = "mutants")]
    pub(super) fn has(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    #[cfg(not(feature = "mutants"))]
    pub(super) fn has(&self, _: Mutant) -> bool {
        false
    }
}
