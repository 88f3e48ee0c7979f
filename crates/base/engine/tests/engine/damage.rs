//! If any byte of any file is damaged, a read returns the right data or reports the damage.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_engine::lsm::Compression;
use quorate_engine::{
    Batch, Engine, EngineError, EngineOptions, Import, Limits, LsmEngine, Resources, View,
};

type Map = BTreeMap<Bytes, Bytes>;

fn options() -> EngineOptions {
    let resources = Resources::new(Limits { cache_bytes: 1 << 20, ..Limits::default() });
    EngineOptions { memtable_bytes: 64 << 10, resources, ..EngineOptions::default() }
}

/// An engine with several tables, closed.
fn make(dir: &Path) -> Map {
    let mut engine = LsmEngine::open(dir, options()).expect("the engine opens");
    let mut map = Map::new();
    for round in 0..9_u32 {
        let mut batch = Batch::default();
        for key in 0..300_u32 {
            let key = Bytes::from(format!("key {:05}", (key * 7 + round * 911) % 2000));
            if (round + key.len() as u32 + u32::from(key[8])).is_multiple_of(7) {
                batch.delete(key.clone());
                map.remove(&key);
            } else {
                let value = Bytes::from(format!("{round} {}", "x".repeat((round * 13) as usize)));
                batch.put(key.clone(), value.clone());
                map.insert(key, value);
            }
        }
        let written = engine.write(&mut batch);
        engine.flush();
        while engine.poll().expect("the disk is well") < written {
            std::thread::yield_now();
        }
    }
    engine.close().expect("the disk is well");
    map
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("it is there") {
        let path = entry.expect("it can be listed").path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

fn copy(from: &Path, to: &Path) {
    for file in files(from) {
        let target = to.join(file.strip_prefix(from).expect("it is within"));
        fs::create_dir_all(target.parent().expect("it has one")).expect("a directory");
        fs::copy(file, target).expect("a copy");
    }
}

fn assert_corrupt(error: &EngineError, what: &str) {
    assert!(matches!(error, EngineError::Corrupt { .. }), "{what}: {error}");
}

/// A salvage gives no old or deleted value, and loses only keys that a lookup cannot read either.
fn assert_salvaged(engine: &LsmEngine, map: &Map, what: &str) {
    let pairs = engine.salvage(Bytes::from("k")).map(|pair| pair.expect("damage is passed"));
    let salvaged: Map = pairs.filter_map(|(key, value)| Some((key, value?))).collect();
    for (key, value) in &salvaged {
        assert_eq!(map.get(key), Some(value), "{what}");
    }
    for key in map.keys().filter(|key| !salvaged.contains_key(*key)) {
        assert!(engine.get(key).is_err(), "{what}: {key:?} is readable, and is not salvaged");
    }
}

/// Reads everything. Says whether damage was found.
fn finds_damage(dir: &Path, map: &Map, what: &str) -> bool {
    let mut engine = match LsmEngine::open(dir, options()) {
        Ok(engine) => engine,
        Err(error) => {
            assert_corrupt(&error, what);
            return true;
        }
    };
    let mut is_found = false;
    for (key, value) in map.iter().step_by(3) {
        match engine.get(key) {
            Ok(found) => assert_eq!(found.as_ref(), Some(value), "{what}"),
            Err(error) => {
                assert_corrupt(&error, what);
                is_found = true;
            }
        }
    }
    let mut expected = map.iter();
    for pair in engine.scan(..) {
        match pair {
            Ok((key, value)) => assert_eq!(Some((&key, &value)), expected.next(), "{what}"),
            Err(error) => {
                assert_corrupt(&error, what);
                is_found = true;
            }
        }
    }
    assert_salvaged(&engine, map, what);
    assert!(is_found || expected.next().is_none(), "{what}: something is missing");
    if let Err(error) = engine.poll() {
        assert_corrupt(&error, what);
    }
    is_found
}

#[test]
fn a_trailer_that_points_outside_its_table_is_damage() {
    let damages: [fn(&mut Vec<u8>); 2] = [
        |bytes| bytes.truncate(10),
        |bytes| bytes.iter_mut().rev().take(16).for_each(|it| *it = 0xff),
    ];
    for damage in damages {
        let dir = tempfile::tempdir().expect("a directory");
        let map = make(dir.path());
        for path in files(&dir.path().join("1/tables")) {
            let mut bytes = fs::read(&path).expect("it is there");
            damage(&mut bytes);
            fs::write(&path, &bytes).expect("it can be written");
        }
        assert!(finds_damage(dir.path(), &map, "the trailer"));
    }
}

#[test]
fn a_wrong_byte_anywhere_is_damage_or_does_no_harm() {
    let whole = tempfile::tempdir().expect("a directory");
    let map = make(whole.path());
    assert!(!finds_damage(whole.path(), &map, "nothing"));
    let mut found = 0;
    let mut tried = 0;
    let mut state = 1_u64;
    let mut random = move |below: usize| {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % below
    };
    for file in files(whole.path()) {
        let name = file.strip_prefix(whole.path()).expect("it is within");
        for attempt in 0..60 {
            let dir = tempfile::tempdir().expect("a directory");
            copy(whole.path(), dir.path());
            let path = dir.path().join(name);
            let mut bytes = fs::read(&path).expect("it is there");
            // The ends of files hold what leads to the rest of them.
            let at = if attempt % 2 == 0 {
                random(bytes.len())
            } else {
                bytes.len() - 1 - random(bytes.len().min(200))
            };
            let kind = match attempt % 5 {
                0 | 1 => {
                    bytes[at] ^= 1 << random(8);
                    "a bit is wrong"
                }
                2 => {
                    bytes[at] = bytes[at].wrapping_add(1 + random(255) as u8);
                    "a byte is wrong"
                }
                3 => {
                    bytes.truncate(at);
                    "it is cut"
                }
                _ => {
                    let end = bytes.len().min(at + 64);
                    bytes[at..end].fill(0);
                    "it is partly zero"
                }
            };
            fs::write(&path, &bytes).expect("it can be written");
            let what = format!("{}, byte {at}: {kind}", name.display());
            found += usize::from(finds_damage(dir.path(), &map, &what));
            tried += 1;
        }
    }
    assert!(found * 2 > tried, "damage was found in {found} of {tried} only");
}

#[test]
fn a_missing_file_is_damage() {
    let whole = tempfile::tempdir().expect("a directory");
    let map = make(whole.path());
    for file in files(whole.path()) {
        let dir = tempfile::tempdir().expect("a directory");
        copy(whole.path(), dir.path());
        let name = file.strip_prefix(whole.path()).expect("it is within");
        fs::remove_file(dir.path().join(name)).expect("it was there");
        assert!(finds_damage(dir.path(), &map, &format!("{} is missing", name.display())));
    }
}

#[test]
fn other_trees_stay_while_the_one_in_use_is_damaged() {
    let dir = tempfile::tempdir().expect("a directory");
    make(dir.path());
    let (used, other) = (dir.path().join("1"), dir.path().join("2"));
    fs::rename(&used, &other).expect("it is there");
    assert!(LsmEngine::open(dir.path(), options()).is_err());
    copy(&other, &used);
    LsmEngine::open(dir.path(), options()).expect("it was put back");
    assert!(!other.exists());
}

#[test]
fn nothing_is_durable_while_the_pointer_may_name_a_tree_that_was_not_adopted() {
    let dir = tempfile::tempdir().expect("a directory");
    let map = make(dir.path());
    let mut engine = LsmEngine::open(dir.path(), options()).expect("the engine opens");
    let import = engine.import().expect("there is room");
    let new_pointer = dir.path().join("CURRENT.new");
    fs::create_dir(&new_pointer).expect("there is room");
    engine.adopt(import).expect_err("the new pointer can't be made");
    engine.poll().expect("the old one is not in doubt");
    fs::remove_dir(new_pointer).expect("it is there");

    let mut import = engine.import().expect("there is room");
    import.add("key".into(), "value".into()).expect("there is room");
    // No file can be renamed to the name of a directory.
    let pointer = dir.path().join("CURRENT");
    fs::remove_file(&pointer).expect("it is there");
    fs::create_dir(&pointer).expect("there is room");
    engine.adopt(import).expect_err("the pointer can't be written");
    engine.poll().expect_err("it is not known what the pointer names");
    assert!(engine.import().is_err(), "each attempt would leave a tree");
    fs::remove_dir(&pointer).expect("it is there");
    engine.poll().expect("the pointer is mended");
    engine.close().expect("the disk is well");
    let engine = LsmEngine::open(dir.path(), options()).expect("the engine opens");
    assert_eq!(engine.scan(..).count(), map.len());
}

/// Reads an engine whose only table is damaged through a view, as a thread does that answers long reads.
#[test]
fn damage_that_a_reader_of_a_view_has_found_is_reported_until_another_map_is_adopted() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = LsmEngine::open(dir.path(), options()).expect("the engine opens");
    let mut batch = Batch::default();
    batch.put("key", "v".repeat(10_000));
    engine.write(&mut batch);
    engine.close().expect("the disk is well");
    let tables = files(&dir.path().join("1").join("tables"));
    let [table] = tables.as_slice() else { panic!("not one table: {tables:?}") };
    let mut bytes = fs::read(table).expect("it is there");
    bytes[8..40].fill(0xff);
    fs::write(table, bytes).expect("there is room");

    let mut engine = LsmEngine::open(dir.path(), options()).expect("the engine opens");
    engine.poll().expect("nobody has read it");
    let view = engine.view();
    let read = std::thread::spawn(move || view.scan(..).next()).join().expect("no panic");
    assert!(read.is_some_and(|pair| pair.is_err_and(|error| error.is_damage())));
    assert_corrupt(&engine.poll().expect_err("it was found"), "a poll");
    assert_corrupt(&engine.poll().expect_err("it is still there"), "a second poll");

    let (import, pointer) = (engine.import().expect("there is room"), dir.path().join("CURRENT"));
    fs::remove_file(&pointer).expect("it is there");
    fs::create_dir(&pointer).expect("there is room");
    engine.adopt(import).expect_err("the pointer can't be written");
    fs::remove_dir(&pointer).expect("it is there");
    assert_corrupt(&engine.poll().expect_err("it is still there"), "after a failed adoption");
    assert!(pointer.is_file(), "a restart may find the tree that was not adopted");

    let mut import = engine.import().expect("there is room");
    import.add("key".into(), "value".into()).expect("there is room");
    let former = engine.view();
    engine.adopt(import).expect("there is room");
    assert!(former.get(b"key").is_err_and(|error| error.is_damage()));
    engine.poll().expect("the damage has gone, whatever a view of the former map finds");
}

/// Writes a value to some keys, and waits for the flush and the merges.
fn overwrite(engine: &mut LsmEngine, map: &mut Map, keys: impl Iterator<Item = u32>, value: &str) {
    let mut batch = Batch::default();
    for key in keys {
        let (key, value) =
            (Bytes::from(format!("key {key:05}")), Bytes::from(format!("{value} {key}")));
        batch.put(key.clone(), value.clone());
        map.insert(key, value);
    }
    let written = engine.write(&mut batch);
    engine.flush();
    while engine.poll_despite_damage(true).expect("it takes writes") < written
        || engine.size().is_merging
    {
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
}

#[test]
fn an_only_copy_goes_on_merging_above_a_damaged_table_of_any_level() {
    for is_newest in [false, true] {
        let (dir, mut map) = (tempfile::tempdir().expect("a directory"), Map::new());
        let open = || {
            let options = EngineOptions {
                memtable_bytes: 1 << 30,
                compression: Compression::None,
                ..options()
            };
            LsmEngine::open(dir.path(), options).expect("the engine opens")
        };
        let tables = || files(&dir.path().join("1/tables"));
        let mut engine = open();
        overwrite(&mut engine, &mut map, 0..8_000, "oldest");
        overwrite(&mut engine, &mut map, (0..8_000).step_by(16), "second");
        overwrite(&mut engine, &mut map, (0..8_000).step_by(32), "newest");
        engine.close().expect("the disk is well");
        let marker: &[u8] = if is_newest { b"second 4016" } else { b"oldest 4001" };
        for path in tables() {
            let mut bytes = fs::read(&path).expect("it is there");
            if let Some(at) = bytes.windows(marker.len()).position(|it| it == marker) {
                bytes[at] ^= 1;
                fs::write(&path, &bytes).expect("it can be written");
            }
        }
        let refused = |engine: &LsmEngine, map: &Map| {
            let is_refused = |(key, value): &(&Bytes, &Bytes)| {
                engine.get(key).map(|it| assert_eq!(it.as_ref(), Some(*value))).is_err()
            };
            Vec::from_iter(map.iter().filter(is_refused).map(|(key, _)| key.clone()))
        };
        let mut engine = open();
        let lost = refused(&engine, &map);
        assert!(!lost.is_empty());
        for round in 0..24 {
            if round == 12 {
                drop(engine);
                engine = open();
            }
            overwrite(
                &mut engine,
                &mut map,
                [0, 16, 7_999 - round].into_iter(),
                &round.to_string(),
            );
        }
        assert_eq!(refused(&engine, &map), lost);
        drop(engine);
        drop(open());
        assert!(tables().len() < 10, "{:?}", tables());
    }
}
