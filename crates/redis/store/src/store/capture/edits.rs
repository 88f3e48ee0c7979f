//! Turns what a command has done to keys into [edits](Edit) for Redis replicas.
//!
//! An edit is the effect of a command, so it depends neither on the replica's clock nor on its random numbers. A replica has a
//! value as the RDB export writes it: a queue of tasks is a hash there.

use bytes::Bytes;
use quorate_engine::EngineError;

use super::{Touched, TouchedKeys, is_set, parts};
use crate::capture::{Part, Splice};
use crate::collection::{Collection, End, ListAction};
use crate::command::{Command, Kind};
use crate::database::Database;
use crate::replication::{Edit, Item};
use crate::store::Store;
use crate::store::elements::{Elements, ExecuteError, Outcome};
use crate::store::field_deadlines::LAST_TIME;
use crate::store::value::Value;

impl Store {
    /// `written` has the keys of all records that the command has written, in order.
    pub(super) fn replicate_keys(
        &mut self,
        touched: &TouchedKeys,
        written: &[Bytes],
        command: &Command,
    ) -> Result<(), EngineError> {
        if self.replicate_move(touched, command)? {
            return Ok(());
        }
        for ((id, key), touched) in touched.iter() {
            let Some(database) = self.meta.databases.with_id(*id) else { continue };
            match self.edits_of(key, touched, written, command) {
                Ok(edits) => self.add_edits(database, key, edits),
                Err(ExecuteError::Refused(_)) => self.cut_off_replicas(),
                Err(ExecuteError::Engine(error)) => return Err(error),
            }
        }
        Ok(())
    }

    /// Adds the move of a large value to another key or database, without its elements. Returns false for any other command.
    fn replicate_move(
        &mut self,
        touched: &TouchedKeys,
        command: &Command,
    ) -> Result<bool, EngineError> {
        if !matches!(command, Command::Rename { .. } | Command::Move { .. }) {
            return Ok(false);
        }
        let place = |has_value: bool| {
            let ((id, key), it) = touched.iter().find(|(_, it)| it.value.is_some() == has_value)?;
            Some((self.meta.databases.with_id(*id)?, key, it.value.as_ref()))
        };
        let (Some((database, from, _)), Some((target, to, Some(value)))) =
            (place(false), place(true))
        else {
            return Ok(false);
        };
        // A replica does not have a queue without tasks.
        if Elements::apart(to, value)?.is_none_or(|it| it.length == 0) {
            return Ok(false);
        }
        if database == target {
            self.add_edits(database, from, vec![Edit::Rename { to: to.clone() }]);
        } else {
            self.add_edits(target, to, vec![Edit::Delete]);
            self.add_edits(database, from, vec![Edit::Move { to: target }]);
        }
        Ok(true)
    }

    /// Adds edits in as many items as they need.
    fn add_edits(&mut self, database: Database, key: &Bytes, edits: Vec<Edit>) {
        let (mut start, mut bytes) = (0, 0);
        for (end, edit) in (1..).zip(&edits) {
            bytes += edit.bytes();
            if bytes >= parts::PAGE_BYTES.max(key.len()) || end == edits.len() {
                let page = &edits[start..end];
                self.tell_replicas(&|origin| Item::Key {
                    origin,
                    database,
                    key: key.clone(),
                    edits: page.to_vec(),
                });
                (start, bytes) = (end, 0);
            }
        }
    }

    fn edits_of(
        &self,
        key: &Bytes,
        touched: &Touched,
        written: &[Bytes],
        command: &Command,
    ) -> Outcome<Vec<Edit>> {
        let Some(value) = &touched.value else {
            return Ok(touched.was_stored.then_some(Edit::Delete).into_iter().collect());
        };
        let base = touched.base.as_ref().filter(|_| !is_set(command));
        let changed = match base {
            Some(base) => self.changed_edits(key, (base, value), touched, written, command)?,
            None => None,
        };
        let before = base.filter(|_| changed.is_some()).and_then(|base| base.deadline);
        let mut edits = match changed {
            Some(edits) => edits,
            None => self.whole_edits(key, value)?,
        };
        // A collection that is empty between two edits loses its deadline.
        if value.deadline != before || (value.deadline.is_some() && !edits.is_empty()) {
            edits.push(Edit::Deadline { at: value.deadline.map(|at| at.min(LAST_TIME)) });
        }
        Ok(edits)
    }

    /// The edits that replace any old value.
    fn whole_edits(&self, key: &Bytes, value: &Value) -> Outcome<Vec<Edit>> {
        let Some(elements) = Elements::of(key, value)? else {
            return Ok(vec![Edit::String { value: value.data.clone() }]);
        };
        let mut edits = vec![Edit::Delete];
        match elements.kind {
            Kind::Stream => return Ok(vec![self.whole_stream_edit(&elements)?]),
            Kind::Tasks => return Ok([edits, self.queue_edits(&elements, None)?].concat()),
            Kind::String => {
                edits = vec![Edit::String { value: Bytes::new() }];
                edits.extend(growth(0, &elements));
            }
            _ => {}
        }
        let mut cursor = Some(Bytes::new());
        while let Some(from) = cursor {
            let parts;
            (parts, cursor) = self.page_of_parts(key, value, &from)?;
            parts.into_iter().for_each(|part| add_part(elements.kind, part, &mut edits));
        }
        Ok(edits)
    }

    /// The edits of a value that goes on; none if the replica needs the whole value.
    fn changed_edits(
        &self,
        key: &Bytes,
        (base, value): (&Value, &Value),
        touched: &Touched,
        written: &[Bytes],
        command: &Command,
    ) -> Outcome<Option<Vec<Edit>>> {
        let Some((before, after)) = Elements::of(key, base)?.zip(Elements::of(key, value)?) else {
            return Ok(Some(Vec::new()));
        };
        let own = parts::records_of(&after, written);
        let mut edits = match after.kind {
            Kind::List => return Ok(list_edits(before.length, &touched.splices, command)),
            Kind::Stream => return self.stream_edits(before.length, &after, own, command),
            Kind::Tasks => return self.queue_edits(&after, Some(own)).map(Some),
            Kind::String if after.string_bytes < before.string_bytes => return Ok(None),
            Kind::String => growth(before.string_bytes.into(), &after).into_iter().collect(),
            Kind::Hash | Kind::Set | Kind::SortedSet => Vec::new(),
        };
        let parts = self.changed_parts(key, base, value, Vec::new(), written)?;
        parts.into_iter().flatten().for_each(|part| add_part(after.kind, part, &mut edits));
        Ok(Some(edits))
    }
}

/// Gives a paged string its new length. No page holds the zeros at its end.
fn growth(bytes_before: u64, string: &Elements) -> Option<Edit> {
    let offset = u64::from(string.string_bytes).checked_sub(1).filter(|it| *it >= bytes_before)?;
    Some(Edit::Span { offset, bytes: Bytes::from_static(&[0]) })
}

/// Adds a part of a string, hash, set or sorted set, or the next items of a whole list.
fn add_part(kind: Kind, part: Part, edits: &mut Vec<Edit>) {
    edits.push(match part {
        Part::Span((offset, bytes)) => Edit::Span { offset, bytes },
        Part::Field { name, value, deadline } => {
            Edit::Field { name, value, deadline: deadline.map(|at| at.min(LAST_TIME)) }
        }
        Part::Member(name) => Edit::Member { name },
        Part::Scored((name, score)) => Edit::Scored { name, score },
        Part::Removed(name) => Edit::Remove { kind, name },
        Part::Splice(Splice { items, .. }) => {
            return edits.extend(items.into_iter().map(|item| Edit::Push { to: End::Last, item }));
        }
        Part::Value(_) | Part::Entry(_) | Part::Task { .. } | Part::RemovedEntry(_) => return,
    });
}

/// The edits of a list that had so many items. Redis can't insert or remove at an index, so those commands are repeated.
fn list_edits(mut length: u64, splices: &[Splice], command: &Command) -> Option<Vec<Edit>> {
    if let Command::Collection(Collection::List { action, .. }) = command {
        match action.clone() {
            ListAction::Insert { pivot, value: item, is_behind } => {
                return Some(vec![Edit::Insert { pivot, item, is_behind }]);
            }
            ListAction::Remove { count, value: item } => {
                return Some(vec![Edit::RemoveItems { count, item }]);
            }
            _ => {}
        }
    }
    let edit = |&Splice { index, removed, ref items }: &Splice| {
        let end = match index {
            0 => Some(End::First),
            _ => (index + removed == length).then_some(End::Last),
        };
        length = (length + items.len() as u64).checked_sub(removed)?;
        match (removed, &items[..]) {
            (0, [item]) => Some(Edit::Push { to: end?, item: item.clone() }),
            (1, [item]) => Some(Edit::Replace { index, item: item.clone() }),
            (count, []) => Some(Edit::Cut { from: end?, count }),
            _ => None,
        }
    };
    splices.iter().map(edit).collect()
}
