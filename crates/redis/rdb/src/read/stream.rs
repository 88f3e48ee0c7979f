//! Streams: nodes of entries, counters, and consumer groups.
//!
//! A node is an id and a listpack. The listpack begins with how many entries are live and deleted, and with names of fields that
//! its entries may share. Each entry has flags, the distance of its id from the node's, and its fields or only their values.

use std::collections::BTreeMap;

use super::Visit;
use super::input::Input;
use super::packed::{Form, Packed};
use crate::format::*;
use crate::{Element, Error, Id};

/// The most fields of one entry. An entry is held in memory, where a field takes far more room than in a listpack.
const FIELDS_MAX: u64 = 1 << 19;

/// The entries that were read so far.
#[derive(Default)]
struct Seen {
    count: u64,
    last_id: Option<Id>,
}

/// Reads a stream in one of its encodings. Each has what those with lower numbers have, and more.
pub(super) fn read<E: From<Error>>(
    encoding: u8,
    input: &mut Input,
    visit: Visit<E>,
) -> Result<(), E> {
    let mut seen = Seen::default();
    for _ in 0..input.number()? {
        read_node(input, &mut seen, visit)?;
    }
    visit(counters(encoding, input, &seen)?)?;
    for _ in 0..input.number()? {
        read_group(encoding, input, visit)?;
    }
    if encoding >= REDIS_STREAM_4 {
        skip_producers(input)?;
    }
    Ok(())
}

fn read_node<E: From<Error>>(input: &mut Input, seen: &mut Seen, visit: Visit<E>) -> Result<(), E> {
    let base = input.string()?[..].try_into().map(Id::from_be_bytes);
    let base = base.map_err(|_| Error::Damaged("the id of a stream's node has a wrong length"))?;
    let bytes = input.string()?;
    if input.obstacle.is_some() {
        return Ok(());
    }
    let mut node = Packed::open(Form::Listpack, bytes)?;
    let (_live, _deleted) = (node.count()?, node.count()?);
    let Some(count) = field_count(&mut node, input)? else { return Ok(()) };
    let shared = (0..count).map(|_| node.text());
    let shared = shared.collect::<Result<Vec<_>, _>>()?;
    let _end_of_head = node.integer()?;
    while node.has_more() {
        let flags = node.integer()?;
        let ms = base.ms.wrapping_add_signed(node.integer()?);
        let id = Id { ms, sequence: base.sequence.wrapping_add_signed(node.integer()?) };
        let fields: Result<Vec<_>, Error> = if flags & ENTRY_SAME_FIELDS != 0 {
            shared.iter().map(|name| Ok((name.clone(), node.text()?))).collect()
        } else {
            let Some(count) = field_count(&mut node, input)? else { return Ok(()) };
            (0..count).map(|_| Ok((node.text()?, node.text()?))).collect()
        };
        let fields = fields?;
        let _parts_of_entry = node.integer()?;
        if flags & ENTRY_DELETED != 0 {
            continue;
        }
        if seen.last_id.replace(id) >= Some(id) || fields.is_empty() {
            return Err(Error::Damaged("an entry of a stream is empty or out of order").into());
        }
        seen.count += 1;
        visit(Element::Entry { id, fields })?;
    }
    Ok(())
}

/// None if the stream is given up.
fn field_count(node: &mut Packed, input: &mut Input) -> Result<Option<u64>, Error> {
    match node.count()? {
        count @ ..=FIELDS_MAX => Ok(Some(count)),
        _ => input
            .give_up(Error::Unsupported("an entry with more than 524288 fields"))
            .map(|()| None),
    }
}

fn counters(encoding: u8, input: &mut Input, seen: &Seen) -> Result<Element, Error> {
    let (length, last_id) = (input.number()?, id(input)?);
    let (last_deleted_id, added) = if encoding >= STREAM_2 {
        let _first_id = id(input)?;
        (id(input)?, input.number()?)
    } else {
        (Id::default(), length)
    };
    let is_wrong = length != seen.count || seen.last_id > Some(last_id) || added < length;
    if is_wrong && input.obstacle.is_none() {
        return Err(Error::Damaged("the counters of a stream do not fit its entries"));
    }
    Ok(Element::Counters { last_id, last_deleted_id, added })
}

/// A group lists its pending entries with their times, and then each consumer names those that it owns.
fn read_group<E: From<Error>>(encoding: u8, input: &mut Input, visit: Visit<E>) -> Result<(), E> {
    let (name, last_id) = (input.string()?, id(input)?);
    let read = if encoding >= STREAM_2 { input.number()? } else { NONE };
    visit(Element::Group { name, last_id, read: (read != NONE).then_some(read) })?;
    let mut pending = BTreeMap::new();
    for _ in 0..input.number()? {
        pending.insert(Id::from_be_bytes(input.array()?), (input.time()?, input.number()?));
    }
    let mut owned = |input: &mut Input| {
        let id = Id::from_be_bytes(input.array()?);
        let unknown = Error::Damaged("a consumer has an entry that is not pending");
        let (delivered_at, deliveries) = pending.remove(&id).ok_or(unknown)?;
        Ok::<_, Error>(Element::Pending { id, delivered_at, deliveries })
    };
    let mut has_nameless = false;
    for _ in 0..input.number()? {
        let (name, seen_at) = (input.string()?, input.time()?);
        let active_at = if encoding >= STREAM_3 { input.time()? } else { seen_at };
        let active_at = (active_at != NONE).then_some(active_at);
        has_nameless |= name.is_empty();
        visit(Element::Consumer { name, seen_at, active_at })?;
        (0..input.number()?).try_for_each(|_| visit(owned(input)?))?;
    }
    // The consumer with the empty name gets the entries without an owner. Replicas read payloads, and old ones refuse these.
    let given_back = if encoding >= REDIS_STREAM_5 { input.number()? } else { 0 };
    if given_back > 0 {
        if has_nameless || !input.goes_on {
            input.give_up(Error::Unsupported("entries that were given back with XNACK"))?;
        }
        visit(Element::Consumer { name: Default::default(), seen_at: 0, active_at: None })?;
        (0..given_back).try_for_each(|_| visit(owned(input)?))?;
    }
    if !pending.is_empty() {
        return Err(Error::Damaged("a pending entry has no consumer").into());
    }
    Ok(())
}

/// Skips the ids by which Redis 8.6 finds out that a producer has sent an entry twice.
fn skip_producers(input: &mut Input) -> Result<(), Error> {
    input.skip_numbers(2)?;
    for _ in 0..input.number()? {
        input.string()?;
        for _ in 0..input.number()? {
            input.string()?;
            id(input)?;
        }
    }
    input.skip_numbers(2)
}

fn id(input: &mut Input) -> Result<Id, Error> {
    Ok(Id { ms: input.number()?, sequence: input.number()? })
}
