//! The ranks of a sorted set: how many members are before a place, and which member has a rank, without reading all before it.
//!
//! A pack (`pack.rs`) and a tree (`tree.rs`) answer that themselves. Sets from before feature level 10, and the deadlines of
//! fields, use what follows.
//!
//! It is a skip list (Pugh, "Skip lists: a probabilistic alternative to balanced trees", 1990) in the engine's order. About one
//! member in 128 is a *mark* of the first level, one mark in 128 is one of the second level too, and so on. The record of a mark
//! says how many members there are from it up to the next mark of its level. A rank is the sum of such numbers, from the highest
//! level down, and of some single members.
//!
//! - Which member is a mark depends on a hash of its name alone, so that all replicas have the same.
//! - A level has no records before it has its first mark. Then it also has one for the members before that mark, whose place is
//!   empty. So a small set has no records for its ranks.
//!
//! A *place* is what the key of a member ends with in the order of the set: its score and its name. Places that are shorter
//! stand between members.
//!
//! A long field has its padded form here (`names.rs`), since fields with one deadline may have any order. A sorted set gets
//! a tree with its first long member.

use std::ops::Bound;

use bytes::Bytes;
use quorate_engine::EngineError;

use super::elements::{Elements, SCORES};
use super::layout::{self, Bounds, damaged};
use super::names::{LONG_NAME_BYTES, WholeName};
use super::random::mix;
use super::sorted_sets::Row;
use super::{Store, map};
use crate::collection::End;
use crate::command::KEY_BYTES_MAX;
use crate::score::Score;

const LEVELS_MAX: u8 = 3;
/// One in two to this power is a mark. In the tests of this file small sets have all levels, too.
const BITS: u32 = if cfg!(test) { 1 } else { 7 };
/// No more bytes of a place decide its order in a skip list.
const PLACE_BYTES_MAX: usize = size_of::<Score>() + KEY_BYTES_MAX + LONG_NAME_BYTES;

/// A mark of a level.
struct Mark {
    place: Bytes,
    /// How many members there are from it up to the next.
    count: u64,
}

/// Of how many levels a member is a mark.
fn height(name: &[u8]) -> u8 {
    let levels = mix(u64::from(crc32c::crc32c(name))).trailing_zeros() / BITS;
    levels.min(u32::from(LEVELS_MAX)) as u8
}

/// What a key ends with behind the parts that all records of a value have.
pub(super) fn place_in(key: &Bytes) -> Bytes {
    key.slice(layout::ELEMENT_PREFIX_BYTES..)
}

/// The place of a member.
pub(super) fn place_of(score: Score, name: &[u8]) -> Bytes {
    [&score.to_be_bytes(), name].concat().into()
}

fn mark((key, record): (Bytes, Bytes)) -> Result<Mark, EngineError> {
    let count = record[..].try_into().map(u64::from_le_bytes);
    let count = count.map_err(|_| damaged("a mark of a sorted set", "it has a wrong length"))?;
    Ok(Mark { place: place_in(&key), count })
}

fn no_first_mark() -> EngineError {
    damaged("a sorted set", "a level of its ranks has no beginning")
}

impl Store {
    /// The last mark of a level that is not behind a place.
    fn mark_upto(&self, set: &Elements, level: u8, place: &[u8]) -> Result<Mark, EngineError> {
        let upto = Bound::Included(set.key(level, &[place]));
        let found = self.records_back((set.family(level).0, upto)).next();
        mark(found.ok_or_else(no_first_mark)??)
    }

    fn set_mark(&mut self, set: &Elements, level: u8, place: &[u8], count: u64) {
        let record = Bytes::copy_from_slice(&count.to_le_bytes());
        self.pending.set(set.key(level, &[place]), Some(record));
    }

    /// How many members are before a place.
    pub(super) fn rank(&self, set: &Elements, place: &[u8]) -> Result<u64, EngineError> {
        if let Some(pack) = &set.pack {
            return Ok(pack.rank(place) as u64);
        }
        if set.has_tree() {
            return self.tree_rank(set, place);
        }
        if set.lowest > set.highest {
            return Ok(0);
        }
        let place = &place[..place.len().min(PLACE_BYTES_MAX)];
        let (mut rank, mut from) = (0, Bytes::new());
        for level in (1..=set.levels).rev() {
            let start = Bound::Included(set.key(level, &[&from]));
            let upto = Bound::Included(set.key(level, &[place]));
            let mut last = 0;
            for record in self.records((start, upto)) {
                let mark = mark(record?)?;
                rank += last;
                (last, from) = (mark.count, mark.place);
            }
        }
        let (start, end) = (self.members_from(set, &from).0, set.key(SCORES, &[place]));
        if matches!(&start, Bound::Included(start) if *start >= end) {
            return Ok(rank);
        }
        for record in self.records((start, Bound::Excluded(end))) {
            record?;
            rank += 1;
        }
        Ok(rank)
    }

    /// The place of the member with a rank, which must be below the length.
    pub(super) fn place_at(&self, set: &Elements, rank: u64) -> Result<Bytes, EngineError> {
        let (mut passed, mut from) = (0, Bytes::new());
        for level in (1..=set.levels).rev() {
            let start = Bound::Included(set.key(level, &[&from]));
            for record in self.records((start, set.family(level).1)) {
                let mark = mark(record?)?;
                from = mark.place;
                if passed + mark.count > rank {
                    break;
                }
                passed += mark.count;
            }
        }
        let found = self.records(self.members_from(set, &from)).nth((rank - passed) as usize);
        let missing = || damaged("a sorted set", "it has fewer members than it says");
        Ok(place_in(&found.ok_or_else(missing)??.0))
    }

    /// The members from a place on. What was removed before the first one is not passed.
    pub(super) fn members_from(&self, set: &Elements, place: &[u8]) -> Bounds {
        if set.lowest > set.highest {
            return layout::nothing();
        }
        let start = set.key(SCORES, &[place.max(&set.lowest.to_be_bytes()[..])]);
        let end = set.key(SCORES, &[&set.highest.behind()]);
        (Bound::Included(start), Bound::Excluded(end))
    }

    /// Puts a new member into the order. The set's length does not count it yet.
    pub(super) fn insert_ranked(
        &mut self,
        set: &mut Elements,
        score: Score,
        name: &WholeName,
    ) -> Result<(), EngineError> {
        if !set.has_tree() {
            return self.insert_marked(set, score, &name.stored().padded());
        }
        (set.lowest, set.highest) = (set.lowest.min(score), set.highest.max(score));
        self.change_tree(set, score, name, true)
    }

    /// The same for a skip list, by the padded form of the name.
    pub(super) fn insert_marked(
        &mut self,
        set: &mut Elements,
        score: Score,
        name: &[u8],
    ) -> Result<(), EngineError> {
        let place = place_of(score, name);
        let height = height(name);
        // Marks that are split by the new one: how many members of each are before it.
        let mut split = Vec::new();
        if height > 0 {
            let rank = self.rank(set, &place)?;
            for level in 1..=height {
                split.push(match level <= set.levels {
                    true => {
                        let mark = self.mark_upto(set, level, &place)?;
                        let before = rank - self.rank(set, &mark.place)?;
                        (mark, before)
                    }
                    false => (Mark { place: Bytes::new(), count: set.ranked() }, rank),
                });
            }
        }
        for level in height + 1..=set.levels {
            let mark = self.mark_upto(set, level, &place)?;
            self.set_mark(set, level, &mark.place, mark.count + 1);
        }
        for (level, (mark, before)) in (1..).zip(split) {
            self.set_mark(set, level, &mark.place, before);
            self.set_mark(set, level, &place, mark.count - before + 1);
        }
        set.levels = set.levels.max(height);
        (set.lowest, set.highest) = (set.lowest.min(score), set.highest.max(score));
        self.pending.set(set.key(SCORES, &[&place]), Some(Bytes::new()));
        Ok(())
    }

    /// Takes a member out of the order. The set's length still counts it.
    pub(super) fn remove_ranked(
        &mut self,
        set: &mut Elements,
        score: Score,
        name: &WholeName,
    ) -> Result<(), EngineError> {
        if !set.has_tree() {
            return self.remove_marked(set, score, &name.stored().padded());
        }
        set.has_lost_end |= score == set.lowest || score == set.highest;
        self.change_tree(set, score, name, false)
    }

    /// The same for a skip list, by the padded form of the name.
    pub(super) fn remove_marked(
        &mut self,
        set: &mut Elements,
        score: Score,
        name: &[u8],
    ) -> Result<(), EngineError> {
        set.has_lost_end |= score == set.lowest || score == set.highest;
        let place = place_of(score, name);
        let height = height(name);
        for level in 1..=set.levels {
            let mut mark = self.mark_upto(set, level, &place)?;
            if level <= height {
                // Its members now belong to the mark before it.
                self.pending.set(set.key(level, &[&place]), None);
                let count = mark.count;
                mark = self.mark_upto(set, level, &place)?;
                mark.count += count;
            }
            self.set_mark(set, level, &mark.place, mark.count - 1);
        }
        self.pending.set(set.key(SCORES, &[&place]), None);
        Ok(())
    }

    /// Moves the order of a sorted set from a skip list into a tree. That is not charged, so a set of any size takes
    /// a long member.
    pub(super) fn replace_skip_list(&mut self, set: &mut Elements) -> Result<(), EngineError> {
        self.uncharged(|store| {
            let mut keys = Vec::new();
            for family in (1..=set.levels).chain([SCORES]) {
                keys.push(
                    map::first_keys(
                        &store.engine,
                        &store.pending,
                        set.family(family),
                        usize::MAX,
                        u64::MAX,
                    )?
                    .0,
                );
            }
            (set.levels, set.nodes, store.draft_nodes) = (0, 1, Some(Vec::new()));
            let ranked = keys.last().into_iter().flatten().try_for_each(|key| {
                let place = place_in(key);
                let score = score_of(&place)?;
                store.change_tree(set, score, &WholeName::new(&place[size_of::<Score>()..]), true)
            });
            store.write_draft_nodes(set);
            keys.into_iter().flatten().for_each(|key| store.pending.set(key, None));
            ranked
        })
    }

    /// Finds the lowest and the highest score again.
    pub(super) fn find_ends(&self, set: &mut Elements) -> Result<(), EngineError> {
        let end = |from, none| {
            let member = self.members_in(set, Row { first: 0, count: 1 }, from)?.next().transpose();
            member.map(|member| member.map_or(none, |(_, score)| score))
        };
        let ends = (end(End::First, Score::HIGHEST)?, end(End::Last, Score::LOWEST)?);
        (set.lowest, set.highest) = ends;
        set.has_lost_end = false;
        Ok(())
    }
}

/// The score in the place of a member.
pub(super) fn score_of(place: &[u8]) -> Result<Score, EngineError> {
    let score = place.first_chunk().copied().and_then(Score::from_be_bytes);
    score.ok_or_else(|| damaged("a member of a sorted set", "it has no score"))
}

#[cfg(test)]
mod tests {
    use quorate_core::SortedMap;

    use super::*;
    use crate::collection::{AddCondition, Collection, Named, Range, SortedAction, Span};
    use crate::command::{Command, Kind, UnixMillis};
    use crate::level::StoreLevel;
    use crate::reply::Reply;
    use crate::store::names::Name;
    use crate::store::random::Random;

    fn sorted(action: SortedAction) -> Command {
        Command::Collection(Collection::Sorted { key: "set".into(), action })
    }

    fn names(reply: Reply) -> Vec<Bytes> {
        let Reply::List(replies) = reply else { panic!("a range is a list, not {reply:?}") };
        let name = |reply| if let Reply::Value(name) = reply { Some(name) } else { None };
        replies.into_iter().filter_map(name).collect()
    }

    #[test]
    fn every_rank_is_that_of_a_sorted_list() {
        check_ranks(StoreLevel::CrossShard);
        check_ranks(StoreLevel::Packed);
    }

    /// The set grows, shrinks to a few members, and grows again.
    fn check_ranks(level: StoreLevel) {
        let mut store = Store::in_memory();
        store.meta.level = level;
        let mut model = SortedMap::<Bytes, Score>::new();
        let random = &mut Random::new(1);
        for step in 0..3000 {
            let member = Bytes::from(format!("member {}", random.below(300)));
            let command = if random.below(3) > 0 && !(1000..2200).contains(&step) {
                let score = Score::new(random.below(20) as f64 - 10.0).unwrap();
                model.insert(member.clone(), score);
                let members = vec![(score, member)];
                let condition = AddCondition::default();
                sorted(SortedAction::Add { members, condition, counts_changed: false })
            } else {
                model.remove(&member);
                let action = Named::Remove { names: vec![member] };
                let (kind, key) = (Kind::SortedSet, "set".into());
                Command::Collection(Collection::Named { kind, key, action })
            };
            store.apply(UnixMillis(0), command).unwrap();
            if step % 50 > 0 || model.is_empty() {
                continue;
            }
            store.commit();
            let mut order: Vec<(Score, Bytes)> =
                model.iter().map(|(name, score)| (*score, name.clone())).collect();
            order.sort();
            let set = store.look(UnixMillis(0), Kind::SortedSet, b"set");
            let Ok(Some(set)) = set else { panic!("the set is there") };
            assert_eq!((set.lowest, set.highest), (order[0].0, order[order.len() - 1].0));
            for (rank, (score, name)) in (0..).zip(&order) {
                let place = place_of(*score, name);
                assert_eq!(store.rank(&set, &place).unwrap(), rank, "{name:?} at step {step}");
                let found = store.members_in(&set, Row { first: rank, count: 1 }, End::First);
                assert_eq!(
                    found.unwrap().next(),
                    Some(Ok((Name::Short(name.clone()), *score))),
                    "step {step}"
                );
            }
            let (start, end) = (random.below(20) as i64 - 25, random.below(15) as i64 - 15);
            for reversed in [false, true] {
                let span = Span::Ranks { start, end };
                let range = Range { span, reversed, offset: 0, limit: u64::MAX };
                let found = store.read(UnixMillis(0), &sorted(SortedAction::Range(range)));
                let mut expected: Vec<Bytes> = order.iter().map(|(_, name)| name.clone()).collect();
                if reversed {
                    expected.reverse();
                }
                let length = expected.len() as i64;
                let first = (start + length).max(0) as usize;
                let count = (end + length + 1).max(0) as usize;
                let expected = expected.into_iter().take(count).skip(first);
                assert_eq!(names(found.unwrap()), expected.collect::<Vec<_>>());
            }
        }
    }
}
