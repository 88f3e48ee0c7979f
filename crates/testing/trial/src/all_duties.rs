//! All duties of a server on each machine, and the checks of their promises.
//!
//! | file | what it does |
//! |---|---|
//! | `boot.rs` | starts the duties as the server does, on simulated hardware |
//! | `checks.rs` | counts what the duties do, and waits until each has kept its promise |
//! | `ballast.rs` | fills the quota of the Redis keyspace, and frees it again |
//! | `idle.rs` | holds the hazards back until the duties rest, and demands that they wake up in time |
//! | `rot.rs` | damages cold data, which only the scrub reads |
//! | `skew.rs` | keeps some shards busy, so that the balancer follows their load |
//! | `slow_replica.rs` | lets a Redis replica fall behind near a quota |
//!
//! In such a run, the other parts do not imitate a duty: they send no clock readings, and promote, announce and drain nothing.

mod ballast;
mod boot;
mod checks;
mod idle;
mod rot;
mod skew;
mod slow_replica;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate_core::{Mutants, NodeId, SortedMap};
use quorate_duties::cluster_identity::DiskIdentity;
use quorate_members::LocalMember;
use quorate_node::levels::LEVEL;
use quorate_sim::{Bounds, Outcome, Plan, Rng};

use crate::duties::{Gauges, lock};
use crate::ensemble::{Ensemble, Tallies};
use crate::member_checks::MemberChecks;
use crate::slots::{self, PlannedStops, SlotTrial};
use crate::testbed::Testbed;
use checks::DutyChecks;

/// Separates these draws from all others of the seed.
const PURPOSE: u64 = 0x6475_7469_6573;

/// What the duties meet in a run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Hazards {
    /// No fault strikes.
    pub(crate) is_calm: bool,
    pub(crate) has_zones: bool,
    /// Whether a client fills the quota of the Redis keyspace.
    pub(crate) has_ballast: bool,
    /// Whether cold data rots on one machine.
    pub(crate) has_rot: bool,
    /// Whether another program fills the disk of one machine.
    pub(crate) has_full_disk: bool,
    pub(crate) has_slow_replica: bool,
    /// Whether clients keep some Redis shards busy.
    pub(crate) has_skew: bool,
    /// Whether only that load splits shards, so that the rules for such splits can be checked.
    pub(crate) splits_only_for_load: bool,
    /// Whether the quota is filled only once all duties rest. No scrub runs then, because it would keep them awake.
    pub(crate) begins_idle: bool,
    /// Whether members judge their own progress.
    pub(crate) judges_progress: bool,
    /// Whether the run lasts until the alarm for repaired damage has ended, which takes half a minute.
    pub(crate) outlasts_alarms: bool,
}

/// The duties of one run. Cheap to clone; all clones share one state.
#[derive(Clone)]
pub(crate) struct AllDuties {
    hazards: Hazards,
    world: Arc<Mutex<World>>,
    gauges: Arc<Mutex<Gauges>>,
}

/// What the processes share with the parts of the run.
#[derive(Default)]
struct World {
    /// The newest process of each machine. It may have crashed.
    members: SortedMap<NodeId, LocalMember>,
    /// The identity that each machine has saved.
    identities: SortedMap<NodeId, DiskIdentity>,
    /// How many milliseconds a machine's system clock is ahead.
    clocks_ahead_ms: SortedMap<NodeId, i64>,
    /// The free space of the disks that another program fills.
    free_bytes: SortedMap<NodeId, u64>,
    is_healed: bool,
    violation: Option<String>,
    tallies: Tallies,
}

impl Hazards {
    /// The hazards of a run with all keyspaces; none if it runs only some duties, which is cheaper.
    ///
    /// A damaged replica cannot lead, so data rots only if `can_rot` says that no other replica is lost.
    pub(crate) fn draw(seed: u64, is_calm: bool, has_zones: bool, can_rot: bool) -> Option<Self> {
        let mut rng = Rng::for_purpose(seed, PURPOSE);
        let [is_drawn, has_ballast, has_rot, has_full_disk, judges_progress, has_skew] =
            [50, 50, 80, 30, 25, 30].map(|percent| rng.below(100) < percent);
        is_drawn.then_some(Hazards {
            is_calm,
            has_zones,
            has_ballast: has_ballast && !is_calm,
            has_rot: has_rot && can_rot && !is_calm,
            has_full_disk: has_full_disk && !is_calm,
            judges_progress,
            has_skew,
            ..Hazards::default()
        })
    }

    pub(crate) fn describe(self) -> String {
        let options = [
            (true, ", all duties"),
            (self.has_ballast, ", a full quota"),
            (self.has_rot, ", cold damage"),
            (self.has_full_disk, ", a full disk"),
            (self.judges_progress, ", judged progress"),
            (self.has_skew, ", a skewed load"),
        ];
        options.into_iter().filter_map(|(is_on, words)| is_on.then_some(words)).collect()
    }
}

impl AllDuties {
    pub(crate) fn new(hazards: Hazards) -> Self {
        AllDuties { hazards, world: Arc::default(), gauges: Arc::default() }
    }

    /// The part that runs the processes.
    pub(crate) fn processes(&self, mutants: Mutants) -> MemberChecks {
        let duties = self.clone();
        MemberChecks::starting(mutants, move |member, services| duties.boot(member, services))
            .with_all_duties(self.gauges.clone())
    }

    /// Adds the part that checks the promises.
    pub(crate) fn install(&self, testbed: &Testbed, parts: Ensemble) -> Ensemble {
        parts.with(DutyChecks::new(self.clone(), testbed.engines()))
    }

    /// Sets how far a machine's system clock is ahead.
    pub(crate) fn set_clock(&self, machine: NodeId, ahead_ms: i64) {
        self.world().clocks_ahead_ms.insert(machine, ahead_ms);
    }

    fn world(&self) -> MutexGuard<'_, World> {
        lock(&self.world)
    }

    fn member(&self, machine: NodeId) -> Option<LocalMember> {
        self.world().members.get(&machine).cloned()
    }

    fn count(&self, name: &'static str) {
        *self.world().tallies.entry(name).or_default() += 1;
    }

    fn complain(&self, what: String) {
        self.world().violation.get_or_insert(what);
    }
}

/// The frame of a seed's plan for [`judge`], [`judge_slow_replica`] and [`judge_idle`].
pub fn bounds(seed: u64, command: &str) -> Bounds {
    Bounds {
        nodes: 3 + usize::from(seed % 5 == 4),
        safety: Duration::from_secs(10),
        liveness: Duration::from_secs(70),
        command: command.to_owned(),
        ..Bounds::default()
    }
}

/// The same for [`judge_skew`]. Faults strike for longer, because each step of the balancer takes some windows.
pub fn skew_bounds(seed: u64, command: &str) -> Bounds {
    Bounds {
        safety: Duration::from_secs(25),
        liveness: Duration::from_secs(40),
        ..bounds(seed, command)
    }
}

/// Runs one plan with only root and the Redis keyspace, in which the quota is filled and cold data rots, and checks it.
pub fn judge(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let hazards = Hazards {
        has_ballast: true,
        has_rot: true,
        has_full_disk: plan.replay.seed % 2 == 1,
        outlasts_alarms: true,
        ..Hazards::default()
    };
    run(mutants, plan, hazards)
}

/// Runs one plan with only root and the Redis keyspace, in which some shards are busy, and checks it. It has subscribers, and by
/// turns transactions or blocked clients.
pub fn judge_skew(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    run(mutants, plan, Hazards { has_skew: true, splits_only_for_load: true, ..Hazards::default() })
}

/// Runs one plan without its faults, beside a Redis replica that reads nothing, and checks it.
pub fn judge_slow_replica(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let hazards = Hazards { is_calm: true, has_slow_replica: true, ..Hazards::default() };
    run(mutants, &PlannedStops::calm_plan(plan), hazards)
}

/// Runs one plan without its faults, fills the quota once all duties rest, and checks it.
pub fn judge_idle(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let hazards =
        Hazards { is_calm: true, has_ballast: true, begins_idle: true, ..Hazards::default() };
    run(mutants, &PlannedStops::calm_plan(plan), hazards)
}

fn run(mutants: Mutants, plan: &Plan, hazards: Hazards) -> Outcome<Tallies> {
    let (testbed, duties) = (Testbed::new(plan, 1, LEVEL), AllDuties::new(hazards));
    let operations = if hazards.has_skew { 120 } else { 50 };
    // An operator's splits would often divide the load first.
    let trial = SlotTrial::new(operations, 3, None, testbed.machines)
        .with_idle_operator(hazards.has_skew && plan.replay.seed % 3 < 2);
    let parts = Ensemble::of(duties.processes(mutants)).with_if(!hazards.has_slow_replica, trial);
    let parts = match hazards.has_skew {
        true => slots::with_other_clients(parts, mutants, plan, testbed.machines),
        false => parts,
    };
    testbed.run(duties.install(&testbed, parts), &|config| {
        slots::configure(plan.replay.seed, mutants, config);
        config.has_clock_readings = true;
    })
}
