//! The iterators of a map. Each has what is left of its first and of its last run, and the whole runs between those two.

use std::{slice, vec};

use super::map::Place;

/// The entries of a map in a range of keys.
pub struct Range<'a, K, V> {
    front: slice::Iter<'a, (K, V)>,
    runs: slice::Iter<'a, Vec<(K, V)>>,
    back: slice::Iter<'a, (K, V)>,
}

/// The entries of a map, with mutable values.
pub struct IterMut<'a, K, V> {
    front: slice::IterMut<'a, (K, V)>,
    runs: slice::IterMut<'a, Vec<(K, V)>>,
    back: slice::IterMut<'a, (K, V)>,
}

/// The entries of a map that is consumed.
pub struct IntoIter<K, V> {
    front: vec::IntoIter<(K, V)>,
    runs: vec::IntoIter<Vec<(K, V)>>,
    back: vec::IntoIter<(K, V)>,
    len: usize,
}

/// All entries of a map.
pub struct Iter<'a, K, V> {
    range: Range<'a, K, V>,
    len: usize,
}

/// All keys of a map, or all elements of a set.
pub struct Keys<'a, K, V = ()>(pub(super) Iter<'a, K, V>);

/// All values of a map.
pub struct Values<'a, K, V>(pub(super) Iter<'a, K, V>);

/// All mutable values of a map.
pub struct ValuesMut<'a, K, V>(pub(super) IterMut<'a, K, V>);

/// The values of a map that is consumed.
pub struct IntoValues<K, V>(pub(super) IntoIter<K, V>);

/// The elements of a set in a range.
pub struct KeyRange<'a, K>(pub(super) Range<'a, K, ()>);

/// The keys of a map or the elements of a set that is consumed.
pub struct IntoKeys<K, V = ()>(pub(super) IntoIter<K, V>);

impl<'a, K, V> Range<'a, K, V> {
    fn of(front: &'a [(K, V)], runs: &'a [Vec<(K, V)>], back: &'a [(K, V)]) -> Self {
        Self { front: front.iter(), runs: runs.iter(), back: back.iter() }
    }

    pub(super) fn between(runs: &'a [Vec<(K, V)>], start: Place, end: Place) -> Self {
        if start >= end {
            return Self::of(&[], &[], &[]);
        }
        match &runs[start.run..=end.run] {
            [first, whole @ .., last] => Self::of(&first[start.index..], whole, &last[..end.index]),
            one => Self::of(&one[0][start.index..end.index], &[], &[]),
        }
    }
}

impl<'a, K, V> IterMut<'a, K, V> {
    fn of(front: &'a mut [(K, V)], runs: &'a mut [Vec<(K, V)>], back: &'a mut [(K, V)]) -> Self {
        Self { front: front.iter_mut(), runs: runs.iter_mut(), back: back.iter_mut() }
    }

    pub(super) fn new(runs: &'a mut [Vec<(K, V)>]) -> Self {
        Self::of(&mut [], runs, &mut [])
    }

    pub(super) fn between(runs: &'a mut [Vec<(K, V)>], start: Place, end: Place) -> Self {
        if start >= end {
            return Self::new(&mut []);
        }
        match &mut runs[start.run..=end.run] {
            [first, whole @ .., last] => {
                Self::of(&mut first[start.index..], whole, &mut last[..end.index])
            }
            one => Self::of(&mut one[0][start.index..end.index], &mut [], &mut []),
        }
    }
}

impl<K, V> IntoIter<K, V> {
    pub(super) fn new(runs: Vec<Vec<(K, V)>>, len: usize) -> Self {
        Self { front: Default::default(), runs: runs.into_iter(), back: Default::default(), len }
    }
}

impl<'a, K, V> Iter<'a, K, V> {
    pub(super) fn new(runs: &'a [Vec<(K, V)>], len: usize) -> Self {
        Self { range: Range::of(&[], runs, &[]), len }
    }
}

/// Takes the next entry from one end of an iterator with the fields `front`, `runs` and `back`, or returns from the function.
macro_rules! step {
    ($self:ident, $next:ident, $near:ident, $far:ident) => {
        loop {
            if let Some(entry) = $self.$near.$next() {
                break entry;
            }
            match $self.runs.$next() {
                Some(run) => $self.$near = IntoIterator::into_iter(run),
                None => break $self.$far.$next()?,
            }
        }
    };
}

impl<'a, K, V> Iterator for Range<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, value) = step!(self, next, front, back);
        Some((key, value))
    }

    fn last(mut self) -> Option<Self::Item> {
        self.next_back()
    }
}

impl<K, V> DoubleEndedIterator for Range<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let (key, value) = step!(self, next_back, back, front);
        Some((key, value))
    }
}

impl<'a, K, V> Iterator for IterMut<'a, K, V> {
    type Item = (&'a K, &'a mut V);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, value) = step!(self, next, front, back);
        Some((key, value))
    }
}

impl<K, V> DoubleEndedIterator for IterMut<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let (key, value) = step!(self, next_back, back, front);
        Some((key, value))
    }
}

impl<K, V> Iterator for IntoIter<K, V> {
    type Item = (K, V);

    fn next(&mut self) -> Option<Self::Item> {
        self.len = self.len.checked_sub(1)?;
        Some(step!(self, next, front, back))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }
}

impl<K, V> DoubleEndedIterator for IntoIter<K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.len = self.len.checked_sub(1)?;
        Some(step!(self, next_back, back, front))
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        self.len = self.len.checked_sub(1)?;
        self.range.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }

    fn last(mut self) -> Option<Self::Item> {
        self.next_back()
    }
}

impl<K, V> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.len = self.len.checked_sub(1)?;
        self.range.next_back()
    }
}

/// Makes an iterator of a type that wraps an iterator of pairs, and yields one field of each pair.
macro_rules! projection {
    ([$($parameters:tt)*] $name:ty, $item:ty, $field:tt) => {
        impl<$($parameters)*> Iterator for $name {
            type Item = $item;

            fn next(&mut self) -> Option<$item> {
                Some(self.0.next()?.$field)
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                self.0.size_hint()
            }

            fn last(mut self) -> Option<$item> {
                self.next_back()
            }
        }

        impl<$($parameters)*> DoubleEndedIterator for $name {
            fn next_back(&mut self) -> Option<$item> {
                Some(self.0.next_back()?.$field)
            }
        }
    };
}

projection!(['a, K, V] Keys<'a, K, V>, &'a K, 0);
projection!(['a, K, V] Values<'a, K, V>, &'a V, 1);
projection!(['a, K, V] ValuesMut<'a, K, V>, &'a mut V, 1);
projection!([K, V] IntoValues<K, V>, V, 1);
projection!(['a, K] KeyRange<'a, K>, &'a K, 0);
projection!([K, V] IntoKeys<K, V>, K, 0);

impl<K, V> ExactSizeIterator for Iter<'_, K, V> {}
impl<K, V> ExactSizeIterator for IntoIter<K, V> {}
impl<K, V> ExactSizeIterator for Keys<'_, K, V> {}
impl<K, V> ExactSizeIterator for Values<'_, K, V> {}
impl<K, V> ExactSizeIterator for IntoKeys<K, V> {}
impl<K, V> ExactSizeIterator for IntoValues<K, V> {}

// A derived `Clone` would demand it of the keys and values too.
impl<K, V> Clone for Range<'_, K, V> {
    fn clone(&self) -> Self {
        Self { front: self.front.clone(), runs: self.runs.clone(), back: self.back.clone() }
    }
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self { range: self.range.clone(), len: self.len }
    }
}

impl<K, V> Clone for Keys<'_, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<K, V> Clone for Values<'_, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<K> Clone for KeyRange<'_, K> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}
