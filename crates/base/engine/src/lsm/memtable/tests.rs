//! Compares a memtable with an ordinary map.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

type Model = BTreeMap<Bytes, Option<Bytes>>;

/// Short keys of few letters, so that many are the same, or begin with another; and long ones that differ at their end.
fn any_key() -> impl Strategy<Value = Bytes> {
    let few = vec(prop::sample::select(vec![0, 1, b'a', 0xff]), 1..5);
    let long = vec(prop::sample::select(vec![0, b'a', 0xff]), 1..4)
        .prop_map(|end| [&b"what they share"[..], &end].concat());
    let number = any::<u16>().prop_map(|number| number.to_be_bytes().to_vec());
    prop_oneof![few, long, number].prop_map(Bytes::from)
}

fn any_change() -> impl Strategy<Value = Change> {
    let value = prop::option::of(any::<u8>().prop_map(|byte| Bytes::from(vec![byte; 3])));
    (any_key(), value)
}

fn any_bound() -> impl Strategy<Value = Bound<Bytes>> {
    prop_oneof![
        any_key().prop_map(Bound::Included),
        any_key().prop_map(Bound::Excluded),
        Just(Bound::Unbounded),
    ]
}

fn write(memtable: &mut Memtable, model: &mut Model, changes: &[Change]) {
    for (key, value) in changes.iter().cloned() {
        memtable.insert(key.clone(), value.clone());
        model.insert(key, value);
    }
}

fn assert_same(memtable: &Memtable, model: &Model, range: &(Bound<Bytes>, Bound<Bytes>)) {
    // The ends of the range stand for keys that are not there.
    let ends = [&range.0, &range.1].map(|end| match end {
        Bound::Included(key) | Bound::Excluded(key) => key.clone(),
        Bound::Unbounded => Bytes::new(),
    });
    let spread = model.keys().step_by(model.len() / prefetch::GROUP + 1).cloned();
    let keys: Vec<Bytes> = ends.into_iter().chain(spread).take(prefetch::GROUP).collect();
    memtable.prefetch(&keys.iter().map(|key| &key[..]).collect::<Vec<_>>());
    for (key, value) in model {
        assert_eq!(memtable.get(key), Some(value));
    }
    let bytes = model.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len));
    assert_eq!(memtable.bytes(), bytes.sum::<usize>() as u64);
    assert_eq!(memtable.entries(), model.len() as u64);
    for range in [range, &(Bound::Unbounded, Bound::Unbounded)] {
        if !crate::may_hold_a_key(range) {
            continue;
        }
        let expected: Vec<Change> =
            model.range(range.clone()).map(|(key, value)| (key.clone(), value.clone())).collect();
        let mut found: Vec<Change> = memtable.ascending(range).collect();
        assert_eq!(found, expected);
        found = memtable.descending(range).collect();
        found.reverse();
        assert_eq!(found, expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn it_holds_the_last_change_to_each_key_and_a_clone_what_it_held(
        before in vec(any_change(), 0..600),
        after in vec(any_change(), 0..600),
        range in (any_bound(), any_bound()),
    ) {
        let (mut memtable, mut model) = (Memtable::default(), Model::new());
        write(&mut memtable, &mut model, &before);
        let (seen, expected) = (memtable.clone(), model.clone());
        write(&mut memtable, &mut model, &after);
        assert_same(&memtable, &model, &range);
        assert_same(&seen, &expected, &range);
    }

    #[test]
    fn one_that_is_built_in_one_go_is_the_same_and_takes_further_changes(
        before in vec(any_change(), 1..300),
        after in vec(any_change(), 0..100),
        shared_bytes in prop::sample::select(vec![0, 10, 300]),
        range in (any_bound(), any_bound()),
    ) {
        let prefixed = |(key, value): Change| ([&vec![0; shared_bytes], &key[..]].concat().into(), value);
        let mut before: Vec<Change> = before.into_iter().map(prefixed).collect();
        let mut model: Model = before.iter().cloned().collect();
        let mut memtable = Memtable::of_unsorted(&mut before);
        write(&mut memtable, &mut model, &after);
        assert_same(&memtable, &model, &range);
    }
}

#[test]
fn keys_that_rise_fall_or_are_scattered_make_a_tree_of_several_levels() {
    let everything = (Bound::Unbounded, Bound::Unbounded);
    let orders: [fn(u32) -> u32; 3] =
        [|number| number, |number| u32::MAX - number, |number| number.wrapping_mul(0x9e37_79b9)];
    for order in orders {
        let (mut memtable, mut model) = (Memtable::default(), Model::new());
        let mut changes: Vec<Change> = (0..40_000)
            .map(|number| (Bytes::from(order(number).to_be_bytes().to_vec()), None))
            .collect();
        write(&mut memtable, &mut model, &changes);
        let Node::Inner(root) = &memtable.root else { panic!("the root is a leaf") };
        assert!(matches!(&root.children[0], Node::Inner(_)), "the tree has two levels");
        assert_same(&memtable, &model, &everything);
        assert_same(&Memtable::of_unsorted(&mut changes), &model, &everything);
    }
}

#[test]
fn a_value_that_is_deleted_still_counts_as_memory_since_it_may_be_part_of_a_larger_piece() {
    let mut memtable = Memtable::default();
    memtable.insert(Bytes::from("key"), Some(Bytes::from(vec![7; 1000])));
    let footprint = memtable.usage().footprint();
    memtable.insert(Bytes::from("key"), None);
    assert_eq!(memtable.bytes(), 3);
    assert_eq!(memtable.usage().footprint(), footprint);
    memtable.insert(Bytes::from("key"), Some(Bytes::from("new")));
    assert_eq!(memtable.usage().footprint(), footprint + 3);
}

#[test]
fn a_value_is_overwritten_in_place_unless_a_view_or_a_reader_has_it() {
    let mut memtable = Memtable::default();
    let put = |memtable: &mut Memtable, byte: u8| {
        memtable.insert("key".into(), Some(vec![byte; 8].into()));
        memtable.get(b"key").and_then(Option::as_ref).expect("it was put").as_ptr()
    };
    assert_eq!(put(&mut memtable, 1), put(&mut memtable, 2));
    let view = memtable.clone();
    put(&mut memtable, 3);
    let read = memtable.get(b"key").cloned();
    put(&mut memtable, 4);
    assert_eq!(view.get(b"key"), Some(&Some(vec![2; 8].into())));
    assert_eq!(read, Some(Some(vec![3; 8].into())));
    assert_eq!(memtable.get(b"key"), Some(&Some(vec![4; 8].into())));
}
