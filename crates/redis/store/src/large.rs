//! The limits of values and replies from feature level 19 on.
//!
//! A value of more than [`VALUE_BYTES_MAX`] is *large*. It is one entry of the log, like any other value. A large string is
//! stored in pages, so merges, snapshots, feeds and exports handle it in small records.

use crate::collection::ELEMENTS_MAX;
use crate::command::VALUE_BYTES_MAX;
use crate::dump::EXPANDED_BYTES_MAX;
use crate::level::StoreLevel;
use crate::reply::ANSWER_BYTES_MAX;

/// The longest string or element.
pub const LARGE_VALUE_BYTES_MAX: usize = 128 << 20;
/// The room that a request or reply has beside the longest value.
pub const MARGIN_BYTES: usize = 16 << 20;
/// The longest request, reply or payload. It fits into a record of the log, and into a message between nodes.
pub const LARGE_TOTAL_BYTES_MAX: usize = LARGE_VALUE_BYTES_MAX + MARGIN_BYTES;

/// What so many elements or words count against a limit in bytes, beside their own bytes. Even an empty one takes memory.
/// The first [`ELEMENTS_MAX`] count nothing, because every level allows them.
pub fn overhead_bytes(elements: u64) -> usize {
    usize::try_from(elements.saturating_sub(ELEMENTS_MAX).saturating_mul(32)).unwrap_or(usize::MAX)
}

impl StoreLevel {
    /// Whether values may be large.
    pub fn has_large_values(self) -> bool {
        self >= StoreLevel::Managed
    }

    pub(crate) fn value_bytes_max(self) -> usize {
        if self.has_large_values() { LARGE_VALUE_BYTES_MAX } else { VALUE_BYTES_MAX }
    }

    pub(crate) fn answer_bytes_max(self) -> usize {
        self.total_bytes_max(ANSWER_BYTES_MAX)
    }

    pub(crate) fn expanded_bytes_max(self) -> usize {
        self.total_bytes_max(EXPANDED_BYTES_MAX)
    }

    /// A limit that must hold the longest value. `earlier` is that limit below level 19.
    pub(crate) fn total_bytes_max(self, earlier: usize) -> usize {
        if self.has_large_values() { LARGE_TOTAL_BYTES_MAX } else { earlier }
    }
}
