//! A store whose reserved prefix is compacted, beside a store that was given the same writes and has all its history.

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_core::Mutants;
use quorate_kv::error::Error;
use quorate_kv::request::*;
use quorate_kv::reserved::{self, PrefixCompaction};
use quorate_kv::store::{Allowance, Detail, PageRequest, Portion, Store};
use quorate_kv::watch::{History, Hub, Limits, Notice, StreamId, Watch};

use crate::ask::*;
use crate::dumps::{dump, load};

const KEYS: [&str; 6] =
    ["/a", "/quorate/registry/a", "/quorate/registry/b", "/quorate/registry/c", "y", "z"];
const ALL: Portion = Portion { changes: usize::MAX, bytes: usize::MAX };

#[derive(Clone, Debug)]
enum Act {
    Write(Vec<&'static str>),
    Delete(usize, usize),
    CompactPrefix { behind: i64 },
    CompactAll { behind: i64 },
    Collect(usize),
    Restart,
}

fn any_act() -> impl Strategy<Value = Act> {
    prop_oneof![
        8 => prop::sample::subsequence(KEYS.to_vec(), 1..4).prop_shuffle().prop_map(Act::Write),
        3 => (0..6usize, 0..6usize).prop_map(|(a, b)| Act::Delete(a.min(b), a.max(b))),
        3 => (0..4i64).prop_map(|behind| Act::CompactPrefix { behind }),
        1 => (0..12i64).prop_map(|behind| Act::CompactAll { behind }),
        6 => (1..8usize).prop_map(Act::Collect),
        1 => Just(Act::Restart),
    ]
}

fn compact_prefix(store: &mut Store, revision: i64) {
    store.apply(&Command::CompactPrefix(Revision(revision))).unwrap();
}

/// The compacted store and the whole store.
fn run(acts: &[Act]) -> (Store, Store) {
    let (mut store, mut whole) = (Store::in_memory(), Store::in_memory());
    for act in acts {
        store.write_deletions_later(1);
        let now = store.revision().0;
        match act {
            Act::Write(keys) => {
                let puts = keys.iter().map(|key| Operation::Put(put(key, &now.to_string())));
                let txn = always(puts.collect());
                assert_eq!(store.txn(txn.clone()), whole.txn(txn));
            }
            Act::Delete(first, last) => {
                let doomed = delete(between(KEYS[*first], &format!("{}\0", KEYS[*last])));
                assert_eq!(store.delete(doomed.clone()), whole.delete(doomed));
            }
            Act::CompactPrefix { behind } => compact_prefix(&mut store, now - behind),
            Act::CompactAll { behind } => drop(store.compact(now - behind, false)),
            Act::Collect(changes) => drop(store.collect_garbage(*changes).unwrap()),
            Act::Restart => store = Store::open(store.into_engine(), Mutants::NONE).unwrap(),
        }
        store.commit();
    }
    (store, whole)
}

fn events_from(store: &mut Store, from: Revision) -> Vec<Event> {
    store.prepare_changes().read(from, Revision::LAST, ALL, true).unwrap().events
}

fn compare_histories(store: &mut Store, whole: &mut Store) {
    let prefix_compaction = store.prefix_compaction();
    let (compacted, oldest) = (prefix_compaction.0, store.compact_revision().0.max(1));
    let kept = whole.range(get_at(reserved::keys(), compacted.0)).unwrap().kvs;
    let is_affected = |kv: &KeyValue| reserved::holds(&kv.key) && kv.mod_revision <= compacted;
    for at in oldest..=whole.revision().0 {
        let mut expected = whole.range(get_at(from("\0"), at)).unwrap().kvs;
        expected.retain(|kv| !is_affected(kv) || kept.contains(kv));
        let page = |range| {
            let request = PageRequest {
                range,
                at: Revision(at),
                prefix_compaction,
                take: 9,
                keys_only: false,
            };
            store.page(&request, Allowance::UNBOUNDED).unwrap().kvs
        };
        assert_eq!(page(KeyRange::all()), expected);
        assert_eq!(KEYS.map(key).map(page).concat(), expected);

        for range in [reserved::keys(), from("\0"), between("/a", "/quorate"), from("y")] {
            let is_gone = at < compacted.0 && reserved::meets(&range);
            let read = get_at(range, at);
            let expected = if is_gone { Err(Error::Compacted) } else { whole.range(read.clone()) };
            assert_eq!(store.range(read.clone()), expected);
            let txn = Query::Txn(always(vec![Operation::Range(read)]));
            assert_eq!(store.query(&txn).err(), expected.err());
        }
    }
    let mut expected = events_from(whole, Revision(oldest + 1));
    expected.retain_mut(|Event { kv, prev_kv, .. }| {
        prev_kv.take_if(|_| is_affected(kv));
        !is_affected(kv) || kept.contains(kv) || kv.mod_revision == compacted
    });
    // Within a compacted revision, only the changes of users' keys have a promised order.
    let ordered = |mut events: Vec<Event>| {
        events
            .sort_by_key(|it| (it.kv.mod_revision, is_affected(&it.kv).then(|| it.kv.key.clone())));
        events
    };
    assert_eq!(ordered(events_from(store, Revision(oldest + 1))), ordered(expected));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn only_replaced_versions_of_reserved_keys_are_dropped(acts in vec(any_act(), 1..60)) {
        let (mut store, mut whole) = run(&acts);
        compare_histories(&mut store, &mut whole);
        let (digest, compacted) = (store.digest(), store.compact_revision());
        let (events, _) = dump(&mut store, 1 << 20);
        let mut restored = load(&mut store, &events, compacted);
        prop_assert_eq!((&restored.digest(), restored.prefix_compaction()), (&digest, store.prefix_compaction()));

        collect_all(&mut store);
        prop_assert!(!store.has_garbage());
        compare_histories(&mut store, &mut whole);
        prop_assert_eq!((store.digest(), store.bytes()), (digest, restored.bytes()));

        let remains = [&mut store, &mut restored, &mut whole].map(|store| {
            let last = store.put(put("last", "")).unwrap().revision;
            store.compact(last.0, true).unwrap();
            (store.bytes(), store.digest())
        });
        prop_assert!(remains.iter().all(|it| *it == remains[2]), "{remains:?}");
    }
}

#[test]
fn keys_that_came_and_went_leave_no_record() {
    let size_after = |keys: usize| {
        let mut store = Store::in_memory();
        for name in (0..keys).map(|number| format!("{}{number:02}", reserved::PREFIX)) {
            store.put(put(&name, "value")).unwrap();
            let deleted = store.delete(delete(key(&name))).unwrap();
            compact_prefix(&mut store, deleted.revision.0);
            collect_all(&mut store);
        }
        everything(&mut store).concat().len()
    };
    assert_eq!(size_after(50), size_after(1));
}

/// A reserved key is written at the revisions 2, 4 and 5, and a user's key at 3.
fn rewritten() -> Store {
    store_with(&["/quorate/registry/a=1", "z=1", "/quorate/registry/a=2", "/quorate/registry/a=3"])
}

#[test]
fn a_shard_refuses_a_reader_that_does_not_know_of_the_compaction_unless_it_holds_its_revision() {
    let (mut store, unknown) = (rewritten(), PrefixCompaction::NONE);
    let count = |store: &Store, range| {
        let request = PageRequest {
            range,
            at: Revision(3),
            prefix_compaction: unknown,
            take: 0,
            keys_only: true,
        };
        store.page(&request, Allowance::SHORT).map(|page| page.count)
    };
    let hold = store.hold(Revision(3));
    compact_prefix(&mut store, 5);
    collect_all(&mut store);
    assert_eq!(count(&store, KeyRange::all()), Ok(2));
    drop(hold);
    assert_eq!(count(&store, KeyRange::all()), Err(Error::Compacted));
    assert_eq!(count(&store, key("z")), Ok(1));
    let changes = |known| {
        let page = store.page_of_changes(
            (Revision(2), 0),
            Revision(5),
            known,
            ALL,
            Detail::Values,
            &|_| true,
        );
        page.map(|page| page.events.len())
    };
    assert_eq!([unknown, store.prefix_compaction()].map(changes), [Err(Error::Compacted), Ok(2)]);
}

#[test]
fn a_watch_of_reserved_keys_is_cancelled_instead_of_missing_a_change() {
    let history = |store: &mut Store| History::new(1, store.prepare_changes());
    let (mut store, stream) = (rewritten(), StreamId(1));
    compact_prefix(&mut store, 5);
    let without_slash = between("/quorate/registry", "/quorate/registrz");
    let cases = [
        (key(KEYS[1]), "compacted at 5"),
        (without_slash, "compacted at 5"),
        (key("z"), "3"),
        (from("\0"), "compacted at 5"),
    ];
    // The watch is level and the hub lags, or the watch begins in the past.
    for first in [history(&mut Store::in_memory()), history(&mut store)] {
        for (range, expected) in cases.clone() {
            let mut hub = Hub::new(first.clone(), Limits::default(), Mutants::NONE);
            hub.open(stream);
            hub.create(stream, 1, Watch { start: Revision(2), ..Watch::of(range) }, first.clone());
            hub.learn(history(&mut store));
            while hub.work().unwrap() {}
            let told = hub.take_notices().into_iter().flat_map(|(_, notice)| match notice {
                Notice::Events { events, .. } => {
                    events.iter().map(|it| it.kv.mod_revision.0.to_string()).collect()
                }
                Notice::Canceled { compacted: Some(at), .. } => {
                    vec![format!("compacted at {}", at.0)]
                }
                _ => Vec::new(),
            });
            assert_eq!(told.collect::<Vec<_>>().join(" "), expected);
        }
    }
}

#[test]
fn a_compaction_in_the_same_batch_does_not_change_the_answer_of_an_earlier_transaction() {
    let mut store = rewritten();
    let read = Operation::Range(get_at(reserved::keys(), 2));
    let txn = Command::Txn(always(vec![Operation::Put(put("y", "")), read]));
    let applied =
        store.apply_within(&txn, Revision(6), Some(Allowance { keys: 0, bytes: 0 })).unwrap();
    assert!(!applied.is_whole());
    compact_prefix(&mut store, 5);
    assert_eq!(store.prepare_rest(applied).answer(), rewritten().apply(&txn));
}

#[test]
fn a_write_with_a_compacted_read_is_refused_unless_an_earlier_version_would_execute_it() {
    for (level, range, is_refused) in
        [(20, reserved::keys(), true), (20, from("\0"), false), (21, from("\0"), true)]
    {
        let mut store = rewritten();
        let raise = RaiseLevelRequest { level: Level(level), term: 1, kept: Default::default() };
        store.apply(&Command::RaiseLevel(raise)).unwrap();
        compact_prefix(&mut store, 5);
        let txn = always(vec![Operation::Put(put("y", "")), Operation::Range(get_at(range, 3))]);
        assert_eq!(store.txn(txn).err(), is_refused.then_some(Error::Compacted));
    }
}
