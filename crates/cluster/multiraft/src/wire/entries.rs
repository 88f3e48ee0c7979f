//! The bytes of log entries.
//!
//! Each entry is encoded for every follower and every disk. The derived code would clone it, measure it at each level of nesting,
//! and copy its payload twice. So the message and the record with entries are also written by hand, to the same bytes.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use prost::encoding::{encoded_len_varint, message};
use quorate_core::{GroupId, NodeId, RequestId};
use quorate_raft::{Append, Entry, Index, Origin, Term};

use super::membership::WireMembership;
use super::memory::wire_handshake;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireEntry {
    #[prost(uint64, tag = "1")]
    term: u64,
    /// None for the entry that opens a term.
    #[prost(uint64, optional, tag = "2")]
    origin_node: Option<u64>,
    #[prost(uint64, tag = "3")]
    origin_boot: u64,
    #[prost(uint64, tag = "4")]
    origin_request: u64,
    #[prost(bytes = "bytes", tag = "5")]
    payload: Bytes,
    #[prost(message, optional, tag = "6")]
    membership: Option<WireMembership>,
}

/// A few encoded fields, on the stack. Their tags must be below 16.
struct Fields {
    bytes: [u8; 64],
    len: usize,
}

impl From<&Entry> for WireEntry {
    fn from(entry: &Entry) -> Self {
        let origin = entry.origin;
        WireEntry {
            term: entry.term.0,
            origin_node: origin.map(|origin| origin.node.0),
            origin_boot: origin.map_or(0, |origin| origin.boot),
            origin_request: origin.map_or(0, |origin| origin.request.0),
            payload: entry.payload.clone(),
            membership: entry.membership.as_deref().map(Into::into),
        }
    }
}

impl From<WireEntry> for Entry {
    fn from(entry: WireEntry) -> Self {
        Entry {
            term: Term(entry.term),
            origin: entry.origin_node.map(|node| Origin {
                node: NodeId(node),
                boot: entry.origin_boot,
                request: RequestId(entry.origin_request),
            }),
            payload: entry.payload,
            membership: entry.membership.map(|membership| Arc::new(membership.into())),
        }
    }
}

impl Fields {
    /// Numbers with their tags. As in the derived code, a zero is left out.
    fn of(numbers: &[(u8, u64)]) -> Self {
        let mut fields = Fields { bytes: [0; 64], len: 0 };
        numbers.iter().for_each(|(tag, number)| fields.number(*tag, *number));
        fields
    }

    /// All of an entry that stands before its payload.
    fn of_entry(entry: &Entry) -> Self {
        let mut fields = Fields::of(&[(1, entry.term.0)]);
        if let Some(origin) = entry.origin {
            fields.varint(2 << 3, origin.node.0);
            fields.number(3, origin.boot);
            fields.number(4, origin.request.0);
        }
        if !entry.payload.is_empty() {
            fields.length(5, entry.payload.len());
        }
        fields
    }

    fn number(&mut self, tag: u8, number: u64) {
        if number != 0 {
            self.varint(tag << 3, number);
        }
    }

    /// Begins a field whose content follows.
    fn length(&mut self, tag: u8, bytes: usize) {
        self.varint((tag << 3) | 2, bytes as u64);
    }

    fn varint(&mut self, key: u8, mut number: u64) {
        self.bytes[self.len] = key;
        let mut at = self.len + 1;
        while number >= 0x80 {
            self.bytes[at] = number as u8 | 0x80;
            (at, number) = (at + 1, number >> 7);
        }
        self.bytes[at] = number as u8;
        self.len = at + 1;
    }

    fn put(&self, buffer: &mut impl BufMut) {
        buffer.put_slice(&self.bytes[..self.len]);
    }
}

/// Writes a `WireAppend` as a part of an envelope.
pub(super) fn put_append<B: BufMut>(
    group: GroupId,
    append: &Append,
    buffer: &mut B,
    reserve: fn(&mut B, usize),
) {
    let Append { term, previous_index, previous_term, entries, commit, round, handshake } = append;
    let before = Fields::of(&[(1, term.0), (2, previous_index.0), (3, previous_term.0)]);
    let mut behind = Fields::of(&[(5, commit.0), (6, *round)]);
    if let Some(handshake) = wire_handshake(*handshake) {
        message::encode(7, &handshake, &mut &mut behind.bytes[behind.len..]);
        behind.len += message::encoded_len(7, &handshake);
    }
    let bytes = before.len + entries_len(entries) + behind.len;
    let (mut envelope, mut part) = (Fields::of(&[]), Fields::of(&[(1, u64::from(group.0))]));
    part.length(4, bytes);
    envelope.length(1, part.len + bytes);
    super::make_room(bytes, buffer, reserve);
    [envelope, part, before].iter().for_each(|fields| fields.put(buffer));
    put_entries(4, entries, buffer, |buffer, payload| buffer.put_slice(payload));
    behind.put(buffer);
}

/// Writes a `WireRecord` with a `WireAppended`.
pub(super) fn put_appended<B: BufMut>(
    group: GroupId,
    after: Index,
    entries: &[Entry],
    commit: Index,
    buffer: &mut B,
    reserve: fn(&mut B, usize),
    put_payload: impl FnMut(&mut B, &Bytes),
) {
    let (before, behind) = (Fields::of(&[(1, after.0)]), Fields::of(&[(3, commit.0)]));
    let bytes = before.len + entries_len(entries) + behind.len;
    let mut record = Fields::of(&[(1, u64::from(group.0))]);
    record.length(4, bytes);
    super::make_room(bytes, buffer, reserve);
    [record, before].iter().for_each(|fields| fields.put(buffer));
    put_entries(2, entries, buffer, put_payload);
    behind.put(buffer);
}

fn put_entries<B: BufMut>(
    tag: u8,
    entries: &[Entry],
    buffer: &mut B,
    mut put_payload: impl FnMut(&mut B, &Bytes),
) {
    for entry in entries {
        if entry.membership.is_some() {
            message::encode(u32::from(tag), &WireEntry::from(entry), buffer);
            continue;
        }
        let (mut key, head) = (Fields::of(&[]), Fields::of_entry(entry));
        key.length(tag, head.len + entry.payload.len());
        key.put(buffer);
        head.put(buffer);
        put_payload(buffer, &entry.payload);
    }
}

/// The length of [`Fields::of_entry`], without encoding it.
fn head_len(entry: &Entry) -> usize {
    let field = |number: u64| if number == 0 { 0 } else { 1 + encoded_len_varint(number) };
    let origin = entry.origin.map_or(0, |origin| {
        1 + encoded_len_varint(origin.node.0) + field(origin.boot) + field(origin.request.0)
    });
    field(entry.term.0) + origin + field(entry.payload.len() as u64)
}

fn entries_len(entries: &[Entry]) -> usize {
    let len = |entry: &Entry| match entry.membership {
        Some(_) => prost::Message::encoded_len(&WireEntry::from(entry)),
        None => head_len(entry) + entry.payload.len(),
    };
    entries.iter().map(len).map(|bytes| 1 + encoded_len_varint(bytes as u64) + bytes).sum()
}
