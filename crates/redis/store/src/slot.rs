//! Slots: the 16,384 parts of the keyspace, as Redis Cluster has them, and places between keys.

use std::fmt;

/// How many slots there are.
pub const SLOTS: u16 = 16_384;

/// A part of the keyspace. Each key is in one slot ([`Slot::of`]).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(u16);

impl Slot {
    /// The first slot.
    pub const FIRST: Slot = Slot(0);
    /// The last slot.
    pub const LAST: Slot = Slot(SLOTS - 1);

    /// The slot of this number, if there is one.
    pub const fn new(number: u16) -> Option<Slot> {
        if number < SLOTS { Some(Slot(number)) } else { None }
    }

    /// The slot of a key: that of its first `{tag}` if the tag has at least one byte, and else that of the whole key.
    pub fn of(key: &[u8]) -> Slot {
        Slot(crc16(tag(key)) % SLOTS)
    }

    /// Its number.
    pub fn number(self) -> u16 {
        self.0
    }

    /// The slot after it, if there is one.
    pub fn next(self) -> Option<Slot> {
        Slot::new(self.0 + 1)
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The part of a key that decides on its slot.
fn tag(key: &[u8]) -> &[u8] {
    let Some(open) = key.iter().position(|byte| *byte == b'{') else { return key };
    let rest = &key[open + 1..];
    match rest.iter().position(|byte| *byte == b'}') {
        None | Some(0) => key,
        Some(close) => &rest[..close],
    }
}

/// CRC-16/XMODEM, which Redis Cluster uses.
fn crc16(bytes: &[u8]) -> u16 {
    bytes
        .iter()
        .fold(0, |crc: u16, byte| (crc << 8) ^ CRC16_TABLE[usize::from((crc >> 8) as u8 ^ *byte)])
}

const CRC16_TABLE: [u16; 256] = {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
};

/// Some slots in a row, the last one included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SlotRange {
    /// The first of them.
    pub first: Slot,
    /// The last of them. It is not before the first.
    pub last: Slot,
}

impl SlotRange {
    /// All slots.
    pub const ALL: SlotRange = SlotRange { first: Slot::FIRST, last: Slot::LAST };

    /// The slots from one to another, both included, unless the order is wrong.
    pub fn new(first: Slot, last: Slot) -> Option<SlotRange> {
        (first <= last).then_some(SlotRange { first, last })
    }

    /// Whether a slot is one of them.
    pub fn contains(self, slot: Slot) -> bool {
        self.first <= slot && slot <= self.last
    }

    /// Each of them, in order.
    pub fn iter(self) -> impl Iterator<Item = Slot> {
        (self.first.0..=self.last.0).map(Slot)
    }
}

/// A place in the order in which keys are walked: by slot, and in a slot by a hash of the key. So a walk can go on from a single
/// number, however many keys came and went. See [`crate::command::Scan`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(u64);

impl Position {
    /// The place before all keys.
    pub const START: Position = Position(0);

    /// The place before all keys of a slot.
    pub fn before_slot(slot: Slot) -> Position {
        Position(u64::from(slot.0) << 32)
    }

    /// The place before a key, and before the others of its slot that have the same hash.
    pub fn before_key(key: &[u8]) -> Position {
        Position::new(Slot::of(key), crc32c::crc32c(key))
    }

    /// The place of a hash in a slot.
    pub(crate) fn new(slot: Slot, hash: u32) -> Position {
        Position(u64::from(slot.0) << 32 | u64::from(hash))
    }

    /// The place that a number names, if it names one.
    pub fn from_number(number: u64) -> Option<Position> {
        (number >> 32 < u64::from(SLOTS)).then_some(Position(number))
    }

    /// The number by which a client names it. It has at most 46 bits, and is 0 for [`Position::START`] alone.
    pub fn number(self) -> u64 {
        self.0
    }

    /// The slot that it is in.
    pub fn slot(self) -> Slot {
        Slot((self.0 >> 32) as u16)
    }

    /// The hash that it is at.
    pub(crate) fn hash(self) -> u32 {
        self.0 as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_redis_cluster() {
        // What `CLUSTER KEYSLOT` of Redis answers.
        for (key, slot) in [
            ("123456789", 12739),
            ("foo", 12182),
            ("foo{hash_tag}", 2515),
            ("", 0),
            ("somekey", 11058),
        ] {
            assert_eq!(Slot::of(key.as_bytes()).number(), slot, "{key}");
        }
    }

    #[test]
    fn a_tag_is_the_first_one_and_not_empty() {
        let same = |a: &str, b: &str| Slot::of(a.as_bytes()) == Slot::of(b.as_bytes());
        assert!(same("{user1000}.following", "{user1000}.followers"));
        assert!(same("foo{bar}{zap}", "bar"));
        assert!(same("foo{{bar}}zap", "{bar"));
        assert!(!same("foo{}{bar}", "bar"));
        assert!(!same("foo{bar", "bar"));
    }
}
