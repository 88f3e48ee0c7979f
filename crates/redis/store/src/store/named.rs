//! What hashes, sets and sorted sets have in common: elements that are found by their names.
//!
//! Their records are in the order of a hash of the name, so that a page can go on from a number however many came and went.
//! A pack is always one page, so no cursor points into it when it is unpacked.

use bytes::Bytes;
use quorate_core::SortedSet;
use quorate_engine::EngineError;

use super::Store;
use super::budget::Purpose;
use super::elements::{Elements, NAMES, Outcome};
use super::forms::Walk;
use super::layout::{self, damaged};
use super::names::{Name, is_long};
use super::random::Random;
use crate::collection::{ELEMENTS_MAX, Named, Part};
use crate::command::{Kind, UnixMillis};
use crate::large::overhead_bytes;
use crate::pattern;
use crate::reply::{ANSWER_BYTES_MAX, Refusal, Reply};
use crate::score::Score;

/// Up to how many elements one is chosen from all. Of more, it is chosen from some in a row at a random place.
const CHOSEN_FROM: u64 = 128;
const IN_A_ROW: usize = 16;
/// How often it is tried for each element that is wanted, to find one that was not chosen yet.
const TRIES: u64 = 8;
/// How many elements a page passes at most.
const PAGE_MAX: u32 = 10_000;

/// An element, as it is stored.
pub(super) type Element = (Bytes, Bytes);

/// The name in the key of a record, and the hash before it.
pub(super) fn name_in(key: &Bytes) -> Result<(u32, Name), EngineError> {
    let own = key.slice(layout::ELEMENT_PREFIX_BYTES..);
    let hash = own.first_chunk().copied().map(u32::from_be_bytes);
    let hash = hash.ok_or_else(|| damaged("an element", "its key is cut short"))?;
    Ok((hash, Name::from_hashed(hash, own.slice(4..))))
}

/// The score in the record of a member.
pub(super) fn score_in(record: &[u8]) -> Result<Score, EngineError> {
    let score = record.try_into().ok().and_then(Score::from_be_bytes);
    score.ok_or_else(|| damaged("the score of a member", "it is none"))
}

/// What is told of an element beside its name.
fn value(kind: Kind, record: Bytes) -> Result<Reply, EngineError> {
    Ok(match kind {
        Kind::SortedSet => Reply::Score(score_in(&record)?),
        Kind::Set => Reply::Done,
        _ => Reply::Value(record),
    })
}

/// What is told of elements. A member of a set has nothing but its name.
fn tell(kind: Kind, elements: Vec<Element>, part: Part, bytes_max: usize) -> Outcome {
    let mut told = Vec::with_capacity(elements.len());
    let mut bytes = overhead_bytes(elements.len() as u64);
    for (name, record) in elements {
        bytes += name.len() + record.len();
        if bytes > bytes_max {
            return Err(Refusal::AnswerTooLong.into());
        }
        if part != Part::Values {
            told.push(Reply::Value(name));
        }
        if part != Part::Names && kind != Kind::Set {
            told.push(value(kind, record)?);
        }
    }
    Ok(Reply::List(told))
}

impl Store {
    pub(super) fn read_named(
        &self,
        now: UnixMillis,
        kind: Kind,
        key: &Bytes,
        action: &Named,
    ) -> Outcome {
        let elements = self.look(now, kind, key)?;
        let mut elements = elements.unwrap_or_else(|| Elements::new(kind, crate::Slot::of(key), 0));
        if elements.has_expired_fields() {
            let wanted = match action {
                Named::All { .. } => u64::MAX,
                Named::Page { limit, .. } => u64::from(*limit) + 1,
                Named::Sample { count, .. } => {
                    count.unsigned_abs().saturating_mul(IN_A_ROW as u64).max(CHOSEN_FROM)
                }
                _ => 0,
            };
            elements = self.with_survivors(elements, wanted)?;
        }
        match action {
            Named::Length => Ok(Reply::Integer(elements.length as i64)),
            Named::Get { names } => self.get_named(&elements, names).map(Reply::List),
            Named::All { part } => {
                tell(kind, self.all_named(&elements)?, *part, self.answer_bytes_max())
            }
            Named::Page { from, limit, pattern } => {
                self.page(&elements, *from, *limit, pattern.as_ref())
            }
            Named::Sample { count, seed, part } => {
                let random = &mut Random::new(*seed);
                tell(kind, self.sample(&elements, *count, random)?, *part, self.answer_bytes_max())
            }
            Named::Remove { .. } => Err(Refusal::Unsupported.into()),
        }
    }

    /// What is told of the element with each name.
    pub(super) fn get_named(&self, elements: &Elements, names: &[Bytes]) -> Outcome<Vec<Reply>> {
        let mut bytes = 0;
        let mut told = Vec::with_capacity(names.len());
        for name in names {
            let record = match elements.length {
                0 => None,
                _ => self.live_element(elements, name)?,
            };
            bytes += record.as_ref().map_or(0, Bytes::len);
            if bytes > self.answer_bytes_max() {
                return Err(Refusal::AnswerTooLong.into());
            }
            let record = record.map(|record| value(elements.kind, record)).transpose()?;
            told.push(record.unwrap_or(Reply::Missing));
        }
        Ok(told)
    }

    /// All elements, unless there are too many.
    pub(super) fn all_named(&self, elements: &Elements) -> Outcome<Vec<Element>> {
        self.collect_all(elements, || self.all_elements(elements))
    }

    fn collect_all<'a, N: AsRef<[u8]>>(
        &self,
        elements: &Elements,
        walk: impl FnOnce() -> Walk<'a, (N, Bytes)>,
    ) -> Outcome<Vec<(N, Bytes)>> {
        let mut bytes = Purpose::Reply.admit(self, elements.length)?;
        if elements.length == 0 {
            return Ok(Vec::new());
        }
        let mut found = Vec::with_capacity(elements.length as usize);
        for element in walk() {
            let (name, record) = element?;
            bytes += name.as_ref().len() + record.len();
            if bytes > self.answer_bytes_max() {
                return Err(Refusal::AnswerTooLong.into());
            }
            found.push((name, record));
        }
        Ok(found)
    }

    /// All elements, for a command that need not hold them. Below level 21 it does, and has the limits of that.
    pub(super) fn visit_named<'a>(&'a self, elements: &'a Elements) -> Outcome<Walk<'a, Element>> {
        if !self.visits_any_number() || elements.length == 0 {
            return Ok(Box::new(self.all_named(elements)?.into_iter().map(Ok)));
        }
        self.check_visits(elements.length)?;
        Ok(self.all_elements(elements))
    }

    fn page(&self, elements: &Elements, from: u64, limit: u32, pattern: Option<&Bytes>) -> Outcome {
        let matches = |name: &[u8]| pattern.is_none_or(|pattern| pattern::matches(pattern, name));
        let page = |next: u64, found| {
            let found = tell(elements.kind, found, Part::Both, self.answer_bytes_max())?;
            Ok(Reply::List(vec![Reply::Value(next.to_string().into()), found]))
        };
        if elements.pack.is_some() {
            let all = self.all_named(elements)?;
            return page(0, all.into_iter().filter(|(name, _)| matches(name)).collect());
        }
        let (mut next, mut found, mut bytes) = (0, Vec::new(), 0);
        let (mut left, mut previous) = (limit.clamp(1, PAGE_MAX), None);
        let start = u32::try_from(from).unwrap_or(u32::MAX);
        let (_, end) = elements.family(NAMES);
        let start = std::ops::Bound::Included(elements.key(NAMES, &[&start.to_be_bytes()]));
        let records = (elements.length > 0).then(|| self.live_records(elements, (start, end)));
        for record in records.into_iter().flatten() {
            let (key, record) = record?;
            let (hash, name) = name_in(&key)?;
            // The next page can't tell names of one hash apart, so they come together.
            if (left == 0 || bytes > ANSWER_BYTES_MAX / 2) && previous != Some(hash) {
                next = u64::from(hash);
                break;
            }
            let name = self.whole_name(elements, name)?;
            if matches(&name) {
                bytes += name.len() + record.len();
                found.push((name, record));
            } else if is_long(&name) {
                bytes += name.len();
            }
            left = left.saturating_sub(1);
            previous = Some(hash);
        }
        page(next, found)
    }

    /// Elements by chance: so many different ones, or as many as there are; or, if `count` is negative, so many that may repeat.
    pub(super) fn sample(
        &self,
        elements: &Elements,
        count: i64,
        random: &mut Random,
    ) -> Outcome<Vec<Element>> {
        self.with_whole_names(
            elements,
            self.sample_stored(elements, count, random)?,
            Purpose::Reply,
        )
    }

    /// The same without the bytes of long names.
    fn sample_stored(
        &self,
        elements: &Elements,
        count: i64,
        random: &mut Random,
    ) -> Outcome<Vec<(Name, Bytes)>> {
        let (wanted, length) = (count.unsigned_abs(), elements.length);
        if length == 0 || wanted == 0 {
            return Ok(Vec::new());
        }
        Purpose::Reply.admit(self, if count < 0 { wanted } else { wanted.min(length) })?;
        if length <= CHOSEN_FROM || wanted > length / 4 || elements.pack.is_some() {
            let mut all = self.collect_all(elements, || self.stored_elements(elements))?;
            if elements.pack.is_some() {
                // The order of records: an `SPOP` that was evaluated before the level was raised takes the same members after it.
                all.sort_by_cached_key(|(name, _)| (name.borrowed().checksum(), name.clone()));
            }
            if count < 0 {
                if wanted > ELEMENTS_MAX {
                    // No record is read for them, and so many must not be drawn on the event loop.
                    self.pending.budget.count_computation(wanted << 10);
                    self.pending.budget.check()?;
                }
                if self.is_bounded() {
                    self.passed.set(self.passed.get() + wanted);
                }
                let chosen =
                    (0..wanted).map(|_| all[random.below(all.len() as u64) as usize].clone());
                return Ok(chosen.collect());
            }
            let wanted = all.len().min(wanted as usize);
            for place in 0..wanted {
                let other = place + random.below((all.len() - place) as u64) as usize;
                all.swap(place, other);
            }
            all.truncate(wanted);
            return Ok(all);
        }
        let mut chosen = Vec::with_capacity(wanted as usize);
        let (mut names, mut bytes) = (SortedSet::new(), 0);
        for _ in 0..wanted * TRIES {
            if chosen.len() as u64 == wanted {
                return Ok(chosen);
            }
            let element = self.choose(elements, random)?;
            if count < 0 || names.insert(element.0.clone()) {
                bytes += element.0.as_ref().len() + element.1.len();
                chosen.push(element);
            }
            if bytes > self.answer_bytes_max() && self.is_bounded() {
                return Err(Refusal::AnswerTooLong.into());
            }
        }
        // Names that all have one hash hide each other from chance. The rest comes in order.
        for element in self.stored_elements(elements) {
            if chosen.len() as u64 == wanted {
                break;
            }
            let (name, record) = element?;
            if names.insert(name.clone()) {
                chosen.push((name, record));
            }
        }
        Ok(chosen)
    }

    /// One of many elements.
    fn choose(&self, elements: &Elements, random: &mut Random) -> Outcome<(Name, Bytes)> {
        let (first, last) = elements.family(NAMES);
        let start = (random.next() as u32).to_be_bytes();
        let start = std::ops::Bound::Included(elements.key(NAMES, &[&start]));
        let behind = self.live_records(elements, (start, last.clone()));
        // Behind the last one the first follows.
        let row = behind.chain(self.live_records(elements, (first, last))).take(IN_A_ROW);
        let mut row = row.collect::<Result<Vec<_>, _>>()?;
        if row.is_empty() {
            return Err(damaged("a value", "it has fewer elements than it says").into());
        }
        let (key, record) = row.swap_remove(random.below(row.len() as u64) as usize);
        Ok((name_in(&key)?.1, record))
    }

    /// Removes elements of a value, and answers how many there were.
    pub(super) fn remove_named(&mut self, kind: Kind, key: &Bytes, names: &[Bytes]) -> Outcome {
        let mut open = self.open_value(kind, key)?;
        let before = open.elements.length;
        if before == 0 {
            return Ok(Reply::Integer(0));
        }
        for name in names {
            self.remove_name(&mut open.elements, name)?;
        }
        let removed = before - open.elements.length;
        if removed > 0 {
            self.close(open)?;
        }
        Ok(Reply::Integer(removed as i64))
    }

    /// Removes an element, if it is there.
    pub(super) fn remove_name(&mut self, elements: &mut Elements, name: &[u8]) -> Outcome<bool> {
        let Some(record) = self.live_element(elements, name)? else { return Ok(false) };
        self.set_field_deadline(elements, name, None)?;
        self.delete_named(elements, name, &record)?;
        Ok(true)
    }
}
