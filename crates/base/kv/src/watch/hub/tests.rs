//! A hub whose history has a shard that does not answer, or whose node is short of memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorate_core::{Mutants, SortedMap};
use quorate_engine::EngineError;

use super::{Hub, Limits, SilentShard};
use crate::request::{Command, KeyRange, LeaseId, PutRequest, RangeEnd, Revision};
use crate::store::Store;
use crate::watch::{History, Notice, StreamId, Watch};

const STREAM: StreamId = StreamId(1);

/// The keys from `m` to `n`, whose last commit has the revision 3.
fn shard() -> SilentShard {
    let keys = KeyRange { start: "m".into(), end: RangeEnd::Before("n".into()) };
    SilentShard { keys, last: Revision(3) }
}

fn put(store: &mut Store, key: &'static str) {
    let put = PutRequest {
        key: key.into(),
        value: "".into(),
        lease: LeaseId(0),
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    };
    store.apply(&Command::Put(put)).unwrap();
}

fn history(store: &mut Store, is_dead: &Arc<AtomicBool>) -> History {
    let (whole, is_dead) = (History::new(1, store.prepare_changes()), is_dead.clone());
    whole.clone().read_by(move |from, upto, portion, prev_kv, wanted| {
        if is_dead.load(Relaxed) && from <= shard().last && (wanted.meets)(&shard().keys) {
            return Err(EngineError::Io { action: "read", what: "m".into(), why: "dead".into() });
        }
        whole.read_wanted(from, upto, portion, prev_kv, wanted)
    })
}

/// The revisions that each watch is told of. Progress counts as told to the watch 0.
fn told(hub: &mut Hub) -> SortedMap<i64, Vec<i64>> {
    while hub.work().unwrap() {}
    let mut told = SortedMap::<i64, Vec<i64>>::new();
    for (_, notice) in hub.take_notices() {
        match notice {
            Notice::Events { watch, events, .. } => {
                told.entry(watch).or_default().extend(events.iter().map(|it| it.kv.mod_revision.0))
            }
            Notice::Progress { revision, .. } => told.entry(0).or_default().push(revision.0),
            _ => {}
        }
    }
    told
}

#[test]
fn only_the_watches_wait_that_lack_changes_of_a_silent_shard() {
    let (mut store, is_dead) = (Store::in_memory(), Arc::new(AtomicBool::new(true)));
    let mut hub = Hub::new(history(&mut store, &is_dead), Limits::default(), Mutants::NONE);
    let watch = |range, start| Watch { start: Revision(start), ..Watch::of(range) };
    let only = |key: &'static str| KeyRange::only(&key.into());
    hub.open(STREAM);
    for (id, watch) in
        [(1, watch(only("a"), 0)), (2, watch(KeyRange::all(), 0)), (3, watch(KeyRange::all(), 4))]
    {
        hub.create(STREAM, id, watch, history(&mut store, &is_dead));
    }
    for key in ["a", "m", "z", "a"] {
        put(&mut store, key);
    }
    hub.inquire(STREAM, history(&mut store, &is_dead));
    assert!(hub.work().is_err());
    assert!(hub.explain_failure(vec![shard()]));
    for (id, watch) in [(4, watch(only("z"), 1)), (5, watch(only("m"), 1))] {
        hub.create(STREAM, id, watch, history(&mut store, &is_dead));
    }
    assert_eq!(told(&mut hub), [(1, vec![2, 5]), (3, vec![4, 5]), (4, vec![4])].into());

    is_dead.store(false, Relaxed);
    hub.set_silent(Vec::new());
    assert_eq!(told(&mut hub), [(0, vec![5]), (2, vec![2, 3, 4, 5]), (5, vec![3])].into());
}

#[test]
fn a_watch_catches_up_with_the_events_that_a_limit_has_deferred() {
    let (mut store, is_dead) = (Store::in_memory(), Arc::default());
    let mut hub = Hub::new(history(&mut store, &is_dead), Limits::default(), Mutants::NONE);
    hub.open(STREAM);
    hub.create(STREAM, 1, Watch::of(KeyRange::all()), history(&mut store, &is_dead));
    hub.limit_notices(Some(0));
    for key in ["a", "b"] {
        put(&mut store, key);
        hub.inquire(STREAM, history(&mut store, &is_dead));
        assert!(told(&mut hub).is_empty());
    }
    hub.limit_notices(None);
    assert_eq!(told(&mut hub), [(0, vec![3]), (1, vec![2, 3])].into());
}
