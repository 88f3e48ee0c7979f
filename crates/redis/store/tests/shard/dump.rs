//! Payloads that are refused, and imports whose requests come twice, late or out of order.

use bytes::Bytes;
use quorate_engine::AnyEngine;
use quorate_rdb::{Element, Kind, write};
use quorate_redis::command::{Expiry, UnixMillis};
use quorate_redis::dump::{Dump, Existing};
use quorate_redis::wire::{WireError, decode_command, encode_command};
use quorate_redis::{Command, Refusal, Reply, SlotRange, Store};

/// Applies a command as it comes out of the log.
#[track_caller]
fn apply(store: &mut Store, command: impl Into<Command>) -> Reply {
    let command = decode_command(encode_command(&command.into())).expect("it was just written");
    store.apply(UnixMillis(1), command).expect("memory can be read")
}

fn append(text: &'static str) -> Command {
    Command::Append { key: "key".into(), value: text.into() }
}

fn import(run: u64, before: u64, texts: &[&'static str]) -> Dump {
    Dump::Import { run, before, commands: texts.iter().copied().map(append).collect() }
}

fn get(store: &mut Store) -> Reply {
    apply(store, Command::Get { key: "key".into() })
}

#[test]
fn each_command_of_an_import_happens_once_and_in_order() {
    let mut store = Store::in_memory();
    assert_eq!(apply(&mut store, import(5, 2, &["c"])), Reply::Integer(0), "two are missing");
    assert_eq!(apply(&mut store, import(5, 0, &["a", "b"])), Reply::Integer(2));
    assert_eq!(apply(&mut store, import(5, 1, &["b", "c"])), Reply::Integer(3));
    assert_eq!(apply(&mut store, import(5, 0, &["a", "b"])), Reply::Integer(3));
    assert_eq!(apply(&mut store, import(6, 0, &["d"])), Reply::Integer(1));
    assert_eq!(apply(&mut store, import(5, 3, &["e"])), Reply::Refused(Refusal::ImportOvertaken));
    assert_eq!(get(&mut store), Reply::Value("abcd".into()));
}

#[test]
fn an_import_ends_at_a_refusal_also_when_it_is_repeated() {
    let mut store = Store::in_memory();
    let commands = vec![append("a"), Command::Increment { key: "key".into(), by: 1 }, append("b")];
    for _ in 0..2 {
        let reply =
            apply(&mut store, Dump::Import { run: 1, before: 0, commands: commands.clone() });
        assert_eq!(
            reply,
            Reply::List(vec![Reply::Integer(1), Reply::Refused(Refusal::NotAnInteger)])
        );
    }
    assert_eq!(get(&mut store), Reply::Value("a".into()));
}

#[test]
fn the_count_of_an_import_outlasts_the_keys_and_moves_with_its_slot() {
    let mut store = Store::in_memory();
    apply(&mut store, import(1, 0, &["a"]));
    store.commit();
    let mut store = Store::open(store.into_engine()).expect("it is whole");
    apply(&mut store, Command::Delete { keys: vec!["key".into()] });
    let mut copy = Store::open(AnyEngine::in_memory()).expect("it is empty");
    let mut writer = copy.import().expect("memory can be written");
    let mut reader = store.copy(&[SlotRange::ALL], (0, b""), 1 << 16).expect("memory can be read");
    while let Some(chunk) = reader.read().expect("memory can be read") {
        writer.add(&chunk).expect("it is whole");
    }
    copy.adopt(writer).expect("it is whole");
    assert_eq!(apply(&mut copy, import(1, 0, &["a"])), Reply::Integer(1));
    assert_eq!((get(&mut copy), copy.keys()), (Reply::Missing, 0));
}

#[test]
fn an_import_within_an_import_is_not_decoded() {
    let commands = vec![import(1, 0, &["a"]).into()];
    let bytes = encode_command(&Dump::Import { run: 1, before: 0, commands }.into());
    assert_eq!(decode_command(bytes), Err(WireError::TooDeep));
}

#[test]
fn a_payload_that_is_refused_leaves_the_old_value() {
    let mut store = crate::large::store_below_level_19();
    apply(&mut store, append("old"));
    let set = |names: &[Bytes]| {
        write::payload(Kind::Set, &names.iter().cloned().map(Element::Member).collect::<Vec<_>>())
    };
    for (payload, refusal) in [
        (set(&["a".into()])[1..].to_vec(), Refusal::PayloadChecksum),
        (set(&[]), Refusal::PayloadFormat),
        (set(&["a".into(), "a".into()]), Refusal::PayloadFormat),
        (set(&["a".into(), vec![0; 40_000].into()]), Refusal::NameTooLong),
    ] {
        let (key, payload) = ("key".into(), payload.into());
        let restore =
            Dump::Restore { key, payload, expiry: Expiry::Never, existing: Existing::Replace };
        assert_eq!(apply(&mut store, restore), Reply::Refused(refusal));
        assert_eq!(get(&mut store), Reply::Value("old".into()));
    }
}
