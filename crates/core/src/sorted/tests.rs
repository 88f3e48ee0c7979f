//! The standard B-tree and the standard sort are the models.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::{SortedMap, SortedSet, StableSort};

/// A value so large that a run holds only 16 entries.
type Value = [u64; 20];

struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (self.0 >> 33) % limit
    }

    fn bounds(&mut self, keys: u64) -> (Bound<u64>, Bound<u64>) {
        let low = self.below(keys);
        let high = low + 1 + self.below(keys / 2);
        let mut bound = |key| {
            [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][self.below(3) as usize]
        };
        (bound(low), bound(high))
    }
}

/// Takes the items from both ends, in the order that the bits of `ends` give.
fn from_both_ends<T>(mut items: impl DoubleEndedIterator<Item = T>, mut ends: u64) -> Vec<T> {
    Vec::from_iter(std::iter::from_fn(|| {
        ends = ends.rotate_left(1);
        if ends & 1 == 0 { items.next() } else { items.next_back() }
    }))
}

/// Evaluates an expression with each of two values under one name, and compares the results.
macro_rules! same {
    ($ours:ident, $model:ident, |$it:ident| $expression:expr) => {{
        let $it = &mut *$ours;
        let ours = $expression;
        let $it = &mut *$model;
        assert_eq!(ours, $expression, "{}", stringify!($expression));
    }};
}

fn change(map: &mut SortedMap<u64, Value>, model: &mut BTreeMap<u64, Value>, dice: &mut Dice) {
    const KEYS: u64 = 600;
    let (key, bounds, number) = (dice.below(KEYS), dice.bounds(KEYS), dice.below(1 << 30));
    let value = [number; 20];
    match dice.below(200) {
        0..70 => same!(map, model, |it| it.insert(key, value)),
        70..100 => {
            same!(map, model, |it| *it.entry(key).and_modify(|it| it[0] += 1).or_insert(value))
        }
        100..120 => {
            let next = model.last_key_value().map_or(0, |(key, _)| key + 1);
            same!(map, model, |it| it.insert(next, value));
        }
        120..150 => same!(map, model, |it| it.remove(&key)),
        150..160 => same!(map, model, |it| it.pop_first()),
        160..170 => same!(map, model, |it| it.pop_last()),
        170..175 => same!(map, model, |it| it.first_entry().map(|it| it.remove_entry())),
        175..185 => same!(map, model, |it| from_both_ends(it.range_mut(bounds), number)),
        185..195 => same!(map, model, |it| Vec::from_iter(
            it.extract_if(bounds, |key, _| key % 3 <= number % 3).take(number as usize % 24)
        )),
        195 => same!(map, model, |it| it.retain(|key, _| key / 40 % 4 != number % 4)),
        _ => same!(map, model, |it| {
            let mut upper = it.split_off(&key);
            let parts = (it.len(), upper.len(), from_both_ends(upper.clone().into_iter(), number));
            if number % 8 > 0 {
                it.append(&mut upper);
            }
            parts
        }),
    }
    same!(map, model, |it| (it.len(), it.get(&key), it.first_key_value(), it.last_key_value()));
    same!(map, model, |it| from_both_ends(it.range(bounds), number));
}

#[test]
fn a_map_behaves_as_the_standard_map() {
    let mut runs_max = 0;
    for seed in 0..8 {
        let (map, model) = (&mut SortedMap::new(), &mut BTreeMap::new());
        let mut dice = Dice(seed);
        for step in 0..2000 {
            change(map, model, &mut dice);
            runs_max = runs_max.max(map.runs.len());
            assert!(
                map.runs.len() == 1 || map.runs.iter().all(|run| (1..=16).contains(&run.len()))
            );
            if step % 50 == 0 {
                same!(map, model, |it| (it.iter().len(), from_both_ends(it.iter(), seed << 60)));
                same!(map, model, |it| (it.keys().next_back(), Vec::from_iter(it.values())));
                same!(map, model, |it| from_both_ends(it.values_mut(), step));
                assert_eq!(*map, SortedMap::from_iter(model.clone().into_iter().rev()));
            }
        }
    }
    assert!(runs_max > 10, "the maps had many runs");
}

#[test]
fn a_set_behaves_as_the_standard_set() {
    let mut dice = Dice(1);
    for len in [0, 1, 2, 5, 300, 1000] {
        let [one, other] = [len, len / 2].map(|n| Vec::from_iter((0..n).map(|_| dice.below(len))));
        let ours = &mut [&one, &other].map(|it| SortedSet::from_iter(it.clone()));
        let model = &mut [&one, &other].map(|it| BTreeSet::from_iter(it.clone()));
        same!(ours, model, |it| format!("{it:?}"));
        same!(ours, model, |it| Vec::from_iter(it[0].difference(&it[1])));
        same!(ours, model, |it| Vec::from_iter(it[0].intersection(&it[1])));
        same!(ours, model, |it| Vec::from_iter(it[0].symmetric_difference(&it[1])));
        same!(ours, model, |it| Vec::from_iter(&it[0] | &it[1]));
        same!(ours, model, |it| (&it[0] - &it[1]).is_disjoint(&it[1]));
        same!(ours, model, |it| (it[0].is_subset(&it[1]), it[1].is_subset(&it[0])));
        same!(ours, model, |it| (it[0].cmp(&it[1]), it[0].first(), it[0].last()));
        same!(ours, model, |it| Vec::from_iter(it[0].range(1..len / 2 + 1).rev()));
    }
}

#[test]
fn a_map_returns_the_memory_of_removed_entries() {
    let mut map = SortedMap::from_iter((0..100_000_u64).map(|key| (key, key)));
    let capacity = |map: &SortedMap<u64, u64>| map.runs.iter().map(Vec::capacity).sum::<usize>();
    assert!(capacity(&map) < 101_000, "ascending keys fill their runs");
    map.retain(|key, _| key % 100 == 0);
    assert!(capacity(&map) <= 4 * map.len());
}

#[test]
fn the_sort_keeps_the_order_of_equal_elements() {
    let mut dice = Dice(2);
    for len in 0..200 {
        let mut ours = Vec::from_iter((0..len).map(|index| (dice.below(10), index)));
        let mut model = ours.clone();
        ours.stable_sort_by_key(|it| it.0);
        model.sort_by_key(|it| it.0);
        assert_eq!(ours, model);
    }
}
