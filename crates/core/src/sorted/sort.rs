//! One stable sort for all types.

use std::cmp::Ordering;

/// Sorts a slice as the standard stable sort does, with one copy of that sort for all callers.
///
/// It sorts the indexes, and calls the comparison through a pointer. So a busy path that sorts long slices should use the
/// standard sort.
pub trait StableSort<T> {
    /// Sorts by a comparison. Equal elements keep their order.
    fn stable_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts by a key. Equal elements keep their order.
    fn stable_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.stable_sort_by(|one, other| key(one).cmp(&key(other)));
    }

    /// Sorts in ascending order. Equal elements keep their order.
    fn stable_sort(&mut self)
    where
        T: Ord,
    {
        self.stable_sort_by(T::cmp);
    }
}

impl<T> StableSort<T> for [T] {
    fn stable_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        if self.len() > 1 {
            let order = order(self.len(), &mut |one, other| compare(&self[one], &self[other]));
            permute(order, &mut |one, other| self.swap(one, other));
        }
    }
}

/// For each place in the sorted slice, the index of the element that belongs there.
fn order(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order = Vec::from_iter(0..len);
    order.sort_by(|one, other| compare(*one, *other));
    order
}

/// Brings each element to its place, one cycle of the permutation after the other.
fn permute(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut place = start;
        while order[place] != start {
            let source = std::mem::replace(&mut order[place], place);
            swap(place, source);
            place = source;
        }
        order[place] = place;
    }
}
