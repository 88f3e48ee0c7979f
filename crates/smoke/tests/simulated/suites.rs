//! The suites of `quorate simulate` that have all keyspaces, and the simulator's single faults.

use quorate_core::Mutants;
use quorate_sim::{Until, run_seeds};
use quorate_trial::Suite;
use quorate_trial::guarantees::{ARCHIVE_SCENARIOS, SCENARIOS};

use crate::threads;

fn assert_first_seeds_pass(suite: Suite, count: u64) {
    let run = |seed| suite.run_seed(seed).result;
    let campaign = run_seeds(0..count, threads(), Until::FirstFailure, run);
    if let Some(failure) = campaign.failures.first() {
        panic!("{failure}");
    }
    assert_eq!(campaign.held, count);
}

#[test]
fn the_shards_of_etcd_and_redis_keep_their_rules() {
    assert_first_seeds_pass(Suite::Database, 4);
}

#[test]
fn all_keyspaces_and_duties_keep_their_rules_together() {
    assert_first_seeds_pass(Suite::Everything, 4);
}

#[test]
fn the_database_gets_over_each_single_fault() {
    for scenario in SCENARIOS.iter().chain(&ARCHIVE_SCENARIOS) {
        assert_eq!(scenario.run(Mutants::NONE), Ok(()), "the scenario for {}", scenario.mutant);
    }
}
