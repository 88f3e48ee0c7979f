//! CRDTs: data types whose copies take updates without asking each other, and can always be merged.
//!
//! | file | what it has |
//! |---|---|
//! | [`counters`] | a counter that grows, and one that goes both ways |
//! | [`registers`] | one value: that of the last writer, or those of all concurrent writers |
//! | [`sets`] | four sets, which differ in what a removal means |
//! | [`or_map`] | a map of other types, and so documents |
//! | [`text`] | a text in which several people type |
//! | [`delta_state`] | replicas that send what has changed |
//! | [`operation_based`] | replicas that send what was done |
//! | [`causal`] | what registers, sets and maps share: how a merge tells "removed" from "not arrived yet" |
//! | [`replica`] | how copies travel: each replica sends all of its state |
//!
//! The types are plain data structures, without a node, a clock or a message. An [`Object`] is what the replicas of one row of
//! the catalogue keep. It uses one or more of the types, and has the row's deliberate bugs.
//!
//! Open first: [`counters`], then [`causal`].

pub mod causal;
pub mod counters;
pub mod delta_state;
#[cfg(test)]
mod laws;
pub mod operation_based;
pub mod or_map;
pub mod registers;
pub mod replica;
pub mod sets;
pub mod text;

use std::fmt::Debug;
use std::hash::Hash;

use quorate_core::{LabMutants, NodeId};

/// A type whose copies can be merged.
///
/// A merge is commutative, associative and idempotent: copies that have merged the same updates are equal, in whatever order
/// and however often those arrived. So it does no harm to repeat a message, or to send it by several ways.
pub trait Merge {
    /// Takes in all that the other copy knows.
    fn merge(&mut self, other: &Self);
}

/// What the replicas of a row keep.
pub trait Object: Clone + Debug + Default + Eq + Hash {
    /// What a client asks for.
    type Operation: Clone + Debug + Eq + Hash;
    /// For the judges: what came of it.
    type Done: Clone + Debug + Eq + Hash;

    /// Carries out an operation at a replica.
    fn update(
        &mut self,
        at: NodeId,
        operation: &Self::Operation,
        mutants: LabMutants,
    ) -> Self::Done;

    /// Takes in all that the copy of another replica knows.
    fn receive(&mut self, other: &Self, mutants: LabMutants);
}
