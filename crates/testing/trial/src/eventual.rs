//! Eventual keys in the whole node, under all faults.
//!
//! Most seeds run them beside root alone, with epochs so short that tombstones are dropped many times while faults strike. The
//! others add them to the run of [`database`] with the same seed.
//!
//! | part | what it does | what it checks |
//! |---|---|---|
//! | `clients.rs` | declares prefixes, writes and reads through any node | W disks have a write; homes converge; hints and tombstones go |
//! | `history.rs` | remembers each write | nothing is lost, doubled, invented or brought back |
//! | `lifetimes.rs` | sets deadlines, and undeclares a prefix | keys end at their deadlines; only an empty prefix goes |
//! | `operator.rs` | adds and removes members | |
//! | `disks.rs` | damages engines and single keys, puts early copies back, and fills disks | |
//! | [`price`] | measures each choice of consistency | |

mod clients;
mod disks;
mod history;
mod lifetimes;
mod operator;
pub mod price;

use std::time::Duration;

use quorate_core::Mutants;
use quorate_node::Config;
use quorate_node::levels::LEVEL;
use quorate_redis_eventual::EventualSettings;
use quorate_sim::{Bounds, Outcome, Plan, Rng};

use crate::database::{self, Addition};
use crate::ensemble::{Ensemble, Tallies};
use crate::losses::LostDisks;
use crate::testbed::Testbed;
pub(crate) use clients::EventualClients;
use clients::Losses;
use disks::{DiskTroubles, Trouble};
use lifetimes::Lifetimes;
use operator::Operator;

/// Separates these draws from all others of the seed.
const PURPOSE: u64 = 0x6576_656e_7475;
/// One of so many seeds runs the whole database.
const SEEDS_PER_DATABASE_RUN: u64 = 8;
const NODES: usize = 5;
const TICK: Duration = Duration::from_millis(25);
const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);

/// What a seed decides beside its plan, in a run without shards.
struct Setting {
    has_lost_disks: bool,
    has_member_changes: bool,
    trouble: Option<Trouble>,
    has_outages: bool,
    has_wrong_clock: bool,
    has_lifetimes: bool,
}

impl Setting {
    fn of(seed: u64) -> Self {
        let mut rng = Rng::for_purpose(seed, PURPOSE);
        let [has_lost_disks, has_member_changes, has_outages, has_wrong_clock] =
            [50, 40, 15, 25].map(|chance| rng.below(100) < chance);
        let trouble = match seed % 8 {
            0 | 6 => Some(Trouble::RottenKeys),
            2 => Some(Trouble::RottenEngine),
            4 => Some(Trouble::FullDisks),
            5 => Some(Trouble::EarlyCopy),
            _ => None,
        };
        // An early copy is the only loss of its run, so that each removal must survive it.
        let [has_lost_disks, has_member_changes] = [has_lost_disks, has_member_changes]
            .map(|it| it && trouble != Some(Trouble::EarlyCopy));
        Setting {
            has_lost_disks,
            has_member_changes,
            trouble,
            has_outages,
            has_wrong_clock,
            has_lifetimes: seed % 8 == 3,
        }
    }
}

/// Whether a seed runs the whole database.
pub(crate) fn is_whole(seed: u64) -> bool {
    seed % SEEDS_PER_DATABASE_RUN == SEEDS_PER_DATABASE_RUN - 1
}

/// The frame of a seed's plan.
pub fn bounds(seed: u64, command: &str) -> Bounds {
    if is_whole(seed) {
        return database::bounds(seed, command);
    }
    Bounds {
        nodes: NODES,
        safety: Duration::from_secs(8),
        liveness: Duration::from_secs(40),
        operations: 400,
        memory_loss: Setting::of(seed).has_lost_disks,
        command: command.to_owned(),
        ..Bounds::default()
    }
}

/// What a seed decides beside its plan, in words.
pub fn describe(seed: u64) -> String {
    if is_whole(seed) {
        return database::describe(seed) + ", eventual keys";
    }
    let setting = Setting::of(seed);
    let options = [
        (setting.has_lost_disks, ", lost disks"),
        (setting.has_member_changes, ", member changes"),
        (setting.trouble == Some(Trouble::RottenEngine), ", a damaged engine"),
        (setting.trouble == Some(Trouble::RottenKeys), ", damaged keys"),
        (setting.trouble == Some(Trouble::EarlyCopy), ", an early copy of a disk"),
        (setting.trouble == Some(Trouble::FullDisks), ", full disks"),
        (setting.has_outages, ", engine outages"),
        (setting.has_wrong_clock, ", a wrong clock"),
        (setting.has_lifetimes, ", deadlines"),
    ];
    let options: String =
        options.into_iter().filter_map(|(is_on, it)| is_on.then_some(it)).collect();
    format!("{NODES} nodes, eventual keys{options}")
}

/// Runs one plan, and checks it.
pub fn judge(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    run(mutants, plan, false)
}

pub(crate) fn run(mutants: Mutants, plan: &Plan, is_traced: bool) -> Outcome<Tallies> {
    let seed = plan.replay.seed;
    if is_whole(seed) {
        return database::run(mutants, plan, is_traced, Addition::Eventual);
    }
    let (setting, losses) = (Setting::of(seed), Losses::default());
    let mut testbed = Testbed::new(plan, 1, LEVEL);
    testbed.is_traced = is_traced;
    testbed.initial_members -= usize::from(setting.has_member_changes);
    let has_early_copy = setting.trouble == Some(Trouble::EarlyCopy);
    let clients = EventualClients::new(plan, losses.clone(), setting.has_wrong_clock);
    let lost_disks = LostDisks::new(seed, ELECTION_TIMEOUT / 10, testbed.word.clone());
    let parts = Ensemble::of(clients.with_early_keys(has_early_copy))
        .with(Operator::new(setting.has_member_changes))
        .with_if(setting.has_lifetimes, Lifetimes::new(losses.clone(), setting.has_wrong_clock))
        .with(DiskTroubles::new(setting.trouble, testbed.engine_disks(), losses))
        .with_if(setting.has_outages, testbed.outages())
        .with_if(setting.has_lost_disks || has_early_copy, lost_disks);
    testbed.run(parts, &|config| {
        config.raft.election_timeout = ELECTION_TIMEOUT;
        config.raft.heartbeat_interval = ELECTION_TIMEOUT / 10;
        config.upkeep_interval = TICK;
        configure(seed, mutants, config);
    })
}

/// Makes a node so impatient, and its pages so small, that everything happens within a run.
pub(crate) fn configure(seed: u64, mutants: Mutants, config: &mut Config) {
    let tick = config.upkeep_interval;
    config.settings.change(|EventualSettings(eventual)| {
        eventual.heartbeat_interval = tick * 2;
        eventual.suspect_after = tick * 8;
        eventual.retry_after = tick * 2;
        eventual.request_timeout = tick * 20;
        eventual.repair_interval = tick * [2, 2, 4, 10][(seed / 3 % 4) as usize];
        eventual.flush_interval = tick * [1, 10, 1000][(seed / 5 % 3) as usize];
        eventual.page_elements = [1, 3, 16][(seed % 3) as usize];
        eventual.hint_bytes_max = if seed.is_multiple_of(11) { 500 } else { 1 << 20 };
        eventual.mutants = mutants;
    });
}
