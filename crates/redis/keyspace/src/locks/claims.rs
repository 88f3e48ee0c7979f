//! A multiset of footprints, indexed by key.

use quorate_core::SortedMap;
use quorate_redis::footprint::Footprint;
use quorate_redis::slot::Position;

#[derive(Default)]
pub(super) struct Claims {
    by_key: SortedMap<Position, Count>,
    /// The footprints with all keys, and those with any.
    whole: Count,
    any: Count,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Count {
    readers: i32,
    writers: i32,
}

impl Claims {
    pub(super) fn add(&mut self, footprint: &Footprint) {
        self.change(footprint, 1);
    }

    pub(super) fn remove(&mut self, footprint: &Footprint) {
        self.change(footprint, -1);
    }

    /// Adds keys to a footprint that was added before.
    pub(super) fn grow(&mut self, before: &Footprint, more: &Footprint) {
        let any = self.any;
        self.add(more);
        if !before.is_empty() {
            self.any = any;
        }
    }

    /// Whether a footprint [conflicts](Footprint::conflicts_with) with one of them.
    pub(super) fn exclude(&self, footprint: &Footprint) -> bool {
        self.exclude_as(footprint, footprint.writes)
    }

    /// The same if it wrote its keys, or only read them.
    pub(super) fn exclude_as(&self, footprint: &Footprint, writes: bool) -> bool {
        let excludes = |count: &Count| count.writers > 0 || (writes && count.readers > 0);
        !footprint.is_empty()
            && excludes(&self.any)
            && (footprint.is_whole
                || excludes(&self.whole)
                || footprint.keys.iter().filter_map(|key| self.by_key.get(key)).any(excludes))
    }

    fn change(&mut self, footprint: &Footprint, by: i32) {
        let change = |count: &mut Count| {
            *if footprint.writes { &mut count.writers } else { &mut count.readers } += by
        };
        if !footprint.is_empty() {
            change(&mut self.any);
        }
        if footprint.is_whole {
            return change(&mut self.whole);
        }
        for key in &footprint.keys {
            let count = self.by_key.entry(*key).or_default();
            change(count);
            if *count == Count::default() {
                self.by_key.remove(key);
            }
        }
    }
}
