//! Sets: four answers to the question what is left of an element that one replica adds and another removes.
//!
//! Source: Shapiro, Preguiça, Baquero and Zawirski, "A comprehensive study of convergent and commutative replicated data
//! types", 2011, section 3.3; Bieniusa and others, "An optimized conflict-free replicated set", 2012 (no
//! tombstones).
//! Model: asynchronous; messages are lost, repeated and reordered; replicas crash and come back with what they had written.
//! Safety: replicas that know the same updates are in the same state. The grow-only set has each element that was ever added. The
//! two-phase set has those of them that were never removed by a replica that had them. The last-writer-wins set follows, for each
//! element, an update that no other one had seen. In the observed-remove set, an addition wins against a removal that had not
//! seen it: a removal takes away only the dots that its replica saw. That set keeps nothing of removed elements.
//! Liveness: in the end every replica knows every update. Needs: messages that arrive if they are sent often enough.
//! Departures: the last-writer-wins set has one stamp for each element, with the name of its replica, in place of two sets of
//! stamps that may be equal; its stamps are logical. In the observed-remove set, an addition replaces all dots of the element
//! that its replica has, and not only that replica's own. A replica sends its state to all others, with each update and again
//! from time to time.
//! Omitted: replicas that leave.
//! Cost: no delay for the client; 1 message delay and n − 1 messages until all know of an update, besides the rounds of
//! `replica.rs`. Tombstones for each removed element, except in the observed-remove set, which has a number for each replica.
//! Boundary: an element that was removed from a two-phase set never comes back (the trace `removed_for_good`).
//! Read next: `OrSet::add`, then the trace `added_and_removed_at_one_time`.

use std::fmt::{self, Debug};

use quorate_core::{LabMutants, NodeId, SortedMap, SortedSet};

use super::causal::Versions;
use super::or_map::OrMap;
use super::registers::LwwRegister;
use super::{Merge, Object};

/// A set that only grows.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct GSet<E>(SortedSet<E>);

impl<E> Default for GSet<E> {
    fn default() -> Self {
        GSet(SortedSet::new())
    }
}

impl<E: Clone + Ord> GSet<E> {
    /// Whether an element was added.
    pub fn contains(&self, element: &E) -> bool {
        self.0.contains(element)
    }

    /// The elements.
    pub fn iter(&self) -> impl Iterator<Item = &E> {
        self.0.iter()
    }

    /// Adds an element.
    pub fn add(&mut self, element: E) {
        self.0.insert(element);
    }
}

impl<E: Clone + Ord> Merge for GSet<E> {
    fn merge(&mut self, other: &Self) {
        self.0.extend(other.0.iter().cloned());
    }
}

/// A set whose elements can be removed, for good.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TwoPhaseSet<E> {
    added: GSet<E>,
    removed: GSet<E>,
}

impl<E> Default for TwoPhaseSet<E> {
    fn default() -> Self {
        TwoPhaseSet { added: GSet::default(), removed: GSet::default() }
    }
}

impl<E: Clone + Ord> TwoPhaseSet<E> {
    /// The tombstones: elements that can never come back.
    pub fn removed(&self) -> impl Iterator<Item = &E> {
        self.removed.iter()
    }

    /// The elements.
    pub fn iter(&self) -> impl Iterator<Item = &E> {
        self.added.iter().filter(|element| !self.removed.contains(element))
    }

    /// Adds an element, unless it was ever removed.
    pub fn add(&mut self, element: E) {
        self.added.add(element);
    }

    /// Removes an element if it is there.
    pub fn remove(&mut self, element: &E) {
        if self.added.contains(element) {
            self.removed.add(element.clone());
        }
    }
}

impl<E: Clone + Ord> Merge for TwoPhaseSet<E> {
    fn merge(&mut self, other: &Self) {
        self.added.merge(&other.added);
        self.removed.merge(&other.removed);
    }
}

/// A set in which the last update of an element wins.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LwwSet<E>(SortedMap<E, LwwRegister<bool>>);

impl<E> Default for LwwSet<E> {
    fn default() -> Self {
        LwwSet(SortedMap::new())
    }
}

impl<E: Clone + Ord> LwwSet<E> {
    /// For each element that was ever added or removed, the register that says whether it is there.
    pub fn registers(&self) -> &SortedMap<E, LwwRegister<bool>> {
        &self.0
    }

    /// The elements.
    pub fn iter(&self) -> impl Iterator<Item = &E> {
        self.0
            .iter()
            .filter(|(_, is_there)| is_there.get() == Some(&true))
            .map(|(element, _)| element)
    }

    /// Adds an element at a replica, or removes it.
    pub fn set(&mut self, at: NodeId, element: E, is_there: bool) {
        self.0.entry(element).or_default().set(at, is_there);
    }
}

impl<E: Clone + Ord> Merge for LwwSet<E> {
    fn merge(&mut self, other: &Self) {
        for (element, is_there) in &other.0 {
            self.0.entry(element.clone()).or_default().merge(is_there);
        }
    }
}

/// A set in which an addition wins against a removal that did not know of it.
pub type OrSet<E> = OrMap<E, Versions<()>>;

impl<E: Clone + Ord> OrSet<E> {
    /// The elements.
    pub fn iter(&self) -> impl Iterator<Item = &E> {
        self.get().iter().map(|(element, _)| element)
    }

    /// Adds an element at a replica. It gets a new dot even if it is there: a removal that is under way takes the old one.
    pub fn add(&mut self, at: NodeId, element: E) {
        self.write(at, element, |dots, dot| dots.replace(dot, ()));
    }
}

/// One set of each kind, which get the same updates.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Sets {
    /// Only grows.
    pub grown: GSet<char>,
    /// Removes for good.
    pub two_phase: TwoPhaseSet<char>,
    /// The last update wins.
    pub last: LwwSet<char>,
    /// Additions win.
    pub observed: OrSet<char>,
}

impl Debug for Sets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = |elements: &mut dyn Iterator<Item = &char>| match elements.collect::<String>() {
            none if none.is_empty() => "∅".to_owned(),
            some => some,
        };
        let grown = words(&mut self.grown.iter());
        let (two_phase, last) = (words(&mut self.two_phase.iter()), words(&mut self.last.iter()));
        let observed = words(&mut self.observed.iter());
        write!(f, "G {grown}, 2P {two_phase}, LWW {last}, OR {observed}")
    }
}

/// What clients do with an element.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Change {
    /// Add it.
    Add(char),
    /// Remove it, from all sets but the one that only grows.
    Remove(char),
}

impl Change {
    /// The element.
    pub fn element(&self) -> &char {
        match self {
            Change::Add(element) | Change::Remove(element) => element,
        }
    }
}

impl Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Add(element) => write!(f, "add {element}"),
            Change::Remove(element) => write!(f, "remove {element}"),
        }
    }
}

impl Sets {
    fn set_last(&mut self, at: NodeId, element: char, is_there: bool, mutants: LabMutants) {
        if mutants.has("forgets_who_was_first") {
            // A register that was never written has no stamp, and so the new one is the first.
            self.last.0.remove(&element);
        }
        self.last.set(at, element, is_there);
    }
}

impl Object for Sets {
    type Operation = Change;
    type Done = Change;

    fn update(&mut self, at: NodeId, change: &Change, mutants: LabMutants) -> Change {
        let is_there = self.observed.iter().any(|known| known == change.element());
        match *change {
            Change::Add(element) => {
                self.grown.add(element);
                self.two_phase.add(element);
                if mutants.has("adding_clears_the_tombstone") {
                    self.two_phase.removed.0.remove(&element);
                }
                self.set_last(at, element, true, mutants);
                if mutants.has("adds_beside_its_dots") {
                    self.observed.write(at, element, |dots, dot| dots.insert(dot, ()));
                } else if !(is_there && mutants.has("does_not_add_what_is_there")) {
                    self.observed.add(at, element);
                }
            }
            Change::Remove(element) => {
                if mutants.has("removes_from_the_grow_only_set") {
                    self.grown.0.remove(&element);
                }
                self.two_phase.remove(&element);
                self.set_last(at, element, false, mutants);
                self.observed.remove(&element);
            }
        }
        *change
    }

    fn receive(&mut self, other: &Self, mutants: LabMutants) {
        self.grown.merge(&other.grown);
        self.two_phase.merge(&other.two_phase);
        self.last.merge(&other.last);
        if mutants.has("forgets_what_was_seen") {
            self.observed.merge_what_is_there(&other.observed);
        } else {
            self.observed.merge(&other.observed);
        }
    }
}
