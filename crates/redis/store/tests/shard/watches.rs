//! Watched keys.

use quorate_redis::command::{Expiry, UnixMillis, WATCHES_MAX};
use quorate_redis::{Command, Reply, Slot, SlotRange, Store, StoreLevel};

use crate::limits::{apply, key, reopen, set};

/// Watches a key, and returns an empty transaction that depends on it.
fn watch(store: &mut Store, number: usize) -> Command {
    let Reply::Value(version) = apply(store, Command::Watch { key: key(number) }) else {
        panic!("a watch has a version")
    };
    Command::Guarded { versions: vec![(key(number), Some(version))], commands: Vec::new() }
}

fn holds(store: &Store, guarded: &Command) -> bool {
    store.read(UnixMillis(1), guarded).unwrap() == Reply::List(Vec::new())
}

fn create_and_delete(store: &mut Store, number: usize) {
    apply(store, set(number, 1, Expiry::Never));
    apply(store, Command::Delete { keys: vec![key(number)] });
}

#[test]
fn a_watch_survives_a_restart_and_a_split_and_sees_only_its_key() {
    let mut parent = Store::in_memory();
    let [before, after, untouched] = [0, 1, 2].map(|number| watch(&mut parent, number));
    create_and_delete(&mut parent, 0);
    let slot = Slot::of(&key(0));
    let mut reader =
        reopen(parent).copy(&[SlotRange { first: slot, last: slot }], (0, b""), 64).unwrap();
    let mut child = Store::in_memory();
    let mut writer = child.import().unwrap();
    while let Some(chunk) = reader.read().unwrap() {
        writer.add(&chunk).unwrap();
    }
    child.adopt(writer).unwrap();
    create_and_delete(&mut child, 1);
    (0..3).for_each(|number| _ = watch(&mut child, number));
    assert_eq!([before, after, untouched].map(|it| holds(&child, &it)), [false, false, true]);
}

#[test]
fn expiry_fails_a_watch_and_the_removal_of_an_expired_key_does_not() {
    let mut store = Store::in_memory();
    apply(&mut store, set(0, 1, Expiry::In(5)));
    let early = watch(&mut store, 0);
    assert_eq!(store.read(UnixMillis(9), &early), Ok(Reply::Missing));
    let late = store.apply(UnixMillis(9), Command::Watch { key: key(0) }).unwrap();
    assert_eq!(store.keys(), 0);
    assert_eq!(apply(&mut store, Command::Watch { key: key(0) }), late);
    assert!(!holds(&store, &early));
}

#[test]
fn an_aborted_write_leaves_a_watch_in_place() {
    let mut store = Store::in_memory();
    let guarded = watch(&mut store, 0);
    let too_long = Command::SetRange { key: key(0), offset: 1 << 28, value: "x".into() };
    apply(&mut store, Command::Transaction(vec![set(0, 1, Expiry::Never), too_long]));
    assert!(holds(&store, &guarded));
    assert!(holds(&reopen(store), &guarded));
}

#[test]
fn a_shard_drops_the_watch_that_was_renewed_longest_ago() {
    let mut store = Store::in_memory();
    let [_, oldest, renewed] = [0, 1, 0].map(|number| watch(&mut store, number));
    let others = (2..=WATCHES_MAX).map(|number| Command::Watch { key: key(number) });
    apply(&mut store, Command::Transaction(others.collect()));
    assert!(holds(&store, &renewed) && !holds(&store, &oldest));
}

#[test]
fn a_cluster_with_old_members_compares_values_instead() {
    let mut request = Command::Transaction(vec![Command::Watch { key: key(0) }]);
    request.adapt_to(StoreLevel::of_cluster(7));
    assert_eq!(request.level(), StoreLevel::Bounded);
    request.adapt_to(StoreLevel::of_cluster(6));
    assert_eq!(request, Command::Transaction(vec![Command::Version { key: key(0) }]));
}
