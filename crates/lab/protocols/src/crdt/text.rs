//! Fugue: a text in which several people type at one time, each in a copy of their own, and whose words stay whole.
//!
//! Source: Weidner and Kleppmann, "The art of the fugue: minimizing interleaving in collaborative text editing", 2023 (Fugue);
//! Roh and others, "Replicated abstract data types: building blocks for collaborative applications", 2011 (RGA, the mutant
//! `goes_right_newest_first`).
//! Model: asynchronous; messages are lost, repeated and reordered; replicas crash and come back with what they had written.
//! Safety: replicas that know the same edits have the same text; a letter stays between those between which it was typed; runs
//! that were typed at one place at one time, forwards or backwards, do not mix if neither writer has seen a letter of the other's
//! run. The letters are a tree, which is read from left to right. A new letter goes below its left neighbour, on the right. If
//! something is there, it goes below its right neighbour, on the left. So each letter of a run is below the one that was typed
//! before it, and the run is one branch. The branches of two people stand side by side, in the order of the stamps of their first
//! letters.
//! Liveness: in the end every replica knows every edit. Needs: messages that arrive if they are sent often enough.
//! Departures: branches at one place are ordered by Lamport stamps, and not by the names of their replicas first. A replica sends
//! its state to all others, with each edit and again from time to time.
//! Omitted: FugueMax, which keeps more runs whole when a writer has seen a part of another's run; discarding deleted letters;
//! moving text.
//! Cost: no delay for the client; 1 message delay and n − 1 messages until all know of an edit, besides the rounds of
//! `replica.rs`. Each letter keeps its stamp and its place in the tree, also when it is deleted. An edit takes time in
//! proportion to the length of the text.
//! Boundary: letters are merged, not meaning. Two people who correct the same slip correct it twice (the trace
//! `one_slip_corrected_twice`).
//! Read next: `Text::insert_with`, then the trace `two_words_at_one_place`.

use std::fmt::{self, Debug};

use quorate_core::{LabMutants, NodeId, SortedMap, SortedSet};

use super::{Merge, Object};
use crate::broadcast::merkle_anti_entropy::Stamp;

/// Where a letter is in the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Anchor {
    /// Below another letter, and before it.
    LeftOf(Stamp),
    /// Below another letter, and after it; or at the root.
    RightOf(Option<Stamp>),
}

/// A letter of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Letter {
    id: Stamp,
    place: Anchor,
    /// None if it was deleted.
    char: Option<char>,
}

/// A text.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Text {
    /// All letters in their order, the deleted ones among them.
    letters: Vec<Letter>,
    /// The letters at each place of the tree, in their order.
    branches: SortedMap<Anchor, Vec<Stamp>>,
    /// The greatest count of a stamp.
    clock: u64,
}

/// For the judges: what came of an edit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Edited {
    /// A letter was typed after one and before another.
    Typed {
        /// The letter.
        id: Stamp,
        /// What is on its left; none at the start.
        after: Option<Stamp>,
        /// What is on its right, deleted or not; none at the end.
        before: Option<Stamp>,
    },
    /// A letter was deleted.
    Deleted(Stamp),
    /// There was nothing to delete.
    Nothing,
}

impl Edited {
    /// The letter, if one was deleted.
    pub fn deleted(&self) -> Option<Stamp> {
        match self {
            Edited::Deleted(id) => Some(*id),
            Edited::Typed { .. } | Edited::Nothing => None,
        }
    }
}

impl Text {
    /// What there is to read.
    pub fn chars(&self) -> impl Iterator<Item = char> {
        self.letters.iter().filter_map(|letter| letter.char)
    }

    /// For the judges: all letters in their order, each with whether it can be read.
    pub fn letters(&self) -> impl Iterator<Item = (Stamp, bool)> {
        self.letters.iter().map(|letter| (letter.id, letter.char.is_some()))
    }

    /// Inserts at a replica, after so many letters that can be read, or at the end if there are fewer.
    pub fn insert(&mut self, at: NodeId, index: usize, char: char) {
        self.insert_with(at, index, char, LabMutants::NONE);
    }

    /// Deletes the letter after so many that can be read. Returns it, if there is one.
    pub fn delete(&mut self, index: usize) -> Option<char> {
        let place = self.readable().nth(index)?;
        self.letters[place].char.take()
    }

    /// The places of letters that can be read.
    fn readable(&self) -> impl DoubleEndedIterator<Item = usize> {
        (0..self.letters.len()).filter(|place| self.letters[*place].char.is_some())
    }

    fn insert_with(&mut self, at: NodeId, index: usize, char: char, mutants: LabMutants) -> Edited {
        let left = match index.checked_sub(1) {
            None => None,
            Some(before) => self.readable().nth(before).or_else(|| self.readable().next_back()),
        };
        let after = left.map(|place| self.letters[place].id);
        let next = left.map_or(0, |place| place + 1);
        let before = self.letters.get(next).map(|letter| letter.id);
        let on_the_right = Anchor::RightOf(after);
        let goes_right = !self.branches.contains_key(&on_the_right)
            || mutants.has("always_goes_right")
            || mutants.has("goes_right_newest_first");
        let place = match before {
            // There are letters below the left neighbour, and the first of them is the right neighbour.
            Some(before) if !goes_right => Anchor::LeftOf(before),
            _ => on_the_right,
        };
        let id = Stamp { count: self.clock + 1, of: at };
        self.integrate(Letter { id, place, char: Some(char) }, mutants);
        Edited::Typed { id, after, before }
    }

    /// Puts a letter into the tree and into the text. One whose parent is not there is left out: it comes from no whole copy.
    fn integrate(&mut self, letter: Letter, mutants: LabMutants) {
        let beside = self.branches.get(&letter.place).map_or(&[][..], Vec::as_slice);
        let at = if mutants.has("first_come_first") {
            beside.len()
        } else if mutants.has("goes_right_newest_first") {
            beside.partition_point(|other| *other > letter.id)
        } else {
            beside.partition_point(|other| *other < letter.id)
        };
        let index = match (beside.get(at), letter.place) {
            (Some(next), _) => self.index_of(self.first_below(*next)),
            (None, Anchor::LeftOf(parent)) => self.index_of(parent),
            (None, Anchor::RightOf(parent)) => match beside.last().copied().or(parent) {
                None => Some(0),
                Some(last) if beside.is_empty() => self.index_of(last).map(|index| index + 1),
                Some(last) => self.index_of(self.last_below(last)).map(|index| index + 1),
            },
        };
        if let Some(index) = index {
            self.letters.insert(index, letter);
            self.branches.entry(letter.place).or_default().insert(at, letter.id);
            self.clock = self.clock.max(letter.id.count);
        }
    }

    fn index_of(&self, id: Stamp) -> Option<usize> {
        self.letters.iter().position(|letter| letter.id == id)
    }

    /// The first letter of the branch that begins with this one.
    fn first_below(&self, mut id: Stamp) -> Stamp {
        while let Some(first) = self.branches.get(&Anchor::LeftOf(id)).and_then(|it| it.first()) {
            id = *first;
        }
        id
    }

    /// The last letter of the branch that begins with this one.
    fn last_below(&self, mut id: Stamp) -> Stamp {
        while let Some(last) =
            self.branches.get(&Anchor::RightOf(Some(id))).and_then(|it| it.last())
        {
            id = *last;
        }
        id
    }

    fn merge_with(&mut self, other: &Self, mutants: LabMutants) {
        let is_deleted = |letter: &&Letter| letter.char.is_none();
        let deleted: SortedSet<Stamp> =
            other.letters.iter().filter(is_deleted).map(|letter| letter.id).collect();
        for letter in self.letters.iter_mut().filter(|letter| deleted.contains(&letter.id)) {
            letter.char = None;
        }
        let known: SortedSet<Stamp> = self.letters.iter().map(|letter| letter.id).collect();
        let is_new = |letter: &&Letter| !known.contains(&letter.id);
        let mut new: Vec<Letter> = other.letters.iter().filter(is_new).copied().collect();
        // A letter has a greater stamp than the one that it is below.
        new.sort_by_key(|letter| letter.id);
        for letter in new {
            self.integrate(letter, mutants);
        }
    }
}

impl Merge for Text {
    fn merge(&mut self, other: &Self) {
        self.merge_with(other, LabMutants::NONE);
    }
}

impl Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "“{}”", self.chars().collect::<String>())
    }
}

/// What somebody does with the text.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Edit {
    /// Type after the letter that was last typed at this replica; at the end if there is none.
    Next(char),
    /// Type before that letter.
    Before(char),
    /// Type after so many letters, counted on from the start when the end is reached.
    Insert(usize, char),
    /// Delete the letter after so many, counted in the same way.
    Delete(usize),
}

impl Debug for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Edit::Next(char) => write!(f, "type {char}"),
            Edit::Before(char) => write!(f, "type {char} before that"),
            Edit::Insert(place, char) => write!(f, "type {char} at {place}"),
            Edit::Delete(place) => write!(f, "delete at {place}"),
        }
    }
}

impl Text {
    /// How many letters that can be read are before the one that was last typed at a replica, and how many up to its end.
    fn cursor(&self, at: NodeId) -> Option<(usize, usize)> {
        let own = self.letters.iter().filter(|letter| letter.id.of == at);
        let last = own.map(|letter| letter.id).max()?;
        let place = self.index_of(last)?;
        let before = self.letters[..place].iter().filter(|letter| letter.char.is_some()).count();
        // It may have been deleted since.
        Some((before, before + usize::from(self.letters[place].char.is_some())))
    }
}

impl Object for Text {
    type Operation = Edit;
    type Done = Edited;

    fn update(&mut self, at: NodeId, edit: &Edit, mutants: LabMutants) -> Edited {
        let length = self.chars().count();
        let (index, char) = match *edit {
            Edit::Next(char) => (self.cursor(at).map_or(length, |(_, end)| end), char),
            Edit::Before(char) => (self.cursor(at).map_or(0, |(before, _)| before), char),
            Edit::Insert(place, char) => (place % (length + 1), char),
            Edit::Delete(place) => {
                let letter = self.readable().nth(place % length.max(1));
                return letter.map_or(Edited::Nothing, |letter| {
                    self.letters[letter].char = None;
                    Edited::Deleted(self.letters[letter].id)
                });
            }
        };
        let index = if mutants.has("types_at_the_end") { length } else { index };
        self.insert_with(at, index, char, mutants)
    }

    fn receive(&mut self, other: &Self, mutants: LabMutants) {
        self.merge_with(other, mutants);
    }
}
