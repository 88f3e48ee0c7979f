//! Fields of hashes that expire: beside a plain model, on replicas that remove them at different times.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_engine::{Engine, View};
use quorate_redis::collection::{Collection, HashAction, Named, Part};
use quorate_redis::command::{Expiry, Kind, SetCondition, UnixMillis};
use quorate_redis::extended::Extended;
use quorate_redis::field_expiry::FieldExpiry;
use quorate_redis::{Command, Reply, Store, wire};

const KEY: &str = "{h}hash";
const OTHER: &str = "{h}other";

fn name(field: u32) -> Bytes {
    format!("field {field}").into()
}

fn named(action: Named) -> Command {
    Command::Collection(Collection::Named { kind: Kind::Hash, key: KEY.into(), action })
}

fn hash(action: HashAction) -> Command {
    Command::Collection(Collection::Hash { key: KEY.into(), action })
}

fn set(fields: impl Iterator<Item = u32>, expiry: Expiry) -> Command {
    let fields = fields.map(|field| (name(field), "0".into())).collect();
    let (if_key, if_fields) = (SetCondition::Always, SetCondition::Always);
    Extended::FieldExpiry(FieldExpiry::Set { key: KEY.into(), fields, expiry, if_key, if_fields })
        .into()
}

fn apply(store: &mut Store, now: u64, command: &Command) -> Reply {
    let command = wire::decode_command(wire::encode_command(command)).expect("it comes back");
    store.apply(UnixMillis(now), command).expect("memory can be read")
}

fn read(store: &Store, now: u64, command: Command) -> Reply {
    store.read(UnixMillis(now), &command).expect("memory can be read")
}

/// Ticks until nothing is left to be removed, and returns how often.
fn remove_all(store: &mut Store, now: u64) -> u32 {
    let mut ticks = 0;
    while store.next_removal().is_some_and(|due| due.0 <= now) {
        apply(store, now, &Command::Tick);
        ticks += 1;
    }
    ticks
}

fn records(mut store: Store) -> usize {
    store.commit();
    store.into_engine().view().scan(..).count()
}

/// The value and the deadline of each field.
type Model = BTreeMap<Bytes, (i64, Option<u64>)>;

/// Changes the model. Returns the command that does the same, and its reply where the model knows it.
fn step(model: &mut Model, now: u64, (kind, field, ms): (u8, u32, u64)) -> (Command, Option<i64>) {
    let (key, names) = (Bytes::from(KEY), vec![name(field)]);
    let was_there = i64::from(model.contains_key(&names[0]));
    match kind {
        0..3 => {
            model.extend((field..field + 150).map(|field| (name(field), (0, Some(now + ms)))));
            (set(field..field + 150, Expiry::In(ms)), Some(1))
        }
        3 | 4 => {
            let only_if_missing = kind == 4;
            if !only_if_missing || was_there == 0 {
                model.insert(name(field), (7, None));
            }
            let fields = vec![(name(field), "7".into())];
            (hash(HashAction::Set { fields, only_if_missing }), Some(1 - was_there))
        }
        5 => {
            let (value, _) = model.entry(name(field)).or_default();
            *value += 1;
            (hash(HashAction::Increment { field: name(field), by: 1 }), Some(*value))
        }
        6 => {
            model.remove(&names[0]);
            (named(Named::Remove { names }), Some(was_there))
        }
        7 | 8 => {
            let deadline = (kind == 7).then_some(now + ms);
            model.entry(name(field)).and_modify(|field| field.1 = deadline);
            let expiry = deadline.map_or(Expiry::Never, |time| Expiry::At(UnixMillis(time)));
            (Extended::FieldExpiry(FieldExpiry::Get { key, names, expiry }).into(), None)
        }
        _ => {
            let copy = Command::Copy { from: key.clone(), to: OTHER.into(), replace: true };
            let back = Command::Rename { from: OTHER.into(), to: key, only_if_missing: false };
            (Command::Transaction(vec![copy, back]), None)
        }
    }
}

fn check(store: &Store, now: u64, model: &Model) {
    assert_eq!(read(store, now, named(Named::Length)), Reply::Integer(model.len() as i64));
    let exists = read(store, now, Command::Exists { keys: vec![KEY.into()] });
    assert_eq!(exists, Reply::Integer(i64::from(!model.is_empty())));
    let Reply::List(all) = read(store, now, named(Named::All { part: Part::Both })) else {
        panic!("the fields are a list");
    };
    assert_eq!(all.len(), 2 * model.len());
    for pair in all.chunks(2) {
        let Reply::Value(name) = &pair[0] else { panic!("a name is a string") };
        assert_eq!(pair[1], Reply::Value(model[name].0.to_string().into()));
    }
    let names: Vec<Bytes> = (0..200).step_by(13).map(name).collect();
    let time = |name| model.get(name).map_or(-2, |field| field.1.map_or(-1, |it| it as i64));
    let expected = Reply::List(names.iter().map(time).map(Reply::Integer).collect());
    let times = FieldExpiry::Times { key: KEY.into(), names, is_relative: false };
    assert_eq!(read(store, now, Extended::FieldExpiry(times).into()), expected);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn no_answer_depends_on_when_expired_fields_are_removed(
        steps in prop::collection::vec(((0..10_u8, 0..60_u32, 0..12_u64), 0..5_u64), 1..25),
    ) {
        let (mut early, mut late) = (Store::in_memory(), Store::in_memory());
        let (mut model, mut now) = (Model::new(), 1);
        for (choice, pause) in steps {
            let (command, expected) = step(&mut model, now, choice);
            let reply = apply(&mut late, now, &command);
            prop_assert_eq!(&apply(&mut early, now, &command), &reply);
            prop_assert!(expected.is_none_or(|number| reply == Reply::Integer(number)));
            now += pause;
            model.retain(|_, (_, deadline)| deadline.is_none_or(|deadline| deadline > now));
            remove_all(&mut early, now);
            check(&early, now, &model);
            check(&late, now, &model);
            for command in [
                Command::Version { key: KEY.into() },
                Command::Describe { key: KEY.into() },
                named(Named::Page { from: 0, limit: 5, pattern: None }),
                named(Named::Sample { count: 3, seed: now, part: Part::Both }),
            ] {
                prop_assert_eq!(read(&early, now, command.clone()), read(&late, now, command));
            }
        }
        remove_all(&mut late, now + 100);
        model.retain(|_, (_, deadline)| deadline.is_none());
        // The store's own record, and with a hash its record and that of its slot. One that never had a deadline is packed.
        let expected = if model.is_empty() { [1, 1] } else { [3, 3 + model.len()] };
        prop_assert!(expected.contains(&records(late)));
    }
}

#[test]
fn many_fields_expire_at_one_moment_and_are_removed_in_steps() {
    let mut store = Store::in_memory();
    apply(&mut store, 1, &set(0..1, Expiry::Never));
    apply(&mut store, 1, &set(1..5000, Expiry::In(10)));
    store.commit();
    let version = |store: &Store, now| read(store, now, Command::Version { key: KEY.into() });
    assert_ne!(version(&store, 10), version(&store, 11), "WATCH sees that fields expire");
    assert_eq!(read(&store, 10, named(Named::Length)), Reply::Integer(5000));
    assert_eq!(read(&store, 11, named(Named::Length)), Reply::Integer(1));
    assert_eq!(remove_all(&mut store, 11), 2);
    assert_eq!(records(store), 4);
}

#[test]
fn a_read_knows_whether_it_may_find_something_expired() {
    let mut store = Store::in_memory();
    apply(&mut store, 1, &set(0..1, Expiry::Never));
    apply(&mut store, 1, &set(1..2, Expiry::In(10)));
    let may = |now, read: Command| store.may_see_expiry(UnixMillis(now), &read);
    assert!(!may(10, named(Named::Length)));
    assert!(may(11, Command::Batch(vec![named(Named::Length)])));
    assert!(!may(11, Command::Get { key: OTHER.into() }));
    let commands = vec![quorate_redis::all_keys::AllKeys::Random { seed: 0 }.into()];
    assert!(may(11, Command::Transaction(commands.clone())));
    assert!(may(11, Command::Guarded { versions: Vec::new(), commands }));
}

#[test]
fn the_digest_covers_fields_and_deadlines_but_not_what_has_expired() {
    let digest = |store: &mut Store| {
        store.commit();
        store.prepare_digest()().expect("memory can be read")
    };
    let mut store = Store::in_memory();
    let mut seen = vec![digest(&mut store)];
    for (fields, expiry) in
        [(0..1, Expiry::In(99)), (0..1, Expiry::Never), (1..20_000, Expiry::In(10))]
    {
        apply(&mut store, 1, &set(fields, expiry));
        let next = digest(&mut store);
        assert!(!seen.contains(&next));
        seen.push(next);
    }
    apply(&mut store, 11, &Command::Tick);
    assert_eq!(digest(&mut store), seen[2]);
    assert!(remove_all(&mut store, 11) > 0, "expired fields were left");
    assert_eq!(digest(&mut store), seen[2]);
}
