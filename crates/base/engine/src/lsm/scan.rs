//! Reads the map as it was at one moment: it merges the changes in memory with those in files.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::cursor::Cursor;
use super::cut::Cut;
use super::memtable::Change;
use super::memtables::Memtables;
use super::ranges::Ranges;
use super::resources::StepCounter;
use super::tables::Tables;
use crate::Result;
use crate::dropped::Dropped;

/// Everything that a read looks at.
#[derive(Clone)]
pub(super) struct Snapshot {
    pub(super) memtables: Memtables,
    pub(super) tables: Arc<Tables>,
    /// The ranges whose changes in the above do not count.
    pub(super) dropped: Dropped,
    /// Some ranges of the above once more, without their dead entries.
    pub(super) ranges: Arc<Ranges>,
    pub(super) steps: StepCounter,
}

pub(super) type Source<'a> = Box<dyn Iterator<Item = Result<Change>> + 'a>;

impl Snapshot {
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        if self.dropped.contains(key) {
            return Ok(None);
        }
        match self.memtables.all().iter().find_map(|memtable| memtable.get(key)) {
            Some(value) => Ok(value.clone()),
            None => {
                self.steps.add_table_read();
                Ok(self.tables.get(key)?.flatten())
            }
        }
    }

    /// Whether it has no change at all, in memory or in a file.
    pub(super) fn is_empty(&self) -> bool {
        self.memtables.all().iter().all(|memtable| memtable.entries() == 0)
            && self.tables.ids().next().is_none()
    }

    /// The pairs of a range.
    pub(super) fn scan(&self, range: (Bound<Bytes>, Bound<Bytes>)) -> Scan<'_> {
        Scan {
            snapshot: self,
            is_over: false,
            range: Cut::around(range),
            rising: None,
            falling: None,
        }
    }

    /// The pairs of a range and the deletions that have to be stepped over, keys rising.
    pub(super) fn pass(
        &self,
        range: (Bound<Bytes>, Bound<Bytes>),
    ) -> impl Iterator<Item = Result<Change>> + '_ {
        Cursor::new(self, Cut::around(range), true)
    }

    /// The newest change to each key of a range, from memtables and tables.
    pub(super) fn merge(&self, range: &(Bound<Bytes>, Bound<Bytes>), is_rising: bool) -> Merge<'_> {
        Merge::new(self.sources(range, is_rising), is_rising)
    }

    /// The changes of a range in each memtable and run, newest first.
    pub(super) fn sources<'a>(
        &'a self,
        range: &(Bound<Bytes>, Bound<Bytes>),
        is_rising: bool,
    ) -> impl Iterator<Item = Source<'a>> {
        let (whole, pieces) = match self.dropped.within(range) {
            [] => (Some(self.all_sources(range, is_rising)), Vec::new()),
            _ => (None, self.sources_around_dropped(range, is_rising)),
        };
        whole.into_iter().flatten().chain(pieces)
    }

    /// The same, with the changes of dropped ranges.
    pub(super) fn all_sources<'a>(
        &'a self,
        range: &(Bound<Bytes>, Bound<Bytes>),
        is_rising: bool,
    ) -> impl Iterator<Item = Source<'a>> {
        let in_memory = self.memtables.all().iter().map(move |memtable| -> Source<'a> {
            if is_rising {
                Box::new(memtable.ascending(range).map(Ok))
            } else {
                Box::new(memtable.descending(range).map(Ok))
            }
        });
        in_memory.chain(self.tables.sources(range, is_rising))
    }
}

/// The pairs of a range, from both ends. Each end has a cursor of its own, begun when it is first asked; they are over
/// where they meet.
pub(super) struct Scan<'a> {
    snapshot: &'a Snapshot,
    range: (Cut, Cut),
    rising: Option<Cursor<'a>>,
    falling: Option<Cursor<'a>>,
    is_over: bool,
}

impl Scan<'_> {
    fn step(&mut self, is_rising: bool) -> Option<Result<(Bytes, Bytes)>> {
        if self.is_over {
            return None;
        }
        let cursor = if is_rising { &mut self.rising } else { &mut self.falling };
        let cursor =
            cursor.get_or_insert_with(|| Cursor::new(self.snapshot, self.range.clone(), is_rising));
        let found = cursor.find(|change| !matches!(change, Ok((_, None))));
        let (key, value) = match found {
            Some(Ok((key, Some(value)))) => (key, value),
            Some(Err(error)) => {
                self.is_over = true;
                return Some(Err(error));
            }
            Some(Ok((_, None))) | None => {
                self.is_over = true;
                return None;
            }
        };
        let has_met = if is_rising {
            self.falling.as_ref().and_then(Cursor::last_key).is_some_and(|high| key >= *high)
        } else {
            self.rising.as_ref().and_then(Cursor::last_key).is_some_and(|low| key <= *low)
        };
        if has_met {
            self.is_over = true;
            return None;
        }
        Some(Ok((key, value)))
    }
}

impl Iterator for Scan<'_> {
    type Item = Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step(true)
    }
}

impl DoubleEndedIterator for Scan<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.step(false)
    }
}

/// Sources merged in one direction. Of several changes to one key the first source's counts.
pub(super) struct Merge<'a> {
    /// Each with its *head*: the change that was read from it, and not passed on yet.
    sources: Vec<(Source<'a>, Option<Change>)>,
    /// The places of the sources that have not ended. Those with heads come first, and the next head is the last of them.
    order: Vec<usize>,
    with_heads: usize,
    is_rising: bool,
    entries_read: u64,
    entries_hidden: u64,
}

impl<'a> Merge<'a> {
    pub(super) fn new(sources: impl Iterator<Item = Source<'a>>, is_rising: bool) -> Self {
        let sources = Vec::from_iter(sources.map(|source| (source, None)));
        let order = (0..sources.len()).collect();
        Merge { sources, order, with_heads: 0, is_rising, entries_read: 0, entries_hidden: 0 }
    }

    /// How many entries the sources have yielded.
    pub(super) fn entries_read(&self) -> u64 {
        self.entries_read
    }

    /// How many entries were skipped for a newer change to their key.
    pub(super) fn entries_hidden(&self) -> u64 {
        self.entries_hidden
    }

    /// Reads the next change of each source that lacks one, and drops the sources that have ended. Reading any earlier could
    /// load a long value that the caller never asks for.
    fn fill_heads(&mut self) -> Result<()> {
        while let Some(&place) = self.order.get(self.with_heads) {
            let (source, head) = &mut self.sources[place];
            *head = source.next().transpose()?;
            if head.is_none() {
                *source = Box::new(std::iter::empty());
                self.order.remove(self.with_heads);
                continue;
            }
            self.entries_read += 1;
            let is_later = |other: &usize| self.precedes(place, *other);
            // Neighbouring keys often come from one source, so the last place is tried first.
            if let Some((next, later)) = self.order[..self.with_heads].split_last()
                && !is_later(next)
            {
                let at = later.partition_point(is_later);
                self.order.copy_within(at..self.with_heads, at + 1);
                self.order[at] = place;
            }
            self.with_heads += 1;
        }
        Ok(())
    }

    /// Whether the head of one source comes before that of another.
    fn precedes(&self, place: usize, other: usize) -> bool {
        let key = |place: usize| self.sources[place].1.as_ref().map(|(key, _)| &key[..]);
        let by_key = key(place).cmp(&key(other));
        (if self.is_rising { by_key } else { by_key.reverse() }).then(place.cmp(&other)).is_lt()
    }

    /// Takes the next head, if it meets a condition.
    fn take_head(&mut self, is_wanted: impl FnOnce(&mut Change) -> bool) -> Option<Change> {
        let next = *self.order[..self.with_heads].last()?;
        let head = self.sources[next].1.take_if(is_wanted)?;
        self.with_heads -= 1;
        Some(head)
    }

    fn step(&mut self) -> Result<Option<Change>> {
        self.fill_heads()?;
        let Some(change) = self.take_head(|_| true) else { return Ok(None) };
        while self.take_head(|older| older.0 == change.0).is_some() {
            self.entries_hidden += 1;
        }
        Ok(Some(change))
    }
}

impl Iterator for Merge<'_> {
    type Item = Result<Change>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step().transpose()
    }
}
