//! Commands that order and compare values: they sort the elements of one, rank a member, or find what two strings have in common.

pub(crate) mod subsequence;

use bytes::Bytes;

use crate::extended::Family;
use crate::slot::Slot;

/// A command that orders or compares values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sort {
    /// Finds a longest common subsequence of two strings. A key without a value counts as an empty string.
    Subsequence {
        /// Their keys.
        keys: (Bytes, Bytes),
        /// What is told of it.
        told: Common,
    },
    /// Sorts the elements of a list, a set or a sorted set.
    Elements(Sorting),
    /// Answers a list of the rank and the score of a member of a sorted set, or `Missing`.
    Rank {
        /// The key of the set.
        key: Bytes,
        /// The member.
        member: Bytes,
        /// Whether the highest score has rank 0.
        reversed: bool,
    },
}

/// What is told of a common subsequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Common {
    /// Its bytes.
    Bytes,
    /// Its length.
    Length,
    /// A list of its runs, the last one first, and its length. A run is a part that has no gap in either string. It is told as a
    /// list of its first and last place in each string.
    Runs {
        /// Shorter runs are left out.
        length_min: u64,
        /// Whether its length follows each run.
        with_lengths: bool,
    },
}

/// See [`Sort::Elements`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sorting {
    /// The key of the value.
    pub key: Bytes,
    /// What is compared for each element. With none, the elements stay in the order of the value.
    pub by: Option<Lookup>,
    /// Whether bytes are compared, and not numbers.
    pub is_alphabetic: bool,
    /// Whether the highest comes first.
    pub is_descending: bool,
    /// How many elements are left out at the beginning.
    pub offset: u64,
    /// How many elements to take at most.
    pub limit: u64,
    /// What is told for each element, one after the other.
    pub get: Vec<Lookup>,
    /// The key under which the result is kept as a list. Then the reply is its length.
    pub to: Option<Bytes>,
}

/// A string that belongs to an element.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The element itself.
    Element,
    /// None.
    Nothing,
    /// That under a key with the element in it. There is none if the value has another type.
    Key {
        /// What is before the element in the key.
        prefix: Bytes,
        /// What is behind it.
        suffix: Bytes,
        /// The field to read, if the value is a hash.
        field: Option<Bytes>,
    },
}

impl Sorting {
    /// Whether its patterns name only keys in the slot of its key.
    pub fn stays_in_slot(&self) -> bool {
        let slot = Slot::of(&self.key);
        self.by.iter().chain(&self.get).all(|lookup| lookup.stays_in(slot))
    }
}

impl Lookup {
    /// Whether it reads only keys of a slot, whatever the elements are: its prefix has a whole `{tag}` of that slot.
    pub fn stays_in(&self, slot: Slot) -> bool {
        let Lookup::Key { prefix, .. } = self else { return true };
        let tag = prefix.iter().skip_while(|byte| **byte != b'{').position(|byte| *byte == b'}');
        tag.is_some_and(|close| close > 1) && Slot::of(prefix) == slot
    }

    fn bytes(&self) -> usize {
        match self {
            Lookup::Key { prefix, suffix, field } => {
                prefix.len() + suffix.len() + field.as_ref().map_or(0, Bytes::len)
            }
            Lookup::Element | Lookup::Nothing => 1,
        }
    }
}

impl Family for Sort {
    fn is_read(&self) -> bool {
        !matches!(self, Sort::Elements(Sorting { to: Some(_), .. }))
    }

    fn gives_values(&self) -> bool {
        self.is_read() && !matches!(self, Sort::Rank { .. })
    }

    fn takes_room(&self) -> bool {
        !self.is_read()
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        match self {
            Sort::Subsequence { keys, .. } => [&keys.0, &keys.1].into_iter().for_each(visit),
            Sort::Rank { key, .. } => visit(key),
            Sort::Elements(sorting) => {
                [&sorting.key].into_iter().chain(&sorting.to).for_each(visit)
            }
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Sort::Subsequence { .. } => 0,
            Sort::Rank { member, .. } => member.len(),
            Sort::Elements(sorting) => {
                sorting.by.iter().chain(&sorting.get).map(Lookup::bytes).sum()
            }
        }
    }
}
