//! All keyspaces and their duties in one run.

use quorate_core::Mutants;
use quorate_trial::{database, reads};

use super::{DATABASE, Trial};
use crate::long_runs;

pub(super) const EVERYTHING: Trial = Trial {
    prefix: "EVERYTHING",
    arguments: "--test trial everything::all_keyspaces",
    seeds: 24,
    bounds: database::bounds,
    judge: database::judge_everything,
};

#[test]
fn all_keyspaces_and_duties_keep_their_rules_together() {
    EVERYTHING.stand();
}

#[test]
fn all_keyspaces_keep_their_rules_with_leases_and_with_thrifty_reads() {
    let settings = [(true, true), (true, false), (false, true), (false, false)];
    for wanted in settings.into_iter().take(long_runs(settings.len())) {
        let is_wanted = |seed: &u64| (reads::has_leases(*seed), reads::is_sparing(*seed)) == wanted;
        let seed = (reads::THRIFTY_READS_FROM..u64::MAX).find(is_wanted).expect("a seed has both");
        assert_eq!(
            EVERYTHING.run(Mutants::NONE, seed).result.err().map(|it| it.what),
            None,
            "seed {seed}"
        );
    }
}

#[test]
fn partitions_still_flush_after_a_backup_has_read_them_on_another_thread() {
    let result = EVERYTHING.run(Mutants::NONE, 517_984_290_122).result;
    assert_eq!(result.err().map(|it| it.what), None);
}

#[test]
fn the_move_of_etcds_keys_into_shards_raises_no_alarm() {
    for seed in [552_575_157_084, 552_575_157_114] {
        assert_eq!(EVERYTHING.run(Mutants::NONE, seed).result.err().map(|it| it.what), None);
    }
}

#[test]
fn a_script_whose_write_is_redirected_is_not_acknowledged() {
    assert_eq!(EVERYTHING.run(Mutants::NONE, 24).result.err().map(|it| it.what), None);
}

#[test]
fn a_run_with_duties_is_a_function_of_its_seed() {
    let [first, second] = [2, 2].map(|seed| EVERYTHING.run(Mutants::NONE, seed).workload);
    assert_eq!(first, second);
    for name in ["Kafka transactions committed", "backups with transactions restored"] {
        assert!(first[name] > 0, "{name}: {first:?}");
    }
}

fn seeds_with_unequal_loops() -> impl Iterator<Item = u64> {
    (0..).filter(|seed| database::describe(*seed).contains("unequal event loops"))
}

#[test]
fn nodes_with_one_two_and_four_data_loops_form_one_cluster() {
    // The fourth machine has the uniform layout.
    let larger = seeds_with_unequal_loops().filter(|it| !database::describe(*it).starts_with('3'));
    for seed in larger.take(long_runs(3)) {
        let result = EVERYTHING.run(Mutants::NONE, seed).result;
        assert_eq!(result.err().map(|it| it.what), None, "seed {seed}");
    }
}

#[test]
fn unequal_nodes_need_their_loops_to_hand_messages_over() {
    for name in quorate_node::handover::MUTANTS {
        let mut seeds = seeds_with_unequal_loops().take(2);
        assert!(
            seeds.any(|seed| DATABASE.run(Mutants::only(name), seed).result.is_err()),
            "{name}"
        );
    }
}

/// Without a bound on failures, one undo of this seed has twenty tries, and its next pause outlasts the run.
#[test]
fn an_undo_that_often_fails_ends_within_the_run() {
    EVERYTHING.run(Mutants::NONE, 2_271_827_728_809).result.unwrap_or_else(|it| panic!("{it}"));
}

#[test]
fn a_leader_that_is_short_of_memory_still_sends_snapshots() {
    assert_eq!(
        EVERYTHING.run(Mutants::NONE, 1_612_057_715_280).result.err().map(|it| it.what),
        None
    );
}
