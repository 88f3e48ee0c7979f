//! Engines that share threads, a cache, open files and a memory budget.

use std::path::Path;

use bytes::Bytes;
use quorate_engine::{Batch, Engine, EngineOptions, Limits, LsmEngine, Resources, View};

fn open(dir: &Path, number: usize, resources: &Resources) -> LsmEngine {
    let options = EngineOptions { resources: resources.clone(), ..EngineOptions::default() };
    LsmEngine::open(dir.join(number.to_string()), options).expect("the engine opens")
}

fn put(engine: &mut LsmEngine, value: impl Into<Bytes>) {
    let mut batch = Batch::default();
    batch.put("key", value);
    engine.write(&mut batch);
}

fn make_durable(engine: &mut LsmEngine) {
    let written = engine.write(&mut Batch::default());
    engine.flush();
    while engine.poll().expect("the disk is well") < written {
        std::thread::yield_now();
    }
}

#[test]
fn engines_share_a_cache_of_rows_and_each_finds_its_own() {
    let dir = tempfile::tempdir().expect("a directory");
    let resources = Resources::default().with_rows(1 << 20);
    let (mut first, mut second) =
        (open(dir.path(), 1, &resources), open(dir.path(), 2, &resources));
    put(&mut first, "one");
    let of_one = resources.rows_bytes();
    assert_eq!(second.get(b"key"), Ok(None));
    put(&mut second, "two");
    assert!(of_one > 0 && resources.rows_bytes() == 2 * of_one);
    assert_eq!(first.get(b"key"), Ok(Some("one".into())));

    make_durable(&mut first);
    put(&mut first, "lost in a crash");
    drop(first);
    assert_eq!(open(dir.path(), 1, &resources).get(b"key"), Ok(Some("one".into())));
}

#[test]
fn engines_on_several_threads_read_their_own_tables_and_leave_no_thread_behind() {
    let dir = tempfile::tempdir().expect("a directory");
    let resources = Resources::default();
    // The same key, in tables of the same ids and at the same offsets: only the tree tells the cached blocks apart.
    let fill = |number: usize| {
        let mut engine = open(dir.path(), number, &resources);
        put(&mut engine, number.to_string());
        make_durable(&mut engine);
        assert!(resources.threads() <= 2, "one flushes and one merges");
        engine
    };
    let engines: Vec<LsmEngine> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..8).map(|number| scope.spawn(move || fill(number))).collect();
        threads.into_iter().map(|thread| thread.join().expect("it was filled")).collect()
    });
    for (number, engine) in engines.iter().enumerate() {
        assert_eq!(engine.size().unflushed_bytes, 0);
        assert_eq!(engine.get(b"key"), Ok(Some(number.to_string().into())));
    }
    while resources.threads() > 0 {
        std::thread::yield_now();
    }
}

#[test]
fn the_largest_memtable_is_flushed_when_all_together_pass_the_budget() {
    let dir = tempfile::tempdir().expect("a directory");
    let resources = Resources::new(Limits { memtables_bytes: 100_000, ..Limits::default() });
    let mut engines = [0, 1, 2].map(|number| open(dir.path(), number, &resources));
    let mut write = |number: usize, bytes: usize| {
        put(&mut engines[number], vec![0; bytes]);
        for _ in 0..2 {
            for engine in &mut engines {
                engine.poll().expect("the disk is well");
            }
        }
        engines.each_ref().map(|engine| engine.size().fresh_bytes == 0)
    };
    write(0, 10_000);
    write(1, 70_000);
    assert_eq!(write(2, 10_000), [false, false, false], "all of them fit");
    assert_eq!(write(2, 30_000), [false, true, false]);
    while resources.memtables_bytes() > 50_000 {
        engines[1].poll().expect("the disk is well");
    }
    assert!(resources.memtables_bytes() > 40_000);
    drop(engines);
    assert_eq!(resources.memtables_bytes(), 0, "an engine that is gone takes nothing");
}
