//! Builds an ordered map without a sort.

use std::collections::BTreeMap;

/// Collects pairs into a [`BTreeMap`] with less code than [`Iterator::collect`], which compiles a stable sort of some
/// kilobytes for each place that calls it.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// The map of the pairs. Of two values for one key, the later one stays.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}
