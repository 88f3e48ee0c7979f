//! Change feeds, alone and in the whole database.

use quorate_core::Mutants;
use quorate_trial::{database, feeds};

use super::{Trial, assert_all_seen};

const FEEDS: Trial = Trial {
    prefix: "FEEDS",
    arguments: "--test trial feeds::each_change",
    seeds: 4,
    bounds: feeds::bounds,
    judge: feeds::judge_alone,
};
const ALL_WITH_FEEDS: Trial = Trial {
    prefix: "ALL_WITH_FEEDS",
    arguments: "--test trial feeds::the_whole",
    seeds: 1,
    bounds: database::bounds,
    judge: feeds::judge,
};

/// So many seeds are searched for a mutant.
const SEEDS_MAX: u64 = 200;

/// Each mutant, and words of the rule that it must break.
const MUTANTS: &[(&str, &str)] = &[
    ("sends_what_the_partition_has", "a record twice"),
    // A relay that begins moves the floor back.
    ("ignores_the_cursor_of_a_feed", "was compacted"),
    ("drops_changes_before_delivery", "a gap"),
    ("raises_the_floor_before_delivery", "a gap"),
    ("delivers_a_new_shard_early", "out of order"),
    ("starts_before_the_shards_have_it", "has lost its changes"),
    ("compacts_past_a_feed", "was compacted"),
    ("skips_changes_beyond_the_bound", "a gap"),
    ("grows_beyond_the_bound", "beyond its bound"),
    ("holds_history_beyond_the_bound", "holds history"),
    ("expires_in_the_background_beside_feeds", "the outboxes of"),
    ("reads_idle_shards", "does not sleep"),
    ("sleeps_through_a_change", "after a pause is late"),
];

#[test]
fn each_change_is_in_its_topic_once_and_in_order() {
    let Some(mut tallies) = FEEDS.stand() else { return };
    // The other parts have tests with more seeds.
    tallies.retain(|name, _| {
        name.contains("feed") || name.contains("relay") || name.ends_with("split")
    });
    assert_all_seen(tallies);
}

#[test]
fn the_whole_database_with_feeds_breaks_no_rule() {
    ALL_WITH_FEEDS.stand();
}

#[test]
fn the_start_of_a_feed_does_not_starve_among_blocked_clients_and_transactions() {
    let result = ALL_WITH_FEEDS.run(Mutants::NONE, 1_306_845_389_134).result;
    assert_eq!(result.err().map(|it| it.what), None);
}

#[test]
fn a_seed_gives_the_same_run() {
    let [one, other] = [1, 1].map(|seed| FEEDS.run(Mutants::NONE, seed).workload);
    assert_eq!(one, other);
}

#[test]
fn every_mutant_breaks_its_rule() {
    for (name, words) in MUTANTS {
        FEEDS.catch_by_rule(name, words, SEEDS_MAX);
    }
}
