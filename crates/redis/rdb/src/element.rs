//! What values are made of, whatever their encoding. Times are milliseconds since 1970.

use bytes::Bytes;

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// One [`Element::String`]; or an [`Element::Length`], and [`Element::Span`]s in order.
    String,
    /// [`Element::Item`]s in order.
    List,
    /// [`Element::Member`]s.
    Set,
    /// [`Element::Scored`] members.
    SortedSet,
    /// [`Element::Field`]s.
    Hash,
    /// [`Element::Entry`]s in order, the [`Element::Counters`], and each [`Element::Group`]. A group is followed by its
    /// [`Element::Consumer`]s, and each consumer by its [`Element::Pending`] entries.
    Stream,
}

/// The id of an entry of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    /// Usually the time at which it was added.
    pub ms: u64,
    /// Orders the entries of one millisecond.
    pub sequence: u64,
}

impl Id {
    /// Sixteen bytes that have the same order.
    pub fn to_be_bytes(self) -> [u8; 16] {
        (u128::from(self.ms) << 64 | u128::from(self.sequence)).to_be_bytes()
    }

    /// The id with these bytes.
    pub fn from_be_bytes(bytes: [u8; 16]) -> Id {
        let number = u128::from_be_bytes(bytes);
        Id { ms: (number >> 64) as u64, sequence: number as u64 }
    }
}

/// A part of a value. [`Kind`] says which parts a value has.
#[derive(Clone, Debug, PartialEq)]
pub enum Element {
    /// A whole string.
    String(Bytes),
    /// The length in bytes of a string that comes as spans.
    Length(u64),
    /// Some bytes of a string. All bytes outside its spans are zeros.
    Span {
        /// Where the bytes begin.
        offset: u64,
        /// The bytes.
        bytes: Bytes,
    },
    /// An element of a list.
    Item(Bytes),
    /// A member of a set.
    Member(Bytes),
    /// A member of a sorted set with its score, which is not NaN.
    Scored(Bytes, f64),
    /// A field of a hash.
    Field {
        /// Its name.
        name: Bytes,
        /// Its value.
        value: Bytes,
        /// When it expires, if it does.
        deadline: Option<u64>,
    },
    /// An entry of a stream.
    Entry {
        /// Its id.
        id: Id,
        /// Names and values.
        fields: Vec<(Bytes, Bytes)>,
    },
    /// What a stream remembers of entries that may be gone.
    Counters {
        /// The highest id that was ever added.
        last_id: Id,
        /// The highest id that was deleted.
        last_deleted_id: Id,
        /// How many entries were ever added.
        added: u64,
    },
    /// A consumer group.
    Group {
        /// Its name.
        name: Bytes,
        /// The last entry that it has delivered.
        last_id: Id,
        /// How many entries it has read, if that is known.
        read: Option<u64>,
    },
    /// A consumer of the group before it.
    Consumer {
        /// Its name.
        name: Bytes,
        /// When it last asked.
        seen_at: u64,
        /// When it last got an entry, if it ever did.
        active_at: Option<u64>,
    },
    /// An entry that the consumer before it has not acknowledged.
    Pending {
        /// The id of the entry, which may have been deleted.
        id: Id,
        /// When it was last delivered.
        delivered_at: u64,
        /// How often it was delivered.
        deliveries: u64,
    },
}

/// What [`Element::bytes`] counts for the numbers and lengths of an element.
const OVERHEAD_BYTES: usize = 16;
/// A block of zeros that ends a span.
const GAP: [u8; 64] = [0; 64];

impl Element {
    /// The spans of the bytes that a string has from an offset on.
    pub fn spans(offset: u64, bytes: &[u8]) -> impl Iterator<Item = Element> {
        let mut blocks = bytes.chunks(GAP.len()).enumerate();
        let is_gap = |block: &[u8]| *block == GAP[..block.len()];
        std::iter::from_fn(move || {
            let (first, block) = blocks.find(|(_, block)| !is_gap(block))?;
            let start = first * GAP.len() + block.iter().position(|byte| *byte != 0)?;
            let gap = blocks.find(|(_, block)| is_gap(block));
            let span = &bytes[start..gap.map_or(bytes.len(), |(place, _)| place * GAP.len())];
            let span = &span[..=span.iter().rposition(|byte| *byte != 0)?];
            Some(Element::Span {
                offset: offset + start as u64,
                bytes: Bytes::copy_from_slice(span),
            })
        })
    }

    /// About how many bytes it has when it is written.
    pub fn bytes(&self) -> usize {
        OVERHEAD_BYTES
            + match self {
                Element::Length(_) => 0,
                Element::String(text)
                | Element::Span { bytes: text, .. }
                | Element::Item(text)
                | Element::Member(text)
                | Element::Scored(text, _)
                | Element::Group { name: text, .. }
                | Element::Consumer { name: text, .. } => text.len(),
                Element::Field { name, value, .. } => name.len() + value.len(),
                Element::Entry { fields, .. } => {
                    fields.iter().map(|(name, value)| name.len() + value.len() + 4).sum()
                }
                Element::Counters { .. } | Element::Pending { .. } => 2 * OVERHEAD_BYTES,
            }
    }

    /// The name by which it is found in its value, if it has one.
    pub fn name(&self) -> Option<&Bytes> {
        match self {
            Element::Member(name)
            | Element::Scored(name, _)
            | Element::Field { name, .. }
            | Element::Group { name, .. }
            | Element::Consumer { name, .. } => Some(name),
            _ => None,
        }
    }
}
