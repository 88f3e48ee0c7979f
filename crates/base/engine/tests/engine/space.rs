//! Space: the engine frees that of deleted and overwritten values, but keeps the values that a view
//! can see.

use bytes::Bytes;
use quorate_engine::{Batch, Effort, Engine, EngineOptions, Import, LsmEngine, View};

const KEYS: u32 = 5000;
const VALUE_BYTES: usize = 1000;

fn open(dir: &tempfile::TempDir) -> LsmEngine {
    let options = EngineOptions { memtable_bytes: 1 << 20, ..EngineOptions::default() };
    LsmEngine::open(dir.path(), options).expect("the engine opens")
}

fn key(number: u32) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

fn value(round: u32, number: u32) -> Bytes {
    let mut state = u64::from(round) << 32 | u64::from(number) | 1 << 63;
    let bytes = std::iter::repeat_with(|| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    });
    bytes.take(VALUE_BYTES).collect()
}

/// Writes every key, or deletes it, a hundred to a batch, and makes it durable.
fn write_all(engine: &mut LsmEngine, make: impl Fn(u32) -> Option<Bytes>) {
    for first in (0..KEYS).step_by(100) {
        let mut batch = Batch::default();
        for number in first..first + 100 {
            match make(number) {
                Some(value) => batch.put(key(number), value),
                None => batch.delete(key(number)),
            }
        }
        engine.write(&mut batch);
        engine.poll().expect("the disk is well");
    }
    let written = engine.write(&mut Batch::default());
    engine.flush();
    while engine.poll().expect("the disk is well") < written {
        std::thread::yield_now();
    }
}

/// What the files occupy in truth.
fn disk_bytes(dir: &std::path::Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(found) if found.is_dir() => disk_bytes(&entry.path()),
            Ok(found) => found.len(),
            Err(_) => 0,
        })
        .sum()
}

/// Waits until no more than so many bytes are on the disk, which has to come by itself.
fn wait_until_at_most(engine: &mut LsmEngine, dir: &tempfile::TempDir, bytes: u64) {
    while disk_bytes(dir.path()) > bytes || engine.size().disk_bytes > bytes {
        engine.poll().expect("the disk is well");
        std::thread::yield_now();
    }
}

const LIVE_BYTES: u64 = KEYS as u64 * VALUE_BYTES as u64;

#[test]
fn deleting_everything_gives_the_space_back_by_itself() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(&dir);
    write_all(&mut engine, |number| Some(value(1, number)));
    assert!(disk_bytes(dir.path()) > LIVE_BYTES);
    write_all(&mut engine, |_| None);
    wait_until_at_most(&mut engine, &dir, LIVE_BYTES / 100);
    assert!(engine.scan(..).next().is_none());
}

#[test]
fn an_engine_that_is_polled_until_it_merges_no_more_gives_the_space_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(&dir);
    write_all(&mut engine, |number| Some(value(1, number)));
    write_all(&mut engine, |_| None);
    while engine.size().is_merging {
        engine.poll().expect("the disk is well");
        std::thread::yield_now();
    }
    assert!(engine.size().disk_bytes <= LIVE_BYTES / 100);
}

#[test]
fn a_cache_is_rewritten_once_for_each_turnover_and_still_gives_its_space_back() {
    const STEP: u32 = KEYS / 5;
    // The multiplication spreads the keys, so that all runs overlap.
    let key = |number: u32| key(number.wrapping_mul(0x9e37_79b1));
    let dir = tempfile::tempdir().expect("a directory");
    let options = EngineOptions { defers_merges: true, ..EngineOptions::default() };
    let mut engine = LsmEngine::open(dir.path(), options).expect("the engine opens");
    let mut bytes_after = |added: std::ops::Range<u32>, deleted: std::ops::Range<u32>| {
        let mut batch = Batch::default();
        added.for_each(|number| batch.put(key(number), value(1, number)));
        deleted.for_each(|number| batch.delete(key(number)));
        let written = engine.write(&mut batch);
        engine.flush();
        while engine.poll().expect("the disk is well") < written || engine.size().is_merging {
            std::thread::yield_now();
        }
        engine.size().disk_bytes
    };
    let full = bytes_after(0..KEYS, 0..0);
    let mut rewrites = 0;
    for first in (0..6).map(|round| round * STEP) {
        let bytes = bytes_after(KEYS + first..KEYS + first + STEP, first..first + STEP);
        assert!(bytes < full * 21 / 10);
        rewrites += u32::from(bytes < full * 11 / 10);
    }
    assert_eq!(rewrites, 1);
    assert!(bytes_after(0..0, 6 * STEP..9 * STEP) < full / 2);
}

const LONG_KEYS: u32 = 50;

fn long_key(number: u32) -> Bytes {
    [&key(number * (KEYS / LONG_KEYS))[..], b"long"].concat().into()
}

/// Many short values, and among them a few long ones that take as much space. No merge is left to do.
fn open_with_long_values(dir: &tempfile::TempDir) -> LsmEngine {
    let mut engine = LsmEngine::open(dir.path(), EngineOptions::default()).expect("it opens");
    let mut batch = Batch::default();
    for number in 0..LONG_KEYS {
        let parts: Vec<Bytes> = (0..KEYS / LONG_KEYS).map(|part| value(2 + part, number)).collect();
        batch.put(long_key(number), parts.concat());
    }
    engine.write(&mut batch);
    write_all(&mut engine, |number| Some(value(1, number)));
    // The second run makes the rewrite certain, and a rewritten table has a partitioned index.
    write_all(&mut engine, |number| Some(value(1, number)));
    reclaim(&mut engine, Effort::Full);
    assert!(engine.size().disk_bytes > 2 * LIVE_BYTES);
    engine
}

fn reclaim(engine: &mut LsmEngine, effort: Effort) {
    let reclaim = engine.reclaim(effort);
    while reclaim.outcome().is_none() || engine.size().is_merging {
        engine.poll().expect("the disk is well");
        std::thread::yield_now();
    }
    assert_eq!(reclaim.outcome(), Some(Ok(())));
}

#[test]
fn the_blocks_of_merged_tables_leave_the_cache() {
    let dir = tempfile::tempdir().expect("a directory");
    let options = EngineOptions::default();
    let resources = options.resources.clone();
    let mut engine = LsmEngine::open(dir.path(), options).expect("the engine opens");
    // The first table comes from a flush. The later ones are rewritten, and have a partitioned index.
    write_all(&mut engine, |number| Some(value(0, number)));
    for round in 0..3 {
        for number in 0..KEYS {
            assert_eq!(engine.get(&key(number)), Ok(Some(value(round, number))));
        }
        assert!(resources.cached_bytes() > LIVE_BYTES / 2);
        write_all(&mut engine, |number| Some(value(round + 1, number)));
        reclaim(&mut engine, Effort::Full);
        assert!(resources.cached_bytes() < LIVE_BYTES / 50);
    }
}

#[test]
fn a_few_long_values_give_their_space_back_without_a_flush() {
    for shorter in [None, Some("short")] {
        let dir = tempfile::tempdir().expect("a directory");
        let mut engine = open_with_long_values(&dir);
        let mut batch = Batch::default();
        for key in (0..LONG_KEYS).map(long_key) {
            match shorter {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            }
        }
        engine.write(&mut batch);
        wait_until_at_most(&mut engine, &dir, LIVE_BYTES * 11 / 10);
        assert_eq!(engine.get(&key(7)), Ok(Some(value(1, 7))));
    }
}

#[test]
fn a_reclaim_ends_once_the_files_are_smaller_and_does_the_work_that_it_may() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open_with_long_values(&dir);
    let long_bytes = LIVE_BYTES / u64::from(LONG_KEYS);
    let mut frees = |numbers: std::ops::Range<u32>, effort| {
        let (before, mut batch) = (disk_bytes(dir.path()), Batch::default());
        numbers.for_each(|number| batch.delete(long_key(number)));
        engine.write(&mut batch);
        reclaim(&mut engine, effort);
        (before + long_bytes / 2).saturating_sub(disk_bytes(dir.path())) / long_bytes
    };
    assert_eq!(frees(0..1, Effort::IfWorthwhile), 0);
    assert_eq!(frees(1..1, Effort::Full), 1);
    assert_eq!(frees(1..11, Effort::IfWorthwhile), 10);
}

#[test]
fn overwriting_does_not_grow() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(&dir);
    for round in 0..10 {
        write_all(&mut engine, |number| Some(value(round, number)));
    }
    wait_until_at_most(&mut engine, &dir, LIVE_BYTES * 3);
    engine.close().expect("the disk is well");
    let engine = open(&dir);
    for number in 0..KEYS {
        assert_eq!(engine.get(&key(number)), Ok(Some(value(9, number))));
    }
}

#[test]
fn a_view_keeps_what_it_sees_and_gives_it_up_when_dropped() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(&dir);
    write_all(&mut engine, |number| Some(value(1, number)));
    let view = engine.view();
    for round in 2..6 {
        write_all(&mut engine, |number| Some(value(round, number)));
    }
    write_all(&mut engine, |_| None);
    assert!(disk_bytes(dir.path()) > LIVE_BYTES, "the view needs its files");
    let reader = view.clone();
    let reader = std::thread::spawn(move || {
        let mut pairs = reader.scan(..);
        for number in 0..KEYS {
            let expected = (key(number), value(1, number));
            assert_eq!(pairs.next(), Some(Ok(expected)));
        }
        assert!(pairs.next().is_none());
    });
    reader.join().expect("the view reads what it saw");
    drop(view);
    wait_until_at_most(&mut engine, &dir, LIVE_BYTES / 100);
}

#[test]
fn a_view_outlives_the_tree_that_it_reads() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(&dir);
    write_all(&mut engine, |number| Some(value(1, number)));
    let view = engine.view();
    let mut import = engine.import().expect("an import begins");
    import.add("a".into(), "b".into()).expect("a pair is added");
    engine.adopt(import).expect("the import is adopted");
    assert_eq!(view.scan(..).count(), KEYS as usize);
    assert_eq!(view.get(&key(7)), Ok(Some(value(1, 7))));
    drop(view);
    wait_until_at_most(&mut engine, &dir, LIVE_BYTES / 100);
    assert_eq!(engine.scan(..).collect::<Vec<_>>(), [Ok(("a".into(), "b".into()))]);
}

#[test]
fn large_values_and_the_longest_and_shortest_keys_come_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(&dir);
    let long_key = Bytes::from(vec![b'k'; quorate_engine::KEY_BYTES_MAX]);
    let large: Bytes = Bytes::from(vec![b'v'; 8 << 20]);
    let mut batch = Batch::default();
    batch.put(long_key.clone(), large.clone());
    batch.put([0_u8].to_vec(), "the shortest key");
    engine.write(&mut batch);
    engine.close().expect("the disk is well");
    let engine = open(&dir);
    assert_eq!(engine.get(&long_key), Ok(Some(large)));
    assert_eq!(engine.get(&[0]), Ok(Some("the shortest key".into())));
}

/// How many files below a directory this process has open.
#[cfg(target_os = "linux")]
fn open_files_below(dir: &std::path::Path) -> usize {
    let files = std::fs::read_dir("/proc/self/fd").expect("Linux lists them").flatten();
    let paths = files.filter_map(|file| std::fs::read_link(file.path()).ok());
    paths.filter(|path| path.starts_with(dir)).count()
}

#[test]
#[cfg(target_os = "linux")]
fn the_files_of_a_closed_engine_are_closed_with_its_last_view() {
    let dir = tempfile::tempdir().expect("there is room");
    let path = dir.path().canonicalize().expect("it exists");
    // These options keep the shared cache of open files alive, as the other engines of a node do.
    let options = EngineOptions { memtable_bytes: 1 << 20, ..EngineOptions::default() };
    let mut engine = LsmEngine::open(&path, options.clone()).expect("the engine opens");
    write_all(&mut engine, |number| Some(value(0, number)));
    let view = engine.view();
    drop(engine);
    assert_eq!(view.get(&key(0)).expect("the disk is well"), Some(value(0, 0)));
    assert!(open_files_below(&path) > 0);
    drop(view);
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(120);
    while open_files_below(&path) > 0 {
        assert!(std::time::Instant::now() < deadline, "the files stay open");
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
    drop(options);
}
