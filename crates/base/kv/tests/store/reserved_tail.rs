//! The changes of reserved keys that a store keeps in memory, beside those in its past.

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_engine::KEY_BYTES_MAX;
use quorate_kv::request::*;
use quorate_kv::reserved;
use quorate_kv::store::{Portion, Store};
use quorate_kv::watch::History;

use crate::ask::*;

const KEYS: [&str; 6] =
    ["/a", "/b", "/quorate/registry/a", "/quorate/registry/b", "/quorate/registry/c", "z"];
const ALL: Portion = Portion { changes: usize::MAX, bytes: usize::MAX };
const LEASE: LeaseId = LeaseId(7);

#[derive(Clone, Debug)]
enum Act {
    Write {
        keys: Vec<&'static str>,
        has_lease: bool,
    },
    /// A transaction that writes a key, and is then taken back.
    Fail(&'static str),
    Delete(usize, usize),
    Revoke,
    Collect,
    Read,
}

fn any_act() -> impl Strategy<Value = Act> {
    let keys = prop::sample::subsequence(KEYS.to_vec(), 1..4).prop_shuffle();
    prop_oneof![
        8 => (keys, any::<bool>()).prop_map(|(keys, has_lease)| Act::Write { keys, has_lease }),
        1 => prop::sample::select(KEYS.to_vec()).prop_map(Act::Fail),
        3 => (0..6usize, 0..6usize).prop_map(|(a, b)| Act::Delete(a.min(b), a.max(b))),
        1 => Just(Act::Revoke),
        2 => Just(Act::Collect),
        5 => Just(Act::Read),
    ]
}

fn apply(store: &mut Store, act: &Act) {
    let value = store.revision().0.to_string();
    match act {
        Act::Write { keys, has_lease } => {
            // The lease may exist already.
            let _ =
                store.apply(&Command::LeaseGrant(LeaseGrantRequest { id: LEASE, ttl_seconds: 60 }));
            let lease = if *has_lease { LEASE } else { LeaseId(0) };
            let puts = keys.iter().map(|key| PutRequest { lease, ..put(key, &value) });
            store.txn(always(puts.map(Operation::Put).collect())).unwrap();
        }
        Act::Fail(key) => {
            let puts = [put(key, "refused"), put(&"z".repeat(KEY_BYTES_MAX), "")];
            store.txn(always(puts.map(Operation::Put).into())).unwrap_err();
        }
        Act::Delete(first, last) => {
            store.delete(delete(between(KEYS[*first], &format!("{}\0", KEYS[*last])))).unwrap();
        }
        Act::Revoke => drop(store.apply(&Command::LeaseRevoke(LEASE))),
        Act::Collect => drop(store.collect_garbage(1).unwrap()),
        Act::Read => {}
    }
}

fn in_memory(store: &mut Store, after: Revision) -> Option<Vec<Event>> {
    let history = History::of_reserved_keys(1, store, after)?;
    let changes = history.read(after.next(), Revision::LAST, ALL, false).unwrap();
    assert_eq!(changes.upto, store.revision());
    Some(changes.events)
}

proptest! {
    #[test]
    fn memory_has_the_same_changes_as_the_past(acts in vec(any_act(), 1..40), at_once in 1..8usize) {
        let mut store = Store::in_memory();
        store.write_deletions_later(at_once);
        let mut known = store.revision();
        for act in &acts {
            apply(&mut store, act);
            store.commit();
            if matches!(act, Act::Read) {
                let past = store.prepare_changes().read(known.next(), Revision::LAST, ALL, false);
                let mut events = past.unwrap().events;
                events.retain(|event| reserved::holds(&event.kv.key));
                if let Some(kept) = in_memory(&mut store, known) {
                    prop_assert_eq!(kept, events);
                }
                known = store.revision();
            }
        }
    }
}

#[test]
fn other_keys_take_no_room_and_a_reader_that_falls_behind_is_sent_to_the_past() {
    let mut store = store_with(&["a=1"]);
    assert_eq!(
        in_memory(&mut store, Revision(1)),
        None,
        "nothing is kept before the first question"
    );
    let known = store.revision();
    for _ in 0..2_000 {
        store.put(put("a", "2")).unwrap();
    }
    store.put(put(KEYS[2], "3")).unwrap();
    assert_eq!(in_memory(&mut store, known).map(|events| events.len()), Some(1));

    for (writes, value) in [(2_000, String::new()), (2, "v".repeat(600_000))] {
        let known = store.revision();
        assert_eq!(in_memory(&mut store, known), Some(Vec::new()));
        for _ in 0..writes {
            store.put(put(KEYS[2], &value)).unwrap();
        }
        assert_eq!(in_memory(&mut store, known), None);
    }
}
