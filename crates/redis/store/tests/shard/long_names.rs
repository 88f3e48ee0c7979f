//! Keys, fields and members of more than 32 KiB. The order of sorted sets has a unit test.

use bytes::Bytes;
use quorate_redis::capture::Effect;
use quorate_redis::collection::{Collection, Named};
use quorate_redis::command::{Expiry, KEY_BYTES_MAX, Kind, SetCondition, UnixMillis};
use quorate_redis::eviction::Policy;
use quorate_redis::extended::Extended;
use quorate_redis::field_expiry::FieldExpiry;
use quorate_redis::store::eviction::Evictor;
use quorate_redis::{Command, Refusal, Reply, SlotRange, Store, StoreLevel};

use crate::capture::{Consumer, drain, set, with_feed};
use crate::eviction::{configure, copy_of, counted};
use crate::limits::{apply, old_store, reopen};
use crate::packed::{add, contents};

const KINDS: [Kind; 3] = [Kind::Hash, Kind::Set, Kind::SortedSet];

fn long(last: u8) -> Bytes {
    [vec![b'n'; KEY_BYTES_MAX], vec![last]].concat().into()
}

fn remove(kind: Kind, key: Bytes, names: Vec<Bytes>) -> Command {
    Command::Collection(Collection::Named { kind, key, action: Named::Remove { names } })
}

fn digest(store: &mut Store) -> u64 {
    store.commit();
    store.prepare_digest()().unwrap()
}

#[test]
fn long_names_wait_for_their_level() {
    for kind in KINDS {
        let mut store = old_store();
        apply(&mut store, Command::RaiseLevel(StoreLevel::Managed));
        let [of_key, of_name] =
            [add(kind, long(0), vec!["name".into()], 0), add(kind, "key".into(), vec![long(0)], 0)];
        assert_eq!(apply(&mut store, of_key.clone()), Reply::Refused(Refusal::KeyTooLong));
        assert_eq!(apply(&mut store, of_name.clone()), Reply::Refused(Refusal::NameTooLong));
        apply(&mut store, Command::RaiseLevel(StoreLevel::Unbounded));
        assert_eq!(
            [apply(&mut store, of_key), apply(&mut store, of_name)],
            [1, 1].map(Reply::Integer)
        );
    }
}

#[test]
fn feeds_snapshots_and_the_memory_limit_have_the_whole_names() {
    for kind in KINDS {
        let (mut store, mut consumer) = (with_feed(u64::MAX), Consumer::default());
        apply(&mut store, configure(1 << 30, Policy::NoEviction));
        let (from, to) = (long(1), long(2));
        let commands = [
            add(kind, from.clone(), (0..20).map(long).chain(["short".into()]).collect(), 0),
            remove(kind, from.clone(), vec![long(3), long(99)]),
            Command::Transaction(vec![
                add(kind, from.clone(), vec![long(30)], 1),
                remove(kind, from.clone(), vec![long(30), long(4)]),
            ]),
            Command::Rename { from, to: to.clone(), only_if_missing: false },
            add(kind, to.clone(), vec![long(5), long(40)], 2),
        ];
        for command in commands {
            apply(&mut store, command);
            consumer.take(&drain(&mut store));
            store = reopen(store);
        }
        let mut copy = copy_of(&mut store, SlotRange::ALL);
        assert_eq!(digest(&mut copy), digest(&mut store));
        let all = contents(&mut copy, kind, to.clone());
        assert!(all.len() == 20 && all == consumer.contents(&to), "{kind:?}");
        assert_eq!(counted(&mut store) as usize / KEY_BYTES_MAX, 20, "19 names and the key");
        apply(&mut store, Command::Delete { keys: vec![to] });
        assert_eq!(counted(&mut store), 0);
    }
}

#[test]
fn long_keys_and_fields_expire() {
    for has_feed in [false, true] {
        let mut store = if has_feed { with_feed(u64::MAX) } else { Store::in_memory() };
        apply(&mut store, configure(1 << 30, Policy::NoEviction));
        let (expiry, always) = (Expiry::At(UnixMillis(10)), SetCondition::Always);
        let fields = (0..3).map(|it| (long(it), Bytes::new())).collect();
        let expiring =
            FieldExpiry::Set { key: long(0), fields, expiry, if_key: always, if_fields: always };
        apply(&mut store, add(Kind::Hash, long(0), vec![long(9)], 0));
        apply(&mut store, Extended::FieldExpiry(expiring).into());
        apply(&mut store, Command::Copy { from: long(0), to: long(1), replace: false });
        apply(&mut store, set(long(2), 1, expiry));
        assert_eq!(contents(&mut store, Kind::Hash, long(1)).len(), 4);
        store.apply(UnixMillis(10), Command::Tick).unwrap();
        assert_eq!((store.keys(), counted(&mut store) as usize / KEY_BYTES_MAX), (2, 4));
        let mut consumer = Consumer::default();
        if has_feed {
            let mut changes = drain(&mut store);
            assert!(
                changes
                    .iter()
                    .any(|it| matches!(&it.effect, Effect::Delete { key, .. } if *key == long(2)))
            );
            changes.retain(
                |it| matches!(&it.effect, Effect::Write(write) if write.kind == Kind::Hash),
            );
            consumer.take(&changes);
        }
        for key in [long(0), long(1)] {
            let left = contents(&mut store, Kind::Hash, key.clone());
            assert!(left == [[long(9), "0".into()].map(Reply::Value)]);
            assert!(!has_feed || consumer.contents(&key) == left);
        }
    }
}

#[test]
fn long_keys_are_evicted() {
    for policy in [Policy::AllKeysLru, Policy::VolatileTtl] {
        let (mut store, mut evictor) = (Store::in_memory(), Evictor::new(UnixMillis(1)));
        let sets = (0..30).map(|it| set(long(it), 1, Expiry::In(1 << 20)));
        for (at, command) in (1..).zip([configure(10 << 15, policy)].into_iter().chain(sets)) {
            let reply = evictor.carry_out(&mut store, UnixMillis(at), command).unwrap();
            assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        }
        assert!((5..=11).contains(&store.keys()), "{} keys are left", store.keys());
    }
}
