//! From values to payloads.

use std::ops::Bound;

use bytes::Bytes;
use quorate_engine::EngineError;
use quorate_rdb::{self as rdb, Element};

use crate::collection::ELEMENTS_MAX;
use crate::command::{Command, Kind, UnixMillis, VALUE_BYTES_MAX};
use crate::dump::{PART_BYTES, PART_ELEMENTS};
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::store::budget::Purpose;
use crate::store::elements::{Elements, ITEMS, NAMES, Outcome};
use crate::store::field_deadlines::LAST_TIME;
use crate::store::layout::ELEMENT_PREFIX_BYTES;
use crate::store::named::{name_in, score_in};

/// After how many elements or bytes a page ends.
#[derive(Clone, Copy)]
pub(in crate::store) struct PageLimit {
    elements: usize,
    bytes: usize,
}

/// Some elements of a value.
pub(in crate::store) struct Page {
    pub(in crate::store) kind: rdb::Kind,
    pub(in crate::store) elements: Vec<Element>,
    /// Where to go on, unless these are the last.
    pub(in crate::store) next: Option<Bytes>,
}

impl PageLimit {
    pub(in crate::store) fn of_bytes(bytes: usize) -> Self {
        PageLimit { elements: usize::MAX, bytes }
    }

    pub(in crate::store) fn is_filled_by(self, elements: usize, bytes: usize) -> bool {
        elements >= self.elements || bytes >= self.bytes
    }
}

impl Page {
    fn payload(&self, write: fn(rdb::Kind, &[Element]) -> Vec<u8>, bytes_max: usize) -> Outcome {
        let payload = write(self.kind, &self.elements);
        if payload.len() > bytes_max {
            return Err(Refusal::AnswerTooLong.into());
        }
        Ok(Reply::Value(payload.into()))
    }
}

impl Store {
    pub(super) fn export_whole(&self, now: UnixMillis, key: &Bytes) -> Outcome {
        let Some(value) = self.live(now, key)? else { return Ok(Reply::Missing) };
        let elements = Elements::of(key, &value)?.map(|it| self.seen_at(now, it)).transpose()?;
        let overhead = Purpose::Reply.admit(self, elements.as_ref().map_or(0, |it| it.length))?;
        let room = PageLimit { elements: usize::MAX, bytes: self.answer_bytes_max() - overhead };
        let page = match &elements {
            Some(pages) if pages.string_bytes as usize > VALUE_BYTES_MAX => self.export_spans(
                pages,
                &[],
                PageLimit { elements: ELEMENTS_MAX as usize, ..room },
            )?,
            elements => self.export_page(now, key, elements.as_ref(), &[], room)?,
        };
        match page {
            Page { next: Some(_), .. } => Err(Refusal::AnswerTooLong.into()),
            page => page.payload(rdb::write::payload, self.answer_bytes_max()),
        }
    }

    pub(super) fn export_part(&self, now: UnixMillis, key: &Bytes, from: &[u8]) -> Outcome {
        let Some(value) = self.live(now, key)? else { return Ok(Reply::Missing) };
        let elements = Elements::of(key, &value)?.map(|it| self.seen_at(now, it)).transpose()?;
        let room = PageLimit { elements: PART_ELEMENTS, bytes: PART_BYTES };
        let page = match &elements {
            Some(pages) if value.is_paged && self.has_long_bitmaps() => {
                self.export_spans(pages, from, room)?
            }
            elements => self.export_page(now, key, elements.as_ref(), from, room)?,
        };
        let (id, version) = elements.map_or((0, 0), |elements| (elements.id, elements.version));
        Ok(Reply::List(vec![
            Reply::Integer(value.deadline.map_or(-1, |time| time.0.min(i64::MAX as u64) as i64)),
            Reply::Integer(id as i64),
            Reply::Integer(version as i64),
            page.payload(rdb::write::part, self.rules().answer_bytes_max())?,
            page.next.map_or(Reply::Missing, Reply::Value),
        ]))
    }

    fn export_page(
        &self,
        now: UnixMillis,
        key: &Bytes,
        value: Option<&Elements>,
        from: &[u8],
        room: PageLimit,
    ) -> Outcome<Page> {
        let Some(value) = value.filter(|value| value.kind != Kind::String) else {
            let Reply::Value(text) = self.read_string(now, &Command::Get { key: key.clone() })?
            else {
                return Err(Refusal::AnswerTooLong.into());
            };
            let elements = vec![Element::String(text)];
            return Ok(Page { kind: rdb::Kind::String, elements, next: None });
        };
        let (kind, family) = match value.kind {
            Kind::List => (rdb::Kind::List, ITEMS),
            Kind::Set => (rdb::Kind::Set, NAMES),
            Kind::SortedSet => (rdb::Kind::SortedSet, NAMES),
            Kind::Hash => (rdb::Kind::Hash, NAMES),
            Kind::Stream => return self.stream_page(value, from, room),
            Kind::Tasks => return self.queue_page(value, from, room),
            Kind::String => return Err(Refusal::WrongType.into()),
        };
        let (mut page, mut bytes) = (Page { kind, elements: Vec::new(), next: None }, 0);
        if value.pack.is_some() {
            let elements = self.all_elements(value).map(|it| self.export_element(value, it?));
            return Ok(Page { elements: elements.collect::<Result<_, _>>()?, ..page });
        }
        let value = &self.with_survivors(value.clone(), room.elements as u64)?;
        let start = Bound::Included(value.key(family, &[from]));
        for record in self.live_records(value, (start, value.family(family).1)) {
            let (place, record) = record?;
            if room.is_filled_by(page.elements.len(), bytes) {
                page.next = Some(place.slice(ELEMENT_PREFIX_BYTES..));
                break;
            }
            let name = if family == NAMES {
                self.whole_name(value, name_in(&place)?.1)?
            } else {
                Bytes::new()
            };
            let element = self.export_element(value, (name, record))?;
            bytes += element.bytes();
            page.elements.push(element);
        }
        Ok(page)
    }

    /// An element of a value, by its name and its record.
    fn export_element(
        &self,
        value: &Elements,
        (name, record): (Bytes, Bytes),
    ) -> Result<Element, EngineError> {
        Ok(match value.kind {
            Kind::List => Element::Item(record),
            Kind::SortedSet => Element::Scored(name, score_in(&record)?.get()),
            Kind::Hash => {
                let deadline = self.field_deadline(value, &name)?.map(|time| time.min(LAST_TIME).0);
                Element::Field { name, value: record, deadline }
            }
            _ => Element::Member(name),
        })
    }
}
