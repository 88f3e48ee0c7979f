//! The settings that a seed determines in addition to its plan: the size and configuration of the cluster, and the hazards
//! that are not among the plan's faults.

use std::time::Duration;

use quorate_core::GroupId;
use quorate_kv::store::DELETED_AT_ONCE;
use quorate_sim::Rng;

use crate::users::GUARDED;
use crate::watch_workload::WATCHED;

/// Sets the chance of hazards apart from that of all else which the seed decides.
const PURPOSE: u64 = 0x6861_7a61_7264;
/// And the chance of mixed versions apart from that of the other hazards.
const VERSIONS: u64 = 0x6d69_7865_6473;
/// In how many of a hundred runs versions mix. Messages that are encoded take their time, so it can't be in all.
const MIXED_PERCENT: u64 = 6;

/// And the chance that shards sleep when idle.
const SLEEP: u64 = 0x0073_6c65_6570;
/// In how many of a hundred runs they do.
const SLEEP_PERCENT: u64 = 30;

/// And that of watches.
const WATCHES: u64 = 0x6175_6469_656e;
/// In how many of a hundred runs without churn there is one.
const WATCHES_PERCENT: u64 = 8;
/// And that of users.
const USERS: u64 = 0x0075_7365_7273;
/// In how many of a hundred runs without churn there are some.
const USERS_PERCENT: u64 = 4;

/// The payloads of the entries of one message, which become one record. It must fit into a segment of the simulated log, which
/// has nearly eight times the room: around a short command there is several times its size, most of all if a later version has
/// written it. A real log has sixty times the room, so no record is too large for it.
const APPEND_BYTES_MAX: usize = 2 << 10;

/// What a run meets beside the plan's faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Hazards {
    /// Members come and go.
    pub(crate) churn: bool,
    /// Disks lose what they promised to keep.
    pub(crate) memory_loss: bool,
    /// Engines rot, and have no space left.
    pub(crate) engines: bool,
    /// Leaders trust their clocks to save reads a round.
    pub(crate) leases: bool,
    /// Nodes change their version.
    pub(crate) mixed_versions: bool,
    /// A shard of its own is watched, and leases are taken there. Watchers sit at any node, so all take part throughout.
    pub(crate) watches: bool,
    /// Permissions are tested in a separate shard.
    pub(crate) users: bool,
}

impl Hazards {
    /// A third of the runs meets some. Whether among those or not, every fifth has leases, and some mix versions. An
    /// engine that rots while a log is lost elsewhere might be one loss too many, so no run has both.
    fn draw(seed: u64) -> Self {
        let mut rng = Rng::for_purpose(seed, PURPOSE);
        let is_mixed = Rng::for_purpose(seed, VERSIONS).below(100) < MIXED_PERCENT;
        let leases = rng.below(100) < 20;
        let watches = Rng::for_purpose(seed, WATCHES).below(100) < WATCHES_PERCENT;
        let users = Rng::for_purpose(seed, USERS).below(100) < USERS_PERCENT;
        let none = Hazards { leases, mixed_versions: is_mixed, ..Hazards::default() };
        let drawn = match rng.below(100) {
            0..9 => Hazards { churn: true, ..none },
            9..17 => Hazards { churn: true, memory_loss: true, ..none },
            17..25 => Hazards { memory_loss: true, ..none },
            25..31 => Hazards { engines: true, ..none },
            31..35 => Hazards { churn: true, engines: true, ..none },
            _ => none,
        };
        Hazards { watches: watches && !drawn.churn, users: users && !drawn.churn, ..drawn }
    }

    /// Whether the operator may wipe a disk. Not where engines rot: a replica with a rotten engine cannot lead, and it may be
    /// the only one left that has the newest entries.
    pub(crate) fn may_wipe(&self) -> bool {
        !self.engines
    }
}

/// Whom faults are aimed at in a run, beside those that strike at random.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hunted {
    Leaders,
    Voters,
}

/// What a seed decides beside faults and requests.
pub(crate) struct Setting {
    /// Five mostly, and sometimes three, where one crash is already half of what the cluster survives; with the spares.
    pub(crate) nodes: usize,
    /// How many of the nodes take no part in the beginning.
    pub(crate) spares: usize,
    /// One shard mostly, and now and then several, which share nodes, log and envelopes.
    pub(crate) groups: Vec<GroupId>,
    /// The usual one, or one so short that elections meet, cross and fail all the time.
    pub(crate) election_timeout: Duration,
    /// After how many election timeouts without a request a shard sleeps, if it does.
    pub(crate) sleeps_after: Option<u32>,
    /// As much as a record of the log can hold, or so little that each entry travels alone, and a crash comes between any two.
    pub(crate) append_bytes_max: usize,
    /// In one run of eight there is a hunt. It needs many elections, and that for leaders a majority that is more than
    /// two, and entries that travel alone.
    pub(crate) hunted: Option<Hunted>,
    /// What else it meets. A hunt is left to itself: its chains need the same members throughout.
    pub(crate) hazards: Hazards,
    /// How soon stores are durable, and how much of the log is kept after that.
    pub(crate) keeping: Keeping,
    /// Enough to keep all clients busy. Where voters crash all the time, many are left open, and histories of more would be
    /// too hard to search.
    pub(crate) operations: u32,
}

/// How soon stores are durable, and how much of the log is kept after that: in most runs so little that nodes that were down
/// need a snapshot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Keeping {
    pub(crate) upkeep_interval: Duration,
    pub(crate) flush_entries: u64,
    pub(crate) entries_kept: u64,
    /// How many keys deletions write immediately: in most runs so few that the rest is written later.
    pub(crate) deleted_at_once: usize,
    /// How long the log may be until quiet shards write again what they need of it.
    pub(crate) log_bytes_max: u64,
    /// How much of that one step does: so little in most runs that much happens between two steps.
    pub(crate) collected_at_once: usize,
}

/// So soon that shards sleep and wake all the time, or almost never while clients are at work.
fn sleeps_after(seed: u64) -> Option<u32> {
    let mut rng = Rng::for_purpose(seed, SLEEP);
    (rng.below(100) < SLEEP_PERCENT).then(|| *rng.pick(&[0, 1, 3]))
}

impl Setting {
    pub(crate) fn heartbeat_interval(&self) -> Duration {
        self.election_timeout / 10
    }

    pub(crate) fn of(seed: u64) -> Self {
        let hunted = match seed % 16 {
            4 => Some(Hunted::Leaders),
            12 => Some(Hunted::Voters),
            _ => None,
        };
        let timeout_ms = match hunted {
            Some(_) => [60, 30, 100, 60][(seed / 16 % 4) as usize],
            None => [500, 500, 150, 30][(seed / 2 % 4) as usize],
        };
        let is_small = seed % 3 == 2 && hunted != Some(Hunted::Leaders);
        let is_alone = !(seed / 8).is_multiple_of(2) || hunted == Some(Hunted::Leaders);
        let hazards = if hunted.is_some() { Hazards::default() } else { Hazards::draw(seed) };
        let (founders, spares) = if is_small { (3, 2) } else { (5, 1) };
        let spares = if hazards.churn { spares } else { 0 };
        let groups = 1..=if seed % 4 == 3 { 3 } else { 1 };
        Setting {
            nodes: founders + spares,
            spares,
            hazards,
            groups: groups
                .map(GroupId)
                .chain(hazards.watches.then_some(WATCHED))
                .chain(hazards.users.then_some(GUARDED))
                .collect(),
            election_timeout: Duration::from_millis(timeout_ms),
            sleeps_after: sleeps_after(seed),
            keeping: Keeping {
                upkeep_interval: Duration::from_millis(
                    [20, 100, 100, 500][(seed / 3 % 4) as usize],
                ),
                flush_entries: [5, 20, 100, 1_000_000][(seed / 5 % 4) as usize],
                entries_kept: [0, 3, 30][(seed / 7 % 3) as usize],
                log_bytes_max: [4 << 10, 16 << 10, 256 << 20][(seed / 17 % 3) as usize],
                deleted_at_once: [0, 1, DELETED_AT_ONCE][(seed / 11 % 3) as usize],
                collected_at_once: [1, 3, 1000][(seed / 13 % 3) as usize],
            },
            append_bytes_max: if is_alone { 1 } else { APPEND_BYTES_MAX },
            hunted,
            operations: if hunted == Some(Hunted::Voters) { 75 } else { 300 },
        }
    }
}
