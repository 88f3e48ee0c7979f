//! Many seeds of the keyspaces that have shards: none may break a rule, and each deliberate bug is caught.
//!
//! | workload | one run again | another number of seeds |
//! |---|---|---|
//! | [`KEYSPACE`] | `SLOTS_REPLAY` | `SLOTS_SEEDS` |
//! | [`CACHE`] | `CACHE_REPLAY` | `CACHE_SEEDS` |
//! | [`TIMED`] | `TIMED_REPLAY` | `TIMED_SEEDS` |
//! | [`QUEUES`] | `QUEUES_REPLAY` | `QUEUES_SEEDS` |
//! | [`WORKERS`] | `WORKERS_REPLAY` | `WORKERS_SEEDS` |
//! | [`TRANSACTIONS`] | `TRANSACTIONS_REPLAY` | `TRANSACTIONS_SEEDS` |
//! | [`PIPELINES`] | `PIPELINES_REPLAY` | `PIPELINES_SEEDS` |
//! | [`SERIES`] | `SERIES_REPLAY` | `SERIES_SEEDS` |
//! | [`HOT_KEY`] | `HOT_KEY_REPLAY` | `HOT_KEY_SEEDS` |
//! | [`CLOCKS`] | `CLOCKS_REPLAY` | `CLOCKS_SEEDS` |
//! | [`STOPS`] | `STOPS_REPLAY` | `STOPS_SEEDS` |
//! | [`GROWTH`] | `GROWTH_REPLAY` | `GROWTH_SEEDS` |
//! | [`RANGES`] | `RANGES_REPLAY` | `RANGES_SEEDS` |
//! | [`DATABASE`] | `DATABASE_REPLAY` | `DATABASE_SEEDS` |
//!
//! The other files in this folder have more, whose variables are named in the same way.

mod archive;
mod backups;
mod contention;
mod crowds;
mod duties;
mod eventual;
mod everything;
mod feeds;
mod kafka;
mod registry;
mod reshaping;
mod services;

use std::sync::Mutex;
use std::time::Duration;

use quorate_core::{Mutants, NodeId};
use quorate_sim::{Bounds, Outcome, Plan, Replay, Until, run_seeds};
use quorate_trial::ranges::costs::{Request, Setup, measure};
use quorate_trial::ranges::detours::{self, Detour};
use quorate_trial::slots::transactions::{self, scenarios};
use quorate_trial::{Tallies, database, ranges, reads, scale, slots};

use crate::{sample_of, threads};

/// A bug that this many seeds don't show is not caught.
const SEEDS_MAX: u64 = 1_000;

/// For bugs that few seeds show, the seed that is tried first. If it shows the bug no longer, all seeds are searched, and
/// the test prints the new one.
const CAUGHT_BY: &[(&str, u64)] = &[
    ("answers_before_delivery", 5),
    ("answers_before_invalidation", 15),
    ("assigns_during_revocation", 6),
    ("binds_to_an_ended_lease", 4),
    ("commits_below_the_floor", 9),
    ("commits_by_revoked_permissions", 122),
    ("delivers_a_new_shard_early", 52),
    ("denies_what_it_has_forgotten", 44),
    ("drops_a_parent_early", 15),
    ("drops_changes_before_delivery", 3),
    ("drops_tombstones_early", 16),
    ("drops_undelivered_events", 5),
    ("empties_damaged_engine", 6),
    ("expires_in_the_background_beside_feeds", 16),
    ("exports_without_producers", 7),
    ("fences_only_before_proposing", 7),
    ("fetches_offsets_without_read_index", 8),
    ("follows_old_directories", 13),
    ("forgets_a_pending_compaction", 17),
    ("forgets_tracking_after_failover", 5),
    ("forgets_unapplied_commits", 66),
    ("goes_on_behind_newer_level", 3),
    ("grows_beyond_the_bound", 1),
    ("hides_a_gap", 79),
    ("keeps_its_prefix_after_a_missed_compaction", 72),
    ("leaves_a_gap_in_versions", 15),
    ("never_cancels_a_copy", 9),
    ("old_marker_ends_the_next_transaction", 11),
    ("overlooks_a_split_that_was_retried", 77),
    ("overlooks_repaired_damage", 2),
    ("raises_the_floor_before_delivery", 3),
    ("reads_before_its_term_opens", 6),
    ("registers_during_a_transfer", 361),
    ("removes_a_member_that_a_shard_needs", 33),
    ("repeats_delivered_events", 5),
    ("runs_scripts_during_a_transfer", 188),
    ("sends_what_the_partition_has", 3),
    ("serves_after_a_loop_move", 2),
    ("serves_stale_reads", 108),
    ("serves_while_frozen", 2),
    ("skips_changes_beyond_the_bound", 1),
    ("sleeps_through_a_change", 3),
    ("stamps_before_checking_its_clock", 20),
    ("stops_with_forwarded_writes", 30),
    ("transfers_without_listeners", 15),
    ("trusts_its_own_clock", 6),
    ("uses_a_store_that_it_could_not_read", 87),
    ("votes_after_memory_loss", 3),
    ("waits_only_for_later_writes", 7),
];

/// A workload, and how it is run.
struct Trial {
    /// How the names of its environment variables begin.
    prefix: &'static str,
    /// The arguments of `cargo test` that choose its test.
    arguments: &'static str,
    /// How many seeds the healthy database must stand.
    seeds: u64,
    bounds: fn(u64, &str) -> Bounds,
    judge: fn(Mutants, &Plan) -> Outcome<Tallies>,
}

const KEYSPACE: Trial = Trial {
    prefix: "SLOTS",
    arguments: "--test trial seeds_of_the_hash",
    seeds: 400,
    bounds: slots::bounds,
    judge: slots::judge,
};
const CACHE: Trial = Trial {
    prefix: "CACHE",
    arguments: "--test trial cache",
    seeds: 32,
    bounds: slots::bounds,
    judge: slots::judge_cache,
};
const TIMED: Trial = Trial {
    prefix: "TIMED",
    arguments: "--test trial locks",
    seeds: 40,
    bounds: slots::bounds,
    judge: slots::judge_timed,
};
const QUEUES: Trial = Trial {
    prefix: "QUEUES",
    arguments: "--test trial queues",
    seeds: 40,
    bounds: slots::bounds,
    judge: slots::judge_queues,
};
const WORKERS: Trial = Trial {
    prefix: "WORKERS",
    arguments: "--test trial idle_workers",
    seeds: 24,
    bounds: slots::bounds,
    judge: slots::judge_workers,
};
const TRANSACTIONS: Trial = Trial {
    prefix: "TRANSACTIONS",
    arguments: "--test trial strictly_serializable",
    seeds: 80,
    bounds: transactions::bounds,
    judge: transactions::judge,
};

const PIPELINES: Trial = Trial {
    prefix: "PIPELINES",
    arguments: "--test trial redis_pipelines",
    seeds: 32,
    bounds: transactions::bounds,
    judge: transactions::judge_pipelines,
};
const SERIES: Trial = Trial {
    prefix: "SERIES",
    arguments: "--test trial redis_series",
    seeds: 16,
    bounds: transactions::series_bounds,
    judge: transactions::judge_series,
};
const HOT_KEY: Trial = Trial {
    prefix: "HOT_KEY",
    arguments: "--test trial hot_key",
    seeds: 8,
    bounds: transactions::bounds,
    judge: transactions::judge_hot_key,
};

const CLOCKS: Trial = Trial {
    prefix: "CLOCKS",
    arguments: "--test trial wrong_clocks",
    seeds: 40,
    bounds: slots::bounds,
    judge: slots::judge_clocks,
};
const STOPS: Trial = Trial {
    prefix: "STOPS",
    arguments: "--test trial planned_stops",
    seeds: 40,
    bounds: slots::bounds,
    judge: slots::judge_stops,
};
const GROWTH: Trial = Trial {
    prefix: "GROWTH",
    arguments: "--test trial members",
    seeds: 100,
    bounds: slots::growth_bounds,
    judge: slots::judge_growth,
};
const RANGES: Trial = Trial {
    prefix: "RANGES",
    arguments: "--test trial etcd",
    seeds: 200,
    bounds: ranges::bounds,
    judge: ranges::judge,
};
const LARGE_RANGES: Trial = Trial {
    prefix: "LARGE_RANGES",
    arguments: "--test trial copied_before",
    seeds: 24,
    bounds: ranges::large_bounds,
    judge: ranges::judge_large,
};
const DATABASE: Trial = Trial {
    prefix: "DATABASE",
    arguments: "--test trial whole_database",
    seeds: 80,
    bounds: database::bounds,
    judge: database::judge,
};

impl Trial {
    /// Runs the seeds, of which none may break a rule, and adds up their tallies. If the environment names
    /// a replay, only that is run, and there are no tallies. A sample returns none either: it misses rare events.
    fn stand(&self) -> Option<Tallies> {
        if let Some(replay) = self.variable("REPLAY") {
            let replay: Replay = replay.parse().expect("it is a replay");
            let plan = Plan::of(&replay, &self.bounds_of(replay.seed));
            (self.judge)(Mutants::NONE, &plan).result.unwrap_or_else(|failure| panic!("{failure}"));
            return None;
        }
        let tallies: Mutex<Tallies> = Mutex::default();
        let campaign = run_seeds(0..self.seeds_wanted(), threads(), Until::AllSeeds, |seed| {
            let outcome = self.run(Mutants::NONE, seed);
            let mut tallies = tallies.lock().expect("no thread panics with the lock");
            for (name, count) in outcome.workload {
                *tallies.entry(name).or_default() += count;
            }
            outcome.result
        });
        let mut tallies = tallies.into_inner().expect("no thread has panicked with the lock");
        println!("{campaign}\n{tallies:?}");
        let failures: Vec<String> = campaign.failures.iter().map(ToString::to_string).collect();
        assert!(failures.is_empty(), "{}", failures.join("\n"));
        let undecided = tallies.remove(slots::UNDECIDED).unwrap_or_default();
        let allowed = self.seeds_wanted().div_ceil(10);
        assert!(undecided <= allowed, "too many histories were not searched");
        assert!(tallies.values().any(|count| *count > 0), "the runs have done nothing");
        self.stand_as_servers();
        (self.seeds_wanted() >= self.seeds).then_some(tallies)
    }

    /// Runs an eighth as many seeds with a server's default settings, which the first seeds lack.
    fn stand_as_servers(&self) {
        let seeds = (reads::THRIFTY_READS_FROM..).filter(|seed| !reads::has_leases(*seed));
        for seed in seeds.take(self.seeds_wanted() as usize / 8) {
            self.run(Mutants::NONE, seed).result.unwrap_or_else(|failure| panic!("{failure}"));
        }
    }

    /// Asserts that each of these mutants breaks a rule within so many seeds.
    fn catch(&self, mutants: &[&'static str], seeds: u64) {
        self.catch_among(mutants, &Vec::from_iter(0..seeds));
    }

    fn catch_among(&self, mutants: &[&'static str], seeds: &[u64]) {
        for name in mutants {
            let search = |seeds: &[u64]| {
                let run = |place| self.run(Mutants::only(name), seeds[place as usize]).result;
                run_seeds(0..seeds.len() as u64, threads(), Until::FirstFailure, run)
                    .failures
                    .into_iter()
                    .next()
            };
            let known = CAUGHT_BY.iter().find(|(mutant, _)| mutant == name);
            let failure = known.and_then(|&(_, seed)| search(&[seed]));
            let failure = failure.or_else(|| search(seeds));
            let failure =
                failure.unwrap_or_else(|| panic!("{} seeds did not catch {name}", seeds.len()));
            let healthy = self.run(Mutants::NONE, failure.replay.seed).result;
            healthy.unwrap_or_else(|it| {
                panic!("the seed that caught {name} also fails without it: {it}")
            });
            let what = failure.what.lines().next().unwrap_or_default();
            println!(
                "{name:36} {:5}  {:9}  {what:.90}",
                failure.replay.seed,
                failure.rule.to_string()
            );
        }
    }

    /// Asserts that a mutant breaks the rule with these words within so many seeds.
    fn catch_by_rule(&self, name: &'static str, words: &str, seeds: u64) {
        let known = CAUGHT_BY.iter().filter(|it| it.0 == name).map(|it| it.1);
        let mut failures = known
            .chain(0..seeds)
            .filter_map(|seed| self.run(Mutants::only(name), seed).result.err());
        let caught = failures.find(|it| it.what.contains(words));
        let caught = caught.unwrap_or_else(|| panic!("{name} was not caught"));
        println!("{name:40} {:5}  {:.90}", caught.replay.seed, caught.what);
    }

    fn run(&self, mutants: Mutants, seed: u64) -> Outcome<Tallies> {
        (self.judge)(mutants, &Plan::draw(seed, &self.bounds_of(seed)))
    }

    fn bounds_of(&self, seed: u64) -> Bounds {
        let Trial { prefix, arguments, .. } = self;
        let command = format!("{prefix}_REPLAY={{replay}} cargo test -p quorate-trial {arguments}");
        (self.bounds)(seed, &command)
    }

    fn seeds_wanted(&self) -> u64 {
        self.variable("SEEDS")
            .map_or(sample_of(self.seeds), |seeds| seeds.parse().expect("it is a number"))
    }

    fn variable(&self, suffix: &str) -> Option<String> {
        std::env::var(format!("{}_{suffix}", self.prefix)).ok()
    }
}

#[track_caller]
fn assert_all_seen(tallies: Tallies) {
    for (name, count) in tallies {
        assert!(count > 0, "no run saw any {name}");
    }
}

#[test]
fn seeds_of_the_hash_keyspace_break_no_rule() {
    let Some(tallies) = KEYSPACE.stand() else { return };
    assert_all_seen(tallies);
}

#[test]
fn every_mutant_of_the_hash_keyspace_is_caught() {
    KEYSPACE.catch(quorate_redis_keyspace::MUTANTS, SEEDS_MAX);
}

#[test]
fn a_cache_loses_only_what_it_may_and_keeps_its_limit() {
    let Some(tallies) = CACHE.stand() else { return };
    for name in ["hits", "evictions", "writes without room", "splits"] {
        assert!(tallies.get(name) > Some(&0), "no run saw any {name}");
    }
}

#[test]
fn every_mutant_of_the_cache_is_caught() {
    CACHE.catch(quorate_redis_keyspace::EVICTION_MUTANTS, CACHE.seeds);
}

#[test]
fn locks_expiry_and_rate_limits_keep_their_promises() {
    let Some(tallies) = TIMED.stand() else { return };
    assert_all_seen(tallies);
}

#[test]
fn every_mutant_of_time_is_caught() {
    TIMED.catch(quorate_redis_keyspace::TIME_MUTANTS, TIMED.seeds);
}

#[test]
fn wrong_clocks_end_no_key_early_and_do_not_stop_expiry() {
    let Some(tallies) = CLOCKS.stand() else { return };
    assert_all_seen(tallies);
}

#[test]
fn every_mutant_of_the_clock_is_caught() {
    CLOCKS.catch(quorate_redis_keyspace::CLOCK_MUTANTS, SEEDS_MAX);
}

#[test]
fn planned_stops_give_clients_of_other_nodes_no_error() {
    let Some(tallies) = STOPS.stand() else { return };
    assert_all_seen(tallies);
}

#[test]
fn every_mutant_of_a_planned_stop_is_caught() {
    STOPS.catch(quorate_node::drain::MUTANTS, SEEDS_MAX);
}

#[test]
fn queues_lose_nothing_give_nothing_twice_and_wake_their_clients() {
    let Some(tallies) = QUEUES.stand() else { return };
    assert_all_seen(tallies);
}

#[test]
fn idle_workers_pass_over_no_element() {
    let Some(tallies) = WORKERS.stand() else { return };
    assert_all_seen(tallies);
}

#[test]
fn the_judge_of_queues_catches_lost_wake_ups_and_repeated_writes() {
    QUEUES.catch(quorate_redis_keyspace::WAIT_MUTANTS, SEEDS_MAX);
    QUEUES.catch(&["takes_repeated_requests"], SEEDS_MAX);
}

#[test]
fn redis_transactions_are_strictly_serializable_and_leave_nothing_behind() {
    let Some(tallies) = TRANSACTIONS.stand() else { return };
    assert_all_seen(tallies);
}

#[test]
fn redis_pipelines_take_effect_in_order_and_without_holes() {
    let Some(tallies) = PIPELINES.stand() else { return };
    assert!(tallies["whole pipelines"] > 0 && tallies["pipelines cut short"] > 0, "{tallies:?}");
}

#[test]
fn a_hole_in_a_redis_pipeline_is_caught() {
    PIPELINES.catch(quorate_redis_transaction::RELAY_MUTANTS, PIPELINES.seeds);
}

#[test]
fn redis_series_take_effect_in_order_and_without_holes() {
    let Some(tallies) = SERIES.stand() else { return };
    let seen = ["commands in series", "whole pipelines", "pipelines cut short"];
    assert!(seen.iter().all(|it| tallies[it] > 0), "{tallies:?}");
}

#[test]
fn a_hole_in_a_redis_series_is_caught() {
    SERIES.catch(quorate_redis_keyspace::SERIES_MUTANTS, 4 * SERIES.seeds);
}

#[test]
fn all_redis_transactions_on_a_hot_key_end() {
    HOT_KEY.stand();
}

#[test]
fn every_mutant_of_redis_transactions_is_caught() {
    let mut missed =
        [quorate_redis_keyspace::TRANSACTION_MUTANTS, quorate_redis_transaction::MUTANTS].concat();
    for (mutant, scenario) in scenarios::all() {
        scenario.run(Mutants::NONE).unwrap_or_else(|it| panic!("the scenario of {mutant}: {it}"));
        if let Err(failure) = scenario.run(Mutants::only(mutant)) {
            println!("{mutant:36} {:.90}", failure.what.lines().next().unwrap_or_default());
            missed.retain(|name| *name != mutant);
        }
    }
    assert_eq!(missed, ["locks_in_any_order"]);
    HOT_KEY.catch(&missed, HOT_KEY.seeds);
    // The random clients find bugs too.
    TRANSACTIONS.catch(&["writes_past_locks", "recovers_without_asking"], TRANSACTIONS.seeds);
}

#[test]
fn while_members_come_and_go_no_rule_breaks_and_the_cluster_ends_balanced() {
    let Some(tallies) = GROWTH.stand() else { return };
    assert_all_seen(tallies);
}

#[test]
fn every_mutant_of_placement_is_caught() {
    GROWTH.catch(quorate_redis_keyspace::PLACEMENT_MUTANTS, SEEDS_MAX);
}

#[test]
fn shards_of_the_etcd_keyspace_answer_as_one_store_would() {
    let Some(tallies) = RANGES.stand() else { return };
    assert_all_seen(tallies);
}

#[test]
fn ranges_in_several_event_loops_are_copied_before_they_split() {
    let Some(tallies) = LARGE_RANGES.stand() else { return };
    assert!(tallies["etcd shards split"] > 0);
}

#[test]
fn writes_do_not_wait_for_the_copy_of_a_large_shard() {
    let wait = ranges::slow_copy::longest_wait;
    let (quick, slow, direct) = (wait(0, 0), wait(30, 0), wait(30, u64::MAX));
    println!("the longest wait: {quick:?} and {slow:?}; {direct:?} for a direct split");
    assert!(quick.max(slow) < Duration::from_millis(100), "{quick:?}, {slow:?}");
    assert!(direct > Duration::from_millis(150), "the copy has not taken long: {direct:?}");
}

#[test]
fn a_split_ends_although_all_nodes_crash_when_only_one_half_runs() {
    let failures = |mutants| -> Vec<String> {
        let runs = (0..3).map(|seed| ranges::half_split::run(mutants, seed));
        runs.filter_map(Result::err).map(|failure| failure.to_string()).collect()
    };
    let (sound, mutated) =
        (failures(Mutants::NONE), failures(Mutants::only("follows_old_directories")));
    assert!(sound.is_empty(), "{sound:?}");
    assert!(mutated.iter().any(|it| it.contains("the split is not over")), "{mutated:?}");
}

#[test]
fn a_cancelled_split_leaves_no_half_on_the_disk() {
    for restarts in [false, true] {
        let run =
            |mutants| ranges::cancelled_split::run(mutants, restarts).map_err(|it| it.to_string());
        assert_eq!(run(Mutants::NONE), Ok(()));
        assert!(
            run(Mutants::only("keeps_cancelled_halves")).is_err_and(|it| it.contains("is left"))
        );
    }
}

#[test]
fn leases_end_on_time_while_others_end_and_never_early() {
    use ranges::lateness::{Setting, measure};
    for has_shards in [false, true] {
        let setting = Setting { has_shards, ..Setting::default() };
        let late = measure(setting);
        assert!(late.iter().all(|it| *it < Duration::from_millis(300)), "{setting:?}: {late:?}");
        measure(Setting { crashes: true, ..setting });
    }
    let late = measure(Setting { is_by_clock: true, ..Setting::default() });
    assert!(late.iter().all(|it| *it > Duration::from_millis(800)), "{late:?}");
}

#[test]
fn leases_that_wait_for_a_dead_shard_leave_room_for_clients() {
    let run = |mutants| ranges::mass_expiry::run(mutants).map_err(|it| it.to_string());
    assert_eq!(run(Mutants::NONE), Ok(()));
    assert!(run(Mutants::only("piles_up_overdue_leases")).is_err_and(|it| it.contains("refused")));
}

#[test]
fn every_mutant_of_ranges_is_caught() {
    RANGES.catch(quorate_etcd_keyspace::MUTANTS, SEEDS_MAX);
    // Root's leader gives out the revisions, so these bugs of Raft are those of a sequencer.
    RANGES.catch(&["serves_stale_reads", "reads_before_its_term_opens"], SEEDS_MAX);
}

#[test]
fn nodes_with_an_outdated_directory_lose_no_shard() {
    for (detour, mutant) in [
        (Detour::ThereAndBack, "follows_an_outdated_directory"),
        (Detour::Cancelled, "follows_an_outdated_directory"),
        (Detour::Cancelled, "completes_a_move_without_a_note"),
    ] {
        for seed in 0..8 {
            detours::run(detour, Mutants::NONE, seed)
                .unwrap_or_else(|it| panic!("{detour:?}: {it}"));
        }
        let caught =
            (0..8).find_map(|seed| detours::run(detour, Mutants::only(mutant), seed).err());
        println!("{}", caught.unwrap_or_else(|| panic!("{detour:?} did not catch {mutant}")).what);
    }
}

#[test]
fn the_whole_database_meets_every_hazard_and_breaks_no_rule() {
    let Some(tallies) = DATABASE.stand() else { return };
    assert_all_seen(tallies);
}

#[test]
fn every_mutant_of_pubsub_and_tracking_is_caught() {
    // These runs have the strictest rules. Splits and leader transfers interrupt their listeners.
    // A replay would make up for the bugs in leader transfers.
    let trial = Trial { judge: database::judge_without_backlogs, ..DATABASE };
    trial.catch_among(quorate_redis_keyspace::FEED_MUTANTS, &seeds_with("no faults"));
}

#[test]
fn subscribers_outlast_failovers_splits_and_moves_and_every_mutant_of_the_replay_is_caught() {
    let run = |mutants, seeds| {
        let judge = |seed| slots::judge_failovers(mutants, seed).result;
        run_seeds(0..seeds, threads(), Until::FirstFailure, judge).failures.into_iter().next()
    };
    if let Some(failure) = run(Mutants::NONE, sample_of(24)) {
        panic!("{failure}");
    }
    for name in quorate_redis_keyspace::REPLAY_MUTANTS {
        let caught =
            run(Mutants::only(name), 200).unwrap_or_else(|| panic!("{name} is not caught"));
        println!("{name:36} {:5}  {:.90}", caught.replay.seed, caught.what);
    }
}

#[test]
fn a_delivery_to_a_dropped_listener_is_not_passed_on_behind_a_later_message() {
    let run = |mutants| (0..10).find_map(|seed| slots::judge_slow_link(mutants, seed).result.err());
    assert_eq!(run(Mutants::NONE), None);
    let caught = run(Mutants::only("publishes_without_a_stamp")).expect("the mutant is caught");
    assert!(caught.what.contains("of the same publisher"), "{caught}");
}

#[test]
fn the_whole_database_catches_mutants_of_its_hazards() {
    // With three nodes no replica moves, so only a lost disk can make one forget.
    let mut seeds = seeds_with("lost disks");
    seeds.retain(|seed| database::describe(*seed).starts_with("3 nodes"));
    DATABASE.catch_among(&["votes_after_memory_loss"], &seeds);
    DATABASE.catch_among(&["goes_on_behind_newer_level"], &seeds_with("an upgrade"));
    DATABASE.catch_among(&["commits_by_revoked_permissions"], &seeds_with("users"));
}

#[test]
fn member_checks_raise_no_false_alarm_and_let_a_member_go() {
    let trial = Trial {
        prefix: "CHECKS",
        arguments: "--test trial member_checks",
        seeds: 40,
        bounds: database::bounds,
        judge: database::judge_with_member_checks,
    };
    trial.stand();
    let mut missing = vec![
        "keyspaces surveyed",
        "comparisons of root",
        "comparisons of shards",
        "checked removals granted",
    ];
    let has_seen_all = seeds_with("member changes").into_iter().take(8).any(|seed| {
        let Outcome { result, workload: tallies, .. } = trial.run(Mutants::NONE, seed);
        result.unwrap_or_else(|failure| panic!("{failure}"));
        missing.retain(|name| tallies[name] == 0);
        missing.is_empty()
    });
    assert!(has_seen_all, "no run has {missing:?}");
}

/// The seeds of the whole database that have a hazard.
fn seeds_with(hazard: &str) -> Vec<u64> {
    (0..)
        .filter(|seed| database::describe(*seed).contains(hazard))
        .take(SEEDS_MAX as usize)
        .collect()
}

/// One client, and a network that is much slower than the disks.
const ALONE: Setup = Setup {
    nodes: 3,
    shards: 0,
    clients: 1,
    request: Request::Put,
    requests: 120,
    delay: Duration::from_millis(1),
    sync: Duration::from_nanos(100),
    has_bad_link: false,
    split_writes_per_second: u32::MAX,
};

#[test]
fn a_shard_goes_on_although_the_node_of_its_leader_hears_nothing_from_root() {
    // Each node leads a shard, and each key is read after it was written.
    let setup =
        Setup { shards: 3, request: Request::Transfer, requests: 20, has_bad_link: true, ..ALONE };
    assert!(measure(setup).time < Duration::from_millis(700));
}

#[test]
fn puts_that_come_together_share_their_entries() {
    // Each would have one in its shard and one in root, and a part of the one that has the shard apply it.
    let cost = measure(Setup { shards: 2, clients: 96, requests: 480, ..ALONE });
    println!("{cost:?}");
    assert!(cost.entries < 1.5, "{cost:?}");
}

#[test]
fn a_shard_splits_if_it_has_too_many_writes() {
    let shards_at = |split_writes_per_second| {
        measure(Setup { shards: 1, requests: 600, split_writes_per_second, ..ALONE }).shards
    };
    assert!(shards_at(50) > 1);
    assert_eq!(shards_at(500), 1);
}

/// With `--nocapture`, this prints counts for `docs/internals/costs.md`.
#[test]
fn more_shards_cost_a_request_no_more_round_trips_and_more_nodes_cost_a_node_no_more() {
    let (long, short, alone) = (ALONE.delay, ALONE.sync, ALONE);
    println!("request, shards: round trips, syncs in a row, all messages, all syncs");
    for (request, round_trips_max) in
        [(Request::Put, 4.5), (Request::Read, 2.0), (Request::Transfer, 6.5)]
    {
        for shards in [0, 1, 4, 32] {
            let network = measure(Setup { request, shards, ..alone });
            let disk = measure(Setup { request, shards, delay: short, sync: long, ..alone });
            let round_trips = network.time.div_duration_f64(2 * long);
            let (messages, syncs) = (3.0 * network.messages_per_node, 3.0 * network.syncs_per_node);
            let in_a_row = disk.time.div_duration_f64(long);
            println!(
                "{request:?}, {shards}: {round_trips:.1}, {in_a_row:.1}, {messages:.1}, {syncs:.1}"
            );
            assert!(round_trips <= round_trips_max, "{request:?} with {shards} shards");
        }
    }
    println!("shards, nodes: messages and syncs of each node for a put, with 64 clients");
    let busy = Setup { clients: 64, requests: 2_000, delay: long / 4, sync: long, ..alone };
    for shards in [0, 32] {
        let costs = [5, 10, 20].map(|nodes| {
            let cost = measure(Setup { nodes, shards, ..busy });
            println!(
                "{shards}, {nodes}: {:.2}, {:.3}",
                cost.messages_per_node, cost.syncs_per_node
            );
            cost
        });
        assert!(shards == 0 || costs[2].messages_per_node <= costs[0].messages_per_node);
    }
}

#[test]
fn sleeping_shards_replace_a_leader_that_was_wiped() {
    let run =
        |mutants| (1..=3).find_map(|node| ranges::wiped_leader::run(NodeId(node), mutants).err());
    assert_eq!(run(Mutants::NONE), None);
    assert!(run(Mutants::only("sleeps_under_a_wiped_leader")).is_some());
}

#[test]
fn a_compaction_leaves_no_transaction_without_its_answer() {
    ranges::late_compaction::run(Mutants::NONE).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(
        ranges::late_compaction::run(Mutants::only("reads_the_past_after_its_commit")).is_err()
    );
}

/// With `--nocapture`, this prints a table of `docs/internals/costs.md`.
#[test]
fn fifty_nodes_send_no_more_messages_than_their_replicas_need() {
    const HEARTBEATS_PER_SECOND: f64 = 20.0;
    println!(
        "nodes: idle per second, mean and busiest node; per write, all nodes, mean and busiest node"
    );
    for nodes in [5, 15, 50] {
        let scale::Traffic { idle_mean, idle_max, per_write, per_write_max } =
            scale::measure(nodes);
        let (peers, per_node) = (nodes as f64 - 1.0, per_write / nodes as f64);
        println!(
            "{nodes}: {idle_mean:.0}, {idle_max:.0}; {per_write:.2}, {per_node:.2}, {per_write_max:.2}"
        );
        // A node has four followers and four leaders. Root adds a heartbeat and its answer, and the voters' clocks one more.
        let idle_bound = HEARTBEATS_PER_SECOND * (peers.min(8.0) + 3.0);
        assert!(idle_mean <= idle_bound, "{nodes} idle nodes");
        // Only root's leader talks to all nodes: heartbeats, and a clock probe in each direction.
        assert!(
            idle_max <= idle_bound + (HEARTBEATS_PER_SECOND + 2.0) * peers,
            "root's leader of {nodes}"
        );
        // One round trip to the leader, and one to each of two followers. The rest is heartbeats.
        assert!(per_write <= 7.0, "writes at {nodes} nodes");
        assert!(per_write_max <= 2.0 * per_node, "one of {nodes} nodes is a bottleneck");
    }
}

#[test]
fn seeds_with_rare_orders_of_events_break_no_rule() {
    for (seed, what) in [
        (4_199_108_287, "a transferee restarts during the transfer"),
        (777_327_477_503, "a listener's node has just restarted"),
        (87_605_195_950, "a sleeping leader falls back to members of long ago"),
        (129_050_183_346, "a deposed leader proposes a PUBLISH"),
        (316_121_256_557, "both ends of a move are silent, and a disk is lost"),
        (120, "a replica leaves while it holds the answer to a PUBLISH"),
        (340, "a leader is asked to write while it removes itself"),
        (577_521_080_317, "a deposed leader makes an offer to a blocked client"),
        (662_395_219_030, "a coordinator is gone, and no leader stays for a lock's lease"),
        (215_753_330_615, "a node gets a shard and stops before it has compared its clock"),
    ] {
        DATABASE.run(Mutants::NONE, seed).result.unwrap_or_else(|it| panic!("{what}: {it}"));
    }
}
