//! One direction of a scan. It reads cached ranges where there are any (`ranges`), and merges memtables and tables between
//! them. Where a merge has met many dead entries, the cursor caches the range.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::cut::Cut;
use super::memtable::Change;
use super::scan::{Merge, Snapshot};
use super::span::{Pair, Span};
use crate::Result;

/// A stretch ends once its pairs have so many bytes, since it keeps them in memory.
const STRETCH_BYTES_MAX: usize = 256 << 10;

/// The newest change to each key of a range. Deletions in cached ranges are left out.
pub(super) struct Cursor<'a> {
    snapshot: &'a Snapshot,
    is_rising: bool,
    /// Where the present part ends, and the next begins.
    at: Cut,
    /// Where the last part ends: at the start of the range, if keys fall.
    end: Cut,
    part: Option<Part<'a>>,
    /// For [`Resources::steps`](super::Resources::steps).
    steps: u64,
}

enum Part<'a> {
    /// The places of the pairs that are left.
    Cached(Arc<Span>, Range<usize>),
    Merged {
        merge: Merge<'a>,
        stretch: Stretch,
        ends_at_span: bool,
    },
}

/// The keys that a merge has passed last, which may become a span.
struct Stretch {
    from: Cut,
    /// The last key that was passed, live or not.
    last: Option<Bytes>,
    /// All live pairs, in the order of the scan.
    pairs: Vec<(Bytes, Bytes)>,
    bytes: usize,
    /// How many dead entries were passed.
    waste: u64,
    begins_at_span: bool,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(snapshot: &'a Snapshot, (start, end): (Cut, Cut), is_rising: bool) -> Self {
        let (at, end) = if is_rising { (start, end) } else { (end, start) };
        Cursor { snapshot, is_rising, at, end, part: None, steps: 0 }
    }

    /// The key of the pair that it has just given.
    pub(super) fn last_key(&self) -> Option<&Bytes> {
        match self.part.as_ref()? {
            Part::Cached(span, places) => {
                let place = if self.is_rising { places.start.checked_sub(1)? } else { places.end };
                span.pairs().get(place).map(|pair| &pair.key)
            }
            Part::Merged { stretch, .. } => stretch.last.as_ref().or(stretch.from.key()),
        }
    }

    /// Whether the scan comes to one cut before another.
    fn precedes(&self, one: &Cut, other: &Cut) -> bool {
        if self.is_rising { one < other } else { one > other }
    }

    /// Begins the next part, if the range has more.
    fn open(&mut self, begins_at_span: bool) -> Option<Part<'a>> {
        if !self.precedes(&self.at, &self.end) {
            return None;
        }
        let span = self.snapshot.ranges.next(&self.at, self.is_rising);
        let (border, is_cached) = match span.as_deref() {
            None => (&self.end, false),
            Some(Span { start, end, .. }) => {
                let (near, far) = if self.is_rising { (start, end) } else { (end, start) };
                if self.precedes(&self.at, near) { (near, false) } else { (far, true) }
            }
        };
        let is_inside = self.precedes(border, &self.end);
        let upto = if is_inside { border } else { &self.end }.clone();
        let from = std::mem::replace(&mut self.at, upto);
        let (start, end) = if self.is_rising { (&from, &self.at) } else { (&self.at, &from) };
        if let Some(span) = span.filter(|_| is_cached) {
            span.note_read();
            self.steps += 1;
            let places = span.places(start, end);
            return Some(Part::Cached(span, places));
        }
        let merge = self.snapshot.merge(&start.upto(end), self.is_rising);
        let stretch = Stretch::new(from, begins_at_span);
        Some(Part::Merged { merge, stretch, ends_at_span: is_inside })
    }

    /// Ends the present part. `is_complete` says that all its keys were passed.
    fn close(&mut self, is_complete: bool) {
        let Some(Part::Merged { merge, mut stretch, ends_at_span }) = self.part.take() else {
            return;
        };
        self.steps += merge.entries_read();
        let upto = match is_complete {
            true => Some(self.at.clone()),
            false => stretch.last.take().map(|last| Cut::past(last, self.is_rising)),
        };
        if let Some(upto) = upto {
            stretch.end(self.snapshot, upto, self.is_rising, is_complete && ends_at_span);
        }
    }
}

impl Iterator for Cursor<'_> {
    type Item = Result<Change>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match &mut self.part {
                None => {}
                Some(Part::Cached(span, places)) => {
                    let place = if self.is_rising { places.next() } else { places.next_back() };
                    if let Some(place) = place {
                        self.steps += 1;
                        let Pair { key, value } = span.pairs()[place].clone();
                        let value =
                            value.map_or_else(|| self.snapshot.get(&key), |it| Ok(Some(it)));
                        return Some(value.map(|value| (key, value)));
                    }
                }
                Some(Part::Merged { merge, stretch, .. }) => {
                    let hidden_before = merge.entries_hidden();
                    match merge.next() {
                        Some(Ok(change)) => {
                            stretch.waste += merge.entries_hidden() - hidden_before;
                            stretch.pass(self.snapshot, &change, self.is_rising);
                            return Some(Ok(change));
                        }
                        Some(Err(error)) => {
                            // A merge that has failed skips keys, so nothing more may be cached of it.
                            (self.part, self.at) = (None, self.end.clone());
                            return Some(Err(error));
                        }
                        None => {}
                    }
                }
            }
            let is_at_span = matches!(self.part, Some(Part::Cached(..)));
            self.close(true);
            self.part = Some(self.open(is_at_span)?);
        }
    }
}

impl Drop for Cursor<'_> {
    /// Most scans of a queue end at the first live key.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.close(false);
            self.snapshot.steps.add(self.steps);
        }
    }
}

impl Stretch {
    fn new(from: Cut, begins_at_span: bool) -> Self {
        Stretch { from, last: None, pairs: Vec::new(), bytes: 0, waste: 0, begins_at_span }
    }

    fn pass(&mut self, snapshot: &Snapshot, (key, value): &Change, is_rising: bool) {
        let Some(value) = value else {
            self.waste += 1;
            self.last = Some(key.clone());
            return;
        };
        if self.waste == 0 && !self.begins_at_span {
            // A scan that meets no dead entry keeps no pair.
            self.from = Cut::past(key.clone(), is_rising);
            return;
        }
        self.last = Some(key.clone());
        self.pairs.push((key.clone(), value.clone()));
        self.bytes += key.len() + value.len();
        if self.pairs.len() >= snapshot.ranges.limits.span_pairs || self.bytes >= STRETCH_BYTES_MAX
        {
            let upto = Cut::past(key.clone(), is_rising);
            let full = std::mem::replace(self, Stretch::new(upto.clone(), false));
            self.begins_at_span = full.end(snapshot, upto, is_rising, false);
        }
    }

    /// Caches the stretch if that is worth it. Returns whether it was cached.
    fn end(mut self, snapshot: &Snapshot, upto: Cut, is_rising: bool, ends_at_span: bool) -> bool {
        let waste_min = snapshot.ranges.limits.waste_min;
        let live = self.pairs.len() as u64;
        let is_worth_it = match (self.begins_at_span, ends_at_span) {
            // Each hole between two spans costs a search in all memtables and tables.
            (true, true) => true,
            (true, false) | (false, true) => self.waste >= (waste_min / 4).max(live / 2).max(1),
            (false, false) => self.waste >= waste_min.max(live / 2).max(1),
        };
        if !is_worth_it {
            return false;
        }
        let (start, end) = if is_rising { (&self.from, &upto) } else { (&upto, &self.from) };
        if !is_rising {
            self.pairs.reverse();
        }
        let is_cached = snapshot.ranges.add(start, end, &self.pairs, self.waste);
        snapshot.steps.add(if is_cached { live } else { 0 });
        is_cached
    }
}
