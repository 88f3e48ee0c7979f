//! The lease on the users, and its barrier.

use std::time::Duration;

use quorate_core::Mutants;
use quorate_sim::{Outcome, Plan, Replay};
use quorate_trial::access::{MUTANTS, cut_link, judge};
use quorate_trial::{Suite, Tallies, database};

const LONG_CUT: Duration = Duration::from_secs(6);

fn tallies(outcome: Outcome<Tallies>) -> Tallies {
    if let Err(failure) = outcome.result {
        panic!("{failure}");
    }
    outcome.workload
}

#[test]
fn a_lease_outlasts_the_wait_for_a_detour_but_not_a_long_cut() {
    for (lasts, lost) in [(Duration::from_millis(1_200), false), (LONG_CUT, true)] {
        let seen = tallies(cut_link(Mutants::NONE, lasts));
        assert!(seen["barriers passed"] > 0);
        assert_eq!(seen["leases on the users lost"] > 0, lost, "{lasts:?}");
    }
}

#[test]
fn a_long_cut_catches_each_mutant() {
    for mutant in MUTANTS {
        let result = cut_link(Mutants::only(mutant), LONG_CUT).result;
        assert!(result.is_err_and(|it| it.what.contains("after the barrier")), "{mutant}");
    }
}

#[test]
fn a_learner_that_is_added_during_a_barrier_takes_no_lease_on_old_users() {
    let replay: Replay = "2460770027015:keep=".parse().expect("it is a replay");
    let plan = Plan::of(&replay, &Suite::Everything.bounds(replay.seed));
    tallies(database::judge_everything(Mutants::NONE, &plan));
    let result =
        database::judge_everything(Mutants::only("leases_before_it_is_added"), &plan).result;
    assert!(result.is_err_and(|it| it.what.contains("after the barrier")));
}

#[test]
fn no_fault_leaves_a_lease_on_old_users() {
    let barriers = (0..crate::sample_of(40)).map(|seed| {
        let plan = Plan::draw(
            seed,
            &database::bounds(seed, "cargo test -p quorate-trial --test trial access"),
        );
        tallies(judge(Mutants::NONE, &plan))["barriers passed"]
    });
    assert!(barriers.sum::<u64>() > 0);
}
