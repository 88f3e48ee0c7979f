//! What a protocol says of its own steps and states, for people: a sentence, and facts in a form that can be drawn.
//!
//! A log works without: then a node is drawn by its view, and a step is told by a sentence that fits any protocol
//! ([`crate::sentence`]).

use quorate_core::NodeId;

use crate::json::Json;
use crate::shape::Shape;

/// What a protocol says of one step of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explained {
    /// What the node did, and why. None if any protocol's sentence will do.
    pub sentence: Option<String>,
    /// The node's state after the step. Empty if its view says enough.
    pub facts: Vec<Fact>,
    /// What the node adds to a picture of the whole cluster. Empty if its protocol has none.
    pub shapes: Vec<Shape>,
}

/// One fact of a node's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// What the node is, in a word or two, such as `leader`.
    Role(String),
    /// A value with its name, such as `term` and `3`.
    Value {
        /// What it is.
        name: &'static str,
        /// How much, or which.
        value: String,
    },
    /// Things in a row, such as the entries of a log.
    Entries {
        /// What they are.
        name: &'static str,
        /// The number of the first.
        first: u64,
        /// The newest of them, in their order.
        entries: Vec<Entry>,
    },
    /// Some nodes, such as those that have voted for this one.
    Nodes {
        /// What they have done.
        name: &'static str,
        /// Which they are.
        nodes: Vec<NodeId>,
        /// How many it takes. 0 if that says nothing.
        needed: usize,
    },
}

/// One of the things in a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// What it says, in a few letters.
    pub text: String,
    /// Those of one group are drawn alike, such as the entries of one term.
    pub group: u64,
    /// Whether it will stay, such as an entry that is committed.
    pub is_firm: bool,
}

/// The most things in a row that are drawn.
pub const ENTRIES_MAX: usize = 8;

impl Entry {
    /// A thing that will stay.
    pub fn firm(text: impl ToString, group: u64) -> Self {
        Entry { text: text.to_string(), group, is_firm: true }
    }

    /// A place in a row that has nothing yet, although a later place has.
    pub fn gap() -> Self {
        Entry { text: String::new(), group: 0, is_firm: false }
    }

    pub(crate) fn write(&self, json: &mut Json) {
        json.string(&self.text);
        json.number(self.group);
        json.flag(self.is_firm);
    }
}

impl Fact {
    /// What the node is, in a word or two.
    pub fn role(role: impl ToString) -> Self {
        Fact::Role(role.to_string())
    }

    /// A value with its name.
    pub fn value(name: &'static str, value: impl ToString) -> Self {
        Fact::Value { name, value: value.to_string() }
    }

    /// Some nodes, with what they have in common.
    pub fn nodes(name: &'static str, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        Fact::Nodes { name, nodes: nodes.into_iter().collect(), needed: 0 }
    }

    /// The newest of some things in a row; of the others, only how many there are.
    pub fn newest(name: &'static str, first: u64, mut entries: Vec<Entry>) -> Self {
        let older = entries.len().saturating_sub(ENTRIES_MAX);
        entries.drain(..older);
        Fact::Entries { name, first: first + older as u64, entries }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_row_is_drawn_from_its_newest_on() {
        let entry = |number: u64| Entry { text: number.to_string(), group: 0, is_firm: true };
        let Fact::Entries { first, entries, .. } =
            Fact::newest("log", 1, (1..=10).map(entry).collect())
        else {
            panic!("it is a row");
        };
        assert_eq!((first, entries.len()), (3, ENTRIES_MAX));
        assert_eq!(entries[0].text, "3");
    }
}
