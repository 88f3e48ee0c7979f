//! Commands on lists.
//!
//! The elements have places in a row without a gap, so that each is found by its index. Both ends grow and shrink at the cost
//! of one element. What is inserted or removed between others moves the elements from there to the nearer end.

use bytes::Bytes;

use super::Store;
use super::budget::Purpose;
use super::elements::{Elements, ExecuteError, Open, Outcome};
use super::sorted_sets::{Row, row};
use crate::collection::{Collection, End, ListAction};
use crate::command::{Command, Kind};
use crate::reply::{Refusal, Reply};

/// Up to how many elements are removed one by one, however few others there are.
const REMOVED_SINGLY: u64 = 64;

impl Elements {
    /// The index that a client names, if there is such an element.
    fn index(&self, index: i64) -> Option<u64> {
        let index = if index < 0 { index.checked_add_unsigned(self.length)? } else { index };
        u64::try_from(index).ok().filter(|index| *index < self.length)
    }
}

impl Store {
    pub(super) fn read_list(&self, list: Option<&Elements>, action: &ListAction) -> Outcome {
        let Some(list) = list else {
            return Ok(match action {
                ListAction::Length => Reply::Integer(0),
                ListAction::Get { .. } => Reply::Missing,
                _ => Reply::List(Vec::new()),
            });
        };
        match action {
            ListAction::Length => Ok(Reply::Integer(list.length as i64)),
            ListAction::Get { index } => match list.index(*index) {
                Some(index) => Ok(Reply::Value(self.item(list, index)?)),
                None => Ok(Reply::Missing),
            },
            ListAction::Range { start, end } => {
                let items = self.items(list, row(*start, *end, list.length), Purpose::Reply)?;
                Ok(Reply::List(items.into_iter().map(Reply::Value).collect()))
            }
            ListAction::Find { value, rank, count, limit } => {
                let limit = if *limit == 0 { u64::MAX } else { *limit };
                let skipped = rank.unsigned_abs().saturating_sub(1);
                let count = if *count == 0 { u64::MAX } else { *count };
                let wanted = skipped.saturating_add(count);
                let found = self.find_items(list, value, *rank < 0, limit, wanted)?;
                let found = found.into_iter().skip(skipped as usize);
                Ok(Reply::List(found.map(|index| Reply::Integer(index as i64)).collect()))
            }
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    pub(super) fn change_list(&mut self, key: &Bytes, action: &ListAction) -> Outcome {
        if let ListAction::Push { values, .. } = action
            && values.iter().any(|value| value.len() > self.rules().value_bytes_max())
        {
            return Err(Refusal::ValueTooLong.into());
        }
        let mut open = self.open_value(Kind::List, key)?;
        let length = open.elements.length;
        match action {
            ListAction::Push { only_if_exists: true, .. } if length == 0 => Ok(Reply::Integer(0)),
            ListAction::Push { values, to, .. } => {
                for value in values {
                    self.push_item(&mut open.elements, *to, value)?;
                }
                let length = open.elements.length;
                self.close(open)?;
                Ok(Reply::Integer(length as i64))
            }
            ListAction::Set { .. } if length == 0 => Err(Refusal::NoSuchKey.into()),
            ListAction::Set { index, value } => {
                let index = open.elements.index(*index).ok_or(Refusal::NoSuchIndex)?;
                if value.len() > self.rules().value_bytes_max() {
                    return Err(Refusal::ValueTooLong.into());
                }
                self.set_item(&mut open.elements, index, value)?;
                self.close(open)?;
                Ok(Reply::Done)
            }
            ListAction::Insert { pivot, value, is_behind } => {
                self.insert(open, pivot, value, *is_behind)
            }
            ListAction::Remove { count, value } => self.remove_items(open, *count, value),
            ListAction::Trim { start, end } => {
                let row = row(*start, *end, length);
                if row.count < length {
                    self.trim(&mut open.elements, row)?;
                    self.close(open)?;
                }
                Ok(Reply::Done)
            }
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    /// Has an `LREM` that the leader has just evaluated search from the nearer end, if the effect is the same. The replicas then
    /// do not repeat the leader's long search.
    pub(super) fn shorten_search(&mut self, command: &mut Command, reply: &Reply) {
        if let Command::Collection(Collection::List { action, .. }) = command.unwrapped_mut()
            && let ListAction::Remove { count, .. } = action
            && matches!(reply, Reply::Integer(1..))
            && let Some(nearer) = self.nearer_removal.take()
        {
            *count = nearer;
        }
    }

    /// Elements in a row.
    fn items(&self, list: &Elements, row: Row, purpose: Purpose) -> Outcome<Vec<Bytes>> {
        let mut bytes = purpose.admit(self, row.count)?;
        if row.count == 0 {
            return Ok(Vec::new());
        }
        let mut items = Vec::with_capacity(row.count as usize);
        for item in self.items_in(list, row, End::First) {
            let item = item?;
            bytes += item.len();
            purpose.check(self, bytes)?;
            items.push(item);
        }
        Ok(items)
    }

    /// The indexes of so many elements with a value, from one end on.
    fn find_items(
        &self,
        list: &Elements,
        value: &[u8],
        is_from_end: bool,
        limit: u64,
        wanted: u64,
    ) -> Outcome<Vec<u64>> {
        if list.length == 0 {
            return Ok(Vec::new());
        }
        let from = if is_from_end { End::Last } else { End::First };
        let items = self.items_in(list, Row { first: 0, count: list.length }, from);
        let mut found = Vec::new();
        for (passed, item) in (0..limit).zip(items) {
            self.check_visits(passed + 1)?;
            if item? == value {
                Purpose::Reply.admit(self, found.len() as u64)?;
                found.push(if is_from_end { list.length - 1 - passed } else { passed });
                if found.len() as u64 == wanted {
                    break;
                }
            }
        }
        Ok(found)
    }

    /// Takes elements off an end.
    pub(super) fn pop_items(
        &mut self,
        list: &mut Elements,
        from: End,
        count: u64,
    ) -> Outcome<Vec<Reply>> {
        let count = count.min(list.length);
        let first = if from == End::First { 0 } else { list.length - count };
        let mut popped = self.items(list, Row { first, count }, Purpose::Reply)?;
        let rest = Row { first: if first == 0 { count } else { 0 }, count: list.length - count };
        self.trim(list, rest)?;
        if from == End::Last {
            popped.reverse();
        }
        Ok(popped.into_iter().map(Reply::Value).collect())
    }

    /// Removes all elements but some in a row.
    fn trim(&mut self, list: &mut Elements, kept: Row) -> Outcome<()> {
        let end = kept.first + kept.count;
        list.note_splice(end, list.length.saturating_sub(end), None);
        list.note_splice(0, kept.first, None);
        let splices = list.splices.take();
        self.cut(list, kept)?;
        list.splices = splices;
        Ok(())
    }

    /// The work of [`Store::trim`]. Where that is less work, those are copied, and the others go later.
    fn cut(&mut self, list: &mut Elements, kept: Row) -> Outcome<()> {
        let removed = list.length - kept.count;
        if kept.count == 0 {
            self.keep_items(list, Row { first: 0, count: 0 });
            return Ok(());
        }
        if removed > kept.count && removed > REMOVED_SINGLY {
            // Copying only pays for few bytes, so the lower limit applies.
            match self.items(list, kept, Purpose::Reply) {
                Ok(items) => {
                    *list = self.new_elements(Kind::List, list.slot);
                    return Ok(items
                        .iter()
                        .try_for_each(|it| self.push_item(list, End::Last, it))?);
                }
                // They are too long to be copied.
                Err(ExecuteError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        self.check_writes(removed)?;
        self.keep_items(list, kept);
        Ok(())
    }

    fn insert(&mut self, mut open: Open, pivot: &Bytes, value: &Bytes, is_behind: bool) -> Outcome {
        if value.len() > self.rules().value_bytes_max() {
            return Err(Refusal::ValueTooLong.into());
        }
        let list = &mut open.elements;
        if list.length == 0 {
            return Ok(Reply::Integer(0));
        }
        let found = self.find_items(list, pivot, false, u64::MAX, 1)?;
        let Some(found) = found.first() else { return Ok(Reply::Integer(-1)) };
        let index = found + u64::from(is_behind);
        list.note_splice(index, 0, Some(value));
        let splices = list.splices.take();
        // The elements between the place and the nearer end make room.
        let (before, behind) = (index, list.length - index);
        self.check_writes(before.min(behind))?;
        if before < behind {
            let moved = self.items(list, Row { first: 0, count: before }, Purpose::Internal)?;
            self.push_item(list, End::First, value)?;
            self.shift_items(list, 0, moved);
        } else {
            let moved = self.items(list, Row { first: index, count: behind }, Purpose::Internal)?;
            self.push_item(list, End::Last, value)?;
            self.shift_items(list, index + 1, moved);
        }
        self.set_item(list, index, value)?;
        list.splices = splices;
        let length = list.length;
        self.close(open)?;
        Ok(Reply::Integer(length as i64))
    }

    fn remove_items(&mut self, mut open: Open, count: i64, value: &Bytes) -> Outcome {
        let list = &mut open.elements;
        let wanted = if count == 0 { u64::MAX } else { count.unsigned_abs() };
        let mut found = self.find_items(list, value, count < 0, u64::MAX, wanted)?;
        found.sort_unstable();
        let (Some(first), Some(last)) = (found.first().copied(), found.last().copied()) else {
            return Ok(Reply::Integer(0));
        };
        let removed = found.len() as u64;
        // The elements on the shorter side close the gaps.
        let is_before = last < list.length - first;
        let side = match is_before {
            true => Row { first: 0, count: last + 1 },
            false => Row { first, count: list.length - first },
        };
        let items = (side.first..).zip(self.items(list, side, Purpose::Internal)?);
        let kept = items.filter(|(index, _)| found.binary_search(index).is_err());
        let kept: Vec<Bytes> = kept.map(|(_, item)| item).collect();
        self.check_writes(kept.len() as u64)?;
        // The search has covered the other side, so the list has no further element with the value.
        let has_crossed = count == 0 || (count < 0) == is_before;
        self.nearer_removal = (has_crossed && self.visits_any_number() && !kept.contains(value))
            .then_some(if is_before { removed as i64 } else { -(removed as i64) });
        let rest = Row { first: if is_before { removed } else { 0 }, count: list.length - removed };
        self.shift_items(list, if is_before { removed } else { first }, kept);
        found.iter().rev().for_each(|index| list.note_splice(*index, 1, None));
        let splices = list.splices.take();
        self.cut(list, rest)?;
        list.splices = splices;
        self.close(open)?;
        Ok(Reply::Integer(removed as i64))
    }

    pub(super) fn move_item(
        &mut self,
        from: &Bytes,
        to: &Bytes,
        (taken, put): (End, End),
    ) -> Outcome {
        let mut source = self.open_value(Kind::List, from)?;
        if source.elements.length == 0 {
            return Ok(Reply::Missing);
        }
        if from == to && source.elements.length == 1 {
            return Ok(Reply::Value(self.item(&source.elements, 0)?));
        }
        if from != to {
            // Refuses a wrong type before anything has changed.
            self.open_value(Kind::List, to)?;
        }
        let item = self.pop_items(&mut source.elements, taken, 1)?.pop();
        let Some(Reply::Value(item)) = item else { return Ok(Reply::Missing) };
        let mut target = match from == to {
            true => source,
            false => {
                self.close(source)?;
                self.open_value(Kind::List, to)?
            }
        };
        self.push_item(&mut target.elements, put, &item)?;
        self.close(target)?;
        Ok(Reply::Value(item))
    }
}
