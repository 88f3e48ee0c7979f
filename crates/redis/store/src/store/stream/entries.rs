//! Adds, reads, deletes and trims the entries of a stream.
//!
//! A trim must know how many entries it removes, and deletions leave gaps anywhere. So entries are counted in *blocks*: a record
//! says how many entries there are up to an id. An entry belongs to the first block that ends at or behind it, or else to the
//! *tail*, which the head counts. A trim reads one record for each whole block and leaves its entries to `garbage.rs`. It
//! removes entries one by one only in the block in which it ends.

use bytes::Bytes;
use quorate_engine::EngineError;

use super::records::{Role, State, decode_number, encode_entry, encode_number};
use super::references::NOT_FOUND;
use super::{ById, at_most, first_id, id_reply, number_reply};
use crate::command::UnixMillis;
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::store::elements::Outcome;
use crate::store::names::check_names;
use crate::stream::{Action, Id, NewId, StreamRefusal, Trim};

/// The most entries of a block.
const BLOCK_ENTRIES: u64 = 1024;

/// A block, or the tail.
struct Block {
    /// None for the tail.
    end: Option<Id>,
    entries: u64,
}

impl Store {
    pub(super) fn change_entries(&mut self, key: &Bytes, action: &Action) -> Outcome {
        let creates = matches!(
            action,
            Action::Add { creates: true, .. } | Action::AddAndTrim { creates: true, .. }
        );
        let Some((open, mut stream)) = self.open_stream(key, creates)? else {
            return match action {
                Action::Add { .. } | Action::AddAndTrim { .. } => Ok(Reply::Missing),
                Action::Remove { ids, .. } => Ok(Reply::List(vec![NOT_FOUND; ids.len()])),
                Action::SetId { .. } => Err(Refusal::NoSuchKey.into()),
                _ => Ok(Reply::Integer(0)),
            };
        };
        if stream.head.role == Role::Log {
            return Err(StreamRefusal::AppendOnly.into());
        }
        stream.head.role = Role::Plain;
        let reply = match action {
            Action::Add { id, fields, trim, .. } => {
                let id = new_id(*id, stream.head.last_id, self.meta.now)?;
                self.append_entry(&mut stream, id, encode_entry(fields, self.rules())?)?;
                if let Some(trim) = trim {
                    self.trim_entries(&mut stream, trim)?;
                }
                id_reply(id)
            }
            Action::AddAndTrim { id, fields, trim, references, .. } => {
                let id = new_id(*id, stream.head.last_id, self.meta.now)?;
                let referrers = self.referrers(&stream, *references, None)?;
                self.append_entry(&mut stream, id, encode_entry(fields, self.rules())?)?;
                self.trim_referenced(&mut stream, trim, referrers)?;
                id_reply(id)
            }
            Action::TrimReferenced { trim, references } => {
                let referrers = self.referrers(&stream, *references, None)?;
                number_reply(self.trim_referenced(&mut stream, trim, referrers)?)
            }
            Action::Remove { ids, references, group } => {
                check_names(self.rules(), group)?;
                match self.remove_by_id(&mut stream, ids, *references, group.as_ref())? {
                    (reply, false) => return Ok(reply),
                    (reply, true) => reply,
                }
            }
            Action::Delete { ids } => number_reply(self.delete_entries(&mut stream, ids)?),
            Action::Trim(trim) => number_reply(self.trim_entries(&mut stream, trim)?),
            Action::SetId { last_id, entries_added, max_deleted_id } => {
                self.check_last_id(&stream, *last_id, *entries_added)?;
                let head = &mut stream.head;
                head.last_id = *last_id;
                head.entries_added = entries_added.unwrap_or(head.entries_added);
                head.max_deleted_id = max_deleted_id.unwrap_or(head.max_deleted_id);
                Reply::Done
            }
            _ => return Err(Refusal::Unsupported.into()),
        };
        if reply != Reply::Integer(0) {
            self.close_stream(open, stream)?;
        }
        Ok(reply)
    }

    /// The entries from one id to another.
    pub(super) fn entries_between(
        &self,
        stream: &State,
        from: Id,
        to: Id,
        reversed: bool,
    ) -> ById<'_> {
        if stream.elements.length == 0 {
            return Box::new(std::iter::empty());
        }
        let (from, to) = (from.max(stream.head.first_id), to.min(stream.head.last_id));
        self.records_by_id(stream.entry_key(from), stream.entry_key(to), reversed)
    }

    /// The entries behind an id.
    pub(super) fn entries_after(&self, stream: &State, id: Id) -> ById<'_> {
        match id.next() {
            Some(from) => self.entries_between(stream, from, Id::MAX, false),
            None => Box::new(std::iter::empty()),
        }
    }

    /// The record of an entry, unless it was deleted or trimmed.
    pub(super) fn load_entry(&self, stream: &State, id: Id) -> Result<Option<Bytes>, EngineError> {
        let may_exist = stream.elements.length > 0 && id >= stream.head.first_id;
        if may_exist { self.get(&stream.entry_key(id)) } else { Ok(None) }
    }

    /// Adds an entry whose id is above those of all others.
    pub(super) fn append_entry(
        &mut self,
        stream: &mut State,
        id: Id,
        record: Bytes,
    ) -> Result<(), EngineError> {
        if stream.elements.length == 0 {
            let head = &mut stream.head;
            (head.epoch, head.first_id, head.blocks_end) = (head.epoch + 1, id, Id::ZERO);
        }
        // This is the tail, unless the last id was set back into a block.
        let block = self.block_of(stream, id)?;
        if block.entries + 1 < BLOCK_ENTRIES {
            self.count_block(stream, block.end, block.entries + 1);
        } else {
            self.count_block(stream, block.end, 0);
            self.count_block(stream, Some(id), block.entries + 1);
            stream.head.blocks_end = stream.head.blocks_end.max(id);
        }
        self.pending.set(stream.entry_key(id), Some(record));
        stream.elements.length += 1;
        stream.head.last_id = id;
        stream.head.entries_added = stream.head.entries_added.saturating_add(1);
        Ok(())
    }

    pub(super) fn delete_entries(
        &mut self,
        stream: &mut State,
        ids: &[Id],
    ) -> Result<u64, EngineError> {
        let before = stream.elements.length;
        for id in ids {
            if self.load_entry(stream, *id)?.is_some() {
                self.remove_entries(stream, &[*id])?;
                stream.head.max_deleted_id = stream.head.max_deleted_id.max(*id);
            }
        }
        if stream.elements.length < before {
            self.find_first_entry(stream)?;
        }
        Ok(before - stream.elements.length)
    }

    /// Removes the oldest entries, and returns how many.
    pub(super) fn trim_entries(
        &mut self,
        stream: &mut State,
        trim: &Trim,
    ) -> Result<u64, EngineError> {
        let most = stream.elements.length.saturating_sub(trim.length).min(trim.limit);
        let upto = trim.min_id.map_or(Some(Id::MAX), Id::previous);
        let Some(upto) = upto.filter(|upto| most > 0 && *upto >= stream.head.first_id) else {
            return Ok(0);
        };
        let in_blocks = self.trim_blocks(stream, most, upto)?;
        let entries = self.entries_between(stream, Id::ZERO, upto, false);
        let ids = entries.take(at_most(most - in_blocks)).map(|entry| entry.map(|(id, _)| id));
        let ids = ids.collect::<Result<Vec<_>, _>>()?;
        self.remove_entries(stream, &ids)?;
        self.find_first_entry(stream)?;
        Ok(in_blocks + ids.len() as u64)
    }

    /// Removes whole blocks up to an id, with so many entries at most. Returns how many entries they had.
    fn trim_blocks(&mut self, stream: &mut State, most: u64, upto: Id) -> Result<u64, EngineError> {
        let first = stream.head.first_id;
        let (mut removed, mut cut) = (0, None);
        for block in self.blocks_between(stream, first, upto) {
            let (end, record) = block?;
            let entries = decode_number(record)?;
            if entries > most - removed {
                break;
            }
            (removed, cut) = (removed + entries, Some(end));
        }
        if let Some(cut) = cut {
            let slot = stream.elements.slot;
            self.drop_range(slot, &stream.entry_key(first), &stream.entry_key(cut));
            self.drop_range(slot, &stream.block_key(first), &stream.block_key(cut));
            stream.elements.length -= removed;
            // Nothing is left behind the highest id.
            stream.head.first_id = cut.next().unwrap_or(Id::MAX);
        }
        Ok(removed)
    }

    /// Removes entries that exist, and are all in one block.
    pub(super) fn remove_entries(
        &mut self,
        stream: &mut State,
        ids: &[Id],
    ) -> Result<(), EngineError> {
        let Some(first) = ids.first() else { return Ok(()) };
        let block = self.block_of(stream, *first)?;
        self.count_block(stream, block.end, block.entries.saturating_sub(ids.len() as u64));
        for id in ids {
            self.pending.set(stream.entry_key(*id), None);
        }
        stream.elements.length = stream.elements.length.saturating_sub(ids.len() as u64);
        Ok(())
    }

    pub(super) fn find_first_entry(&self, stream: &mut State) -> Result<(), EngineError> {
        let first = first_id(self.entries_between(stream, Id::ZERO, Id::MAX, false))?;
        stream.head.first_id = first.unwrap_or(Id::ZERO);
        Ok(())
    }

    fn blocks_between(&self, stream: &State, from: Id, to: Id) -> ById<'_> {
        let to = to.min(stream.head.blocks_end);
        self.records_by_id(stream.block_key(from), stream.block_key(to), false)
    }

    fn block_of(&self, stream: &State, id: Id) -> Result<Block, EngineError> {
        Ok(match self.blocks_between(stream, id, Id::MAX).next().transpose()? {
            Some((end, record)) => Block { end: Some(end), entries: decode_number(record)? },
            None => Block { end: None, entries: stream.head.tail },
        })
    }

    /// Sets how many entries a block has, or the tail. An empty block has no record.
    fn count_block(&mut self, stream: &mut State, end: Option<Id>, entries: u64) {
        match end {
            Some(end) => {
                let record = (entries > 0).then(|| encode_number(entries));
                self.pending.set(stream.block_key(end), record);
            }
            None => stream.head.tail = entries,
        }
    }

    /// Refuses a past that does not fit the entries.
    fn check_last_id(&self, stream: &State, id: Id, entries_added: Option<u64>) -> Outcome<()> {
        if id < stream.head.max_deleted_id {
            return Err(StreamRefusal::BelowDeleted.into());
        }
        if first_id(self.entries_after(stream, id))?.is_some() {
            return Err(StreamRefusal::BelowEntry.into());
        }
        if entries_added.is_some_and(|added| added < stream.elements.length) {
            return Err(StreamRefusal::BelowLength.into());
        }
        Ok(())
    }
}

pub(super) fn new_id(wanted: NewId, last: Id, now: UnixMillis) -> Result<Id, StreamRefusal> {
    let next = last.next().ok_or(StreamRefusal::NoIdLeft)?;
    let id = match wanted {
        NewId::Next => next.max(Id { ms: now.0, sequence: 0 }),
        NewId::NextIn(ms) if ms == next.ms => next,
        NewId::NextIn(ms) => Id { ms, sequence: 0 },
        NewId::Exactly(id) => id,
    };
    if id > last { Ok(id) } else { Err(StreamRefusal::IdTooLow) }
}
