//! Ordered maps, ordered sets and a stable sort that take little time to compile.
//!
//! The compiler makes a copy of a generic type for each choice of its parameters, and the database has hundreds of maps. A copy
//! of the standard B-tree or of the standard stable sort has about ten kilobytes of machine code. A [`SortedMap`] has a fraction
//! of that, and all users of [`StableSort`] share one sort.
//!
//! The types have the methods, the order and the `Debug` text of `BTreeMap` and `BTreeSet`. Use those two for many millions of
//! entries, and where a library demands them.

mod entry;
mod iter;
mod map;
mod set;
mod sort;
#[cfg(test)]
mod tests;

pub use entry::{Entry, OccupiedEntry, VacantEntry};
pub use iter::{
    IntoIter, IntoKeys, IntoValues, Iter, IterMut, KeyRange, Keys, Range, Values, ValuesMut,
};
pub use map::SortedMap;
pub use set::SortedSet;
pub use sort::StableSort;
