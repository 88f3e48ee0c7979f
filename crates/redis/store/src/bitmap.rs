//! Commands on strings as arrays of bits. Bit 0 is the highest bit of the first byte, and zeros follow the end of a string.

use bytes::Bytes;

use crate::command::Command;
use crate::extended::{Extended, Family};

/// The highest offset of a bit.
pub const OFFSET_MAX: u64 = u32::MAX as u64;

/// A command on strings as arrays of bits. A key without a value counts as an empty string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bitmap {
    /// Reads and writes integers, one after the other. Answers a list with a number for each, or `Missing` for one that
    /// overflows with [`Overflow::Fail`]. A single bit is an integer too.
    Fields {
        /// The key.
        key: Bytes,
        /// What to do.
        accesses: Vec<Access>,
    },
    /// Counts the bits that are set.
    Count {
        /// The key.
        key: Bytes,
        /// Where to count.
        range: BitRange,
    },
    /// Answers the place of the first bit with a value, or -1. If the range has no end, the zeros behind the string count.
    Find {
        /// The key.
        key: Bytes,
        /// The value.
        bit: bool,
        /// Where to look.
        range: BitRange,
    },
    /// Combines strings bit by bit, keeps the result and answers its length. An empty result deletes the key.
    Combine {
        /// How.
        operator: Operator,
        /// The key that is written over.
        to: Bytes,
        /// The keys that are read.
        from: Vec<Bytes>,
    },
    /// As [`Command::SetRange`] or [`Command::Append`], from a node that has lowered the limit on the length of strings. The
    /// limit is a part of the command, because nodes may differ in it and replicas must not.
    Write {
        /// The key.
        key: Bytes,
        /// Where the part begins; none for the end of the string.
        offset: Option<u64>,
        /// What is written.
        value: Bytes,
        /// The part must not end behind so many bytes.
        length_max: u32,
    },
}

/// A part of a string. A negative place counts from the end. The default is the whole string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BitRange {
    /// The first place.
    pub start: i64,
    /// The last place, which is included.
    pub end: Option<i64>,
    /// Whether the places are those of bits, and not of bytes.
    pub is_in_bits: bool,
}

/// How bits are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// Set in all strings.
    And,
    /// Set in any string.
    Or,
    /// Set in an odd number of strings.
    Xor,
    /// Not set in the one string.
    Not,
    /// Set in the first string, and in no other.
    OnlyFirst,
    /// Set in any other string, and not in the first.
    OnlyOthers,
    /// Set in the first string, and in any other.
    FirstAndAny,
    /// Set in exactly one string.
    One,
}

/// What is done with one integer in a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    /// The place of its highest bit.
    pub offset: u64,
    /// Its type.
    pub integer: IntegerType,
    /// What to do.
    pub action: Action,
}

/// See [`Access`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Answers it.
    Get,
    /// Replaces it, and answers the old one.
    Set {
        /// The new one.
        value: i64,
        /// What happens if it does not fit.
        overflow: Overflow,
    },
    /// Adds to it, and answers the sum.
    Add {
        /// What is added.
        by: i64,
        /// What happens if the sum does not fit.
        overflow: Overflow,
    },
}

/// What becomes of a number that does not fit into its type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overflow {
    /// Its low bits are kept.
    #[default]
    Wrap,
    /// It becomes the lowest or the highest number of the type.
    Saturate,
    /// It is not written.
    Fail,
}

/// A type of integers, all of which fit into an `i64`. Signed ones are in two's complement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IntegerType {
    bits: u32,
    is_signed: bool,
}

impl IntegerType {
    /// A single bit.
    pub const BIT: IntegerType = IntegerType { bits: 1, is_signed: false };

    /// The type with so many bits: 1 to 64 with a sign, and 1 to 63 without.
    pub fn new(bits: u32, is_signed: bool) -> Option<Self> {
        (1..=63 + u32::from(is_signed)).contains(&bits).then_some(IntegerType { bits, is_signed })
    }

    /// How many bits it has.
    pub fn bits(self) -> u32 {
        self.bits
    }

    /// Whether it has negative numbers.
    pub fn is_signed(self) -> bool {
        self.is_signed
    }

    fn lowest(self) -> i128 {
        if self.is_signed { -(1 << (self.bits - 1)) } else { 0 }
    }

    /// The number of this type that has the same low bits.
    pub(crate) fn wrap(self, number: i128) -> i64 {
        ((number - self.lowest()).rem_euclid(1 << self.bits) + self.lowest()) as i64
    }

    /// What is written for a number, if anything.
    pub(crate) fn fit(self, number: i128, overflow: Overflow) -> Option<i64> {
        let nearest = number.clamp(self.lowest(), self.lowest() + (1 << self.bits) - 1);
        match overflow {
            Overflow::Wrap => Some(self.wrap(number)),
            Overflow::Saturate => Some(nearest as i64),
            Overflow::Fail => (nearest == number).then_some(nearest as i64),
        }
    }
}

impl Command {
    /// Makes it refuse to write behind so many bytes of a string, if it writes a part of one.
    pub fn limit_length(&mut self, length_max: u32) {
        let (key, offset, value) = match self {
            Command::Append { key, value } => (key.clone(), None, value.clone()),
            Command::SetRange { key, offset, value } if !value.is_empty() => {
                (key.clone(), Some(*offset), value.clone())
            }
            _ => return,
        };
        *self = Extended::Bitmap(Bitmap::Write { key, offset, value, length_max }).into();
    }
}

impl Family for Bitmap {
    fn is_read(&self) -> bool {
        match self {
            Bitmap::Fields { accesses, .. } => accesses.iter().all(|it| it.action == Action::Get),
            Bitmap::Count { .. } | Bitmap::Find { .. } => true,
            Bitmap::Combine { .. } | Bitmap::Write { .. } => false,
        }
    }

    fn gives_values(&self) -> bool {
        false
    }

    fn takes_room(&self) -> bool {
        !self.is_read()
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        match self {
            Bitmap::Fields { key, .. } | Bitmap::Count { key, .. } | Bitmap::Find { key, .. } => {
                visit(key);
            }
            Bitmap::Write { key, .. } => visit(key),
            Bitmap::Combine { to, from, .. } => {
                visit(to);
                from.iter().for_each(visit);
            }
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Bitmap::Fields { accesses, .. } => size_of_val(&accesses[..]),
            Bitmap::Write { value, .. } => value.len(),
            _ => 0,
        }
    }
}
