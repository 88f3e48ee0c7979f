//! The place of one key in a map.

use super::map::{Place, SortedMap};

/// The place of one key in a [`SortedMap`].
pub enum Entry<'a, K, V> {
    /// The map lacks the key.
    Vacant(VacantEntry<'a, K, V>),
    /// The map has the key.
    Occupied(OccupiedEntry<'a, K, V>),
}

/// The place where a key belongs.
pub struct VacantEntry<'a, K, V> {
    pub(super) map: &'a mut SortedMap<K, V>,
    pub(super) at: Place,
    pub(super) key: K,
}

/// A key with its value in a map.
pub struct OccupiedEntry<'a, K, V> {
    pub(super) map: &'a mut SortedMap<K, V>,
    pub(super) at: Place,
}

impl<'a, K, V> Entry<'a, K, V> {
    /// The key's value. If the key has none, it gets `value`.
    pub fn or_insert(self, value: V) -> &'a mut V {
        match self {
            Entry::Vacant(entry) => entry.insert(value),
            Entry::Occupied(entry) => entry.into_mut(),
        }
    }

    /// The key's value. If the key has none, it gets the result of `make`.
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        match self {
            Entry::Vacant(entry) => entry.insert(make()),
            Entry::Occupied(entry) => entry.into_mut(),
        }
    }

    /// Like [`or_insert_with`](Self::or_insert_with), but `make` sees the key.
    pub fn or_insert_with_key(self, make: impl FnOnce(&K) -> V) -> &'a mut V {
        match self {
            Entry::Vacant(entry) => {
                let value = make(&entry.key);
                entry.insert(value)
            }
            Entry::Occupied(entry) => entry.into_mut(),
        }
    }

    /// The key's value. If the key has none, it gets the default.
    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }

    /// Changes the key's value, if the key has one.
    pub fn and_modify(mut self, change: impl FnOnce(&mut V)) -> Self {
        if let Entry::Occupied(entry) = &mut self {
            change(entry.get_mut());
        }
        self
    }
}

impl<'a, K, V> VacantEntry<'a, K, V> {
    /// The key that the map lacks.
    pub fn key(&self) -> &K {
        &self.key
    }

    /// Gives the key a value, and returns that value in the map.
    pub fn insert(self, value: V) -> &'a mut V {
        self.map.insert_at(self.at, self.key, value)
    }
}

impl<'a, K, V> OccupiedEntry<'a, K, V> {
    /// The stored key.
    pub fn key(&self) -> &K {
        &self.map.runs[self.at.run][self.at.index].0
    }

    /// The value.
    pub fn get(&self) -> &V {
        &self.map.runs[self.at.run][self.at.index].1
    }

    /// The mutable value.
    pub fn get_mut(&mut self) -> &mut V {
        &mut self.map.runs[self.at.run][self.at.index].1
    }

    /// The mutable value, for as long as the map is borrowed.
    pub fn into_mut(self) -> &'a mut V {
        &mut self.map.runs[self.at.run][self.at.index].1
    }

    /// Replaces the value, and returns the earlier one.
    pub fn insert(&mut self, value: V) -> V {
        std::mem::replace(self.get_mut(), value)
    }

    /// Removes the key, and returns its value.
    pub fn remove(self) -> V {
        self.remove_entry().1
    }

    /// Removes the key, and returns it with its value.
    pub fn remove_entry(self) -> (K, V) {
        self.map.remove_at(self.at)
    }
}
