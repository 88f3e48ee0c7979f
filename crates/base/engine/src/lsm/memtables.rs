//! All changes of an engine that are not in a file yet: the latest in a list, and the earlier ones in memtables.
//!
//! An engine with rows finds single keys there, so only scans, views and flushes need its changes in order. A write appends to a
//! list, and the list is sorted when one of those needs it. A short list is inserted into the newest memtable. So an engine that
//! is scanned after each write has one memtable. A long list becomes a memtable of its own, for a fraction of the cost. A full
//! list is sorted unasked, so that no scan has more than a few milliseconds of sorting to do.
//!
//! Each entry of the list has a *stamp*, which counts the entries since the map was opened. A row remembers its stamp, so a key
//! that is written again replaces its entry. Taking a view empties the list, so all later changes have higher stamps than the
//! view.

use std::ops::Range;
use std::sync::{Arc, Mutex, OnceLock};

use arrayvec::ArrayVec;
use bytes::Bytes;
use quorate_core::lock;

use super::memtable::prefetch::GROUP;
use super::memtable::{Change, Memtable, Usage, in_place_of};

/// How many changes fill the list.
const UNSORTED_MAX: usize = 16 << 10;
/// From how many changes on the list becomes a memtable of its own.
const OWN_MEMTABLE_MIN: usize = 4 << 10;
/// How many unsealed memtables there are at most. A scan searches each of them.
const ACTIVE_MAX: usize = 24;

/// The changes in memory. A clone is as the original was.
pub(super) struct Memtables {
    /// The memtables, newest first, from a read to the next write. The list is empty meanwhile.
    sorted: OnceLock<Vec<Arc<Memtable>>>,
    /// Everything, at all other times. A reader takes it out, so it needs a lock.
    written: Mutex<Written>,
    /// How many of the memtables are sealed. They are the last ones, and at least one other is before them.
    sealed: usize,
    last_stamp: u64,
}

#[derive(Default)]
struct Written {
    /// The changes that are newer than all memtables, in the order of their stamps.
    list: Vec<Change>,
    list_usage: Usage,
    memtables: Vec<Arc<Memtable>>,
}

impl Default for Memtables {
    fn default() -> Self {
        Memtables::of(vec![Arc::default()], 0, 0)
    }
}

impl Clone for Memtables {
    fn clone(&self) -> Self {
        Memtables::of(self.all().to_vec(), self.sealed, self.last_stamp)
    }
}

impl Memtables {
    fn of(memtables: Vec<Arc<Memtable>>, sealed: usize, last_stamp: u64) -> Self {
        Memtables { sorted: memtables.into(), written: Mutex::default(), sealed, last_stamp }
    }

    /// All changes as memtables, newest first. This sorts the list.
    pub(super) fn all(&self) -> &[Arc<Memtable>] {
        self.sorted.get_or_init(|| {
            let mut written = lock(&self.written);
            written.sort(self.sealed);
            written.list = Vec::new();
            std::mem::take(&mut written.memtables)
        })
    }

    /// The same, for a caller that frees them on another thread.
    pub(super) fn into_all(mut self) -> Vec<Arc<Memtable>> {
        self.all();
        std::mem::take(&mut self.written().memtables)
    }

    /// All changes that are not sealed, as memtables.
    pub(super) fn active(&self) -> &[Arc<Memtable>] {
        let all = self.all();
        &all[..all.len() - self.sealed]
    }

    /// The size of the changes that are not sealed, and of those that are. This sorts nothing.
    pub(super) fn usage(&self) -> (Usage, Usage) {
        let sum = |list: Usage, all: &[Arc<Memtable>]| {
            let (active, sealed) = all.split_at(all.len() - self.sealed);
            let add = |sum: Usage, memtable: &Arc<Memtable>| sum + memtable.usage();
            (active.iter().fold(list, add), sealed.iter().fold(Usage::default(), add))
        };
        let written = lock(&self.written);
        if !written.memtables.is_empty() {
            return sum(written.list_usage, &written.memtables);
        }
        drop(written);
        sum(Usage::default(), self.all())
    }

    pub(super) fn last_stamp(&self) -> u64 {
        self.last_stamp
    }

    /// The stamps of the list. The range ends with the stamp of the next new entry.
    pub(super) fn unsorted_stamps(&mut self) -> Range<u64> {
        let end = self.last_stamp + 1;
        end - self.written().list.len() as u64..end
    }

    /// Replaces the entry of the list that has this stamp and key, or appends one with the next stamp.
    pub(super) fn set(&mut self, stamp: u64, (key, value): Change) {
        let place = (stamp - self.unsorted_stamps().start) as usize;
        self.last_stamp = self.last_stamp.max(stamp);
        let Written { list, list_usage, .. } = self.written();
        let value_bytes = value.as_ref().map(Bytes::len);
        if let Some((_, entry)) = list.get_mut(place) {
            list_usage.replace(entry.as_ref().map_or(0, Bytes::len), value_bytes);
            let before = entry.take();
            *entry = value.map(|value| in_place_of(before, value));
        } else {
            list_usage.add_entry(key.len() + value_bytes.unwrap_or(0));
            list.push((key, value));
        }
    }

    /// Sorts the list if it is full. This is called after each batch, so a long batch makes only one memtable. The list
    /// keeps its usual memory for the next changes, until a read or a flush sorts it.
    pub(super) fn sort_if_full(&mut self) {
        let sealed = self.sealed;
        let written = self.written();
        let has_room = written.memtables.len() - sealed < ACTIVE_MAX;
        if written.list.len() >= if has_room { UNSORTED_MAX } else { OWN_MEMTABLE_MIN } {
            written.sort(sealed);
            written.list.shrink_to(2 * UNSORTED_MAX);
        }
    }

    /// Inserts changes into the newest memtable, for an engine that has no rows and so never uses the list.
    pub(super) fn insert(&mut self, changes: impl Iterator<Item = Change>) {
        let newest = Arc::make_mut(&mut self.written().memtables[0]);
        changes.for_each(|(key, value)| newest.insert(key, value));
    }

    /// Seals all changes, and returns the memtables that were not sealed before, newest first.
    pub(super) fn seal(&mut self) -> Vec<Arc<Memtable>> {
        let active = self.active().to_vec();
        self.sealed += active.len();
        self.written().memtables.insert(0, Arc::default());
        active
    }

    /// Takes out all sealed memtables but so many of the newest.
    pub(super) fn keep_sealed(&mut self, kept: usize) -> Vec<Arc<Memtable>> {
        let flushed = std::mem::replace(&mut self.sealed, kept) - kept;
        let memtables = &mut self.written().memtables;
        memtables.split_off(memtables.len() - flushed)
    }

    fn written(&mut self) -> &mut Written {
        let written = self.written.get_mut().expect("sorting has not panicked");
        if let Some(memtables) = self.sorted.take() {
            written.memtables = memtables;
        }
        written
    }
}

impl Written {
    /// Moves the list to the memtables, of which so many are sealed.
    fn sort(&mut self, sealed: usize) {
        self.list_usage = Usage::default();
        if self.list.len() >= OWN_MEMTABLE_MIN && self.memtables.len() - sealed < ACTIVE_MAX {
            let memtable = Arc::new(Memtable::of_unsorted(&mut self.list));
            match self.memtables[0].entries() {
                0 => self.memtables[0] = memtable,
                _ => self.memtables.insert(0, memtable),
            }
        } else if !self.list.is_empty() {
            let newest = Arc::make_mut(&mut self.memtables[0]);
            let mut changes = std::mem::take(&mut self.list).into_iter();
            while changes.len() > 0 {
                let keys = changes.as_slice().iter().take(GROUP).map(|(key, _)| &key[..]);
                newest.prefetch(&keys.collect::<ArrayVec<_, GROUP>>());
                changes.by_ref().take(GROUP).for_each(|(key, value)| newest.insert(key, value));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(memtables: &mut Memtables, keys: Range<usize>) {
        for key in keys {
            let stamp = memtables.unsorted_stamps().end;
            memtables.set(stamp, (key.to_be_bytes().to_vec().into(), None));
            memtables.sort_if_full();
        }
    }

    #[test]
    fn writes_leave_a_bounded_list_and_a_bounded_number_of_memtables() {
        let mut memtables = Memtables::default();
        append(&mut memtables, 0..UNSORTED_MAX - 1);
        assert_eq!(memtables.written().memtables[0].entries(), 0, "no write has touched a tree");
        append(&mut memtables, 0..UNSORTED_MAX);
        assert_eq!(memtables.written().list.len(), UNSORTED_MAX - 1);
        for _ in 0..ACTIVE_MAX {
            append(&mut memtables, 0..OWN_MEMTABLE_MIN);
            memtables.all();
        }
        assert_eq!(memtables.all().len(), ACTIVE_MAX);
    }

    #[test]
    fn scans_between_writes_leave_one_memtable() {
        let mut memtables = Memtables::default();
        for round in 0..100 {
            append(&mut memtables, 100 * round..100 * (round + 1));
            assert_eq!(memtables.all().len(), 1);
        }
    }
}
