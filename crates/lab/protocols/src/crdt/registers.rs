//! Registers: one value that any replica overwrites, which shows the last write, or all concurrent ones.
//!
//! Source: Shapiro, Preguiça, Baquero and Zawirski, "A comprehensive study of convergent and commutative replicated data
//! types", 2011, section 3.2 (LWW-Register, MV-Register).
//! Model: asynchronous; messages are lost, repeated and reordered; replicas crash and come back with what they had written.
//! Safety: replicas that know the same writes are in the same state. The last-writer-wins register shows a write that no other
//! writer had seen: a write gets a greater stamp than all that its replica has seen, and the greatest stamp stays. The
//! multi-value register shows all such writes: a write replaces the dots that its writer saw, and no others.
//! Liveness: in the end every replica knows every write. Needs: messages that arrive if they are sent often enough.
//! Departures: stamps are logical and not physical time, so no clock can be wrong; the multi-value register has dots in place of
//! a version vector for each value. A replica sends its state to all others, with each write and again from time to time.
//! Omitted: replicas that leave.
//! Cost: no delay for the client; 1 message delay and n − 1 messages until all know of a write, besides the rounds of
//! `replica.rs`. One stamp, or a number for each replica.
//! Boundary: of two concurrent writes, the last-writer-wins register loses one, and no client is told (the trace
//! `two_write_at_one_time`).
//! Read next: `LwwRegister::merge`, then the trace `a_reader_settles_it`.

use std::fmt::{self, Debug};

use quorate_core::{LabMutants, NodeId};

use super::causal::{Causal, Versions};
use super::{Merge, Object};
use crate::broadcast::merkle_anti_entropy::Stamp;

/// A register that shows the last write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LwwRegister<V> {
    /// When it was written: one more than the stamp that was replaced.
    stamp: Stamp,
    value: Option<V>,
}

impl<V> Default for LwwRegister<V> {
    fn default() -> Self {
        LwwRegister { stamp: Stamp::default(), value: None }
    }
}

impl<V> LwwRegister<V> {
    /// The stamp of the write that has won.
    pub fn stamp(&self) -> Stamp {
        self.stamp
    }

    /// The value; none if nothing was written.
    pub fn get(&self) -> Option<&V> {
        self.value.as_ref()
    }

    /// Writes at a replica.
    pub fn set(&mut self, at: NodeId, value: V) {
        self.stamp = Stamp { count: self.stamp.count + 1, of: at };
        self.value = Some(value);
    }
}

impl<V: Clone> Merge for LwwRegister<V> {
    fn merge(&mut self, other: &Self) {
        if other.stamp > self.stamp {
            *self = other.clone();
        }
    }
}

/// A register that shows each write that no other one has replaced.
pub type MvRegister<V> = Causal<Versions<V>>;

impl<V: Clone> MvRegister<V> {
    /// Writes at a replica, and replaces all that is there.
    pub fn set(&mut self, at: NodeId, value: V) {
        self.change(at, |versions, dot| versions.replace(dot, value));
    }
}

/// One register of either kind, which get the same writes.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Registers {
    /// Shows the last write.
    pub last: LwwRegister<u32>,
    /// Shows all concurrent ones.
    pub multi: MvRegister<u32>,
}

impl Debug for Registers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.last.get() {
            None => f.write_str("empty"),
            Some(last) => {
                let all: Vec<String> = self.multi.get().values().map(u32::to_string).collect();
                write!(f, "last {last}, all {}", all.join(" "))
            }
        }
    }
}

/// Write this value.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Write(pub u32);

impl Debug for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "write {}", self.0)
    }
}

impl Object for Registers {
    type Operation = Write;
    /// The value.
    type Done = u32;

    fn update(&mut self, at: NodeId, Write(value): &Write, mutants: LabMutants) -> u32 {
        self.last.set(at, *value);
        if mutants.has("counts_its_own_writes") {
            self.last.stamp.count = self.multi.seen.get(at) + 1;
        }
        self.multi.set(at, *value);
        *value
    }

    fn receive(&mut self, other: &Self, mutants: LabMutants) {
        let is_a_tie = self.last.stamp.count == other.last.stamp.count;
        if !(is_a_tie && mutants.has("keeps_its_own_in_a_tie")) {
            self.last.merge(&other.last);
        }
        if mutants.has("forgets_what_was_seen") {
            self.multi.merge_what_is_there(&other.multi);
        } else {
            self.multi.merge(&other.multi);
        }
    }
}
