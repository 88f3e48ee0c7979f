//! The ranges of keys that a map has given up, such as the other half of a split.

use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::StableSort;

use crate::may_hold_a_key;
use crate::snapshot::KeyRange;

/// Ranges in order. None is empty, and none touches another. A clone is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Dropped(Option<Arc<Vec<Range<Bytes>>>>);

impl Dropped {
    pub(crate) fn ranges(&self) -> &[Range<Bytes>] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    /// These ranges and some more, which may have any order and may overlap.
    pub(crate) fn with(&self, more: &[Range<Bytes>]) -> Self {
        let all = self.ranges().iter().chain(more).filter(|range| !range.is_empty());
        let mut all = Vec::from_iter(all.cloned());
        all.stable_sort_by_key(|range| range.start.clone());
        all.dedup_by(|next, before| {
            let touches = next.start <= before.end;
            if touches && next.end > before.end {
                before.end = next.end.clone();
            }
            touches
        });
        Dropped((!all.is_empty()).then(|| all.into()))
    }

    /// These ranges without the keys of another.
    pub(crate) fn without(&self, gap: &Range<Bytes>) -> Self {
        let sides = |it: &Range<Bytes>| {
            let below = it.start.clone()..(&it.end).min(&gap.start).clone();
            [below, (&it.start).max(&gap.end).clone()..it.end.clone()]
        };
        Dropped::default().with(&Vec::from_iter(self.ranges().iter().flat_map(sides)))
    }

    #[inline]
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.0.is_some() && self.covers(key, key)
    }

    /// Whether all keys from `first` to `last` are dropped.
    pub(crate) fn covers(&self, first: &[u8], last: &[u8]) -> bool {
        self.from(first).first().is_some_and(|it| it.start[..] <= *first && *last < it.end[..])
    }

    /// The ranges that may have keys within some bounds.
    pub(crate) fn within(&self, bounds: &impl RangeBounds<Bytes>) -> &[Range<Bytes>] {
        let rest = match bounds.start_bound() {
            Bound::Included(key) | Bound::Excluded(key) => self.from(key),
            Bound::Unbounded => self.ranges(),
        };
        let begins_in_time = |range: &Range<Bytes>| {
            may_hold_a_key(&(Bound::Included(&range.start), bounds.end_bound()))
        };
        &rest[..rest.partition_point(begins_in_time)]
    }

    /// The first keys of a range that are dropped, up to one that is not.
    pub(crate) fn first_part_of(&self, range: &Range<Bytes>) -> Option<Range<Bytes>> {
        let first = self.within(range).first()?;
        Some((&first.start).max(&range.start).clone()..(&first.end).min(&range.end).clone())
    }

    /// What is left of some bounds, in order.
    pub(crate) fn rest_of(&self, bounds: &KeyRange) -> Vec<KeyRange> {
        let (mut pieces, mut start) = (Vec::new(), bounds.0.clone());
        for range in self.within(bounds) {
            pieces.push((start, Bound::Excluded(range.start.clone())));
            start = Bound::Included(range.end.clone());
        }
        pieces.push((start, bounds.1.clone()));
        pieces.retain(may_hold_a_key);
        pieces
    }

    /// The ranges that end behind a key.
    fn from(&self, key: &[u8]) -> &[Range<Bytes>] {
        let ranges = self.ranges();
        &ranges[ranges.partition_point(|range| range.end[..] <= *key)..]
    }
}
