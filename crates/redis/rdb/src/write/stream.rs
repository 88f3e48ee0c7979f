//! Streams. They have no encoding without listpacks: see `read/stream.rs`.

use bytes::Bytes;

use super::{put_number, put_string};
use crate::format::{ENTRY_SAME_FIELDS, NONE, PACK_END, back_length_bytes};
use crate::{Element, Id};

/// As many entries as Redis puts into a node.
const NODE_ENTRIES: usize = 100;

type Entry<'a> = (Id, &'a [(Bytes, Bytes)]);

/// The entries among some elements.
pub(super) fn entries(elements: &[Element]) -> Vec<Entry<'_>> {
    let entries = elements.iter().filter_map(|element| match element {
        Element::Entry { id, fields } => Some((*id, &fields[..])),
        _ => None,
    });
    entries.collect()
}

/// The entries of each node.
pub(super) fn nodes<'a>(entries: &'a [Entry<'a>]) -> impl Iterator<Item = &'a [Entry<'a>]> {
    entries.chunks(NODE_ENTRIES)
}

pub(super) fn put_node(into: &mut Vec<u8>, entries: &[Entry]) {
    let Some(&(base, shared)) = entries.first() else { return };
    let mut node = Listpack::default();
    for number in [entries.len(), 0, shared.len()] {
        node.integer(number as i64);
    }
    shared.iter().for_each(|(name, _)| node.text(name));
    node.integer(0);
    for (id, fields) in entries {
        let before = node.count;
        let is_same = fields.iter().map(|field| &field.0).eq(shared.iter().map(|field| &field.0));
        node.integer(if is_same { ENTRY_SAME_FIELDS } else { 0 });
        node.integer(id.ms.wrapping_sub(base.ms) as i64);
        node.integer(id.sequence.wrapping_sub(base.sequence) as i64);
        if !is_same {
            node.integer(fields.len() as i64);
        }
        for (name, value) in *fields {
            if !is_same {
                node.text(name);
            }
            node.text(value);
        }
        node.integer((node.count - before) as i64);
    }
    put_string(into, &base.to_be_bytes());
    put_string(into, &node.end());
}

/// Writes the counters and the groups that are among some elements. Without counters, nothing was ever deleted.
pub(super) fn put_tail(
    into: &mut Vec<u8>,
    length: u64,
    ends: (Id, Id),
    elements: &[Element],
    has_active_times: bool,
) {
    let counters = elements.iter().find_map(|element| match element {
        Element::Counters { last_id, last_deleted_id, added } => {
            Some((*last_id, *last_deleted_id, *added))
        }
        _ => None,
    });
    let (last_id, last_deleted_id, added) = counters.unwrap_or((ends.1, Id::default(), length));
    put_number(into, length);
    [last_id.max(ends.1), ends.0, last_deleted_id].into_iter().for_each(|id| put_id(into, id));
    put_number(into, added.max(length));
    let groups = sections(elements, |element| matches!(element, Element::Group { .. }));
    put_number(into, groups.len() as u64);
    groups.into_iter().for_each(|group| put_group(into, group, has_active_times));
}

fn put_group(into: &mut Vec<u8>, group: &[Element], has_active_times: bool) {
    let Some(Element::Group { name, last_id, read }) = group.first() else { return };
    put_string(into, name);
    put_id(into, *last_id);
    put_number(into, read.unwrap_or(NONE));
    let all = pending(group);
    put_number(into, all.len() as u64);
    for (id, delivered_at, deliveries) in all {
        into.extend(id.to_be_bytes());
        into.extend(delivered_at.to_le_bytes());
        put_number(into, deliveries);
    }
    let consumers = sections(group, |element| matches!(element, Element::Consumer { .. }));
    put_number(into, consumers.len() as u64);
    for consumer in consumers {
        let Some(Element::Consumer { name, seen_at, active_at }) = consumer.first() else {
            continue;
        };
        put_string(into, name);
        into.extend(seen_at.to_le_bytes());
        if has_active_times {
            into.extend(active_at.unwrap_or(NONE).to_le_bytes());
        }
        let own = pending(consumer);
        put_number(into, own.len() as u64);
        own.into_iter().for_each(|(id, ..)| into.extend(id.to_be_bytes()));
    }
}

/// Each head with the elements up to the next one.
fn sections(elements: &[Element], is_head: fn(&Element) -> bool) -> Vec<&[Element]> {
    elements.chunk_by(|_, next| !is_head(next)).filter(|section| is_head(&section[0])).collect()
}

/// The pending entries among some elements, in order.
fn pending(elements: &[Element]) -> Vec<(Id, u64, u64)> {
    let found = elements.iter().filter_map(|element| match element {
        Element::Pending { id, delivered_at, deliveries } => {
            Some((*id, *delivered_at, *deliveries))
        }
        _ => None,
    });
    let mut found: Vec<_> = found.collect();
    found.sort_unstable();
    found
}

fn put_id(into: &mut Vec<u8>, id: Id) {
    put_number(into, id.ms);
    put_number(into, id.sequence);
}

/// A listpack without its head and its end.
#[derive(Default)]
struct Listpack {
    entries: Vec<u8>,
    count: usize,
}

impl Listpack {
    fn integer(&mut self, number: i64) {
        let bytes = number.to_le_bytes();
        match number {
            0..=0x7f => self.entry(&bytes[..1], &[]),
            -0x8000..=0x7fff => self.entry(&[0xf1], &bytes[..2]),
            _ => self.entry(&[0xf4], &bytes),
        }
    }

    fn text(&mut self, text: &[u8]) {
        let [a, b, c, d] = (text.len() as u32).to_le_bytes();
        match text.len() {
            0..0x40 => self.entry(&[0x80 | a], text),
            0x40..0x1000 => self.entry(&[0xe0 | b, a], text),
            _ => self.entry(&[0xf0, a, b, c, d], text),
        }
    }

    fn entry(&mut self, form: &[u8], content: &[u8]) {
        self.entries.extend_from_slice(form);
        self.entries.extend_from_slice(content);
        let length = form.len() + content.len();
        let bytes = back_length_bytes(length);
        // Seven bits in each byte. The highest bit tells a reader that goes backwards to go on.
        for place in (0..bytes).rev() {
            let goes_on = if place + 1 < bytes { 0x80 } else { 0 };
            self.entries.push((length >> (7 * place)) as u8 & 0x7f | goes_on);
        }
        self.count += 1;
    }

    fn end(self) -> Vec<u8> {
        let bytes = (self.entries.len() as u32 + 7).to_le_bytes();
        let count = u16::try_from(self.count).unwrap_or(u16::MAX).to_le_bytes();
        [&bytes[..], &count, &self.entries, &[PACK_END]].concat()
    }
}
