//! The memtable: writes that are not in a file yet.
//!
//! A copy-on-write B-tree. One thread writes. A view is only a handle on the root. While a view is held, a write copies
//! the nodes on its path; otherwise it changes the nodes in place. So an overwritten value is kept only if a view can
//! still see it.
//!
//! A node is one piece of memory. A large tree is mostly outside the processor's caches, and a search waits for each pointer
//! that it follows.

mod bulk;
mod keys;
pub(super) mod prefetch;

use std::ops::{Add, Bound};
use std::sync::Arc;

use arrayvec::ArrayVec;
use bytes::Bytes;

use keys::{Fences, Keys};

/// A key, and its new value or none if it is gone.
pub(super) type Change = (Bytes, Option<Bytes>);

/// How many entries a leaf has at most. A copy of it costs twice as many handles.
const LEAF_KEYS_MAX: usize = 32;

/// How many keys a node above the leaves has at most. There are few of these nodes, and the fewer levels they make, the
/// less a search has to wait for.
const INNER_KEYS_MAX: usize = 128;

/// What an entry costs beside its key and value, about: two handles and a number, in nodes that are two thirds full.
const ENTRY_BYTES: u64 = 120;

/// The longest value that is copied over the one that it replaces.
const IN_PLACE_BYTES_MAX: usize = 1 << 10;

/// Changes in memory, ordered by key. A clone is as the original was, and shares what neither of them changes.
#[derive(Clone)]
pub(super) struct Memtable {
    root: Node,
    usage: Usage,
}

/// The size of some changes.
#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    /// Keys and values.
    pub(super) bytes: u64,
    /// Values that were deleted. Their memory may be shared with what is still here.
    deleted_bytes: u64,
    entries: u64,
}

#[derive(Clone)]
enum Node {
    Leaf(Arc<Leaf>),
    Inner(Arc<Inner>),
}

#[derive(Clone, Default)]
struct Leaf {
    keys: Keys<LEAF_KEYS_MAX>,
    values: ArrayVec<Option<Bytes>, LEAF_KEYS_MAX>,
}

#[derive(Clone, Default)]
struct Inner {
    /// The first key that may be in each child but the first.
    keys: Keys<INNER_KEYS_MAX>,
    children: ArrayVec<Node, { INNER_KEYS_MAX + 1 }>,
}

/// What an insertion did to a node.
enum Inserted {
    /// A new entry.
    New,
    /// A new value replaces one of so many bytes.
    Replaced(usize),
    /// A new entry; and the node has become two, of which the second begins with the key.
    Split(Bytes, Node),
}

impl Default for Memtable {
    fn default() -> Self {
        Memtable { root: Node::Leaf(Arc::default()), usage: Usage::default() }
    }
}

impl Usage {
    /// Counts a new entry, whose key and value have so many bytes.
    pub(super) fn add_entry(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        self.entries += 1;
    }

    /// Counts a value, or a deletion, in place of a value of so many bytes.
    pub(super) fn replace(&mut self, before: usize, after: Option<usize>) {
        self.bytes = self.bytes + after.unwrap_or(0) as u64 - before as u64;
        self.deleted_bytes += if after.is_none() { before as u64 } else { 0 };
    }

    /// About what the changes take of memory.
    pub(super) fn footprint(self) -> u64 {
        self.bytes + self.deleted_bytes + self.entries * ENTRY_BYTES
    }
}

impl Add for Usage {
    type Output = Usage;

    fn add(self, other: Usage) -> Usage {
        Usage {
            bytes: self.bytes + other.bytes,
            deleted_bytes: self.deleted_bytes + other.deleted_bytes,
            entries: self.entries + other.entries,
        }
    }
}

impl Memtable {
    pub(super) fn insert(&mut self, key: Bytes, value: Option<Bytes>) {
        let value_bytes = value.as_ref().map(Bytes::len);
        let bytes = key.len() + value_bytes.unwrap_or(0);
        match self.root.insert(key, value, Fences::default()) {
            Inserted::Replaced(before) => return self.usage.replace(before, value_bytes),
            Inserted::New => {}
            Inserted::Split(first, right) => self.grow(first, right),
        }
        self.usage.add_entry(bytes);
    }

    /// Puts a new root above the two halves of the old one.
    #[cold]
    fn grow(&mut self, first: Bytes, right: Node) {
        let mut root = Inner::default();
        root.keys.insert(0, first);
        root.children.extend([self.root.clone(), right]);
        self.root = Node::Inner(Arc::new(root));
    }

    /// The bytes of its keys and values.
    pub(super) fn bytes(&self) -> u64 {
        self.usage.bytes
    }

    /// How many keys it changes.
    pub(super) fn entries(&self) -> u64 {
        self.usage.entries
    }

    pub(super) fn usage(&self) -> Usage {
        self.usage
    }

    /// Frees it, and calls `pause` after every few thousand entries.
    pub(super) fn free(self, mut pause: impl FnMut()) {
        free(self.root, &mut pause);
    }

    /// The change to a key, if there is one.
    pub(super) fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Inner(inner) => node = &inner.children[inner.place_of(key)],
                Node::Leaf(leaf) => return leaf.values.get(leaf.keys.search(key).ok()?),
            }
        }
    }

    /// The changes of a range, keys rising.
    pub(super) fn ascending(
        &self,
        range: &(Bound<Bytes>, Bound<Bytes>),
    ) -> impl Iterator<Item = Change> + use<'_> {
        let mut gap = Gap::seek(&self.root, &range.0, true);
        let end = range.1.clone();
        std::iter::from_fn(move || {
            gap.next().filter(|(key, _)| match &end {
                Bound::Included(end) => key <= end,
                Bound::Excluded(end) => key < end,
                Bound::Unbounded => true,
            })
        })
    }

    /// The same, keys falling.
    pub(super) fn descending(
        &self,
        range: &(Bound<Bytes>, Bound<Bytes>),
    ) -> impl Iterator<Item = Change> + use<'_> {
        let mut gap = Gap::seek(&self.root, &range.1, false);
        let start = range.0.clone();
        std::iter::from_fn(move || {
            gap.next_back().filter(|(key, _)| match &start {
                Bound::Included(start) => key >= start,
                Bound::Excluded(start) => key > start,
                Bound::Unbounded => true,
            })
        })
    }
}

impl Node {
    fn insert(&mut self, key: Bytes, value: Option<Bytes>, fences: Fences<'_>) -> Inserted {
        match self {
            Node::Leaf(leaf) => Arc::make_mut(leaf).insert(key, value, fences),
            Node::Inner(inner) => Arc::make_mut(inner).insert(key, value, fences),
        }
    }
}

impl Leaf {
    fn insert(&mut self, key: Bytes, value: Option<Bytes>, fences: Fences<'_>) -> Inserted {
        let at = match self.keys.search(&key) {
            Ok(at) => {
                let before = self.values[at].take();
                let bytes_before = before.as_ref().map_or(0, Bytes::len);
                self.values[at] = value.map(|value| in_place_of(before, value));
                return Inserted::Replaced(bytes_before);
            }
            Err(at) => at,
        };
        if self.keys.len() < LEAF_KEYS_MAX {
            self.keys.insert(at, key);
            self.values.insert(at, value);
            return Inserted::New;
        }
        self.split(at, (key, value), fences)
    }

    /// Inserts into a full leaf.
    #[cold]
    fn split(&mut self, at: usize, (key, value): Change, fences: Fences<'_>) -> Inserted {
        let middle = middle(at, LEAF_KEYS_MAX);
        let first = self.keys.get(middle).unwrap_or(&key).clone();
        let mut right = Leaf {
            keys: self.keys.split_off(middle, &first, fences),
            values: self.values.drain(middle..).collect(),
        };
        let (half, at) = if key < first { (&mut *self, at) } else { (&mut right, at - middle) };
        half.keys.insert(at, key);
        half.values.insert(at, value);
        Inserted::Split(first, Node::Leaf(Arc::new(right)))
    }
}

impl Inner {
    /// The child that a key may be in.
    fn place_of(&self, key: &[u8]) -> usize {
        self.keys.search(key).map_or_else(|at| at, |at| at + 1)
    }

    fn insert(&mut self, key: Bytes, value: Option<Bytes>, fences: Fences<'_>) -> Inserted {
        let at = self.place_of(&key);
        let around = Fences {
            low: at.checked_sub(1).and_then(|before| self.keys.get(before)).or(fences.low),
            high: self.keys.get(at).or(fences.high),
        };
        let (first, child) = match self.children[at].insert(key, value, around) {
            Inserted::Split(first, child) => (first, child),
            done => return done,
        };
        if self.keys.len() < INNER_KEYS_MAX {
            self.keys.insert(at, first);
            self.children.insert(at + 1, child);
            return Inserted::New;
        }
        self.split(at, first, child, fences)
    }

    /// Adds a child behind that at `at` to a full node.
    #[cold]
    fn split(&mut self, at: usize, first: Bytes, child: Node, fences: Fences<'_>) -> Inserted {
        // Each half keeps a key less than it has children: the one between them goes up.
        let middle = middle(at, INNER_KEYS_MAX).min(INNER_KEYS_MAX - 1);
        let between = self.keys.get(middle).expect("a full node is empty").clone();
        let mut keys = self.keys.split_off(middle, &between, fences);
        keys.remove_first();
        let mut right = Inner { keys, children: self.children.drain(middle + 1..).collect() };
        let (half, at) =
            if at <= middle { (&mut *self, at) } else { (&mut right, at - middle - 1) };
        half.keys.insert(at, first);
        half.children.insert(at + 1, child);
        Inserted::Split(between, Node::Inner(Arc::new(right)))
    }
}

/// A value in the memory of the one that it replaces, if that is as long, short, and has no other reader. Freeing the old memory
/// would leave holes all over the heap, which slow down every allocation of that size.
pub(super) fn in_place_of(before: Option<Bytes>, value: Bytes) -> Bytes {
    let fits = |before: &Bytes| before.len() == value.len() && value.len() <= IN_PLACE_BYTES_MAX;
    match before.filter(fits).map(Bytes::try_into_mut) {
        Some(Ok(mut memory)) => {
            memory.copy_from_slice(&value);
            memory.freeze()
        }
        _ => value,
    }
}

/// Frees a node, unless a view still reads it.
fn free(node: Node, pause: &mut impl FnMut()) {
    let Node::Inner(inner) = node else { return };
    let Some(Inner { children, .. }) = Arc::into_inner(inner) else { return };
    let is_above_leaves = matches!(children.first(), Some(Node::Leaf(_)));
    children.into_iter().for_each(|child| free(child, pause));
    if is_above_leaves {
        pause();
    }
}

/// Where a full node is parted into which something is to be inserted: keys that rise leave full nodes behind.
fn middle(at: usize, keys_max: usize) -> usize {
    if at == keys_max { keys_max } else { keys_max / 2 }
}

/// A gap between two entries.
struct Gap<'a> {
    /// The nodes above, from the root, each with the child that it is in.
    path: Vec<(&'a Inner, usize)>,
    leaf: &'a Leaf,
    /// How many entries of the leaf are before it.
    at: usize,
}

impl<'a> Gap<'a> {
    /// The gap at one end of a range.
    fn seek(root: &'a Node, end: &Bound<Bytes>, is_start: bool) -> Self {
        let mut path = Vec::new();
        let mut node = root;
        let leaf = loop {
            match node {
                Node::Inner(inner) => {
                    let child = match end {
                        Bound::Included(key) | Bound::Excluded(key) => inner.place_of(key),
                        Bound::Unbounded if is_start => 0,
                        Bound::Unbounded => inner.children.len() - 1,
                    };
                    path.push((&**inner, child));
                    node = &inner.children[child];
                }
                Node::Leaf(leaf) => break leaf,
            }
        };
        let at = match end {
            Bound::Unbounded if is_start => 0,
            Bound::Unbounded => leaf.keys.len(),
            Bound::Included(key) | Bound::Excluded(key) => match leaf.keys.search(key) {
                // The key itself is before the gap if it is at a start and excluded, or at an end and included.
                Ok(at) => at + usize::from(is_start == matches!(end, Bound::Excluded(_))),
                Err(at) => at,
            },
        };
        Gap { path, leaf, at }
    }

    fn next(&mut self) -> Option<Change> {
        while self.at == self.leaf.keys.len() {
            let up = self.path.iter().rposition(|(inner, at)| at + 1 < inner.children.len())?;
            self.path.truncate(up + 1);
            self.path[up].1 += 1;
            self.descend(|_| 0);
            self.at = 0;
        }
        self.at += 1;
        self.entry(self.at - 1)
    }

    fn next_back(&mut self) -> Option<Change> {
        while self.at == 0 {
            let up = self.path.iter().rposition(|(_, at)| *at > 0)?;
            self.path.truncate(up + 1);
            self.path[up].1 -= 1;
            self.descend(|inner| inner.children.len() - 1);
            self.at = self.leaf.keys.len();
        }
        self.at -= 1;
        self.entry(self.at)
    }

    /// Goes to a leaf below the end of the path.
    fn descend(&mut self, choose: impl Fn(&Inner) -> usize) {
        while let Some((inner, at)) = self.path.last() {
            match &inner.children[*at] {
                Node::Inner(below) => self.path.push((below, choose(below))),
                Node::Leaf(leaf) => {
                    self.leaf = leaf;
                    return;
                }
            }
        }
    }

    fn entry(&self, at: usize) -> Option<Change> {
        Some((self.leaf.keys.get(at)?.clone(), self.leaf.values.get(at)?.clone()))
    }
}

#[cfg(test)]
mod tests;
