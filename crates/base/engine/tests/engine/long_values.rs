//! Merges of long values that compress well.

use std::sync::mpsc::{Sender, channel};

use bytes::Bytes;
use quorate_engine::{
    Batch, Engine, EngineOptions, Limits, LongWrites, LsmEngine, Resources, View,
};

/// Reports when it is paused and resumed.
struct PausedWrites(Sender<bool>);

impl LongWrites for PausedWrites {
    fn conflict_with(&self, _: u64) -> bool {
        true
    }

    fn set_paused(&self, is_paused: bool) {
        self.0.send(is_paused).expect("the test listens");
    }

    fn are_waiting(&self) -> bool {
        false
    }

    fn are_in_flight(&self) -> bool {
        false
    }
}

#[test]
fn long_values_are_merged_into_small_tables_while_long_writes_pause() {
    let dir = tempfile::tempdir().expect("a directory");
    let resources = Resources::new(Limits { merge_bytes: 1 << 20, ..Limits::default() });
    let (sender, pauses) = channel();
    let resources = resources.with_long_writes(Box::new(PausedWrites(sender)));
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
        let calls: Vec<bool> = pauses.try_iter().collect();
        assert!(
            !calls.is_empty() && calls.chunks(2).all(|turn| turn == [true, false]),
            "{calls:?}"
        );
    }
    assert_eq!((engine.size().memory_bytes, engine.size().merge_bytes), (0, 0));
    assert!((1..=12).all(|it| engine.get(&[it]).expect("the disk is well") == Some(value(it))));
    let trees = dir.path().read_dir().expect("the directory is there").flatten();
    let tables = trees.flat_map(|tree| tree.path().join("tables").read_dir()).flatten();
    assert!(tables.count() >= 5);
}
