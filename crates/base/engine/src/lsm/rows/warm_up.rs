//! Reads all keys of an engine into its table, on another thread, while the engine is in use.
//!
//! A warm-up reads a view. It takes the memtables and runs one after the other, newest first, and adds a row only for a key that
//! has none. That is right because no row disappears meanwhile: deletions leave rows too, and an eviction ends the warm-up. So a
//! key without a row was not written since the view, and is in no newer run. At the end each key of the view has a row.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::cache::{Caller, SharedTable};
use super::part::Value;
use super::table::Coverage;
use crate::lsm::memtable::Change;
use crate::lsm::scan::Snapshot;

/// The table is locked once for so many bytes of rows.
const STEP_BYTES: usize = 32 << 10;

/// One attempt to make a table complete.
pub(super) struct WarmUp {
    pub(super) shared: Arc<SharedTable>,
    pub(super) number: u64,
    pub(super) view: Snapshot,
    pub(super) rowless: &'static [u8],
}

#[derive(Default)]
struct Progress {
    read_bytes: u64,
    /// The bytes of the values that are too long for the cache.
    skipped_bytes: u64,
}

impl WarmUp {
    pub(super) fn run(self) {
        crate::lower_thread_priority();
        let mut progress = Progress::default();
        let is_complete = self.read_all(&mut progress);
        let mut table = self.shared.lock();
        if table.coverage == Coverage::Warming(self.number) {
            table.coverage = if is_complete {
                Coverage::Complete
            } else {
                Coverage::partial(progress.read_bytes)
            };
        }
    }

    /// Returns whether all keys were added.
    fn read_all(&self, progress: &mut Progress) -> bool {
        let (mut step, mut step_bytes) = (Vec::new(), 0);
        for range in ranges_without(self.rowless) {
            for change in self.view.sources(&range, true).flatten() {
                // If the error is damage, the tree remembers it, and the next poll reports it.
                let Ok((key, value)) = change else { return false };
                step_bytes +=
                    size_of::<Change>() + key.len() + value.as_ref().map_or(0, Bytes::len);
                step.push((key, value));
                if step_bytes >= STEP_BYTES {
                    progress.read_bytes += std::mem::take(&mut step_bytes) as u64;
                    if !self.add(&mut step, progress) {
                        return false;
                    }
                }
            }
        }
        self.add(&mut step, progress)
    }

    /// Moves some changes to the table. Returns whether the warm-up goes on.
    fn add(&self, step: &mut Vec<Change>, progress: &mut Progress) -> bool {
        let (cache, stamp) = (&self.shared.cache, self.view.memtables.last_stamp());
        let mut goes_on = false;
        self.shared.change(Caller::Background, |table| {
            // Data that exceeds the memory is not read to its end, even if its rows are short.
            goes_on = table.coverage == Coverage::Warming(self.number)
                && cache.used_bytes().max(progress.skipped_bytes) < cache.bytes_max();
            for (key, value) in step.iter().filter(|_| goes_on) {
                let cached = cache.value_of(value.as_ref());
                if let (Value::TooLong, Some(value)) = (cached, value) {
                    progress.skipped_bytes += value.len() as u64;
                }
                table.warm(key, cached, stamp);
            }
        });
        step.clear();
        goes_on
    }
}

/// The ranges of all keys that begin with none of these bytes.
fn ranges_without(first_bytes: &[u8]) -> Vec<(Bound<Bytes>, Bound<Bytes>)> {
    let key = |byte: u8| Bytes::copy_from_slice(&[byte]);
    let (mut ranges, mut start) = (Vec::new(), None);
    for byte in 0..=u8::MAX {
        if !first_bytes.contains(&byte) {
            start.get_or_insert_with(|| Bound::Included(key(byte)));
        } else if let Some(start) = start.take() {
            ranges.push((start, Bound::Excluded(key(byte))));
        }
    }
    ranges.extend(start.map(|start| (start, Bound::Unbounded)));
    ranges
}
