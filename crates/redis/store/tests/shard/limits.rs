//! The limits of an entry, at the latest level and in a store whose level was never raised.

use bytes::Bytes;
use quorate_engine::AnyEngine;
use quorate_redis::collection::{Collection, Edge, End, ListAction, SortedAction, Span};
use quorate_redis::command::{Expiry, ONLY_LIVE, Set, UnixMillis, VALUE_BYTES_MAX};
use quorate_redis::score::Score;
use quorate_redis::slot::Position;
use quorate_redis::wire::{decode_command, encode_command};
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange, Store, StoreLevel};

const OVER_BUDGET: Reply = Reply::Refused(Refusal::OverBudget);

/// A store that follows the rules of the levels below 7.
pub(crate) fn old_store() -> Store {
    let mut store = Store::open(AnyEngine::in_memory()).unwrap();
    store.own(&[SlotRange::ALL]).unwrap();
    store
}

pub(crate) fn apply(store: &mut Store, command: Command) -> Reply {
    store.apply(UnixMillis(1), decode_command(encode_command(&command)).unwrap()).unwrap()
}

pub(crate) fn key(number: usize) -> Bytes {
    format!("{{k}}{number}").into()
}

pub(crate) fn set(number: usize, bytes: usize, expiry: Expiry) -> Command {
    let (key, value) = (key(number), vec![b'x'; bytes].into());
    Command::Set(Set { key, value, expiry, condition: Default::default(), gives_old: false })
}

pub(crate) fn reopen(mut store: Store) -> Store {
    store.commit();
    Store::open(store.into_engine()).unwrap()
}

fn with_long_string(mut store: Store) -> Store {
    apply(&mut store, set(0, VALUE_BYTES_MAX, Expiry::Never));
    store
}

fn copies(count: usize) -> Vec<Command> {
    (1..=count).map(|to| Command::Copy { from: key(0), to: key(to), replace: true }).collect()
}

#[test]
fn a_limit_aborts_a_transaction_only_after_the_level_was_raised() {
    // MULTI; INCR a; SETRANGE a 16777216 x; EXEC, in the encoding of level 1.
    let entry = Bytes::from_static(b"\x1a\x02\x0b\x01a\x02\x0a\x01a\x80\x80\x80\x08\x01x");
    let (transaction, mut store) = (decode_command(entry).unwrap(), old_store());
    let refused = Reply::Refused(Refusal::ValueTooLong);
    assert_eq!(
        apply(&mut store, transaction.clone()),
        Reply::List(vec![Reply::Integer(1), refused.clone()])
    );
    apply(&mut store, Command::RaiseLevel(StoreLevel::Bounded));
    let mut store = reopen(store);
    assert_eq!(apply(&mut store, transaction), refused);
    assert_eq!(apply(&mut store, Command::Get { key: "a".into() }), Reply::Value("1".into()));
}

#[test]
fn a_transaction_that_writes_too_much_has_no_effect() {
    let mut store = with_long_string(Store::in_memory());
    assert_eq!(apply(&mut store, Command::Transaction(copies(1000))), OVER_BUDGET);
    assert_eq!(reopen(store).keys(), 1);
}

#[test]
fn a_record_that_is_written_again_counts_once() {
    let mut store = with_long_string(Store::in_memory());
    let again = Command::Transaction(vec![copies(1).remove(0); 20]);
    assert_eq!(apply(&mut store, again), Reply::List(vec![Reply::Integer(1); 20]));
}

#[test]
fn only_a_command_in_the_log_stops_at_the_limit_of_work() {
    let exists = Command::Exists { keys: vec![key(0); 200] };
    for (store, reply) in [(old_store(), Reply::Integer(200)), (Store::in_memory(), OVER_BUDGET)] {
        let mut store = with_long_string(store);
        assert_eq!(store.read(UnixMillis(1), &exists).unwrap(), Reply::Integer(200));
        assert_eq!(apply(&mut store, exists.clone()), reply);
    }
}

#[test]
fn batches_and_flushes_of_long_values_end_early_only_at_the_latest_level() {
    for (store, copied, left) in [(old_store(), 4, 0), (Store::in_memory(), 1, 3)] {
        let mut store = with_long_string(store);
        assert_eq!(
            apply(&mut store, Command::Batch(copies(4))),
            Reply::List(vec![Reply::Integer(1); copied])
        );
        apply(&mut store, Command::Transaction(copies(4)));
        apply(
            &mut store,
            Command::Clear { from: Position::START, upto: Slot::LAST, limit: 1000 | ONLY_LIVE },
        );
        assert_eq!(store.keys(), left);
    }
}

#[test]
fn where_a_batch_ends_does_not_depend_on_removals_or_commits() {
    let [quick, slow] = [true, false].map(|is_quick| {
        let mut store = Store::in_memory();
        for number in 0..20 {
            apply(&mut store, set(number, 1 << 20, Expiry::In(1)));
            let (key, values) = (key(20 + number), vec![vec![0; 1 << 20].into()]);
            let action = ListAction::Push { values, to: End::Last, only_if_exists: false };
            apply(&mut store, Command::Collection(Collection::List { key: key.clone(), action }));
            apply(
                &mut store,
                Command::Expire { key, expiry: Expiry::In(1), condition: Default::default() },
            );
        }
        if is_quick {
            store.apply(UnixMillis(5), Command::Tick).unwrap();
            store = reopen(store);
            assert_eq!(store.keys(), 0);
        }
        let batch = (0..40).map(|number| set(number, 1 << 20, Expiry::Never)).collect();
        store.apply(UnixMillis(5), Command::Batch(batch)).unwrap()
    });
    assert_eq!(quick, Reply::List(vec![Reply::Done; 32]));
    assert_eq!(slow, quick);
}

#[test]
fn a_store_is_saturated_until_its_engine_has_caught_up() {
    let mut store = with_long_string(Store::in_memory());
    assert!(!store.is_saturated());
    apply(&mut store, Command::Transaction(copies(13)));
    assert!(store.is_saturated());
    store.commit();
    assert!(store.is_saturated());
    store.flush();
    store.poll().unwrap();
    assert!(!store.is_saturated());
}

#[test]
fn a_removal_by_names_ignores_scores_only_at_the_latest_level() {
    let sorted = |action| Command::Collection(Collection::Sorted { key: key(0), action });
    for (mut store, removed) in [(old_store(), 3), (Store::in_memory(), 2)] {
        let members = [(1.0, "a"), (2.0, "b"), (3.0, "c"), (4.0, "d")];
        let members = members.map(|(score, name)| (Score::new(score).unwrap(), name.into())).into();
        apply(
            &mut store,
            sorted(SortedAction::Add {
                members,
                condition: Default::default(),
                counts_changed: false,
            }),
        );
        let span =
            Span::Names { min: Some(Edge { at: "c".into(), is_excluded: false }), max: None };
        assert_eq!(
            apply(&mut store, sorted(SortedAction::Remove { span })),
            Reply::Integer(removed)
        );
    }
}

#[test]
fn a_store_that_must_not_flush_does_not_wait_for_a_flush() {
    let mut store = with_long_string(Store::in_memory());
    apply(&mut store, Command::Transaction(copies(13)));
    store.commit();
    assert!(store.is_saturated());
    store.postpone_flush();
    assert!(!store.is_saturated());
}

#[test]
fn a_long_read_beside_a_write_is_left_to_a_transaction_only_at_the_latest_level() {
    let read = |times| Command::Exists { keys: vec![key(0); times] };
    let write = |number| set(number, 1, Expiry::Never);
    let (slow, long) = (Reply::Refused(Refusal::Slow), vec![write(0), read(40_000), write(1)]);
    let halves = vec![write(0), read(20_000), read(20_000), write(1)];
    let mut store = Store::in_memory();
    for commands in [&long, &halves] {
        assert_eq!(apply(&mut store, Command::Transaction(commands.clone())), slow);
        assert_eq!(store.keys(), 0);
    }
    assert_eq!(
        apply(&mut store, Command::Batch(long.clone())),
        Reply::List(vec![Reply::Done, slow])
    );
    let half = Reply::Integer(20_000);
    assert_eq!(
        apply(&mut store, Command::Batch(halves)),
        Reply::List(vec![Reply::Done, half.clone(), half])
    );
    assert_eq!(store.keys(), 1);

    let all = Reply::List(vec![Reply::Done, Reply::Integer(40_000), Reply::Done]);
    assert_eq!(store.fork(UnixMillis(1), false).run(&long, None).unwrap(), all);
    let mut old = old_store();
    apply(&mut old, Command::RaiseLevel(StoreLevel::ShardWide));
    assert_eq!(apply(&mut old, Command::Batch(long)), all);
}
