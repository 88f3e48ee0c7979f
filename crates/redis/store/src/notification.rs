//! Which keyspace notifications are sent: the setting `notify-keyspace-events`.

use std::fmt;

use crate::{Reply, Slot};

/// The letter of each class. Its place here is its bit, in what is stored too.
const LETTERS: &[u8] = b"g$lshzxetdnKE";
/// The classes that `A` stands for.
const ALL: u32 = (1 << 10) - 1;

/// Kinds of events, and the channels that they are sent on. Each has the letter that Redis gives it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Classes(pub(crate) u32);

/// The classes that are sent. Each shard has a copy, and keeps the greatest that it was given. So all end with the same one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Setting {
    /// Higher than that of the setting which it replaces; 0 if there never was one.
    pub version: u64,
    /// What is sent.
    pub classes: Classes,
}

impl Classes {
    /// The classes that some letters name, if each is known.
    pub fn parse(letters: &[u8]) -> Option<Classes> {
        let add = |bits, letter: &u8| match letter {
            b'A' => Some(bits | ALL),
            _ => Some(bits | 1 << LETTERS.iter().position(|known| known == letter)?),
        };
        letters.iter().try_fold(0, add).map(Classes)
    }

    /// Whether it has the class with this letter.
    pub fn has(self, letter: u8) -> bool {
        Classes::parse(&[letter]).is_some_and(|class| self.0 & class.0 == class.0)
    }

    /// Whether there is a channel to send events on.
    pub fn is_on(self) -> bool {
        self.has(b'K') || self.has(b'E')
    }
}

impl Setting {
    /// The setting that a shard has told, and the shard's last slot.
    pub fn from_reply(reply: &Reply) -> Option<(Setting, Slot)> {
        let Reply::List(told) = reply else { return None };
        let [Reply::Integer(version), Reply::Integer(classes), Reply::Integer(last)] = told[..]
        else {
            return None;
        };
        let (version, classes) = (version.cast_unsigned(), Classes(classes.try_into().ok()?));
        Some((Setting { version, classes }, Slot::new(last.try_into().ok()?)?))
    }

    pub(crate) fn to_reply(self, last: Slot) -> Reply {
        let numbers = [self.version.cast_signed(), self.classes.0.into(), last.number().into()];
        Reply::List(numbers.map(Reply::Integer).into())
    }
}

impl fmt::Display for Classes {
    /// As Valkey tells them. It leaves `n` out beside `A`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letters = if self.has(b'A') { b"AKE" } else { LETTERS };
        let mut letters = letters.iter().filter(|letter| self.has(**letter));
        letters.try_for_each(|letter| write!(f, "{}", char::from(*letter)))
    }
}
