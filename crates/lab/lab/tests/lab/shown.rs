//! What the tests demand of every row: its claims hold, its mutants are caught, its scenarios go as told.
//!
//! What they find is compared with what was recorded in each row's `status.txt`, which the command line and the page show;
//! so each claim that they show was tested. `QUORATE_RECORD=1` writes it again, and `QUORATE_RECORD=traces` the traces alone,
//! within seconds. Unless that variable or `QUORATE_SEEDS=all` is set, only a [sample](crate::sample) of the searches runs.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_core::SortedSet;
use quorate_lab::plot::points;
use quorate_lab::{
    About, Broken, Count, Curve, Expected, Limits, Mutant, Row, Scenario, Setup, TO_THE_END, Tally,
    Verdicts, catalogue,
};
use quorate_trace::story::{Story, folded};

use crate::sample;

/// The seeds with which the claims of a row are tried.
const SEEDS: u64 = 200;
/// The settings, each drawn by a seed, with which they are tried besides.
const DRAWN: u64 = 200;
/// The drawn settings in which a mutant is looked for.
const MUTANT_DRAWN: u64 = 1_000;
/// The seeds in which a mutant is looked for.
const MUTANT_SEEDS: u64 = 1_000;
/// The states in which a mutant is looked for.
const MUTANT_STATES: u64 = 300_000;
/// The lines of a golden trace, at the most.
const GOLDEN_LINES: usize = 400;

/// A test for each row, and the names of all that have one.
macro_rules! shown {
    ($($name:ident)*) => {
        const SHOWN: &[&str] = &[$(stringify!($name)),*];

        $(
            #[test]
            fn $name() {
                everything(catalogue::row(stringify!($name)).expect("it is in the catalogue"));
            }
        )*
    };
}

shown! {
    abd_register
    barrier
    ben_or
    bigtable
    bracha_broadcast
    bully_election
    byzantine_generals
    calvin
    cap_pacelc
    casper_ffg
    causal_broadcast
    causal_store
    central_mutex
    chain_replication
    chandy_lamport
    checkpoint_recovery
    chord
    clock_sync
    common_coin
    consistent_hashing
    counters
    delta_state
    distributed_cache
    dynamo
    epaxos
    eventual_keys
    fifo_broadcast
    flexible_paxos
    flp
    gfs
    gossip
    heartbeat
    hotstuff
    hybrid_logical_clock
    kademlia
    lamport_clock
    lease_lock
    mapreduce
    merkle_anti_entropy
    multi_paxos
    multi_primary
    operation_based
    or_map
    paxos
    pbft
    percolator
    phi_accrual
    primary_backup
    proof_of_work
    raft
    range_partitioning
    rate_limiters
    redlock
    register_constructions
    registers
    reliable_broadcast
    rendezvous_hash
    replicated_log
    resilience
    ricart_agrawala
    ring_election
    rpc
    saga
    secondary_indexes
    sequencer
    session_guarantees
    sets
    spanner
    swim
    task_scheduler
    tendermint
    text
    three_phase_commit
    token_ring
    total_order_broadcast
    truetime
    two_generals
    two_phase_commit
    vector_clock
    version_vector
    viewstamped_replication
    zab
}

#[test]
fn every_row_is_shown() {
    let rows: SortedSet<&str> = catalogue::rows().map(|row| row.about().name).collect();
    assert_eq!(rows, SHOWN.iter().copied().collect());
}

#[test]
fn the_page_of_the_catalogue_is_current() {
    compare(&home().join("../../../docs/lab/catalogue.md"), &quorate_lab::page::page());
}

/// Tries everything that a row claims.
fn everything(row: &dyn Row) {
    let about = row.about();
    if std::env::var("QUORATE_RECORD").is_ok_and(|what| what == "traces") {
        about.scenarios.iter().for_each(|scenario| drop(played(row, scenario)));
        return;
    }
    every_claim_is_broken_by_something(row);
    if !sample::runs_all_seeds() {
        return sample::check(row);
    }
    let mut found = String::new();
    let mut note = |line: String| writeln!(found, "{line}").expect("a string takes all");
    let mut tally = Tally::new(about.claims);
    note(seeds(row, &mut tally));
    note(drawn_settings(row, &mut tally));
    tally.counts.iter().for_each(|count| note(claim(count, tally.runs)));
    if row.tolerates_outages() {
        assert!(tally.with_nodes_down > 0, "{}: no run keeps a node down", about.name);
        note(format!("nodes stayed down after the faults in {} runs", tally.with_nodes_down));
    }
    for scope in 1..=row.scopes().len() {
        note(explored(row, scope));
    }
    // The usual setup was tried above.
    let mut held = SortedSet::from([""]);
    for mutant in about.mutants {
        // The same without the bug holds: it is the bug that is caught.
        if held.insert(mutant.setup) {
            hold(
                row,
                &row.setup_with(mutant.setup).expect("the setup of a mutant is sound"),
                &mut tally,
            );
        }
        note(caught(row, mutant));
    }
    for scenario in about.scenarios {
        note(played(row, scenario));
    }
    if let Some(line) = cost(row) {
        note(line);
    }
    for curve in about.curves {
        note(drawn(row, curve));
    }
    every_promise_holds_somewhere(row, &tally);
    compare(&folder(row).join("status.txt"), &found);
}

/// A claim that nothing has ever broken is not yet checked.
fn every_claim_is_broken_by_something(row: &dyn Row) {
    let about = row.about();
    let scopes = row.boundaries();
    for claim in about.claims {
        let by_mutant = about.mutants.iter().any(|mutant| mutant.breaks == claim.name);
        let at_boundary = about
            .scenarios
            .iter()
            .any(|scenario| scenario.expected == Expected::Breaks(claim.name));
        let by_scope = scopes.contains(&Some(claim.name));
        assert!(
            by_mutant || at_boundary || by_scope,
            "{}: nothing breaks {}: no mutant, no scenario, no exploration",
            about.name,
            claim.name
        );
    }
    let is_claimed = |name: &str| about.claims.iter().any(|claim| claim.name == name);
    for mutant in about.mutants {
        assert!(
            is_claimed(mutant.breaks),
            "{} breaks {}, which is no claim",
            mutant.name,
            mutant.breaks
        );
    }
}

/// A check that never reports that it ran is no check either.
fn every_promise_holds_somewhere(row: &dyn Row, tally: &Tally) {
    let holds_in_a_scenario = |claim: &str| {
        row.about().scenarios.iter().any(|scenario| {
            let setup =
                row.calm_setup_with(scenario.setup).expect("the setup of a scenario is sound");
            let ran = row.run(&setup, false, TO_THE_END).expect("it can be run");
            ran.verdicts.held().any(|held| held == claim)
        })
    };
    for Count { claim, held, .. } in tally.counts.iter().filter(|count| count.claim.is_promised) {
        assert!(
            *held > 0 || holds_in_a_scenario(claim.name),
            "{}: no run checks {}",
            row.about().name,
            claim.name
        );
    }
}

fn claim(count: &Count, runs: u64) -> String {
    match count.held {
        0 => {
            format!("claim {}: not checked. {}", count.claim.name, count.reason.unwrap_or_default())
        }
        held if held == runs => format!("claim {}: held in all {runs} runs", count.claim.name),
        held => format!(
            "claim {}: held in {held} runs, not checked in {}",
            count.claim.name, count.not_checked
        ),
    }
}

/// The end of a line, if some claims were not checked.
fn not_checked(verdicts: &Verdicts) -> String {
    let names: Vec<&str> = verdicts.not_checked().map(|(name, _)| name).collect();
    if names.is_empty() { String::new() } else { format!("; not checked: {}", names.join(", ")) }
}

fn seeds(row: &dyn Row, tally: &mut Tally) -> String {
    let setup = row.setup();
    hold(row, &setup, tally);
    format!("held {SEEDS} seeds of {setup}")
}

/// Demands that no claim breaks under whatever the protocol's model allows.
fn drawn_settings(row: &dyn Row, tally: &mut Tally) -> String {
    (0..DRAWN).for_each(|seed| count(row, &row.drawn_setup(seed), tally));
    format!("held {DRAWN} drawn settings")
}

/// The first of so many drawn settings with which a claim breaks, that one or any.
fn first_drawn(
    row: &dyn Row,
    count: u64,
    mutant: Option<&str>,
    claim: Option<&str>,
) -> Option<(Setup, Broken)> {
    (0..count).find_map(|seed| {
        let setup = Setup { mutant: mutant.map(str::to_owned), ..row.drawn_setup(seed) };
        let broken = row
            .first_broken(&setup, seed..seed + 1, claim, TO_THE_END)
            .expect("the setup is sound");
        Some((setup, broken?.1))
    })
}

/// Demands that no claim breaks under a setup, whatever the seed.
fn hold(row: &dyn Row, setup: &Setup, tally: &mut Tally) {
    (0..SEEDS).for_each(|seed| count(row, &Setup { seed, ..setup.clone() }, tally));
}

/// Demands that no claim breaks in one run, and counts its verdicts.
pub(crate) fn count(row: &dyn Row, setup: &Setup, tally: &mut Tally) {
    if let Some(broken) = row.count(setup, tally, TO_THE_END).expect("the setup is sound") {
        panic!("{broken}\nsee it again: quorate lab run {} '{setup}'", row.about().name);
    }
}

pub(crate) fn explored(row: &dyn Row, scope: usize) -> String {
    let limits = Limits { threads: 1, states_max: None };
    let found = row.explore(scope, None, limits, &mut |_| true).expect("the scope is sound");
    let name = row.about().name;
    match (&found.broken, found.breaks) {
        (None, None) => {}
        (Some(shortest), Some(claim)) if shortest.broken.claim == claim => {
            let (nodes, steps) = (found.nodes, shortest.steps);
            return format!(
                "explored {nodes} nodes, {}: breaks {claim} in {steps} steps, as it must",
                found.what
            );
        }
        (Some(shortest), _) => panic!("{name}, {}: {}", found.what, shortest.text),
        (None, Some(claim)) => panic!("{name}, {}: {claim} holds, which it cannot", found.what),
    }
    assert!(found.is_exhausted);
    assert!(found.missed.is_empty(), "{name}, {}: no run reaches {:?}", found.what, found.missed);
    let (nodes, states, depth) = (found.nodes, found.states, found.depth);
    let awaited = match found.awaited {
        None => "",
        Some((_, true)) => {
            panic!("{name}, {}: bounds cut runs off before what is awaited", found.what)
        }
        Some((_, false)) => ", every fair run reaches its goal",
    };
    let rest = not_checked(&found.verdicts);
    format!(
        "explored {nodes} nodes, {}: {states} states, {depth} steps deep{awaited}{rest}",
        found.what
    )
}

fn caught(row: &dyn Row, mutant: &Mutant) -> String {
    let words = format!("{}&mutant={}", mutant.setup, mutant.name);
    let setup = row.setup_with(&words).expect("the setup of a mutant is sound");
    let seeds = 0..MUTANT_SEEDS;
    let by_seed =
        row.first_broken(&setup, seeds, Some(mutant.breaks), TO_THE_END).expect("it is sound");
    let mut ways = Vec::new();
    ways.extend(by_seed.map(|(seed, _)| format!("seed {seed}")));
    let by_drawn = first_drawn(row, MUTANT_DRAWN, Some(mutant.name), Some(mutant.breaks));
    ways.extend(by_drawn.map(|(setup, _)| format!("drawn setting {}", setup.seed)));
    ways.extend(shortest_catch(row, mutant));
    assert!(
        !ways.is_empty(),
        "{} is not caught, neither by {MUTANT_SEEDS} seeds, nor by {MUTANT_DRAWN} drawn settings, nor by exploration",
        mutant.name
    );
    format!("mutant {} breaks {}: {}", mutant.name, mutant.breaks, ways.join(", "))
}

/// The steps in which an exploration catches a mutant, if one does.
pub(crate) fn shortest_catch(row: &dyn Row, mutant: &Mutant) -> Option<String> {
    // What breaks without the mutant shows nothing of it.
    let scopes = row.boundaries().into_iter().zip(1..).filter(|(breaks, _)| breaks.is_none());
    for (_, scope) in scopes {
        let limits = Limits { threads: 1, states_max: Some(MUTANT_STATES) };
        let found = row.explore(scope, Some(mutant.name), limits, &mut |_| true);
        let shortest = found.expect("the scope is sound").broken;
        if let Some(shortest) = shortest.filter(|it| it.broken.claim == mutant.breaks) {
            return Some(format!("{} steps", shortest.steps));
        }
    }
    None
}

pub(crate) fn played(row: &dyn Row, scenario: &Scenario) -> String {
    let setup = row.calm_setup_with(scenario.setup).expect("the setup of a scenario is sound");
    let ran = row.run(&setup, true, TO_THE_END).expect("the setup of a scenario is sound");
    let outcome = match (&ran.result, scenario.expected) {
        (Ok(()), Expected::Holds) => format!("holds{}", not_checked(&ran.verdicts)),
        (Err(broken), Expected::Breaks(claim)) if broken.claim == claim => {
            format!("breaks {claim}, as it must")
        }
        (Ok(()), Expected::Breaks(claim)) => {
            panic!("{}: {claim} holds, which it cannot", scenario.name)
        }
        (Err(broken), _) => panic!("{}: {broken}", scenario.name),
    };
    let log = ran.log.expect("it was traced");
    let story = folded(&Story::without_routine().tell(&log));
    let mut golden = format!("# {}\n# {setup}\n---\n", scenario.what);
    let lines = story.lines().count();
    for line in story.lines().take(GOLDEN_LINES) {
        writeln!(golden, "{line}").expect("a string takes all");
    }
    if lines > GOLDEN_LINES {
        writeln!(golden, "… and {} lines more", lines - GOLDEN_LINES).expect("a string takes all");
    }
    if let Err(broken) = &ran.result {
        writeln!(golden, "BROKEN {broken}").expect("a string takes all");
    }
    let file = folder(row).join("traces").join(format!("{}.txt", scenario.name));
    compare(&file, &golden);
    format!("scenario {} {outcome}", scenario.name)
}

/// How long a message takes while costs are measured.
const HOP_MS: u64 = 10;

pub(crate) fn cost(row: &dyn Row) -> Option<String> {
    let mut lines = Vec::new();
    for nodes in [3, 5] {
        let (delays, messages) = row.cost(nodes)?;
        let words = format!("nodes={nodes}&requests=1&delay={HOP_MS}");
        let setup = row.calm_setup_with(&words).expect("the setup is sound");
        let ran = row.run(&setup, false, TO_THE_END).expect("the setup is sound");
        assert_eq!(ran.result, Ok(()), "without faults");
        let settled = ran.settled_at.expect("without faults a request is settled");
        let took = settled.as_secs_f64() / Duration::from_millis(HOP_MS).as_secs_f64();
        // Whatever else takes time, such as a sync, is small beside a message.
        let took = (took * 10.0).round() / 10.0;
        let sent = ran.measure("messages").expect("it has settled");
        assert_eq!(
            (took.round(), sent),
            (delays, messages as f64),
            "the cost of {} on {nodes} nodes",
            row.about().name
        );
        lines.push(format!("{nodes} nodes {delays} delays, {messages} messages"));
    }
    Some(format!("cost {}", lines.join("; ")))
}

fn drawn(row: &dyn Row, curve: &Curve) -> String {
    let lines = points(row, curve, 1, TO_THE_END).expect("the setups of a curve are sound");
    if let Err(amiss) = (curve.holds)(&lines) {
        panic!("the curve {} is not as claimed: {amiss}: {lines:?}", curve.name);
    }
    let mut text = format!("curve {}", curve.name);
    for (line, points) in curve.lines.iter().zip(&lines) {
        let points: Vec<String> = points.iter().map(|(x, y)| format!("{x} {y:.3}")).collect();
        write!(text, "; {}: {}", line.label, points.join(", ")).expect("a string takes all");
    }
    text
}

/// Where a row keeps its harness, its traces, and what its tests found.
pub(crate) fn folder(row: &dyn Row) -> PathBuf {
    let About { name, family, .. } = row.about();
    home().join("src/rows").join(family.name()).join(name)
}

pub(crate) fn home() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// Compares with what is recorded, or records it.
pub(crate) fn compare(file: &Path, found: &str) {
    if std::env::var_os("QUORATE_RECORD").is_some() {
        std::fs::create_dir_all(file.parent().expect("a file is in a directory"))
            .expect("it can be made");
        std::fs::write(file, found).expect("it can be written");
        return;
    }
    let recorded = std::fs::read_to_string(file).unwrap_or_default();
    let differs = recorded.lines().zip(found.lines()).find(|(a, b)| a != b);
    assert!(
        recorded == found,
        "{} is not what was recorded; the first difference is {differs:?}. If it is right, record it: QUORATE_RECORD=1 \
         cargo test -p quorate-lab\n{found}",
        file.display()
    );
}
