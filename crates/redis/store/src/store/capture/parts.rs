//! Reads the [parts](Part) of a value: those that a command has changed, or a page of all.
//!
//! It shows what is stored, expired fields included. Their removal is a later change.

use std::ops::Bound;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_engine::EngineError;
use quorate_rdb::Element;

use crate::capture::{Part, Splice, Write};
use crate::command::Kind;
use crate::store::elements::{Elements, ITEMS, NAMES};
use crate::store::field_deadlines::{DEADLINES, LAST_TIME};
use crate::store::layout::{ELEMENT_PREFIX_BYTES, damaged};
use crate::store::named::{name_in, score_in};
use crate::store::names::Name;
use crate::store::pages::PAGES;
use crate::store::stream::{ENTRIES, decode_entry, id_in};
use crate::store::task::TASKS;
use crate::store::value::Value;
use crate::store::{Store, page_record};
use crate::stream::Id;

/// A change has no more bytes of parts, unless it has only one. Kafka's clients expect records below 1 MB.
pub(super) const PAGE_BYTES: usize = 256 << 10;

/// Some parts, and the cursor of the next ones.
type Page = (Vec<Part>, Option<Bytes>);

impl Store {
    /// A change without parts, for a value in the selected database.
    pub(super) fn describe_write(&self, key: &Bytes, value: &Value) -> Result<Write, EngineError> {
        let elements = Elements::of(key, value)?;
        Ok(Write {
            database: self.selected_database().unwrap_or_default(),
            key: key.clone(),
            kind: value.kind,
            is_new: false,
            is_partial: false,
            deadline: value.deadline.map(|time| time.min(LAST_TIME)),
            length: match &elements {
                None => value.data.len() as u64,
                Some(pages) if value.is_paged => pages.string_bytes.into(),
                Some(elements) => elements.length,
            },
            first_id: match &elements {
                Some(stream) if value.kind == Kind::Stream && stream.length > 0 => {
                    Some(self.first_entry_record(stream)?.0)
                }
                _ => None,
            },
            parts: Vec::new(),
        })
    }

    /// What a command has changed in a value; none if that is nothing that a feed shows.
    pub(super) fn changed_parts(
        &self,
        key: &[u8],
        base: &Value,
        value: &Value,
        splices: Vec<Splice>,
        written: &[Bytes],
    ) -> Result<Option<Vec<Part>>, EngineError> {
        let mut has_changed = base.deadline != value.deadline;
        let Some((before, after)) = Elements::of(key, base)?.zip(Elements::of(key, value)?) else {
            return Ok(has_changed.then(Vec::new));
        };
        has_changed |= (before.length, before.string_bytes) != (after.length, after.string_bytes);
        let written = records_of(&after, written);
        let parts = match after.kind {
            Kind::List => splices.into_iter().map(Part::Splice).collect(),
            Kind::Hash | Kind::Set | Kind::SortedSet => {
                self.changed_names(&before, &after, written)?
            }
            Kind::String | Kind::Stream | Kind::Tasks => self.changed_records(&after, written)?,
        };
        Ok((has_changed || !parts.is_empty()).then_some(parts))
    }

    /// The parts of a value from a cursor on, which is empty at first.
    pub(super) fn page_of_parts(
        &self,
        key: &[u8],
        value: &Value,
        cursor: &[u8],
    ) -> Result<Page, EngineError> {
        let Some(elements) = Elements::of(key, value)? else {
            return Ok((parts_of_string(&value.data), None));
        };
        if elements.kind == Kind::List {
            return self.page_of_items(&elements, cursor.try_into().map_or(0, u64::from_be_bytes));
        }
        if let Some(pack) = &elements.pack {
            let part = |(name, record)| {
                self.named_part(
                    &elements,
                    Bytes::copy_from_slice(name),
                    Bytes::copy_from_slice(record),
                )
            };
            return Ok((pack.entries().map(part).collect::<Result<_, _>>()?, None));
        }
        let family = family_of(elements.kind);
        let mut start = elements.key(family, &[cursor]);
        if elements.kind == Kind::Stream {
            if elements.length == 0 {
                return Ok((Vec::new(), None));
            }
            // The records before it are garbage, of which each replica has removed another part.
            start = start.max(self.first_entry_record(&elements)?.1);
        }
        let (mut parts, mut bytes) = (Vec::new(), 0);
        for record in self.records((Bound::Included(start), elements.family(family).1)) {
            let (raw, record) = record?;
            if bytes >= PAGE_BYTES {
                return Ok((parts, Some(Bytes::copy_from_slice(&raw[ELEMENT_PREFIX_BYTES..]))));
            }
            let known = parts.len();
            match elements.kind {
                Kind::String => {
                    parts.extend(spans(page_offset(&raw)?, &page_record::decode(record)?))
                }
                _ => parts.push(self.part_in(&elements, &raw, Some(record))?),
            }
            bytes += parts[known..].iter().map(Part::bytes).sum::<usize>();
        }
        Ok((parts, None))
    }

    fn page_of_items(&self, list: &Elements, first: u64) -> Result<Page, EngineError> {
        let part = |index, item| Part::Splice(Splice { index, removed: 0, items: vec![item] });
        if let Some(pack) = &list.pack {
            let items = (0..).zip(pack.entries()).filter(|(index, _)| *index >= first);
            let parts = items.map(|(index, (_, item))| part(index, Bytes::copy_from_slice(item)));
            return Ok((parts.collect(), None));
        }
        let (mut parts, mut bytes) = (Vec::new(), 0);
        let bounds = (Bound::Included(list.item_key(first)), list.family(ITEMS).1);
        for (index, record) in (first..list.length).zip(self.records(bounds)) {
            if bytes >= PAGE_BYTES {
                return Ok((parts, Some(Bytes::copy_from_slice(&index.to_be_bytes()))));
            }
            let part = part(index, record?.1);
            bytes += part.bytes();
            parts.push(part);
        }
        Ok((parts, None))
    }

    /// A pack is compared with what it was. It is small, and its elements have no records that were written.
    fn changed_names(
        &self,
        before: &Elements,
        after: &Elements,
        written: &[Bytes],
    ) -> Result<Vec<Part>, EngineError> {
        let [old, new] = [before, after]
            .map(|it| it.pack.as_ref().map(|pack| pack.entries().collect::<SortedMap<_, _>>()));
        let mut names = SortedSet::new();
        for (one, other) in [(&old, &new), (&new, &old)] {
            for (name, value) in one.iter().flatten() {
                if other.as_ref().is_none_or(|other| other.get(name) != Some(value)) {
                    names.insert(Bytes::copy_from_slice(name));
                }
            }
        }
        for raw in written {
            let name = match raw[ELEMENT_PREFIX_BYTES - 1] {
                NAMES => name_in(raw)?.1,
                DEADLINES if after.kind == Kind::Hash => {
                    Name::from_padded(raw.slice(ELEMENT_PREFIX_BYTES..))
                }
                _ => continue,
            };
            names.insert(self.written_name(after, name)?);
        }
        let mut parts = Vec::new();
        for name in names {
            let record = self.named_value(after, &name)?;
            let was = old.as_ref().map(|old| old.get(&name[..]).copied());
            if was != Some(record.as_deref()) || self.field_deadline(after, &name)?.is_some() {
                parts.push(match record {
                    Some(record) => self.named_part(after, name, record)?,
                    None => Part::Removed(name),
                });
            }
        }
        Ok(parts)
    }

    /// All bytes of the name of an element that is stored, or that the command has removed.
    fn written_name(&self, value: &Elements, name: Name) -> Result<Bytes, EngineError> {
        if let Name::Long(long) = &name
            && let Some(removed) = self.pending.removed_name(long)
        {
            return Ok(removed.clone());
        }
        self.whole_name(value, name)
    }

    fn changed_records(
        &self,
        value: &Elements,
        written: &[Bytes],
    ) -> Result<Vec<Part>, EngineError> {
        // A stream's first id stands for all entries that were trimmed.
        let first = match value.kind {
            Kind::Stream if value.length == 0 => return Ok(Vec::new()),
            Kind::Stream => self.first_entry_record(value)?.1,
            _ => Bytes::new(),
        };
        let family = family_of(value.kind);
        let records =
            written.iter().filter(|raw| raw[ELEMENT_PREFIX_BYTES - 1] == family && **raw >= first);
        records.map(|raw| self.part_in(value, raw, self.get(raw)?)).collect()
    }

    /// The part that a record stands for, or its removal.
    fn part_in(
        &self,
        value: &Elements,
        raw: &Bytes,
        record: Option<Bytes>,
    ) -> Result<Part, EngineError> {
        Ok(match (value.kind, record) {
            (Kind::String, record) => {
                let (offset, mut page) = (page_offset(raw)?, page_record::decode_full(record)?);
                page.truncate(u64::from(value.string_bytes).saturating_sub(offset) as usize);
                Part::Span((offset, page.into()))
            }
            (Kind::Stream, Some(record)) => Part::Entry((id_in(raw)?, decode_entry(record)?)),
            (Kind::Stream, None) => Part::RemovedEntry(id_in(raw)?),
            (Kind::Tasks, Some(record)) => {
                self.task_part(value, raw.slice(ELEMENT_PREFIX_BYTES..), record)?
            }
            (Kind::Tasks, None) => Part::Removed(raw.slice(ELEMENT_PREFIX_BYTES..)),
            (_, Some(record)) => {
                self.named_part(value, self.written_name(value, name_in(raw)?.1)?, record)?
            }
            (_, None) => Part::Removed(self.written_name(value, name_in(raw)?.1)?),
        })
    }

    fn named_part(
        &self,
        value: &Elements,
        name: Bytes,
        record: Bytes,
    ) -> Result<Part, EngineError> {
        Ok(match value.kind {
            Kind::Hash => {
                Part::Field { deadline: self.field_deadline(value, &name)?, name, value: record }
            }
            Kind::SortedSet => Part::Scored((name, score_in(&record)?)),
            _ => Part::Member(name),
        })
    }

    /// The id of a stream's oldest entry, and the key of its record.
    fn first_entry_record(&self, stream: &Elements) -> Result<(Id, Bytes), EngineError> {
        let key = self.first_entry_key(stream)?;
        Ok((id_in(&key)?, key))
    }
}

/// Those of some keys in order that belong to the elements of a value.
pub(super) fn records_of<'a>(value: &Elements, keys: &'a [Bytes]) -> &'a [Bytes] {
    let [start, end] = [0, u8::MAX].map(|family| value.key(family, &[]));
    &keys[keys.partition_point(|key| *key < start)..keys.partition_point(|key| *key < end)]
}

/// The family of records that has one for each part.
fn family_of(kind: Kind) -> u8 {
    match kind {
        Kind::String => PAGES,
        Kind::List => ITEMS,
        Kind::Stream => ENTRIES,
        Kind::Tasks => TASKS,
        Kind::Hash | Kind::Set | Kind::SortedSet => NAMES,
    }
}

fn parts_of_string(string: &Bytes) -> Vec<Part> {
    if string.len() <= PAGE_BYTES {
        return vec![Part::Value(string.clone())];
    }
    let span = |(offset, bytes)| Part::Span((offset, string.slice_ref(bytes)));
    (0..).step_by(PAGE_BYTES).zip(string.chunks(PAGE_BYTES)).map(span).collect()
}

/// A page without its long runs of zeros.
fn spans(offset: u64, page: &[u8]) -> Vec<Part> {
    let part = |span| match span {
        Element::Span { offset, bytes } => Some(Part::Span((offset, bytes))),
        _ => None,
    };
    Element::spans(offset, page).filter_map(part).collect()
}

fn page_offset(raw: &[u8]) -> Result<u64, EngineError> {
    let number = raw.last_chunk().ok_or_else(|| damaged("a page", "its key is cut short"))?;
    Ok(u64::from(u32::from_be_bytes(*number)) * page_record::PAGE_BYTES as u64)
}
