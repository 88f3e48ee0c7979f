//! Tasks, sagas and events, in the Redis keyspace alone and in the whole database.

use quorate_trial::database;
use quorate_trial::slots::services;

use super::{Trial, assert_all_seen};

const TASKS: Trial = Trial {
    prefix: "TASKS",
    arguments: "--test trial services::tasks",
    seeds: 24,
    bounds: services::bounds,
    judge: services::judge,
};
const ALL_WITH_TASKS: Trial = Trial {
    prefix: "ALL_WITH_TASKS",
    arguments: "--test trial services::the_whole",
    seeds: 4,
    bounds: database::bounds,
    judge: database::judge_with_tasks,
};

/// So many seeds are searched for a mutant.
const SEEDS_MAX: u64 = 100;

/// Each mutant, and words of the rule that it must break.
const MUTANTS: &[(&str, &str)] = &[
    ("takes_a_stale_token", "a token"),
    ("reuses_tokens", "tokens do not rise"),
    ("claims_a_leased_task", "during its lease"),
    ("skips_the_undo_of_a_failed_step", "does not follow from its reports"),
    ("undoes_in_forward_order", "does not follow from its reports"),
    ("repeats_a_period", "twice in one period"),
    ("adds_a_known_id", "was added twice"),
    ("undoes_a_running_step", "while its step was running"),
    ("inverts_priorities", "with a higher priority"),
    ("begins_new_sagas_first", "one that has begun"),
    ("exceeds_the_concurrency", "than its concurrency"),
    ("forgets_recent_claims", "than its rate"),
    ("claims_during_a_pause", "a paused queue"),
    ("sleeps_through_a_due_time", "does not reach its blocked workers"),
    ("ends_a_wait_early", "before the end of its timer"),
    ("goes_on_without_its_signal", "without its signal"),
    ("forgets_an_early_signal", "has lost its signal"),
    ("gives_up_an_endless_undo", "has given an undo up"),
    ("forgets_a_released_step", "was not undone"),
    ("mixes_step_queues", "another step queue"),
    ("ignores_the_expected_version", "another version than it expects"),
    ("leaves_a_gap_in_versions", "have a gap"),
    ("compares_versions_before_repeats", "its repeat was refused"),
    ("appends_a_repeat_again", "its first success"),
    // It aborts one shard's part of a committed transaction: the data of an append, or a task.
    ("recovers_without_asking", "of one transaction"),
    ("recovers_without_asking", "was acknowledged, and is lost"),
];

#[test]
fn tasks_sagas_and_events_keep_their_guarantees() {
    let Some(mut tallies) = TASKS.stand() else { return };
    // These runs have no other transactions.
    tallies.retain(|name, _| !name.starts_with("Redis transactions"));
    assert_all_seen(tallies);
}

#[test]
fn the_whole_database_with_tasks_and_events_breaks_no_rule() {
    ALL_WITH_TASKS.stand();
}

#[test]
fn every_mutant_breaks_its_rule() {
    for name in
        [quorate_redis_keyspace::TASK_MUTANTS, quorate_redis_keyspace::EVENT_MUTANTS].concat()
    {
        assert!(MUTANTS.iter().any(|row| row.0 == name), "{name} is not in the table");
    }
    for (name, words) in MUTANTS {
        TASKS.catch_by_rule(name, words, SEEDS_MAX);
    }
}
