//! Partitions under `multiraft` in the simulator, with tiny segments on faulty disks. `PARTITION_SEEDS=N` runs more seeds.

mod catch_up;
mod clients;
mod history;
mod node;
mod workload;

use std::time::Duration;

use quorate_core::{Mutants, NodeId};
use quorate_multiraft::{Config, EventLoop};
use quorate_raft as raft;
use quorate_sim::{Bounds, Plan, RecordDisk, Simulation};

use node::Node;
use workload::{Tally, Topics};

/// Each mutant, words of the failure that it causes, and the seed that last showed it.
const MUTANTS: &[(&str, &str, u64)] = &[
    ("checkpoints_before_syncing_segments", "lost records", 0),
    ("releases_the_log_early", "lost records", 0),
    ("trims_without_the_log", "differ", 0),
    ("exports_without_producers", "a producer's", 3),
    ("accepts_any_first_sequence", "a producer's", 2),
    ("refuses_after_proposing", "a refused record appears", 0),
    ("fetches_from_the_next_batch", "skips records", 0),
    ("reads_without_an_index", "end offset has fallen", 9),
    ("forgets_a_pending_compaction", "differ", 10),
    // The replica never settles, or a read of it fails.
    ("builds_on_a_damaged_state", "", 111),
];

fn run(seed: u64, mutants: Mutants) -> Result<Tally, String> {
    let (safety, liveness) = (Duration::from_secs(10), Duration::from_secs(40));
    let plan = Plan::draw(seed, &Bounds { nodes: 4, safety, liveness, ..Bounds::default() });
    let scale = if seed % 8 >= 5 { 200 } else { 1 };
    let workload = Topics::new(4, seed % 4 == 3, scale);
    let config = |(me, machine): (u64, &node::Machine)| {
        let mut raft = raft::Config::new(NodeId(me), Vec::new());
        raft.election_timeout = Duration::from_millis([500, 200][seed as usize % 2]);
        raft.heartbeat_interval = raft.election_timeout / 5;
        raft.entries_kept = [0, 3, 30][seed as usize % 3];
        raft.sleeps_after = (seed % 5 < 2).then_some(1);
        // So that faults strike in the middle of a snapshot.
        raft.chunk_bytes_in_flight_max = 1;
        raft.mutants = mutants;
        let config = Config {
            raft,
            event_loop: EventLoop::FIRST,
            tick_interval: Duration::from_millis(50),
            flush_entries: 1 + seed % 7,
            flush_bytes: u64::MAX,
            log_bytes_max: (8 << 10) * scale as u64,
            quota_bytes: None,
        };
        (config, machine.clone())
    };
    let configs = (1..).zip(&workload.machines).map(config).collect();
    let outcome = Simulation::new(plan, configs, |_| RecordDisk::<Node>::new(), workload).run();
    let result =
        outcome.result.as_ref().map(|_| outcome.workload.tally).map_err(|it| it.to_string());
    // The threads of this run must not be left for the next.
    drop(outcome);
    while node::run_thread() {}
    result
}

#[expect(clippy::disallowed_methods, reason = "the test reads its setting, not the state machine")]
fn seeds_or(usual: u64) -> u64 {
    std::env::var("PARTITION_SEEDS").map_or(usual, |it| it.parse().expect("it is a number"))
}

#[test]
fn records_survive_moves_crashes_and_faulty_disks() {
    let run = |seed| run(seed, Mutants::NONE).unwrap_or_else(|failure| panic!("{failure}"));
    let all: Vec<Tally> = (0..seeds_or(16)).map(run).collect();
    let sum = |of: fn(&Tally) -> u64| all.iter().map(of).sum::<u64>();
    let sums = [
        ("appended", sum(|it| it.appended as u64), 2_000),
        ("trimmed", sum(|it| it.trimmed as u64), 500),
        ("compacted", sum(|it| it.compacted as u64), 300),
        ("moves", sum(|it| it.moves.into()), 10),
        ("crashes", sum(|it| it.crashes.into()), 30),
        ("disk errors", sum(|it| it.disk_errors), 100),
        ("rotten bytes", sum(|it| it.rotten), 5),
    ];
    println!("{sums:?}");
    assert!(sums.iter().all(|(_, sum, least)| sum >= least));
}

#[test]
fn each_mutant_is_caught() {
    assert!(
        MUTANTS.iter().map(|it| &it.0).chain([&catch_up::MUTANT]).eq(quorate_kafka_log::MUTANTS)
    );
    let escapes = |(name, symptom, first_seed): &&(&'static str, &str, u64)| {
        // One seed in eight has both rot and large records.
        let step = if *name == "builds_on_a_damaged_state" { 8 } else { 1 };
        let caught = (*first_seed..)
            .step_by(step)
            .take(100)
            .find(|seed| run(*seed, Mutants::only(name)).is_err_and(|it| it.contains(symptom)));
        println!("{name}: seed {caught:?}");
        caught.is_none()
    };
    let escaped: Vec<_> = MUTANTS.iter().filter(escapes).collect();
    assert!(escaped.is_empty(), "not caught: {escaped:?}");
}
