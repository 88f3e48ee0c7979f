//! The records of a stream, and their keys. Numbers have 8 bytes and ids 16, big-endian.
//!
//! | family | key | value |
//! |---|---|---|
//! | `h` | | the [`Head`] |
//! | `e` | epoch, id | an entry: each name and value behind its length in 4 bytes |
//! | `b` | epoch, id | a block: how many entries there are up to this id, behind the block before (`entries.rs`) |
//! | `g` | name | a [`GroupRecord`] |
//! | `m` | group's number, `c`, name | a [`ConsumerRecord`] |
//! | `m` | group's number, `p`, id | a [`PendingRecord`] |
//! | `m` | group's number, `o`, consumer's number, id | nothing: finds the pending entries of one consumer |
//! | `m` | group's number, `t`, hash of a stream | of an ordered group (`ordered.rs`): the position of the event that has the turn |
//! | `m` | group's number, `r`, id | nothing: that event is ready to be delivered |
//! | `l` | stream | of an event log (`events.rs`): the stream's [`Tip`] |
//! | `x` | hash of a stream | its highest erased version, until it has a higher one |
//! | `v` | stream behind its length in 2 bytes, version | the position of an event |
//! | `k` | stream behind its length in 2 bytes, event's id | the same |
//!
//! The name of a group or a consumer has the padded form (`names.rs`).

use std::ops::Bound;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_engine::EngineError;
use sha2::{Digest, Sha256};

use crate::command::UnixMillis;
use crate::level::StoreLevel;
use crate::store::elements::Elements;
use crate::store::layout::{Bounds, damaged};
use crate::store::names::Name;
use crate::stream::{Id, StreamRefusal};

const HEAD: u8 = b'h';
pub(in crate::store) const ENTRIES: u8 = b'e';
const BLOCKS: u8 = b'b';
pub(super) const GROUPS: u8 = b'g';
pub(super) const MEMBERS: u8 = b'm';
const LAST_VERSIONS: u8 = b'l';
const VERSIONS: u8 = b'v';
const EVENT_IDS: u8 = b'k';
const ERASED: u8 = b'x';

/// The most fields of an entry. With more, it might not fit into any reply.
const FIELDS_MAX: usize = 1 << 19;
/// Stands for a number that is not known.
const NONE: u64 = u64::MAX;

/// A stream as a command sees it.
pub(super) struct State {
    /// Its length is the number of entries.
    pub(super) elements: Elements,
    pub(super) head: Head,
}

/// What a stream knows of itself.
#[derive(Default)]
pub(super) struct Head {
    /// The id of the first entry, or zero. Records before it are garbage.
    pub(super) first_id: Id,
    pub(super) last_id: Id,
    pub(super) max_deleted_id: Id,
    pub(super) entries_added: u64,
    /// Rises when an empty stream gets an entry. Ids may begin again then, and must not meet the garbage of earlier ones.
    pub(super) epoch: u64,
    /// No block ends behind this id.
    pub(super) blocks_end: Id,
    /// How many entries are behind the last block.
    pub(super) tail: u64,
    pub(super) groups: u64,
    /// The last number that a group or a consumer was given.
    pub(super) numbers: u64,
    pub(super) role: Role,
}

/// Whether a stream is an event log. Its number ends the head, unless it is 0.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Role {
    #[default]
    Plain = 0,
    /// It was restored, and all its entries are indexed as events. Only its last part tells whether it is a log.
    Indexed = 1,
    Log = 2,
}

/// A consumer group.
pub(super) struct GroupRecord {
    /// Never used again in this stream, so a new group shares nothing with an old one of the same name.
    pub(super) number: u64,
    pub(super) last_id: Id,
    pub(super) entries_read: Option<u64>,
    pub(super) consumers: u64,
    pub(super) pending: u64,
    /// No lower id is pending. A search that begins here does not pass what the engine still has of acknowledged entries.
    pub(super) pending_from: Id,
    /// None unless the group is ordered. It ends the record.
    pub(super) order: Option<Order>,
}

/// What an ordered group has passed over.
#[derive(Clone, Copy, Default)]
pub(super) struct Order {
    /// How many events up to its last id it has yet to deliver.
    pub(super) held: u64,
    /// How many of those have their turn.
    pub(super) ready: u64,
    /// No lower id is ready.
    pub(super) ready_from: Id,
}

/// Where a stream of events stands. The number of its events is stored only if some versions are left out.
#[derive(Clone, Copy, Default)]
pub(super) struct Tip {
    pub(super) version: u64,
    pub(super) events: u64,
}

/// Stands for the name of a stream of events where that must not outlast an erasure.
pub(super) type NameHash = [u8; 16];

/// A consumer.
pub(super) struct ConsumerRecord {
    pub(super) number: u64,
    pub(super) seen_at: UnixMillis,
    pub(super) active_at: Option<UnixMillis>,
    pub(super) pending: u64,
}

/// An entry that was delivered and not acknowledged.
pub(super) struct PendingRecord {
    pub(super) delivered_at: UnixMillis,
    pub(super) deliveries: u64,
    pub(super) consumer: Bytes,
}

impl State {
    pub(super) fn head_key(elements: &Elements) -> Bytes {
        elements.key(HEAD, &[])
    }

    pub(super) fn entry_key(&self, id: Id) -> Bytes {
        self.elements.key(ENTRIES, &[&self.head.epoch.to_be_bytes(), &id.to_be_bytes()])
    }

    pub(super) fn block_key(&self, end: Id) -> Bytes {
        self.elements.key(BLOCKS, &[&self.head.epoch.to_be_bytes(), &end.to_be_bytes()])
    }

    pub(super) fn group_key(&self, name: &[u8]) -> Bytes {
        self.elements.key(GROUPS, &[&Name::of(name).padded()])
    }

    pub(super) fn groups(&self) -> Bounds {
        self.elements.family(GROUPS)
    }

    /// Two keys of one length, between which all consumers and pending entries of a group are.
    pub(super) fn members(&self, group: &GroupRecord) -> (Bytes, Bytes) {
        (self.member_key(group, 0, &[]), self.member_key(group, u8::MAX, &[]))
    }

    pub(super) fn consumer_key(&self, group: &GroupRecord, name: &[u8]) -> Bytes {
        self.member_key(group, b'c', &Name::of(name).padded())
    }

    pub(super) fn consumers(&self, group: &GroupRecord) -> Bounds {
        let end = self.member_key(group, b'c' + 1, &[]);
        (Bound::Included(self.consumer_key(group, &[])), Bound::Excluded(end))
    }

    pub(super) fn pending_key(&self, group: &GroupRecord, id: Id) -> Bytes {
        self.member_key(group, b'p', &id.to_be_bytes())
    }

    pub(super) fn owned_key(&self, group: &GroupRecord, consumer: u64, id: Id) -> Bytes {
        let number = group.number.to_be_bytes();
        self.elements.key(MEMBERS, &[&number, b"o", &consumer.to_be_bytes(), &id.to_be_bytes()])
    }

    pub(super) fn turn_key(&self, group: &GroupRecord, stream: &[u8]) -> Bytes {
        self.member_key(group, b't', &hash_of(stream))
    }

    pub(super) fn turns(&self, group: &GroupRecord) -> Bounds {
        let [first, end] = [b't', b't' + 1].map(|kind| self.member_key(group, kind, &[]));
        (Bound::Included(first), Bound::Excluded(end))
    }

    pub(super) fn ready_key(&self, group: &GroupRecord, id: Id) -> Bytes {
        self.member_key(group, b'r', &id.to_be_bytes())
    }

    pub(super) fn erased_key(&self, stream: NameHash) -> Bytes {
        self.elements.key(ERASED, &[&stream])
    }

    pub(super) fn erased(&self) -> Bounds {
        self.elements.family(ERASED)
    }

    pub(super) fn last_version_key(&self, stream: &[u8]) -> Bytes {
        self.elements.key(LAST_VERSIONS, &[stream])
    }

    pub(super) fn last_versions_after(&self, stream: &[u8]) -> Bounds {
        (Bound::Excluded(self.last_version_key(stream)), self.elements.family(LAST_VERSIONS).1)
    }

    pub(super) fn version_key(&self, stream: &[u8], version: u64) -> Bytes {
        self.event_key(VERSIONS, stream, &version.to_be_bytes())
    }

    pub(super) fn event_id_key(&self, stream: &[u8], id: &[u8]) -> Bytes {
        self.event_key(EVENT_IDS, stream, id)
    }

    fn event_key(&self, family: u8, stream: &[u8], rest: &[u8]) -> Bytes {
        self.elements.key(family, &[&(stream.len() as u16).to_be_bytes(), stream, rest])
    }

    fn member_key(&self, group: &GroupRecord, kind: u8, rest: &[u8]) -> Bytes {
        self.elements.key(MEMBERS, &[&group.number.to_be_bytes(), &[kind], rest])
    }
}

impl Head {
    pub(super) fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub(super) fn encode(&self) -> Bytes {
        let ids = [self.first_id, self.last_id, self.max_deleted_id, self.blocks_end];
        let numbers = [self.entries_added, self.epoch, self.tail, self.groups, self.numbers];
        let role = (self.role != Role::Plain).then_some(self.role as u8);
        encode(&ids, &numbers, role.as_slice())
    }

    pub(super) fn decode(mut record: Bytes) -> Result<Self, EngineError> {
        let [first_id, last_id, max_deleted_id, blocks_end] = take_ids(&mut record)?;
        let [entries_added, epoch, tail, groups, numbers] = take_numbers(&mut record)?;
        let role = match record[..] {
            [] => Role::Plain,
            [1] => Role::Indexed,
            [2] => Role::Log,
            _ => return Err(damaged("the head of a stream", "its role is not known")),
        };
        Ok(Head {
            first_id,
            last_id,
            max_deleted_id,
            entries_added,
            epoch,
            blocks_end,
            tail,
            groups,
            numbers,
            role,
        })
    }
}

impl GroupRecord {
    pub(super) fn encode(&self) -> Bytes {
        let read = self.entries_read.unwrap_or(NONE);
        let numbers = [self.number, read, self.consumers, self.pending];
        let order = self.order.map(|it| encode(&[it.ready_from], &[it.held, it.ready], &[]));
        encode(&[self.last_id, self.pending_from], &numbers, &order.unwrap_or_default())
    }

    pub(super) fn decode(mut record: Bytes) -> Result<Self, EngineError> {
        let [last_id, pending_from] = take_ids(&mut record)?;
        let [number, read, consumers, pending] = take_numbers(&mut record)?;
        let entries_read = (read != NONE).then_some(read);
        let mut order = None;
        if !record.is_empty() {
            let ([ready_from], [held, ready]) =
                (take_ids(&mut record)?, take_numbers(&mut record)?);
            order = Some(Order { held, ready, ready_from });
        }
        Ok(GroupRecord { number, last_id, entries_read, consumers, pending, pending_from, order })
    }
}

impl Tip {
    pub(super) fn encode(self) -> Bytes {
        let has_gaps = self.events != self.version;
        encode(&[], &[self.version, self.events][..1 + usize::from(has_gaps)], &[])
    }

    pub(super) fn decode(mut record: Bytes) -> Result<Self, EngineError> {
        let [version] = take_numbers(&mut record)?;
        let [events] = if record.is_empty() { [version] } else { take_numbers(&mut record)? };
        Ok(Tip { version, events })
    }
}

pub(super) fn hash_of(stream: &[u8]) -> NameHash {
    let hash = Sha256::digest(stream);
    std::array::from_fn(|at| hash[at])
}

pub(super) fn encode_id(id: Id) -> Bytes {
    Bytes::copy_from_slice(&id.to_be_bytes())
}

impl ConsumerRecord {
    pub(super) fn encode(&self) -> Bytes {
        let active_at = self.active_at.map_or(NONE, |at| at.0);
        encode(&[], &[self.number, self.seen_at.0, active_at, self.pending], &[])
    }

    pub(super) fn decode(mut record: Bytes) -> Result<Self, EngineError> {
        let [number, seen_at, active_at, pending] = take_numbers(&mut record)?;
        let active_at = (active_at != NONE).then_some(UnixMillis(active_at));
        Ok(ConsumerRecord { number, seen_at: UnixMillis(seen_at), active_at, pending })
    }
}

impl PendingRecord {
    pub(super) fn idle_ms(&self, now: UnixMillis) -> u64 {
        now.0.saturating_sub(self.delivered_at.0)
    }

    pub(super) fn encode(&self) -> Bytes {
        encode(&[], &[self.delivered_at.0, self.deliveries], &self.consumer)
    }

    pub(super) fn decode(mut record: Bytes) -> Result<Self, EngineError> {
        let [delivered_at, deliveries] = take_numbers(&mut record)?;
        Ok(PendingRecord { delivered_at: UnixMillis(delivered_at), deliveries, consumer: record })
    }
}

pub(super) fn encode_number(number: u64) -> Bytes {
    encode(&[], &[number], &[])
}

pub(super) fn decode_number(mut record: Bytes) -> Result<u64, EngineError> {
    take_numbers(&mut record).map(|[number]| number)
}

/// The record of an entry. It is no longer than that of a string, which a snapshot relies on.
pub(super) fn encode_entry(
    fields: &[(Bytes, Bytes)],
    level: StoreLevel,
) -> Result<Bytes, StreamRefusal> {
    let strings = || fields.iter().flat_map(|(name, value)| [name, value]);
    let bytes: usize = strings().map(|string| 4 + string.len()).sum();
    if bytes > level.value_bytes_max() || fields.len() > FIELDS_MAX {
        return Err(StreamRefusal::EntryTooLong);
    }
    let mut record = BytesMut::with_capacity(bytes);
    for string in strings() {
        record.put_u32(string.len() as u32);
        record.put_slice(string);
    }
    Ok(record.freeze())
}

pub(in crate::store) fn decode_entry(
    mut record: Bytes,
) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
    let take = |record: &mut Bytes| {
        let length = record.try_get_u32().map_err(|_| cut_short())? as usize;
        if length <= record.len() { Ok(record.split_to(length)) } else { Err(cut_short()) }
    };
    let mut fields = Vec::new();
    while !record.is_empty() {
        fields.push((take(&mut record)?, take(&mut record)?));
    }
    Ok(fields)
}

/// The id at the end of a key or record.
pub(in crate::store) fn id_in(key: &[u8]) -> Result<Id, EngineError> {
    key.last_chunk().copied().map(Id::from_be_bytes).ok_or_else(cut_short)
}

fn encode(ids: &[Id], numbers: &[u64], rest: &[u8]) -> Bytes {
    let mut record = BytesMut::with_capacity(16 * ids.len() + 8 * numbers.len() + rest.len());
    ids.iter().for_each(|id| record.put_slice(&id.to_be_bytes()));
    numbers.iter().for_each(|number| record.put_u64(*number));
    record.put_slice(rest);
    record.freeze()
}

fn take_ids<const N: usize>(record: &mut Bytes) -> Result<[Id; N], EngineError> {
    let mut ids = [Id::ZERO; N];
    for id in &mut ids {
        [id.ms, id.sequence] = take_numbers(record)?;
    }
    Ok(ids)
}

fn take_numbers<const N: usize>(record: &mut Bytes) -> Result<[u64; N], EngineError> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = record.try_get_u64().map_err(|_| cut_short())?;
    }
    Ok(numbers)
}

fn cut_short() -> EngineError {
    damaged("a record of a stream", "it is cut short")
}
