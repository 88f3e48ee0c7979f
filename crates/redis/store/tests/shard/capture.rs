//! The outboxes of change feeds.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::test_runner::{RngAlgorithm, TestRng};
use quorate_core::Mutants;
use quorate_redis::capture::{Capture, Cause, Change, Effect, Origin, Page, Part, Wanted};
use quorate_redis::collection::{Collection, End, ListAction, Named};
use quorate_redis::command::{Expiry, Kind, Set, UnixMillis, VALUE_BYTES_MAX};
use quorate_redis::cross_shard::{Record, TransactionId, WriteSet};
use quorate_redis::{Command, Reply, Slot, SlotRange, Store};

use crate::eviction::copy_of;
use crate::limits::{apply, reopen};
use crate::packed::{Commands, KEYS, KINDS, add, contents};

const FEED: u64 = 7;

/// A consumer's copy of the collections in database 0: the items of a list, or the other elements by their names.
#[derive(Default)]
pub(crate) struct Consumer(BTreeMap<Bytes, Copied>);

type Copied = (Vec<Bytes>, BTreeMap<Bytes, Vec<Reply>>);

impl Consumer {
    pub(crate) fn take(&mut self, changes: &[Change]) {
        for Change { effect, .. } in changes {
            match effect {
                Effect::Delete { key, .. } => assert!(self.0.remove(key).is_some(), "{effect:?}"),
                Effect::Write(write) => {
                    if write.is_new {
                        self.0.insert(write.key.clone(), Default::default());
                    }
                    write.parts.iter().for_each(|part| self.change(&write.key, part.clone()));
                    let (items, named) = &self.0[&write.key];
                    assert!(write.is_partial || write.length == (items.len() + named.len()) as u64);
                }
                other => panic!("no test makes {other:?}"),
            }
        }
    }

    fn change(&mut self, key: &Bytes, part: Part) {
        let (items, named) = self.0.get_mut(key).expect("a put comes first");
        let (name, rest) = match part {
            Part::Splice(it) => {
                return drop(
                    items.splice(it.index as usize..(it.index + it.removed) as usize, it.items),
                );
            }
            Part::Removed(name) => return drop(named.remove(&name)),
            Part::Field { name, value, .. } => (name, Some(Reply::Value(value))),
            Part::Scored((name, score)) => (name, Some(Reply::Score(score))),
            Part::Member(name) => (name, None),
            other => panic!("no test makes {other:?}"),
        };
        named.insert(name.clone(), [Reply::Value(name)].into_iter().chain(rest).collect());
    }

    /// As [`contents`].
    pub(crate) fn contents(&self, key: &Bytes) -> Vec<Vec<Reply>> {
        let (items, named) = self.0.get(key).cloned().unwrap_or_default();
        items.into_iter().map(|it| vec![Reply::Value(it)]).chain(named.into_values()).collect()
    }
}

fn configure(store: &mut Store, version: u64, prefix: &'static str, bytes_max: u64) {
    let feed =
        Wanted { id: FEED, prefix: prefix.into(), bytes_max, has_contents: true, may_begin: true };
    let command = Capture::Configure { shard: store.first_slot(), version, feeds: vec![feed] };
    assert!(matches!(apply(store, command.into()), Reply::Integer(_)));
}

fn read(store: &mut Store) -> Page {
    let read = Capture::Read { shard: store.first_slot(), feed: FEED, bytes_max: u64::MAX };
    Page::from_reply(&store.read(store.now(), &read.into()).unwrap()).unwrap()
}

/// One round of a relay.
fn deliver(store: &mut Store) -> Vec<Change> {
    let Page { outbox, changes, .. } = read(store);
    let delivered = outbox.unwrap().first + changes.len() as u64;
    apply(store, Capture::Advance { shard: store.first_slot(), feed: FEED, delivered }.into());
    changes.into_iter().map(|it| Change::read(it).unwrap()).collect()
}

pub(crate) fn drain(store: &mut Store) -> Vec<Change> {
    let mut changes = Vec::new();
    while read(store).outbox.is_some_and(|it| it.first < it.next || it.owes_contents()) {
        changes.extend(deliver(store));
    }
    changes
}

/// A store whose feed has all keys.
pub(crate) fn with_feed(bytes_max: u64) -> Store {
    let mut store = Store::in_memory();
    configure(&mut store, 1, "", bytes_max);
    drain(&mut store);
    store
}

pub(crate) fn set(key: impl Into<Bytes>, bytes: usize, expiry: Expiry) -> Command {
    let (key, value) = (key.into(), vec![b'x'; bytes].into());
    Command::Set(Set { key, value, expiry, condition: Default::default(), gives_old: false })
}

fn names(range: std::ops::Range<usize>) -> Vec<Bytes> {
    range.map(|number| format!("{number:0200}").into()).collect()
}

#[test]
fn a_consumer_rebuilds_collections_and_a_feed_changes_no_reply() {
    for seed in 0..8 {
        let (random, kind) =
            (TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]), KINDS[usize::from(seed) % 4]);
        let (mut commands, mut consumer) = (Commands { random, kind }, Consumer::default());
        let (mut store, mut without) = (Store::in_memory(), Store::in_memory());
        for step in 1..200 {
            let (at, command) = (UnixMillis(step), commands.next());
            assert_eq!(store.apply(at, command.clone()), without.apply(at, command));
            if step == 20 {
                configure(&mut store, 1, "o", u64::MAX);
            } else if step > 20 && step % 3 == 0 {
                consumer.take(&drain(&mut store));
                KEYS.iter().for_each(|key| {
                    assert_eq!(consumer.contents(key), contents(&mut without, kind, key.clone()))
                });
                store = reopen(store);
            }
        }
    }
}

/// Keys expire before and after the feed begins, and one replica restarts again and again.
fn expiry_is_numbered_alike(mutants: Mutants) -> bool {
    let [steady, restarting] = [false, true].map(|restarts| {
        let mut store = Store::in_memory();
        let keys =
            (0..600).map(|it| set(format!("{it}"), 1, Expiry::At(UnixMillis(10 + it % 7 * 10))));
        apply(&mut store, Command::Batch(keys.collect()));
        for step in 1..90 {
            store = if restarts { reopen(store) } else { store };
            store.set_mutants(mutants);
            store.apply(UnixMillis(step), set(format!("{}", step * 5), 1, Expiry::Never)).unwrap();
            if step == 21 {
                configure(&mut store, 1, "", u64::MAX);
                drain(&mut store);
            }
        }
        apply(&mut store, Command::Tick);
        drain(&mut store)
    });
    let expired = steady
        .iter()
        .filter(|it| matches!(it.effect, Effect::Delete { cause: Cause::Expired, .. }));
    expired.count() > 300 && steady == restarting
}

#[test]
fn all_replicas_give_an_expiry_the_same_number() {
    assert!(expiry_is_numbered_alike(Mutants::NONE));
    assert!(!expiry_is_numbered_alike(Mutants::only("expires_in_the_background_beside_feeds")));
}

#[test]
fn only_writes_that_add_more_than_they_remove_make_a_store_fall_behind() {
    let many = |keys: std::ops::Range<usize>, deadline| Command::SetExpiring {
        pairs: keys.map(|it| (Bytes::from(format!("{{a}}{it}")), Bytes::new())).collect(),
        expiry: Expiry::At(UnixMillis(deadline)),
        condition: Default::default(),
    };
    let mut store = with_feed(u64::MAX);
    apply(&mut store, many(0..9_000, 5));
    store.apply(UnixMillis(10), Command::Tick).unwrap();
    assert!(!store.is_falling_behind());
    apply(&mut store, many(9_000..12_000, 20));
    assert!(store.is_falling_behind());
    apply(&mut store, Command::Tick);
    assert!(!store.is_falling_behind());
}

#[test]
fn a_change_of_a_large_collection_is_small_and_a_renamed_one_comes_in_pages() {
    let (from, to) = (Bytes::from("{a}from"), Bytes::from("{a}to"));
    let list =
        |key: &Bytes, action| Command::Collection(Collection::List { key: key.clone(), action });
    for kind in KINDS {
        let (mut store, mut consumer) = (with_feed(1 << 20), Consumer::default());
        apply(&mut store, add(kind, from.clone(), names(0..4_000), 0));
        consumer.take(&drain(&mut store));
        let edits = |key: &Bytes, at: usize| {
            let [name, value] = [at, at + 9_000].map(|it| names(it..it + 1).remove(0));
            if kind != Kind::List {
                let remove = Collection::Named {
                    kind,
                    key: key.clone(),
                    action: Named::Remove { names: vec![name] },
                };
                return vec![Command::Collection(remove), add(kind, key.clone(), vec![value], 1)];
            }
            vec![
                list(
                    key,
                    ListAction::Insert {
                        pivot: name.clone(),
                        value: value.clone(),
                        is_behind: true,
                    },
                ),
                list(key, ListAction::Remove { count: 0, value: name }),
                list(key, ListAction::Trim { start: 3, end: -2 }),
                list(
                    key,
                    ListAction::Push { values: vec![value], to: End::First, only_if_exists: false },
                ),
            ]
        };
        apply(&mut store, Command::Batch(edits(&from, 2_000)));
        assert!(read(&mut store).outbox.unwrap().bytes < 1_000, "{kind:?}");
        apply(
            &mut store,
            Command::Rename { from: from.clone(), to: to.clone(), only_if_missing: false },
        );
        assert!(read(&mut store).outbox.is_some_and(|it| it.bytes < 300_000 && it.owes_contents()));
        for at in [100, 3_900, 1_500, 2_500, 3_800] {
            apply(&mut store, Command::Transaction(edits(&to, at)));
            consumer.take(&deliver(&mut store));
        }
        consumer.take(&drain(&mut store));
        assert_eq!(consumer.0.len(), 1);
        assert!(consumer.contents(&to) == contents(&mut store, kind, to.clone()), "{kind:?}");
    }
}

/// Writes go on beyond the bound, and a relay returns late. Returns whether what it gets has no gap.
fn has_no_gap_at_the_bound(mutants: Mutants) -> bool {
    let (mut store, mut changes) = (with_feed(1_000), Vec::new());
    store.set_mutants(mutants);
    for number in 0..20 {
        let pair = [0, 1].map(|it| set(format!("{:02}", 2 * number + it), 200, Expiry::Never));
        assert_eq!(
            apply(&mut store, Command::Transaction(pair.into())),
            Reply::List(vec![Reply::Done; 2])
        );
        changes.extend(if number >= 10 { drain(&mut store) } else { Vec::new() });
    }
    let is_next = |(number, change): (usize, &Change)| {
        let origin = Origin::Local { shard: Slot::FIRST, first: number as u64 & !1 };
        change.origin == origin
            && matches!(&change.effect, Effect::Write(it) if it.key == format!("{number:02}"))
    };
    changes.len() >= 6 && changes.len().is_multiple_of(2) && changes.iter().enumerate().all(is_next)
}

#[test]
fn an_outbox_beyond_its_bound_ends_after_a_whole_transaction() {
    assert!(has_no_gap_at_the_bound(Mutants::NONE));
    assert!(!has_no_gap_at_the_bound(Mutants::only("skips_changes_beyond_the_bound")));
}

#[test]
fn only_committed_writes_are_changes_and_they_name_their_transaction() {
    let mut store = with_feed(u64::MAX);
    apply(&mut store, set("long", VALUE_BYTES_MAX, Expiry::Never));
    let page = Capture::Read { shard: Slot::FIRST, feed: FEED, bytes_max: 1 }.into();
    assert_eq!(store.fork(UnixMillis(1), false).read(&page), store.read(UnixMillis(1), &page));
    assert_eq!(drain(&mut store).len(), 64);
    let reads = vec![Command::Get { key: "long".into() }; 4];
    let aborted = Command::Transaction([vec![set("aborted", 1, Expiry::Never)], reads].concat());
    assert!(matches!(apply(&mut store, aborted), Reply::Refused(_)));
    for (id, end) in [
        (1, Record::Abort { id: TransactionId(1), at: UnixMillis(1) }),
        (2, Record::Commit(TransactionId(2))),
    ] {
        let writes = vec![set("prepared", 1, Expiry::Never)];
        let set =
            WriteSet { id: TransactionId(id), at: UnixMillis(1), writes, ..WriteSet::default() };
        for record in [Record::Prepare(set), end] {
            assert_eq!(drain(&mut store), []);
            store.apply_record(UnixMillis(1), UnixMillis(1), record).unwrap();
        }
    }
    assert!(drain(&mut store).iter().map(|it| it.origin).eq([Origin::Shared(TransactionId(2))]));
}

#[test]
fn a_split_leaves_the_outbox_behind_and_divides_the_contents_that_are_owed() {
    let mut store = Store::in_memory();
    apply(
        &mut store,
        Command::Batch((0..2_000).map(|it| set(format!("{it}"), 500, Expiry::Never)).collect()),
    );
    configure(&mut store, 1, "", 1 << 20);
    deliver(&mut store);
    let middle = |number| Slot::new(number).unwrap();
    let mut upper = copy_of(&mut store, SlotRange { first: middle(2_000), last: Slot::LAST });
    store.own(&[SlotRange { first: Slot::FIRST, last: middle(1_999) }]).unwrap();
    let (old, new) = (read(&mut store).outbox.unwrap(), read(&mut upper).outbox.unwrap());
    assert!(old.next > 0 && old.split_at == old.next && !old.has_predecessor);
    assert!(new.next == 0 && new.has_predecessor);
    let key =
        |change: Change| if let Effect::Write(it) = change.effect { it.key } else { Bytes::new() };
    let mut keys: Vec<Bytes> =
        drain(&mut store).into_iter().chain(drain(&mut upper)).map(key).collect();
    assert_eq!(keys.len(), 2_000);
    keys.sort();
    keys.dedup();
    assert_eq!(keys.len(), 2_000);
}

#[test]
fn a_feed_that_is_dropped_leaves_nothing_and_an_old_configuration_does_not_revive_it() {
    let mut store = with_feed(u64::MAX);
    apply(&mut store, set("key", 1 << 20, Expiry::Never));
    apply(&mut store, Command::Delete { keys: vec!["key".into()] });
    apply(
        &mut store,
        Capture::Configure { shard: Slot::FIRST, version: 2, feeds: Vec::new() }.into(),
    );
    configure(&mut store, 1, "", u64::MAX);
    assert_eq!(read(&mut store).outbox, None);
    let mut snapshot = store.snapshot(1 << 20).unwrap();
    assert!(snapshot.read().unwrap().unwrap().len() < 1_000);
}

#[test]
fn the_second_digest_covers_the_outboxes_and_the_first_stays_that_of_earlier_versions() {
    let digests = |store: &mut Store| {
        store.commit();
        (store.prepare_digest()().unwrap(), store.prepare_outbox_digest()().unwrap())
    };
    // The stores end with the same keys and the same number and size of changes.
    let after = |mut store: Store, first: &'static str| {
        apply(&mut store, set(first, 1, Expiry::Never));
        apply(&mut store, Command::Delete { keys: vec![first.into()] });
        apply(&mut store, set("kept", 1, Expiry::Never));
        store
    };
    let [mut one, mut other] = ["a", "b"].map(|key| after(with_feed(u64::MAX), key));
    let (keys, outboxes) = digests(&mut one);
    assert_eq!(keys, digests(&mut after(Store::in_memory(), "a")).0);
    assert_eq!(keys, digests(&mut other).0);
    assert_ne!(outboxes, digests(&mut other).1);
    let mut one = reopen(one);
    assert_eq!(digests(&mut one), (keys, outboxes));
    drain(&mut one);
    drain(&mut other);
    assert_eq!(digests(&mut one), digests(&mut other));
    assert_ne!(digests(&mut one).1, digests(&mut with_feed(u64::MAX)).1);
}
