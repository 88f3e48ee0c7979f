//! The store of a shard: time, slots, splits, snapshots and failures of its engine.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_engine::{AnyEngine, MemoryDisk, MemoryEngine, View};
use quorate_redis::command::{Expiry, ONLY_LIVE, Scan, Set, SetCondition, UnixMillis};
use quorate_redis::slot::Position;
use quorate_redis::store::snapshot::SnapshotError;
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange, Store};

const LOWER: SlotRange = SlotRange { first: Slot::FIRST, last: SLOT_8191 };
const UPPER: SlotRange = SlotRange { first: SLOT_8192, last: Slot::LAST };
const SLOT_8191: Slot = Slot::new(8191).unwrap();
const SLOT_8192: Slot = Slot::new(8192).unwrap();

fn key(number: u64) -> Bytes {
    format!("key:{number}").into()
}

fn set(key: impl Into<Bytes>, value: &str, expiry: Expiry) -> Command {
    Command::Set(Set {
        key: key.into(),
        value: value.to_owned().into(),
        expiry,
        condition: SetCondition::Always,
        gives_old: false,
    })
}

fn get(key: impl Into<Bytes>) -> Command {
    Command::Get { key: key.into() }
}

fn value(text: &str) -> Reply {
    Reply::Value(text.to_owned().into())
}

#[track_caller]
fn apply(store: &mut Store, at: u64, command: Command) -> Reply {
    store.apply(UnixMillis(at), command).expect("the engine can be read")
}

#[track_caller]
fn read(store: &Store, at: u64, command: &Command) -> Reply {
    store.read(UnixMillis(at), command).expect("the engine can be read")
}

/// All keys with their values at a time, by walks of `limit` keys.
fn contents(store: &Store, at: u64, limit: u32) -> BTreeMap<Bytes, Reply> {
    let mut found = BTreeMap::new();
    for slots in store.slots() {
        let mut next = Some(Position::before_slot(slots.first));
        while let Some(from) = next {
            let scan = Scan { from, upto: slots.last, limit, pattern: None, kind: None };
            let Reply::Keys { keys, next: behind } = read(store, at, &Command::Scan(scan)) else {
                panic!("a scan answers keys");
            };
            assert!(behind.is_none_or(|behind| behind > from), "a walk gets on");
            next = behind;
            for key in keys {
                let value = read(store, at, &get(key.clone()));
                assert_eq!(found.insert(key, value), None, "no key is found twice");
            }
        }
    }
    found
}

#[test]
fn a_key_is_gone_from_its_deadline_on_and_removed_in_steps() {
    let mut store = Store::in_memory();
    for number in 0..1000 {
        apply(&mut store, 0, set(key(number), "1", Expiry::In(100)));
    }
    apply(&mut store, 0, set("stays", "1", Expiry::Never));
    assert_eq!(read(&store, 99, &get(key(1))), value("1"));
    assert_eq!(read(&store, 100, &get(key(1))), Reply::Missing);
    assert_eq!(contents(&store, 100, 10).len(), 1);
    assert_eq!(store.next_removal(), Some(UnixMillis(100)));

    apply(&mut store, 100, get("stays"));
    assert!((900..1001).contains(&store.keys()), "a command removes some: {}", store.keys());
    assert_eq!(read(&store, 0, &get(key(1))), Reply::Missing, "time never goes back");
    apply(&mut store, 0, Command::Tick);
    assert_eq!(store.keys(), 1);
    assert_eq!(store.next_removal(), None);
}

#[test]
fn a_command_for_another_slot_does_not_happen() {
    let mut store = Store::in_memory();
    store.own(&[LOWER]).unwrap();
    let (here, there) = ((0..).map(key), (0..).map(key));
    let here = here.into_iter().find(|key| LOWER.contains(Slot::of(key))).unwrap();
    let there = there.into_iter().find(|key| UPPER.contains(Slot::of(key))).unwrap();
    let moved = Reply::Moved(Slot::of(&there));
    let both = Command::SetMany {
        pairs: vec![(here.clone(), Bytes::new()), (there.clone(), Bytes::new())],
        only_if_none_exists: false,
    };
    assert_eq!(apply(&mut store, 0, both), moved);
    assert_eq!(read(&store, 0, &get(here.clone())), Reply::Missing);
    // The command will be sent again, so the one behind it must not overtake it.
    let batch = [(&here, "1"), (&there, "2"), (&here, "3")];
    let batch = batch.map(|(key, value)| set(key.clone(), value, Expiry::Never));
    let replies = apply(&mut store, 0, Command::Batch(batch.into()));
    assert_eq!(replies, Reply::List(vec![Reply::Done, moved]));
    assert_eq!(read(&store, 0, &get(here)), Reply::Value("1".into()));
}

#[test]
fn a_split_gives_each_half_what_the_whole_had() {
    let mut whole = Store::in_memory();
    let mut old = Store::in_memory();
    let mut new = Store::open(AnyEngine::in_memory()).unwrap();
    let before = |number| set(key(number), "before", Expiry::In(50 + number % 100));
    let after = |number| set(key(number), "after", Expiry::Keep);
    for number in 0..300 {
        apply(&mut whole, number, before(number));
        apply(&mut old, number, before(number));
    }
    let mut copy = old.copy(&[UPPER], (0, b"child"), 100).unwrap();
    let mut import = new.import().unwrap();
    while let Some(chunk) = copy.read().unwrap() {
        assert!(chunk.len() <= 100);
        import.add(&chunk).unwrap();
    }
    new.adopt(import).unwrap();
    assert_eq!((new.applied(), new.slots()), (&b"child"[..], &[UPPER][..]));
    for number in 200..400 {
        apply(&mut whole, 300, after(number));
        apply(&mut old, 300, after(number));
        apply(&mut new, 300, after(number));
    }
    old.own(&[LOWER]).unwrap();
    let mut halves = contents(&old, 320, 7);
    halves.extend(contents(&new, 320, 1));
    assert_eq!(halves, contents(&whole, 320, 1000));
    assert!(halves.len() > 100);
}

#[test]
fn halves_that_share_have_the_records_of_copies_and_nothing_to_remove() {
    let mut old = Store::in_memory();
    for number in 0..300 {
        let expiry = if number % 2 == 0 { Expiry::In(50 + number) } else { Expiry::Never };
        apply(&mut old, 0, set(key(number), "value", expiry));
    }
    let copy = |store: &mut Store, slots| {
        let (mut reader, mut new) =
            (store.copy(&[slots], (0, b"note"), 100).unwrap(), Store::in_memory());
        let mut import = new.import().unwrap();
        while let Some(chunk) = reader.read().unwrap() {
            import.add(&chunk).unwrap();
        }
        new.adopt(import).unwrap();
        new
    };
    let copies = [LOWER, UPPER].map(|slots| copy(&mut old, slots));
    let (shared, mut engine) = (old.share(UPPER, (0, b"note")), AnyEngine::in_memory());
    old.keep_only(LOWER).unwrap();
    old.commit_with(b"note");
    shared.fill(&mut engine).unwrap();
    let mut new = Store::open(engine).unwrap();
    shared.pass_deadlines_to(&mut new);
    for (mut half, copy) in [old, new].into_iter().zip(copies) {
        assert!(half.engine().scan(..).eq(copy.engine().scan(..)));
        assert_eq!(half.keys_in(SlotRange::ALL), copy.keys());
        assert!(half.next_removal() >= Some(UnixMillis(50)));
        assert!(half.own(&[SlotRange::ALL]).is_err(), "writes to dropped slots would be lost");
        apply(&mut half, 1_000, Command::Tick);
        half.commit();
        assert_eq!(
            half.keys(),
            contents(&half, 1_000, 1_000).len() as u64,
            "expired keys are removed"
        );
    }
}

#[test]
fn slots_that_were_given_up_come_back_empty() {
    let disk = MemoryDisk::new();
    let mut store = Store::open(MemoryEngine::open(disk.clone()).into()).unwrap();
    store.own(&[SlotRange::ALL]).unwrap();
    for number in 0..1000 {
        apply(&mut store, 0, set(key(number), "1", Expiry::Never));
    }
    store.own(&[LOWER]).unwrap();
    let left = store.keys();
    assert!((400..600).contains(&left), "{left}");
    store.commit_with(b"here");
    store.flush();
    store.poll().unwrap();

    let mut store = Store::open(MemoryEngine::open(disk).into()).unwrap();
    assert_eq!((store.applied(), store.keys()), (&b"here"[..], left));
    assert!(store.keys_in(UPPER) > 0, "they are removed in steps");
    apply(&mut store, 0, Command::Tick);
    let some = store.keys_in(UPPER);
    store.own(&[UPPER]).unwrap();
    assert_eq!((some, store.keys()), (0, 0));
    store.own(&[SlotRange::ALL]).unwrap();
    assert_eq!(contents(&store, 0, 100).len(), 0, "no old key comes back");
    assert_eq!(store.keys(), 0);
}

#[test]
fn a_command_that_the_engine_has_interrupted_leaves_no_trace() {
    let disk = MemoryDisk::new();
    let mut store = Store::open(MemoryEngine::open(disk.clone()).into()).unwrap();
    store.own(&[SlotRange::ALL]).unwrap();
    apply(&mut store, 0, set(key(0), "old", Expiry::Never));
    store.commit();
    let batch = Command::Batch((0..10).map(|it| set(key(it), "new", Expiry::In(9))).collect());
    for uses in 0..10 {
        disk.fail_after(uses);
        assert!(store.apply(UnixMillis(1), batch.clone()).is_err(), "after {uses} reads");
        disk.set_failing(false);
        assert_eq!(contents(&store, 1, 10), BTreeMap::from([(key(0), value("old"))]));
        assert_eq!(store.keys(), 1);
    }
    apply(&mut store, 1, batch);
    assert_eq!((contents(&store, 1, 10).len(), store.keys()), (10, 10));
}

#[test]
fn a_snapshot_is_taken_whole_or_not_at_all() {
    let mut store = Store::in_memory();
    for number in 0..100 {
        apply(&mut store, 5, set(key(number), "value", Expiry::Never));
    }
    store.commit_with(b"there");
    let mut reader = store.snapshot(64).unwrap();
    let start = reader.mark();
    let mut chunks = Vec::new();
    while let Some(chunk) = reader.read().unwrap() {
        chunks.push(chunk);
    }
    reader.rewind(start);
    assert_eq!(reader.read().unwrap().as_ref(), chunks.first());

    let mut other = Store::in_memory();
    let mut import = other.import().unwrap();
    for (number, chunk) in chunks.iter().enumerate() {
        let mut damaged = chunk.to_vec();
        damaged[chunk.len() / 2] ^= 1;
        assert!(import.add(&damaged).is_err());
        assert!(import.add(&[]).is_err());
        import.add(chunk).expect("a damaged chunk can be sent again");
        let repeated = import.add(chunk);
        assert!(
            matches!(repeated, Err(SnapshotError::OutOfOrder { .. })),
            "{number}: {repeated:?}"
        );
    }
    other.adopt(import).unwrap();
    assert_eq!(contents(&other, 5, 10), contents(&store, 5, 10));
    assert_eq!((other.applied(), other.now()), (&b"there"[..], UnixMillis(5)));

    let mut import = other.import().unwrap();
    import.add(&chunks[0]).unwrap();
    let cut = other.adopt(import).unwrap_err();
    assert_eq!(cut, SnapshotError::Truncated { expected: 1 });
    assert_eq!(other.keys(), 100);
}

#[test]
fn what_would_be_too_long_is_refused() {
    let mut store = crate::large::store_below_level_19();
    let refused = |refusal| Reply::Refused(refusal);
    assert_eq!(apply(&mut store, 0, get(vec![0; 40_000])), refused(Refusal::KeyTooLong));
    let set_range = |offset| Command::SetRange { key: key(1), offset, value: "x".into() };
    assert_eq!(apply(&mut store, 0, set_range(u64::MAX)), refused(Refusal::ValueTooLong));
    assert_eq!(apply(&mut store, 0, set_range(16 << 20)), refused(Refusal::ValueTooLong));
    assert_eq!(apply(&mut store, 0, set_range((16 << 20) - 1)), Reply::Integer(16 << 20));
    let many = Command::GetMany { keys: vec![key(1); 3] };
    assert_eq!(read(&store, 0, &many), refused(Refusal::AnswerTooLong));
}

#[test]
fn a_long_batch_ends_early_and_an_old_transaction_refuses_what_is_too_long() {
    let mut store = crate::limits::old_store();
    let long = "x".repeat(9 << 20);
    apply(&mut store, 0, set(key(1), &long, Expiry::Never));
    let commands = [vec![get(key(1)); 4], vec![set(key(2), "2", Expiry::Never)]].concat();
    let Reply::List(replies) = apply(&mut store, 0, Command::Batch(commands.clone())) else {
        panic!("a batch answers a list");
    };
    assert_eq!(replies, vec![value(&long); 2]);
    assert_eq!(read(&store, 0, &get(key(2))), Reply::Missing, "what has no reply did not happen");
    let Reply::List(replies) = apply(&mut store, 0, Command::Transaction(commands)) else {
        panic!("a transaction answers a list");
    };
    let refused = Reply::Refused(Refusal::AnswerTooLong);
    assert_eq!(replies[2..], [refused.clone(), refused, Reply::Done]);
}

/// Two replicas have the same keys, but one of them has yet to remove those that have expired.
fn keeps_replicas_equal(limit: u32) -> bool {
    let (mut quick, mut slow) = (Store::in_memory(), Store::in_memory());
    for number in 0..400 {
        let expiry = if number % 2 == 0 { Expiry::In(100) } else { Expiry::Never };
        for store in [&mut quick, &mut slow] {
            apply(store, 0, set(key(number), "1", expiry));
        }
    }
    apply(&mut quick, 100, Command::Tick);
    assert!(quick.keys() < slow.keys());
    let clear = Command::Clear { from: Position::START, upto: Slot::LAST, limit };
    apply(&mut quick, 100, clear.clone());
    apply(&mut slow, 100, clear);
    contents(&quick, 100, 1000) == contents(&slow, 100, 1000)
}

#[test]
fn where_a_part_of_a_removal_ends_does_not_depend_on_expired_keys() {
    assert!(keeps_replicas_equal(50 | ONLY_LIVE));
    assert!(!keeps_replicas_equal(50), "that is how earlier versions did it");
}

#[test]
fn a_stored_string_does_not_keep_the_buffer_that_it_came_in() {
    let (buffer, mut store) = (Bytes::from(vec![b'x'; 1 << 20]), Store::in_memory());
    let (key, value) = (buffer.slice(..8), buffer.slice(8..16));
    let (expiry, condition) = (Expiry::In(1_000), SetCondition::Always);
    let set = Command::Set(Set { key, value, expiry, condition, gives_old: false });
    store.apply(UnixMillis(1), Command::Batch(vec![set])).unwrap();
    assert!(store.keys() == 1 && buffer.is_unique());
}
