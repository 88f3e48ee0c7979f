//! A leader whose disk is full must not go on leading. This is a question of liveness, not of safety, so the storms do not
//! check it.

use quorate_core::Mutants;

use crate::scenarios::read;
use crate::script;

/// The bug that is looked for here.
pub(crate) const MUTANT_STUCK: &str = "leads_without_a_disk";

/// Whether n1 leads at the end of the scenario in which its disk is full.
fn leads_on(mutants: Mutants) -> bool {
    let told = script::run(&read("a_leader_whose_disk_is_full_hands_over"), mutants);
    let told = told.unwrap_or_else(|broken| panic!("{broken}"));
    let last = told.lines().rfind(|line| line.starts_with("n1 is "));
    last.expect("all are shown in the end").starts_with("n1 is leader")
}

#[test]
fn a_leader_that_leads_on_without_a_disk_is_caught() {
    assert!(!leads_on(Mutants::NONE));
    assert!(leads_on(Mutants::only(MUTANT_STUCK)), "{MUTANT_STUCK} goes unnoticed");
}

#[test]
fn a_patient_leader_bears_a_slow_sync_and_still_leaves_a_stuck_disk() {
    let transfers_within = |timeouts: usize| {
        let start = "members 3 patient\nelect n1\nstall n1\nask n1 propose a\ndeliver all\n";
        let rounds =
            "fire n1 heartbeat\ndeliver all\nfire n1 quorum\ndeliver all\n".repeat(timeouts);
        script::run(&format!("{start}{rounds}---\n"), Mutants::NONE).unwrap().contains("TimeoutNow")
    };
    assert_eq!([3, 4].map(transfers_within), [false, true]);
}
