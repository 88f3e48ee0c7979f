//! Parts of a shard: one that shares the shard's files and follows the shard is the same as one that is copied at the end.

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_engine::{AnyEngine, View};
use quorate_kv::error::Error;
use quorate_kv::request::*;
use quorate_kv::reserved::PrefixCompaction;
use quorate_kv::store::{Allowance, FollowingPart, PageRequest, PreparedPart, Store};
use quorate_kv::validate::validate;

use crate::arbitrary::any_command;
use crate::ask::*;

const ONE_RECORD: Allowance = Allowance { keys: 0, bytes: 0 };

fn apply(store: &mut Store, command: &Command) {
    if validate(command, TXN_OPERATIONS_MAX).is_ok() {
        let _ = store.apply(command);
    }
    store.collect_garbage(1).expect("nothing is damaged");
}

fn prepare(store: &mut Store, range: &KeyRange) -> PreparedPart {
    while store.has_unwritten_deletions() {
        store.collect_garbage(1).expect("nothing is damaged");
    }
    store.prepare_part(range.clone()).expect("all is written")
}

fn copy(store: &mut Store, range: &KeyRange, marker: &[u8]) -> AnyEngine {
    let mut engine = AnyEngine::in_memory();
    prepare(store, range).copy_into(&mut engine, marker).expect("memory can be written");
    engine
}

fn share(store: &mut Store, range: &KeyRange) -> AnyEngine {
    let mut engine = AnyEngine::in_memory();
    prepare(store, range).share_with(&mut engine, &[]).expect("memory can be written");
    engine
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_part_that_follows_ends_with_the_records_of_a_new_copy(
        before in vec(any_command(), 0..30),
        meanwhile in vec(any_command(), 0..30),
        deleted_at_once in prop::sample::select(vec![0, usize::MAX]),
        shares: bool,
    ) {
        let mut store = Store::in_memory();
        store.write_deletions_later(deleted_at_once);
        before.iter().for_each(|command| apply(&mut store, command));
        let lower = KeyRange { end: RangeEnd::Before("b".into()), ..KeyRange::all() };
        let ranges = [lower, KeyRange { start: "b".into(), end: RangeEnd::Unbounded }];
        let mut parts = ranges.each_ref().map(|range| {
            let engine = if shares { share(&mut store, range) } else { copy(&mut store, range, &[]) };
            FollowingPart::open(engine, range.clone()).expect("it is a part")
        });
        store.set_followed(true);
        for command in &meanwhile {
            apply(&mut store, command);
            store.update_parts(&mut parts.each_mut(), ONE_RECORD)?;
        }
        let copies = ranges.each_ref().map(|range| copy(&mut store, range, b"marker"));
        while !store.update_parts(&mut parts.each_mut(), ONE_RECORD)? {}
        for (mut part, copy) in parts.into_iter().zip(copies) {
            store.complete_part(&mut part, b"marker");
            prop_assert_eq!(Vec::from_iter(part.engine.scan(..)), Vec::from_iter(copy.scan(..)));
        }
    }
}

#[test]
fn a_part_drops_a_long_run_of_changes_to_other_keys_as_a_range() {
    let others = (0..20_000).map(|number| format!("a{number}=1"));
    let puts = Vec::from_iter(
        ["c=1".into()].into_iter().chain(others).chain(["c=2".into(), "a=2".into()]),
    );
    let mut store = store_with(&Vec::from_iter(puts.iter().map(String::as_str)));
    let range = KeyRange { start: "b".into(), end: RangeEnd::Unbounded };
    let (shared, copied) = (share(&mut store, &range), copy(&mut store, &range, &[]));
    assert_eq!(Vec::from_iter(shared.scan(..)), Vec::from_iter(copied.scan(..)));
    assert!(shared.has_dropped(&("r".into().."s".into())));
}

#[test]
fn a_revision_that_is_held_outlasts_a_compaction() -> Result<(), Error> {
    let mut store = store_with(&["a=1", "a=2"]);
    let request = PageRequest {
        range: KeyRange::all(),
        at: Revision(2),
        prefix_compaction: PrefixCompaction::NONE,
        take: 1,
        keys_only: false,
    };
    let (page, mark) = (store.page(&request, Allowance::SHORT)?, store.hold(request.at));
    store.compact(3, false)?;
    while store.collect_garbage(10)? {}
    assert_eq!(store.page(&request, Allowance::SHORT), Ok(page));
    drop(mark);
    assert_eq!(store.page(&request, Allowance::SHORT), Err(Error::Compacted));
    assert_eq!(store.hold(request.at), None);
    Ok(())
}
