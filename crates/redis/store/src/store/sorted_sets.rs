//! Commands on sorted sets. A span becomes one of ranks first, unless it is a span of names among different scores.

use std::cmp::Ordering;

use bytes::Bytes;

use super::Store;
use super::budget::Purpose;
use super::elements::{Elements, Outcome};
use super::forms::Member;
use super::layout::damaged;
use super::named::score_in;
use super::names::{Name, WholeName, check_names};
use super::ranks::place_of;
use crate::collection::{AddCondition, Edge, End, Range, SortedAction, Span};
use crate::command::Kind;
use crate::large::overhead_bytes;
use crate::reply::{Refusal, Reply};
use crate::score::Score;

/// A member with its score.
pub(super) type Scored = (Bytes, Score);

/// Members in a row: how many are before the first one, and how many there are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) first: u64,
    pub(super) count: u64,
}

/// The elements from one index to another, both included, of so many. A negative index counts from the end.
pub(super) fn row(start: i64, end: i64, length: u64) -> Row {
    let length = length as i64;
    let place = |at: i64| if at < 0 { at.saturating_add(length) } else { at };
    let (start, end) = (place(start).max(0), place(end).min(length - 1));
    let count = end.saturating_sub(start).saturating_add(1).max(0) as u64;
    Row { first: start as u64, count }
}

impl Row {
    /// The same members, counted from the other end.
    pub(super) fn mirrored(self, length: u64) -> Row {
        Row { first: if self.count == 0 { 0 } else { length - self.first - self.count }, ..self }
    }
}

/// Members as they are told: each is followed by its score.
pub(super) fn tell(members: Vec<Scored>) -> Vec<Reply> {
    let pair = |(name, score)| [Reply::Value(name), Reply::Score(score)];
    members.into_iter().flat_map(pair).collect()
}

impl AddCondition {
    /// Whether a member may get a score instead of the one that it has.
    fn allows(self, old: Option<Score>, new: Score) -> bool {
        match old {
            None => !self.only_existing,
            Some(old) => {
                !(self.only_new || self.only_higher && new <= old || self.only_lower && new >= old)
            }
        }
    }
}

impl Store {
    pub(super) fn read_sorted(&self, set: &Elements, action: &SortedAction) -> Outcome {
        match action {
            SortedAction::Rank { member, reversed } => {
                let Some(record) = self.named_value(set, member)? else {
                    return Ok(Reply::Missing);
                };
                let rank = self.rank(set, &place_of(score_in(&record)?, member))?;
                if rank >= set.length {
                    return Err(damaged("a sorted set", "its order lacks a member").into());
                }
                let rank = if *reversed { set.length - 1 - rank } else { rank };
                Ok(Reply::Integer(rank as i64))
            }
            SortedAction::Range(range) => {
                Ok(Reply::List(tell(self.range(set, range, Purpose::Reply)?)))
            }
            SortedAction::Count { span } if self.is_scattered(set, span) => {
                Ok(Reply::Integer(self.members_named(set, span, Purpose::Internal)?.len() as i64))
            }
            SortedAction::Count { span } => {
                Ok(Reply::Integer(self.row_of(set, span, false)?.count as i64))
            }
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    pub(super) fn change_sorted(&mut self, key: &Bytes, action: &SortedAction) -> Outcome {
        match action {
            SortedAction::Add { members, condition, counts_changed } => {
                self.add_scored(key, members, *condition, *counts_changed)
            }
            SortedAction::Increment { member, by, condition } => {
                check_names(self.rules(), [member])?;
                let mut open = self.open_value(Kind::SortedSet, key)?;
                let old = self.score(&open.elements, member)?;
                if old.is_some() && condition.only_new {
                    return Ok(Reply::Missing);
                }
                let sum = Score::new(old.unwrap_or_default().get() + by.get());
                let sum = sum.ok_or(Refusal::NotAScore)?;
                if !condition.allows(old, sum) {
                    return Ok(Reply::Missing);
                }
                self.set_score(&mut open.elements, member, old, sum)?;
                self.close(open)?;
                Ok(Reply::Score(sum))
            }
            SortedAction::Remove { span } => {
                let mut open = self.open_value(Kind::SortedSet, key)?;
                let removed = self.remove_span(&mut open.elements, span)?;
                if removed > 0 {
                    self.close(open)?;
                }
                Ok(Reply::Integer(removed as i64))
            }
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    fn add_scored(
        &mut self,
        key: &Bytes,
        members: &[(Score, Bytes)],
        condition: AddCondition,
        counts_changed: bool,
    ) -> Outcome {
        check_names(self.rules(), members.iter().map(|(_, member)| member))?;
        let mut open = self.open_value(Kind::SortedSet, key)?;
        let (mut added, mut changed) = (0, 0);
        for (score, member) in members {
            let old = self.score(&open.elements, member)?;
            if old != Some(*score) && condition.allows(old, *score) {
                self.set_score(&mut open.elements, member, old, *score)?;
                added += i64::from(old.is_none());
                changed += 1;
            }
        }
        if changed > 0 {
            self.close(open)?;
        }
        Ok(Reply::Integer(if counts_changed { changed } else { added }))
    }

    /// The score of a member, if it is one.
    pub(super) fn score(&self, set: &Elements, member: &[u8]) -> Outcome<Option<Score>> {
        let record = if set.length == 0 { None } else { self.named_value(set, member)? };
        Ok(record.map(|record| score_in(&record)).transpose()?)
    }

    /// The members of a span. If `reversed`, they are counted from the end.
    pub(super) fn row_of(&self, set: &Elements, span: &Span, reversed: bool) -> Outcome<Row> {
        let (start, end) = match span {
            Span::Ranks { start, end } => return Ok(row(*start, *end, set.length)),
            Span::Scores { min, max } => {
                let start = match min.at <= set.lowest && !min.is_excluded {
                    true => 0,
                    false => self.rank(set, &before_score(min))?,
                };
                let end = match max.at >= set.highest && !max.is_excluded {
                    true => set.length,
                    false => self.rank(set, &behind_score(max))?,
                };
                (start, end)
            }
            Span::Names { min, max } => {
                let place = |edge: &Edge<Bytes>, is_behind: bool| {
                    let more: &[u8] = if is_behind { &[0] } else { &[] };
                    place_of(set.lowest, &[&edge.at[..], more].concat())
                };
                let start = min.as_ref().map(|min| self.rank(set, &place(min, min.is_excluded)));
                let end = max.as_ref().map(|max| self.rank(set, &place(max, !max.is_excluded)));
                (start.unwrap_or(Ok(0))?, end.unwrap_or(Ok(set.length))?)
            }
        };
        let row = Row { first: start, count: end.saturating_sub(start) };
        Ok(if reversed { row.mirrored(set.length) } else { row })
    }

    /// Whether the members of a span may not be in one row: names are in order only among equal scores.
    fn is_scattered(&self, set: &Elements, span: &Span) -> bool {
        let has_edge = matches!(span, Span::Names { min, max } if min.is_some() || max.is_some());
        has_edge && set.lowest < set.highest && self.is_bounded()
    }

    /// The members in a span of names, whatever their scores. It reads the whole set.
    fn members_named(&self, set: &Elements, span: &Span, purpose: Purpose) -> Outcome<Vec<Member>> {
        let Span::Names { min, max } = span else { return Err(Refusal::Unsupported.into()) };
        let edges = [(min, Ordering::Greater), (max, Ordering::Less)].map(|(edge, inward)| {
            edge.as_ref().map(|edge| (WholeName::new(&edge.at), edge.is_excluded, inward))
        });
        let is_inside = |(name, _): &Member| -> Outcome<bool> {
            for (at, is_excluded, inward) in edges.iter().flatten() {
                let order = self.compare_name(set, name.borrowed(), at)?;
                if order != *inward && (order.is_ne() || *is_excluded) {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        let all = Row { first: 0, count: set.length };
        let (mut inside, mut bytes) = (Vec::new(), 0);
        if !self.visits_any_number() {
            for member in self.members(set, all, false, purpose)? {
                inside.extend(is_inside(&member)?.then_some(member));
            }
            return Ok(inside);
        }
        self.check_visits(set.length)?;
        for member in self.members_in(set, all, End::First)? {
            let member = member?;
            if is_inside(&member)? {
                bytes += size_of::<Score>() + member.0.as_ref().len();
                inside.push(member);
                purpose.check(self, bytes + overhead_bytes(inside.len() as u64))?;
            }
        }
        Ok(inside)
    }

    fn range(&self, set: &Elements, range: &Range, purpose: Purpose) -> Outcome<Vec<Scored>> {
        self.with_whole_names(set, self.stored_range(set, range, purpose)?, purpose)
    }

    fn stored_range(
        &self,
        set: &Elements,
        range: &Range,
        purpose: Purpose,
    ) -> Outcome<Vec<Member>> {
        if self.is_scattered(set, &range.span) {
            let mut members = self.members_named(set, &range.span, purpose)?;
            if range.reversed {
                members.reverse();
            }
            let [offset, limit] = [range.offset, range.limit].map(|it| it.min(set.length) as usize);
            return Ok(members.into_iter().skip(offset).take(limit).collect());
        }
        let row = self.row_of(set, &range.span, range.reversed)?;
        let offset = range.offset.min(row.count);
        let count = (row.count - offset).min(range.limit);
        self.members(set, Row { first: row.first + offset, count }, range.reversed, purpose)
    }

    /// Members in a row. If `reversed`, they are counted and told from the end.
    fn members(
        &self,
        set: &Elements,
        row: Row,
        reversed: bool,
        purpose: Purpose,
    ) -> Outcome<Vec<Member>> {
        let mut bytes = purpose.admit(self, row.count)?;
        if row.count == 0 {
            return Ok(Vec::new());
        }
        let mut found = Vec::with_capacity(row.count as usize);
        for member in self.members_in(set, row, if reversed { End::Last } else { End::First })? {
            let (name, score) = member?;
            bytes += size_of::<Score>() + name.as_ref().len();
            purpose.check(self, bytes)?;
            found.push((name, score));
        }
        Ok(found)
    }

    /// Removes the members of a span, and returns how many.
    fn remove_span(&mut self, set: &mut Elements, span: &Span) -> Outcome<u64> {
        let before = set.length;
        if self.is_scattered(set, span) {
            // Only members in a row can be removed in steps.
            self.defers_long_write = false;
            for (member, _) in self.members_named(set, span, Purpose::Internal)? {
                let member = self.whole_name(set, member)?;
                self.remove_name(set, &member)?;
            }
        } else {
            let row = self.row_of(set, span, false)?;
            self.remove_row(set, row, false)?;
        }
        Ok(before - set.length)
    }

    /// Removes members in a row. If all are removed, they go with their value.
    fn remove_row(&mut self, set: &mut Elements, row: Row, reversed: bool) -> Outcome<()> {
        if row.count == set.length {
            set.length = 0;
            return Ok(());
        }
        for (member, score) in self.members(set, row, reversed, Purpose::Internal)? {
            match member {
                Name::Short(member) => _ = self.remove_name(set, &member)?,
                Name::Long(long) => {
                    // Each member of the row has moved up to its beginning by now.
                    let rank = if reversed { set.length - 1 - row.first } else { row.first };
                    self.delete_long_member(set, rank, long, score)?;
                }
            }
        }
        Ok(())
    }

    /// Takes members off an end.
    pub(super) fn pop_sorted(
        &mut self,
        set: &mut Elements,
        from: End,
        count: u64,
    ) -> Outcome<Vec<Reply>> {
        let row = Row { first: 0, count: count.min(set.length) };
        let popped = self.members(set, row, from == End::Last, Purpose::Reply)?;
        let popped = self.with_whole_names(set, popped, Purpose::Reply)?;
        self.remove_row(set, row, from == End::Last)?;
        Ok(tell(popped))
    }

    pub(super) fn keep_range(&mut self, from: &Bytes, to: &Bytes, range: &Range) -> Outcome {
        let members = match self.look(self.meta.now, Kind::SortedSet, from)? {
            Some(set) => self.range(&set, range, Purpose::Internal)?,
            None => Vec::new(),
        };
        self.keep_scored(to, members)
    }

    /// Writes a new sorted set over a key, and answers its length.
    pub(super) fn keep_scored(&mut self, to: &Bytes, members: Vec<Scored>) -> Outcome {
        let stored = self.load_value(to)?;
        let mut set = self.new_elements(Kind::SortedSet, crate::Slot::of(to));
        self.fill_sorted_set(&mut set, &members)?;
        self.keep(to, stored.as_ref(), None, set)?;
        Ok(Reply::Integer(members.len() as i64))
    }
}

/// The place before all members from a lowest score on.
fn before_score(min: &Edge<Score>) -> [u8; 8] {
    if min.is_excluded { min.at.behind() } else { min.at.to_be_bytes() }
}

/// The place behind all members up to a highest score.
fn behind_score(max: &Edge<Score>) -> [u8; 8] {
    if max.is_excluded { max.at.to_be_bytes() } else { max.at.behind() }
}
