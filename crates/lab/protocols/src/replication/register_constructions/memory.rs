//! The base registers, which behave as badly as their level allows.

use std::fmt;

use quorate_core::{NodeId, SortedMap};

use super::Message;
use crate::replication::abd_register::Tag;

/// What a read may return while a write is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Any value that the register can hold.
    Safe,
    /// The old value or the new one, chosen again for each read.
    Regular,
    /// The old value until some moment, and the new one from then on.
    Atomic,
}

/// The name of a base register. Each has one writer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Register {
    /// A bit, by its place.
    Bit(u64),
    /// This process writes it, and all read it.
    Of(NodeId),
    /// The first process writes it, and only the second reads it.
    Between(NodeId, NodeId),
}

impl fmt::Debug for Register {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Register::Bit(place) => write!(f, "bit {place}"),
            Register::Of(writer) => write!(f, "R[{writer}]"),
            Register::Between(writer, reader) => write!(f, "R[{writer}→{reader}]"),
        }
    }
}

/// What a base register holds. Words are ordered by their tags first.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Word {
    /// The sequence number, with its writer. A bit has none.
    pub tag: Tag,
    /// The value.
    pub value: u64,
    /// In a snapshot object: the snapshot that the writer took before it wrote.
    pub view: Vec<u64>,
}

impl Word {
    pub(super) fn bit(is_set: bool) -> Word {
        Word { value: u64::from(is_set), ..Word::default() }
    }
}

impl fmt::Debug for Word {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.tag.number {
            0 => write!(f, "{}", self.value),
            number => write!(f, "v{} #{number}", self.value),
        }
    }
}

/// All base registers. One that was never written holds 0.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Memory {
    words: SortedMap<Register, Word>,
    /// The writes that have begun and not ended.
    writing: SortedMap<Register, Word>,
}

impl Memory {
    /// Whether a write to this register is under way.
    pub fn is_writing(&self, register: Register) -> bool {
        self.writing.contains_key(&register)
    }

    /// What the last write that has ended has left in a register.
    pub fn word(&self, register: Register) -> Word {
        self.words.get(&register).cloned().unwrap_or_default()
    }

    pub(super) fn new(set: Option<Register>) -> Self {
        let words = set.into_iter().map(|register| (register, Word::bit(true))).collect();
        Memory { words, writing: SortedMap::new() }
    }

    /// A read takes one step here. That hides nothing: whatever a longer read may return, it may return at one of its moments.
    pub(super) fn serve(
        &mut self,
        level: Level,
        message: Message,
        coin: &mut dyn FnMut() -> bool,
    ) -> Option<Message> {
        Some(match message {
            Message::Read(register) => Message::Holds(match self.writing.get(&register) {
                // All safe base registers are bits.
                Some(_) if level == Level::Safe => Word::bit(coin()),
                Some(new) if coin() => new.clone(),
                _ => self.word(register),
            }),
            Message::Write(register, word) if level == Level::Atomic => {
                self.words.insert(register, word);
                Message::Written
            }
            Message::Write(register, word) => {
                self.writing.insert(register, word);
                Message::Begun(register)
            }
            Message::End(register) => {
                self.words.extend(self.writing.remove_entry(&register));
                Message::Written
            }
            Message::Holds(_) | Message::Begun(_) | Message::Written => return None,
        })
    }
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let still = self.words.iter().filter(|(register, _)| !self.is_writing(**register));
        let still = still.map(|(register, word)| format!("{register:?} = {word:?}"));
        let moving = self.writing.keys().map(|register| format!("{register:?} in mid-write"));
        let words: Vec<String> = still.chain(moving).collect();
        if words.is_empty() { write!(f, "all 0") } else { write!(f, "{}", words.join(", ")) }
    }
}
