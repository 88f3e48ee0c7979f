//! An engine that is killed at any moment has a prefix of its batches, each of them complete, and at least all that it had
//! reported as durable.
//!
//! One process writes batches and prints which are durable. Another kills it repeatedly, and checks the data.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use quorate_engine::{
    AnyEngine, Batch, BatchNumber, Engine, EngineOptions, Import, LsmEngine, RangeLimits,
    Resources, View,
};

type Map = BTreeMap<Bytes, Bytes>;

const CHILD: &str = "QUORATE_ENGINE_CRASH_DIR";
const ROUNDS: u64 = 40;
const KEYS: u64 = 400;
/// Every so many batches, the map is imported again instead. Every other import shares the tables, as a split does.
const IMPORT_EVERY: u64 = 59;

fn main() {
    match std::env::var(CHILD) {
        Ok(dir) => write_until_killed(Path::new(&dir)),
        Err(_) => kill_and_look(),
    }
}

fn open(dir: &Path) -> AnyEngine {
    // Low limits: the imports copy what scans find, so a wrong range in the cache would be found after a crash.
    let ranges = RangeLimits { bytes: 128 << 10, span_pairs: 8, waste_min: 2 };
    let resources = Resources::default().with_ranges(ranges);
    let options = EngineOptions { memtable_bytes: 64 << 10, resources, ..EngineOptions::default() };
    LsmEngine::open(dir, options).expect("what a crash leaves can be opened").into()
}

/// The last batch that an engine holds.
fn last(engine: &AnyEngine) -> u64 {
    let last = engine.get(b"last").expect("nothing is damaged");
    last.map_or(0, |last| String::from_utf8_lossy(&last).parse().expect("a number"))
}

/// What a batch changes: a function of its number.
fn changes(number: u64) -> Vec<(Bytes, Option<Bytes>)> {
    let mut changes: Vec<_> = (0..6)
        .map(|n| {
            let dice = random(number * 6 + n);
            let key = Bytes::from(format!("key {}", dice % KEYS));
            let value = Bytes::from(vec![b'a' + (number % 26) as u8; (dice >> 32) as usize % 1500]);
            (key, (!dice.is_multiple_of(5)).then_some(value))
        })
        .collect();
    // A queue. A flush must write the tombstones of the jobs that an earlier flush has written, and may leave out the others.
    changes.push((format!("job {number}").into(), Some("new".into())));
    changes.push((format!("job {}", number.saturating_sub(5)).into(), None));
    changes
        .push((format!("import {:06} {number}", number / IMPORT_EVERY).into(), Some("new".into())));
    changes.push(("last".into(), Some(number.to_string().into())));
    changes
}

/// The keys that a batch drops, if it is an import that shares the tables.
fn dropped(number: u64) -> Option<Range<Bytes>> {
    let key = |import: u64| Bytes::from(format!("import {import:06}"));
    number.is_multiple_of(2 * IMPORT_EVERY).then(|| key(0)..key(number / IMPORT_EVERY))
}

fn write_until_killed(dir: &Path) {
    let mut engine = open(dir);
    let base = last(&engine);
    let mut said = 0;
    for number in base + 1.. {
        let written = if number.is_multiple_of(IMPORT_EVERY) {
            import(&mut engine, number)
        } else {
            let mut batch = Batch::default();
            for (key, value) in changes(number) {
                match value {
                    Some(value) => batch.put(key, value),
                    None => batch.delete(key),
                }
            }
            engine.write(&mut batch)
        };
        assert_eq!(written, BatchNumber(number - base));
        let from = Bytes::from(format!("key {}", random(number) % KEYS));
        assert!(engine.scan(..from).rev().take(10).all(|pair| pair.is_ok()));
        if random(number).is_multiple_of(20) {
            engine.flush();
        }
        let durable = engine.poll().expect("the disk is well").0 + base;
        if durable > said {
            said = durable;
            let mut out = std::io::stdout().lock();
            writeln!(out, "{durable}")
                .and_then(|()| out.flush())
                .expect("the parent process listens");
        }
    }
}

/// Replaces the map by one with one more batch.
fn import(engine: &mut AnyEngine, number: u64) -> BatchNumber {
    let (import, changes) = match dropped(number) {
        Some(range) => {
            (engine.inherit(&engine.view(), &[range]), changes(number).into_iter().collect())
        }
        None => {
            let mut map: Map = everything(engine);
            apply(&mut map, number);
            (
                engine.import(),
                BTreeMap::from_iter(map.into_iter().map(|(key, value)| (key, Some(value)))),
            )
        }
    };
    let mut import = import.expect("an import begins");
    for (key, value) in changes {
        match value {
            Some(value) => import.add(key, value).expect("a pair is added"),
            None => import.remove(key).expect("a key is removed"),
        }
    }
    engine.adopt(import).expect("the import is adopted");
    engine.poll().expect("the disk is well")
}

fn everything(engine: &AnyEngine) -> Map {
    engine.scan(..).map(|pair| pair.expect("nothing is damaged")).collect()
}

fn apply(map: &mut Map, number: u64) {
    if let Some(range) = dropped(number) {
        map.retain(|key, _| !range.contains(key));
    }
    for (key, value) in changes(number) {
        match value {
            Some(value) => map.insert(key, value),
            None => map.remove(&key),
        };
    }
}

fn kill_and_look() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut model = Map::new();
    let mut applied = 0;
    let mut durable = 0;
    let mut round = 0;
    // On a slow machine it takes more kills until enough was written to mean something.
    while round < ROUNDS || applied < ROUNDS * IMPORT_EVERY {
        round += 1;
        let mut child = Command::new(std::env::current_exe().expect("this program has a name"))
            .env(CHILD, dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the child starts");
        let out = BufReader::new(child.stdout.take().expect("it was piped"));
        let listener = std::thread::spawn(move || {
            let lines = out.lines().map_while(Result::ok);
            lines.filter_map(|line| line.parse::<u64>().ok()).max()
        });
        // Not a wait for something: the moment is what is random.
        std::thread::sleep(Duration::from_micros(2_000 + random(round) % 120_000));
        assert!(child.try_wait().expect("it can be asked").is_none(), "the child ended by itself");
        child.kill().expect("it can be killed");
        child.wait().expect("it has ended");
        durable = durable.max(listener.join().expect("it listens to the end").unwrap_or(0));

        let engine = open(dir.path());
        let found = last(&engine);
        assert!(found >= durable, "batch {durable} was durable, and {found} is the last");
        assert!(found >= applied, "batch {applied} was there, and {found} is the last");
        while applied < found {
            applied += 1;
            apply(&mut model, applied);
        }
        assert!(everything(&engine) == model, "half of a batch is there after batch {found}");
        drop(engine);
        durable = found;
        let trees = std::fs::read_dir(dir.path()).expect("it is there").count();
        assert_eq!(trees, 2, "the pointer, and the tree that it points to");
    }
    println!(
        "an engine that is killed at any moment holds the first batches, whole: {round} kills, {applied} batches"
    );
}

fn random(seed: u64) -> u64 {
    let mut z = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
