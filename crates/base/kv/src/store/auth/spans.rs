//! Sets of keys that are made of ranges. A request is permitted if the union of all permissions covers its range, even if no
//! single permission or role does ([`cover`]).

use bytes::Bytes;
use quorate_core::{Mutants, StableSort};

use crate::request::{KeyRange, RangeEnd};

/// A union of ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Spans {
    /// Where each begins, and the first key behind it, if it has an end. In order, and none touches another.
    spans: Vec<(Bytes, Option<Bytes>)>,
}

impl Spans {
    /// The keys of all these ranges.
    pub(super) fn of<'a>(ranges: impl Iterator<Item = &'a KeyRange>) -> Self {
        let mut sorted: Vec<_> = ranges.filter(|range| !range.is_empty()).map(bounds).collect();
        sorted.stable_sort();
        let mut spans: Vec<(Bytes, Option<Bytes>)> = Vec::new();
        for (start, end) in sorted {
            match spans.last_mut() {
                Some((_, None)) => break,
                Some((_, Some(last))) if start <= *last => match &end {
                    Some(end) => *last = last.clone().max(end.clone()),
                    None => spans.last_mut().expect("there is a last one").1 = None,
                },
                _ => spans.push((start, end)),
            }
        }
        Spans { spans }
    }

    /// How far the keys from `key` on are in here without a gap.
    fn reach(&self, key: &[u8]) -> Reach<'_> {
        // The only span that can hold the key is the last that begins at or before it.
        let after = self.spans.partition_point(|(first, _)| first[..] <= *key);
        match after.checked_sub(1).map(|at| &self.spans[at].1) {
            Some(None) => Reach::End,
            Some(Some(end)) if *key < end[..] => Reach::Before(end),
            _ => Reach::Nowhere,
        }
    }
}

/// How far sets of keys reach from some key on, the least first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach<'a> {
    /// The key itself is in none of them.
    Nowhere,
    /// All keys before this one are in one of them.
    Before(&'a Bytes),
    /// All keys there are.
    End,
}

/// How far the keys from `key` on are in one of these sets.
pub(super) fn reach<'a>(sets: impl Iterator<Item = &'a Spans>, key: &[u8]) -> Reach<'a> {
    sets.map(|spans| spans.reach(key)).max().unwrap_or(Reach::Nowhere)
}

/// Whether every key that could be in a range is in one of these sets. Of a range that holds none by its bounds, its
/// start must be.
pub(super) fn cover<'a>(
    sets: impl Iterator<Item = &'a Spans> + Clone,
    range: &KeyRange,
    mutants: Mutants,
) -> bool {
    if mutants.has("auth_checks_range_ends_only")
        && let RangeEnd::Before(end) = &range.end
    {
        let mut spans = sets.clone().flat_map(|set| &set.spans).filter(|(first, _)| first < end);
        let is_end_held = spans.any(|(_, last)| last.as_ref().is_none_or(|last| last >= end));
        return is_end_held && reach(sets, &range.start) > Reach::Nowhere;
    }
    let mut from = &range.start;
    loop {
        let reached = match reach(sets.clone(), from) {
            Reach::Nowhere => return false,
            Reach::End => return true,
            Reach::Before(reached) => reached,
        };
        match &range.end {
            RangeEnd::Before(end) if !range.is_empty() && reached < end => from = reached,
            RangeEnd::Unbounded => from = reached,
            RangeEnd::Before(_) | RangeEnd::Single => return true,
        }
    }
}

/// Where a range begins, and the first key behind it, if it has an end.
fn bounds(range: &KeyRange) -> (Bytes, Option<Bytes>) {
    let start = range.start.clone();
    let end = match &range.end {
        // No key lies between one and itself with a zero byte behind it.
        RangeEnd::Single => Some([&start[..], &[0]].concat().into()),
        RangeEnd::Before(end) => Some(end.clone()),
        RangeEnd::Unbounded => None,
    };
    (start, end)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Keys of up to two of three letters: few enough to look at all of them, and at all that lies between.
    fn any_key() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(0..3_u8, 0..3).prop_map(Bytes::from)
    }

    fn any_range() -> impl Strategy<Value = KeyRange> {
        let end = prop_oneof![
            3 => Just(RangeEnd::Single),
            6 => any_key().prop_map(RangeEnd::Before),
            1 => Just(RangeEnd::Unbounded),
        ];
        (any_key(), end).prop_map(|(start, end)| KeyRange { start, end })
    }

    /// Every key that the ranges above can tell apart: those of up to three letters.
    fn every_key() -> Vec<Bytes> {
        let mut keys = vec![Vec::new()];
        let mut longest = vec![Vec::new()];
        for _ in 0..3 {
            longest = longest
                .iter()
                .flat_map(|key: &Vec<u8>| {
                    (0..4_u8).map(move |letter| [&key[..], &[letter]].concat())
                })
                .collect();
            keys.extend(longest.iter().cloned());
        }
        keys.into_iter().map(Bytes::from).collect()
    }

    /// What it means, said plainly: each key of the range is in one of those that are permitted.
    fn is_permitted(permitted: &[KeyRange], asked: &KeyRange) -> bool {
        let is_held = |key: &Bytes| permitted.iter().any(|range| range.holds(key));
        if asked.is_empty() {
            return is_held(&asked.start);
        }
        every_key().iter().filter(|key| asked.holds(key)).all(is_held)
    }

    /// Whether it is judged rightly when the permissions are those of so many roles.
    fn agree(permitted: &[KeyRange], roles: usize, asked: &KeyRange) -> bool {
        let of_role = |role| Spans::of(permitted.iter().skip(role).step_by(roles));
        let sets: Vec<Spans> = (0..roles).map(of_role).collect();
        cover(sets.iter(), asked, Mutants::NONE) == is_permitted(permitted, asked)
    }

    proptest! {
        #[test]
        fn a_range_is_permitted_if_each_of_its_keys_is(
            permitted in prop::collection::vec(any_range(), 0..5),
            roles in 1..4_usize,
            asked in any_range(),
        ) {
            prop_assert!(agree(&permitted, roles, &asked));
        }
    }

    fn range(start: &'static str, end: &'static str) -> KeyRange {
        KeyRange { start: start.into(), end: RangeEnd::Before(end.into()) }
    }

    #[test]
    fn ranges_that_touch_permit_what_reaches_over_both_and_a_gap_between_them_does_not() {
        let touching = [Spans::of([range("a", "c"), range("c", "e")].iter())];
        assert!(cover(touching.iter(), &range("b", "d"), Mutants::NONE));
        let apart = [Spans::of([range("a", "c"), range("d", "f")].iter())];
        assert!(!cover(apart.iter(), &range("b", "e"), Mutants::NONE));
        let bug = Mutants::only("auth_checks_range_ends_only");
        assert!(cover(apart.iter(), &range("b", "e"), bug), "the mutant is not noticed");
    }
}
