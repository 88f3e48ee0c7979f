//! Intersections, unions and differences of sets and sorted sets.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Store;
use super::elements::{COPIED_BYTES_MAX, Elements, Outcome};
use super::named::score_in;
use super::sorted_sets::{Scored, tell};
use crate::collection::{Aggregate, Combine, ELEMENTS_MAX, How, Then};
use crate::command::{Kind, UnixMillis};
use crate::reply::{ANSWER_BYTES_MAX, Refusal, Reply};
use crate::score::Score;

/// How often one command looks for a member in a set.
const LOOKS_MAX: u64 = 4 * ELEMENTS_MAX;

/// One of the sets, and by what its scores are multiplied.
struct Source {
    set: Elements,
    weight: Score,
    /// Else each member counts as 1.
    has_scores: bool,
}

impl Source {
    /// What a member's record says of its score.
    fn score(&self, record: &[u8]) -> Outcome<Score> {
        let score = if self.has_scores { score_in(record)? } else { Score::ONE };
        // Zero times infinity is no number, and counts as 0.
        Ok(Score::new(score.get() * self.weight.get()).unwrap_or_default())
    }
}

impl Aggregate {
    fn of(self, one: Score, other: Score) -> Score {
        match self {
            // The sum of both infinities is no number, and counts as 0.
            Aggregate::Sum | Aggregate::Count => {
                Score::new(one.get() + other.get()).unwrap_or_default()
            }
            Aggregate::Lowest => one.min(other),
            Aggregate::Highest => one.max(other),
        }
    }
}

/// Refuses to look for too many members in too many sets.
fn check_work(members: u64, sets: usize) -> Result<(), Refusal> {
    match members.saturating_mul(sets as u64) > LOOKS_MAX {
        true => Err(Refusal::TooManyElements),
        false => Ok(()),
    }
}

impl Store {
    pub(super) fn combine(&self, now: UnixMillis, combine: &Combine) -> Outcome {
        let limit = match combine.then {
            Then::Count { limit } if limit > 0 => limit,
            _ => u64::MAX,
        };
        let mut members = self.combination(now, combine, limit)?;
        if let Then::Count { .. } = combine.then {
            return Ok(Reply::Integer(members.len() as i64));
        }
        if members.iter().map(|(member, _)| member.len()).sum::<usize>() > ANSWER_BYTES_MAX {
            return Err(Refusal::AnswerTooLong.into());
        }
        if combine.kind == Kind::SortedSet {
            members.sort_by(|one, other| (one.1, &one.0).cmp(&(other.1, &other.0)));
            return Ok(Reply::List(tell(members)));
        }
        Ok(Reply::List(members.into_iter().map(|(member, _)| Reply::Value(member)).collect()))
    }

    /// Writes a combination over a key, and answers its length.
    pub(super) fn keep_combination(&mut self, combine: &Combine) -> Outcome {
        let Then::Keep { to } = &combine.then else { return Err(Refusal::Unsupported.into()) };
        let members = self.combination(self.meta.now, combine, u64::MAX)?;
        if combine.kind == Kind::SortedSet {
            return self.keep_scored(to, members);
        }
        let stored = self.load_value(to)?;
        let mut set = self.new_elements(Kind::Set, crate::Slot::of(to));
        for (member, _) in &members {
            self.add_member(&mut set, member)?;
        }
        self.keep(to, stored.as_ref(), None, set)?;
        Ok(Reply::Integer(members.len() as i64))
    }

    /// The members of a combination, at most `limit`, by their names.
    fn combination(&self, now: UnixMillis, combine: &Combine, limit: u64) -> Outcome<Vec<Scored>> {
        let mut sources = Vec::with_capacity(combine.keys.len());
        for (place, key) in combine.keys.iter().enumerate() {
            let weight = combine.weights.get(place).copied().unwrap_or(Score::ONE);
            let set = self.source(now, combine.kind, key)?;
            let has_scores = set.kind != Kind::Set && combine.aggregate != Aggregate::Count;
            sources.push(Source { set, weight, has_scores });
        }
        let Some(first) = sources.first() else { return Ok(Vec::new()) };
        match combine.how {
            How::Union => self.union(&sources, combine.aggregate),
            How::Difference => {
                let others = &sources[1..];
                check_work(first.set.length, others.len())?;
                let mut members = Vec::new();
                for (name, record) in self.all_named(&first.set)? {
                    if self.scores(others, &name)?.iter().all(Option::is_none) {
                        members.push((name, first.score(&record)?));
                    }
                }
                Ok(members)
            }
            How::Intersection => {
                // The smallest is read, and the others are asked for its members.
                sources.sort_by_key(|source| source.set.length);
                check_work(sources[0].set.length, sources.len())?;
                let mut members = Vec::new();
                for (name, record) in self.all_named(&sources[0].set)? {
                    if members.len() as u64 == limit {
                        break;
                    }
                    let others: Option<Vec<Score>> =
                        self.scores(&sources[1..], &name)?.into_iter().collect();
                    let Some(others) = others else { continue };
                    let own = sources[0].score(&record)?;
                    let all = others.into_iter().fold(own, |a, b| combine.aggregate.of(a, b));
                    members.push((name, all));
                }
                Ok(members)
            }
        }
    }

    /// A set, or a sorted set where one is expected.
    fn source(&self, now: UnixMillis, kind: Kind, key: &Bytes) -> Outcome<Elements> {
        let value = self.live(now, key)?;
        let Some(value) = value else { return Ok(Elements::new(kind, crate::Slot::of(key), 0)) };
        let elements = Elements::of(key, &value)?;
        let fits = |found: Kind| found == kind || found == Kind::Set;
        elements.filter(|elements| fits(elements.kind)).ok_or(Refusal::WrongType.into())
    }

    /// The scores of a member in some sets.
    fn scores(&self, sources: &[Source], name: &[u8]) -> Outcome<Vec<Option<Score>>> {
        let score = |source: &Source| -> Outcome<Option<Score>> {
            let record = match source.set.length {
                0 => None,
                _ => self.named_value(&source.set, name)?,
            };
            record.map(|record| source.score(&record)).transpose()
        };
        sources.iter().map(score).collect()
    }

    fn union(&self, sources: &[Source], aggregate: Aggregate) -> Outcome<Vec<Scored>> {
        if sources.iter().map(|source| source.set.length).sum::<u64>() > ELEMENTS_MAX {
            return Err(Refusal::TooManyElements.into());
        }
        let (mut members, mut bytes) = (BTreeMap::<Bytes, Score>::new(), 0);
        for source in sources {
            for (name, record) in self.all_named(&source.set)? {
                let score = source.score(&record)?;
                let known = members.get(&name).map(|known| aggregate.of(*known, score));
                bytes += if known.is_none() { name.len() } else { 0 };
                if bytes > COPIED_BYTES_MAX && self.is_bounded() {
                    return Err(Refusal::TooLongToCopy.into());
                }
                members.insert(name, known.unwrap_or(score));
            }
        }
        Ok(members.into_iter().collect())
    }
}
