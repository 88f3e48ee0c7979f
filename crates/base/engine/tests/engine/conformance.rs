//! Tests the contract on every engine: random operations and crashes, compared with a model.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use proptest::prelude::*;
use quorate_engine::memory::MemoryDisk;
use quorate_engine::{
    Batch, BatchNumber, Engine, EngineOptions, Import, Limits, LsmEngine, MemoryEngine,
    RangeLimits, Resources, View,
};

type Map = BTreeMap<Bytes, Bytes>;

/// Something that an engine is opened on, again and again.
trait Disk {
    type Engine: Engine;

    fn open(&self) -> Self::Engine;

    /// Does something to the engine's rows, if it has any.
    fn change_rows(&self, _: &mut Self::Engine, _: RowStep) {}
}

impl Disk for MemoryDisk {
    type Engine = MemoryEngine;

    fn open(&self) -> MemoryEngine {
        MemoryEngine::open(self.clone())
    }
}

struct RealDisk(tempfile::TempDir, Resources);

impl RealDisk {
    fn new(rows_bytes: u64, ranges: RangeLimits) -> Self {
        let resources = Resources::new(Limits { cache_bytes: 64 << 10, ..Limits::default() });
        let resources = resources.with_rows(rows_bytes).with_ranges(ranges);
        RealDisk(tempfile::tempdir().expect("a directory"), resources)
    }
}

impl Disk for RealDisk {
    type Engine = LsmEngine;

    fn open(&self) -> LsmEngine {
        // Small, so that memtables fill by themselves and there is much to merge.
        let options = EngineOptions {
            memtable_bytes: 4 << 10,
            resources: self.1.clone(),
            rowless: b"2",
            ..EngineOptions::default()
        };
        LsmEngine::open(self.0.path(), options).expect("the engine opens")
    }

    fn change_rows(&self, engine: &mut LsmEngine, step: RowStep) {
        let resources = &self.1;
        // Missing keys, which lead to a warm-up if there is room.
        let miss = || (0..1_000).for_each(|_| assert_eq!(engine.get(b"none"), Ok(None)));
        let await_threads = || {
            while resources.threads() > 0 {
                std::thread::yield_now();
            }
        };
        match step {
            RowStep::Resize(bytes) => {
                let must_evict = resources.rows_bytes() > bytes;
                resources.resize_rows(bytes);
                resources.trim_rows(u64::MAX);
                assert!(!must_evict || !engine.has_all_rows());
            }
            RowStep::Miss => miss(),
            RowStep::WarmUp => {
                await_threads();
                resources.resize_rows(ALL_ROWS_BYTES);
                miss();
                await_threads();
                let before = resources.table_reads();
                miss();
                assert!(engine.has_all_rows() && resources.table_reads() == before);
            }
        }
    }
}

/// Room for all keys, with their long values.
const ALL_ROWS_BYTES: u64 = 8 << 20;

#[derive(Clone, Copy, Debug)]
enum RowStep {
    Resize(u64),
    /// It may begin a warm-up, which then runs beside the next steps.
    Miss,
    /// It ends with a complete table.
    WarmUp,
}

#[derive(Clone, Debug)]
enum Step {
    Write(Vec<(Bytes, Option<Bytes>)>),
    Flush,
    Poll,
    WaitUntilDurable,
    TakeView,
    DropView,
    Crash,
    Adopt(Map),
    BeginImportOnly(Map),
    Read(Read),
    Rows(RowStep),
}

/// A scan that may end early, of the engine and of each view.
#[derive(Clone, Debug)]
struct Read {
    range: (Bound<Bytes>, Bound<Bytes>),
    /// For each pair, whether it is taken from the front.
    ends: Vec<bool>,
    /// Whether everything is read while the scan is open.
    is_interrupted: bool,
}

/// Few keys, so that they meet.
const KEYS: u8 = 40;

/// Some keys are prefixes of others.
fn key_of(number: u8) -> Bytes {
    format!("{number:0width$}", width = usize::from(number % 3) + 1).into()
}

fn key() -> impl Strategy<Value = Bytes> {
    (0..KEYS).prop_map(key_of)
}

fn value() -> impl Strategy<Value = Bytes> {
    prop_oneof![
        8 => (any::<u8>(), 0_usize..40).prop_map(|(byte, len)| Bytes::from(vec![byte; len])),
        1 => any::<u8>().prop_map(|byte| Bytes::from(vec![byte; 20_000])),
    ]
}

fn map() -> impl Strategy<Value = Map> {
    prop::collection::btree_map(key(), value(), 0..20)
}

fn read() -> impl Strategy<Value = Read> {
    let bound = || {
        prop_oneof![
            3 => key().prop_map(Bound::Included),
            3 => key().prop_map(Bound::Excluded),
            2 => Just(Bound::Unbounded),
        ]
    };
    let ends = prop_oneof![
        (any::<bool>(), 1_usize..20).prop_map(|(end, count)| vec![end; count]),
        prop::collection::vec(any::<bool>(), 1..20),
    ];
    ((bound(), bound()), ends, prop::bool::weighted(0.1))
        .prop_map(|(range, ends, is_interrupted)| Read { range, ends, is_interrupted })
}

/// So low that a few keys are cached, split, joined and evicted.
fn range_limits() -> impl Strategy<Value = RangeLimits> {
    (prop::sample::select(vec![5 << 10, 16 << 10, 1 << 20]), 1_usize..8, 0_u64..4)
        .prop_map(|(bytes, span_pairs, waste_min)| RangeLimits { bytes, span_pairs, waste_min })
}

/// Mostly deletions and short scans, so that the cache of ranges has holes.
fn step_of_queue() -> impl Strategy<Value = Step> {
    let change = (key(), prop::option::weighted(0.4, value()));
    prop_oneof![
        2 => prop::collection::vec(change, 0..12).prop_map(Step::Write),
        3 => read().prop_map(Step::Read),
        2 => step(),
    ]
}

/// From no row at all to room for all of them.
fn rows_bytes() -> impl Strategy<Value = u64> {
    prop::sample::select(vec![1, 300, 2_000, 1 << 20, ALL_ROWS_BYTES])
}

fn step_with_rows() -> impl Strategy<Value = Step> {
    prop_oneof![
        16 => step(),
        2 => read().prop_map(Step::Read),
        2 => rows_bytes().prop_map(|bytes| Step::Rows(RowStep::Resize(bytes))),
        2 => Just(Step::Rows(RowStep::Miss)),
        1 => Just(Step::Rows(RowStep::WarmUp)),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let change = (key(), prop::option::weighted(0.7, value()));
    prop_oneof![
        20 => prop::collection::vec(change, 0..12).prop_map(Step::Write),
        3 => Just(Step::Flush),
        4 => Just(Step::Poll),
        2 => Just(Step::WaitUntilDurable),
        2 => Just(Step::TakeView),
        1 => Just(Step::DropView),
        2 => Just(Step::Crash),
        1 => map().prop_map(Step::Adopt),
        1 => map().prop_map(Step::BeginImportOnly),
    ]
}

fn contents(view: &impl View, range: (Bound<Bytes>, Bound<Bytes>)) -> Vec<(Bytes, Bytes)> {
    view.scan(range).map(|pair| pair.expect("nothing is damaged")).collect()
}

fn everything(view: &impl View) -> Vec<(Bytes, Bytes)> {
    contents(view, (Bound::Unbounded, Bound::Unbounded))
}

fn pairs(map: &Map) -> Vec<(Bytes, Bytes)> {
    map.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn check_keys(view: &impl View, map: &Map) {
    for key in (0..KEYS).map(key_of) {
        assert_eq!(view.get(&key), Ok(map.get(&key).cloned()), "{key:?}");
    }
}

/// Reads in every way, and compares.
fn check(view: &impl View, map: &Map) {
    check_keys(view, map);
    let all = pairs(map);
    assert_eq!(everything(view), all);
    let passed: Vec<_> = view.pass(..).map(|passed| passed.expect("sound")).collect();
    assert!(passed.is_sorted_by(|(one, _), (next, _)| one < next), "{passed:?}");
    let kept = passed.into_iter().filter_map(|(key, value)| Some((key, value?)));
    assert_eq!(kept.collect::<Vec<_>>(), all);
    let mut falling: Vec<_> = view.scan(..).rev().map(|pair| pair.expect("sound")).collect();
    falling.reverse();
    assert_eq!(falling, all);
    for key in 0..KEYS {
        let key = Bytes::from(format!("{key:02}"));
        assert_eq!(view.get(&key), Ok(map.get(&key).cloned()));
    }
    let (low, high) = (Bytes::from("1"), Bytes::from("27"));
    for range in [
        (Bound::Included(low.clone()), Bound::Excluded(high.clone())),
        (Bound::Excluded(low.clone()), Bound::Included(high.clone())),
        (Bound::Excluded(low.clone()), Bound::Unbounded),
    ] {
        let expected: Vec<_> =
            map.range(range.clone()).map(|(key, value)| (key.clone(), value.clone())).collect();
        assert_eq!(contents(view, range), expected);
    }
    assert_eq!(contents(view, (Bound::Included(high), Bound::Excluded(low))), []);
    // From both ends, in turn.
    let mut scan = view.scan(..);
    let mut expected = all.into_iter();
    loop {
        let (front, expected_front) = (scan.next().transpose(), expected.next());
        assert_eq!(front, Ok(expected_front));
        let (back, expected_back) = (scan.next_back().transpose(), expected.next_back());
        assert_eq!(back, Ok(expected_back.clone()));
        if expected_back.is_none() {
            break;
        }
    }
}

fn check_read(view: &impl View, map: &Map, read: &Read) {
    let inside = || pairs(map).into_iter().filter(|(key, _)| read.range.contains(key));
    let (mut scan, mut expected) = (view.scan(read.range.clone()), inside());
    for is_front in &read.ends {
        match is_front {
            true => assert_eq!(scan.next().transpose(), Ok(expected.next())),
            false => assert_eq!(scan.next_back().transpose(), Ok(expected.next_back())),
        }
    }
    if read.is_interrupted {
        assert_eq!(everything(view), pairs(map));
    }
    drop(scan);
    // A pass may be broken off at a deleted key.
    let mut expected = inside().peekable();
    for passed in view.pass(read.range.clone()).take(read.ends.len() / 4) {
        let (key, value) = passed.expect("sound");
        assert_eq!(value.map(|value| (key.clone(), value)), expected.next_if(|it| it.0 <= key));
    }
}

fn wait_until_durable<E: Engine>(engine: &mut E, upto: BatchNumber) {
    engine.flush();
    while engine.poll().expect("the disk is well") < upto {
        std::thread::yield_now();
    }
}

/// Writes a batch, and returns its number.
fn write(
    engine: &mut impl Engine,
    map: &mut Map,
    changes: Vec<(Bytes, Option<Bytes>)>,
) -> BatchNumber {
    let mut batch = Batch::default();
    for (key, value) in changes {
        match value {
            Some(value) => {
                batch.put(key.clone(), value.clone());
                map.insert(key, value);
            }
            None => {
                batch.delete(key.clone());
                map.remove(&key);
            }
        }
    }
    let number = engine.write(&mut batch);
    assert!(batch.is_empty());
    number
}

/// Reads everything after each so many steps.
fn live<D: Disk>(disk: &D, steps: Vec<Step>, checked_every: usize) {
    let mut engine = disk.open();
    // What the map was after each batch since the engine was opened.
    let mut history = vec![Map::new()];
    let mut durable = BatchNumber(0);
    let mut views: Vec<(<D::Engine as Engine>::View, Map)> = Vec::new();
    for (number, step) in (1_usize..).zip(steps) {
        let now = history.last().expect("there is a first").clone();
        match step {
            Step::Write(changes) => {
                let mut next = now;
                assert_eq!(write(&mut engine, &mut next, changes).0, history.len() as u64);
                history.push(next);
            }
            Step::Flush => engine.flush(),
            Step::Poll => {
                let polled = engine.poll().expect("the disk is well");
                assert!(polled >= durable && polled.0 < history.len() as u64);
                durable = polled;
            }
            Step::WaitUntilDurable => {
                durable = BatchNumber(history.len() as u64 - 1);
                wait_until_durable(&mut engine, durable);
            }
            Step::TakeView => views.push((engine.view(), now)),
            Step::DropView => drop(views.pop()),
            Step::Crash => {
                drop(engine);
                // Views outlive their engine, but not the process: the next engine may delete their files.
                check_on_other_threads(std::mem::take(&mut views));
                engine = disk.open();
                let found: Map = everything(&engine).into_iter().collect();
                let kept = &history[durable.0 as usize..];
                assert!(kept.contains(&found), "a crash lost what was durable, or half of a batch");
                history = vec![found];
                durable = BatchNumber(0);
            }
            Step::Adopt(map) => {
                let mut import = engine.import().expect("an import begins");
                for (key, value) in &map {
                    import.add(key.clone(), value.clone()).expect("a pair is added");
                }
                engine.adopt(import).expect("the import is adopted");
                durable = BatchNumber(history.len() as u64);
                assert_eq!(engine.poll(), Ok(durable));
                history.push(map);
            }
            Step::BeginImportOnly(map) => {
                let mut import = engine.import().expect("an import begins");
                for (key, value) in map {
                    import.add(key, value).expect("a pair is added");
                }
            }
            Step::Read(read) => {
                views.iter().for_each(|(view, map)| check_read(view, map, &read));
                check_read(&engine, &now, &read);
            }
            Step::Rows(step) => disk.change_rows(&mut engine, step),
        }
        if !number.is_multiple_of(checked_every) {
            continue;
        }
        check(&engine, history.last().expect("there is a first"));
        for (view, map) in &views {
            assert_eq!(everything(view), pairs(map));
            check_keys(view, map);
        }
    }
    check_on_other_threads(views);
}

fn check_on_other_threads(views: Vec<(impl View + Send + 'static, Map)>) {
    for (view, map) in views {
        let reader = std::thread::spawn(move || check(&view, &map));
        reader.join().expect("a view reads the same on another thread");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_engine_in_memory_lives_as_the_model_does(steps in prop::collection::vec(step(), 1..60)) {
        live(&MemoryDisk::new(), steps, 1);
    }

    #[test]
    fn the_engine_on_a_disk_lives_as_the_model_does(steps in prop::collection::vec(step(), 1..60)) {
        live(&RealDisk::new(0, RangeLimits::default()), steps, 1);
    }

    /// A check sorts all changes and leaves rows, so some runs have few checks.
    #[test]
    fn it_does_so_while_rows_are_evicted_and_warmed_up(
        steps in prop::collection::vec(step_with_rows(), 1..80),
        rows_bytes in rows_bytes(),
        checked_every in prop::sample::select(vec![1, 3, 10]),
    ) {
        live(&RealDisk::new(rows_bytes, RangeLimits::default()), steps, checked_every);
    }

    #[test]
    fn it_does_so_while_ranges_are_cached_and_evicted(
        steps in prop::collection::vec(step_of_queue(), 1..120),
        ranges in range_limits(),
    ) {
        live(&RealDisk::new(0, ranges), steps, 15);
    }
}
