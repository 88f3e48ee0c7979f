//! An ordered map whose copies share their entries.
//!
//! Each API of a node keeps a copy of the users, so the store must copy them before every change. With this map, the copy takes
//! constant time, and the change builds only the nodes on the path to its entry. The map is an AVL tree of immutable nodes.

use std::borrow::Borrow;
use std::cell::Cell;
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

thread_local! {
    static STEPS: Cell<u64> = const { Cell::new(0) };
}

/// See the module.
pub struct SharedMap<K, V> {
    root: Tree<K, V>,
    len: usize,
}

type Tree<K, V> = Option<Arc<Node<K, V>>>;

struct Node<K, V> {
    entry: Arc<(K, V)>,
    /// The lower keys, and the higher keys. Their heights differ by at most one.
    children: [Tree<K, V>; 2],
    height: u8,
}

/// The entries of a [`SharedMap`] in the order of their keys.
pub struct Iter<'a, K, V> {
    /// The nodes whose entries and higher keys are still to come. The last one is next.
    path: Vec<&'a Node<K, V>>,
}

/// A set of pairs that finds the names under a key, such as the roles of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NameIndex(SharedMap<(String, String), ()>);

/// How many nodes this thread has built or iterated over, in all maps. Tests measure the work of a change by it.
pub fn steps() -> u64 {
    STEPS.get()
}

impl<K, V> SharedMap<K, V> {
    /// The number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the map has no entry.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// All entries.
    pub fn iter(&self) -> Iter<'_, K, V> {
        self.iter_from(&|_| true)
    }

    /// The entries from the first key on that `is_reached` accepts. It must accept all higher keys too.
    pub fn iter_from(&self, is_reached: &dyn Fn(&K) -> bool) -> Iter<'_, K, V> {
        let mut iter = Iter { path: Vec::new() };
        iter.descend(&self.root, is_reached);
        iter
    }

    /// The keys in ascending order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// The values in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
}

impl<K: Ord, V> SharedMap<K, V> {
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
        let mut node = self.root.as_ref()?;
        loop {
            match key.cmp(node.entry.0.borrow()) {
                Ordering::Equal => return Some((&node.entry.0, &node.entry.1)),
                order => node = node.children[usize::from(order.is_gt())].as_ref()?,
            }
        }
    }

    /// Whether the map has this key.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// Sets the value of a key.
    pub fn insert(&mut self, key: K, value: V) {
        self.len += usize::from(!self.contains_key(&key));
        let entry = Arc::new((key, value));
        self.root = with(&self.root, &|other| entry.0.cmp(other), Some(&entry));
    }

    /// Removes a key. Returns whether the map had it.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        let had = self.contains_key(key);
        if had {
            self.len -= 1;
            self.root = with(&self.root, &|other: &K| key.cmp(other.borrow()), None);
        }
        had
    }
}

impl NameIndex {
    /// Adds or removes a pair.
    pub(crate) fn set(&mut self, key: &str, name: &str, is_present: bool) {
        let pair = (key.to_owned(), name.to_owned());
        if is_present {
            self.0.insert(pair, ());
        } else {
            self.0.remove(&pair);
        }
    }

    /// The names under a key.
    pub(crate) fn get<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a String> + Clone {
        let pairs = self.0.iter_from(&|(other, _)| other.as_str() >= key);
        pairs.map_while(move |((other, name), ())| (other == key).then_some(name))
    }

    /// The names under all keys up to this one.
    pub(crate) fn up_to(&self, last: String) -> impl Iterator<Item = &String> {
        self.0.keys().map_while(move |(key, name)| (*key <= last).then_some(name))
    }
}

/// A tree in which the key that `compare` looks for has this entry, or none.
fn with<K, V>(
    tree: &Tree<K, V>,
    compare: &dyn Fn(&K) -> Ordering,
    entry: Option<&Arc<(K, V)>>,
) -> Tree<K, V> {
    let Some(top) = tree else { return node(entry?, [None, None]) };
    let mut children = top.children.clone();
    match (compare(&top.entry.0), entry) {
        (Ordering::Equal, Some(entry)) => node(entry, children),
        (Ordering::Equal, None) => {
            let Some(mut next) = top.children[1].as_ref() else { return children[0].take() };
            while let Some(lower) = &next.children[0] {
                next = lower;
            }
            let is_next = |key: &K| match std::ptr::eq(key, &next.entry.0) {
                true => Ordering::Equal,
                false => Ordering::Less,
            };
            children[1] = with(&children[1], &is_next, None);
            balanced(&next.entry, children)
        }
        (order, _) => {
            let side = usize::from(order.is_gt());
            children[side] = with(&children[side], compare, entry);
            balanced(&top.entry, children)
        }
    }
}

/// A node over children whose heights differ by at most two.
fn balanced<K, V>(entry: &Arc<(K, V)>, mut children: [Tree<K, V>; 2]) -> Tree<K, V> {
    let side = usize::from(height(&children[1]) > height(&children[0]));
    let is_heavy = height(&children[side]) > height(&children[1 - side]) + 1;
    let Some(heavy) = children[side].clone().filter(|_| is_heavy) else {
        return node(entry, children);
    };
    if height(&heavy.children[1 - side]) > height(&heavy.children[side]) {
        children[side] = rotated(&heavy.entry, heavy.children.clone(), 1 - side);
    }
    rotated(entry, children, side)
}

/// The tree of an entry and its children, with the child on one side at the top.
fn rotated<K, V>(entry: &Arc<(K, V)>, mut children: [Tree<K, V>; 2], side: usize) -> Tree<K, V> {
    let Some(top) = children[side].take() else { return node(entry, children) };
    let mut of_top = top.children.clone();
    children[side] = of_top[1 - side].take();
    of_top[1 - side] = node(entry, children);
    node(&top.entry, of_top)
}

#[inline(never)]
fn node<K, V>(entry: &Arc<(K, V)>, children: [Tree<K, V>; 2]) -> Tree<K, V> {
    STEPS.set(STEPS.get() + 1);
    let height = 1 + height(&children[0]).max(height(&children[1]));
    Some(Arc::new(Node { entry: entry.clone(), children, height }))
}

fn height<K, V>(tree: &Tree<K, V>) -> u8 {
    tree.as_ref().map_or(0, |node| node.height)
}

impl<'a, K, V> Iter<'a, K, V> {
    fn descend(&mut self, mut tree: &'a Tree<K, V>, is_reached: &dyn Fn(&K) -> bool) {
        while let Some(node) = tree {
            let is_wanted = is_reached(&node.entry.0);
            self.path.extend(is_wanted.then_some(&**node));
            tree = &node.children[usize::from(!is_wanted)];
        }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        STEPS.set(STEPS.get() + 1);
        let node = self.path.pop()?;
        self.descend(&node.children[1], &|_| true);
        Some((&node.entry.0, &node.entry.1))
    }
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Iter { path: self.path.clone() }
    }
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap { root: None, len: 0 }
    }
}

impl<K, V> Clone for SharedMap<K, V> {
    fn clone(&self) -> Self {
        SharedMap { root: self.root.clone(), len: self.len }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = SharedMap::default();
        entries.into_iter().for_each(|(key, value)| map.insert(key, value));
        map
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for SharedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::SortedMap;

    use super::*;

    fn is_balanced(tree: &Tree<u64, u64>) -> bool {
        tree.as_ref().is_none_or(|it| {
            height(&it.children[0]).abs_diff(height(&it.children[1])) <= 1
                && it.children.iter().all(is_balanced)
        })
    }

    #[test]
    fn it_is_a_balanced_sorted_map_and_a_change_leaves_its_copies_alone() {
        let (mut map, mut model, mut random) = (SharedMap::default(), SortedMap::new(), 1u64);
        for step in 0..3000 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let (key, copy, before) = ((random >> 33) % 200, map.clone(), model.clone());
            if random >> 62 < 2 {
                assert_eq!(map.remove(&key), model.remove(&key).is_some());
            } else {
                map.insert(key, step);
                model.insert(key, step);
            }
            assert!(is_balanced(&map.root) && map.len() == model.len());
            assert!(map.iter().eq(model.iter()) && copy.iter().eq(before.iter()));
            assert!(map.iter_from(&|other| *other >= key).eq(model.range(key..)));
        }
    }
}
