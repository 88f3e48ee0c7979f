//! One seed, or many: what a run of the trial consists of.

use std::time::Duration;

use quorate_core::{GroupId, Mutants, NodeId, SortedMap};
use quorate_keyspaces::KEYSPACES;
use quorate_node::{self as node, Node};
use quorate_raft::{self as raft, Lease};
use quorate_sim::{Bounds, Failure, Fault, FaultMix, Outcome, Plan, Report, Simulation};
use quorate_storage::log::{LogId, LogOptions};

use crate::churn::Churn;
use crate::disk::{NodeDisk, Word};
use crate::engine_disks::Disks;
use crate::engines::Engines;
use crate::hunt::{Hunt, Leaders, Target, Voters};
use crate::levels::{Levels, NEXT};
use crate::losses::Losses;
use crate::setting::{Hunted, Setting};
use crate::users::{GUARDED, Users};
use crate::versions::Versions;
use crate::watch_workload::{WATCHED, WatchWorkload};
use crate::words;
use crate::workload::{ENGINES, LEVELS, OPERATOR, Trial, USERS, WATCHES};

/// The length of a simulated segment: short, so that a run sees many.
const SEGMENT_BYTES: u64 = 16 << 10;

/// What is on trial.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Suspect {
    /// Which deliberate bug the nodes have, if any.
    pub mutants: Mutants,
    /// Which deliberate bug their log has, if any.
    #[cfg(feature = "mutants")]
    pub log: Option<quorate_storage::log::Mutant>,
}

/// The plan of a seed. `command` replays it, with `{replay}` where the replay goes.
pub fn plan(seed: u64, command: &str) -> Plan {
    Plan::draw(seed, &bounds(seed, command))
}

/// The frame of a seed's plan.
pub fn bounds(seed: u64, command: &str) -> Bounds {
    let setting = Setting::of(seed);
    Bounds {
        nodes: setting.nodes,
        safety: Duration::from_secs(10),
        liveness: Duration::from_secs(30),
        operations: setting.operations,
        invariant_every: 1,
        memory_loss: setting.hazards.memory_loss,
        mixed_versions: setting.hazards.mixed_versions,
        command: command.to_owned(),
    }
}

/// What a seed decides beside its plan, in words: `5 nodes, 1 shard, elections after 60 ms, leaders hunted`.
pub fn describe(seed: u64) -> String {
    let Setting {
        nodes, spares, groups, election_timeout, append_bytes_max, hunted, hazards, ..
    } = Setting::of(seed);
    let shards = groups.len() - usize::from(hazards.watches) - usize::from(hazards.users);
    let plural = if shards == 1 { "" } else { "s" };
    let timeout = election_timeout.as_millis();
    let alone = if append_bytes_max == 1 { ", each entry sent alone" } else { "" };
    let hunted = match hunted {
        Some(Hunted::Leaders) => ", leaders hunted",
        Some(Hunted::Voters) => ", voters hunted",
        None => "",
    };
    let churn = if spares > 0 { format!(", {spares} of them spare") } else { String::new() };
    let losses = if hazards.memory_loss { ", memory lost" } else { "" };
    let engines = if hazards.engines { ", engines spoilt" } else { "" };
    let leases = if hazards.leases { ", leases" } else { "" };
    let versions = if hazards.mixed_versions { ", versions mixed" } else { "" };
    let watches = if hazards.watches { ", one more watched" } else { "" };
    let users = if hazards.users { ", one more guarded" } else { "" };
    format!(
        "{nodes} nodes{churn}, {shards} shard{plural}, elections after {timeout} ms{alone}{hunted}{losses}{engines}{leases}{versions}{watches}{users}"
    )
}

/// Runs one plan, and judges it.
pub fn run(suspect: Suspect, plan: &Plan) -> Result<Report, Failure> {
    judge(suspect, plan).result
}

/// Runs one plan, judges it, and gives back the workload with all that it saw.
pub fn judge(suspect: Suspect, plan: &Plan) -> Outcome<Trial> {
    simulation(suspect, plan).run()
}

/// Runs one plan, judges it, and keeps a log of everything that happened.
pub fn run_traced(suspect: Suspect, plan: &Plan) -> Outcome<Trial> {
    simulation(suspect, plan).tracing(words::describe()).run()
}

fn simulation(suspect: Suspect, plan: &Plan) -> Simulation<Node, NodeDisk, Trial> {
    let seed = plan.replay.seed;
    let setting = Setting::of(seed);
    let Setting { groups, election_timeout, hunted, hazards, .. } = &setting;
    let nodes = (1..=plan.bounds.nodes as u64).map(NodeId);
    let mut plan = plan.clone();
    if hazards.leases || hazards.watches {
        // Leases trust clocks that run as fast as they are said to, within a bound, and never jump: a machine has such a
        // clock beside the one that shows the time of day. In the simulation there is but one, which timers show.
        plan.faults.retain(|scheduled| !matches!(scheduled.fault, Fault::ClockJump { .. }));
    }
    crate::reads::restrict(&mut plan);
    plan.mix.batch_max = plan.mix.batch_max.max(inputs_per_turn_min(&setting, &plan.mix));
    let lease = hazards.leases.then_some(Lease { drift_ppm: plan.mix.drift.0 });
    let mut configs: Vec<node::Config> =
        nodes.clone().map(|me| config(&setting, me, lease, suspect)).collect();
    configs.iter_mut().for_each(|it| it.raft.is_thrifty = is_thrifty(seed, it.raft.me));
    configs.iter_mut().for_each(|it| crate::reads::configure(&plan, &mut it.raft));
    configs.iter_mut().for_each(|it| it.deferral = crate::reads::deferral(seed, &it.raft));
    configs.iter_mut().for_each(|it| it.ends_leases_on_time = it.raft.is_thrifty);
    let next_configs =
        configs.iter().map(|config| node::Config { level: NEXT, ..config.clone() }).collect();
    let target = hunted.map(|hunted| match hunted {
        Hunted::Leaders => Target::Leaders(Leaders::default()),
        Hunted::Voters => Target::Voters(Voters::default()),
    });
    let hunt = target.map(|target| Hunt::new(seed, target, groups[0], *election_timeout));
    let word = Word::default();
    let versions = Versions::new(seed);
    let engines: SortedMap<NodeId, Disks> = nodes.map(|node| (node, Disks::new(groups))).collect();
    let losses = Losses::new(seed, groups.clone(), setting.heartbeat_interval(), word.clone())
        .risking_ends(hazards.memory_loss);
    let is_apart = |group: &GroupId| [WATCHED, GUARDED].contains(group);
    let judged: Vec<GroupId> = groups.iter().copied().filter(|group| !is_apart(group)).collect();
    let trial = Trial::new(&judged, plan.bounds.operations, losses)
        .hunting(hunt)
        .churning(hazards.churn.then(|| Churn::new(OPERATOR, groups.clone(), hazards.may_wipe())))
        .spoiling(hazards.engines.then(|| Engines::new(ENGINES, groups.clone(), engines.clone())))
        .mixing(versions.clone())
        .watched(
            hazards.watches.then(|| WatchWorkload::new(WATCHES, suspect.mutants, plan.mix.drift)),
        )
        .guarded(hazards.users.then(|| Users::new(USERS, GUARDED, suspect.mutants)))
        .levelled(
            hazards
                .mixed_versions
                .then(|| Levels::new(LEVELS, groups.clone(), NEXT, versions.clone())),
        );
    let disk = |node| {
        let (engines, word) = (engines[&node].clone(), word.clone());
        NodeDisk::new(node, log_options(suspect), engines, word, versions.clone())
    };
    Simulation::new(plan, configs, disk, trial).upgraded_with(next_configs).over(versions.clone())
}

/// How many inputs a node must take in a turn, so that the answers to heartbeats take at most a third of its time if it leads
/// every shard. Nodes linger before their turns also when all is well, and one that cannot keep up then makes no progress.
fn inputs_per_turn_min(setting: &Setting, mix: &FaultMix) -> usize {
    let answers = (setting.groups.len() * (setting.nodes - 1)) as u32;
    let mean_turn = mix.linger_max / 2 * mix.linger.0 / 1_000_000;
    (mean_turn * answers * 3).as_nanos().div_ceil(setting.heartbeat_interval().as_nanos()) as usize
}

/// From this seed on, nodes are [thrifty](raft::thrift) and reserve lease time, as servers do. The known seeds are below it, and
/// stay the same runs.
pub const THRIFTY_SEEDS_FROM: u64 = 1_000_000_000_000;

/// One node in seven is not thrifty, as one of an earlier version.
pub(crate) fn is_thrifty(seed: u64, node: NodeId) -> bool {
    seed >= THRIFTY_SEEDS_FROM && seed % 7 != node.0 % 7
}

/// What a node knows before it starts. Nodes that join later know no others, as in production.
fn config(setting: &Setting, me: NodeId, lease: Option<Lease>, suspect: Suspect) -> node::Config {
    let Setting { nodes, spares, groups, election_timeout, append_bytes_max, keeping, .. } =
        setting;
    let Setting { sleeps_after, .. } = setting;
    let founders = (nodes - spares) as u64;
    let voters = if me.0 <= founders { (1..=founders).map(NodeId).collect() } else { Vec::new() };
    let mut raft = raft::Config::new(me, voters);
    raft.election_timeout = *election_timeout;
    raft.heartbeat_interval = setting.heartbeat_interval();
    raft.append_bytes_max = *append_bytes_max;
    raft.lease = lease;
    raft.sleeps_after = *sleeps_after;
    raft.mutants = suspect.mutants;
    raft.entries_kept = keeping.entries_kept;
    raft.awaits_founders = true;
    let mut config = node::Config::new(KEYSPACES, groups.clone(), raft);
    config.upkeep_interval = keeping.upkeep_interval;
    config.flush_entries = keeping.flush_entries;
    config.log_bytes_max = keeping.log_bytes_max;
    config.deleted_at_once = keeping.deleted_at_once;
    config.collected_at_once = keeping.collected_at_once;
    config.lease_ttl_seconds_min = 1;
    config
}

fn log_options(suspect: Suspect) -> LogOptions {
    let mut options = LogOptions::new(LogId(1));
    options.segment_bytes = SEGMENT_BYTES;
    #[cfg(feature = "mutants")]
    {
        options.mutant = suspect.log;
    }
    #[cfg(not(feature = "mutants"))]
    let _ = suspect;
    options
}
