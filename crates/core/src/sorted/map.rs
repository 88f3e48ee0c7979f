//! An ordered map in sorted vectors.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::ops::{Bound, Index, RangeBounds};
use std::{fmt, mem};

use super::entry::{Entry, OccupiedEntry, VacantEntry};
use super::iter::{IntoIter, IntoKeys, IntoValues, Iter, IterMut, Keys, Range, Values, ValuesMut};

/// An ordered map. A small map is one sorted vector, a *run*.
///
/// A full run is split in two, so an insertion or a removal moves some kilobytes at most. A split moves the list of runs, which
/// costs little up to some millions of entries.
#[derive(Clone)]
pub struct SortedMap<K, V> {
    /// In ascending order. Only an empty map may have an empty run, which keeps its memory for the next entry.
    pub(super) runs: Vec<Vec<(K, V)>>,
    len: usize,
}

/// The place of an entry, or the end of a run.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) run: usize,
    pub(super) index: usize,
}

/// The most entries that a run holds, if each entry has this size.
const fn run_len_max(entry_bytes: usize) -> usize {
    match entry_bytes {
        0..=32 => 128,
        33..=64 => 64,
        65..=128 => 32,
        _ => 16,
    }
}

impl<K, V> SortedMap<K, V> {
    /// An empty map. It allocates nothing.
    pub const fn new() -> Self {
        Self { runs: Vec::new(), len: 0 }
    }

    /// The number of entries.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether the map has no entry.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Removes all entries, and frees their memory.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    /// The entries in the order of their keys.
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter::new(&self.runs, self.len)
    }

    /// The entries in the order of their keys, with mutable values.
    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut::new(&mut self.runs)
    }

    /// The keys in ascending order.
    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter())
    }

    /// The values in the order of their keys.
    pub fn values(&self) -> Values<'_, K, V> {
        Values(self.iter())
    }

    /// The mutable values in the order of their keys.
    pub fn values_mut(&mut self) -> ValuesMut<'_, K, V> {
        ValuesMut(self.iter_mut())
    }

    /// The keys in ascending order, without the values.
    pub fn into_keys(self) -> IntoKeys<K, V> {
        IntoKeys(self.into_iter())
    }

    /// The values in the order of their keys, without the keys.
    pub fn into_values(self) -> IntoValues<K, V> {
        IntoValues(self.into_iter())
    }

    /// The entry with the lowest key.
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.runs.first()?.first()?;
        Some((key, value))
    }

    /// The entry with the highest key.
    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.runs.last()?.last()?;
        Some((key, value))
    }

    /// The entry with the lowest key, to change or to remove.
    pub fn first_entry(&mut self) -> Option<OccupiedEntry<'_, K, V>> {
        if self.is_empty() { None } else { Some(OccupiedEntry { map: self, at: Place::default() }) }
    }

    /// Removes the entry with the lowest key, and returns it.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() { None } else { Some(self.remove_at(Place::default())) }
    }

    /// Removes the entry with the highest key, and returns it.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let Place { run, index } = self.end();
        Some(self.remove_at(Place { run, index: index.checked_sub(1)? }))
    }

    /// Removes the entries for which `keeps` returns false. It visits the entries in order.
    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &mut V) -> bool) {
        let mut at = Place::default();
        let mut takes = |key: &K, value: &mut V| Some(!keeps(key, value));
        while self.take_next(&mut at, &mut takes).is_some() {}
    }

    /// Removes the first entry from `at` on for which `takes` returns true, and leaves `at` on the entry after it.
    /// If `takes` returns `None`, the search ends. The closure is erased, so all callers share this code.
    fn take_next(&mut self, at: &mut Place, takes: &mut Takes<'_, K, V>) -> Option<(K, V)> {
        loop {
            let Some((key, value)) = self.runs.get_mut(at.run)?.get_mut(at.index) else {
                *at = Place { run: at.run + 1, index: 0 };
                continue;
            };
            if takes(key, value)? {
                return Some(self.remove_at(*at));
            }
            at.index += 1;
        }
    }

    fn end(&self) -> Place {
        match self.runs.last() {
            Some(last) => Place { run: self.runs.len() - 1, index: last.len() },
            None => Place::default(),
        }
    }

    /// Inserts an entry, and returns its value in the map.
    pub(super) fn insert_at(&mut self, mut at: Place, key: K, value: V) -> &mut V {
        let len_max = run_len_max(size_of::<(K, V)>());
        if self.runs.is_empty() {
            self.runs = vec![Vec::new()];
        } else if self.runs[at.run].len() == len_max {
            // Ascending keys are common, and leave full runs behind.
            let kept = if at.index == len_max { len_max } else { len_max / 2 };
            let upper = self.runs[at.run].split_off(kept);
            self.runs.insert(at.run + 1, upper);
            if at.index >= kept {
                at = Place { run: at.run + 1, index: at.index - kept };
            }
        }
        self.len += 1;
        let run = &mut self.runs[at.run];
        run.insert(at.index, (key, value));
        &mut run[at.index].1
    }

    pub(super) fn remove_at(&mut self, at: Place) -> (K, V) {
        self.len -= 1;
        // A short queue keeps its memory. Runs are never merged, so each of several runs must stay about half full.
        let spare_max = if self.runs.len() == 1 { 16 } else { 2 };
        let run = &mut self.runs[at.run];
        let removed = run.remove(at.index);
        if run.is_empty() && self.len > 0 {
            self.runs.remove(at.run);
        } else if run.capacity() > 2 * run.len() + spare_max {
            run.shrink_to(run.len() + run.len() / 2);
        }
        removed
    }
}

/// Decides whether an entry is removed, or returns `None` to end the search.
type Takes<'a, K, V> = dyn FnMut(&K, &mut V) -> Option<bool> + 'a;

impl<K: Ord, V> SortedMap<K, V> {
    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        Some(self.get_key_value(key)?.1)
    }

    /// The stored key that equals `key`, with its value.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let at = self.find(key).ok()?;
        let (key, value) = &self.runs[at.run][at.index];
        Some((key, value))
    }

    /// The mutable value of a key.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let at = self.find(key).ok()?;
        Some(&mut self.runs[at.run][at.index].1)
    }

    /// Whether the map has this key.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(key).is_ok()
    }

    /// Sets the value of a key, and returns the earlier value. An equal key that the map has already stays.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok(at) => Some(mem::replace(&mut self.runs[at.run][at.index].1, value)),
            Err(at) => {
                self.insert_at(at, key, value);
                None
            }
        }
    }

    /// The place of a key, to read, change, fill or empty it with one search.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        match self.find(&key) {
            Ok(at) => Entry::Occupied(OccupiedEntry { map: self, at }),
            Err(at) => Entry::Vacant(VacantEntry { map: self, at, key }),
        }
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        Some(self.remove_entry(key)?.1)
    }

    /// Removes a key, and returns the stored key with its value.
    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let at = self.find(key).ok()?;
        Some(self.remove_at(at))
    }

    /// The entries whose keys lie in a range, in order. A range that ends before its start is empty.
    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, range: R) -> Range<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let (start, end) = self.places(range.start_bound(), range.end_bound());
        Range::between(&self.runs, start, end)
    }

    /// Like [`range`](Self::range), with mutable values.
    pub fn range_mut<Q: Ord + ?Sized, R: RangeBounds<Q>>(&mut self, range: R) -> IterMut<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let (start, end) = self.places(range.start_bound(), range.end_bound());
        IterMut::between(&mut self.runs, start, end)
    }

    /// Removes and yields the entries in a range for which `takes` returns true. The entries that the iterator does not
    /// reach stay.
    pub fn extract_if(
        &mut self,
        range: impl RangeBounds<K>,
        mut takes: impl FnMut(&K, &mut V) -> bool,
    ) -> impl Iterator<Item = (K, V)> {
        let (mut at, _) = self.places(range.start_bound(), Bound::Unbounded);
        let mut takes =
            move |key: &K, value: &mut V| range.contains(key).then(|| takes(key, value));
        std::iter::from_fn(move || self.take_next(&mut at, &mut takes))
    }

    /// Removes the entries from `key` on, and returns them.
    pub fn split_off<Q: Ord + ?Sized>(&mut self, key: &Q) -> Self
    where
        K: Borrow<Q>,
    {
        let at = before(self.find(key));
        if at == self.end() {
            return Self::new();
        }
        let mut upper = Self { runs: self.runs.split_off(at.run), len: 0 };
        if at.index > 0 {
            let moved = upper.runs[0].split_off(at.index);
            self.runs.push(mem::replace(&mut upper.runs[0], moved));
        }
        upper.len = upper.runs.iter().map(Vec::len).sum();
        self.len -= upper.len;
        upper
    }

    /// Moves all entries of `other` into this map. For a key that both maps have, the value of `other` stays.
    pub fn append(&mut self, other: &mut Self) {
        match self.is_empty() {
            true => mem::swap(self, other),
            false => self.extend(mem::take(other)),
        }
    }

    /// The place of a key, or else the place where it belongs. The two binary searches are loops, because the closures of the
    /// standard search would be compiled for each map.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Place, Place>
    where
        K: Borrow<Q>,
    {
        if self.is_empty() {
            return Err(Place::default());
        }
        let (mut run, mut last) = (0, self.runs.len() - 1);
        while run < last {
            let middle = (run + last) / 2;
            let entries = &self.runs[middle];
            match key.cmp(entries[entries.len() - 1].0.borrow()) {
                Ordering::Greater => run = middle + 1,
                Ordering::Less | Ordering::Equal => last = middle,
            }
        }
        let entries = self.runs[run].as_slice();
        let (mut low, mut high) = (0, entries.len());
        while low < high {
            let index = (low + high) / 2;
            match key.cmp(entries[index].0.borrow()) {
                Ordering::Greater => low = index + 1,
                Ordering::Less => high = index,
                Ordering::Equal => return Ok(Place { run, index }),
            }
        }
        Err(Place { run, index: low })
    }

    /// The place of the first entry within the bounds, and the place behind the last.
    fn places<Q: Ord + ?Sized>(&self, start: Bound<&Q>, end: Bound<&Q>) -> (Place, Place)
    where
        K: Borrow<Q>,
    {
        let start = match start {
            Bound::Included(key) => before(self.find(key)),
            Bound::Excluded(key) => behind(self.find(key)),
            Bound::Unbounded => Place::default(),
        };
        let end = match end {
            Bound::Included(key) => behind(self.find(key)),
            Bound::Excluded(key) => before(self.find(key)),
            Bound::Unbounded => self.end(),
        };
        (start, end)
    }
}

/// The place of the first entry whose key is not below the key that was searched.
fn before(found: Result<Place, Place>) -> Place {
    let (Ok(at) | Err(at)) = found;
    at
}

/// The place behind all entries whose keys are not above the key that was searched.
fn behind(found: Result<Place, Place>) -> Place {
    match found {
        Ok(Place { run, index }) => Place { run, index: index + 1 },
        Err(at) => at,
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self).finish()
    }
}

// Equal maps may have different runs, so these five traits are not derived.
impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: PartialOrd, V: PartialOrd> PartialOrd for SortedMap<K, V> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        self.iter().partial_cmp(other)
    }
}

impl<K: Ord, V: Ord> Ord for SortedMap<K, V> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other)
    }
}

impl<K: Hash, V: Hash> Hash for SortedMap<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.len);
        for entry in self {
            entry.hash(state);
        }
    }
}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for SortedMap<K, V> {
    type Output = V;

    #[track_caller]
    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has this key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<'a, K: Ord + Copy, V: Copy> Extend<(&'a K, &'a V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (&'a K, &'a V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(*key, *value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    /// Of two values for one key, the later one stays.
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for SortedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> IntoIter<K, V> {
        IntoIter::new(self.runs, self.len)
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Iter<'a, K, V> {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut SortedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> IterMut<'a, K, V> {
        self.iter_mut()
    }
}
