//! The counters of `model.rs` in the simulator. `COUNTER_SEEDS=N` runs more seeds.

mod decisions;
mod disk;
mod losses;
mod model;
mod node;
mod workload;

use std::time::Duration;

use quorate_core::{Mutants, NodeId};
use quorate_multiraft::{Config, EventLoop, router};
use quorate_raft as raft;
use quorate_sim::{Bounds, Plan, Ppm, RecordDisk, Simulation};

use disk::{Disk, Outage};
use losses::Losses;
use node::Node;
use workload::{Counters, Scenario, Tally};

fn bounds() -> Bounds {
    let (safety, liveness) = (Duration::from_secs(10), Duration::from_secs(60));
    Bounds { nodes: 5, safety, liveness, ..Bounds::default() }
}

fn configs(plan: &Plan, mutants: Mutants, outage: &Outage) -> Vec<(Config, Disk, Outage)> {
    let seed = plan.replay.seed;
    let config = |me| {
        let mut raft = raft::Config::new(NodeId(me), Vec::new());
        raft.election_timeout = Duration::from_millis([500, 150][seed as usize % 2]);
        raft.heartbeat_interval = raft.election_timeout / 10;
        raft.entries_kept = [0, 3, 30][seed as usize % 3];
        raft.sleeps_after = (seed % 5 < 2).then_some(1);
        raft.mutants = mutants;
        let config = Config {
            raft,
            event_loop: EventLoop::FIRST,
            tick_interval: Duration::from_millis(100),
            flush_entries: 1 + seed % 7,
            flush_bytes: u64::MAX,
            snapshot_chunk_bytes: 128 << 10,
            memory: Default::default(),
            log_bytes_max: 8 << 10,
            quota_bytes: None,
            deferral: None,
            is_standby: false,
        };
        (config, Disk::default(), outage.clone())
    };
    (1..=plan.bounds.nodes as u64).map(config).collect()
}

fn run(plan: Plan, mutants: Mutants, scenario: Scenario) -> Result<Tally, String> {
    let workload = Counters::new(plan.bounds.nodes as u64, scenario);
    let configs = configs(&plan, mutants, &workload.outage);
    let outcome = Simulation::new(plan, configs, |_| RecordDisk::<Node>::new(), workload).run();
    outcome.result.map(|_| outcome.workload.tally).map_err(|failure| failure.to_string())
}

/// One seed in four loses all replicas of a shard.
fn run_losses(seed: u64, mutants: Mutants) -> Result<losses::Tally, String> {
    let plan = Plan::calm(seed, &bounds());
    let workload = Losses::new(plan.bounds.nodes as u64, if seed % 4 == 3 { 3 } else { 2 });
    let configs = configs(&plan, mutants, &Outage::default());
    let outcome = Simulation::new(plan, configs, |_| RecordDisk::<Node>::new(), workload).run();
    outcome.result.map(|_| outcome.workload.tally).map_err(|failure| failure.to_string())
}

#[expect(clippy::disallowed_methods, reason = "the test reads its setting, not the state machine")]
fn seeds_or(usual: u64) -> u64 {
    std::env::var("COUNTER_SEEDS").map_or(usual, |it| it.parse().expect("it is a number"))
}

fn sum(runs: impl Iterator<Item = Result<Tally, String>>) -> Tally {
    let tallies = runs.map(|run| run.unwrap_or_else(|failure| panic!("{failure}")));
    let all = tallies.fold(Tally::default(), |all, one| Tally {
        answered: all.answered + one.answered,
        unknown: all.unknown + one.unknown,
        moves: all.moves + one.moves,
        crashes: all.crashes + one.crashes,
        rebirths: all.rebirths + one.rebirths,
    });
    println!("{all:?}");
    all
}

#[test]
fn counters_survive_moves_and_crashes_and_a_dropped_keyspace_is_deleted() {
    let seeds = seeds_or(60);
    let all = sum(
        (0..seeds).map(|seed| run(Plan::draw(seed, &bounds()), Mutants::NONE, Scenario::Moves))
    );
    assert!(all.answered > 5_000 && all.moves > 100 && all.crashes > 50);
}

#[test]
fn a_replica_that_comes_back_keeps_its_first_incarnation() {
    // A replica's first return is above the runs of an initial member in any case, so nodes must return many times.
    let bounds = Bounds { nodes: 4, safety: Duration::from_secs(120), ..bounds() };
    let rebirths = |mutants| {
        sum((0..3).map(|seed| run(Plan::calm(seed, &bounds), mutants, Scenario::Moves))).rebirths
    };
    assert_eq!(rebirths(Mutants::NONE), 0);
    assert!(rebirths(Mutants::only("returns_with_an_earlier_run")) > 0);
}

#[test]
fn a_write_whose_leader_is_killed_gets_its_reply() {
    let all =
        sum((0..20).map(|seed| run(Plan::calm(seed, &bounds()), Mutants::NONE, Scenario::Kills)));
    assert!(all.crashes >= 60);
    assert_eq!(all.unknown, 0);
}

#[test]
fn each_mutant_of_the_router_gives_a_wrong_value() {
    for name in router::MUTANTS {
        let caught = (0..1_000).find(|seed| {
            run(Plan::draw(*seed, &bounds()), Mutants::only(name), Scenario::Kills)
                .is_err_and(|failure| failure.contains("a wrong value"))
        });
        println!("{name}: seed {}", caught.unwrap_or_else(|| panic!("{name} was not caught")));
    }
}

#[test]
fn a_replica_that_was_at_rest_tries_again_after_an_outage() {
    let run = |mutants| run(Plan::calm(7, &bounds()), mutants, Scenario::Outage);
    assert_eq!(run(Mutants::NONE).map(|tally| tally.unknown), Ok(0));
    assert_ne!(run(Mutants::only("rests_while_stalled")).map(|tally| tally.unknown), Ok(0));
}

#[test]
fn a_lone_replica_that_comes_back_is_not_taken_for_the_one_that_left() {
    let bounds = Bounds { nodes: 2, ..bounds() };
    let with_late_answers = |seed, mutants| {
        let safety = Duration::from_secs(40);
        let mut plan = Plan::calm(seed, &Bounds { safety, ..bounds.clone() });
        let network = &mut plan.mix.network;
        (network.spike, network.duplicate) = (Ppm::percent(20), Ppm::percent(80));
        network.spike_delay = Duration::from_millis(300)..Duration::from_secs(3);
        run(plan, mutants, Scenario::LoneMoves)
    };
    let caught = (0..300).find(|seed| {
        with_late_answers(*seed, Mutants::only("promotes_a_former_replica"))
            .is_err_and(|failure| failure.contains("does not know it"))
    });
    sum((0..10)
        .chain([caught.expect("the mutant is caught")])
        .map(|seed| with_late_answers(seed, Mutants::NONE)));
    sum((0..20).map(|seed| run(Plan::draw(seed, &bounds), Mutants::NONE, Scenario::LoneMoves)));
}

#[test]
fn a_shard_without_a_majority_is_recovered_through_crashes_and_its_old_members_change_nothing() {
    let run = |seed| run_losses(seed, Mutants::NONE).unwrap_or_else(|failure| panic!("{failure}"));
    let all: Vec<losses::Tally> = (0..seeds_or(40)).map(run).collect();
    let sum = |of: fn(&losses::Tally) -> u32| all.iter().map(of).sum::<u32>();
    let (emptied, crashes, strays) =
        (sum(|it| it.emptied), sum(|it| it.crashes), sum(|it| it.stray_writes));
    println!("{emptied} emptied, {crashes} crashes, {strays} stray writes");
    assert!(all.iter().all(|it| it.recovered > 0));
    assert!(emptied >= 10 && crashes >= 30 && strays >= 50);
}

#[test]
fn each_mutant_of_the_recovery_is_caught() {
    for (name, symptom) in [
        ("recovers_only_applied_entries", "a wrong value"),
        ("starts_an_unfinished_recovery", "recovered twice"),
    ] {
        let caught = (0..200).find(|seed| {
            run_losses(*seed, Mutants::only(name)).is_err_and(|it| it.contains(symptom))
        });
        println!("{name}: seed {}", caught.unwrap_or_else(|| panic!("{name} was not caught")));
    }
}
