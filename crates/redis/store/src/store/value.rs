//! The record of a value.
//!
//! | bytes | |
//! |---|---|
//! | 1 | the type, from 1 on: string, hash, list, set, sorted set, stream, tasks; bit 7: a time follows; 6: paged; 5: packed |
//! | 8 | when it expires, little-endian, if it does |
//! | … | a string's bytes; for a paged string and the other types their elements, or where those are (`elements.rs`) |
//!
//! A long key comes before all this (`names.rs`).

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_engine::EngineError;

use super::budget;
use super::databases::DatabaseId;
use super::elements::PACK_OFFSET;
use super::layout::{self, damaged};
use super::names::{self, Name};
use super::pack::Pack;
use crate::command::{Kind, UnixMillis};

/// The number of a type is its place here, counted from 1.
const KINDS: [Kind; 7] =
    [Kind::String, Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet, Kind::Stream, Kind::Tasks];
const EXPIRES: u8 = 0x80;
const PAGED: u8 = 0x40;
const PACKED: u8 = 0x20;
/// The longest string that [`Value::summary`] keeps. A lease is shorter.
const SUMMARY_BYTES_MAX: usize = 64;

/// A value with its type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Value {
    pub(super) kind: Kind,
    /// When it expires, if it does.
    pub(super) deadline: Option<UnixMillis>,
    /// Whether it is a string whose bytes are not in `data`: see `pages.rs`.
    pub(super) is_paged: bool,
    /// Whether it is a collection whose elements are in `data`: see `pack.rs`.
    pub(super) is_packed: bool,
    pub(super) data: Bytes,
}

impl Value {
    pub(super) fn string(data: Bytes, deadline: Option<UnixMillis>) -> Self {
        Value { kind: Kind::String, deadline, is_paged: false, is_packed: false, data }
    }

    /// Whether it is there at a time.
    pub(super) fn is_live(&self, now: UnixMillis) -> bool {
        self.deadline.is_none_or(|deadline| deadline > now) && !self.has_no_field_left(now)
    }

    /// When its record or one of its fields is to be removed.
    pub(super) fn next_removal(&self) -> Option<UnixMillis> {
        let own = self.lease().map(|lease| lease.until).or(self.deadline);
        own.into_iter().chain(self.first_field_deadline()).min()
    }

    /// What its record costs under a key. That of an unpacked hash differs between replicas, so only strings and packs count.
    pub(super) fn cost(&self, key: &[u8]) -> u64 {
        budget::cost(
            key,
            if self.kind == Kind::String || self.is_packed { &self.data } else { &[] },
        )
    }

    /// A small copy that is enough to delete the value or to announce its change. A long string becomes its checksum, and
    /// a pack becomes empty.
    pub(super) fn summary(&self) -> Value {
        let data = match self.kind == Kind::String && self.data.len() > SUMMARY_BYTES_MAX {
            true => Bytes::copy_from_slice(&crc32c::crc32c(&self.data).to_le_bytes()),
            false if self.is_packed => self.data.iter().take(PACK_OFFSET).copied().collect(),
            false => Bytes::copy_from_slice(&self.data),
        };
        Value { data, ..*self }
    }

    /// The length of its record and of that record's key.
    pub(super) fn stored_bytes(&self, id: DatabaseId, key: &[u8]) -> u64 {
        (layout::value_key(id, key).len() + names::bytes_in_record(key) + self.encoded_bytes())
            as u64
    }

    fn encoded_bytes(&self) -> usize {
        1 + self.deadline.map_or(0, |_| 8) + self.data.len()
    }

    pub(super) fn encode(&self) -> Bytes {
        let place = KINDS.iter().position(|kind| *kind == self.kind);
        let kind = place.map_or(0, |place| place as u8 + 1);
        let kind = if self.is_paged { kind | PAGED } else { kind };
        let kind = if self.is_packed { kind | PACKED } else { kind };
        let mut record = BytesMut::with_capacity(self.encoded_bytes());
        match self.deadline {
            Some(deadline) => {
                record.put_u8(kind | EXPIRES);
                record.put_u64_le(deadline.0);
            }
            None => record.put_u8(kind),
        }
        record.put_slice(&self.data);
        record.freeze()
    }

    /// The whole key and the value in a record that a scan has found.
    pub(super) fn with_key(key: Name, record: Bytes) -> Result<(Bytes, Self), EngineError> {
        let (key, record) = key.split_record(record)?;
        Ok((key, Value::decode(record)?))
    }

    /// The value in a record. It shares the record's bytes.
    pub(super) fn decode(mut record: Bytes) -> Result<Self, EngineError> {
        let why = |why: &str| damaged("the record of a value", why);
        let kind = record.try_get_u8().map_err(|_| why("it is empty"))?;
        let deadline = match kind & EXPIRES {
            0 => None,
            _ => Some(record.try_get_u64_le().map_err(|_| why("it is cut short"))?),
        };
        let is_paged = kind & !EXPIRES == PAGED | 1;
        let is_packed = kind & PACKED != 0;
        let kind = if is_paged { 1 } else { kind & !(EXPIRES | PACKED) };
        let kind = usize::from(kind).checked_sub(1).and_then(|place| KINDS.get(place));
        let kind = *kind.ok_or_else(|| why("its type is not known"))?;
        if is_packed && Pack::new(kind).is_none() {
            return Err(why("its type is never packed"));
        }
        Ok(Value { kind, deadline: deadline.map(UnixMillis), is_paged, is_packed, data: record })
    }
}
