//! Splits: engines that share tables behave as maps of their own, and the shared space counts once and is freed.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_engine::{
    AnyEngine, AnyView, Batch, BatchNumber, Effort, Engine, EngineOptions, Import, LsmEngine,
    RangeLimits, Resources, View,
};

type Map = BTreeMap<Bytes, Bytes>;

const KEYS: u32 = 4_000;
/// Outside of all dropped ranges, as a store's record about itself is.
const META: &str = "m";

struct Dice(u64);

/// An engine beside its model.
struct Shard {
    dir: PathBuf,
    engine: AnyEngine,
    /// The map and the keys that it owns: after the last durable batch, and after each later one.
    states: Vec<(BatchNumber, Map, Range<u32>)>,
}

impl Dice {
    fn below(&mut self, bound: u32) -> u32 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as u32 % bound
    }

    fn bound(&mut self) -> Bound<Bytes> {
        let key = key(self.below(17) * (KEYS / 16));
        [Bound::Unbounded, Bound::Included(key.clone()), Bound::Excluded(key)]
            [self.below(3) as usize]
            .clone()
    }

    fn value(&mut self, bytes: u32) -> Bytes {
        (0..bytes).map(|_| self.below(256) as u8).collect()
    }
}

impl Shard {
    fn new(dir: PathBuf, resources: &Resources) -> Self {
        Shard {
            engine: open(&dir, resources),
            dir,
            states: vec![(BatchNumber(0), Map::new(), 0..KEYS)],
        }
    }

    fn now(&self) -> (Map, Range<u32>) {
        self.states.last().map(|(_, map, owned)| (map.clone(), owned.clone())).expect("a state")
    }

    fn write(&mut self, changes: impl IntoIterator<Item = (u32, Option<Bytes>)>) {
        let ((mut map, owned), mut batch) = (self.now(), Batch::default());
        let meta =
            (Bytes::from(META), Some(format!("{:?}", self.states.last().map(|it| it.0)).into()));
        for (key, value) in changes.into_iter().map(|(it, value)| (key(it), value)).chain([meta]) {
            match value {
                Some(value) => (batch.put(key.clone(), value.clone()), map.insert(key, value)),
                None => (batch.delete(key.clone()), map.remove(&key)),
            };
        }
        self.states.push((self.engine.write(&mut batch), map, owned));
    }

    fn poll(&mut self) {
        let durable = self.engine.poll().expect("the disk is well");
        self.states.drain(..self.states.partition_point(|(batch, ..)| *batch <= durable) - 1);
    }

    fn flush(&mut self) {
        self.engine.flush();
        self.engine.hurry_flush();
        while self.states.len() > 1 {
            self.poll();
            std::thread::yield_now();
        }
    }

    /// Polls until nothing is merged, and all replaced files are deleted.
    fn rest(&mut self, resources: &Resources) {
        while resources.threads() > 0 || self.engine.size().is_merging {
            self.poll();
            std::thread::yield_now();
        }
    }

    /// Drops the keys from the middle on, and returns them as they were.
    fn give_up_half(&mut self) -> (AnyView, Map, Range<u32>) {
        let ((mut map, owned), view) = (self.now(), self.engine.view());
        let middle = owned.start.midpoint(owned.end);
        let mut upper = map.split_off(&key(middle));
        map.extend(upper.remove_entry(META.as_bytes()));
        self.states.push((
            self.engine.drop_ranges(&[key(middle)..key(owned.end)]),
            map,
            owned.start..middle,
        ));
        (view, upper, middle..owned.end)
    }

    /// Takes the keys above its own back, without their values.
    fn reopen_rest(&mut self) {
        let (map, owned) = self.now();
        let (rest, mut batch) = (key(owned.end)..key(KEYS), self.states[self.states.len() - 1].0);
        while self.engine.has_dropped(&rest) {
            batch = self.engine.reopen_range(&rest).expect("no damage");
        }
        self.states.push((batch, map, owned.start..KEYS));
    }

    fn inherit(&mut self, (view, mut map, owned): (AnyView, Map, Range<u32>)) {
        let mut import =
            self.engine.inherit(&view, &[key(0)..key(owned.start)]).expect("tables are linked");
        import
            .remove(key(owned.start))
            .and(import.add(META.into(), "new".into()))
            .expect("the disk is well");
        map.remove(&key(owned.start));
        map.insert(META.into(), "new".into());
        self.engine.adopt(import).expect("the import is adopted");
        self.states = vec![(self.engine.poll().expect("the disk is well"), map, owned)];
    }

    /// A dropped engine behaves as if it had crashed.
    fn crash(&mut self, resources: &Resources) {
        self.engine = AnyEngine::in_memory();
        self.engine = open(&self.dir, resources);
        let found: Map = self.engine.scan(..).map(|pair| pair.expect("no damage")).collect();
        let is_found = |(_, map, owned): &&(_, Map, Range<u32>)| {
            *map == found && !self.engine.has_dropped(&(key(owned.start)..key(owned.end)))
        };
        let (.., owned) =
            self.states.iter().rfind(is_found).expect("the first batches are there, whole");
        self.states = vec![(BatchNumber(0), found, owned.clone())];
    }

    fn tables(&self) -> Vec<std::fs::Metadata> {
        let trees = std::fs::read_dir(&self.dir).expect("a directory").flatten();
        let tables = trees.flat_map(|tree| std::fs::read_dir(tree.path().join("tables"))).flatten();
        tables.flatten().flat_map(|table| table.metadata()).collect()
    }
}

fn open(dir: &Path, resources: &Resources) -> AnyEngine {
    let options = EngineOptions { resources: resources.clone(), ..EngineOptions::default() };
    LsmEngine::open(dir, options).expect("the engine opens").into()
}

fn key(number: u32) -> Bytes {
    format!("k{number:05}").into()
}

fn check(view: &impl View, map: &Map, dice: &mut Dice) {
    for key in (0..40).map(|_| key(dice.below(KEYS))) {
        assert_eq!(view.get(&key), Ok(map.get(&key).cloned()), "{key:?}");
    }
    let bounds = (dice.bound(), dice.bound());
    let inside = map.iter().filter(|(key, _)| std::ops::RangeBounds::contains(&bounds, *key));
    let expected = Vec::from_iter(inside.map(|(key, value)| Ok((key.clone(), value.clone()))));
    assert!(view.scan(bounds.clone()).eq(expected.iter().cloned()), "{bounds:?}");
    assert!(view.scan(bounds.clone()).rev().eq(expected.into_iter().rev()), "{bounds:?}");
}

#[test]
fn engines_that_split_crash_and_merge_are_maps_of_their_own() {
    for seed in 0..6 {
        let (root, mut dice) = (tempfile::tempdir().expect("a directory"), Dice(seed));
        let ranges = RangeLimits { bytes: 1 << 20, span_pairs: 8, waste_min: 2 };
        let resources = Resources::default()
            .with_ranges(ranges)
            .with_rows([0, 30_000, 1 << 24][seed as usize % 3]);
        let mut shards = vec![Shard::new(root.path().join("first"), &resources)];
        let (mut halves, mut views) = (Vec::new(), Vec::new());
        for step in 0..300 {
            let count = shards.len();
            let place = dice.below(count as u32) as usize;
            let shard = &mut shards[place];
            let (map, owned) = shard.now();
            check(&shard.engine, &map, &mut dice);
            match dice.below(32) {
                0 | 1 if owned.len() > 250 => halves.push(shard.give_up_half()),
                15 | 16 if owned.end < KEYS => shard.reopen_rest(),
                2..=4 => shard.flush(),
                5 | 6 => shard.engine.flush(),
                7 => drop(shard.engine.reclaim(Effort::Full)),
                8 => views = vec![(shard.engine.view(), map)],
                9..=11 if !halves.is_empty() => {
                    let mut child = Shard::new(root.path().join(step.to_string()), &resources);
                    child.inherit(halves.remove(0));
                    shards.push(child);
                }
                // Views do not outlast their engine's files.
                12 | 13 if halves.is_empty() => {
                    views.clear();
                    shard.crash(&resources);
                }
                14 if halves.is_empty() && count > 2 => {
                    views.clear();
                    let dir = shards.remove(place).dir;
                    std::fs::remove_dir_all(dir).expect("the files are deleted");
                }
                _ => shard.write((0..100).map(|_| {
                    (
                        owned.start + dice.below(owned.len() as u32),
                        (dice.below(4) > 0).then(|| dice.value(40)),
                    )
                })),
            }
            shards.iter_mut().for_each(Shard::poll);
            views.iter().for_each(|(view, map)| check(view, map, &mut dice));
            halves.iter().for_each(|(view, map, _)| {
                assert!(
                    map.iter().take(9).all(|(key, value)| view.get(key) == Ok(Some(value.clone())))
                )
            });
        }
        for shard in &shards {
            let left = shard.engine.salvage(key(0)).map(|it| it.expect("no damage"));
            assert!(left.filter_map(|(key, value)| Some((key, value?))).eq(shard.now().0));
        }
    }
}

/// A shard with all keys in tables and in rows, and its size.
fn filled(root: &Path, resources: &Resources) -> (Shard, u64) {
    let (mut shard, mut dice) = (Shard::new(root.join("lower"), resources), Dice(1));
    shard.write((0..KEYS).map(|number| (number, Some(dice.value(500)))));
    shard.flush();
    shard.rest(resources);
    let bytes = shard.engine.size().disk_bytes;
    (shard, bytes)
}

fn is_about(bytes: u64, expected: u64) -> bool {
    bytes.abs_diff(expected) < expected / 10
}

#[test]
fn a_split_visits_no_key_and_counts_no_byte_twice_and_merges_free_the_other_half() {
    let (root, resources) =
        (tempfile::tempdir().expect("a directory"), Resources::default().with_rows(1 << 26));
    let ((mut lower, bytes), mut upper) =
        (filled(root.path(), &resources), Shard::new(root.path().join("upper"), &resources));
    let (steps, rows_bytes) = (resources.steps(), resources.rows_bytes());
    let half = lower.give_up_half();
    let import =
        upper.engine.inherit(&half.0, &[key(0)..key(KEYS / 2)]).expect("tables are linked");
    assert!(resources.steps() - steps < 10);
    assert_eq!(Vec::from_iter(upper.tables().iter().map(MetadataExt::nlink)), [2]);
    assert!(is_about(lower.engine.size().disk_bytes, bytes / 2));
    drop(import);
    lower.rest(&resources);
    assert!(resources.rows_bytes() < rows_bytes / 3 * 2, "the rows of the other half are freed");

    upper.inherit(half);
    assert!(is_about(upper.engine.size().disk_bytes, bytes / 2));
    lower.flush();
    let on_disk = |shard: &Shard| shard.tables().iter().map(std::fs::Metadata::len).sum();
    for _ in 0..2 {
        [&mut lower, &mut upper].into_iter().for_each(|shard| shard.rest(&resources));
    }
    let reads = resources.table_reads();
    for shard in [&lower, &upper] {
        assert!(is_about(on_disk(shard), bytes / 2), "{} of {bytes}", on_disk(shard));
        check(&shard.engine, &shard.now().0, &mut Dice(1));
    }
    assert_eq!(resources.table_reads(), reads, "both halves have all their rows");
}

#[test]
fn a_large_range_is_reopened_in_bounded_steps_and_none_of_its_keys_comes_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut engine, mut batch) = (open(dir.path(), &Resources::default()), Batch::default());
    (0..40_000_u32).for_each(|number| batch.put(number.to_be_bytes().to_vec(), "value"));
    engine.write(&mut batch);
    let range = Bytes::from_static(&[0])..Bytes::from_static(&[1]);
    engine.drop_ranges(std::slice::from_ref(&range));
    let mut steps = 0;
    while engine.has_dropped(&range) {
        engine.reopen_range(&range).expect("no damage");
        steps += 1;
        assert!(engine.scan(..).next().is_none());
    }
    assert_eq!(steps, 3);
}

#[test]
fn no_merge_discards_a_range_before_the_drop_is_durable() {
    let (root, resources) = (tempfile::tempdir().expect("a directory"), Resources::default());
    let (mut shard, _) = filled(root.path(), &resources);
    shard.write([(0, None)]);
    // The rewrite waits for the flush, and the drop comes before both.
    let reclaim = shard.engine.reclaim(Effort::Full);
    drop(shard.give_up_half());
    shard.rest(&resources);
    assert_eq!(reclaim.outcome(), Some(Ok(())));
    shard.crash(&resources);
    assert_eq!(shard.now().1, 0..KEYS);
}

#[test]
fn damage_in_a_shared_table_is_found_by_both_scrubs_and_costs_only_the_half_with_the_block() {
    let (root, resources) = (tempfile::tempdir().expect("a directory"), Resources::default());
    let ((mut lower, _), mut upper) =
        (filled(root.path(), &resources), Shard::new(root.path().join("upper"), &resources));
    let table = lower
        .dir
        .join(format!("1/tables/{}", lower.engine.scrub(u64::MAX).expect("a table").number()));
    let mut bytes = std::fs::read(&table).expect("the table is there");
    bytes[10_000] ^= 1;
    std::fs::write(&table, bytes).expect("the table is written");
    let (view, map, owned) = lower.give_up_half();
    let import =
        upper.engine.inherit(&view, &[key(0)..key(owned.start)]).expect("tables are linked");
    upper.engine.adopt(import).expect("the import is adopted");

    assert!(lower.engine.scan(..).any(|pair| pair.is_err_and(|error| error.is_damage())));
    assert!(upper.engine.scan(..Bytes::from(META)).eq(map.into_iter().map(Ok)));
    let no_loss = |_: &[u8], _: &[u8]| panic!("the damage is in the other half");
    assert_eq!(upper.engine.view().salvage(key(0), &no_loss).count(), owned.len() + 1);
    for shard in [lower, upper] {
        let mut scrub = shard.engine.scrub(1).expect("the shared table is the first");
        assert!(scrub.step(u64::MAX).is_err_and(|error| error.is_damage()));
    }
}

/// Flips a bit in each table that has these bytes.
fn damage(shard: &Shard, marker: &[u8]) {
    let trees = std::fs::read_dir(&shard.dir).expect("a directory").flatten();
    let tables = trees.flat_map(|tree| std::fs::read_dir(tree.path().join("tables"))).flatten();
    for table in tables.flatten() {
        let mut bytes = std::fs::read(table.path()).expect("the table is there");
        if let Some(at) = bytes.windows(marker.len()).position(|it| it == marker) {
            bytes[at] ^= 1;
            std::fs::write(table.path(), bytes).expect("the table is written");
        }
    }
}

#[test]
fn damage_in_the_record_of_dropped_ranges_costs_only_the_keys_of_its_block() {
    let (root, resources) = (tempfile::tempdir().expect("a directory"), Resources::default());
    let ((mut lower, _), mut upper) =
        (filled(root.path(), &resources), Shard::new(root.path().join("upper"), &resources));
    upper.inherit(lower.give_up_half());
    lower.flush();
    drop(lower.give_up_half());
    lower.flush();
    for mut shard in [lower, upper] {
        shard.rest(&resources);
        shard.engine = AnyEngine::in_memory();
        damage(&shard, b"engine: dropped");
        let (mut engine, (map, owned)) = (open(&shard.dir, &resources), shard.now());
        assert!(engine.poll().is_err_and(|error| error.is_damage()));
        for key in [0, KEYS / 4 - 99, KEYS / 4, KEYS / 2 + 1].map(key) {
            assert_eq!(engine.get(&key), Ok(map.get(&key).cloned()), "{key:?} with {owned:?}");
        }
    }
}

#[test]
fn rows_do_not_answer_for_the_damaged_keys_of_an_only_copy() {
    let (root, resources) =
        (tempfile::tempdir().expect("a directory"), Resources::default().with_rows(1 << 26));
    let (mut shard, _) = filled(root.path(), &resources);
    let map = shard.now().0;
    damage(&shard, &map[&key(1_000)][100..120]);
    let mut scrub = shard.engine.scrub(u64::MAX).expect("a table");
    let found = scrub.step(u64::MAX).expect_err("a block is damaged");
    scrub.report(&found);
    shard.engine.poll_despite_damage(true).expect("it takes writes");
    assert!(shard.engine.get(&key(1_000)).is_err_and(|error| error.is_damage()));
    assert_eq!(shard.engine.get(&key(2_000)), Ok(map.get(&key(2_000)).cloned()));
}
