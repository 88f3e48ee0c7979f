//! The cost of a round of work does not grow with the removals before it. Cost is counted in the engine's steps, not in time.
//!
//! The stores of Redis and etcd are tested here too, since only this engine has tombstones. `QUORATE_REMOVALS=300000` runs a
//! history of that length, with larger collections. `--nocapture` shows the table of all costs.

mod etcd;
mod keys;
mod redis;
mod tasks;

use std::path::Path;
use std::sync::Once;

use quorate_engine::{
    AnyEngine, Engine, EngineOptions, LsmEngine, RangeLimits, Resources, Size, View,
};

/// The elements of a small collection.
const FEW: u64 = 20;
/// The fewest of a large one. `SPOP` reads all members of a smaller set, and only some of a larger one. No collection of so
/// many elements is packed.
const MANY_MIN: u64 = 150;
/// How often a test that flushes does so in each period that it measures: enough for merges to happen in each.
const FLUSHES: u64 = 8;

/// An engine, or a store on top of one.
trait Subject {
    fn open(engine: AnyEngine) -> Self;
    /// Prepares an empty one. Returns the fewest records that it must have once it is filled.
    fn prepare(&mut self, _: Setting) -> u64 {
        0
    }
    fn into_engine(self) -> AnyEngine;
    fn flush(&mut self);
    /// Commits and polls, as a node does after each turn.
    fn end_turn(&mut self) -> Size;
}

/// A way to use a collection. Elements have numbers, and `live` of them exist between rounds.
struct Pattern<S> {
    add: fn(&mut S, u64),
    /// Removes one element, the oldest unless it has another rule, and reads. It is given the oldest one's number, and `live`.
    remove: fn(&mut S, u64, u64),
}

/// The conditions under which a pattern runs.
#[derive(Clone, Copy, Debug)]
struct Setting {
    /// How many elements there are at the start.
    live: u64,
    /// Whether the memtable is flushed long before it is full, as on a node with many busy shards.
    is_flushed: bool,
    /// Whether rounds add no element.
    is_drained: bool,
    /// Whether Redis collections are as before feature level 10: never packed, and sorted sets with a skip list.
    is_old: bool,
}

const SMALL: Setting = Setting { live: FEW, is_flushed: false, is_drained: false, is_old: false };

/// A pattern in progress.
struct Run<'a, S> {
    pattern: &'a Pattern<S>,
    resources: Resources,
    setting: Setting,
    removed: u64,
}

/// How many removals the long history has.
fn removals() -> u64 {
    std::env::var("QUORATE_REMOVALS").map_or(1_000, |text| text.parse().expect("a number"))
}

/// How many removals the short history has, and how many rounds are measured.
fn period() -> u64 {
    (removals() / 10).min(1_000)
}

fn large() -> Setting {
    Setting { live: (removals() / 30).max(MANY_MIN), ..SMALL }
}

/// Prints a row of the table: the steps of a round after the short history, and the three later costs.
fn print_row(setting: Setting, records: u64, costs: [f64; 4]) {
    static HEADER: Once = Once::new();
    HEADER.call_once(|| {
        let (short, long) = (period(), removals());
        println!("\n| pattern | elements | records | after {short} | on the way | after {long} | restarted |");
    });
    let Setting { live, is_flushed, is_drained, is_old } = setting;
    let notes = [(is_flushed, ", flushed"), (is_drained, ", drained"), (is_old, ", level 9")];
    let notes: String = notes.iter().filter(|(is_so, _)| *is_so).map(|(_, note)| *note).collect();
    let costs = costs.map(|steps| format!("{steps:.1}")).join(" | ");
    let test = std::thread::current();
    println!("| {}{notes} | {live} | {records} | {costs} |", test.name().unwrap_or_default());
}

fn open(dir: &Path, resources: &Resources) -> AnyEngine {
    let resources = resources.clone();
    let options = EngineOptions { memtable_bytes: 32 << 20, resources, ..EngineOptions::default() };
    LsmEngine::open(dir, options).expect("the engine opens").into()
}

/// Waits for flushes and merges, so that their steps are counted whatever the speed of the host.
fn settle(subject: &mut impl Subject, resources: &Resources) {
    loop {
        let size = subject.end_turn();
        if !size.is_merging && size.fresh_bytes == resources.memtables_bytes() {
            return;
        }
        std::thread::sleep(std::time::Duration::from_micros(200));
    }
}

impl<S: Subject> Run<'_, S> {
    /// The steps of the average round of so many. A view is held meanwhile, as for a snapshot.
    fn measure(&mut self, subject: S, rounds: u64) -> (S, f64) {
        let engine = subject.into_engine();
        let view = engine.view();
        let mut subject = S::open(engine);
        settle(&mut subject, &self.resources);
        let before = self.resources.steps();
        let Setting { live, is_flushed, is_drained, .. } = self.setting;
        for round in 1..=rounds {
            if !is_drained {
                (self.pattern.add)(&mut subject, self.removed + live);
                subject.end_turn();
            }
            (self.pattern.remove)(&mut subject, self.removed, live);
            subject.end_turn();
            self.removed += 1;
            if is_flushed && round.is_multiple_of(rounds / FLUSHES) {
                subject.flush();
                settle(&mut subject, &self.resources);
            }
        }
        settle(&mut subject, &self.resources);
        drop(view);
        (subject, (self.resources.steps() - before) as f64 / rounds as f64)
    }
}

impl<S: Subject> Pattern<S> {
    /// The cost of a round after the short history, and the highest of three later costs: on the way to the long history, after
    /// it, and after a restart.
    fn costs(&self, ranges: RangeLimits, setting: Setting) -> (f64, f64) {
        let dir = tempfile::tempdir().expect("a directory");
        let resources = Resources::default().with_ranges(ranges).with_rows(64 << 20);
        let mut subject = S::open(open(dir.path(), &resources));
        let records_min = subject.prepare(setting);
        (0..setting.live).for_each(|number| (self.add)(&mut subject, number));
        let engine = subject.into_engine();
        let records = engine.scan(..).count() as u64;
        assert!(
            records >= records_min,
            "{setting:?}: the elements are packed into {records} records"
        );
        let mut run = Run { pattern: self, resources, setting, removed: 0 };
        let (subject, _) = run.measure(S::open(engine), period());
        let (subject, early) = run.measure(subject, period());
        let (subject, between) = run.measure(subject, removals() - run.removed);
        let (subject, late) = run.measure(subject, period());
        subject.into_engine().close().expect("the disk is well");
        let (_, restarted) = run.measure(S::open(open(dir.path(), &run.resources)), period());
        print_row(setting, records, [early, between, late, restarted]);
        (early, between.max(late).max(restarted))
    }

    fn check(&self) {
        for setting in [SMALL, large(), Setting { is_flushed: true, ..large() }] {
            self.check_in(setting);
        }
    }

    /// A Redis collection, which has other forms if it is from before feature level 10.
    fn check_all_forms(&self) {
        self.check();
        self.check_in(Setting { is_old: true, ..SMALL });
    }

    /// A backlog is worked off until it is nearly gone.
    fn check_drained(&self) {
        let live = removals() + 2 * period() + MANY_MIN;
        self.check_in(Setting { live, is_drained: true, ..SMALL });
    }

    fn check_in(&self, setting: Setting) {
        let (early, late) = self.costs(RangeLimits::default(), setting);
        // A scan may step over 15 dead entries without caching its range, however cheap the round is otherwise.
        assert!(
            late <= early + early.max(15.0),
            "{setting:?}: a round took {early} steps, and later {late}"
        );
    }
}

/// A number that looks random.
fn scatter(number: u64) -> u64 {
    let mixed = (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}
