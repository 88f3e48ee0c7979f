//! The changes of a stream as [edits](Edit) for Redis replicas. The records that a command has written say what has changed.

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_engine::EngineError;

use super::records::{ENTRIES, GROUPS, MEMBERS, PendingRecord, State, decode_entry, id_in};
use crate::command::{Command, VALUE_BYTES_MAX};
use crate::extended::Extended;
use crate::replication::Edit;
use crate::reply::Refusal;
use crate::store::Store;
use crate::store::dump::PageLimit;
use crate::store::elements::{Elements, Outcome};
use crate::store::layout::ELEMENT_PREFIX_BYTES;
use crate::store::names::Name;
use crate::stream::{GroupAction, Stream};

/// The most bytes of a stream that a replica gets in one piece.
const WHOLE_BYTES_MAX: usize = 8 * VALUE_BYTES_MAX;

impl Store {
    /// Only a payload can have pending entries that were deleted.
    pub(in crate::store) fn whole_stream_edit(&self, elements: &Elements) -> Outcome<Edit> {
        let page = self.stream_page(elements, &[], PageLimit::of_bytes(WHOLE_BYTES_MAX))?;
        if page.next.is_some() {
            return Err(Refusal::AnswerTooLong.into());
        }
        Ok(Edit::Restore { payload: quorate_rdb::write::payload(page.kind, &page.elements).into() })
    }

    /// The edits of a stream that had `length` entries; none if the replica needs the whole stream.
    pub(in crate::store) fn stream_edits(
        &self,
        mut length: u64,
        elements: &Elements,
        written: &[Bytes],
        command: &Command,
    ) -> Outcome<Option<Vec<Edit>>> {
        if written.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let (stream, mut edits) = (self.load_stream(elements.clone())?, Vec::new());
        let first = (elements.length > 0).then_some(stream.head.first_id);
        for raw in of_family(written, ENTRIES) {
            let id = id_in(raw)?;
            match self.get(raw)? {
                // The trim below removes it.
                _ if first.is_none_or(|first| id < first) => {}
                Some(record) => {
                    edits.push(Edit::Entry { id, fields: decode_entry(record)? });
                    length += 1;
                }
                None => {
                    edits.push(Edit::RemoveEntry { id });
                    length = length.saturating_sub(1);
                }
            }
        }
        if length != elements.length {
            edits.push(Edit::Trim { first });
        }
        let (last_id, added) = (stream.head.last_id, stream.head.entries_added);
        let deleted_id = stream.head.exported_deleted_id().min(last_id);
        edits.push(Edit::Counters { last_id, added, deleted_id });
        let is_complete = self.add_group_edits(&stream, written, command, &mut edits)?;
        Ok(is_complete.then_some(edits))
    }

    /// Returns false if edits can't express the change.
    fn add_group_edits(
        &self,
        stream: &State,
        written: &[Bytes],
        command: &Command,
        edits: &mut Vec<Edit>,
    ) -> Result<bool, EngineError> {
        // A command that changes a consumer or a pending entry also writes the group.
        let mut names = SortedMap::new();
        for raw in of_family(written, GROUPS) {
            let name = self.name_of_record(raw, raw.slice(ELEMENT_PREFIX_BYTES..))?;
            let Some(name) = name else { return Ok(false) };
            let Some(is_new) = creates_group(command) else { return Ok(false) };
            let Some(group) = self.load_group(stream, &name)? else {
                edits.push(Edit::RemoveGroup { name });
                continue;
            };
            names.insert(group.number.to_be_bytes(), name.clone());
            let (last_id, read) = (group.last_id, group.entries_read);
            edits.push(Edit::Group { name, is_new, last_id, read });
        }
        for raw in of_family(written, MEMBERS) {
            let member = raw[ELEMENT_PREFIX_BYTES..].split_first_chunk::<8>();
            let Some((number, [kind, rest @ ..])) = member else { return Ok(false) };
            let Some(group) = names.get(number).cloned() else { return Ok(false) };
            match (kind, self.get(raw)?) {
                (b'c', record) => {
                    let name = self.name_of_record(raw, raw.slice_ref(rest))?;
                    let Some(name) = name else { return Ok(false) };
                    edits.push(Edit::Consumer { group, name, exists: record.is_some() });
                }
                (b'p', None) => edits.push(Edit::Acknowledge { group, id: id_in(raw)? }),
                (b'p', Some(record)) => {
                    let id = id_in(raw)?;
                    if self.load_entry(stream, id)?.is_none() {
                        return Ok(false);
                    }
                    let PendingRecord { delivered_at, deliveries, consumer } =
                        PendingRecord::decode(record)?;
                    edits.push(Edit::Pending { group, id, consumer, delivered_at, deliveries });
                }
                _ => {}
            }
        }
        Ok(true)
    }

    /// The whole name of a group or a consumer. None if it is long, and was removed with its record.
    fn name_of_record(&self, raw: &Bytes, padded: Bytes) -> Result<Option<Bytes>, EngineError> {
        match Name::from_padded(padded) {
            Name::Short(name) => Ok(Some(name)),
            long => match self.get(raw)? {
                Some(record) => Ok(Some(long.split_record(record)?.0)),
                None => Ok(None),
            },
        }
    }
}

fn of_family(written: &[Bytes], family: u8) -> impl Iterator<Item = &Bytes> {
    written.iter().filter(move |raw| raw[ELEMENT_PREFIX_BYTES - 1] == family)
}

/// Whether the groups that a command has written are new. That is not known for a part of a payload.
fn creates_group(command: &Command) -> Option<bool> {
    let Command::Extended(command) = command else { return None };
    let Extended::Stream(command) = &**command else { return None };
    Some(matches!(
        command,
        Stream::Group {
            action: GroupAction::Create { .. } | GroupAction::CreateOrdered { .. },
            ..
        }
    ))
}
