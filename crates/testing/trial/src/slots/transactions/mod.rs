//! Redis transactions across shards: bank transfers and list appends, beside single commands and scripts on the same keys.
//!
//! The history must be strictly serializable. After healing, no lock, prepared write or decision may be left.
//!
//! | file | what it has |
//! |---|---|
//! | `requests.rs`, `script.rs` | what clients send |
//! | `client.rs` | the coordinator's world, with faults that aim at its steps |
//! | `workload.rs` | runs coordinators and recovery as tasks that die with their node |
//! | `model.rs`, `history.rs` | the check |
//! | `pipelines.rs` | pipelines across shards, with their own check |
//! | `scenarios.rs` | a short schedule for each mutant |

mod client;
mod history;
mod model;
mod pipelines;
mod requests;
pub mod scenarios;
pub(super) mod script;
mod workload;

use std::convert::identity;
use std::time::Duration;

use quorate_core::Mutants;
use quorate_node::levels::LEVEL;
use quorate_sim::{Bounds, NetworkMix, Outcome, Plan};

use super::{PlannedStops, SlotTrial, configure, event_loops};
use crate::ensemble::{Ensemble, Part, Tallies};
use crate::outages;
use crate::testbed::Testbed;
pub(super) use client::Client;
pub(super) use requests::set;
pub(crate) use workload::Transactions;

/// The load of a run, and the rules that apply in it.
#[derive(Clone, Copy)]
pub(crate) struct Profile {
    pub(crate) clients: u64,
    pub(crate) requests: u32,
    /// Whether faults aim at coordinators, and steps are repeated late.
    pub(crate) has_mishaps: bool,
    pub(crate) has_large_requests: bool,
    /// All writes share one key, clients do not pause, and each request must succeed in time.
    pub(crate) has_hot_key: bool,
    pub(crate) has_exact_clocks: bool,
    /// Whether the run lasts until the decisions of dead coordinators are dropped, which takes 20 s.
    pub(crate) awaits_forgetting: bool,
}

impl Profile {
    pub(crate) fn of(plan: &Plan) -> Self {
        Profile {
            clients: 8,
            requests: plan.bounds.operations,
            has_mishaps: true,
            has_large_requests: false,
            has_hot_key: false,
            has_exact_clocks: true,
            awaits_forgetting: plan.replay.seed.is_multiple_of(4),
        }
    }

    /// For a run in which only the [clients of another workload](Transactions::start_client) have transactions.
    pub(crate) fn without_requests(self) -> Self {
        Profile { clients: 0, requests: 0, awaits_forgetting: false, ..self }
    }
}

/// The frame of a seed's plan.
pub fn bounds(seed: u64, command: &str) -> Bounds {
    Bounds {
        safety: Duration::from_secs(20),
        liveness: Duration::from_secs(90),
        operations: 400,
        ..super::bounds(seed, command)
    }
}

/// Runs one plan, and checks it.
pub fn judge(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let plan = &with_fewer_faults_at_times(plan);
    let profile = Profile { has_large_requests: plan.replay.seed % 13 == 1, ..Profile::of(plan) };
    run(mutants, plan, profile, identity)
}

/// Runs one plan with pipelines across shards, and checks their order.
pub fn judge_pipelines(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let plan = &with_fewer_faults_at_times(plan);
    run(mutants, plan, Profile::of(plan).without_requests(), pipelines::Pipelines::beside)
}

/// The frame of a plan with a single node.
pub fn series_bounds(seed: u64, command: &str) -> Bounds {
    Bounds { nodes: event_loops(seed), ..bounds(seed, command) }
}

/// As [`judge_pipelines`], on a single node, where a pipeline begins as a series.
pub fn judge_series(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let plan = &with_fewer_faults_at_times(plan);
    run(mutants, plan, Profile::of(plan).without_requests(), pipelines::Pipelines::in_series)
}

/// A transaction needs several leaders at one time. Half of the runs have fewer faults, so that many more commit.
pub(super) fn with_fewer_faults_at_times(plan: &Plan) -> Plan {
    let mut plan = plan.clone();
    if plan.replay.seed % 19 < 10 {
        plan.faults.retain(|fault| fault.index.is_multiple_of(4));
        plan.mix.network =
            NetworkMix { duplicate: plan.mix.network.duplicate, ..NetworkMix::calm() };
    }
    plan
}

/// Runs a seed with a hot key and 10 ms between nodes. Shards split and move, but no fault strikes.
pub fn judge_hot_key(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let mut plan = PlannedStops::calm_plan(plan);
    plan.mix.network.delay = Duration::from_millis(10)..Duration::from_millis(11);
    let profile =
        Profile { clients: 12, has_mishaps: false, has_hot_key: true, ..Profile::of(&plan) };
    run(mutants, &plan, profile, identity)
}

pub(super) fn run<P: Part + 'static>(
    mutants: Mutants,
    plan: &Plan,
    profile: Profile,
    part: impl FnOnce(Transactions) -> P,
) -> Outcome<Tallies> {
    let seed = plan.replay.seed;
    let mut testbed = Testbed::new(plan, event_loops(seed), LEVEL);
    if profile.has_large_requests {
        testbed.segment_bytes = 4 << 20;
    }
    // Only a peer can replace the state that an outage damages.
    let has_peers = testbed.machines.count > 1;
    let parts = Ensemble::of(SlotTrial::new(plan.bounds.operations / 8, 3, None, testbed.machines))
        .with(part(Transactions::new(profile, mutants)))
        .with_if(profile.has_mishaps && has_peers && outages::are_drawn(seed), testbed.outages());
    testbed.run(parts, &|config| {
        // Seed 0 has the timeouts of production.
        configure(if profile.has_hot_key { 0 } else { seed }, mutants, config);
        if profile.has_hot_key {
            PlannedStops::configure(config);
        }
    })
}
