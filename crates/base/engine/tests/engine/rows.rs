//! While the keys fit into memory, no read of a single key goes to the tables. The tests count those reads.

use std::ops::Range;
use std::path::Path;
use std::sync::mpsc;

use bytes::Bytes;
use quorate_engine::{Batch, Engine, EngineOptions, Import, LsmEngine, Resources, View};
use quorate_kv::store::ROWLESS_FAMILIES;

/// Enough for many parts of a table, and for several memtables from unsorted changes.
const KEYS: u64 = 40_000;
const ROOM_BYTES: u64 = 64 << 20;

fn open(dir: &Path, resources: &Resources) -> LsmEngine {
    let (resources, rowless) = (resources.clone(), ROWLESS_FAMILIES);
    let options = EngineOptions { resources, rowless, ..EngineOptions::default() };
    LsmEngine::open(dir, options).expect("the engine opens")
}

fn key(number: u64) -> Bytes {
    format!("k{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15)).into()
}

/// Some values lie apart from their rows.
fn value(number: u64, version: u8) -> Bytes {
    let bytes = if number.is_multiple_of(1_000) { 20_000 } else { 50 + number as usize % 50 };
    vec![version; bytes + usize::from(version)].into()
}

/// Writes a version of some keys, or deletes them, in short batches.
fn write(engine: &mut LsmEngine, numbers: Range<u64>, version: Option<u8>) {
    let mut batch = Batch::default();
    for number in numbers {
        match version {
            Some(version) => batch.put(key(number), value(number, version)),
            None => batch.delete(key(number)),
        }
        if number.is_multiple_of(100) {
            engine.write(&mut batch);
        }
    }
    engine.write(&mut batch);
}

fn check(view: &impl View, numbers: Range<u64>, version: Option<u8>) {
    for number in numbers {
        assert_eq!(view.get(&key(number)), Ok(version.map(|it| value(number, it))), "{number}");
    }
}

fn make_durable(engine: &mut LsmEngine) {
    let written = engine.write(&mut Batch::default());
    engine.flush();
    while engine.poll().expect("the disk is well") < written {
        std::thread::yield_now();
    }
}

fn await_threads(resources: &Resources) {
    while resources.threads() > 0 {
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
}

fn filled(dir: &Path, resources: &Resources) -> LsmEngine {
    let mut engine = open(dir, resources);
    write(&mut engine, 0..KEYS, Some(1));
    make_durable(&mut engine);
    engine
}

#[test]
fn present_missing_and_deleted_keys_are_read_without_the_tables() {
    let dir = tempfile::tempdir().expect("a directory");
    let resources = Resources::default().with_rows(ROOM_BYTES);
    let mut engine = filled(dir.path(), &resources);
    write(&mut engine, 0..1_000, None);
    make_durable(&mut engine);
    let view = engine.view();
    for (numbers, version) in [(0..1_000, None), (1_000..KEYS, Some(1)), (KEYS..2 * KEYS, None)] {
        check(&engine, numbers.clone(), version);
        check(&view, numbers, version);
    }
    assert_eq!(resources.table_reads(), 0);

    write(&mut engine, 1_000..1_010, Some(2));
    check(&view, 1_000..KEYS, Some(1));
    assert_eq!(resources.table_reads(), 10, "a view has no use for rows that have changed");
    write(&mut engine, 0..KEYS, None);
    check(&view, 1_000..KEYS, Some(1));
}

#[test]
fn a_warm_up_follows_a_restart_and_an_import_and_yields_to_later_writes() {
    let dir = tempfile::tempdir().expect("a directory");
    let resources = Resources::default().with_rows(ROOM_BYTES);
    let mut engine = filled(dir.path(), &resources);
    write(&mut engine, 0..100, None);
    write(&mut engine, 100..200, Some(2));
    engine.close().expect("the disk is well");
    assert_eq!(resources.rows_bytes(), 0);
    let mut engine = open(dir.path(), &resources);
    write(&mut engine, 200..2_000, None);
    write(&mut engine, 2_000..4_000, Some(3));
    await_threads(&resources);
    check(&engine, 0..100, None);
    check(&engine, 100..200, Some(2));
    check(&engine, 200..2_000, None);
    check(&engine, 2_000..4_000, Some(3));
    check(&engine, 4_000..KEYS, Some(1));
    check(&engine, KEYS..KEYS + 100, None);

    let mut import = engine.import().expect("an import begins");
    import.add(key(7), value(7, 4)).expect("a pair is added");
    engine.adopt(import).expect("the import is adopted");
    await_threads(&resources);
    check(&engine, 7..8, Some(4));
    check(&engine, 8..KEYS, None);
    assert_eq!(resources.table_reads(), 0);
}

#[test]
fn eviction_frees_the_memory_and_misses_bring_all_keys_back_once_there_is_room() {
    let dir = tempfile::tempdir().expect("a directory");
    let resources = Resources::default().with_rows(ROOM_BYTES);
    let engine = filled(dir.path(), &resources);
    resources.resize_rows(resources.rows_bytes() - 1);
    resources.trim_rows(u64::MAX);
    assert!(!engine.has_all_rows(), "the first eviction ends the claim");
    resources.resize_rows(1 << 20);
    resources.trim_rows(u64::MAX);
    check(&engine, 0..KEYS / 4, Some(1));
    assert!(resources.rows_bytes() <= 1 << 20 && !engine.has_all_rows());

    resources.resize_rows(ROOM_BYTES);
    check(&engine, KEYS..KEYS + KEYS / 10, None);
    await_threads(&resources);
    let before = resources.table_reads();
    check(&engine, 0..KEYS, Some(1));
    assert!(engine.has_all_rows());
    let long_values = KEYS / 1_000;
    assert!(
        resources.table_reads() - before <= long_values,
        "the small cache had no room for them"
    );
    let before = resources.table_reads();
    check(&engine, 0..KEYS, Some(1));
    assert_eq!(resources.table_reads(), before);
}

#[test]
fn data_beyond_the_memory_is_read_from_the_tables() {
    let dir = tempfile::tempdir().expect("a directory");
    let resources = Resources::default().with_rows(1 << 20);
    filled(dir.path(), &resources).close().expect("the disk is well");
    let engine = open(dir.path(), &resources);
    await_threads(&resources);
    check(&engine, 0..KEYS / 4, Some(1));
    assert!(resources.table_reads() > 0 && !engine.has_all_rows());
    assert!((1 << 19..=1 << 20).contains(&resources.rows_bytes()), "{}", resources.rows_bytes());
}

#[test]
fn scans_and_flushes_see_the_last_of_many_unsorted_changes() {
    let dir = tempfile::tempdir().expect("a directory");
    let resources = Resources::default().with_rows(ROOM_BYTES);
    let mut engine = open(dir.path(), &resources);
    write(&mut engine, 0..KEYS, Some(1));
    write(&mut engine, 0..KEYS, Some(2));
    write(&mut engine, KEYS / 2..KEYS, None);
    let mut expected: Vec<_> = (0..KEYS / 2).map(|it| (key(it), value(it, 2))).collect();
    expected.sort();
    assert!(engine.scan(..).flatten().eq(expected.iter().cloned()));
    engine.close().expect("the disk is well");
    assert!(open(dir.path(), &Resources::default()).scan(..).flatten().eq(expected));
}

/// The version of each key, by its number.
type Versions = Vec<Option<u8>>;

fn check_versions(view: &impl View, versions: &Versions, numbers: impl Iterator<Item = u64>) {
    numbers.for_each(|number| check(view, number..number + 1, versions[number as usize]));
}

#[test]
fn no_read_is_wrong_while_other_threads_warm_up_evict_flush_and_read_views() {
    let dir = tempfile::tempdir().expect("a directory");
    let resources = Resources::default().with_rows(ROOM_BYTES);
    let mut engine = filled(dir.path(), &resources);
    let mut versions: Versions = vec![Some(1); KEYS as usize];
    std::thread::scope(|scope| {
        let (send, views) = mpsc::sync_channel::<(<LsmEngine as Engine>::View, Versions, u64)>(0);
        let resources = &resources;
        scope.spawn(move || {
            for (view, versions, round) in views {
                resources.resize_rows(if round % 8 == 7 { 3 << 20 } else { ROOM_BYTES });
                resources.trim_rows(1 << 20);
                check_versions(&view, &versions, (round % 20..KEYS).step_by(20));
            }
        });
        for round in 0..48 {
            send.send((engine.view(), versions.clone(), round)).expect("no view was wrong");
            let first = round * 7_919 % (KEYS - 6_000);
            for (numbers, version) in
                [(first..first + 6_000, None), (first + 500..first + 3_000, Some(round as u8))]
            {
                write(&mut engine, numbers.clone(), version);
                numbers.for_each(|number| versions[number as usize] = version);
            }
            check_versions(&engine, &versions, (round % 10..KEYS).step_by(10));
            if round.is_multiple_of(3) {
                engine.flush();
            }
            engine.poll().expect("the disk is well");
        }
    });
    await_threads(&resources);
    check_versions(&engine, &versions, 0..KEYS);
    assert_eq!(engine.scan(..).count(), versions.iter().flatten().count());
}

#[test]
fn a_key_that_is_written_again_and_again_takes_no_more_memory() {
    let dir = tempfile::tempdir().expect("a directory");
    let resources = Resources::default().with_rows(ROOM_BYTES);
    let mut engine = open(dir.path(), &resources);
    write(&mut engine, 0..100, Some(1));
    let before = (engine.size(), resources.rows_bytes());
    (0..100).for_each(|_| write(&mut engine, 0..100, Some(1)));
    assert_eq!((engine.size(), resources.rows_bytes()), before);
}

#[test]
fn a_warm_up_that_meets_damage_reports_it_and_claims_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let resources = Resources::default().with_rows(ROOM_BYTES);
    filled(dir.path(), &resources).close().expect("the disk is well");
    let entries = |dir: &Path| std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut tables = entries(dir.path()).flat_map(|tree| entries(&tree.path().join("tables")));
    let table = tables.next().expect("there is a table").path();
    let mut bytes = std::fs::read(&table).expect("the table is read");
    bytes[50_000] ^= 1;
    std::fs::write(&table, bytes).expect("the table is written");
    let mut engine = open(dir.path(), &resources);
    await_threads(&resources);
    assert!(!engine.has_all_rows() && engine.poll().is_err_and(|error| error.is_damage()));
    for number in 0..KEYS / 10 {
        match engine.get(&key(number)) {
            Ok(found) => assert_eq!(found, Some(value(number, 1))),
            Err(error) => assert!(error.is_damage()),
        }
    }
}
