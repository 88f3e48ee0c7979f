//! Many seeds of the healthy database: none may break a rule, and a seed is the same run every time.
//!
//! `cargo smoke` compiles this file too, without mutants.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

use quorate_sim::{Until, run_seeds};
use quorate_trace::text;
use quorate_trial::{Suspect, THRIFTY_SEEDS_FROM, bounds, judge, plan, run, run_traced};

use crate::{runs_all_seeds, sample_of, threads};

/// How a failure is seen again.
const COMMAND: &str = "cargo run --release -- simulate --suite root --replay {replay}";

/// `.ci/run full` goes on from the next seed.
#[test]
fn the_first_seeds_break_no_rule() {
    let undecided = AtomicU32::new(0);
    let tallies: Mutex<BTreeMap<&str, u64>> = Mutex::default();
    let campaign = run_seeds(0..sample_of(1_000), threads(), Until::FirstFailure, |seed| {
        let outcome = judge(Suspect::default(), &plan(seed, COMMAND));
        undecided.fetch_add(outcome.workload.undecided(), Ordering::Relaxed);
        let mut tallies = tallies.lock().expect("no thread panics while it holds the tallies");
        for (name, count) in outcome.workload.tally().each() {
            *tallies.entry(name).or_default() += count;
        }
        outcome.result
    });
    let undecided = undecided.into_inner();
    println!("{campaign}\n{undecided} histories were too hard to search, and audited only");
    let tallies = tallies.into_inner().expect("no thread has panicked while it held the tallies");
    println!("{tallies:?}");
    if let Some(failure) = campaign.failures.into_iter().next() {
        let bounds = bounds(failure.replay.seed, COMMAND);
        let shrunk =
            quorate_sim::shrink(failure, &bounds, 200, |plan| run(Suspect::default(), plan));
        panic!("{shrunk}");
    }
    assert!(undecided <= 3, "{undecided} histories were not searched to the end");
    for (name, count) in campaign.counters.each().chain(tallies) {
        assert!(count > 0 || !runs_all_seeds(), "no run saw any {name}");
    }
}

#[test]
fn thrifty_nodes_break_no_rule() {
    for first in [THRIFTY_SEEDS_FROM, quorate_trial::reads::THRIFTY_READS_FROM] {
        let seeds = first..first + sample_of(20);
        let campaign = run_seeds(seeds, threads(), Until::FirstFailure, |seed| {
            judge(Suspect::default(), &plan(seed, COMMAND)).result
        });
        assert!(campaign.failures.is_empty(), "{campaign}");
    }
}

#[test]
fn seeds_that_stalled_in_a_campaign_hold() {
    // Only a learner could be elected; a node was too slow for the answers to its heartbeats; a second disk was
    // lost while a leader had yet to tell a follower of the first loss; a leader told a follower of an earlier
    // incarnation's loss; a leader kept sending a snapshot that its follower had compacted past; a greeting from before a
    // disk was wiped hid that loss; a member that had joined by the log heard of a forgotten run only in an election;
    // a disk was lost while a member that had waited long for the founders had no vote; a member's disk was wiped in a
    // run in which engines rot.
    for seed in [
        851_080_648_862,
        851_080_555_615,
        851_081_175_253,
        851_082_081_329,
        851_082_602_666,
        851_086_638_395,
        851_087_724_656,
        851_089_386_695,
        851_092_119_191,
    ] {
        if let Err(failure) = run(Suspect::default(), &plan(seed, COMMAND)) {
            panic!("{failure}");
        }
    }
}

#[test]
fn the_seed_in_which_a_leader_named_a_first_incarnation_again_holds() {
    if let Err(failure) = run(Suspect::default(), &plan(851_091_087_719, COMMAND)) {
        panic!("{failure}");
    }
}

#[test]
fn the_seed_in_which_a_late_tick_ended_a_lease_early_holds() {
    if let Err(failure) = run(Suspect::default(), &plan(851_083_814_711, COMMAND)) {
        panic!("{failure}");
    }
}

#[test]
fn a_lease_is_judged_by_the_clock_of_a_leader_that_runs_fast() {
    if let Err(failure) = run(Suspect::default(), &plan(THRIFTY_SEEDS_FROM + 710, COMMAND)) {
        panic!("{failure}");
    }
}

#[test]
fn the_same_seed_gives_the_same_trace_byte_for_byte() {
    for seed in [1, 3] {
        let plan = plan(seed, COMMAND);
        let [first, second] = [(); 2].map(|()| {
            let log = run_traced(Suspect::default(), &plan).trace;
            log.as_ref().map(text::in_full)
        });
        assert!(
            first.as_ref().is_some_and(|trace| trace.len() > 10_000),
            "a trace tells something"
        );
        assert!(first == second, "seed {seed} gave two traces");
    }
}
