//! All duties of a server: each acts, and keeps its promise.

use quorate_core::Mutants;
use quorate_trial::{Suite, Tallies, all_duties};

use super::Trial;
use super::everything::EVERYTHING;

const DUTIES: Trial = Trial {
    prefix: "DUTIES",
    arguments: "--test trial duties::quotas_and_the_scrub",
    seeds: 16,
    bounds: all_duties::bounds,
    judge: all_duties::judge,
};
const SLOW_REPLICA: Trial = Trial {
    prefix: "SLOW_REPLICA",
    arguments: "--test trial duties::a_slow_redis_replica",
    seeds: 4,
    bounds: all_duties::bounds,
    judge: all_duties::judge_slow_replica,
};
const SKEW: Trial = Trial {
    prefix: "SKEW",
    arguments: "--test trial duties::the_balancer_follows",
    seeds: 16,
    bounds: all_duties::skew_bounds,
    judge: all_duties::judge_skew,
};
const IDLE: Trial = Trial {
    prefix: "IDLE_DUTIES",
    arguments: "--test trial duties::resting_duties_wake_up_for",
    seeds: 8,
    bounds: all_duties::bounds,
    judge: all_duties::judge_idle,
};

/// The seeds of `everything` whose descriptions have all these words.
fn seeds_with(words: &[&str]) -> impl Iterator<Item = u64> {
    (0..).filter(move |seed| {
        let description = Suite::Everything.describe(*seed);
        words.iter().all(|word| description.contains(word))
    })
}

#[test]
fn quotas_and_the_scrub_keep_their_promises() {
    DUTIES.stand();
}

#[test]
fn a_run_with_all_duties_is_a_function_of_its_seed() {
    let [first, second] = [1, 1].map(|seed| DUTIES.run(Mutants::NONE, seed).workload);
    assert_eq!(first, second);
}

#[test]
fn resting_duties_wake_up_for_a_full_quota() {
    IDLE.stand();
}

#[test]
fn resting_duties_wake_up_in_the_same_order_in_each_run() {
    let [first, second] = [1, 1].map(|seed| IDLE.run(Mutants::NONE, seed).result.unwrap().digest);
    assert_eq!(first, second);
}

#[test]
fn bugs_of_quotas_and_the_scrub_are_caught() {
    for (name, words) in [
        ("raises_no_quota_alarm", "no alarm stops the writes"),
        ("grows_beyond_the_quota", "no alarm stops the writes"),
        ("refuses_deletions_beyond_the_quota", "keys cannot be deleted"),
        ("keeps_the_quota_alarm", "writes are refused after"),
        ("scrubs_only_root", "keeps damage"),
        ("scrubs_without_reporting", "keeps damage"),
        ("overlooks_repaired_damage", "raised no alarm"),
        ("keeps_the_damage_alarm", "keeps its alarm for damage"),
        ("stays_full", "keeps its alarm for a full disk"),
    ] {
        DUTIES.catch_by_rule(name, words, 30);
    }
}

#[test]
fn the_balancer_follows_a_skewed_load_under_faults() {
    let Some(tallies) = SKEW.stand() else { return };
    for name in [
        "loads recorded under faults",
        "splits beside a skewed load under faults",
        "loads forgotten",
        "Redis transactions committed",
        "blocked clients woken",
        "Pub/Sub messages received",
    ] {
        assert!(tallies.get(name).is_some_and(|count| *count > 0), "no {name}: {tallies:?}");
    }
}

#[test]
fn bugs_of_the_measure_of_load_are_caught() {
    SKEW.catch_by_rule("records_no_load", "lacks the load", 4);
    SKEW.catch_by_rule("keeps_old_loads", "keeps a load", 4);
}

#[test]
fn bugs_of_splits_for_load_are_caught() {
    SKEW.catch_by_rule("never_splits_for_load", "keeps all the load", 16);
    SKEW.catch_by_rule("splits_beside_the_load", "all load in one half", 16);
}

#[test]
fn a_slow_redis_replica_is_dropped_before_it_fills_the_quota() {
    SLOW_REPLICA.stand();
    assert!(SLOW_REPLICA.run(Mutants::NONE, 0).workload["key counts"] > 0);
    SLOW_REPLICA.catch_by_rule("keeps_a_slow_replica", "has filled the quota", 4);
}

#[test]
fn each_duty_acts_in_everything() {
    let wanted: [&[&str]; 5] = [
        &["a full quota", "cold damage"],
        &["a full disk", "event loops"],
        &["all duties", "member changes", "zones"],
        &["all duties", "an upgrade"],
        &["judged progress", "no faults"],
    ];
    let (mut tallies, mut missing) = (Tallies::new(), Vec::new());
    // One round is enough, unless a change has shuffled the events.
    for round in 0..4 {
        for seed in wanted.iter().filter_map(|words| seeds_with(words).nth(round)) {
            let outcome = EVERYTHING.run(Mutants::NONE, seed);
            outcome.result.unwrap_or_else(|failure| panic!("{failure}"));
            for (name, count) in outcome.workload {
                *tallies.entry(name).or_default() += count;
            }
        }
        missing = ACTS.iter().filter(|it| tallies.get(**it).is_none_or(|it| *it == 0)).collect();
        if missing.is_empty() {
            return;
        }
    }
    panic!("never seen: {missing:?}, in {tallies:?}");
}

/// What the duties have done. A duty that only logs, or has nothing to do, has the count of its task's wake-ups.
const ACTS: &[&str] = &[
    "quotas filled",
    "quotas freed",
    "members with an alarm for a quota",
    "members with an alarm for a full disk",
    "members with an alarm for damage",
    "members that have scrubbed",
    "replicas repaired after a scrub",
    "members introduced",
    "learners left to the leader's maintenance",
    "members that demand the newest level",
    "members that hold the identity",
    "members that learned the behaviours",
    "members that became ready",
    "members whose clocks agreed",
    "members with a drawn key for tokens",
    "members that follow eventual prefixes",
    "lags of feeds measured",
    "busy loops announced",
    "peer addresses checked",
    "links probed",
    "planned stops without faults",
    "drain",
    "reclaim",
    "zone risks",
    "lease reads",
    "client quotas",
    "slow Redis replicas",
];

#[test]
fn only_the_duties_promote_learners() {
    // The run waits in vain for two simulated minutes.
    if crate::runs_all_seeds() {
        let seeds = Vec::from_iter(seeds_with(&["all duties", "member changes"]).take(4));
        EVERYTHING.catch_among(&["promotes_no_learner"], &seeds);
    }
}
