//! Where things are in the engine's map. See the [store](super) for the whole picture.

use std::ops::{Bound, Range};

use bytes::{BufMut, Bytes};
use quorate_engine::EngineError;

use super::databases::{DatabaseId, Partition};
use super::names::Name;
use crate::command::UnixMillis;
use crate::database::Database;
use crate::slot::{Position, Slot, SlotRange};

/// The store's record about itself.
pub(super) const META_KEY: &[u8] = b"m";

const SLOT: u8 = b's';
const COUNT: u8 = b'c';
const DEADLINE: u8 = b'e';
const IMPORT: u8 = b'i';
const KEY: u8 = b'k';
const DEADLINE_WITH_ID: u8 = DEADLINE + 1;
const KEY_WITH_ID: u8 = KEY + 1;
const DROPPED: u8 = b'd';
const SIZE: u8 = b'u';
const ELEMENT: u8 = b'v';
const WATCH: u8 = b'w';

const PREFIX_BYTES: usize = 4;
const HASH_BYTES: usize = 4;
const DEADLINE_BYTES: usize = 8;
const ID_BYTES: usize = 8;

/// A range of the engine's map.
pub(super) type Bounds = (Bound<Bytes>, Bound<Bytes>);

/// What was read is not what any version of the store writes. Its checksums held, so that only a bug explains it.
pub(super) fn damaged(what: impl Into<String>, why: impl Into<String>) -> EngineError {
    EngineError::Corrupt { what: what.into(), why: why.into() }
}

fn prefix(slot: Slot, family: u8) -> [u8; PREFIX_BYTES] {
    let [high, low] = slot.number().to_be_bytes();
    [SLOT, high, low, family]
}

/// The slot of a record, or of a bound within a slot.
pub(super) fn slot_of(raw: &[u8]) -> Option<Slot> {
    let [SLOT, high, low, ..] = *raw else { return None };
    Slot::new(u16::from_be_bytes([high, low]))
}

/// Begins a key of the family `KEY` or `DEADLINE`, with room for so many more bytes. An id that is spelled out selects the
/// next family, and follows it as a varint.
fn partition_prefix((DatabaseId(mut id), slot): Partition, family: u8, more: usize) -> Vec<u8> {
    let id_bytes = (u64::BITS - id.leading_zeros()).div_ceil(7) as usize;
    let mut raw = Vec::with_capacity(PREFIX_BYTES + id_bytes + more);
    raw.put_slice(&prefix(slot, family + u8::from(id > 0)));
    while id > 0 {
        raw.put_u8(if id < 0x80 { id as u8 } else { id as u8 | 0x80 });
        id >>= 7;
    }
    raw
}

/// The id of the database at the front of a key's rest, and the bytes after it.
fn split_database(family: u8, rest: &[u8]) -> Option<(DatabaseId, &[u8])> {
    if !matches!(family, KEY_WITH_ID | DEADLINE_WITH_ID) {
        return Some((DatabaseId::IMPLICIT, rest));
    }
    let (id, rest) = rest.split_at(rest.iter().position(|byte| *byte < 0x80)? + 1);
    Some((DatabaseId(id.iter().rev().fold(0, |id, byte| id << 7 | u64::from(byte & 0x7f))), rest))
}

/// The key of a value or of a deadline, with another id for its database.
pub(super) fn in_other_database(
    raw: &[u8],
    translate: &dyn Fn(DatabaseId) -> Option<DatabaseId>,
) -> Option<Bytes> {
    let ([.., family], rest) = raw.split_first_chunk::<PREFIX_BYTES>()?;
    let (id, rest) = split_database(*family, rest)?;
    let family = if matches!(*family, KEY | KEY_WITH_ID) { KEY } else { DEADLINE };
    let mut key = partition_prefix((translate(id)?, slot_of(raw)?), family, rest.len());
    key.put_slice(rest);
    Some(key.into())
}

/// Where the number of a slot's keys is.
pub(super) fn count_key(slot: Slot) -> Bytes {
    Bytes::copy_from_slice(&prefix(slot, COUNT))
}

/// Where it is counted how many commands of an import a slot has carried out.
pub(super) fn import_key(slot: Slot) -> Bytes {
    Bytes::copy_from_slice(&prefix(slot, IMPORT))
}

/// Where a value is.
pub(super) fn value_key(id: DatabaseId, key: &[u8]) -> Bytes {
    stored_value_key((id, Slot::of(key)), Name::of(key))
}

/// The same for a key as it is stored.
pub(super) fn stored_value_key(partition: Partition, key: Name<&[u8]>) -> Bytes {
    let rest = key.behind_checksum();
    let mut raw = partition_prefix(partition, KEY, HASH_BYTES + rest.len());
    raw.put_u32(key.checksum());
    raw.put_slice(&rest);
    raw.into()
}

/// As [`value_key`] without an allocation, for a key of the implicit database that fits into `buffer`.
pub(super) fn value_key_in<'a>(
    buffer: &'a mut [u8],
    id: DatabaseId,
    key: &[u8],
) -> Option<&'a [u8]> {
    const HEAD_BYTES: usize = PREFIX_BYTES + HASH_BYTES;
    let raw = buffer.get_mut(..HEAD_BYTES + key.len()).filter(|_| id.0 == 0)?;
    raw[..PREFIX_BYTES].copy_from_slice(&prefix(Slot::of(key), KEY));
    raw[PREFIX_BYTES..HEAD_BYTES].copy_from_slice(&crc32c::crc32c(key).to_be_bytes());
    raw[HEAD_BYTES..].copy_from_slice(key);
    Some(&*raw)
}

/// Where it is noted that a key expires.
pub(super) fn deadline_key(id: DatabaseId, deadline: UnixMillis, key: &[u8]) -> Bytes {
    let padded = Name::of(key).padded();
    let mut raw = partition_prefix((id, Slot::of(key)), DEADLINE, DEADLINE_BYTES + padded.len());
    raw.put_u64(deadline.0);
    raw.put_slice(&padded);
    raw.into()
}

/// Where it is noted that nobody needs the elements of a value any more.
pub(super) fn dropped_key(slot: Slot, id: u64) -> Bytes {
    let mut raw = Vec::with_capacity(PREFIX_BYTES + ID_BYTES);
    raw.put_slice(&prefix(slot, DROPPED));
    raw.put_u64(id);
    raw.into()
}

/// Where the bytes of a value's elements are summed up.
pub(super) fn size_key(slot: Slot, id: u64) -> Bytes {
    [&prefix(slot, SIZE)[..], &id.to_be_bytes()].concat().into()
}

/// Where it is noted that a key is watched.
pub(super) fn watch_key(database: Database, position: Position) -> Bytes {
    [&prefix(position.slot(), WATCH), &position.hash().to_be_bytes(), database.suffix()]
        .concat()
        .into()
}

/// The watched keys of a slot.
pub(super) fn watches(slot: Slot) -> Bounds {
    (before(&prefix(slot, WATCH)), behind(&prefix(slot, WATCH)))
}

/// A key before the records of all slots.
pub(super) fn before_slots() -> Bytes {
    Bytes::from_static(&[SLOT])
}

/// How many bytes are before an element's own, in its key.
pub(super) const ELEMENT_PREFIX_BYTES: usize = PREFIX_BYTES + ID_BYTES + 1;

/// Where an element is: in a family of records that its value has.
pub(super) fn element_key(slot: Slot, id: u64, family: u8, parts: &[&[u8]]) -> Bytes {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut raw = Vec::with_capacity(ELEMENT_PREFIX_BYTES + length);
    raw.put_slice(&prefix(slot, ELEMENT));
    raw.put_u64(id);
    raw.put_u8(family);
    parts.iter().for_each(|part| raw.put_slice(part));
    raw.into()
}

/// A range that holds nothing.
pub(super) fn nothing() -> Bounds {
    (Bound::Unbounded, Bound::Excluded(Bytes::from_static(&[0])))
}

/// The records of one family of a value.
pub(super) fn family(slot: Slot, id: u64, family: u8) -> Bounds {
    let start = element_key(slot, id, family, &[]);
    let end = behind(&start);
    (Bound::Included(start), end)
}

/// All records of a value from one on, or from the first.
pub(super) fn elements(slot: Slot, id: u64, from: Option<Bytes>) -> Bounds {
    let start = element_key(slot, id, 0, &[]);
    let end = element_key(slot, id, u8::MAX, &[]);
    (Bound::Included(from.unwrap_or(start)), Bound::Excluded(end))
}

/// The notes of a slot that elements are not needed any more.
pub(super) fn dropped(slot: Slot) -> Bounds {
    (before(&prefix(slot, DROPPED)), behind(&prefix(slot, DROPPED)))
}

/// What a key of the map stands for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RecordKind {
    Meta,
    Count(Slot),
    Import(Slot),
    Watch(Database, Position),
    Deadline(Slot, UnixMillis, Name),
    Value(DatabaseId, Position, Name),
    /// Of the value with this id, which is gone.
    Dropped(Slot, u64),
    /// Of the value with this id.
    Element(Slot, u64),
    /// Of the value with this id.
    Size(Slot, u64),
}

/// Reads a key of the map.
pub(super) fn place(raw: &Bytes) -> Result<RecordKind, EngineError> {
    let unknown = || damaged(format!("the record {:?}", raw), "no record has such a key");
    if raw[..] == *META_KEY {
        return Ok(RecordKind::Meta);
    }
    let (head, rest) = raw.split_first_chunk::<PREFIX_BYTES>().ok_or_else(unknown)?;
    let [SLOT, high, low, family] = *head else { return Err(unknown()) };
    let slot = Slot::new(u16::from_be_bytes([high, low])).ok_or_else(unknown)?;
    let (database, rest) = split_database(family, rest).ok_or_else(unknown)?;
    match family {
        COUNT if rest.is_empty() => Ok(RecordKind::Count(slot)),
        IMPORT if rest.is_empty() => Ok(RecordKind::Import(slot)),
        DEADLINE | DEADLINE_WITH_ID => {
            let (deadline, key) = rest.split_first_chunk::<DEADLINE_BYTES>().ok_or_else(unknown)?;
            let deadline = UnixMillis(u64::from_be_bytes(*deadline));
            Ok(RecordKind::Deadline(slot, deadline, Name::from_padded(raw.slice_ref(key))))
        }
        KEY | KEY_WITH_ID => {
            let (hash, key) = rest.split_first_chunk::<HASH_BYTES>().ok_or_else(unknown)?;
            let position = Position::new(slot, u32::from_be_bytes(*hash));
            let key = Name::from_hashed(position.hash(), raw.slice_ref(key));
            Ok(RecordKind::Value(database, position, key))
        }
        WATCH => {
            let (hash, suffix) = rest.split_first_chunk::<HASH_BYTES>().ok_or_else(unknown)?;
            let database = Database::all().find(|it| it.suffix() == suffix).ok_or_else(unknown)?;
            Ok(RecordKind::Watch(database, Position::new(slot, u32::from_be_bytes(*hash))))
        }
        DROPPED | SIZE | ELEMENT => {
            let (id, rest) = rest.split_first_chunk::<ID_BYTES>().ok_or_else(unknown)?;
            let id = u64::from_be_bytes(*id);
            match (family, rest) {
                (DROPPED, []) => Ok(RecordKind::Dropped(slot, id)),
                (SIZE, []) => Ok(RecordKind::Size(slot, id)),
                (ELEMENT, [_, ..]) => Ok(RecordKind::Element(slot, id)),
                _ => Err(unknown()),
            }
        }
        _ => Err(unknown()),
    }
}

fn before(prefix: &[u8]) -> Bound<Bytes> {
    Bound::Included(Bytes::copy_from_slice(prefix))
}

/// Behind all that begins with a prefix that does not end with 255.
fn behind(prefix: &[u8]) -> Bound<Bytes> {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    Bound::Excluded(end.into())
}

/// All that belongs to some slots.
pub(super) fn slots(slots: SlotRange) -> Bounds {
    let [_, high, low, _] = prefix(slots.first, 0);
    // No record of a slot has a family as high as this.
    (before(&[SLOT, high, low]), Bound::Excluded(Bytes::copy_from_slice(&prefix(slots.last, 0xff))))
}

/// The same, with a start and an end.
pub(super) fn slot_keys(slots: SlotRange) -> Range<Bytes> {
    let start = |number: u16| Bytes::from([&[SLOT][..], &number.to_be_bytes()].concat());
    start(slots.first.number())..start(slots.last.number() + 1)
}

/// All that belongs to other slots than these.
pub(super) fn other_slots(slots: SlotRange) -> Vec<Range<Bytes>> {
    let (all, own) = (slot_keys(SlotRange::ALL), slot_keys(slots));
    vec![all.start..own.start, own.end..all.end]
}

/// The values of a partition from a place in it on.
pub(super) fn values_from(id: DatabaseId, position: Position) -> Bounds {
    let mut start = partition_prefix((id, position.slot()), KEY, HASH_BYTES);
    let end = behind(&start);
    start.put_u32(position.hash());
    (Bound::Included(start.into()), end)
}

/// The values whose keys have the slot and the hash of a position.
pub(super) fn values_at(id: DatabaseId, position: Position) -> Bounds {
    let (start, end) = values_from(id, position);
    let Some(next) = position.hash().checked_add(1) else { return (start, end) };
    let mut end = partition_prefix((id, position.slot()), KEY, HASH_BYTES);
    end.put_u32(next);
    (start, Bound::Excluded(end.into()))
}

/// The deadlines of a partition from a time on, the earliest first.
pub(super) fn deadlines_from(partition: Partition, time: UnixMillis) -> Bounds {
    let mut start = partition_prefix(partition, DEADLINE, DEADLINE_BYTES);
    let end = behind(&start);
    start.put_u64(time.0);
    (Bound::Included(start.into()), end)
}

#[cfg(test)]
mod tests {
    use std::ops::RangeBounds;

    use super::*;

    const ID: DatabaseId = DatabaseId(300);

    #[test]
    fn records_are_known_by_their_keys_and_lie_with_their_slot() {
        let key = Bytes::from_static(b"some\0key");
        let (slot, name) = (Slot::of(&key), Name::Short(key.clone()));
        let deadline = UnixMillis(1 << 40);
        let records = [
            (count_key(slot), RecordKind::Count(slot)),
            (deadline_key(ID, deadline, &key), RecordKind::Deadline(slot, deadline, name.clone())),
            (value_key(ID, &key), RecordKind::Value(ID, Position::before_key(&key), name)),
            (dropped_key(slot, 7), RecordKind::Dropped(slot, 7)),
            (size_key(slot, 7), RecordKind::Size(slot, 7)),
            (element_key(slot, 7, b'n', &[b"a", b"b"]), RecordKind::Element(slot, 7)),
        ];
        for (raw, expected) in records {
            assert_eq!(place(&raw), Ok(expected));
            assert!(slots(SlotRange { first: slot, last: slot }).contains(&raw));
            let next = slot.next().expect("it is not the last");
            assert!(!slots(SlotRange { first: next, last: Slot::LAST }).contains(&raw));
            assert!(
                !slots(SlotRange {
                    first: Slot::FIRST,
                    last: Slot::new(slot.number() - 1).unwrap()
                })
                .contains(&raw)
            );
        }
        assert!(values_from(ID, Position::before_key(&key)).contains(&value_key(ID, &key)));
        assert!(deadlines_from((ID, slot), deadline).contains(&deadline_key(ID, deadline, &key)));
        let element = element_key(slot, 7, b'n', &[&[0xff; 9]]);
        assert!(family(slot, 7, b'n').contains(&element));
        assert!(elements(slot, 7, None).contains(&element));
        assert!(!elements(slot, 6, None).contains(&element));
        assert!(dropped(slot).contains(&dropped_key(slot, u64::MAX)));
    }
}
