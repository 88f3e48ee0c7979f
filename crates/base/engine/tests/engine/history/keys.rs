//! Patterns on the engine itself, and the bounds of its cache of ranges.

use bytes::Bytes;
use quorate_engine::{AnyEngine, Batch, Engine, Import, RangeLimits, Resources, Size, View};

use super::{FEW, Pattern, SMALL, Subject, open, period, removals, scatter, settle};

impl Subject for AnyEngine {
    fn open(engine: AnyEngine) -> Self {
        engine
    }

    fn into_engine(self) -> AnyEngine {
        self
    }

    fn flush(&mut self) {
        Engine::flush(self);
    }

    fn end_turn(&mut self) -> Size {
        self.poll().expect("the disk is well");
        self.size()
    }
}

fn key(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

fn write(engine: &mut AnyEngine, numbers: impl IntoIterator<Item = u64>, value: Option<&[u8]>) {
    let mut batch = Batch::default();
    for number in numbers {
        match value {
            Some(value) => batch.put(key(number), value.to_vec()),
            None => batch.delete(key(number)),
        }
    }
    engine.write(&mut batch);
}

fn read_few<T>(pairs: impl Iterator<Item = quorate_engine::Result<T>>) {
    assert_eq!(pairs.take(FEW as usize).flatten().count(), FEW as usize);
}

/// Keys come and go all over a range, as the committed offsets of a Kafka group whose topics change.
const SCATTERED: Pattern<AnyEngine> = Pattern {
    add: |engine, number| write(engine, [scatter(number)], Some(b"value")),
    remove: |engine, oldest, _| {
        write(engine, [scatter(oldest)], None);
        read_few(engine.scan(key(scatter(!oldest >> 1))..).chain(engine.scan(..)));
    },
};

#[test]
fn keys_that_come_and_go_all_over_a_range() {
    SCATTERED.check();
}

#[test]
fn without_the_cache_of_ranges_the_cost_grows() {
    let none = RangeLimits { bytes: 0, ..RangeLimits::default() };
    // The time that it takes grows with the square of the history.
    if removals() <= 10_000 {
        let (early, late) = SCATTERED.costs(none, SMALL);
        assert!(late > 2.0 * early, "a round took {early} steps, and later {late}");
    }
}

#[test]
fn a_queue_of_long_values_that_is_read_backwards() {
    Pattern::<AnyEngine> {
        add: |engine, number| write(engine, [!number], Some(&[7; 600])),
        remove: |engine, oldest, _| {
            write(engine, [!oldest], None);
            read_few(engine.scan(..).rev());
        },
    }
    .check();
}

#[test]
fn keys_that_are_overwritten_again_and_again() {
    Pattern::<AnyEngine> {
        add: |engine, number| write(engine, [number % FEW], Some(&number.to_be_bytes())),
        remove: |engine, _, _| read_few(engine.scan(..)),
    }
    .check();
}

#[test]
fn a_queue_that_only_outdated_views_read() {
    // Such a view leaves a hint only after some hundred dead entries, so the cost is compared with a bound.
    let queue = Pattern::<AnyEngine> {
        add: |engine, number| write(engine, [number], Some(b"value")),
        remove: |engine, oldest, _| {
            let view = engine.view();
            write(engine, [oldest], None);
            read_few(view.scan(..));
        },
    };
    let (_, late) = queue.costs(RangeLimits::default(), SMALL);
    assert!(late < 350.0, "a round took {late} steps");
}

/// The tombstones are in tables, and too few for a rewrite. Only the first scan after a restart steps over them.
#[test]
fn a_backlog_that_is_drained_beside_much_other_data() {
    for is_rising in [true, false] {
        let (dir, resources) = (tempfile::tempdir().expect("a directory"), Resources::default());
        let mut engine = open(dir.path(), &resources);
        let mut import = engine.import().expect("an import begins");
        for number in 0..6 * removals() {
            import.add(key(number), "value".into()).expect("a pair is added");
        }
        engine.adopt(import).expect("the import is adopted");
        let drain = |engine: &mut AnyEngine, rounds: u64| {
            let before = resources.steps();
            for _ in 0..rounds {
                let mut scan = engine.scan(..);
                let found = if is_rising { scan.next() } else { scan.next_back() };
                drop(scan);
                let mut batch = Batch::default();
                batch.delete(found.expect("there are more").expect("sound").0);
                engine.write(&mut batch);
            }
            (resources.steps() - before) as f64 / rounds as f64
        };
        let costs = [period(), period(), removals() - 2 * period(), period()];
        let [_, early, between, late] = costs.map(|rounds| drain(&mut engine, rounds));
        engine.close().expect("the disk is well");
        let mut engine = open(dir.path(), &resources);
        settle(&mut engine, &resources);
        let (first, restarted) = (drain(&mut engine, 1), drain(&mut engine, period()));
        println!(
            "{early:.1} steps, then {between:.1}, {late:.1}, restarted {first} and {restarted:.1}"
        );
        assert!(between.max(late).max(restarted) <= 2.0 * early);
        assert!(first <= 3.0 * removals() as f64);
    }
}

#[test]
fn a_key_that_is_deleted_before_its_flush_leaves_no_tombstone() {
    let (dir, resources) = (tempfile::tempdir().expect("a directory"), Resources::default());
    let mut engine = open(dir.path(), &resources);
    write(&mut engine, 0..2_000, Some(b"value"));
    Engine::flush(&mut engine);
    write(&mut engine, 2_000..2_100, Some(b"value"));
    write(&mut engine, 1_990..2_100, None);
    engine.close().expect("the disk is well");
    let engine = open(dir.path(), &resources);
    assert!(engine.pass(key(2_000)..).next().is_none());
    assert_eq!(engine.scan(..).count(), 1_990);
}

#[test]
fn engines_keep_to_one_budget_for_their_ranges() {
    const BYTES: u64 = 64 << 10;
    let limits = RangeLimits { bytes: BYTES, ..RangeLimits::default() };
    let resources = Resources::default().with_ranges(limits);
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let mut engines = dirs.each_ref().map(|dir| open(dir.path(), &resources));
    for engine in &mut engines {
        // The range is cached while it is empty, and then filled with much more than fits.
        write(engine, 0..100, None);
        assert_eq!(engine.scan(..).count(), 0);
        write(engine, (0..3_000).map(scatter), Some(b"value"));
        assert_eq!(engine.scan(..).count(), 3_000);
        engine.end_turn();
    }
    for engine in &mut engines {
        engine.end_turn();
    }
    assert!(
        (BYTES / 2..=BYTES).contains(&resources.ranges_bytes()),
        "{}",
        resources.ranges_bytes()
    );
    drop(engines);
    assert_eq!(resources.ranges_bytes(), 0);
}

/// A node does not poll the engine of a shard that is only read.
#[test]
fn idle_engines_keep_to_the_budget_too() {
    const BYTES: u64 = 64 << 10;
    let limits = RangeLimits { bytes: BYTES, ..RangeLimits::default() };
    let resources = Resources::default().with_ranges(limits);
    let dirs = [(); 4].map(|()| tempfile::tempdir().expect("a directory"));
    let mut engines = dirs.each_ref().map(|dir| open(dir.path(), &resources));
    for engine in &mut engines {
        write(engine, (0..2_000).map(|it| 2 * it), Some(b"value"));
        write(engine, (0..2_000).map(|it| 2 * it + 1), None);
    }
    for engine in &engines {
        assert_eq!(engine.scan(..).count(), 2_000);
        let bytes = resources.ranges_bytes();
        assert!((BYTES / 2..=BYTES).contains(&bytes), "{bytes}");
    }

    // One engine's scans evict the spans of another, which is written and read on its own thread meanwhile.
    std::thread::scope(|threads| {
        for engine in &mut engines {
            threads.spawn(move || {
                for removed in 0..10 {
                    let view = engine.view();
                    write(engine, [2 * (1_999 - removed)], None);
                    assert_eq!(view.scan(..).count() as u64, 2_000 - removed);
                    assert_eq!(engine.scan(..).count() as u64, 1_999 - removed);
                    engine.end_turn();
                }
            });
        }
    });
    assert!(resources.ranges_bytes() <= BYTES);
    drop(engines);
    assert_eq!(resources.ranges_bytes(), 0);
}
