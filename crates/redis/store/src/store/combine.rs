//! Intersections, unions and differences of sets and sorted sets.

use std::iter::Peekable;

use bytes::Bytes;
use quorate_core::{SortedMap, StableSort};

use super::budget::{Purpose, cost};
use super::elements::{COPIED_BYTES_MAX, Elements, NAMES, Outcome};
use super::fill::HEAD;
use super::forms::Walk;
use super::named::{Element, score_in};
use super::names::Name;
use super::sorted_sets::{Scored, tell};
use super::{Store, map};
use crate::collection::{Aggregate, Combine, How, Then};
use crate::command::{Kind, UnixMillis};
use crate::large::overhead_bytes;
use crate::reply::{Refusal, Reply};
use crate::score::Score;

/// So many looks for a member in a set count as the visit of one element.
const LOOKS_PER_VISIT: u64 = 4;

/// A set is scanned beside the one whose members are looked for, if it is at most so many times as large.
const SCANNED_PER_LOOK: u64 = 4;
/// The most scans of one command, and the largest record that a scan passes without ending.
const SCANS_MAX: usize = 16;
const PASSED_BYTES_MAX: u64 = 512;

/// A set in which members are looked for. They come in the order of their records, if it has a scan.
struct Probe<'a> {
    source: &'a Source,
    scan: Option<Peekable<Walk<'a, Element>>>,
}

/// One of the sets, and by what its scores are multiplied.
struct Source {
    set: Elements,
    weight: Score,
    /// Else each member counts as 1.
    has_scores: bool,
}

/// The members of an intersection or a difference.
#[derive(Default)]
struct Found {
    count: u64,
    /// Empty if they are only counted.
    members: Vec<Scored>,
    bytes: usize,
}

impl Found {
    fn add(&mut self, store: &Store, then: &Then, name: &[u8], score: Score) -> Outcome<()> {
        self.count += 1;
        if !matches!(then, Then::Count { .. }) {
            self.bytes += name.len();
            purpose(then).check(store, self.bytes + overhead_bytes(self.count))?;
            // A slice would keep the records around it in memory.
            self.members.push((Bytes::copy_from_slice(name), score));
        }
        Ok(())
    }
}

fn purpose(then: &Then) -> Purpose {
    match then {
        Then::Keep { .. } | Then::Count { .. } => Purpose::Internal,
        _ => Purpose::Reply,
    }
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

/// Puts so many members with the lowest names first, in order.
fn sort_first_by_name(members: &mut [Scored], count: usize) {
    let count = count.min(members.len());
    if count < members.len() {
        members.select_nth_unstable(count);
    }
    members[..count].sort_unstable();
}

impl Store {
    pub(super) fn combine(&self, now: UnixMillis, combine: &Combine) -> Outcome {
        let limit = match combine.then {
            Then::Count { limit } if limit > 0 => limit,
            _ => u64::MAX,
        };
        let Found { count, mut members, .. } = self.combination(now, combine, limit)?;
        if let Then::Count { .. } = combine.then {
            return Ok(Reply::Integer(count as i64));
        }
        if members.iter().map(|(member, _)| member.len()).sum::<usize>() > self.answer_bytes_max() {
            return Err(Refusal::AnswerTooLong.into());
        }
        if combine.kind == Kind::SortedSet {
            members.sort_unstable_by(|one, other| (one.1, &one.0).cmp(&(other.1, &other.0)));
            return Ok(Reply::List(tell(members)));
        }
        if combine.how == How::Union {
            sort_first_by_name(&mut members, usize::MAX);
        }
        Ok(Reply::List(members.into_iter().map(|(member, _)| Reply::Value(member)).collect()))
    }

    /// Writes a combination over a key, and answers its length.
    pub(super) fn keep_combination(&mut self, combine: &Combine) -> Outcome {
        let Then::Keep { to } = &combine.then else { return Err(Refusal::Unsupported.into()) };
        let mut members = self.combination(self.meta.now, combine, u64::MAX)?.members;
        if combine.how == How::Union {
            // The order decides the bytes of a pack and the shape of a tree.
            sort_first_by_name(
                &mut members,
                if combine.kind == Kind::SortedSet { usize::MAX } else { HEAD },
            );
        }
        if combine.kind == Kind::SortedSet {
            return self.keep_scored(to, members);
        }
        let stored = self.load_value(to)?;
        let mut set = self.new_elements(Kind::Set, crate::Slot::of(to));
        self.fill_set(&mut set, &members)?;
        self.keep(to, stored.as_ref(), None, set)?;
        Ok(Reply::Integer(members.len() as i64))
    }

    /// The members of a combination, at most `limit`.
    fn combination(&self, now: UnixMillis, combine: &Combine, limit: u64) -> Outcome<Found> {
        let mut sources = Vec::with_capacity(combine.keys.len());
        for (place, key) in combine.keys.iter().enumerate() {
            let weight = combine.weights.get(place).copied().unwrap_or(Score::ONE);
            let set = self.source(now, combine.kind, key)?;
            let has_scores = set.kind != Kind::Set && combine.aggregate != Aggregate::Count;
            sources.push(Source { set, weight, has_scores });
        }
        let mut found = Found::default();
        let Some(first) = sources.first() else { return Ok(found) };
        match combine.how {
            How::Union => {
                found.members = self.union(&sources, combine)?;
                found.count = found.members.len() as u64;
            }
            How::Difference => {
                let mut others = self.probes(&first.set, &sources[1..]);
                self.check_looks(first.set.length, others.len())?;
                for element in self.visit_named(&first.set)? {
                    let (name, record) = element?;
                    if self.scores(&mut others, &name)?.iter().all(Option::is_none) {
                        found.add(self, &combine.then, &name, first.score(&record)?)?;
                    }
                }
            }
            How::Intersection => {
                // The smallest is read, and the others are asked for its members.
                sources.stable_sort_by_key(|source| source.set.length);
                self.check_looks(sources[0].set.length, sources.len())?;
                let mut probes = self.probes(&sources[0].set, &sources[1..]);
                for element in self.visit_named(&sources[0].set)? {
                    if found.count == limit {
                        break;
                    }
                    let (name, record) = element?;
                    let others: Option<Vec<Score>> =
                        self.scores(&mut probes, &name)?.into_iter().collect();
                    let Some(others) = others else { continue };
                    let own = sources[0].score(&record)?;
                    let all = others.into_iter().fold(own, |a, b| combine.aggregate.of(a, b));
                    found.add(self, &combine.then, &name, all)?;
                }
            }
        }
        Ok(found)
    }

    /// As [`Store::check_visits`], before so many members are looked for in so many sets.
    fn check_looks(&self, members: u64, sets: usize) -> Result<(), Refusal> {
        self.check_visits(members.saturating_mul(sets as u64).div_ceil(LOOKS_PER_VISIT))
    }

    /// A set, or a sorted set where one is expected.
    fn source(&self, now: UnixMillis, kind: Kind, key: &Bytes) -> Outcome<Elements> {
        let value = self.live(now, key)?;
        let Some(value) = value else { return Ok(Elements::new(kind, crate::Slot::of(key), 0)) };
        let elements = Elements::of(key, &value)?;
        let fits = |found: Kind| found == kind || found == Kind::Set;
        elements.filter(|elements| fits(elements.kind)).ok_or(Refusal::WrongType.into())
    }

    /// Prepares to look for all members of `first` in other sets.
    fn probes<'a>(&'a self, first: &Elements, others: &'a [Source]) -> Vec<Probe<'a>> {
        let lengths = HEAD as u64..=first.length.saturating_mul(SCANNED_PER_LOOK);
        let probe = |(place, source): (usize, &'a Source)| {
            let is_scanned = place < SCANS_MAX
                && first.pack.is_none()
                && source.set.pack.is_none()
                && lengths.contains(&source.set.length);
            let scan = is_scanned.then(|| -> Walk<'a, Element> {
                Box::new(map::scan(&self.engine, &self.pending, source.set.family(NAMES)))
            });
            Probe { source, scan: scan.map(Iterator::peekable) }
        };
        others.iter().enumerate().map(probe).collect()
    }

    /// The scores of a member in some sets.
    fn scores(&self, probes: &mut [Probe<'_>], name: &[u8]) -> Outcome<Vec<Option<Score>>> {
        let score = |probe: &mut Probe<'_>| -> Outcome<Option<Score>> {
            self.look_for(probe, name)?.map(|record| probe.source.score(&record)).transpose()
        };
        probes.iter_mut().map(score).collect()
    }

    /// The record of a member. A scan is charged as the lookups that it replaces.
    fn look_for(&self, probe: &mut Probe<'_>, name: &[u8]) -> Outcome<Option<Bytes>> {
        let set = &probe.source.set;
        if let Some(scan) = &mut probe.scan {
            let key = set.name_key(Name::of(name));
            let is_passed =
                |(other, value): &Element| *other < key && cost(other, value) <= PASSED_BYTES_MAX;
            while scan.next_if(|next| next.as_ref().is_ok_and(is_passed)).is_some() {}
            match scan.next_if(|next| !matches!(next, Ok((other, _)) if *other > key)) {
                Some(Ok((other, value))) if other == key => {
                    self.charge_lookup(&key, &value)?;
                    return Ok(Some(value));
                }
                None => {
                    self.charge_lookup(&key, &[])?;
                    return Ok(None);
                }
                // The lookup reports an error again, if that concerns it.
                Some(_) => probe.scan = None,
            }
        }
        Ok(if set.length == 0 { None } else { self.named_value(set, name)? })
    }

    fn union(&self, sources: &[Source], combine: &Combine) -> Outcome<Vec<Scored>> {
        self.check_visits(sources.iter().map(|source| source.set.length).sum())?;
        // Large sets are read in the order of this map, and few comparisons get as far as the names.
        let (mut members, mut bytes) = (SortedMap::<(u32, Bytes), Score>::new(), 0);
        for source in sources {
            for element in self.visit_named(&source.set)? {
                let (name, record) = element?;
                let score = source.score(&record)?;
                let length = name.len();
                members
                    .entry((crc32c::crc32c(&name), name))
                    .and_modify(|known| *known = combine.aggregate.of(*known, score))
                    .or_insert_with(|| {
                        bytes += length;
                        score
                    });
                if self.visits_any_number() {
                    let held = bytes + overhead_bytes(members.len() as u64);
                    purpose(&combine.then).check(self, held)?;
                } else if bytes > COPIED_BYTES_MAX && self.is_bounded() {
                    return Err(Refusal::TooLongToCopy.into());
                }
            }
        }
        Ok(members.into_iter().map(|((_, name), score)| (name, score)).collect())
    }
}
