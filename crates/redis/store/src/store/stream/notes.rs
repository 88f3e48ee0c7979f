//! What the copy of an event log needs beside its entries. The RDB format has no room for that, so it travels as *notes*: the
//! names of the consumers of one more group. Redis keeps that group as it is, and an import turns it back into records.
//!
//! | note | meaning |
//! |---|---|
//! | `begins:ID:` | the first entry of a log that has lost events to an erasure; this note comes first |
//! | `erased:HASH:VERSION` | the highest erased version of the stream whose name has this hash, in hex |
//! | `ordered:HELD/ID:GROUP` | an ordered group, with the number of its held events, and its last id |
//! | `ready:ID:GROUP`, `turn:ID:GROUP` | an event that has its turn in such a group, and is ready or pending |

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_engine::EngineError;
use quorate_rdb::Element;

use super::Budget;
use super::events::{FIELDS, Recorded, VERSION_MAX};
use super::groups::OpenGroup;
use super::records::{Role, State, decode_number, encode_id, encode_number, id_in};
use crate::level::StoreLevel;
use crate::store::Store;
use crate::store::elements::Outcome;
use crate::stream::{GroupPosition, Id};

/// The name of the group. The number is the version of the notes.
pub(super) const NOTES: &str = "~quorate-log-1";

impl Store {
    /// Whether a group with this name stands for the notes of a stream.
    pub(super) fn are_notes(&self, stream: &State, name: &[u8]) -> bool {
        name == NOTES.as_bytes()
            && (stream.head.role == Role::Log || stream.head.awaits_note())
            && self.rules() >= StoreLevel::Unbounded
    }

    pub(super) fn notes_of(&self, log: &State, budget: &mut Budget) -> Outcome<Vec<Bytes>> {
        let mut notes = Vec::new();
        if log.head.role != Role::Log || self.rules() < StoreLevel::Unbounded {
            return Ok(notes);
        }
        let mut add = |head: String, group: &[u8]| {
            budget
                .spend(head.len() + group.len())
                .map(|()| notes.push([head.as_bytes(), group].concat().into()))
        };
        if log.head.max_deleted_id != Id::ZERO && log.elements.length > 0 {
            add(format!("begins:{}:", log.head.first_id), b"")?;
        }
        for record in self.records(log.erased()) {
            let (key, version) = record?;
            let hash = u128::from_be_bytes(key.last_chunk().copied().unwrap_or_default());
            add(format!("erased:{hash:032x}:{}", decode_number(version)?), b"")?;
        }
        for group in self.groups_of(log) {
            let (name, group) = group?;
            let Some(order) = group.order else { continue };
            add(format!("ordered:{}/{}:", order.held, group.last_id), &name)?;
            for turn in self.records(log.turns(&group)) {
                let id = id_in(&turn?.1)?;
                let kind = if self.is_ready(log, &group, id)? { "ready" } else { "turn" };
                add(format!("{kind}:{id}:"), &name)?;
            }
        }
        Ok(notes)
    }

    /// Takes one note of a copy that has all its entries. A note may come twice, and one that means nothing is skipped.
    pub(super) fn import_note(&mut self, log: &mut State, note: &Bytes) -> Result<(), EngineError> {
        let [kind, value, rest] = note.splitn(3, |byte| *byte == b':').collect::<Vec<_>>()[..]
        else {
            return Ok(());
        };
        let (text, name) = (str::from_utf8(value).unwrap_or_default(), note.slice_ref(rest));
        let number = |text: &str| text.parse().ok().filter(|number| *number <= VERSION_MAX);
        if log.head.awaits_note() {
            if kind == b"begins" && Id::parse(value, 0) == Some(log.head.first_id) {
                (log.head.role, log.head.max_deleted_id) = (Role::Log, log.head.last_id);
            }
        } else if kind == b"erased"
            && let Ok(hash) = u128::from_str_radix(text, 16)
            && let Some(version) = str::from_utf8(rest).ok().and_then(number)
        {
            self.pending.set(log.erased_key(hash.to_be_bytes()), Some(encode_number(version)));
        } else if kind == b"ordered"
            && let Some((held, id)) = text.split_once('/')
            && let (Some(held), id @ Some(_)) = (number(held), Id::parse(id.as_bytes(), 0))
        {
            // Redis writes groups in the order of their names, so this one may be yet to come.
            let position = GroupPosition { id, entries_read: None };
            let mut group = self
                .open_group(log, &name)?
                .unwrap_or_else(|| OpenGroup::create(log, &name, position));
            group.record.order.get_or_insert_default().held = held;
            self.close_group(log, group)?;
        } else if (kind == b"ready" || kind == b"turn")
            && let Some(id) = Id::parse(value, 0)
            && let Some(mut group) =
                self.open_group(log, &name)?.filter(|it| it.record.order.is_some())
            && let Some(record) = self.load_entry(log, id)?
        {
            let turn_key = log.turn_key(&group.record, &Recorded::decode(id, record)?.stream);
            if self.get(&turn_key)?.is_none() {
                self.pending.set(turn_key, Some(encode_id(id)));
                // A Redis replica has the notes of its first copy, and may have acknowledged the event since.
                let is_stale = group.record.consumers > 0
                    && self.load_pending(log, &group.record, id)?.is_none();
                if kind == b"ready" || is_stale {
                    self.add_ready(log, &mut group.record, id)?;
                }
                self.close_group(log, group)?;
            }
        }
        Ok(())
    }
}

/// Whether a log with this element needs feature level 21. `versions` has the last one of each stream in the earlier elements.
pub(in crate::store) fn is_new_in_logs(
    element: &Element,
    versions: &mut SortedMap<Bytes, u64>,
) -> bool {
    match element {
        Element::Entry { fields, .. } => Recorded::of(Id::ZERO, fields).is_some_and(|event| {
            let before = versions.insert(event.stream, event.version).unwrap_or(0);
            event.version > before + 1 || fields.len() == FIELDS.len()
        }),
        Element::Group { name, .. } => name == NOTES,
        _ => false,
    }
}
