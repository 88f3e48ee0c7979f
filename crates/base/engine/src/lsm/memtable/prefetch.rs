//! Brings what a flush or the searches for several keys will read into the processor's caches.
//!
//! One search is a chain of cache misses, each of which must wait for the one before. The chains of different keys are
//! independent. So this takes one step of all of them in a tight loop, in which the processor overlaps the misses (Chen,
//! Ailamaki, Gibbons and Mowry, "Improving hash join performance through prefetching", 2004: group prefetching). Plain loads do
//! the work.

use std::hint::black_box;
use std::ops::Bound;

use arrayvec::ArrayVec;
use bytes::Bytes;

use super::{Change, Gap, Memtable, Node};

/// How many keys take their steps together: about as many misses as a processor can have under way.
pub(in crate::lsm) const GROUP: usize = 16;

const CACHE_LINE_BYTES: usize = 64;
/// How many cache lines of a key or value are loaded. The processor foresees the rest of a long one by itself.
const LINES_MAX: usize = 6;

impl Memtable {
    /// See the module. It takes up to [`GROUP`] keys, and changes nothing.
    pub(in crate::lsm) fn prefetch(&self, keys: &[&[u8]]) {
        let mut nodes: ArrayVec<&Node, GROUP> = keys.iter().map(|_| &self.root).collect();
        // All leaves are equally deep.
        while let Some(Node::Inner(_)) = nodes.first() {
            for (node, key) in nodes.iter_mut().zip(keys) {
                if let Node::Inner(inner) = node {
                    *node = &inner.children[inner.place_of(key)];
                }
            }
            for node in &nodes {
                match node {
                    Node::Leaf(leaf) => leaf.keys.touch(),
                    Node::Inner(inner) => inner.keys.touch(),
                }
            }
        }
        let mut entries = ArrayVec::<_, GROUP>::new();
        for (node, key) in nodes.into_iter().zip(keys) {
            if let Node::Leaf(leaf) = node {
                let at = leaf.keys.guess(key);
                entries.extend(leaf.keys.get(at).zip(leaf.values.get(at)));
            }
        }
        for (key, value) in &entries {
            black_box((key.len(), value.as_ref().map(Bytes::len)));
        }
        for (key, value) in entries {
            touch(key);
            if let Some(value) = value {
                touch(value);
                // This reads the count of its handles, which a clone changes.
                black_box(value.is_unique());
            }
        }
    }

    /// All changes, keys rising. The keys and values lie in the order of their writes, so those of a leaf are loaded together.
    pub(in crate::lsm) fn all_changes(&self) -> impl Iterator<Item = Change> + use<'_> {
        let mut gap = Gap::seek(&self.root, &Bound::Unbounded, true);
        std::iter::from_fn(move || {
            let change = gap.next()?;
            if gap.at == 1 {
                let keys = (0..).map_while(|at| gap.leaf.keys.get(at));
                keys.for_each(|key| _ = black_box(key.first().copied()));
                gap.leaf.values.iter().flatten().for_each(|value| touch(value));
            }
            Some(change)
        })
    }
}

/// Loads the beginning of some bytes.
pub(in crate::lsm) fn touch(bytes: &[u8]) {
    let Some(last) = bytes.len().min(LINES_MAX * CACHE_LINE_BYTES).checked_sub(1) else { return };
    // Without a branch that depends on the length. The last byte may lie in a line of its own.
    let lines = (0..=LINES_MAX).map(|line| bytes[(line * CACHE_LINE_BYTES).min(last)]);
    black_box(lines.fold(0, |all, byte| all | byte));
}
