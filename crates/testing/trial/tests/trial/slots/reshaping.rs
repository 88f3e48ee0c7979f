//! Redis shards merge, split again and change their event loops and their replicas under faults.

use quorate_core::Mutants;
use quorate_trial::{Suite, database, slots};

use super::{SEEDS_MAX, Trial};

const RESHAPING: Trial = Trial {
    prefix: "RESHAPING",
    arguments: "--test trial reshaping::shards_merge",
    seeds: 48,
    bounds: slots::bounds,
    judge: slots::judge_reshaping,
};

const REPLICA_COUNTS: Trial = Trial {
    prefix: "REPLICA_COUNTS",
    arguments: "--test trial reshaping::two_replicas",
    seeds: 16,
    bounds: slots::five_machines,
    judge: slots::judge_replica_counts,
};
const BROKEN_SNAPSHOTS: Trial = Trial {
    prefix: "BROKEN_SNAPSHOTS",
    arguments: "--test trial reshaping::broken_snapshots",
    seeds: 32,
    bounds: slots::bounds,
    judge: slots::judge_broken_snapshots,
};

#[test]
fn two_replicas_join_and_leave_together_under_faults() {
    let Some(tallies) = REPLICA_COUNTS.stand() else { return };
    for name in ["Redis shards that two members joined", "Redis shards that two members left"] {
        assert!(tallies.contains_key(name), "no {name}: {tallies:?}");
    }
}

#[test]
fn broken_snapshots_resume_under_faults() {
    let Some(tallies) = BROKEN_SNAPSHOTS.stand() else { return };
    assert!(tallies.contains_key("Redis replicas that resumed a snapshot"), "{tallies:?}");
}

#[test]
fn shards_merge_split_and_change_their_loops_under_faults() {
    let Some(tallies) = RESHAPING.stand() else { return };
    for name in [
        "Redis shards merged under faults",
        "Redis shards split where they had merged",
        "Redis shards moved to another loop",
        "Redis merges cancelled",
        "Redis splits cancelled",
        "Redis transactions committed",
        "blocked clients woken",
        "Pub/Sub messages received",
    ] {
        assert!(tallies.get(name).is_some_and(|count| *count > 0), "no {name}: {tallies:?}");
    }
}

#[test]
fn bugs_of_merges_are_caught() {
    RESHAPING.catch(&["serves_while_frozen"], SEEDS_MAX);
}

#[test]
fn bugs_of_moves_between_loops_are_caught() {
    RESHAPING.catch(&["serves_after_a_loop_move"], SEEDS_MAX);
}

#[test]
fn feeds_and_the_archive_go_on_through_merges_and_no_subscriber_is_disconnected() {
    let is_wanted = |seed: &u64| {
        let words = Suite::Archive.describe(*seed);
        words.contains("merges") && words.contains("no faults")
    };
    let seed = (database::RESHAPING_FROM..u64::MAX).find(is_wanted).expect("a seed has both");
    let plan = quorate_sim::Plan::draw(seed, &Suite::Archive.bounds(seed));
    let outcome = database::judge_archive(Mutants::NONE, &plan);
    outcome.result.unwrap_or_else(|failure| panic!("{failure}"));
    assert!(
        outcome.workload.keys().any(|name| name.contains("shards merged")),
        "{:?}",
        outcome.workload
    );
}

/// In this seed, a node's link to the upper shard is silent during a merge, while its link to the lower one goes on.
#[test]
fn no_event_of_a_merged_shard_overtakes_the_gap_of_a_late_listener() {
    Suite::Kafka.run_seed(2_431_869_044_485).result.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn planned_stops_during_merges_and_moves_between_loops_close_no_subscriber() {
    for (suite, seed) in [
        // A new shard's first leader stops before it has caught up.
        (Suite::Feeds, 2_661_032_922_123),
        // A shard moves right after its split, and another one's leader stops before the directory lists it.
        (Suite::Database, 2_364_238_739_094),
        // A node's first links meet a merge.
        (Suite::Database, 2_500_000_001_418),
        // A shard moves to a loop through which its leader's node has not listened since its start.
        (Suite::Tasks, 2_049_287_470_695),
    ] {
        suite.run_seed(seed).result.unwrap_or_else(|failure| panic!("{failure}"));
    }
}
