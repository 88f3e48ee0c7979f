//! Single faults, each with the mutant that it catches.

use quorate_core::Mutants;
use quorate_trial::guarantees::{
    ARCHIVE_SCENARIOS, FOREIGN_DISK_SCENARIOS, RESHAPING_SCENARIOS, SCENARIOS, Scenario,
};

#[test]
fn each_scenario_holds_and_catches_its_mutant() {
    check(&SCENARIOS);
}

#[test]
fn each_mutant_of_the_archiver_is_caught_by_its_rule() {
    assert_eq!(ARCHIVE_SCENARIOS.map(|it| it.mutant), quorate_archive::MUTANTS);
    check(&ARCHIVE_SCENARIOS);
}

#[test]
fn a_disk_of_another_cluster_is_refused_and_harms_nobody() {
    check(&FOREIGN_DISK_SCENARIOS);
}

#[test]
fn no_write_is_lost_or_held_for_long_by_a_merge_or_by_a_move_to_another_loop() {
    check(&RESHAPING_SCENARIOS);
}

fn check(scenarios: &[Scenario]) {
    let mut faults = Vec::new();
    for scenario in scenarios {
        let sound = scenario.run(Mutants::NONE);
        let mutated = scenario.run(Mutants::only(scenario.mutant));
        if sound.is_err() || !mutated.as_ref().is_err_and(|it| it.contains(scenario.broken_step)) {
            faults.push(format!("{}: {sound:?} without it, {mutated:?} with it", scenario.mutant));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}
