//! The service registry, and grants.

use quorate_core::Mutants;
use quorate_trial::{Tallies, database, feeds, registry};

use super::{Trial, assert_all_seen};

const ALONE: Trial = Trial {
    prefix: "REGISTRY_ALONE",
    arguments: "--test trial registry::the_registry_and_the_grants_keep",
    seeds: 400,
    bounds: feeds::bounds,
    judge: registry::judge_alone,
};

/// Each mutant with the words of the rule that it breaks. At least one seed in ten catches each.
const MUTANTS: [(&str, &str); 10] = [
    ("syncs_without_a_majority", "in the registry"),
    ("renews_no_lease", "although it was renewed in time"),
    ("expired_check_stays_passing", "stays healthy"),
    ("ends_no_session", "does not end"),
    ("acquires_unconditionally", "fencing number"),
    ("swaps_unconditionally", "two check-and-sets"),
    ("change_wakes_no_prefix", "a blocking read misses"),
    ("indexes_only_live_sessions", "a blocking read misses"),
    ("acknowledges_before_the_barrier", "after the"),
    ("repeats_an_outdated_plan", "after the"),
];

#[test]
fn the_registry_and_the_grants_keep_their_rules() {
    ALONE.stand();
}

#[test]
fn every_mutant_of_the_registry_and_the_grants_is_caught() {
    for (name, words) in MUTANTS {
        ALONE.catch_by_rule(name, words, 100);
    }
}

#[test]
fn the_registry_and_the_grants_act_in_the_suite_everything() {
    let everything = Trial { bounds: database::bounds, judge: database::judge_everything, ..ALONE };
    // A cluster before its upgrade has no hosts and no grants.
    let has_grants = |it: &String| it.contains("users") && !it.contains("upgrade");
    let mut tallies = Tallies::new();
    for seed in (0..).filter(|seed| has_grants(&database::describe(*seed))).take(12) {
        let outcome = everything.run(Mutants::NONE, seed);
        assert_eq!(outcome.result.err().map(|it| it.what), None, "seed {seed}");
        for (name, count) in outcome.workload {
            if name.starts_with("registry: ") || name.starts_with("grants: ") {
                *tallies.entry(name).or_default() += count;
            }
        }
        if tallies.values().all(|count| *count > 0) {
            break;
        }
    }
    assert_eq!(tallies.len(), 15);
    assert_all_seen(tallies);
}
