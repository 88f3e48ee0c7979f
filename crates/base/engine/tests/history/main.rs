//! The cost of a round of work does not grow with the removals before it. Cost is counted in the engine's steps, not in time.
//!
//! The stores of Redis and etcd are tested here too, since only this engine has tombstones. `QUORATE_REMOVALS=300000` runs a
//! history of that length, with larger collections.

mod etcd;
mod keys;
mod redis;
mod tasks;

use std::path::Path;

use quorate_engine::{Engine, EngineOptions, LsmEngine, RangeLimits, Resources, Size};

/// The elements of a small collection.
const FEW: u64 = 20;
/// The fewest of a large one. `SPOP` reads all members of a smaller set, and only some of a larger one.
const MANY_MIN: u64 = 150;
/// How often a test that flushes does so in each period that it measures: enough for merges to happen in each.
const FLUSHES: u64 = 8;

/// An engine, or a store on top of one.
trait Subject {
    fn open(engine: LsmEngine) -> Self;
    fn into_engine(self) -> LsmEngine;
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
}

const SMALL: Setting = Setting { live: FEW, is_flushed: false, is_drained: false };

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

fn open(dir: &Path, resources: &Resources) -> LsmEngine {
    let resources = resources.clone();
    let options = EngineOptions { memtable_bytes: 32 << 20, resources, ..EngineOptions::default() };
    LsmEngine::open(dir, options).expect("the engine opens")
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
        let Setting { live, is_flushed, is_drained } = self.setting;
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
        let resources = Resources::default().with_ranges(ranges);
        let mut subject = S::open(open(dir.path(), &resources));
        (0..setting.live).for_each(|number| (self.add)(&mut subject, number));
        let mut run = Run { pattern: self, resources, setting, removed: 0 };
        let (subject, _) = run.measure(subject, period());
        let (subject, early) = run.measure(subject, period());
        let (subject, between) = run.measure(subject, removals() - run.removed);
        let (subject, late) = run.measure(subject, period());
        subject.into_engine().close().expect("the disk is well");
        let (_, restarted) = run.measure(S::open(open(dir.path(), &run.resources)), period());
        println!(
            "{setting:?}: {early:.1} steps, then {between:.1}, {late:.1}, restarted {restarted:.1}"
        );
        (early, between.max(late).max(restarted))
    }

    fn check(&self) {
        let large = Setting { live: (removals() / 30).max(MANY_MIN), ..SMALL };
        for setting in [SMALL, large, Setting { is_flushed: true, ..large }] {
            self.check_in(setting);
        }
    }

    /// A backlog is worked off until it is nearly gone.
    fn check_drained(&self) {
        let live = removals() + 2 * period() + MANY_MIN;
        self.check_in(Setting { live, is_drained: true, ..SMALL });
    }

    fn check_in(&self, setting: Setting) {
        let (early, late) = self.costs(RangeLimits::default(), setting);
        assert!(late <= 2.0 * early, "{setting:?}: a round took {early} steps, and later {late}");
    }
}

/// A number that looks random.
fn scatter(number: u64) -> u64 {
    let mixed = (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}
