//! Carries out commands that order and compare values. Elements are read and written with the commands of their types.

use bytes::Bytes;

use super::Store;
use super::budget::Purpose;
use super::elements::{Elements, ExecuteError, Outcome};
use super::pages::StoredString;
use crate::collection::{Collection, ListAction, Named, Part, Range, SortedAction, Span};
use crate::command::{KEY_BYTES_MAX, Kind, UnixMillis};
use crate::level::StoreLevel;
use crate::reply::{Refusal, Reply};
use crate::score::Score;
use crate::slot::Slot;
use crate::sort::subsequence::{self, Run};
use crate::sort::{Common, Lookup, Sort, Sorting};

/// By what an element is sorted. One command has weights of one kind.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    Number(Score),
    Text(Option<Bytes>),
}

impl Store {
    pub(super) fn read_sort(&self, now: UnixMillis, command: &Sort) -> Outcome {
        match command {
            Sort::Subsequence { keys, told } => self.common_subsequence(now, keys, *told),
            Sort::Rank { key, member, reversed } => {
                let Some(set) = self.look(now, Kind::SortedSet, key)? else {
                    return Ok(Reply::Missing);
                };
                let Some(score) = self.score(&set, member)? else { return Ok(Reply::Missing) };
                let rank = SortedAction::Rank { member: member.clone(), reversed: *reversed };
                Ok(Reply::List(vec![self.read_sorted(&set, &rank)?, Reply::Score(score)]))
            }
            Sort::Elements(sorting) => {
                let tell = |string: Option<Bytes>| string.map_or(Reply::Missing, Reply::Value);
                Ok(Reply::List(self.sort_elements(now, sorting)?.into_iter().map(tell).collect()))
            }
        }
    }

    pub(super) fn change_sort(&mut self, command: &Sort) -> Outcome {
        let Sort::Elements(sorting @ Sorting { to: Some(to), .. }) = command else {
            return Err(Refusal::Unsupported.into());
        };
        let sorted = self.sort_elements(self.meta.now, sorting)?;
        let (length, stored) = (sorted.len(), self.load_value(to)?);
        self.check_writes(length as u64)?;
        let mut list = self.new_elements(Kind::List, Slot::of(to));
        let items: Vec<_> = sorted.into_iter().map(Option::unwrap_or_default).collect();
        self.fill_list(&mut list, &items)?;
        self.keep(to, stored.as_ref(), None, list)?;
        Ok(Reply::Integer(length as i64))
    }

    /// What a sorting gets for each of its elements, in order.
    fn sort_elements(&self, now: UnixMillis, sorting: &Sorting) -> Outcome<Vec<Option<Bytes>>> {
        let mut total = 0;
        let elements = match (self.live(now, &sorting.key)?.map(|value| value.kind), &sorting.by) {
            (None, _) => Vec::new(),
            (Some(kind @ (Kind::List | Kind::SortedSet)), None) => {
                self.elements_in_place(now, kind, sorting)?
            }
            (Some(kind), _) => self.elements_by_weight(now, kind, sorting, &mut total)?,
        };
        let count = (elements.len() as u64).saturating_mul(sorting.get.len() as u64);
        let purpose = if sorting.to.is_some() { Purpose::Internal } else { Purpose::Reply };
        let mut bytes = purpose.admit(self, count)?;
        self.passed.set(self.passed.get() + count);
        let mut found = Vec::with_capacity(count as usize);
        for element in &elements {
            for lookup in &sorting.get {
                let string = self.look_up(now, lookup, element, &mut total)?;
                bytes += string.as_ref().map_or(0, Bytes::len);
                purpose.check(self, bytes)?;
                found.push(string);
            }
        }
        Ok(found)
    }

    /// The elements that a sorting takes of a value that keeps its order. The others are not read.
    fn elements_in_place(
        &self,
        now: UnixMillis,
        kind: Kind,
        sorting: &Sorting,
    ) -> Outcome<Vec<Bytes>> {
        let Some(more) = sorting.limit.checked_sub(1) else { return Ok(Vec::new()) };
        let index = |index: u64| i64::try_from(index).unwrap_or(i64::MAX);
        let (first, last) = (index(sorting.offset), index(sorting.offset.saturating_add(more)));
        if !sorting.is_descending {
            return self.elements_between(now, kind, &sorting.key, first, last);
        }
        let mut elements = self.elements_between(now, kind, &sorting.key, -1 - last, -1 - first)?;
        elements.reverse();
        Ok(elements)
    }

    /// The elements that a sorting takes, in the order of their weights.
    fn elements_by_weight(
        &self,
        now: UnixMillis,
        kind: Kind,
        sorting: &Sorting,
        total: &mut usize,
    ) -> Outcome<Vec<Bytes>> {
        let mut weighed = Vec::new();
        for element in self.elements_between(now, kind, &sorting.key, 0, -1)? {
            // A set has no order of its own to keep. Equal weights leave it to the elements.
            let by = sorting.by.as_ref().unwrap_or(&Lookup::Nothing);
            let weight = match self.look_up(now, by, &element, total)? {
                text if sorting.is_alphabetic => Weight::Text(text),
                None => Weight::Number(Score::ZERO),
                Some(text) => Weight::Number(Score::parse(&text).ok_or(Refusal::NotAWeight)?),
            };
            weighed.push((weight, element));
        }
        let count = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        let order = |one: &(Weight, Bytes), other: &(Weight, Bytes)| {
            if sorting.is_descending { other.cmp(one) } else { one.cmp(other) }
        };
        let end = count(sorting.offset.saturating_add(sorting.limit));
        if end < weighed.len() {
            weighed.select_nth_unstable_by(end, order);
            weighed.truncate(end);
        }
        weighed.sort_unstable_by(order);
        let taken = weighed.into_iter().skip(count(sorting.offset)).take(count(sorting.limit));
        Ok(taken.map(|(_, element)| element).collect())
    }

    /// The elements of a list or a sorted set from one index to another, or all of a set.
    fn elements_between(
        &self,
        now: UnixMillis,
        kind: Kind,
        key: &Bytes,
        start: i64,
        end: i64,
    ) -> Outcome<Vec<Bytes>> {
        let key = key.clone();
        let read = match kind {
            Kind::List => Collection::List { key, action: ListAction::Range { start, end } },
            Kind::Set => Collection::Named { kind, key, action: Named::All { part: Part::Names } },
            Kind::SortedSet => {
                let span = Span::Ranks { start, end };
                let range = Range { span, reversed: false, offset: 0, limit: u64::MAX };
                Collection::Sorted { key, action: SortedAction::Range(range) }
            }
            _ => return Err(Refusal::WrongType.into()),
        };
        Ok(strings_in(self.read_collection(now, &read)?))
    }

    /// The string that belongs to an element. `total` counts the bytes that the command has read for this.
    fn look_up(
        &self,
        now: UnixMillis,
        lookup: &Lookup,
        element: &Bytes,
        total: &mut usize,
    ) -> Outcome<Option<Bytes>> {
        let (parts, field) = match lookup {
            Lookup::Element => return Ok(Some(element.clone())),
            Lookup::Nothing => return Ok(None),
            Lookup::Key { prefix, suffix, field } => ([&prefix[..], element, suffix], field),
        };
        let key_bytes: usize = parts.iter().map(|part| part.len()).sum();
        self.spend_bytes(total, key_bytes + field.as_ref().map_or(0, Bytes::len))?;
        if key_bytes > KEY_BYTES_MAX && self.rules() < StoreLevel::Unbounded {
            return Ok(None);
        }
        let key = Bytes::from(parts.concat());
        if self.meta.reserved.prefixes.contains(&key) {
            return Err(Refusal::Eventual.into());
        }
        if !self.meta.owns(Slot::of(&key)) {
            return Err(Refusal::OtherShard.into());
        }
        let Some(value) = self.live(now, &key)? else { return Ok(None) };
        // A string was read, even if it is of no use. A pack counts only against the budget, or small fields would reach this
        // limit. The record of an unpacked hash differs between replicas.
        if value.kind == Kind::String || self.rules() < StoreLevel::Packed {
            self.spend_bytes(total, value.data.len())?;
        }
        let string = match (value.kind, field) {
            (Kind::String, None) if !value.is_paged => return Ok(Some(value.data)),
            (Kind::String, None) => Some(self.string_bytes(&key, &value)?),
            // The pack is not read and charged a second time.
            (Kind::Hash, Some(field)) if value.is_packed => match Elements::of(&key, &value)? {
                Some(hash) => self.named_value(&hash, field)?,
                None => None,
            },
            (kind @ Kind::Hash, Some(field)) => {
                let action = Named::Get { names: vec![field.clone()] };
                strings_in(self.read_collection(now, &Collection::Named { kind, key, action })?)
                    .pop()
            }
            _ => None,
        };
        self.spend_bytes(total, string.as_ref().map_or(0, Bytes::len))?;
        Ok(string)
    }

    fn common_subsequence(&self, now: UnixMillis, keys: &(Bytes, Bytes), told: Common) -> Outcome {
        let look = |key: &Bytes| -> Outcome<StoredString> {
            match self.look_string(now, key) {
                Err(ExecuteError::Refused(Refusal::WrongType)) => Err(Refusal::NotStrings.into()),
                string => Ok(string?.unwrap_or_default()),
            }
        };
        let (one, other) = (look(&keys.0)?, look(&keys.1)?);
        let cells = subsequence::cells(one.length(), other.length());
        if cells > subsequence::cells_max(self.rules()) {
            return Err(Refusal::TooLongToCompare.into());
        }
        // A cell takes about as long as eight bytes of a bitmap.
        self.count_bytes(8 * cells);
        self.pending.budget.count_computation(8 * cells as u64);
        self.pending.budget.check()?;
        let (one, other) = (self.all_bytes(&one)?, self.all_bytes(&other)?);
        let runs = subsequence::runs(&one, &other);
        let length = Reply::Integer(runs.iter().map(|run| run.length as i64).sum());
        Ok(match told {
            Common::Length => length,
            Common::Bytes => {
                let parts = runs.iter().rev().flat_map(|run| &one[run.starts[0]..][..run.length]);
                Reply::Value(parts.copied().collect())
            }
            Common::Runs { length_min, with_lengths } => {
                let long = runs.into_iter().filter(|run| run.length as u64 >= length_min);
                let runs = long.map(|run| tell_run(run, with_lengths)).collect();
                Reply::List(vec![Reply::List(runs), length])
            }
        })
    }
}

/// The strings in a reply that is a list.
fn strings_in(reply: Reply) -> Vec<Bytes> {
    let Reply::List(replies) = reply else { return Vec::new() };
    let string = |reply| if let Reply::Value(string) = reply { Some(string) } else { None };
    replies.into_iter().filter_map(string).collect()
}

/// See [`Common::Runs`].
fn tell_run(run: Run, with_length: bool) -> Reply {
    let integer = |number: usize| Reply::Integer(number as i64);
    let ends = |start: usize| Reply::List([start, start + run.length - 1].map(integer).into());
    let length = with_length.then_some(integer(run.length));
    Reply::List(run.starts.map(ends).into_iter().chain(length).collect())
}
