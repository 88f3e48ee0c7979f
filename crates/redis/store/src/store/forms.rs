//! Reads and writes single elements of a collection in either of its forms: packed (`pack.rs`), or with a record for each
//! (`elements.rs`). Commands are written on top of this file, and do not know the form. A sorted set that was unpacked has its
//! order in a tree (`tree.rs`), and one from before feature level 10 in a skip list (`ranks.rs`).
//!
//! An element of a pack is counted and charged as its record would be. What is read is copied, since a slice would keep the whole
//! pack in memory.

use std::ops::{Bound, Range};

use bytes::Bytes;
use quorate_engine::EngineError;

use super::budget::cost;
use super::elements::{Elements, ITEMS, NAMES, SCORES};
use super::layout::{ELEMENT_PREFIX_BYTES, damaged};
use super::named::{Element, name_in, score_in};
use super::names::{LongName, Name, WholeName, is_long};
use super::pack::{Entry, Pack};
use super::ranks::{place_in, score_of};
use super::sorted_sets::Row;
use super::{Store, map};
use crate::collection::End;
use crate::command::Kind;
use crate::score::Score;

/// What is read of a collection in some order.
pub(super) type Walk<'a, T> = Box<dyn Iterator<Item = Result<T, EngineError>> + 'a>;

/// A member of a sorted set as it is stored, with its score.
pub(super) type Member = (Name, Score);

impl Row {
    fn indexes(self) -> Range<usize> {
        self.first as usize..(self.first + self.count) as usize
    }
}

impl Elements {
    /// Where the element of a list with an index is.
    pub(super) fn item_key(&self, index: u64) -> Bytes {
        let place = self.first.wrapping_add_unsigned(index);
        // Negative places come first.
        self.key(ITEMS, &[&(place ^ i64::MIN).to_be_bytes()])
    }
}

impl Pack {
    /// How many members of a sorted set are before a place (`ranks.rs`).
    pub(super) fn rank(&self, place: &[u8]) -> usize {
        let place = place.split_at(place.len().min(size_of::<Score>()));
        self.entries().take_while(|(name, score)| (*score, *name) < place).count()
    }
}

/// Hashes, sets and sorted sets.
impl Store {
    /// The value of the element with a name, even if it is a field that has expired.
    pub(super) fn named_value(
        &self,
        elements: &Elements,
        name: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        let Some(pack) = &elements.pack else {
            self.count_passed();
            let record = map::get(&self.engine, &self.pending, &elements.name_key(Name::of(name)))?;
            // A long name is charged as if it were in the key, as versions before level 21 charge it.
            let charge = cost(name, record.as_deref().unwrap_or_default());
            self.pending
                .budget
                .charge_work(charge + (ELEMENT_PREFIX_BYTES + size_of::<u32>()) as u64);
            return Ok(record);
        };
        let value = pack.find(name).map(|(_, value)| value);
        let (_, copy) = self.count_entry((name, value.unwrap_or_default()))?;
        Ok(value.map(|_| Bytes::copy_from_slice(copy)))
    }

    /// All elements, without the fields that have expired. Those of a list have empty names.
    pub(super) fn all_elements<'a>(&'a self, elements: &'a Elements) -> Walk<'a, Element> {
        match &elements.pack {
            Some(pack) => Box::new(pack.entries().map(|entry| {
                let (name, value) = self.count_entry(entry)?;
                Ok((Bytes::copy_from_slice(name), Bytes::copy_from_slice(value)))
            })),
            None if elements.kind == Kind::List => Box::new(
                self.records(elements.family(ITEMS)).map(|record| Ok((Bytes::new(), record?.1))),
            ),
            None => Box::new(self.live_records(elements, elements.family(NAMES)).map(|record| {
                let (key, value) = record?;
                Ok((self.whole_name(elements, name_in(&key)?.1)?, value))
            })),
        }
    }

    /// The same without the bytes of long names. It is not for lists.
    pub(super) fn stored_elements<'a>(&'a self, elements: &'a Elements) -> Walk<'a, (Name, Bytes)> {
        if elements.pack.is_some() {
            let all = self.all_elements(elements);
            return Box::new(
                all.map(|element| element.map(|(name, value)| (Name::Short(name), value))),
            );
        }
        let records = self.live_records(elements, elements.family(NAMES));
        Box::new(
            records.map(|record| record.and_then(|(key, value)| Ok((name_in(&key)?.1, value)))),
        )
    }

    /// Sets a field of a hash or a member of a set. The caller counts a new one.
    pub(super) fn put_named(
        &mut self,
        elements: &mut Elements,
        name: &[u8],
        value: &Bytes,
    ) -> Result<(), EngineError> {
        if let Some(pack) = &mut elements.pack {
            let replaced =
                pack.find(name).map_or(pack.length()..pack.length(), |(at, _)| at..at + 1);
            if pack.put(replaced, (name, value)) {
                return Ok(());
            }
            self.unpack(elements)?;
        }
        if elements.expiring > 0 {
            self.survivors.add(elements, name);
        }
        let key = self.put_name(elements, &WholeName::new(name));
        self.pending.set_given(key, value);
        Ok(())
    }

    /// Removes an element that has this value.
    pub(super) fn delete_named(
        &mut self,
        elements: &mut Elements,
        name: &[u8],
        value: &[u8],
    ) -> Result<(), EngineError> {
        if let Some(pack) = &mut elements.pack {
            remove_entry(pack, name);
        } else {
            let name = WholeName::new(name);
            if elements.kind == Kind::SortedSet {
                self.remove_ranked(elements, score_in(value)?, &name)?;
            }
            self.erase_named(elements, name.stored())?;
        }
        elements.length -= 1;
        Ok(())
    }

    /// Gives each element of a pack its own records.
    pub(super) fn unpack(&mut self, elements: &mut Elements) -> Result<(), EngineError> {
        let Some(pack) = elements.pack.take() else { return Ok(()) };
        if elements.kind == Kind::SortedSet {
            (elements.length, elements.lowest, elements.highest) =
                (0, Score::HIGHEST, Score::LOWEST);
            elements.nodes = 1;
        }
        for (index, (name, value)) in (0..).zip(pack.entries()) {
            self.count_passed();
            let key = match elements.kind {
                Kind::SortedSet => {
                    self.set_score(elements, name, None, score_in(value)?)?;
                    continue;
                }
                Kind::List => elements.item_key(index),
                _ => elements.name_key(Name::Short(name)),
            };
            self.pending.set(key, Some(Bytes::copy_from_slice(value)));
        }
        Ok(())
    }

    /// Counts and charges an entry that is read.
    fn count_entry<'a>(&self, (name, value): Entry<'a>) -> Result<Entry<'a>, EngineError> {
        let budget = &self.pending.budget;
        self.count_passed();
        budget.add_traffic(cost(name, value));
        budget.charge_work(cost(name, value));
        budget.check().map(|()| (name, value))
    }

    /// Some entries in a row.
    pub(super) fn entries_in<'a>(
        &'a self,
        pack: &'a Pack,
        row: Row,
        from: End,
    ) -> impl Iterator<Item = Result<Entry<'a>, EngineError>> + use<'a> {
        let entries = pack.entries().skip(row.first as usize).take(row.count as usize);
        let mut entries: Vec<Entry> = entries.collect();
        if from == End::Last {
            entries.reverse();
        }
        entries.into_iter().map(|entry| self.count_entry(entry))
    }
}

/// Sorted sets.
impl Store {
    /// Gives a member a score. `old` is the one that it has.
    pub(super) fn set_score(
        &mut self,
        set: &mut Elements,
        member: &[u8],
        mut old: Option<Score>,
        score: Score,
    ) -> Result<(), EngineError> {
        if let Some(pack) = &mut set.pack {
            if old.take().is_some() {
                remove_entry(pack, member);
            }
            let rank = pack.rank(&[&score.to_be_bytes(), member].concat());
            if pack.put(rank..rank, (member, &score.to_be_bytes())) {
                set.length = pack.length() as u64;
                (set.lowest, set.highest) = (set.lowest.min(score), set.highest.max(score));
                return Ok(());
            }
            self.unpack(set)?;
        }
        if !set.has_tree() && is_long(member) {
            self.replace_skip_list(set)?;
        }
        let member = WholeName::new(member);
        if let Some(old) = old {
            self.remove_ranked(set, old, &member)?;
            set.length -= 1;
        }
        self.insert_ranked(set, score, &member)?;
        set.length += 1;
        let key = match old {
            Some(_) => set.name_key(member.stored()),
            None => self.put_name(set, &member),
        };
        self.pending.set(key, Some(Bytes::copy_from_slice(&score.to_be_bytes())));
        Ok(())
    }

    /// Removes the long member that has a rank, without reading its bytes.
    pub(super) fn delete_long_member(
        &mut self,
        set: &mut Elements,
        rank: u64,
        long: LongName,
        score: Score,
    ) -> Result<(), EngineError> {
        set.has_lost_end |= score == set.lowest || score == set.highest;
        self.remove_from_tree_at(set, rank, long)?;
        self.erase_named(set, Name::Long(long))?;
        set.length -= 1;
        Ok(())
    }

    /// Members in a row, which is counted and read from an end.
    pub(super) fn members_in<'a>(
        &'a self,
        set: &'a Elements,
        row: Row,
        from: End,
    ) -> Result<Walk<'a, Member>, EngineError> {
        if let Some(pack) = &set.pack {
            let row = if from == End::Last { row.mirrored(set.length) } else { row };
            return Ok(Box::new(self.entries_in(pack, row, from).map(scored_in_entry)));
        }
        if set.has_tree() {
            return Ok(Box::new(self.tree_members(set, row, from)));
        }
        let (start, end) = self.members_from(set, &[]);
        let first = match (row.first, from) {
            (0, _) => None,
            (rank, End::First) => Some(self.place_at(set, rank)?),
            (rank, End::Last) => Some(self.place_at(set, set.length - 1 - rank)?),
        };
        let first = first.map(|place| Bound::Included(set.key(SCORES, &[&place])));
        let count = row.count as usize;
        Ok(match from {
            End::First => {
                Box::new(self.records((first.unwrap_or(start), end)).take(count).map(scored_in_key))
            }
            End::Last => Box::new(
                self.records_back((start, first.unwrap_or(end))).take(count).map(scored_in_key),
            ),
        })
    }

    /// The members with some scores, in order.
    pub(super) fn members_scored<'a>(
        &'a self,
        set: &'a Elements,
        scores: Range<Score>,
    ) -> Result<Walk<'a, Member>, EngineError> {
        let [start, end] = [scores.start, scores.end].map(Score::to_be_bytes);
        if set.pack.is_some() || set.has_tree() {
            let first = self.rank(set, &start)?;
            let count = self.rank(set, &end)?.saturating_sub(first);
            return self.members_in(set, Row { first, count }, End::First);
        }
        let [start, end] = [start, end].map(|place| set.key(SCORES, &[&place]));
        Ok(Box::new(
            self.records((Bound::Included(start), Bound::Excluded(end))).map(scored_in_key),
        ))
    }
}

/// Lists.
impl Store {
    /// The element with an index.
    pub(super) fn item(&self, list: &Elements, index: u64) -> Result<Bytes, EngineError> {
        let item = match list.pack {
            Some(_) => self.items_in(list, Row { first: index, count: 1 }, End::First).next(),
            None => self.get(&list.item_key(index)).transpose(),
        };
        item.unwrap_or_else(|| Err(damaged("a list", "it has fewer elements than it says")))
    }

    /// One or more elements in a row, which is read from an end.
    pub(super) fn items_in<'a>(
        &'a self,
        list: &'a Elements,
        row: Row,
        from: End,
    ) -> Walk<'a, Bytes> {
        if let Some(pack) = &list.pack {
            let copy =
                |entry: Result<Entry, _>| entry.map(|(_, item)| Bytes::copy_from_slice(item));
            return Box::new(self.entries_in(pack, row, from).map(copy));
        }
        let start = Bound::Included(list.item_key(row.first));
        let bounds = (start, Bound::Included(list.item_key(row.first + row.count - 1)));
        let item = |record: Result<(Bytes, Bytes), EngineError>| record.map(|(_, item)| item);
        match from {
            End::First => Box::new(self.records(bounds).map(item)),
            End::Last => Box::new(self.records_back(bounds).map(item)),
        }
    }

    pub(super) fn push_item(
        &mut self,
        list: &mut Elements,
        to: End,
        item: &Bytes,
    ) -> Result<(), EngineError> {
        let index = if to == End::First { 0 } else { list.length };
        list.note_splice(index, 0, Some(item));
        if !self.put_packed_item(list, Row { first: index, count: 0 }, item)? {
            list.first = list.first.wrapping_sub(i64::from(to == End::First));
            self.pending.set_given(list.item_key(index), item);
        }
        list.length += 1;
        Ok(())
    }

    /// Writes over the element with an index.
    pub(super) fn set_item(
        &mut self,
        list: &mut Elements,
        index: u64,
        item: &Bytes,
    ) -> Result<(), EngineError> {
        list.note_splice(index, 1, Some(item));
        if !self.put_packed_item(list, Row { first: index, count: 1 }, item)? {
            self.pending.set_given(list.item_key(index), item);
        }
        Ok(())
    }

    /// Returns whether the list's pack has taken the element. Otherwise the list is unpacked.
    fn put_packed_item(
        &mut self,
        list: &mut Elements,
        replaced: Row,
        item: &[u8],
    ) -> Result<bool, EngineError> {
        if list.pack.as_mut().is_some_and(|pack| pack.put(replaced.indexes(), (&[], item))) {
            return Ok(true);
        }
        self.unpack(list).map(|()| false)
    }

    /// Writes elements that were read from the list over those from an index on.
    pub(super) fn shift_items(&mut self, list: &mut Elements, first: u64, items: Vec<Bytes>) {
        if let Some(pack) = &mut list.pack {
            // Some elements are there twice until the command ends, which must not unpack the list.
            let entries: Vec<Entry> = items.iter().map(|item| (&[][..], &item[..])).collect();
            return pack.rewrite(Row { first, count: items.len() as u64 }.indexes(), &entries);
        }
        for (index, item) in (first..).zip(items) {
            self.pending.set(list.item_key(index), Some(item));
        }
    }

    /// Removes all elements but some in a row. If none is kept, their records go with the value.
    pub(super) fn keep_items(&mut self, list: &mut Elements, kept: Row) {
        if let Some(pack) = &mut list.pack {
            pack.keep(kept.indexes());
        } else if kept.count > 0 {
            for index in (0..kept.first).chain(kept.first + kept.count..list.length) {
                self.pending.set(list.item_key(index), None);
            }
            list.first = list.first.wrapping_add_unsigned(kept.first);
        }
        list.length = kept.count;
    }
}

fn remove_entry(pack: &mut Pack, name: &[u8]) {
    if let Some((index, _)) = pack.find(name) {
        pack.remove(index..index + 1);
    }
}

fn scored_in_entry(entry: Result<Entry, EngineError>) -> Result<Member, EngineError> {
    let (name, score) = entry?;
    Ok((Name::Short(Bytes::copy_from_slice(name)), score_in(score)?))
}

fn scored_in_key(record: Result<(Bytes, Bytes), EngineError>) -> Result<Member, EngineError> {
    let place = place_in(&record?.0);
    let score = score_of(&place)?;
    Ok((Name::from_padded(place.slice(size_of::<Score>()..)), score))
}
