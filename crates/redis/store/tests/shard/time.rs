//! Rewinding a store's time.

use bytes::Bytes;
use quorate_redis::collection::{Collection, Named};
use quorate_redis::command::{Expiry, Kind, Set, SetCondition, UnixMillis};
use quorate_redis::extended::Extended;
use quorate_redis::field_expiry::FieldExpiry;
use quorate_redis::{Command, Reply, Store};

const NOW: UnixMillis = UnixMillis(1_000);
const FUTURE: UnixMillis = UnixMillis(1_000_000);

/// Sets a key, and a field of the same name in `hash`.
fn set(store: &mut Store, key: &Bytes, ms: u64) {
    let (expiry, condition) = (Expiry::In(ms), SetCondition::Always);
    let string = Set { key: key.clone(), value: key.clone(), expiry, condition, gives_old: false };
    let (fields, if_key, if_fields) = (vec![(key.clone(), key.clone())], condition, condition);
    let field = FieldExpiry::Set { key: "hash".into(), fields, expiry, if_key, if_fields };
    for command in [Command::Set(string), Extended::FieldExpiry(field).into()] {
        store.apply(NOW, command).expect("memory can be read");
    }
}

#[test]
fn a_rewind_revives_nothing_and_lets_new_keys_expire() {
    let mut store = Store::in_memory();
    let keys: Vec<Bytes> = (0..200).map(|number| number.to_string().into()).collect();
    keys.iter().for_each(|key| set(&mut store, key, 3_600));
    set(&mut store, &keys[0], 2 * FUTURE.0);
    let exists = Command::Exists { keys: keys.clone() };
    store.apply(FUTURE, exists.clone()).expect("memory can be read");
    assert!(store.keys() > 100, "most expired keys are still stored");

    store.rewind(FUTURE.after(1), NOW).expect("memory can be read");
    assert_eq!(store.now(), FUTURE, "the entry was meant for another time");
    store.rewind(FUTURE, NOW).expect("memory can be read");
    store.commit();
    let mut store = Store::open(store.into_engine()).expect("memory can be read");
    set(&mut store, &keys[1], 500);
    let length = Collection::Named { kind: Kind::Hash, key: "hash".into(), action: Named::Length };
    for read in [exists, Command::Collection(length)] {
        assert_eq!(store.read(NOW, &read), Ok(Reply::Integer(2)));
        assert_eq!(store.read(NOW.after(500), &read), Ok(Reply::Integer(1)));
    }
}
