//! Merges of long values that compress well.

use bytes::Bytes;
use quorate_engine::{Batch, Engine, EngineOptions, Limits, LsmEngine, Resources, View};

#[test]
fn long_values_are_merged_into_small_tables() {
    let dir = tempfile::tempdir().expect("a directory");
    let resources = Resources::new(Limits { merge_bytes: 1 << 20, ..Limits::default() });
    let options = EngineOptions { resources, ..EngineOptions::default() };
    let mut engine = LsmEngine::open(dir.path(), options).expect("the engine opens");
    let value = |number: u8| Bytes::from(vec![number; 1 << 20]);
    for number in 1..=12 {
        let mut batch = Batch::default();
        // These two keys make all tables overlap.
        batch.put(vec![0_u8], "first");
        batch.put(vec![u8::MAX], "last");
        batch.put(vec![number], value(number));
        let written = engine.write(&mut batch);
        engine.flush();
        assert!(engine.size().memory_bytes > 1 << 20, "a sealed memtable counts");
        while engine.poll().expect("the disk is well") < written || engine.size().is_merging {
            std::thread::yield_now();
        }
    }
    assert_eq!((engine.size().memory_bytes, engine.size().merge_bytes), (0, 0));
    assert!((1..=12).all(|it| engine.get(&[it]).expect("the disk is well") == Some(value(it))));
    let trees = dir.path().read_dir().expect("the directory is there").flatten();
    let tables = trees.flat_map(|tree| tree.path().join("tables").read_dir()).flatten();
    assert!(tables.count() >= 5);
}
