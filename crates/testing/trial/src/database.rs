//! The whole database in one cluster: root, etcd's shards and the Redis keyspace, with splits and moves.
//!
//! Every run has the clients of [`ranges`] and of [`slots`], with Pub/Sub and client tracking. A seed draws each further
//! hazard independently, so that any two meet. Some runs have planned stops and no fault, and stricter rules apply in them.

use std::time::Duration;

use quorate_core::Mutants;
use quorate_kv::request::Level;
use quorate_node::Config;
use quorate_node::levels::LEVEL;
use quorate_redis_duties::hosting::SlotSettings;
use quorate_sim::{Bounds, Outcome, Plan, Rng};

use crate::access::UserLeases;
use crate::all_duties::{AllDuties, Hazards};
use crate::backups::BackupTrial;
use crate::backups::archive::ArchiveTrial;
use crate::ensemble::{Ensemble, Tallies};
use crate::eventual::{self, EventualClients};
use crate::feeds::Feeds;
use crate::kafka::{self, files::Harm};
use crate::levels::{RollingUpgrade, after_upgrade};
use crate::loops::{UNEQUAL, UNEQUAL_LOOPS};
use crate::losses::LostDisks;
use crate::member_checks::MemberChecks;
use crate::ranges::{self, RangeTrial};
use crate::registry::Registry;
use crate::slots::transactions::Profile;
use crate::slots::{
    self, Growth, PlannedStops, PubSub, Queues, Reshaping, Services, SlotTrial, Timed,
    Transactions, WrongClocks,
};
use crate::testbed::Testbed;

/// Separates these draws from all others of the seed.
const PURPOSE: u64 = 0x0077_686f_6c65;
const REPLICAS: u32 = 3;
/// The level of the earlier version in an upgrade. It has all features, and later levels change their formats.
const UPGRADE_FROM: Level = Level(12);
/// The first seed whose shards may merge. The runs of lower seeds are those that tests name.
pub const RESHAPING_FROM: u64 = crate::reads::THRIFTY_READS_FROM + 1_000_000;
/// From this seed on, some runs have snapshots of many chunks, which faults break.
const LONG_SNAPSHOTS_FROM: u64 = 2_300_000_000_000;
/// The last level at which no replica keeps events for listeners.
const WITHOUT_BACKLOGS: Level = Level(20);

/// What a suite adds to the runs.
#[derive(Clone, Copy)]
pub(crate) enum Addition<'a> {
    None,
    /// Nothing, and the cluster has the level [`WITHOUT_BACKLOGS`] unless it is upgraded.
    WithoutBacklogs,
    Kafka(&'a kafka::Setting),
    /// Tasks, sagas and events.
    Tasks,
    /// The survey, the corruption check and the check before a removal.
    MemberChecks,
    /// The users' lease and barrier.
    UserLeases,
    /// Eventual keys.
    Eventual,
    /// Change feeds. Their etcd clients replace the others, which must know all writes and compactions.
    Feeds,
    /// The archiver, with the feeds and eventual keys.
    Archive,
    /// All keyspaces with backups, leases and checks, and with the etcd clients of the feeds.
    Everything(&'a kafka::Setting),
}

/// What a seed decides beside its plan.
struct Setting {
    machines: usize,
    loops: usize,
    /// No fault strikes.
    is_calm: bool,
    has_stops: bool,
    has_lost_disks: bool,
    has_member_changes: bool,
    /// Also data nodes.
    has_zones: bool,
    has_outages: bool,
    has_wrong_clocks: bool,
    has_users: bool,
    has_queues: bool,
    /// Redis locks, rate limits and expiry. Their rules need one exact clock, so nodes take no clock readings then.
    has_timed: bool,
    /// The feature level before a rolling upgrade.
    upgrade_from: Option<Level>,
    /// Redis transactions across shards.
    has_transactions: bool,
    /// Merges of Redis shards, and moves between loops.
    has_reshaping: bool,
}

impl Setting {
    fn of(seed: u64) -> Self {
        let mut rng = Rng::for_purpose(seed, PURPOSE);
        let mut percent = |chance| rng.below(100) < chance;
        let is_calm = percent(15);
        let [has_lost_disks, has_member_changes, has_outages, has_wrong_clocks, has_upgrade] =
            [40, 40, 20, 25, 35].map(|chance| percent(chance) && !is_calm);
        let has_zones = has_member_changes && percent(50);
        let mut setting = Setting {
            machines: if has_member_changes {
                5 + usize::from(has_zones)
            } else {
                3 + usize::from(percent(50))
            },
            // The simulator ruins the disk of one event loop, and cannot ruin that of a machine.
            loops: 1 + usize::from(percent(25) && !has_lost_disks),
            is_calm,
            has_stops: percent(30) || is_calm,
            has_lost_disks,
            has_member_changes,
            has_zones,
            has_outages,
            has_wrong_clocks,
            has_users: percent(40),
            has_queues: percent(30),
            has_timed: percent(30) && !has_wrong_clocks && !is_calm,
            upgrade_from: has_upgrade.then_some(if percent(70) { UPGRADE_FROM } else { LEVEL }),
            has_transactions: percent(40),
            has_reshaping: seed >= RESHAPING_FROM
                && Rng::for_purpose(seed, PURPOSE + 1).below(2) == 0,
        };
        if setting.loops > 1 && !has_upgrade && percent(50) {
            setting.loops = UNEQUAL_LOOPS;
        }
        setting
    }

    /// This version rightly refuses the backups of the invented next one, so each upgrade ends at this version.
    fn with_backups(seed: u64) -> Self {
        let setting = Setting::of(seed);
        Setting { upgrade_from: setting.upgrade_from.and(Some(UPGRADE_FROM)), ..setting }
    }

    /// What all duties meet, if `everything` runs them with this seed.
    fn hazards(&self, seed: u64) -> Option<Hazards> {
        let can_rot = !self.has_lost_disks && !self.has_member_changes;
        Hazards::draw(seed, self.is_calm, self.has_zones, can_rot).filter(|_| !self.has_timed)
    }

    fn transactions(&self, plan: &Plan) -> Profile {
        let profile = Profile {
            has_mishaps: !self.is_calm,
            has_exact_clocks: self.has_timed,
            ..Profile::of(plan)
        };
        if self.has_transactions { profile } else { profile.without_requests() }
    }

    fn configure(&self, seed: u64, mutants: Mutants, config: &mut Config) {
        // A listener's lease is counted in ticks, and must be as long as the listener waits for an answer.
        let tick = config.upkeep_interval;
        ranges::configure(seed, mutants, config);
        config.upkeep_interval = tick;
        slots::configure(seed, mutants, config);
        if !self.is_calm && seed.is_multiple_of(3) {
            // Listeners miss some messages, and are told of their channels.
            config.settings.change(|it: &mut SlotSettings| it.backlog_bytes_max = 4 << 10);
        }
        if seed >= LONG_SNAPSHOTS_FROM && Rng::for_purpose(seed, PURPOSE + 2).below(3) == 0 {
            config.snapshot_chunk_bytes = 256;
        }
        config.has_clock_readings = !self.has_timed;
        if self.has_member_changes {
            Growth::configure(config);
        }
        if self.is_calm {
            PlannedStops::configure(config);
        }
    }
}

/// The frame of a seed's plan.
pub fn bounds(seed: u64, command: &str) -> Bounds {
    let setting = Setting::of(seed);
    Bounds {
        nodes: setting.machines * setting.loops,
        safety: Duration::from_secs(12),
        liveness: Duration::from_secs(120),
        operations: 200,
        invariant_every: 1,
        memory_loss: setting.has_lost_disks,
        mixed_versions: setting.upgrade_from.is_some(),
        command: command.to_owned(),
    }
}

/// What a seed decides beside its plan, in words.
pub fn describe(seed: u64) -> String {
    describe_setting(seed, Setting::of(seed))
}

pub(crate) fn describe_with_backups(seed: u64, may_have_users: bool) -> String {
    let setting = Setting::with_backups(seed);
    describe_setting(seed, Setting { has_users: setting.has_users && may_have_users, ..setting })
}

/// What a seed of `everything` decides about the duties, in words.
pub(crate) fn describe_duties(seed: u64) -> String {
    Setting::of(seed).hazards(seed).map_or_else(|| ", duties".into(), Hazards::describe)
}

fn describe_setting(seed: u64, setting: Setting) -> String {
    let timeout = slots::election_timeout(seed).as_millis();
    let mut text =
        format!("{} nodes, all keyspaces, elections after {timeout} ms", setting.machines);
    let options = [
        (setting.loops == 2, ", two event loops"),
        (setting.loops == UNEQUAL_LOOPS, ", unequal event loops"),
        (setting.is_calm, ", no faults"),
        (setting.has_stops, ", planned stops"),
        (setting.has_lost_disks, ", lost disks"),
        (setting.has_member_changes, ", member changes"),
        (setting.has_zones, ", zones and data nodes"),
        (setting.has_outages, ", engine outages"),
        (setting.has_wrong_clocks, ", wrong clocks"),
        (setting.has_users, ", users"),
        (setting.has_queues, ", queues"),
        (setting.has_timed, ", locks and expiry"),
        (setting.has_transactions, ", transactions"),
        (setting.has_reshaping, ", merges"),
    ];
    text.extend(options.into_iter().filter_map(|(is_on, words)| is_on.then_some(words)));
    text.extend(setting.upgrade_from.map(|level| format!(", an upgrade from level {}", level.0)));
    text
}

/// Runs one plan, and checks it.
pub fn judge(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    run(mutants, plan, false, Addition::None)
}

/// Runs one plan at a level at which only a leader transfer keeps subscribers, and checks it.
pub fn judge_without_backlogs(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    run(mutants, plan, false, Addition::WithoutBacklogs)
}

/// Runs one plan with the duties of members, and checks it.
pub fn judge_with_member_checks(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    run(mutants, plan, false, Addition::MemberChecks)
}

/// Runs one plan with tasks and events, and checks it.
pub fn judge_with_tasks(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    run(mutants, plan, false, Addition::Tasks)
}

/// Runs one plan with the archiver, and checks it.
pub fn judge_archive(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    run(mutants, plan, false, Addition::Archive)
}

/// Runs one plan with all keyspaces and duties, and checks it.
pub fn judge_everything(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    run_everything(mutants, plan, false)
}

pub(crate) fn run_everything(mutants: Mutants, plan: &Plan, is_traced: bool) -> Outcome<Tallies> {
    let seed = plan.replay.seed;
    let topics = kafka::Setting::complete(seed, harm_max(seed).min(Harm::Errors));
    run(mutants, plan, is_traced, Addition::Everything(&topics))
}

/// The worst that may happen to the files of partitions in the run of a seed.
pub(crate) fn harm_max(seed: u64) -> Harm {
    match Setting::of(seed) {
        Setting { is_calm: true, .. } => Harm::None,
        // A replica that has rotted cannot lead, so the loss of another one could be one too many.
        Setting { has_lost_disks: false, has_member_changes: false, .. } => Harm::Rot,
        _ => Harm::Errors,
    }
}

pub(crate) fn run(
    mutants: Mutants,
    plan: &Plan,
    is_traced: bool,
    addition: Addition<'_>,
) -> Outcome<Tallies> {
    let seed = plan.replay.seed;
    let setting = match addition {
        Addition::Archive | Addition::Everything(_) => Setting::with_backups(seed),
        _ => Setting::of(seed),
    };
    let plan = &if setting.is_calm { PlannedStops::calm_plan(plan) } else { plan.clone() };
    let latest = if let Addition::WithoutBacklogs = addition { WITHOUT_BACKLOGS } else { LEVEL };
    let level = setting.upgrade_from.unwrap_or(latest);
    let mut testbed = Testbed::new(plan, setting.loops, level);
    if setting.loops == UNEQUAL_LOOPS {
        testbed.machines.readers = UNEQUAL;
    }
    let machines = testbed.machines;
    let hazards = setting.hazards(seed).filter(|_| matches!(addition, Addition::Everything(_)));
    let duties = hazards.map(AllDuties::new);
    let checks = duties.as_ref().map_or(MemberChecks::new(mutants), |it| it.processes(mutants));
    let has_checks = matches!(addition, Addition::MemberChecks | Addition::Everything(_));
    let growth = setting.has_member_changes.then(|| {
        Growth::new(seed, machines)
            .with_redundancy(setting.has_lost_disks)
            .with_zones(setting.has_zones)
            .with_all_duties(duties.is_some())
            .with_checked_removal(has_checks.then(|| checks.wanted.clone()))
    });
    testbed.initial_members = growth.as_ref().map_or(machines.count, |growth| growth.founders);
    testbed.is_traced = is_traced;
    let etcd = RangeTrial::new(plan, REPLICAS);
    let etcd = if setting.has_users { etcd.with_users(mutants) } else { etcd };
    let clocks = WrongClocks::new(seed, machines).read_by(duties.clone());
    // Records expire and tasks are due by cluster time, which is only as right as a majority of the clocks.
    let clocks = if matches!(addition, Addition::None | Addition::WithoutBacklogs) {
        clocks
    } else {
        clocks.of_one_machine()
    };
    let has_tasks = matches!(addition, Addition::Tasks | Addition::Everything(_));
    let transactions = || Transactions::new(setting.transactions(plan), mutants);
    let stops = PlannedStops::new(plan, machines, setting.is_calm).without_puts();
    let heartbeat_interval = slots::election_timeout(seed) / 10;
    let parts = Ensemble::of(SlotTrial::new(plan.bounds.operations, REPLICAS, growth, machines))
        .with_if(
            !matches!(addition, Addition::Feeds | Addition::Archive | Addition::Everything(_)),
            if setting.is_calm { etcd.without_faults() } else { etcd },
        )
        .with(PubSub::new(plan.bounds.operations, machines, setting.is_calm).starting_at(level))
        .with_if(setting.has_queues, Queues::new())
        .with_if(setting.has_timed, Timed::new())
        .with_if(setting.has_transactions && !has_tasks, transactions())
        .with_if(has_tasks, Services::new(transactions()))
        .with_if(setting.has_stops, stops.drained_by(duties.clone()))
        .with_if(
            !setting.has_timed,
            if setting.has_wrong_clocks { clocks } else { clocks.set_right() },
        )
        .with_if(has_checks, checks)
        .with_if(setting.has_outages, testbed.outages())
        .with_if(
            setting.has_lost_disks,
            LostDisks::new(seed, heartbeat_interval, testbed.word.clone()),
        )
        .with_if(
            setting.upgrade_from.is_some(),
            RollingUpgrade::new(after_upgrade(level), testbed.versions.clone(), duties.is_some()),
        );
    let parts = if setting.has_reshaping {
        Reshaping::install(parts, mutants, duties.is_some())
    } else {
        parts
    };
    let parts = addition.install(mutants, plan, &mut testbed, parts);
    let parts = duties.iter().fold(parts, |parts, it| it.install(&testbed, parts));
    testbed.run(parts, &|config| {
        setting.configure(seed, mutants, config);
        config.level = level;
        if duties.is_some() {
            // So the duty of feature levels finds members whose flags need less, and demands the newest level.
            config.level_needed = level;
        }
        addition.configure(seed, mutants, config);
    })
}

impl Addition<'_> {
    fn configure(self, seed: u64, mutants: Mutants, config: &mut Config) {
        if let Addition::Kafka(topics) | Addition::Everything(topics) = self {
            topics.configure(config);
        }
        if let Addition::Archive = self {
            ArchiveTrial::configure(seed, config);
        }
        if let Addition::Eventual | Addition::Archive | Addition::Everything(_) = self {
            eventual::configure(seed, mutants, config);
        }
    }

    fn install(
        self,
        mutants: Mutants,
        plan: &Plan,
        testbed: &mut Testbed,
        parts: Ensemble,
    ) -> Ensemble {
        let seed = plan.replay.seed;
        let leases = || UserLeases::new(mutants, slots::election_timeout(seed));
        let eventual = || EventualClients::new(plan, Default::default(), false).after_shards();
        match self {
            Addition::Kafka(topics) => topics.install(testbed, parts),
            Addition::UserLeases => parts.with(leases()),
            Addition::Eventual => parts.with(eventual()),
            Addition::Feeds => kafka::Setting::of_feeds(harm_max(seed).min(Harm::Errors))
                .install(testbed, parts.with(Feeds::new(plan, mutants))),
            Addition::Archive => {
                let parts = Addition::Feeds.install(mutants, plan, testbed, parts.with(eventual()));
                parts.with(ArchiveTrial::of_seed(seed, mutants, Setting::of(seed).is_calm))
            }
            Addition::Everything(topics) => {
                let parts = parts.with(Feeds::new(plan, mutants)).with(eventual());
                let users = leases().with_grants(Setting::of(seed).has_users);
                let parts = parts.with(Registry::new(plan, mutants, users.grants()));
                topics.install(testbed, parts).with(users).with(BackupTrial::new(mutants))
            }
            Addition::None
            | Addition::WithoutBacklogs
            | Addition::MemberChecks
            | Addition::Tasks => parts,
        }
    }
}
