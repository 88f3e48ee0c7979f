//! Dots: how a merge tells what was removed from what has not arrived yet.
//!
//! Two replicas merge, and one of them has an element that the other lacks. Has the other removed it, or not heard of it? A
//! tombstone for each removed element would answer that, and stay for good. Instead, each write gets a *dot*, the name of its
//! replica and a number. A replica keeps the dots of what is there, and one vector of all that it has ever seen. What it has
//! seen and does not keep, it knows to be removed.
//!
//! Source: Almeida, Shoker and Baquero, "Delta state replicated data types", 2018, section 7 (dot stores and causal CRDTs).
//!
//! A number for each replica is enough, because what it has seen of another has no gaps: a message has all of the sender's
//! state or, with deltas, begins where the receiver has acknowledged.

use std::fmt::Debug;
use std::hash::Hash;

use quorate_core::{NodeId, SortedMap, SortedSet};

use super::Merge;
use crate::clock::vector_clock::Vector;
use crate::clock::version_vector::Dot;

/// The dots that a copy has seen.
pub trait Seen {
    /// Whether this one is among them.
    fn has(&self, dot: Dot) -> bool;
}

impl Seen for Vector {
    fn has(&self, dot: Dot) -> bool {
        dot.is_in(self)
    }
}

impl Seen for SortedSet<Dot> {
    fn has(&self, dot: Dot) -> bool {
        self.contains(&dot)
    }
}

/// Something that is there because of the dots in it.
pub trait Dots: Clone + Default {
    /// Whether it has no dot, and so is not there.
    fn is_empty(&self) -> bool;

    /// Keeps the dots that both copies have, and those of one copy that the other has never seen.
    fn merge(&mut self, seen: &dyn Seen, other: &Self, other_seen: &dyn Seen);
}

/// Values, each with the dot of its write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Versions<V>(pub(super) SortedMap<Dot, V>);

/// Things with dots of their own, each under a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Keyed<K, D>(pub(super) SortedMap<K, D>);

/// A copy of something with dots, and all dots that this copy has ever seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Causal<D> {
    pub(super) dots: D,
    pub(super) seen: Vector,
}

impl<V> Default for Versions<V> {
    fn default() -> Self {
        Versions(SortedMap::new())
    }
}

impl<K, D> Default for Keyed<K, D> {
    fn default() -> Self {
        Keyed(SortedMap::new())
    }
}

impl<V> Versions<V> {
    /// The values, in the order of their dots.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.values()
    }

    /// The dots of the values.
    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        self.0.keys().copied()
    }

    /// Puts a value beside the others, under the dot of its write.
    pub fn insert(&mut self, dot: Dot, value: V) {
        self.0.insert(dot, value);
    }

    /// Replaces all values by one, under the dot of its write.
    pub fn replace(&mut self, dot: Dot, value: V) {
        self.0 = SortedMap::from([(dot, value)]);
    }
}

impl<K: Ord, D: Dots> Keyed<K, D> {
    /// What is under a key.
    pub fn get(&self, key: &K) -> Option<&D> {
        self.0.get(key)
    }

    /// What is there, by key.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &D)> {
        self.0.iter()
    }

    /// Changes what is under a key, from nothing if nothing is there.
    pub fn change(&mut self, key: K, change: impl FnOnce(&mut D)) {
        let mut changed = self.0.remove(&key).unwrap_or_default();
        change(&mut changed);
        if !changed.is_empty() {
            self.0.insert(key, changed);
        }
    }

    /// Removes what is under a key. Its dots stay among those that were seen.
    pub fn remove(&mut self, key: &K) {
        self.0.remove(key);
    }
}

impl<V: Clone> Dots for Versions<V> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn merge(&mut self, seen: &dyn Seen, other: &Self, other_seen: &dyn Seen) {
        self.0.retain(|dot, _| other.0.contains_key(dot) || !other_seen.has(*dot));
        let new = other.0.iter().filter(|(dot, _)| !seen.has(**dot));
        self.0.extend(new.map(|(dot, value)| (*dot, value.clone())));
    }
}

impl<K: Clone + Ord, D: Dots> Dots for Keyed<K, D> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn merge(&mut self, seen: &dyn Seen, other: &Self, other_seen: &dyn Seen) {
        // A key that one copy lacks is merged with nothing: each dot under it was removed there, or never seen.
        let nothing = D::default();
        for (key, dots) in &mut self.0 {
            dots.merge(seen, other.0.get(key).unwrap_or(&nothing), other_seen);
        }
        for (key, dots) in &other.0 {
            if !self.0.contains_key(key) {
                let mut new = D::default();
                new.merge(seen, dots, other_seen);
                self.0.insert(key.clone(), new);
            }
        }
        self.0.retain(|_, dots| !dots.is_empty());
    }
}

impl<D: Dots> Causal<D> {
    /// What is there.
    pub fn get(&self) -> &D {
        &self.dots
    }

    /// Changes what is there at a replica, with a new dot. What was seen and is gone after this was removed.
    pub fn change(&mut self, at: NodeId, change: impl FnOnce(&mut D, Dot)) {
        let dot = Dot { of: at, number: self.seen.count_up(at) };
        change(&mut self.dots, dot);
    }
}

impl<D: Dots> Merge for Causal<D> {
    fn merge(&mut self, other: &Self) {
        self.dots.merge(&self.seen, &other.dots, &other.seen);
        self.seen.merge(&other.seen);
    }
}

impl<D: Dots> Causal<D> {
    /// A deliberate bug of several rows: merges what is there, and does not look at what was seen.
    pub(super) fn merge_what_is_there(&mut self, other: &Self) {
        let nothing = Vector::default();
        self.dots.merge(&nothing, &other.dots, &nothing);
        self.seen.merge(&other.seen);
    }
}
