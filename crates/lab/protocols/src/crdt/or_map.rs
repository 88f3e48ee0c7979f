//! Observed-remove map: a map of other types, in which a removal takes away only what its replica knew.
//!
//! Source: Almeida, Shoker and Baquero, "Delta state replicated data types", 2018, section 7 (ORMap).
//! Model: asynchronous; messages are lost, repeated and reordered; replicas crash and come back with what they had written.
//! Safety: replicas that know the same updates are in the same state. A value stays until a write or a removal that
//! has seen it covers it. Each value has the dot of its write, and the whole map has one vector of dots that were seen. It is
//! never forgotten with a key. So a copy without the key still tells what it has removed from what it has not seen yet.
//! Liveness: in the end every replica knows every update. Needs: messages that arrive if they are sent often enough.
//! Departures: a replica sends its state to all others, with each update and again from time to time.
//! Omitted: counters as values, which a removal and a concurrent increment leave with a part of their value; replicas that
//! leave.
//! Cost: no delay for the client; 1 message delay and n − 1 messages until all know of an update, besides the rounds of
//! `replica.rs`. A dot for each value, and a number for each replica; no tombstones.
//! Boundary: no rule over several keys can be kept. A list that one replica removes comes back with the one item that another
//! has added meanwhile (the trace `a_list_comes_back_with_one_item`).
//! Read next: `Keyed::merge` in `causal.rs`, then the trace `a_list_comes_back_with_one_item`.

use std::fmt::{self, Debug};

use quorate_core::{LabMutants, NodeId};

use super::causal::{Causal, Dots, Keyed, Versions};
use super::{Merge, Object};
use crate::clock::version_vector::Dot;

/// A map of things with dots, such as registers or other maps.
pub type OrMap<K, D> = Causal<Keyed<K, D>>;

impl<K: Clone + Ord, D: Dots> OrMap<K, D> {
    /// Changes what is under a key at a replica, with a new dot; from nothing, if nothing is there.
    pub fn write(&mut self, at: NodeId, key: K, write: impl FnOnce(&mut D, Dot)) {
        self.change(at, |entries, dot| entries.change(key, |there| write(there, dot)));
    }

    /// Removes what is under a key, as far as this copy has seen it.
    pub fn remove(&mut self, key: &K) {
        self.dots.remove(key);
    }
}

/// Shopping lists: how many there are to buy of each item of each list. Concurrent writes stand side by side.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Lists(pub OrMap<char, Keyed<char, Versions<u32>>>);

impl Debug for Lists {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let item = |(item, amounts): (&char, &Versions<u32>)| {
            let amounts: Vec<String> = amounts.values().map(u32::to_string).collect();
            format!("{item}:{}", amounts.join("|"))
        };
        let list = |(list, items): (&char, &Keyed<char, Versions<u32>>)| {
            format!("{list}({})", items.iter().map(item).collect::<Vec<_>>().join(" "))
        };
        let lists: Vec<String> = self.0.get().iter().map(list).collect();
        f.write_str(if lists.is_empty() { "no list" } else { "" })?;
        f.write_str(&lists.join(" "))
    }
}

/// What clients do with the lists.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Edit {
    /// Write down how many to buy of an item of a list.
    Write(char, char, u32),
    /// Remove an item from a list.
    RemoveItem(char, char),
    /// Remove a list with all its items.
    RemoveList(char),
}

impl Debug for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Edit::Write(list, item, amount) => write!(f, "write {list}.{item} = {amount}"),
            Edit::RemoveItem(list, item) => write!(f, "remove {list}.{item}"),
            Edit::RemoveList(list) => write!(f, "remove list {list}"),
        }
    }
}

impl Object for Lists {
    type Operation = Edit;
    type Done = Edit;

    fn update(&mut self, at: NodeId, edit: &Edit, mutants: LabMutants) -> Edit {
        match *edit {
            Edit::Write(list, item, amount) => self.0.write(at, list, |items, dot| {
                items.change(item, |amounts| {
                    let old = amounts.dots().next();
                    let keeps_dot = mutants.has("overwrites_in_place");
                    amounts.replace(old.filter(|_| keeps_dot).unwrap_or(dot), amount);
                });
            }),
            Edit::RemoveItem(list, item) => {
                self.0.dots.change(list, |items| items.remove(&item));
            }
            Edit::RemoveList(list) => self.0.remove(&list),
        }
        *edit
    }

    fn receive(&mut self, other: &Self, mutants: LabMutants) {
        if mutants.has("merges_the_top_alone") {
            let theirs = other.0.get().iter().map(|(list, items)| (*list, items.clone()));
            self.0.dots.0.extend(theirs);
            self.0.seen.merge(&other.0.seen);
        } else if mutants.has("forgets_what_was_seen") {
            self.0.merge_what_is_there(&other.0);
        } else {
            self.0.merge(&other.0);
        }
    }
}
