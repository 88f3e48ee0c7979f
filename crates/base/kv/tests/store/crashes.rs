//! The store across crashes, and over an engine that fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_core::Mutants;
use quorate_engine::memory::MemoryDisk;
use quorate_engine::{EngineError, MemoryEngine, View};
use quorate_kv::error::Error;
use quorate_kv::request::*;
use quorate_kv::store::{Allowance, Store};

use crate::ask::*;

fn open_with(disk: &MemoryDisk, mutants: Mutants) -> Store {
    Store::open(MemoryEngine::open(disk.clone()).into(), mutants).expect("nothing is damaged")
}

fn open(disk: &MemoryDisk) -> Store {
    open_with(disk, Mutants::NONE)
}

fn make_durable(store: &mut Store) {
    let batch = store.commit();
    store.flush();
    assert_eq!(store.poll(), Ok(batch));
}

/// The entries of a log: one put each, and a compaction in between.
fn entries() -> Vec<Command> {
    let put = |number: usize| Command::Put(put(["a", "b", "c"][number % 3], &number.to_string()));
    let compact = CompactRequest { revision: Revision(6), physical: false };
    (0..8).map(put).chain([Command::Compact(compact)]).chain((8..20).map(put)).collect()
}

/// Applies the entries that a store has not applied yet, as a shard does after a crash.
fn replay(store: &mut Store, entries: &[Command]) {
    let applied = store.applied().first().copied().unwrap_or_default();
    for (index, entry) in entries.iter().enumerate().skip(applied.into()) {
        let next = Revision(store.revision().0 + 1);
        store.apply_at(entry, next).expect("the entry is sound");
        store.commit_with(&[index as u8 + 1]);
        store.collect_garbage(2).expect("nothing is damaged");
    }
}

/// Whether a store that crashes after each entry, with what was durable then, comes to the same end.
fn survives_crashes(mutants: Mutants) -> bool {
    let entries = entries();
    let mut whole = Store::in_memory();
    replay(&mut whole, &entries);
    (1..=entries.len()).all(|durable| {
        let disk = MemoryDisk::new();
        let mut store = open_with(&disk, mutants);
        replay(&mut store, &entries[..durable]);
        make_durable(&mut store);
        // What comes after is lost.
        replay(&mut store, &entries);
        drop(store);
        let mut store = open_with(&disk, mutants);
        replay(&mut store, &entries);
        store.digest() == whole.digest() && store.revision() == whole.revision()
    })
}

#[test]
fn each_entry_takes_effect_once_whenever_the_crash_comes() {
    assert!(survives_crashes(Mutants::NONE));
}

/// Whether the revision stays where it was when all that made it is compacted away, and the store opened again.
fn keeps_its_revision(mutants: Mutants) -> bool {
    let disk = MemoryDisk::new();
    let mut store = open_with(&disk, mutants);
    store.put(put("a", "1")).unwrap();
    store.delete(delete(key("a"))).unwrap();
    store.compact(3, true).unwrap();
    make_durable(&mut store);
    let store = open_with(&disk, mutants);
    (store.revision(), store.compact_revision()) == (Revision(3), Revision(3))
}

#[test]
fn the_revision_does_not_go_back_when_all_that_made_it_is_compacted() {
    assert!(keeps_its_revision(Mutants::NONE));
}

#[cfg(feature = "mutants")]
#[test]
fn crashes_show_the_mutants_that_part_the_effect_from_the_record_of_it() {
    assert!(!keeps_its_revision(Mutants::only("revision_goes_back_after_compaction_crash")));
    assert!(!survives_crashes(Mutants::only("applies_twice_around_snapshot")));
}

#[test]
fn a_crash_between_two_steps_of_a_compaction_repeats_nothing_and_forgets_nothing() {
    let build = |store: &mut Store| {
        for number in 0..10 {
            store.put(put("a", &number.to_string())).unwrap();
        }
        store.delete(delete(key("a"))).unwrap();
        store.put(put("b", "1")).unwrap();
        store.compact(11, false).unwrap();
    };
    let mut whole = Store::in_memory();
    build(&mut whole);
    collect_all(&mut whole);
    for steps in 0..12 {
        let disk = MemoryDisk::new();
        let mut store = open(&disk);
        build(&mut store);
        for _ in 0..steps {
            store.collect_garbage(1).unwrap();
        }
        make_durable(&mut store);
        let mut store = open(&disk);
        assert_eq!(store.digest(), whole.digest());
        collect_all(&mut store);
        assert_eq!(store.bytes(), whole.bytes());
        assert_eq!(store.content_of(get_at(from("a"), 11)), "a=9");
    }
}

#[test]
fn what_was_applied_and_not_committed_is_seen_by_reads_and_lost_by_a_crash() {
    let disk = MemoryDisk::new();
    let mut store = open(&disk);
    store.put(put("a", "1")).unwrap();
    make_durable(&mut store);
    store.put(put("a", "2")).unwrap();
    store.put(put("b", "2")).unwrap();
    store.delete(delete(key("a"))).unwrap();
    assert_eq!((store.content().as_str(), store.live_keys()), ("b=2", 1));
    assert_eq!(store.content_of(get_at(from("a"), 3)), "a=2");
    let store = open(&disk);
    assert_eq!((store.content().as_str(), store.revision()), ("a=1", Revision(2)));
}

#[test]
fn a_refused_command_changes_nothing() {
    let mut store = store_with(&["a=1"]);
    let before = store.digest();
    let leased = Command::Put(PutRequest { lease: LeaseId(1), ..put("a", "2") });
    assert_eq!(store.apply_at(&leased, Revision(3)), Err(Error::LeaseNotFound));
    store.commit_with(b"here");
    assert_eq!((store.applied(), store.digest()), (&b"here"[..], before));
}

#[test]
fn damage_is_told_and_not_taken_for_an_empty_store() {
    let disk = MemoryDisk::new();
    let mut store = open(&disk);
    store.put(put("a", "1")).unwrap();
    make_durable(&mut store);
    disk.rot();
    let told = store.range(get(key("a"))).expect_err("the disk is rotten");
    assert!(matches!(told, Error::Storage(EngineError::Corrupt { .. })), "{told}");
    assert!(matches!(store.digest(), Err(EngineError::Corrupt { .. })));
    let opened = Store::open(MemoryEngine::open(disk).into(), Mutants::NONE);
    assert!(matches!(opened, Err(Error::Storage(_))));
}

#[test]
fn an_engine_that_fails_anywhere_in_a_command_leaves_nothing_of_it() {
    for deleted_at_once in [usize::MAX, 0] {
        check_failures(deleted_at_once);
    }
}

fn check_failures(deleted_at_once: usize) {
    let puts = ["a=1", "b=1", "c=1", "a=2"].map(|each| {
        let (key, value) = each.split_once('=').expect("a put is key=value");
        Command::Put(put(key, value))
    });
    let delete_some = Command::DeleteRange(delete(between("b", "d")));
    let before = [&puts[..], &[delete_some]].concat();
    let txn = Command::Txn(TxnRequest {
        compare: vec![compare(from("a"), Relation::Greater, CompareTarget::Version(0))],
        success: vec![
            Operation::Put(put("d", "1")),
            Operation::Put(put("b", "2")),
            Operation::Range(get_at(from("a"), 4)),
            Operation::DeleteRange(delete(between("a", "b"))),
            Operation::Range(get(from("a"))),
            Operation::Put(put("e", "1")),
        ],
        failure: vec![],
    });
    let mut failures = 0;
    for reads in 0.. {
        let reads_left = Arc::new(AtomicUsize::new(usize::MAX));
        let engine = MemoryEngine::default().with_reads_left(reads_left.clone()).into();
        let mut store = Store::open(engine, Mutants::NONE).expect("nothing is damaged");
        store.write_deletions_later(deleted_at_once);
        let mut healthy = Store::in_memory();
        // Half of what was there is in the engine, and half is not.
        for (number, command) in before.iter().enumerate() {
            let next = Revision(2 + number as i64);
            assert_eq!(store.apply_at(command, next), healthy.apply(command));
            if number == 1 {
                store.commit();
            }
        }
        let (digest, bytes) = (store.digest(), store.bytes());
        reads_left.store(reads, Ordering::Relaxed);
        let outcome = store.apply_within(&txn, Revision(7), Some(Allowance::UNBOUNDED));
        reads_left.store(usize::MAX, Ordering::Relaxed);
        let expected = healthy.apply(&txn);
        if let Ok(applied) = outcome {
            assert_eq!(store.prepare_rest(applied).answer(), expected);
            assert_eq!(store.digest(), healthy.digest());
            break;
        }
        failures += 1;
        assert!(matches!(outcome, Err(Error::Storage(_))), "{outcome:?}");
        assert_eq!((store.digest(), store.bytes()), (digest, bytes));
        assert_eq!(store.revision(), Revision(6));
        assert_eq!(store.apply_at(&txn, Revision(7)), expected, "it can be done later");
        collect_rest(&mut store);
        assert_eq!((store.digest(), store.live_keys()), (healthy.digest(), healthy.live_keys()));
    }
    assert!(failures > 5, "the command reads in many places");
}

/// Writes deletions that are not all written.
fn collect_rest(store: &mut Store) {
    store.commit();
    while store.has_unwritten_deletions() {
        store.collect_garbage(1).expect("nothing is damaged");
    }
}

/// Two deletions of many keys that overlap, with writes between and behind them, and a lease that ends.
fn large_deletions() -> Vec<Command> {
    let keys = || (b'a'..=b'p').map(|letter| char::from(letter).to_string());
    let put_all =
        || keys().map(|key| Command::Put(PutRequest { lease: LeaseId(1), ..put(&key, "1") }));
    let grant = Command::LeaseGrant(LeaseGrantRequest { id: LeaseId(1), ttl_seconds: 100 });
    let again = always(vec![Operation::Put(put("c", "2")), Operation::Put(put("z", "2"))]);
    let delete = |range| Command::DeleteRange(delete(range));
    let compact = CompactRequest { revision: Revision(20), physical: false };
    [grant.clone()]
        .into_iter()
        .chain(put_all())
        .chain([delete(between("b", "k")), Command::Txn(again), delete(between("a", "m"))])
        .chain([Command::LeaseRevoke(LeaseId(1)), Command::Compact(compact), grant])
        .chain(put_all().take(7))
        .collect()
}

#[test]
fn a_crash_between_two_steps_of_a_deletion_changes_nothing_that_can_be_seen() {
    let mut whole = Store::in_memory();
    for command in large_deletions() {
        whole.apply(&command).expect("it is in order");
    }
    let bytes = whole.bytes();
    collect_all(&mut whole);
    for steps in 0..40 {
        let disk = MemoryDisk::new();
        let mut store = open(&disk);
        store.write_deletions_later(0);
        for command in large_deletions() {
            store.apply(&command).expect("it is in order");
        }
        assert_eq!(store.bytes(), bytes);
        for _ in 0..steps {
            store.collect_garbage(1).unwrap();
        }
        make_durable(&mut store);
        let mut store = open(&disk);
        assert_eq!(store.digest(), whole.digest());
        assert_eq!(store.content(), whole.content());
        collect_all(&mut store);
        assert_eq!((store.bytes(), store.live_keys()), (whole.bytes(), whole.live_keys()));
    }
}

/// The format of a store's record about itself.
fn format(disk: &MemoryDisk) -> u16 {
    let record = MemoryEngine::open(disk.clone()).get(b"m").expect("nothing is damaged");
    let [low, high, ..] = record.expect("there is a record")[..] else { panic!("it is too short") };
    u16::from_le_bytes([low, high])
}

#[test]
fn earlier_versions_refuse_a_store_as_long_as_a_deletion_is_not_all_written() {
    let disk = MemoryDisk::new();
    let mut store = open(&disk);
    store.write_deletions_later(0);
    for each in ["a", "b", "c"] {
        store.put(put(each, "1")).unwrap();
    }
    make_durable(&mut store);
    assert_eq!(format(&disk), 1);
    store.delete(delete(from("b"))).unwrap();
    make_durable(&mut store);
    assert_eq!(format(&disk), 3);
    collect_rest(&mut store);
    make_durable(&mut store);
    assert_eq!(format(&disk), 1);
}

#[test]
fn a_step_of_collecting_that_fails_removes_nothing() {
    let reads_left = Arc::new(AtomicUsize::new(usize::MAX));
    let engine = MemoryEngine::default().with_reads_left(reads_left.clone()).into();
    let mut store = Store::open(engine, Mutants::NONE).expect("nothing is damaged");
    for number in 0..5 {
        store.apply(&Command::Put(put("a", &number.to_string()))).unwrap();
    }
    let compact = CompactRequest { revision: Revision(6), physical: false };
    store.apply(&Command::Compact(compact)).unwrap();
    let bytes = store.bytes();
    reads_left.store(3, Ordering::Relaxed);
    assert!(store.collect_garbage(100).is_err());
    assert_eq!((store.bytes(), store.collected()), (bytes, Revision(-1)));
    reads_left.store(usize::MAX, Ordering::Relaxed);
    assert_eq!(store.collect_garbage(100), Ok(false));
    assert_eq!(store.bytes(), 2);
}

#[test]
fn a_damaged_store_does_not_answer_from_memory_that_a_range_is_empty() {
    let disk = MemoryDisk::new();
    let mut store = open(&disk);
    store.write_deletions_later(0);
    store.put(put("a", "1")).unwrap();
    store.delete(delete(from("a"))).unwrap();
    assert_eq!(store.range(get(from("a"))).map(|range| range.count), Ok(0));
    make_durable(&mut store);
    disk.rot();
    let told = store.range(get(from("a"))).expect_err("the disk is rotten");
    assert!(matches!(told, Error::Storage(EngineError::Corrupt { .. })), "{told}");
}
