//! Measures the events that the hub has read and their calls have not encoded yet. Watchers share events, so each counts once.
//!
//! These bytes have a limit of their own. If they were reserved, the calls would wait for memory that only they can release.

use std::sync::{Arc, Weak};

use quorate_core::SortedMap;
use quorate_kv::request::Event;
use quorate_kv::watch::Notice;

/// A notice of up to this size is not worth counting.
pub const UNCOUNTED_NOTICE_BYTES: usize = 4 << 10;

#[derive(Default)]
pub(super) struct QueuedEvents {
    /// The first event and the size of each notice, by that event's address.
    notices: SortedMap<usize, (Weak<Event>, usize)>,
    bytes: usize,
}

impl QueuedEvents {
    pub(super) fn add(&mut self, notice: &Notice) {
        let Notice::Events { events, .. } = notice else { return };
        let bytes = notice.bytes();
        if let Some(first) = events.first().filter(|_| bytes > UNCOUNTED_NOTICE_BYTES) {
            self.notices.entry(Arc::as_ptr(first).addr()).or_insert_with(|| {
                self.bytes += bytes;
                (Arc::downgrade(first), bytes)
            });
        }
    }

    /// Whether the events that are still in memory have more bytes.
    pub(super) fn exceed(&mut self, bytes_max: usize) -> bool {
        if self.bytes > bytes_max {
            self.notices.retain(|_, (first, _)| first.strong_count() > 0);
            self.bytes = self.notices.values().map(|(_, bytes)| bytes).sum();
        }
        self.bytes > bytes_max
    }
}
