//! A consumer group on coordinators in the simulator. `GROUP_SEEDS=N` runs more seeds.

mod consumer;
mod node;
mod workload;

use std::time::Duration;

use quorate_core::{Mutants, NodeId};
use quorate_kafka_groups::{MUTANTS, Options};
use quorate_multiraft::{Config, EventLoop};
use quorate_raft as raft;
use quorate_sim::{Bounds, Plan, RecordDisk, Simulation};

use node::{Disk, Node};
use workload::{Group, Scenario, Tally};

const NODES: u64 = 4;

fn run(seed: u64, scenario: Scenario, mutants: Mutants) -> Result<Tally, String> {
    let (safety, liveness) = (Duration::from_secs(15), Duration::from_secs(45));
    let bounds = Bounds { nodes: NODES as usize, safety, liveness, ..Bounds::default() };
    let plan = match scenario {
        // Without faults, consumers get much more done.
        Scenario::Churn if seed % 4 != 3 => Plan::draw(seed, &bounds),
        _ => Plan::calm(seed, &bounds),
    };
    let config = |me| {
        let mut raft = raft::Config::new(NodeId(me), Vec::new());
        raft.election_timeout = Duration::from_millis(500);
        raft.heartbeat_interval = raft.election_timeout / 5;
        raft.entries_kept = [0, 3, 30][seed as usize % 3];
        raft.sleeps_after = (seed % 5 < 2).then_some(1);
        raft.mutants = mutants;
        let config = Config {
            raft,
            event_loop: EventLoop::FIRST,
            tick_interval: Duration::from_millis(100),
            flush_entries: 1 + seed % 7,
            flush_bytes: u64::MAX,
            log_bytes_max: 64 << 10,
            quota_bytes: None,
        };
        (config, Options::default(), Disk::default())
    };
    let (configs, workload) = ((1..=NODES).map(config).collect(), Group::new(NODES, scenario));
    let outcome = Simulation::new(plan, configs, |_| RecordDisk::<Node>::new(), workload).run();
    outcome.result.map(|_| outcome.workload.tally).map_err(|failure| failure.to_string())
}

#[expect(clippy::disallowed_methods, reason = "the test reads its setting, not the state machine")]
fn run_seeds(usual: u64, scenario: Scenario) -> Vec<Tally> {
    let seeds =
        std::env::var("GROUP_SEEDS").map_or(usual, |it| it.parse().expect("it is a number"));
    let run =
        |seed| run(seed, scenario, Mutants::NONE).unwrap_or_else(|failure| panic!("{failure}"));
    (0..seeds).map(run).collect()
}

#[test]
fn offsets_and_assignments_are_right_under_all_faults_and_the_group_settles() {
    let all = run_seeds(20, Scenario::Churn);
    let sum = |of: fn(&Tally) -> u32| all.iter().map(of).sum::<u32>();
    let sums = [
        sum(|it| it.commits),
        sum(|it| it.fenced),
        sum(|it| it.assignments),
        sum(|it| it.moves),
        sum(|it| it.crashes),
    ];
    println!("commits, fenced commits, assignments, moves, crashes: {sums:?}");
    assert!(sums.iter().all(|sum| *sum >= 10));
}

#[test]
fn a_change_of_coordinator_causes_no_rebalance() {
    assert!(run_seeds(3, Scenario::Failovers).iter().all(|it| it.crashes >= 3));
}

#[test]
fn a_new_coordinator_removes_a_member_that_died_under_the_old_one() {
    assert!(run_seeds(2, Scenario::Death).iter().all(|it| it.crashes >= 3));
}

#[test]
fn each_mutant_is_caught() {
    // Each search begins at the seed that last found the bug.
    let cases = [
        ("fences_only_before_proposing", Scenario::Churn, 1, "a fenced member has committed"),
        ("fetches_offsets_without_read_index", Scenario::Churn, 9, "a wrong offset"),
        ("new_coordinator_expires_members", Scenario::Failovers, 0, "has caused a rebalance"),
        ("new_coordinator_starts_no_timers", Scenario::Death, 0, "has not settled"),
        ("keeps_assignments_only_in_memory", Scenario::Failovers, 0, "the replicas differ"),
        ("takes_assignments_of_old_generation", Scenario::Churn, 2, "a wrong assignment"),
    ];
    assert!(cases.iter().map(|case| &case.0).eq(MUTANTS));
    for (name, scenario, first, symptom) in cases {
        let is_caught = |seed: &u64| {
            run(*seed, scenario, Mutants::only(name)).is_err_and(|it| it.contains(symptom))
        };
        let caught = (first..first + 200).find(is_caught);
        println!("{name}: seed {}", caught.unwrap_or_else(|| panic!("{name} was not caught")));
    }
}
