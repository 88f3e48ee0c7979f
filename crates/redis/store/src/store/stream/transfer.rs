//! Exports and imports whole streams. A copy is made in this way too: the records of a stream include garbage, and replicas
//! may have removed different parts of it.

use quorate_core::SortedSet;

use super::Budget;
use super::events::LOG_MARK;
use super::groups::OpenGroup;
use super::notes::NOTES;
use super::records::{GroupRecord, Head, PendingRecord, State, encode_entry};
use crate::command::{Kind, UnixMillis};
use crate::level::StoreLevel;
use crate::reply::Refusal;
use crate::slot::Slot;
use crate::store::Store;
use crate::store::elements::{COPIED_BYTES_MAX, Elements, Outcome};
use crate::store::names::check_names;
use crate::stream::{Consumer, Contents, Delivery, Entry, Group, GroupPosition, Id, StreamRefusal};

impl Store {
    /// All that a stream holds. It is refused if it is more than one command copies.
    pub(in crate::store) fn export_stream(&self, elements: &Elements) -> Outcome<Contents> {
        self.check_writes(elements.length)?;
        let stream = self.load_stream(elements.clone())?;
        let (left, refusal) = self.copy_limit();
        let mut budget = Budget { left, refusal };
        let (mut entries, mut groups) = (Vec::new(), Vec::new());
        for entry in self.entries_between(&stream, Id::ZERO, Id::MAX, false) {
            let (id, record) = entry?;
            entries.push(Entry { id, fields: budget.fields(record)? });
        }
        for group in self.groups_of(&stream) {
            let (name, group) = group?;
            budget.spend(name.len())?;
            let consumers = self.export_consumers(&stream, &group, &mut budget)?;
            let GroupRecord { last_id: last_delivered_id, entries_read, .. } = group;
            groups.push(Group { name, last_delivered_id, entries_read, consumers });
        }
        let note =
            |name| Consumer { name, seen_at: UnixMillis(0), active_at: None, pending: Vec::new() };
        let consumers = Vec::from_iter(self.notes_of(&stream, &mut budget)?.into_iter().map(note));
        if !consumers.is_empty() {
            groups.push(Group {
                name: NOTES.into(),
                last_delivered_id: Id::ZERO,
                entries_read: None,
                consumers,
            });
        }
        let Head { last_id, entries_added, .. } = stream.head;
        let max_deleted_id = stream.head.exported_deleted_id();
        Ok(Contents { entries, last_id, max_deleted_id, entries_added, groups })
    }

    fn export_consumers(
        &self,
        stream: &State,
        group: &GroupRecord,
        budget: &mut Budget,
    ) -> Outcome<Vec<Consumer>> {
        let mut consumers = Vec::new();
        for consumer in self.consumers_of(stream, group) {
            let (name, consumer) = consumer?;
            budget.spend(name.len())?;
            let mut pending = Vec::new();
            for owned in self.pending_of(stream, group, &consumer, Id::ZERO, Id::MAX) {
                let (id, _) = owned?;
                budget.spend(name.len())?;
                let PendingRecord { delivered_at, deliveries, .. } =
                    self.known_pending(stream, group, id)?;
                pending.push(Delivery { id, delivered_at, deliveries });
            }
            let (seen_at, active_at) = (consumer.seen_at, consumer.active_at);
            consumers.push(Consumer { name, seen_at, active_at, pending });
        }
        Ok(consumers)
    }

    /// Writes the elements of a new stream in a slot. The caller gives them to a key with [`Store::keep`]. Contents that break a
    /// rule or a limit are refused, and nothing is written then.
    pub(in crate::store) fn import_stream(
        &mut self,
        slot: Slot,
        contents: &Contents,
    ) -> Outcome<Elements> {
        check(contents, self.rules())?;
        let records =
            contents.entries.iter().map(|entry| encode_entry(&entry.fields, self.rules()));
        let records = records.collect::<Result<Vec<_>, _>>()?;
        let elements = self.new_elements(Kind::Stream, slot);
        let mut stream = State { elements, head: Head::default() };
        for (entry, record) in contents.entries.iter().zip(records) {
            if contents.max_deleted_id == LOG_MARK {
                self.index_copied_entry(&mut stream, entry.id, &entry.fields)?;
            }
            self.append_entry(&mut stream, entry.id, record)?;
        }
        let Contents { last_id, max_deleted_id, entries_added, .. } = *contents;
        stream.head = Head { last_id, entries_added, ..stream.head };
        stream.head.import_deleted_id(max_deleted_id, stream.elements.length, self.rules());
        for group in &contents.groups {
            self.import_group(&mut stream, group)?;
        }
        self.pending.set(State::head_key(&stream.elements), Some(stream.head.encode()));
        Ok(stream.elements)
    }

    fn import_group(&mut self, stream: &mut State, group: &Group) -> Outcome<()> {
        if self.are_notes(stream, &group.name) {
            return Ok(group
                .consumers
                .iter()
                .try_for_each(|note| self.import_note(stream, &note.name))?);
        }
        let position =
            GroupPosition { id: Some(group.last_delivered_id), entries_read: group.entries_read };
        let mut open = OpenGroup::create(stream, &group.name, position);
        for Consumer { name, seen_at, active_at, pending } in &group.consumers {
            open.add_consumer(stream, name, *seen_at);
            self.open_consumer(stream, &mut open, name)?.active_at = *active_at;
            for &Delivery { id, delivered_at, deliveries } in pending {
                let record = PendingRecord { delivered_at, deliveries, consumer: name.clone() };
                self.set_pending(stream, &mut open, id, &record)?;
            }
        }
        Ok(self.close_group(stream, open)?)
    }
}

/// Refuses contents that no stream has, or that take too much memory to be written.
fn check(contents: &Contents, level: StoreLevel) -> Result<(), Refusal> {
    let Contents { entries, groups, .. } = contents;
    let mut is_sound = entries.is_sorted_by(|one, next| one.id < next.id)
        && entries.first().is_none_or(|first| first.id > Id::ZERO)
        && entries.last().is_none_or(|last| last.id <= contents.last_id)
        && entries.len() as u64 <= contents.entries_added
        && are_distinct(groups.iter().map(|group| &group.name));
    let mut budget = Budget { left: COPIED_BYTES_MAX, refusal: Refusal::TooLongToCopy };
    for Group { name, consumers, .. } in groups {
        let names = || consumers.iter().map(|consumer| &consumer.name);
        check_names(level, names().chain([name]))?;
        let pending =
            || consumers.iter().flat_map(|it| it.pending.iter().map(move |one| (it, one)));
        // Each pending entry is written with the name of its consumer.
        pending().try_for_each(|(consumer, _)| budget.spend(consumer.name.len()))?;
        is_sound &= are_distinct(names()) && are_distinct(pending().map(|(_, one)| one.id));
    }
    if is_sound { Ok(()) } else { Err(StreamRefusal::Inconsistent.into()) }
}

fn are_distinct<T: Ord>(mut items: impl Iterator<Item = T>) -> bool {
    let mut seen = SortedSet::new();
    items.all(|item| seen.insert(item))
}
