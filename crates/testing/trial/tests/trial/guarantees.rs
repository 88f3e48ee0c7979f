//! Single faults, each with the mutant that it catches.

use quorate_core::Mutants;
use quorate_trial::guarantees::SCENARIOS;

#[test]
fn each_scenario_holds_and_catches_its_mutant() {
    for scenario in &SCENARIOS {
        assert_eq!(scenario.run(Mutants::NONE), Ok(()), "the scenario of {}", scenario.mutant);
        let caught = scenario.run(Mutants::only(scenario.mutant));
        let is_caught = caught.as_ref().is_err_and(|it| it.contains(scenario.broken_step));
        assert!(is_caught, "{}: {caught:?}", scenario.mutant);
    }
}
