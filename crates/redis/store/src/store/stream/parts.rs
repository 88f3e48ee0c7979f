//! A stream as the elements of the RDB format, a part at a time. `dump/` checks them and makes payloads of them.

use bytes::Bytes;
use quorate_engine::EngineError;
use quorate_rdb::{self as rdb, Element};

use super::Budget;
use super::groups::OpenGroup;
use super::notes::NOTES;
use super::records::{Head, PendingRecord, Role, State, decode_entry, encode_entry};
use crate::command::UnixMillis;
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::store::dump::{Page, PageLimit};
use crate::store::elements::{Elements, Outcome};
use crate::stream::{GroupPosition, Id, StreamRefusal};

impl Store {
    /// The entries from an id on. The page with the last of them has the counters and all groups.
    pub(in crate::store) fn stream_page(
        &self,
        elements: &Elements,
        from: &[u8],
        room: PageLimit,
    ) -> Outcome<Page> {
        let stream = self.load_stream(elements.clone())?;
        let from = from.try_into().map_or(Id::ZERO, Id::from_be_bytes);
        let mut page = Page { kind: rdb::Kind::Stream, elements: Vec::new(), next: None };
        let mut bytes = 0;
        for entry in self.entries_between(&stream, from, Id::MAX, false) {
            let (id, record) = entry?;
            if room.is_filled_by(page.elements.len(), bytes) {
                page.next = Some(Bytes::copy_from_slice(&id.to_be_bytes()));
                return Ok(page);
            }
            let entry = Element::Entry { id: exported(id), fields: decode_entry(record)? };
            bytes += entry.bytes();
            page.elements.push(entry);
        }
        let Head { last_id, entries_added: added, .. } = stream.head;
        let [last_id, last_deleted_id] = [last_id, stream.head.exported_deleted_id()].map(exported);
        page.elements.push(Element::Counters { last_id, last_deleted_id, added });
        self.list_groups(&stream, &mut page.elements)?;
        Ok(page)
    }

    fn list_groups(&self, stream: &State, into: &mut Vec<Element>) -> Outcome<()> {
        let mut budget = Budget::of_reply(self);
        let mut add = |element: Element| {
            budget.spend(element.name().map_or(0, Bytes::len)).map(|()| into.push(element))
        };
        for group in self.groups_of(stream) {
            let (name, group) = group?;
            add(Element::Group {
                name,
                last_id: exported(group.last_id),
                read: group.entries_read,
            })?;
            for consumer in self.consumers_of(stream, &group) {
                let (name, consumer) = consumer?;
                let (seen_at, active_at) = (consumer.seen_at.0, consumer.active_at.map(|at| at.0));
                add(Element::Consumer { name, seen_at, active_at })?;
                for owned in self.pending_of(stream, &group, &consumer, Id::ZERO, Id::MAX) {
                    let (id, _) = owned?;
                    let known = self.known_pending(stream, &group, id)?;
                    let (delivered_at, deliveries) = (known.delivered_at.0, known.deliveries);
                    add(Element::Pending { id: exported(id), delivered_at, deliveries })?;
                }
            }
        }
        let notes = self.notes_of(stream, &mut budget)?;
        if !notes.is_empty() {
            into.push(Element::Group {
                name: NOTES.into(),
                last_id: exported(Id::ZERO),
                read: None,
            });
            into.extend(notes.into_iter().map(|name| Element::Consumer {
                name,
                seen_at: 0,
                active_at: None,
            }));
        }
        Ok(())
    }

    /// Adds the next part to a stream, which may be a new one. Groups and consumers that it has already get more elements.
    pub(in crate::store) fn extend_stream(&mut self, key: &Bytes, part: &[Element]) -> Outcome {
        let (open, mut stream) = self.open_stream(key, true)?.ok_or(Refusal::NoSuchKey)?;
        if matches!(part.first(), Some(Element::Entry { id, .. }) if imported(*id) <= stream.head.last_id)
        {
            return Err(Refusal::PayloadFormat.into());
        }
        let is_log = stream.head.role == Role::Log;
        if is_log && matches!(part.first(), Some(Element::Entry { .. })) {
            return Err(StreamRefusal::AppendOnly.into());
        }
        for section in part
            .chunk_by(|_, next| matches!(next, Element::Consumer { .. } | Element::Pending { .. }))
        {
            match &section[0] {
                Element::Entry { id, fields } => {
                    self.index_copied_entry(&mut stream, imported(*id), fields)?;
                    self.append_entry(
                        &mut stream,
                        imported(*id),
                        encode_entry(fields, self.rules())?,
                    )?;
                }
                Element::Counters { last_id, last_deleted_id, added } if !is_log => {
                    let head = &mut stream.head;
                    head.last_id = head.last_id.max(imported(*last_id));
                    head.entries_added = stream.elements.length.max(*added);
                    head.import_deleted_id(
                        imported(*last_deleted_id),
                        stream.elements.length,
                        self.rules(),
                    );
                }
                Element::Group { name, .. } if self.are_notes(&stream, name) => {
                    for note in section[1..].iter().filter_map(Element::name) {
                        self.import_note(&mut stream, note)?;
                    }
                }
                Element::Group { name, last_id, read } => {
                    let position =
                        GroupPosition { id: Some(imported(*last_id)), entries_read: *read };
                    let known = self.open_group(&stream, name)?;
                    let group =
                        known.unwrap_or_else(|| OpenGroup::create(&mut stream, name, position));
                    self.extend_group(&mut stream, group, &section[1..])?;
                }
                _ => {}
            }
        }
        self.close_stream(open, stream)?;
        Ok(Reply::Done)
    }

    fn extend_group(
        &mut self,
        stream: &mut State,
        mut group: OpenGroup,
        members: &[Element],
    ) -> Result<(), EngineError> {
        let mut consumer = Bytes::new();
        for member in members {
            match *member {
                Element::Consumer { ref name, seen_at, active_at } => {
                    if self.load_consumer(stream, &group.record, name)?.is_none() {
                        group.add_consumer(stream, name, time(seen_at));
                    }
                    self.open_consumer(stream, &mut group, name)?.active_at = active_at.map(time);
                    consumer = name.clone();
                }
                Element::Pending { id, delivered_at, deliveries } => {
                    let (delivered_at, consumer) = (time(delivered_at), consumer.clone());
                    let record = PendingRecord { delivered_at, deliveries, consumer };
                    self.set_pending(stream, &mut group, imported(id), &record)?;
                }
                _ => {}
            }
        }
        self.close_group(stream, group)
    }
}

fn exported(Id { ms, sequence }: Id) -> rdb::Id {
    rdb::Id { ms, sequence }
}

fn imported(rdb::Id { ms, sequence }: rdb::Id) -> Id {
    Id { ms, sequence }
}

/// Times are signed numbers in a payload. One before 1970 becomes 0.
fn time(ms: u64) -> UnixMillis {
    UnixMillis((ms as i64).max(0) as u64)
}
