//! Builds a memtable from many changes in one go. That costs a fraction of inserting them one by one.

use std::sync::Arc;

use bytes::Bytes;

use super::keys::{Fences, Keys};
use super::prefetch::{GROUP, touch};
use super::{Change, INNER_KEYS_MAX, Inner, LEAF_KEYS_MAX, Leaf, Memtable, Node, Usage};

/// How many bytes of a key are sorted as one number. The other four bytes of the number are the change's place in its list.
const DIGIT_BYTES: usize = 12;
/// Keys that share so many bytes are compared as a whole.
const DEPTH_MAX: usize = 20 * DIGIT_BYTES;

impl Memtable {
    /// The memtable of some changes, of which there is at least one. Of two changes to one key the later counts. The list is
    /// left empty, with its memory.
    pub(in crate::lsm) fn of_unsorted(list: &mut Vec<Change>) -> Self {
        let count = u32::try_from(list.len()).expect("a batch has fewer than 2^32 changes");
        let mut order: Vec<u128> = (0..count).map(u128::from).collect();
        sort(&mut order, list, 0);
        let (mut sorted, mut usage) = (Vec::<Change>::with_capacity(list.len()), Usage::default());
        for (at, &number) in order.iter().enumerate() {
            if at.is_multiple_of(GROUP) {
                order[at..].iter().take(GROUP).for_each(|next| touch(&list[place(*next)].0));
            }
            let (key, value) = std::mem::take(&mut list[place(number)]);
            let value_bytes = value.as_ref().map(Bytes::len);
            if let Some((_, earlier)) = sorted.last_mut().filter(|last| last.0 == key) {
                usage.replace(earlier.as_ref().map_or(0, Bytes::len), value_bytes);
                *earlier = value;
            } else {
                usage.add_entry(key.len() + value_bytes.unwrap_or(0));
                sorted.push((key, value));
            }
        }
        list.clear();
        let mut nodes = level(sorted, LEAF_KEYS_MAX, |entries, fences| {
            let mut leaf = Leaf { keys: Keys::between(fences), ..Leaf::default() };
            for (key, value) in entries {
                leaf.keys.insert(leaf.values.len(), key);
                leaf.values.push(value);
            }
            Node::Leaf(Arc::new(leaf))
        });
        while nodes.len() > 1 {
            nodes = level(nodes, INNER_KEYS_MAX + 1, |children, fences| {
                let mut inner = Inner { keys: Keys::between(fences), ..Inner::default() };
                for (first, child) in children {
                    if !inner.children.is_empty() {
                        inner.keys.insert(inner.keys.len(), first);
                    }
                    inner.children.push(child);
                }
                Node::Inner(Arc::new(inner))
            });
        }
        Memtable { root: nodes.pop().expect("there is a change").1, usage }
    }
}

/// Makes a node of each `width` entries, whose keys rise. Returns the nodes, each with its first key.
fn level<T>(
    entries: Vec<(Bytes, T)>,
    width: usize,
    node: impl Fn(&mut dyn Iterator<Item = (Bytes, T)>, Fences<'_>) -> Node,
) -> Vec<(Bytes, Node)> {
    let firsts: Vec<Bytes> = entries.iter().step_by(width).map(|(key, _)| key.clone()).collect();
    let mut entries = entries.into_iter();
    let nodes = firsts.iter().enumerate().map(|(at, first)| {
        let fences = Fences { low: (at > 0).then_some(first), high: firsts.get(at + 1) };
        (first.clone(), node(&mut entries.by_ref().take(width), fences))
    });
    nodes.collect()
}

/// Sorts the places of changes whose keys share `depth` bytes: by key, and then by place. Comparing keys would cost a cache miss
/// each time. So it sorts numbers that hold the keys' next bytes, and goes deeper only where those are equal (MSD radix sort).
fn sort(order: &mut [u128], list: &[Change], depth: usize) {
    let key = |number: u128| &list[place(number)].0;
    if depth >= DEPTH_MAX || order.iter().all(|number| key(*number).len() <= depth) {
        order.sort_unstable_by_key(|number| (key(*number), place(*number)));
        return;
    }
    for number in order.iter_mut() {
        let rest = key(*number).get(depth..).unwrap_or_default();
        let (mut bytes, digits) = ([0; size_of::<u128>()], rest.len().min(DIGIT_BYTES));
        bytes[..digits].copy_from_slice(&rest[..digits]);
        *number = u128::from_be_bytes(bytes) | place(*number) as u128;
    }
    order.sort_unstable();
    let ties = order.chunk_by_mut(|one, next| one >> u32::BITS == next >> u32::BITS);
    ties.filter(|ties| ties.len() > 1).for_each(|ties| sort(ties, list, depth + DIGIT_BYTES));
}

fn place(number: u128) -> usize {
    number as u32 as usize
}
