//! Hashes, lists, sets and sorted sets: beside a plain model, and what becomes of the elements of values that are gone.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proptest::prelude::*;
use quorate_engine::{AnyEngine, Engine, MemoryDisk, MemoryEngine, View};
use quorate_redis::collection::{Collection, End, HashAction, ListAction, Named, Part};
use quorate_redis::command::{ExpireCondition, Expiry, Kind, UnixMillis};
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange, Store};

const NOW: UnixMillis = UnixMillis(1);

#[track_caller]
fn apply(store: &mut Store, command: Command) -> Reply {
    store.apply(NOW, command).expect("the engine can be read")
}

fn set_fields(key: &'static str, fields: std::ops::Range<u32>) -> Command {
    let fields = fields.map(|field| (format!("field {field}").into(), "value".into())).collect();
    let action = HashAction::Set { fields, only_if_missing: false };
    Command::Collection(Collection::Hash { key: key.into(), action })
}

fn named(kind: Kind, key: &'static str, action: Named) -> Command {
    Command::Collection(Collection::Named { kind, key: key.into(), action })
}

fn length(store: &mut Store, key: &'static str) -> Reply {
    apply(store, named(Kind::Hash, key, Named::Length))
}

fn list(action: ListAction) -> Command {
    Command::Collection(Collection::List { key: "list".into(), action })
}

fn items(store: &mut Store) -> Vec<u8> {
    let Reply::List(items) = apply(store, list(ListAction::Range { start: 0, end: -1 })) else {
        panic!("a range is a list");
    };
    let item = |reply| if let Reply::Value(item) = reply { item[0] } else { panic!("a value") };
    items.into_iter().map(item).collect()
}

/// How many records the engine holds, those of the store itself and of the number of keys left out.
fn records(mut store: Store) -> usize {
    store.commit();
    store.into_engine().view().scan(..).count() - 1
}

#[derive(Clone, Debug)]
enum Step {
    Push(End, Vec<u8>),
    Pop(End, u64),
    Insert(u8, bool),
    Remove(i64, u8),
    Trim(i64, i64),
    Set(i64),
}

fn step() -> impl Strategy<Value = Step> {
    let end = || prop_oneof![Just(End::First), Just(End::Last)];
    prop_oneof![
        3 => (end(), prop::collection::vec(0..5_u8, 1..90)).prop_map(|(end, it)| Step::Push(end, it)),
        2 => (end(), 0..4_u64).prop_map(|(end, count)| Step::Pop(end, count)),
        2 => (0..6_u8, any::<bool>()).prop_map(|(pivot, behind)| Step::Insert(pivot, behind)),
        2 => (-3..4_i64, 0..6_u8).prop_map(|(count, value)| Step::Remove(count, value)),
        1 => (-90..90_i64, -90..90_i64).prop_map(|(start, end)| Step::Trim(start, end)),
        1 => (-9..9_i64).prop_map(Step::Set),
    ]
}

/// Does to a vector what a command does to a list.
fn model(list: &mut Vec<u8>, step: &Step) {
    match step {
        Step::Push(End::First, items) => items.iter().for_each(|item| list.insert(0, *item)),
        Step::Push(End::Last, items) => list.extend(items),
        Step::Pop(End::First, count) => drop(list.drain(..list.len().min(*count as usize))),
        Step::Pop(End::Last, count) => list.truncate(list.len().saturating_sub(*count as usize)),
        Step::Insert(pivot, behind) => {
            if let Some(at) = list.iter().position(|item| item == pivot) {
                list.insert(at + usize::from(*behind), 9);
            }
        }
        Step::Remove(count, value) => {
            let mut left = if *count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
            let mut keep = |item: &u8| {
                let goes = item == value && left > 0;
                left -= usize::from(goes);
                !goes
            };
            if *count < 0 {
                list.reverse();
                list.retain(&mut keep);
                list.reverse();
            } else {
                list.retain(&mut keep);
            }
        }
        Step::Trim(start, end) => {
            let place = |at: i64| if at < 0 { at + list.len() as i64 } else { at };
            let (start, end) = (place(*start).max(0) as usize, (place(*end) + 1).max(0) as usize);
            *list = list.iter().copied().take(end).skip(start).collect();
        }
        Step::Set(index) => {
            let index = if *index < 0 { index + list.len() as i64 } else { *index };
            if let Some(item) = usize::try_from(index).ok().and_then(|index| list.get_mut(index)) {
                *item = 8;
            }
        }
    }
}

fn command(step: &Step) -> Command {
    let bytes = |item: u8| Bytes::copy_from_slice(&[item]);
    list(match step.clone() {
        Step::Push(to, values) => {
            let values = values.into_iter().map(bytes).collect();
            ListAction::Push { values, to, only_if_exists: false }
        }
        Step::Pop(from, count) => {
            let (kind, keys) = (Kind::List, vec!["list".into()]);
            return Command::Collection(Collection::Pop { kind, keys, from, count });
        }
        Step::Insert(pivot, is_behind) => {
            ListAction::Insert { pivot: bytes(pivot), value: bytes(9), is_behind }
        }
        Step::Remove(count, value) => ListAction::Remove { count, value: bytes(value) },
        Step::Trim(start, end) => ListAction::Trim { start, end },
        Step::Set(index) => ListAction::Set { index, value: bytes(8) },
    })
}

proptest! {
    #[test]
    fn a_list_is_as_a_vector(steps in prop::collection::vec(step(), 1..30)) {
        let mut store = Store::in_memory();
        let mut expected = Vec::new();
        for step in &steps {
            apply(&mut store, command(step));
            model(&mut expected, step);
            prop_assert_eq!(items(&mut store), expected.clone(), "after {:?}", step);
            store.commit();
        }
        apply(&mut store, Command::Delete { keys: vec!["list".into()] });
        apply(&mut store, Command::Tick);
        prop_assert_eq!(records(store), 0, "no element stays behind");
    }
}

#[test]
fn a_large_value_goes_immediately_and_its_elements_in_steps() {
    let later = Expiry::At(UnixMillis(2));
    let expire = |key: &'static str| Command::Expire {
        key: key.into(),
        expiry: later,
        condition: ExpireCondition::default(),
    };
    let disk = MemoryDisk::new();
    let mut store = Store::open(MemoryEngine::open(disk.clone()).into()).unwrap();
    store.own(&[SlotRange::ALL]).unwrap();
    for key in ["deleted", "expired", "replaced", "moved"] {
        apply(&mut store, set_fields(key, 0..3000));
    }
    store.commit();
    apply(&mut store, expire("expired"));
    apply(&mut store, Command::Delete { keys: vec!["deleted".into()] });
    let (from, to) = ("moved".into(), "replaced".into());
    apply(&mut store, Command::Rename { from, to, only_if_missing: false });
    store.apply(UnixMillis(2), Command::Version { key: "x".into() }).unwrap();
    for (key, fields) in [("deleted", 0), ("expired", 0), ("replaced", 3000), ("moved", 0)] {
        assert_eq!(length(&mut store, key), Reply::Integer(fields), "{key}");
    }
    assert_eq!(store.keys(), 1);
    store.commit_with(b"here");
    store.flush();
    store.poll().unwrap();

    // What is left is found again after a restart, also in slots without keys.
    let mut store = Store::open(MemoryEngine::open(disk).into()).unwrap();
    assert!(store.next_removal().is_some());
    apply(&mut store, set_fields("deleted", 0..1));
    for _ in 0..3 {
        apply(&mut store, Command::Tick);
    }
    assert_eq!(store.next_removal(), None);
    assert_eq!(length(&mut store, "deleted"), Reply::Integer(1));
    // Two values with 3,001 fields, and the numbers of keys of their slots.
    assert_eq!(records(store), 3001 + 2 + 2);
}

#[test]
fn elements_go_with_their_slot_and_into_snapshots() {
    let mut store = Store::in_memory();
    apply(&mut store, set_fields("gone", 0..600));
    apply(&mut store, set_fields("hash", 0..600));
    apply(&mut store, Command::Delete { keys: vec!["gone".into()] });
    let slot = Slot::of(b"hash");
    let upper = SlotRange { first: slot, last: Slot::LAST };
    let lower = SlotRange { first: Slot::FIRST, last: Slot::new(slot.number() - 1).unwrap() };
    let mut copy = store.copy(&[upper], (0, b"child"), 1000).unwrap();
    let mut child = Store::open(AnyEngine::in_memory()).unwrap();
    let mut import = child.import().unwrap();
    while let Some(chunk) = copy.read().unwrap() {
        import.add(&chunk).unwrap();
    }
    child.adopt(import).unwrap();
    store.own(&[lower]).unwrap();
    // New values must not get the id of one that was copied.
    for key in ["{hash}1", "{hash}2", "{hash}3"] {
        apply(&mut child, set_fields(key, 0..520));
        assert_eq!(length(&mut child, key), Reply::Integer(520));
    }
    for _ in 0..3 {
        apply(&mut store, Command::Tick);
        apply(&mut child, Command::Tick);
    }
    assert_eq!(records(store), 0);
    assert_eq!(records(child), 600 + 3 * 520 + 4 + 1);
}

#[test]
fn a_sample_is_the_same_on_every_replica_and_leaves_nothing_out() {
    for size in [10, 100, 1000] {
        let mut store = Store::in_memory();
        apply(&mut store, set_fields("hash", 0..size));
        let sample = |count, seed| {
            let action = Named::Sample { count, seed, part: Part::Names };
            let Reply::List(names) = store.read(NOW, &named(Kind::Hash, "hash", action)).unwrap()
            else {
                panic!("a sample is a list");
            };
            let name = |reply| if let Reply::Value(name) = reply { name } else { panic!("a name") };
            names.into_iter().map(name).collect::<Vec<Bytes>>()
        };
        assert_eq!(sample(7, 3), sample(7, 3));
        assert_ne!(sample(7, 3), sample(7, 4));
        let different = |names: Vec<Bytes>| BTreeSet::from_iter(names).len() as u32;
        assert_eq!(different(sample(7, 5)), 7);
        assert_eq!(different(sample(i64::MAX, 5)), size);
        assert_eq!(sample(-2000, 5).len(), 2000);
        let mut times = BTreeMap::<Bytes, u32>::new();
        for seed in 0..u64::from(size) * 20 {
            *times.entry(sample(1, seed).remove(0)).or_default() += 1;
        }
        assert_eq!(times.len() as u32, size, "each is found");
        let most = times.values().max().unwrap();
        assert!(*most < 80, "one of {size} was found {most} times instead of 20");
    }
}

#[test]
fn a_watched_value_that_has_changed_stops_a_transaction() {
    let mut store = Store::in_memory();
    apply(&mut store, set_fields("hash", 0..2));
    let version = |store: &Store| match store.read(NOW, &Command::Version { key: "hash".into() }) {
        Ok(Reply::Value(version)) => Some(version),
        _ => None,
    };
    let guarded = |version: &Option<Bytes>| Command::Guarded {
        versions: vec![("hash".into(), version.clone()), ("none".into(), None)],
        commands: vec![Command::Increment { key: "n".into(), by: 1 }],
    };
    let before = version(&store);
    let done = Reply::List(vec![Reply::Integer(1)]);
    assert_eq!(apply(&mut store, guarded(&before)), done);
    apply(&mut store, set_fields("hash", 0..1));
    assert_eq!(apply(&mut store, guarded(&before)), Reply::Missing);
    let now = version(&store);
    assert_eq!(apply(&mut store, guarded(&now)), Reply::List(vec![Reply::Integer(2)]));
    apply(&mut store, set_fields("none", 0..1));
    assert_eq!(apply(&mut store, guarded(&now)), Reply::Missing);
}

#[test]
fn a_value_of_another_type_is_refused_and_stays() {
    let mut store = Store::in_memory();
    apply(&mut store, set_fields("list", 0..1));
    let wrong = Reply::Refused(Refusal::WrongType);
    assert_eq!(apply(&mut store, list(ListAction::Length)), wrong);
    assert_eq!(apply(&mut store, Command::Get { key: "list".into() }), wrong);
    assert_eq!(apply(&mut store, Command::Append { key: "list".into(), value: "x".into() }), wrong);
    let many = Command::GetMany { keys: vec!["list".into()] };
    assert_eq!(apply(&mut store, many), Reply::List(vec![Reply::Missing]));
    assert_eq!(length(&mut store, "list"), Reply::Integer(1));
}

/// Names of eight bytes that all have one CRC-32C. The checksum is linear, so there are 32 changes, each of which leaves it
/// as it is.
fn names_of_one_hash(count: u32) -> Vec<Bytes> {
    let crc = |bits: u64| crc32c::crc32c(&bits.to_le_bytes()) ^ crc32c::crc32c(&[0; 8]);
    let (mut rows, mut changes) = (Vec::<(u32, u64)>::new(), Vec::new());
    for bit in 0..64 {
        let (mut sum, mut bits) = (crc(1 << bit), 1_u64 << bit);
        for (row, of) in &rows {
            if sum ^ row < sum {
                (sum, bits) = (sum ^ row, bits ^ of);
            }
        }
        if sum == 0 { changes.push(bits) } else { rows.push((sum, bits)) }
    }
    let name = |number: u32| {
        let chosen = (0..changes.len()).filter(|place| (number >> place) & 1 == 1);
        chosen.fold(0, |name, place| name ^ changes[place])
    };
    (0..count).map(|number| Bytes::copy_from_slice(&name(number).to_le_bytes())).collect()
}

#[test]
fn names_that_hide_each_other_from_chance_are_found_in_order() {
    let names = names_of_one_hash(200);
    assert!(names.iter().all(|name| crc32c::crc32c(name) == crc32c::crc32c(&names[0])));
    let mut store = Store::in_memory();
    let fields = names.iter().map(|name| (name.clone(), Bytes::new())).collect();
    let action = HashAction::Set { fields, only_if_missing: false };
    apply(&mut store, Command::Collection(Collection::Hash { key: "hash".into(), action }));
    let action = Named::Sample { count: 50, seed: 1, part: Part::Names };
    let sampled = apply(&mut store, named(Kind::Hash, "hash", action));
    let Reply::List(sampled) = sampled else { panic!("a sample is a list") };
    let different: BTreeSet<String> = sampled.iter().map(|name| format!("{name:?}")).collect();
    assert_eq!((sampled.len(), different.len()), (50, 50));
}

#[test]
fn a_batch_of_long_commands_ends_early_and_a_transaction_refuses_them() {
    let mut store = crate::limits::old_store();
    for _ in 0..6 {
        let values = vec![Bytes::from("x"); 100_000];
        apply(&mut store, list(ListAction::Push { values, to: End::Last, only_if_exists: false }));
    }
    let find = || list(ListAction::Find { value: "y".into(), rank: 1, count: 1, limit: 0 });
    let nothing = Reply::List(Vec::new());
    let all = vec![find(), find(), find(), find()];
    let some = Reply::List(vec![nothing.clone(), nothing.clone()]);
    assert_eq!(apply(&mut store, Command::Batch(all.clone())), some);
    let refused = Reply::Refused(Refusal::TooManyElements);
    let told = Reply::List(vec![nothing.clone(), nothing, refused.clone(), refused]);
    assert_eq!(apply(&mut store, Command::Transaction(all.clone())), told);
    apply(&mut store, Command::RaiseLevel(quorate_redis::StoreLevel::Bounded));
    assert_eq!(
        apply(&mut store, Command::Transaction(all)),
        Reply::Refused(Refusal::TransactionTooLong)
    );
}
