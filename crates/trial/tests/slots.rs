//! Many seeds of the hash keyspace: none may break a rule.

use std::collections::BTreeMap;
use std::sync::Mutex;

use quorate_core::Mutants;
use quorate_sim::{Plan, Replay, Until, run_seeds};
use quorate_trial::slots;

const COMMAND: &str = "SLOTS_REPLAY={replay} cargo test -p quorate-trial --test slots";

/// How many seeds the healthy database must stand.
const SEEDS: u64 = 400;

#[test]
fn seeds_of_the_hash_keyspace_break_no_rule() {
    let replay = std::env::var("SLOTS_REPLAY").ok();
    if let Some(replay) = replay.map(|replay| replay.parse().expect("it is a replay")) {
        let plan = Plan::of(&replay, &slots::bounds(replay.seed, COMMAND));
        let outcome = slots::judge(Mutants::NONE, &plan);
        outcome.result.unwrap_or_else(|failure| panic!("{failure}"));
        return;
    }
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let tallies: Mutex<BTreeMap<&str, u32>> = Mutex::default();
    let campaign = run_seeds(0..SEEDS, threads, Until::AllSeeds, |seed| {
        let plan = Plan::draw(seed, &slots::bounds(seed, COMMAND));
        let outcome = slots::judge(Mutants::NONE, &plan);
        let mut tallies = tallies.lock().expect("nobody panics with the tallies in hand");
        for (name, count) in outcome.workload.tally.each() {
            *tallies.entry(name).or_default() += count;
        }
        outcome.result
    });
    let tallies = tallies.into_inner().expect("nobody panicked with the tallies in hand");
    println!("{campaign}\n{tallies:?}");
    let failures: Vec<String> = campaign.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(tallies["undecided"] <= SEEDS as u32 / 10, "too many histories were not searched");
    for (name, count) in tallies {
        assert!(count > 0 || name == "undecided", "no run saw any {name}");
    }
}

const CACHE_COMMAND: &str = "CACHE_REPLAY={replay} cargo test -p quorate-trial --test slots cache";

/// How many seeds the cache must stand, unless `CACHE_SEEDS` says otherwise.
const CACHE_SEEDS: u64 = 32;

#[test]
fn a_cache_loses_only_what_it_may_and_keeps_its_limit() {
    if let Ok(replay) = std::env::var("CACHE_REPLAY") {
        let replay: Replay = replay.parse().expect("it is a replay");
        let plan = Plan::of(&replay, &slots::bounds(replay.seed, CACHE_COMMAND));
        let outcome = slots::judge_cache(Mutants::NONE, &plan);
        outcome.result.unwrap_or_else(|failure| panic!("{failure}"));
        return;
    }
    let seeds = std::env::var("CACHE_SEEDS").ok();
    let seeds = seeds.map_or(CACHE_SEEDS, |seeds| seeds.parse().expect("it is a number"));
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let tallies: Mutex<BTreeMap<&str, u64>> = Mutex::default();
    let campaign = run_seeds(0..seeds, threads, Until::AllSeeds, |seed| {
        let plan = Plan::draw(seed, &slots::bounds(seed, CACHE_COMMAND));
        let outcome = slots::judge_cache(Mutants::NONE, &plan);
        let mut tallies = tallies.lock().expect("no thread panics with the lock");
        for (name, count) in outcome.workload.tally {
            *tallies.entry(name).or_default() += count;
        }
        outcome.result
    });
    let tallies = tallies.into_inner().expect("no thread has panicked with the lock");
    println!("{campaign}\n{tallies:?}");
    let failures: Vec<String> = campaign.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    for name in ["hits", "evictions", "writes without room", "splits"] {
        assert!(tallies.get(name) > Some(&0), "no run saw any {name}");
    }
}

#[test]
fn every_mutant_of_the_cache_is_caught() {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    for name in quorate_node::EVICTION_MUTANTS {
        let campaign = run_seeds(0..CACHE_SEEDS, threads, Until::FirstFailure, |seed| {
            let plan = Plan::draw(seed, &slots::bounds(seed, CACHE_COMMAND));
            slots::judge_cache(Mutants::only(name), &plan).result
        });
        let failure = campaign.failures.first();
        let failure = failure.unwrap_or_else(|| panic!("{CACHE_SEEDS} seeds did not catch {name}"));
        println!("{name:36} {:5}  {:.90}", failure.replay.seed, failure.what);
    }
}

/// A bug that this many seeds don't show is not caught.
const SEEDS_MAX: u64 = 1_000;

#[test]
fn every_mutant_of_the_hash_keyspace_is_caught() {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    for name in quorate_node::SLOT_MUTANTS {
        let campaign = run_seeds(0..SEEDS_MAX, threads, Until::FirstFailure, |seed| {
            let plan = Plan::draw(seed, &slots::bounds(seed, COMMAND));
            slots::judge(Mutants::only(name), &plan).result
        });
        let failure = campaign.failures.into_iter().next();
        let failure = failure.unwrap_or_else(|| panic!("{SEEDS_MAX} seeds did not catch {name}"));
        let what: String =
            failure.what.lines().next().unwrap_or_default().chars().take(90).collect();
        println!("{name:32} {:5}  {:9}  {what}", failure.replay.seed, failure.rule.to_string());
    }
}

const TIMED_COMMAND: &str = "TIMED_REPLAY={replay} cargo test -p quorate-trial --test slots locks";

/// How many seeds locks, expiry and rate limits must stand, unless `TIMED_SEEDS` says otherwise.
const TIMED_SEEDS: u64 = 40;

#[test]
fn locks_expiry_and_rate_limits_keep_their_promises() {
    if let Ok(replay) = std::env::var("TIMED_REPLAY") {
        let replay: Replay = replay.parse().expect("it is a replay");
        let plan = Plan::of(&replay, &slots::bounds(replay.seed, TIMED_COMMAND));
        let outcome = slots::judge_timed(Mutants::NONE, &plan);
        outcome.result.unwrap_or_else(|failure| panic!("{failure}"));
        return;
    }
    let seeds = std::env::var("TIMED_SEEDS").ok();
    let seeds = seeds.map_or(TIMED_SEEDS, |seeds| seeds.parse().expect("it is a number"));
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let tallies: Mutex<BTreeMap<&str, usize>> = Mutex::default();
    let campaign = run_seeds(0..seeds, threads, Until::AllSeeds, |seed| {
        let plan = Plan::draw(seed, &slots::bounds(seed, TIMED_COMMAND));
        let outcome = slots::judge_timed(Mutants::NONE, &plan);
        let mut tallies = tallies.lock().expect("no thread panics with the lock");
        for (name, count) in outcome.workload.tally() {
            *tallies.entry(name).or_default() += count;
        }
        outcome.result
    });
    let tallies = tallies.into_inner().expect("no thread has panicked with the lock");
    println!("{campaign}\n{tallies:?}");
    let failures: Vec<String> = campaign.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    for (name, count) in tallies {
        assert!(count > 0, "no run saw any {name}");
    }
}

#[test]
fn every_mutant_of_time_is_caught() {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    for name in quorate_node::TIME_MUTANTS {
        let campaign = run_seeds(0..TIMED_SEEDS, threads, Until::FirstFailure, |seed| {
            let plan = Plan::draw(seed, &slots::bounds(seed, TIMED_COMMAND));
            slots::judge_timed(Mutants::only(name), &plan).result
        });
        let failure = campaign.failures.first();
        let failure = failure.unwrap_or_else(|| panic!("{TIMED_SEEDS} seeds did not catch {name}"));
        println!("{name:36} {:5}  {:.90}", failure.replay.seed, failure.what);
    }
}

const QUEUES_COMMAND: &str =
    "QUEUES_REPLAY={replay} cargo test -p quorate-trial --test slots queues";

/// How many seeds the queues must stand, unless `QUEUES_SEEDS` says otherwise.
const QUEUES_SEEDS: u64 = 40;

#[test]
fn queues_lose_nothing_give_nothing_twice_and_wake_their_clients() {
    if let Ok(replay) = std::env::var("QUEUES_REPLAY") {
        let replay: Replay = replay.parse().expect("it is a replay");
        let plan = Plan::of(&replay, &slots::bounds(replay.seed, QUEUES_COMMAND));
        let outcome = slots::judge_queues(Mutants::NONE, &plan);
        outcome.result.unwrap_or_else(|failure| panic!("{failure}"));
        return;
    }
    let seeds = std::env::var("QUEUES_SEEDS").ok();
    let seeds = seeds.map_or(QUEUES_SEEDS, |seeds| seeds.parse().expect("it is a number"));
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let tallies = Mutex::new([0; 4]);
    let campaign = run_seeds(0..seeds, threads, Until::AllSeeds, |seed| {
        let plan = Plan::draw(seed, &slots::bounds(seed, QUEUES_COMMAND));
        let outcome = slots::judge_queues(Mutants::NONE, &plan);
        let counts = outcome.workload.taken().into_iter().chain([outcome.workload.wake_ups]);
        let mut tallies = tallies.lock().expect("no thread panics with the lock");
        tallies.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
        outcome.result
    });
    let tallies = tallies.into_inner().expect("no thread has panicked with the lock");
    println!("{campaign}\ndelivered, read, popped, woken: {tallies:?}");
    let failures: Vec<String> = campaign.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(!tallies.contains(&0), "a kind of client never got anything");
}

#[test]
fn the_judge_of_queues_catches_lost_wake_ups_and_repeated_writes() {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    for name in quorate_node::WAIT_MUTANTS.iter().chain(&["takes_repeated_requests"]) {
        let campaign = run_seeds(0..SEEDS_MAX, threads, Until::FirstFailure, |seed| {
            let plan = Plan::draw(seed, &slots::bounds(seed, QUEUES_COMMAND));
            slots::judge_queues(Mutants::only(name), &plan).result
        });
        let failure = campaign.failures.first();
        let failure = failure.unwrap_or_else(|| panic!("{SEEDS_MAX} seeds did not catch {name}"));
        println!("{name:36} {:5}  {:.90}", failure.replay.seed, failure.what);
    }
}

const GROWTH_COMMAND: &str =
    "GROWTH_REPLAY={replay} cargo test -p quorate-trial --test slots members";

/// How many seeds the balancer must stand, unless `GROWTH_SEEDS` says otherwise.
const GROWTH_SEEDS: u64 = 100;

#[test]
fn while_members_come_and_go_no_rule_breaks_and_the_cluster_ends_balanced() {
    if let Ok(replay) = std::env::var("GROWTH_REPLAY") {
        let replay: Replay = replay.parse().expect("it is a replay");
        let plan = Plan::of(&replay, &slots::growth_bounds(replay.seed, GROWTH_COMMAND));
        let outcome = slots::judge_growth(Mutants::NONE, &plan);
        outcome.result.unwrap_or_else(|failure| panic!("{failure}"));
        return;
    }
    let seeds = std::env::var("GROWTH_SEEDS").ok();
    let seeds = seeds.map_or(GROWTH_SEEDS, |seeds| seeds.parse().expect("it is a number"));
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let tallies: Mutex<BTreeMap<&str, u32>> = Mutex::default();
    let campaign = run_seeds(0..seeds, threads, Until::AllSeeds, |seed| {
        let plan = Plan::draw(seed, &slots::growth_bounds(seed, GROWTH_COMMAND));
        let outcome = slots::judge_growth(Mutants::NONE, &plan);
        let growth = outcome.workload.growth_tally();
        let mut tallies = tallies.lock().expect("no thread panics with the lock");
        for (name, count) in [
            ("moves", outcome.workload.tally.moves),
            ("splits by size", growth.split_by_size),
            ("members lost while joining", growth.lost_while_joining),
            ("members removed with replicas", growth.removed_with_replicas),
            ("members removed empty", growth.removed_empty),
        ] {
            *tallies.entry(name).or_default() += count;
        }
        outcome.result
    });
    let tallies = tallies.into_inner().expect("no thread has panicked with the lock");
    println!("{campaign}\n{tallies:?}");
    let failures: Vec<String> = campaign.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    for (name, count) in tallies {
        assert!(count > 0, "no run saw any {name}");
    }
}

#[test]
fn every_mutant_of_placement_is_caught() {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    for name in quorate_node::PLACEMENT_MUTANTS {
        let campaign = run_seeds(0..SEEDS_MAX, threads, Until::FirstFailure, |seed| {
            let plan = Plan::draw(seed, &slots::growth_bounds(seed, GROWTH_COMMAND));
            slots::judge_growth(Mutants::only(name), &plan).result
        });
        let failure = campaign.failures.first();
        let failure = failure.unwrap_or_else(|| panic!("{SEEDS_MAX} seeds did not catch {name}"));
        println!("{name:36} {:5}  {:.90}", failure.replay.seed, failure.what);
    }
}
