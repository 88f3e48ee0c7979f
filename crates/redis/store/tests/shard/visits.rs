//! From level 21 on, a command is bounded by its memory and its reply, and not by the keys or elements that it visits.

use bytes::Bytes;
use quorate_redis::all_keys::AllKeys;
use quorate_redis::collection::{
    Aggregate, Collection, Combine, ELEMENTS_MAX, End, How, ListAction, Named, Part, Then,
};
use quorate_redis::command::{Expiry, Kind, UnixMillis, VALUE_BYTES_MAX};
use quorate_redis::cross_shard::{Record, TransactionId, WriteSet};
use quorate_redis::script::{Call, Script};
use quorate_redis::wire::{decode_command, encode_command};
use quorate_redis::{Command, Refusal, Reply, Store, StoreLevel};

use crate::limits::{apply, key, old_store, set};

const NOW: UnixMillis = UnixMillis(1);
const MANY: usize = ELEMENTS_MAX as usize + 20_000;
const SLOW: Reply = Reply::Refused(Refusal::Slow);
const TOO_MANY: Reply = Reply::Refused(Refusal::TooManyElements);

fn store_before_the_level() -> Store {
    let mut store = old_store();
    apply(&mut store, Command::RaiseLevel(StoreLevel::Managed));
    store
}

fn raise(store: &mut Store) {
    apply(store, Command::RaiseLevel(StoreLevel::Unbounded));
}

/// Executes commands as a transaction does. Returns their replies, and in how many entries the writes were applied.
fn transact(store: &mut Store, commands: &[Command]) -> (Reply, usize) {
    let (id, mut fork) = (TransactionId(1), store.fork(NOW, true));
    let (reply, mut logged, mut entries) = (fork.run(commands, None).unwrap(), 0, 1);
    while logged < fork.writes() && matches!(reply, Reply::List(_)) {
        let set = WriteSet { id, ..fork.write_set(logged) };
        logged += set.writes.len();
        store.apply_record(NOW, NOW, Record::Prepare(set)).unwrap();
    }
    drop(fork);
    while store.apply_record(NOW, NOW, Record::Commit(id)) != Ok(Reply::Integer(0)) {
        entries += 1;
    }
    (reply, entries)
}

fn list(key: &'static str, action: ListAction) -> Command {
    Command::Collection(Collection::List { key: key.into(), action })
}

#[test]
fn a_transaction_finds_one_key_among_more_than_a_million() {
    let mut store = store_before_the_level();
    let pairs = (0..MANY).map(|number| (key(number), Bytes::new())).collect();
    store.apply(NOW, Command::SetMany { pairs, only_if_none_exists: false }).unwrap();
    let keys = AllKeys::List { cursor: 0, limit: None, pattern: Some(key(7)), kind: None };
    let commands = [keys.into(), Command::Delete { keys: vec![key(7)] }];
    assert_eq!(transact(&mut store, &commands).0, Reply::Refused(Refusal::TransactionTooLong));
    raise(&mut store);
    // No replica walks the keys.
    assert_eq!(apply(&mut store, Command::Transaction(commands.to_vec())), SLOW);
    let found = Reply::Keys { keys: vec![key(7)], next: None };
    assert_eq!(transact(&mut store, &commands).0, Reply::List(vec![found, Reply::Integer(1)]));
    assert_eq!(store.keys(), MANY as u64 - 1);
}

#[test]
fn a_list_of_more_than_a_million_elements_is_read_and_searched() {
    let mut store = store_before_the_level();
    let mut values = vec![Bytes::from("x"); MANY];
    values[MANY - 2] = "y".into();
    let push = ListAction::Push { values, to: End::Last, only_if_exists: false };
    store.apply(NOW, list("list", push)).unwrap();
    let all = list("list", ListAction::Range { start: 0, end: -1 });
    let remove = list("list", ListAction::Remove { count: 0, value: "y".into() });
    let rename = Command::Rename { from: "list".into(), to: "b".into(), only_if_missing: false };
    for command in [&all, &remove, &rename] {
        assert_eq!(apply(&mut store, command.clone()), TOO_MANY);
    }
    raise(&mut store);
    assert_eq!(apply(&mut store, rename), SLOW);
    assert_eq!(apply(&mut store, remove), Reply::Integer(1));
    let length = list("list", ListAction::Length);
    let reads = Command::Transaction(vec![all, length]);
    let expected = vec![Reply::Value("x".into()); MANY - 1];
    let expected = vec![Reply::List(expected), Reply::Integer(MANY as i64 - 1)];
    assert!(store.read(NOW, &reads) == Ok(Reply::List(expected)));
}

#[test]
fn a_long_union_is_stored_in_steps() {
    let mut store = store_before_the_level();
    let members = (0..20_000).map(key).collect();
    apply(&mut store, Command::Collection(Collection::Add { key: "set".into(), members }));
    let union = Command::Collection(Collection::Combine(Combine {
        kind: Kind::Set,
        how: How::Union,
        keys: vec!["set".into(); MANY / 20_000],
        weights: Vec::new(),
        aggregate: Aggregate::Sum,
        then: Then::Keep { to: "union".into() },
    }));
    assert_eq!(apply(&mut store, union.clone()), TOO_MANY);
    raise(&mut store);
    assert_eq!(apply(&mut store, union.clone()), SLOW);
    assert_eq!(transact(&mut store, &[union]), (Reply::List(vec![Reply::Integer(20_000)]), 2));
    let length = Collection::Named { kind: Kind::Set, key: "union".into(), action: Named::Length };
    assert_eq!(apply(&mut store, Command::Collection(length)), Reply::Integer(20_000));
}

#[test]
fn empty_elements_count_against_the_limit_of_a_reply() {
    let mut store = Store::in_memory();
    let members = vec![Bytes::new()];
    apply(&mut store, Command::Collection(Collection::Add { key: key(0), members }));
    store.limit_reads(32 << 20);
    let sample = |count: i64| {
        let action = Named::Sample { count: -count, seed: 1, part: Part::Names };
        Command::Collection(Collection::Named { kind: Kind::Set, key: key(0), action })
    };
    let too_long = Ok(Reply::Refused(Refusal::AnswerTooLong));
    for read in
        [sample(2_100_000), sample(i64::MAX), Command::Transaction(vec![sample(1_400_000); 3])]
    {
        assert!(store.read(NOW, &read) == too_long);
    }
}

#[test]
fn writes_with_more_work_than_an_entry_may_have_are_left_to_a_transaction() {
    let mut store = Store::in_memory();
    apply(&mut store, set(0, VALUE_BYTES_MAX, Expiry::Never));
    let refused_copy = Command::Copy { from: key(0), to: key(0), replace: false };
    let commands = vec![refused_copy; 70];
    assert_eq!(apply(&mut store, Command::Transaction(commands.clone())), SLOW);
    assert_eq!(transact(&mut store, &commands).0, Reply::List(vec![Reply::Integer(0); 70]));
}

#[test]
fn the_limit_on_strings_is_taken_out_of_a_request_for_an_earlier_level() {
    let plain = [
        Command::Append { key: key(0), value: "x".into() },
        Command::SetRange { key: key(0), offset: 1, value: "x".into() },
    ];
    let mut limited = plain.to_vec();
    limited.iter_mut().for_each(|command| command.limit_length(1));
    let replies = vec![Reply::Integer(1), Reply::Refused(Refusal::BeyondLength)];
    let reply = apply(&mut Store::in_memory(), Command::Transaction(limited.clone()));
    assert_eq!(reply, Reply::List(replies));

    let call = |length_max| Command::from(Script::Call(Call { length_max, ..Call::default() }));
    let mut request = Command::Transaction([limited, vec![call(Some(1))]].concat());
    assert_eq!(decode_command(encode_command(&request)).as_ref(), Ok(&request));
    request.adapt_to(StoreLevel::Managed);
    assert_eq!(request, Command::Transaction([&plain[..], &[call(None)]].concat()));
}
