//! Counters: each replica counts for itself, and the value is the sum.
//!
//! Source: Shapiro, Preguiça, Baquero and Zawirski, "A comprehensive study of convergent and commutative replicated data
//! types", 2011, section 3.1 (G-Counter, PN-Counter).
//! Model: asynchronous; messages are lost, repeated and reordered; replicas crash and come back with what they had written.
//! Safety: replicas that know the same updates are in the same state; the value is the sum of the known updates, each of them
//! counted once. Only a replica itself changes its entry, and the entry only grows. So of two copies of an entry, the greater
//! is the newer and has all that the other has: the maximum loses nothing, and counts nothing twice.
//! Liveness: in the end every replica knows every update. Needs: messages that arrive if they are sent often enough.
//! Departures: a replica sends its state to all others, with each update and again from time to time.
//! Omitted: replicas that leave, whose entries stay; requests that a client repeats, which count again.
//! Cost: no delay for the client; 1 message delay and n − 1 messages until all know of an update, besides the rounds of
//! `replica.rs`. A number for each replica, or two if the counter also goes down.
//! Boundary: no rule about the total can be kept. Two replicas sell the last ticket, each of them after it has looked (the trace
//! `the_last_ticket_is_sold_twice`).
//! Read next: `GCounter::merge`, then the trace `likes_at_three_sites`.

use std::fmt;

use quorate_core::{LabMutants, NodeId, SortedMap};

use super::{Merge, Object};

/// A counter that only grows.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct GCounter(SortedMap<NodeId, u64>);

impl GCounter {
    /// What each replica has added.
    pub fn shares(&self) -> &SortedMap<NodeId, u64> {
        &self.0
    }

    /// The sum over all replicas.
    pub fn value(&self) -> u128 {
        self.0.values().map(|count| u128::from(*count)).sum()
    }

    /// Adds at a replica, whose entry ends at `u64::MAX`.
    pub fn add(&mut self, at: NodeId, amount: u64) {
        if amount > 0 {
            let own = self.0.entry(at).or_default();
            *own = own.saturating_add(amount);
        }
    }
}

impl Merge for GCounter {
    fn merge(&mut self, other: &Self) {
        for (replica, count) in &other.0 {
            let known = self.0.entry(*replica).or_default();
            *known = (*known).max(*count);
        }
    }
}

/// A counter that goes up and down: what was added less what was subtracted, each of which only grows.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct PnCounter {
    added: GCounter,
    subtracted: GCounter,
}

impl PnCounter {
    /// Its two counters: of what was added, and of what was subtracted.
    pub fn halves(&self) -> (&GCounter, &GCounter) {
        (&self.added, &self.subtracted)
    }

    /// What was added less what was subtracted. Both stay below 2^127 with fewer than 2^63 replicas.
    pub fn value(&self) -> i128 {
        self.added.value() as i128 - self.subtracted.value() as i128
    }

    /// Adds at a replica.
    pub fn add(&mut self, at: NodeId, amount: u64) {
        self.added.add(at, amount);
    }

    /// Subtracts at a replica.
    pub fn subtract(&mut self, at: NodeId, amount: u64) {
        self.subtracted.add(at, amount);
    }
}

impl Merge for PnCounter {
    fn merge(&mut self, other: &Self) {
        self.added.merge(&other.added);
        self.subtracted.merge(&other.subtracted);
    }
}

impl fmt::Debug for GCounter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words: Vec<String> =
            self.0.iter().map(|(replica, count)| format!("{replica}:{count}")).collect();
        f.write_str(&words.join(" "))
    }
}

impl fmt::Debug for PnCounter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.value())?;
        if !self.added.0.is_empty() {
            write!(f, " +⟨{:?}⟩", self.added)?;
        }
        if !self.subtracted.0.is_empty() {
            write!(f, " −⟨{:?}⟩", self.subtracted)?;
        }
        Ok(())
    }
}

/// What clients do with a counter.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Count {
    /// Add one.
    Up,
    /// Subtract one.
    Down,
    /// Subtract one if this replica sees that something is left.
    Take,
}

impl fmt::Debug for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Count::Up => "add 1",
            Count::Down => "subtract 1",
            Count::Take => "take 1 if any is left",
        })
    }
}

impl Object for PnCounter {
    type Operation = Count;
    /// By how much the value changed.
    type Done = i8;

    fn update(&mut self, at: NodeId, operation: &Count, mutants: LabMutants) -> i8 {
        let entry = if mutants.has("counts_in_one_entry") { NodeId(1) } else { at };
        match operation {
            Count::Up => self.add(entry, 1),
            Count::Take if self.value() <= 0 => return 0,
            Count::Down | Count::Take => match self.added.0.get_mut(&entry) {
                Some(own) if *own > 0 && mutants.has("subtracts_from_its_entry") => *own -= 1,
                _ => self.subtract(entry, 1),
            },
        }
        if *operation == Count::Up { 1 } else { -1 }
    }

    fn receive(&mut self, other: &Self, mutants: LabMutants) {
        if mutants.has("merge_adds") {
            for (replica, count) in &other.added.0 {
                self.added.add(*replica, *count);
            }
            return self.subtracted.merge(&other.subtracted);
        }
        self.merge(other);
    }
}
