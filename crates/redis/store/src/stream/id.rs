//! The id of an entry.

use std::fmt;

/// The id of an entry: a time, and a number among the entries of that time. Ids rise within a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id {
    /// Milliseconds since 1970, unless the client chose the id.
    pub ms: u64,
    /// Orders the entries of one millisecond.
    pub sequence: u64,
}

impl Id {
    /// The lowest id. No entry has it.
    pub const ZERO: Id = Id { ms: 0, sequence: 0 };
    /// The highest id.
    pub const MAX: Id = Id { ms: u64::MAX, sequence: u64::MAX };

    /// The id in a text such as `5-1`. A text such as `5` gets this sequence number.
    pub fn parse(text: &[u8], sequence: u64) -> Option<Id> {
        let text = str::from_utf8(text).ok()?;
        Some(match text.split_once('-') {
            Some((ms, sequence)) => Id { ms: ms.parse().ok()?, sequence: sequence.parse().ok()? },
            None => Id { ms: text.parse().ok()?, sequence },
        })
    }

    /// The id behind this one, unless this is the highest.
    pub fn next(self) -> Option<Id> {
        self.number().checked_add(1).map(Id::from_number)
    }

    /// The id before this one, unless this is the lowest.
    pub fn previous(self) -> Option<Id> {
        self.number().checked_sub(1).map(Id::from_number)
    }

    /// Bytes that have the order of the ids.
    pub fn to_be_bytes(self) -> [u8; 16] {
        self.number().to_be_bytes()
    }

    /// The reverse of [`Id::to_be_bytes`].
    pub fn from_be_bytes(bytes: [u8; 16]) -> Id {
        Id::from_number(u128::from_be_bytes(bytes))
    }

    fn number(self) -> u128 {
        u128::from(self.ms) << 64 | u128::from(self.sequence)
    }

    fn from_number(number: u128) -> Id {
        Id { ms: (number >> 64) as u64, sequence: number as u64 }
    }
}

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.ms, self.sequence)
    }
}
