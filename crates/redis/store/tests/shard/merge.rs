//! A store takes over the slots of its neighbour.

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_engine::AnyEngine;
use quorate_redis::all_keys::AllKeys;
use quorate_redis::capture::{Capture, Page, Wanted};
use quorate_redis::command::{Expiry, Set, SetCondition, UnixMillis};
use quorate_redis::cross_shard::{Record, TransactionId, Verdict, WriteSet};
use quorate_redis::database::Database;
use quorate_redis::extended::Extended;
use quorate_redis::merge::{Merge, MergeStep};
use quorate_redis::{Command, Reply, Slot, SlotRange, Store};

const MIDDLE: Slot = Slot::new(8192).unwrap();
const LOWER: SlotRange = SlotRange { first: Slot::FIRST, last: Slot::new(8191).unwrap() };
const UPPER: SlotRange = SlotRange { first: MIDDLE, last: Slot::LAST };
/// In the upper slots.
const KEY: &str = "a";
const ID: u32 = 7;
const FEED: u64 = 1;

fn apply(store: &mut Store, command: Command) -> Reply {
    store.apply(UnixMillis(1), command).unwrap()
}

fn set(key: impl Into<Bytes>, expiry: Expiry) -> Command {
    let (key, condition) = (key.into(), SetCondition::Always);
    Command::Set(Set { value: key.clone(), key, expiry, condition, gives_old: false })
}

fn get(store: &Store) -> Reply {
    store.read(UnixMillis(1), &Command::Get { key: KEY.into() }).unwrap()
}

fn step(store: &mut Store, step: MergeStep) -> bool {
    store.commit();
    store.apply_merge(&Merge { id: ID, step }).unwrap() == Reply::Done
}

fn split_off(lower: &mut Store, id: u32) -> Store {
    let (shared, mut engine) = (lower.share(UPPER, (id, b"note")), AnyEngine::in_memory());
    lower.keep_only(LOWER).unwrap();
    shared.fill(&mut engine).unwrap();
    Store::open(engine).unwrap()
}

/// Two halves with 1,000 keys, of which every second one expires. Their merge has begun.
fn halves(prepare: impl Fn(&mut Store, Slot)) -> (Store, Store) {
    let mut lower = Store::in_memory();
    let mut upper = split_off(&mut lower, 1);
    prepare(&mut lower, Slot::FIRST);
    prepare(&mut upper, MIDDLE);
    for number in 0..1_000 {
        let expiry = if number % 2 == 0 { Expiry::Never } else { Expiry::At(UnixMillis(50)) };
        apply(&mut lower, set(number.to_string(), expiry));
        apply(&mut upper, set(number.to_string(), expiry));
    }
    upper.begin_reading(ID).unwrap();
    assert!(step(&mut lower, MergeStep::Begin { summary: upper.merge_summary() }));
    (lower, upper)
}

fn copy(lower: &mut Store, upper: &mut Store) {
    while let Some(page) = upper.next_merge_page(ID).unwrap().unwrap().step {
        assert!(step(lower, page));
    }
}

fn commit(lower: &mut Store, upper: &mut Store) -> bool {
    assert!(step(upper, MergeStep::Freeze));
    copy(lower, upper);
    step(lower, MergeStep::Commit { summary: upper.merge_summary() })
}

/// Another replica, by a snapshot.
fn replica_of(store: &mut Store) -> Store {
    let (mut reader, mut other) = (store.snapshot(1_000).unwrap(), Store::in_memory());
    let mut import = other.import().unwrap();
    while let Some(chunk) = reader.read().unwrap() {
        import.add(&chunk).unwrap();
    }
    other.adopt(import).unwrap();
    other
}

#[test]
fn a_merge_has_the_last_writes_and_a_snapshot_has_its_collected_records() {
    let (mut lower, mut upper) = halves(|_, _| ());
    apply(&mut upper, set("{a}deleted", Expiry::Never));
    copy(&mut lower, &mut upper);
    apply(&mut upper, Command::Delete { keys: vec!["{a}deleted".into()] });
    apply(&mut upper, set(KEY, Expiry::Never));
    let mut lower = replica_of(&mut lower);
    assert!(matches!(get(&lower), Reply::Moved(_)) && lower.keys_in(UPPER) == 0);
    assert!(commit(&mut lower, &mut upper));
    assert!(matches!(get(&upper), Reply::Moved(_)));
    assert_eq!((get(&lower), lower.keys()), (Reply::Value(KEY.into()), 1_001));
    lower.apply(UnixMillis(60), Command::Tick).unwrap();
    assert_eq!((lower.keys(), replica_of(&mut lower).keys()), (501, 501));
}

/// Whether a deletion and a token that follow the first copy of their slot are in the merged shard.
fn keeps_what_follows_the_copy(mutants: Mutants) -> bool {
    let (mut lower, mut upper) = halves(|store, _| {
        store.set_mutants(mutants);
        apply(store, set(KEY, Expiry::Never));
    });
    copy(&mut lower, &mut upper);
    apply(&mut upper, Command::Delete { keys: vec![KEY.into()] });
    let token = lower.last_token() + 1_000_000;
    upper.skip_tokens(token);
    assert!(commit(&mut lower, &mut upper));
    get(&lower) == Reply::Missing && lower.last_token() >= token
}

#[test]
fn a_merge_brings_no_deleted_key_back_and_gives_no_token_twice() {
    assert!(keeps_what_follows_the_copy(Mutants::NONE));
    for name in ["copies_each_slot_once", "keeps_outdated_pages", "reuses_tokens_after_a_merge"] {
        assert!(!keeps_what_follows_the_copy(Mutants::only(name)), "{name} is not caught");
    }
}

#[test]
fn keys_keep_their_database_although_only_one_shard_has_swapped_it() {
    let swap = |store: &mut Store| {
        let [a, b] = [0, 5].map(|it| Database::new(it).unwrap());
        let writes = vec![Extended::AllKeys(AllKeys::Swap { a, b }).into()];
        let last = WriteSet { writes, ..WriteSet::default() };
        store
            .apply_record(UnixMillis(1), UnixMillis(1), Record::Decide { last, peers: Vec::new() })
            .unwrap();
    };
    let (mut lower, mut upper) = halves(|store, first| {
        if first == MIDDLE {
            swap(store)
        }
    });
    apply(&mut upper, set(KEY, Expiry::Never));
    assert!(commit(&mut lower, &mut upper));
    assert_eq!((get(&lower), lower.keys()), (Reply::Value(KEY.into()), 1_001));
    lower.apply(UnixMillis(60), Command::Tick).unwrap();
    assert_eq!(replica_of(&mut lower).keys(), 501);
}

#[test]
fn no_step_of_a_cancelled_merge_counts_and_the_upper_shard_serves_again() {
    let (mut lower, mut upper) = halves(|_, _| ());
    assert!(
        !step(&mut lower, MergeStep::Commit { summary: upper.merge_summary() }),
        "it is not frozen"
    );
    assert!(step(&mut lower, MergeStep::Cancel) && step(&mut upper, MergeStep::Freeze));
    let summary = upper.merge_summary();
    assert!(!step(&mut lower, MergeStep::Begin { summary: summary.clone() }));
    assert!(!step(&mut lower, MergeStep::Commit { summary }));
    assert!(step(&mut upper, MergeStep::Cancel) && !step(&mut upper, MergeStep::Freeze));
    assert_eq!((get(&upper), lower.slots()), (Reply::Missing, &[LOWER][..]));
}

#[test]
fn a_shard_freezes_only_when_its_feed_is_delivered_and_its_numbers_are_not_used_again() {
    let (mut lower, mut upper) = halves(|store, shard| {
        let feed = Wanted {
            id: FEED,
            prefix: KEY.into(),
            bytes_max: 1 << 20,
            has_contents: false,
            may_begin: true,
        };
        apply(store, Capture::Configure { shard, version: 1, feeds: vec![feed] }.into());
    });
    apply(&mut upper, set(KEY, Expiry::Never));
    assert!(!step(&mut upper, MergeStep::Freeze));
    let advance = || Capture::Advance { shard: MIDDLE, feed: FEED, delivered: 1 }.into();
    apply(&mut upper, advance());
    assert!(commit(&mut lower, &mut upper));
    let numbers = |store: &Store| {
        let read = Capture::Read { shard: MIDDLE, feed: FEED, bytes_max: 0 }.into();
        let page = Page::from_reply(&store.read(UnixMillis(1), &read).unwrap());
        page.unwrap().outbox.map(|it| it.first..it.next)
    };
    apply(&mut lower, set(KEY, Expiry::Never));
    apply(&mut lower, advance());
    assert_eq!(
        numbers(&lower),
        Some(0..1),
        "a late acknowledgement of the upper shard drops nothing"
    );
    assert_eq!(numbers(&split_off(&mut lower, ID + 1)), Some(1..1));
}

#[test]
fn a_shard_that_is_split_off_below_a_merged_one_knows_what_that_has_forgotten() {
    let (id, at) = (TransactionId(5), UnixMillis(1));
    let (mut lower, mut upper) = halves(|store, first| {
        let last = WriteSet { id, at, ..WriteSet::default() };
        let records =
            [Record::Decide { last, peers: Vec::new() }, Record::Forget(vec![(id, false)])];
        for record in records.into_iter().filter(|_| first == MIDDLE) {
            store.apply_record(at, at, record).unwrap();
        }
    });
    assert!(commit(&mut lower, &mut upper));
    let (slots, mut engine) = (SlotRange { first: LOWER.last, ..UPPER }, AnyEngine::in_memory());
    lower.share(slots, (ID + 1, b"note")).fill(&mut engine).unwrap();
    for mut store in [lower, Store::open(engine).unwrap()] {
        let reply = store.apply_record(at, at, Record::Abort { id, at });
        assert_eq!(reply, Ok(Verdict::Forgotten.to_reply()));
    }
}

#[test]
fn the_first_step_of_a_merge_leaves_the_old_records_to_later_steps() {
    let (mut lower, mut upper) = halves(|_, _| ());
    assert!(lower.is_reopening());
    assert!(commit(&mut lower, &mut upper) && !lower.is_reopening());
}
