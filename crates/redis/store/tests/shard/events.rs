//! Event logs: versions, repeats, and what keeps a log whole.

mod erasure;
mod ordered;

use bytes::Bytes;
use quorate_engine::AnyEngine;
use quorate_redis::command::{Expiry, UnixMillis};
use quorate_redis::database::Database;
use quorate_redis::dump::{Dump, Existing, PART_BYTES};
use quorate_redis::eviction::{Eviction, Policy};
use quorate_redis::store::eviction::Evictor;
use quorate_redis::stream::{
    APPENDED_EVENTS_MAX, Action, EVENT_DATA_BYTES_MAX, EVENT_NAME_BYTES_MAX, Event, GroupAction,
    GroupPosition, Id, NewId, Stream, StreamRefusal, Trim,
};
use quorate_redis::{Command, Refusal, Reply, SlotRange, Store, StoreLevel, wire};

use crate::eviction::{configure, copy_of, counted};

const NOW: UnixMillis = UnixMillis(7);

/// Applies a command as a replica does: from its bytes.
fn apply(store: &mut Store, command: impl Into<Command>) -> Reply {
    let command = wire::decode_command(wire::encode_command(&command.into()));
    store.apply(NOW, command.expect("it comes back")).expect("the engine can be read")
}

fn on(key: &'static str, action: Action) -> Command {
    Stream::Entries { key: key.into(), action }.into()
}

fn event(id: &str) -> Event {
    Event { id: id.to_owned().into(), kind: "type".into(), data: format!("data of {id}").into() }
}

fn append(stream: &str, expected: Option<u64>, ids: &[&str]) -> Action {
    let events = ids.iter().map(|id| event(id)).collect();
    Action::Append { stream: stream.to_owned().into(), expected, events }
}

fn append_one(event: Event) -> Action {
    Action::Append { stream: "a".into(), expected: None, events: vec![event] }
}

fn read(stream: &'static str, from: u64, count: u64) -> Action {
    Action::Events { stream: stream.into(), from, count }
}

fn add(fields: &[(&'static str, &'static str)]) -> Action {
    let fields = fields.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    Action::Add { id: NewId::Next, fields, trim: None, creates: true }
}

fn text(text: &str) -> Reply {
    Reply::Value(text.to_owned().into())
}

fn receipt(version: i64, position: &str) -> Reply {
    Reply::List(vec![Reply::Integer(version), text(position)])
}

fn refused(refusal: StreamRefusal) -> Reply {
    Reply::Refused(refusal.into())
}

fn wrong_version(present: i64) -> Reply {
    Reply::List(vec![refused(StreamRefusal::WrongVersion), Reply::Integer(present)])
}

fn items(reply: Reply) -> Vec<Reply> {
    let Reply::List(items) = reply else { panic!("{reply:?} is no list") };
    items
}

fn bytes(reply: &Reply) -> Bytes {
    let Reply::Value(bytes) = reply else { panic!("{reply:?} is no string") };
    bytes.clone()
}

fn digest(store: &mut Store) -> impl PartialEq + std::fmt::Debug + use<> {
    store.commit();
    store.prepare_digest()()
}

/// A store whose `log` has the events `1`, `2` and `3` in the stream `a`, and `1` in `ab`.
fn with_log() -> Store {
    let mut store = Store::in_memory();
    assert_eq!(apply(&mut store, on("log", append("a", Some(0), &["1", "2"]))), receipt(2, "7-1"));
    assert_eq!(apply(&mut store, on("log", append("ab", None, &["1"]))), receipt(1, "7-2"));
    assert_eq!(apply(&mut store, on("log", append("a", Some(2), &["3"]))), receipt(3, "7-3"));
    store
}

/// Asserts that a key has the log of [`with_log`], with both indexes.
#[track_caller]
fn assert_is_the_log(store: &mut Store, key: &'static str) {
    assert_eq!(apply(store, on(key, add(&[("f", "v")]))), refused(StreamRefusal::AppendOnly));
    assert_eq!(apply(store, on(key, append("a", Some(0), &["1", "2"]))), receipt(2, "7-1"));
    assert_eq!(apply(store, on(key, append("a", Some(2), &["4"]))), wrong_version(3));
    assert_eq!(items(apply(store, on(key, read("a", 0, u64::MAX)))).len(), 3);
    assert_eq!(items(apply(store, on(key, Action::Info)))[2], text("0-0"), "no mark shows");
}

fn restore(key: &'static str, payload: Bytes, existing: Existing) -> Dump {
    Dump::Restore { key: key.into(), payload, expiry: Expiry::Never, existing }
}

/// Replaces `log` by a copy of it, which is made in one of the two ways.
fn move_log(store: &mut Store, is_dumped: bool) {
    if is_dumped {
        let payload = bytes(&apply(store, Dump::Whole { key: "log".into() }));
        assert_eq!(apply(store, restore("{log}copy", payload, Existing::Replace)), Reply::Done);
    } else {
        apply(store, Command::Copy { from: "log".into(), to: "{log}copy".into(), replace: true });
    }
    apply(
        store,
        Command::Rename { from: "{log}copy".into(), to: "log".into(), only_if_missing: false },
    );
}

fn erase(stream: &str, count: u64) -> Command {
    on("log", Action::EraseForGood { stream: stream.to_owned().into(), count })
}

#[test]
fn events_are_read_by_stream_and_in_the_order_of_the_log() {
    let mut store = with_log();
    let second = vec![Reply::Integer(2), text("7-1"), text("2"), text("type"), text("data of 2")];
    assert_eq!(items(apply(&mut store, on("log", read("a", 2, 1)))), [Reply::List(second)]);
    for (key, stream, from, length) in
        [("log", "ab", 0, 1), ("log", "a", 4, 0), ("log", "b", 1, 0), ("none", "a", 1, 0)]
    {
        assert_eq!(items(apply(&mut store, on(key, read(stream, from, u64::MAX)))).len(), length);
    }
    let all = Action::Range { from: Id::ZERO, to: Id::MAX, count: u64::MAX, reversed: false };
    let fields = ["stream", "ab", "version", "1", "id", "1", "type", "type", "data", "data of 1"];
    let third = Reply::List(vec![text("7-2"), Reply::List(fields.map(text).into())]);
    assert_eq!(items(apply(&mut store, on("log", all)))[2], third);
}

#[test]
fn a_repeat_and_a_refused_command_change_nothing() {
    let mut store = with_log();
    let before = digest(&mut store);
    let long = |bytes: usize| Bytes::from(vec![0; bytes + 1]);
    let many = (0..=APPENDED_EVENTS_MAX).map(|id| event(&id.to_string())).collect();
    let set_id = Action::SetId { last_id: Id::MAX, entries_added: None, max_deleted_id: None };
    for (action, reply) in [
        (append("a", Some(0), &["1", "2"]), receipt(2, "7-1")),
        (append("a", None, &["3"]), receipt(3, "7-3")),
        (append("a", Some(3), &["3"]), receipt(3, "7-3")),
        (append("a", Some(2), &["4"]), wrong_version(3)),
        (append("a", Some(0), &["4"]), wrong_version(3)),
        (append("b", Some(1), &["4"]), wrong_version(0)),
    ] {
        assert_eq!(apply(&mut store, on("log", action)), reply);
    }
    for (action, refusal) in [
        (append("a", None, &["3", "4"]), StreamRefusal::PartialRepeat),
        (append("a", None, &["4", "3"]), StreamRefusal::PartialRepeat),
        (append("a", None, &["1", "3"]), StreamRefusal::PartialRepeat),
        (append("a", None, &["2", "1"]), StreamRefusal::PartialRepeat),
        (append("a", None, &["4", "4"]), StreamRefusal::IdRepeated),
        (append_one(Event { data: "other".into(), ..event("1") }), StreamRefusal::IdReused),
        (append_one(Event { kind: "other".into(), ..event("1") }), StreamRefusal::IdReused),
        (
            append_one(Event { data: long(EVENT_DATA_BYTES_MAX), ..event("4") }),
            StreamRefusal::EventTooLong,
        ),
        (
            append_one(Event { id: long(EVENT_NAME_BYTES_MAX), ..event("4") }),
            StreamRefusal::EventName,
        ),
        (append("", None, &["4"]), StreamRefusal::EventName),
        (append("a", None, &[]), StreamRefusal::TooManyEvents),
        (
            Action::Append { stream: "c".into(), expected: None, events: many },
            StreamRefusal::TooManyEvents,
        ),
        (add(&[("f", "v")]), StreamRefusal::AppendOnly),
        (Action::Delete { ids: vec![Id { ms: 7, sequence: 0 }] }, StreamRefusal::AppendOnly),
        (Action::Trim(Trim { length: 0, min_id: None, limit: 9 }), StreamRefusal::AppendOnly),
        (set_id, StreamRefusal::AppendOnly),
    ] {
        assert_eq!(apply(&mut store, on("log", action)), refused(refusal));
    }
    assert_eq!(apply(&mut store, on("none", append("a", Some(1), &["1"]))), wrong_version(0));
    assert_eq!(digest(&mut store), before);
}

#[test]
fn only_a_stream_that_never_had_an_entry_becomes_a_log() {
    let mut store = Store::in_memory();
    let position = GroupPosition { id: None, entries_read: None };
    let action = GroupAction::Create { position, creates_stream: true };
    apply(&mut store, Stream::Group { key: "log".into(), group: "group".into(), action });
    assert_eq!(apply(&mut store, on("log", read("a", 1, 9))), Reply::List(Vec::new()));
    assert_eq!(apply(&mut store, on("log", append("a", Some(0), &["1"]))), receipt(1, "7-0"));
    let (group, consumer, streams) = ("group".into(), "ann".into(), vec![("log".into(), None)]);
    let consume = Stream::ReadGroup { group, consumer, streams, count: 9, needs_ack: true };
    assert_ne!(items(apply(&mut store, consume))[0], Reply::List(Vec::new()));

    apply(&mut store, on("plain", add(&[("f", "v")])));
    apply(&mut store, on("plain", Action::Trim(Trim { length: 0, min_id: None, limit: 9 })));
    for action in [append("a", None, &["1"]), read("a", 1, 9)] {
        assert_eq!(apply(&mut store, on("plain", action)), refused(StreamRefusal::NotALog));
    }
}

#[test]
fn a_log_stays_a_log_wherever_it_is_copied() {
    let mut store = with_log();
    apply(&mut store, Command::Copy { from: "log".into(), to: "copy".into(), replace: false });
    assert_is_the_log(&mut store, "copy");
    for (from, to) in [("copy", "{copy}2"), ("{copy}2", "renamed")] {
        let (from_key, to_key) = (from.into(), to.into());
        apply(&mut store, Command::Rename { from: from_key, to: to_key, only_if_missing: false });
        assert_is_the_log(&mut store, to);
    }
    let other = Database::all().nth(1).expect("there are several");
    apply(&mut store, Command::Move { key: "renamed".into(), database: other });
    let moved = apply(&mut store, on("renamed", append("a", Some(0), &["4"])).in_database(other));
    assert_eq!(moved, wrong_version(3));

    let payload = bytes(&apply(&mut store, Dump::Whole { key: "log".into() }));
    apply(&mut store, restore("restored", payload.clone(), Existing::Refuse));
    assert_is_the_log(&mut store, "restored");
    assert_eq!(bytes(&apply(&mut store, Dump::Whole { key: "restored".into() })), payload);

    store.commit();
    let mut child = copy_of(&mut store, SlotRange::ALL);
    assert_is_the_log(&mut child, "log");
    assert_is_the_log(&mut Store::open(store.into_engine()).expect("it is whole"), "log");
}

#[test]
fn a_log_that_arrives_in_parts_is_one_after_the_last() {
    let mut store = Store::in_memory();
    let large =
        |id: usize| Event { data: vec![0; EVENT_DATA_BYTES_MAX].into(), ..event(&id.to_string()) };
    let count = PART_BYTES / EVENT_DATA_BYTES_MAX + 1;
    (0..count).for_each(|id| drop(apply(&mut store, on("log", append_one(large(id))))));
    let first = items(apply(&mut store, Dump::Part { key: "log".into(), from: Bytes::new() }));
    let last = items(apply(&mut store, Dump::Part { key: "log".into(), from: bytes(&first[4]) }));
    apply(&mut store, restore("copy", bytes(&first[3]), Existing::Replace));
    let repeat = on("copy", append_one(large(0)));
    assert_eq!(apply(&mut store, repeat.clone()), refused(StreamRefusal::NotALog));
    apply(&mut store, restore("copy", bytes(&last[3]), Existing::Extend));
    assert_eq!(apply(&mut store, repeat), receipt(1, "7-0"));
    assert_eq!(
        apply(&mut store, on("copy", append("a", Some(0), &["x"]))),
        wrong_version(count as i64)
    );

    let mut short = with_log();
    let extended = apply(&mut short, restore("log", bytes(&last[3]), Existing::Extend));
    assert_eq!(extended, refused(StreamRefusal::AppendOnly));
}

#[test]
fn a_stream_that_only_looks_like_a_log_stays_plain() {
    let mut store = Store::in_memory();
    let fields = [("stream", "a"), ("version", "1"), ("id", "1"), ("type", "t"), ("data", "")];
    apply(&mut store, on("plain", add(&fields)));
    let payload = bytes(&apply(&mut store, Dump::Whole { key: "plain".into() }));
    apply(&mut store, restore("restored", payload, Existing::Refuse));
    assert_eq!(apply(&mut store, on("restored", read("a", 1, 9))), refused(StreamRefusal::NotALog));
    assert_eq!(apply(&mut store, on("restored", add(&fields))), text("7-1"));
}

#[test]
fn below_its_level_a_log_is_restored_as_older_versions_do() {
    assert_eq!(on("log", append("a", None, &["1"])).level(), StoreLevel::Packed);
    let payload = bytes(&apply(&mut with_log(), Dump::Whole { key: "log".into() }));
    let is_early = |payload: &Bytes, level| {
        Command::from(restore("log", payload.clone(), Existing::Refuse)).restores_too_early(level)
    };
    assert!(is_early(&payload, StoreLevel::CrossShard) && !is_early(&payload, StoreLevel::Packed));
    let mut old = Store::open(AnyEngine::in_memory()).expect("it is empty");
    old.own(&[SlotRange::ALL]).expect("memory can be read");
    apply(&mut old, Command::RaiseLevel(StoreLevel::CrossShard));
    apply(&mut old, on("other", add(&[("EVNT", "EVNT")])));
    let plain = bytes(&apply(&mut old, Dump::Whole { key: "other".into() }));
    assert!(!is_early(&plain, StoreLevel::CrossShard));
    for key in ["changed", "kept"] {
        apply(&mut old, restore(key, payload.clone(), Existing::Refuse));
    }
    assert_eq!(apply(&mut old, on("changed", add(&[("f", "v")]))), text("7-4"));

    apply(&mut old, Command::RaiseLevel(StoreLevel::Packed));
    for (from, to) in [("changed", "plain"), ("kept", "log")] {
        apply(&mut old, Command::Copy { from: from.into(), to: to.into(), replace: false });
    }
    assert_is_the_log(&mut old, "log");
    assert_eq!(apply(&mut old, on("plain", read("a", 1, 9))), refused(StreamRefusal::NotALog));
}

#[test]
fn a_log_is_never_evicted_and_its_deletion_frees_all() {
    let mut store = with_log();
    apply(&mut store, configure(1, Policy::AllKeysLru));
    assert!(counted(&mut store) > 0);
    let version = bytes(&apply(&mut store, Command::Version { key: "log".into() }));
    let evict = Eviction::Evict { victims: vec![("log".into(), Some(version))] };
    assert_eq!(apply(&mut store, evict), Reply::Integer(0));
    let full = Evictor::new(NOW).carry_out(&mut store, NOW, on("log", append("a", None, &["4"])));
    assert_eq!(full, Ok(Reply::Refused(Refusal::OutOfMemory)));
    assert_eq!(items(apply(&mut store, on("log", read("a", 1, 9)))).len(), 3);

    apply(&mut store, Command::Delete { keys: vec!["log".into()] });
    assert_eq!(counted(&mut store), 0);
    assert_eq!(apply(&mut store, on("log", append("a", Some(0), &["3"]))), receipt(1, "7-0"));
}

#[test]
fn an_append_ends_a_watch_and_its_repeat_does_not() {
    let mut store = with_log();
    for (id, is_watch_ended) in [("3", false), ("4", true)] {
        let version = bytes(&apply(&mut store, Command::Watch { key: "log".into() }));
        apply(&mut store, on("log", append("a", None, &[id])));
        let versions = vec![("log".into(), Some(version))];
        let guarded = Command::Guarded { versions, commands: vec![on("log", Action::Length)] };
        assert_eq!(apply(&mut store, guarded) == Reply::Missing, is_watch_ended);
    }
}
