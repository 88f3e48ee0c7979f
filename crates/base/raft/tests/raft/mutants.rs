//! The mutants that a scenario catches.

use quorate_core::Mutants;

use crate::scenarios::{is_recording, read};
use crate::script;

/// Bugs that storms seldom meet, each with the scenario that was made for it.
pub(crate) const MUTANTS_TOLD: &[(&str, &str)] = &[
    ("votes_before_durable", "a_vote_leaves_only_after_it_is_durable"),
    ("forgets_its_vote", "a_vote_is_remembered_over_a_crash"),
    ("forgets_vote_when_compacting", "a_vote_is_remembered_over_a_compaction"),
    ("installs_without_resetting_log", "a_snapshot_replaces_a_tail_that_differs"),
    ("keeps_lease_through_transfer", "a_leader_that_hands_over_forgoes_its_lease"),
    ("lease_survives_pause", "a_paused_leader_answers_no_lease_read"),
    ("votes_within_lease_after_restart", "a_follower_keeps_its_promise_over_a_crash"),
    ("counts_older_term", "figure_8_an_entry_of_an_older_term_is_not_committed_by_counting"),
    ("counts_itself_before_durable", "a_leader_counts_itself_only_once_its_copy_is_durable"),
    ("counts_answers_to_earlier_terms", "an_answer_to_an_earlier_term_confirms_no_read"),
    ("accepts_repeated_proposals", "a_repeated_submission_is_taken_once"),
    (
        "accepts_settled_proposals",
        "a_submission_that_comes_after_its_proposal_is_settled_is_refused",
    ),
    ("changes_before_first_commit", "a_change_before_the_first_commit_is_refused"),
    ("counts_learners", "learners_make_no_majority"),
    (
        "commits_joint_by_new_majority_only",
        "a_joint_change_is_not_committed_by_the_new_majority_alone",
    ),
    ("votes_by_old_majority_only", "a_joint_vote_needs_both_majorities"),
    ("learner_campaigns", "a_learner_does_not_vote"),
    ("votes_after_memory_loss", "a_wiped_member_does_not_vote"),
    ("counts_other_lives", "a_wiped_member_does_not_vote"),
    (
        "forgets_whom_it_met",
        "a_member_that_was_wiped_unknowingly_learns_it_from_who_asks_for_its_vote",
    ),
    ("counts_past_forgotten_runs", "a_wiped_member_whose_runs_were_cut_short_is_found_out"),
    ("tells_its_run_early", "a_run_is_told_only_once_it_is_durable_to_whom"),
    ("believes_old_acknowledgements", "an_acknowledgement_that_was_forgotten_commits_nothing"),
    ("names_a_first_life_again", "a_first_incarnation_that_ended_is_not_named_again"),
    ("founds_with_a_majority", "two_members_that_were_emptied_found_no_group_without_the_third"),
    ("forgets_life_when_compacting", "a_new_life_is_remembered_over_a_compaction"),
    (
        "forgets_whom_it_met_when_compacting",
        "what_was_heard_of_others_is_remembered_over_a_compaction",
    ),
];

#[test]
fn mutants_break_a_promise_in_the_scenarios_made_for_them() {
    if is_recording() {
        // The golden files are being written.
        return;
    }
    for (mutant, name) in MUTANTS_TOLD {
        let broken = script::run(&read(name), Mutants::only(mutant));
        assert!(
            broken.is_err(),
            "{mutant} goes unnoticed in {name}:\n{}",
            broken.unwrap_or_default()
        );
        println!("{mutant}: {}", broken.unwrap_err());
    }
}
