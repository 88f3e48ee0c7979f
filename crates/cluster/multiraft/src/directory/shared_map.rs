//! An ordered map whose clones share their memory.
//!
//! The entries are in sorted chunks. A change copies one chunk and the list of chunks, and a comparison skips the shared chunks.

use std::borrow::Borrow;
use std::sync::Arc;

/// A chunk is split when it is longer than this and than the list of chunks. So both grow with the square root of the entries.
const SHORT_CHUNK_ENTRIES: usize = 16;

/// Consecutive entries, at least one.
type Chunk<K, V> = Arc<Vec<(K, V)>>;

/// An ordered map that is cloned in constant time.
#[derive(Clone, Debug)]
pub struct SharedMap<K, V>(Arc<Vec<Chunk<K, V>>>);

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap(Arc::default())
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (chunk, place) = self.find(key);
        place.ok().map(|place| &self.0[chunk][place].1)
    }

    /// All values, in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().flat_map(|chunk| chunk.iter()).map(|(_, value)| value)
    }

    /// The values from a key on.
    pub fn values_from<'a, Q: Ord + ?Sized>(
        &'a self,
        key: &Q,
    ) -> impl Iterator<Item = &'a V> + use<'a, K, V, Q>
    where
        K: Borrow<Q>,
    {
        let (chunk, Ok(place) | Err(place)) = self.find(key);
        self.0[chunk..].iter().flat_map(|chunk| chunk.iter()).skip(place).map(|(_, value)| value)
    }

    /// Sets the value of a key.
    pub fn insert(&mut self, key: K, value: V) {
        let (chunk, place) = self.find(&key);
        let chunks = Arc::make_mut(&mut self.0);
        if chunks.is_empty() {
            chunks.push(Arc::default());
        }
        let entries_max = chunks.len().max(SHORT_CHUNK_ENTRIES);
        let entries = Arc::make_mut(&mut chunks[chunk]);
        match place {
            Ok(place) => entries[place].1 = value,
            Err(place) => entries.insert(place, (key, value)),
        }
        if entries.len() > entries_max {
            let upper = entries.split_off(entries.len() / 2);
            entries.shrink_to_fit();
            chunks.insert(chunk + 1, Arc::new(upper));
        }
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (chunk, Ok(place)) = self.find(key) else { return None };
        let chunks = Arc::make_mut(&mut self.0);
        let (_, value) = Arc::make_mut(&mut chunks[chunk]).remove(place);
        if chunks[chunk].is_empty() {
            chunks.remove(chunk);
        }
        Some(value)
    }

    /// The values that another map does not have under the same keys.
    pub(super) fn difference(&self, other: &Self) -> Vec<&V>
    where
        V: PartialEq,
    {
        let (mut values, mut next) = (Vec::new(), 0);
        for chunk in self.0.iter() {
            let is_shared = |at: usize| other.0.get(at).is_some_and(|it| Arc::ptr_eq(it, chunk));
            let at = if is_shared(next) { next } else { other.find(&chunk[0].0).0 };
            if !is_shared(at) {
                let mut others = other.0[at..].iter().flat_map(|it| it.iter()).peekable();
                for (key, value) in chunk.iter() {
                    while others.next_if(|it| it.0 < *key).is_some() {}
                    if others.next_if(|it| it.0 == *key).is_none_or(|it| it.1 != *value) {
                        values.push(value);
                    }
                }
            }
            next = at + 1;
        }
        values
    }

    /// The chunk that a key belongs to, and the result of a binary search in that chunk.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        let compare = |entry: &(K, V)| Q::cmp(entry.0.borrow(), key);
        let chunk = self.0.partition_point(|it| compare(&it[0]).is_le()).saturating_sub(1);
        (chunk, self.0.get(chunk).map_or(Err(0), |it| it.binary_search_by(compare)))
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::SortedMap;

    use super::*;

    #[test]
    fn it_behaves_as_an_ordered_map_and_a_change_copies_at_most_two_chunks() {
        let (mut map, mut model) = (SharedMap::<u32, u32>::default(), SortedMap::new());
        for step in 0..6_000_u32 {
            let (earlier, key) = (map.clone(), step * 7_919 % 2_000);
            let new = (step < 3_000).then_some(step);
            let old = if new.is_some() {
                map.insert(key, step);
                model.insert(key, step)
            } else {
                map.remove(&key);
                model.remove(&key)
            };
            assert_eq!(map.difference(&earlier), Vec::from_iter(&new));
            assert_eq!(earlier.difference(&map), Vec::from_iter(&old));
            assert!(
                map.0.iter().filter(|it| !earlier.0.iter().any(|old| Arc::ptr_eq(it, old))).count()
                    <= 2
            );
            if step % 100 == 0 {
                assert!(map.values().eq(model.values()));
                assert!(map.values_from(&key).eq(model.range(key..).map(|(_, value)| value)));
            }
        }
    }
}
