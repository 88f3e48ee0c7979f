//! How far a group has come: how many entries it has read, and its *lag*, the number that it has yet to read.
//!
//! Both come from counters, and never from a walk over the entries. A deletion in the middle of a stream makes them unknown
//! until the group has passed it.

use super::records::{GroupRecord, State};
use crate::stream::Id;

impl State {
    /// The lag of a group with its held events, if it is known. A client that sets the counters can make it negative.
    pub(super) fn lag(&self, group: &GroupRecord) -> Option<i64> {
        let added = self.head.entries_added;
        let read = match group.entries_read {
            Some(read) if added > 0 && self.is_whole_from(group.last_id) => read,
            _ => self.added_upto(group.last_id)?,
        };
        Some(added.wrapping_sub(read).wrapping_add(group.order.map_or(0, |it| it.held)) as i64)
    }

    /// Moves a group on to the next entry.
    pub(super) fn advance(&self, group: &mut GroupRecord, id: Id) {
        let has_missed_none =
            group.last_id >= self.head.first_id && self.is_whole_from(group.last_id);
        group.entries_read = match group.entries_read {
            Some(read) if has_missed_none => Some(read.saturating_add(1)),
            _ => self.added_upto(id),
        };
        group.last_id = id;
    }

    /// Whether no entry was deleted from an id on.
    fn is_whole_from(&self, id: Id) -> bool {
        let deleted = self.head.max_deleted_id;
        self.elements.length == 0 || deleted == Id::ZERO || deleted < id
    }

    /// How many entries were ever added up to an id. That is known at the ends of the stream.
    fn added_upto(&self, id: Id) -> Option<u64> {
        let (head, length) = (&self.head, self.elements.length);
        if head.entries_added == 0 || id == head.last_id || (length == 0 && id < head.last_id) {
            return Some(head.entries_added);
        }
        if id != Id::ZERO && id < head.max_deleted_id {
            return None;
        }
        let is_known = id <= head.first_id && head.max_deleted_id < head.first_id;
        is_known.then(|| head.entries_added.saturating_sub(length) + u64::from(id == head.first_id))
    }
}
