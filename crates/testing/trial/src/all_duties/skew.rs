//! Clients that read keys of the first quarter of the slots, so that the balancer follows their load while faults strike.
//! Their shards split too.
//!
//! They go on after healing until the directory has a load. Once they have stopped, the directory must forget it.
//! Where only load splits shards, each such split must have some of their keys on both sides, and they go on until one has come.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_members::LoadSettings;
use quorate_node::Node;
use quorate_node::directory::{Directory, SLOTS, ShardEntry};
use quorate_redis::{Command, Slot};
use quorate_redis_duties::SlotsClient;
use quorate_sim::Clients;

use super::AllDuties;

/// So impatient that all of it happens within a run. The other clients of a run make no member busy.
pub(super) const SETTINGS: LoadSettings = LoadSettings {
    window: Duration::from_millis(500),
    busy_load: 500,
    fall_windows: 3,
    split_load: 500,
    shards_max: 16,
};

const READS_PER_REQUEST: usize = 64;
const REQUESTS_IN_FLIGHT_MAX: usize = 8;
const KEYS: usize = 32;

/// See the module.
pub(super) struct SkewedLoad {
    stage: Stage,
    keys: Vec<Bytes>,
    /// Each request in flight holds a clone.
    in_flight: Arc<()>,
    /// The newest directory that any node has had.
    newest: Directory,
    /// Whether one shard has all keys, and must split.
    awaits_split: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Reading,
    Stopped,
    Forgotten,
}

impl SkewedLoad {
    pub(super) fn new() -> Self {
        let keys = (0..).map(|number| Bytes::from(format!("skew:{number}")));
        SkewedLoad {
            stage: Stage::Reading,
            keys: keys.filter(|key| Slot::of(key).number() < SLOTS / 4).take(KEYS).collect(),
            in_flight: Arc::default(),
            newest: Directory::default(),
            awaits_split: false,
        }
    }

    /// Sends the next request through some machine, and follows the directory.
    pub(super) fn act(&mut self, duties: &AllDuties, clients: &mut Clients<'_, Node>) {
        let known =
            clients.cluster().live().map(|(_, it)| it.directory()).max_by_key(|it| it.version);
        if let Some(next) = known.filter(|it| it.version > self.newest.version) {
            if !clients.is_healed() && load_of(next) > load_of(&self.newest) {
                duties.count("loads recorded under faults");
            }
            if !clients.is_healed() && automatic_splits(next) > automatic_splits(&self.newest) {
                duties.count("splits beside a skewed load under faults");
            }
            if duties.hazards.splits_only_for_load {
                self.check_splits(next, duties);
            }
            self.newest = next.clone();
        }
        let is_busy = load_of(&self.newest) >= SETTINGS.busy_load;
        let has_all = |it: &ShardEntry| self.keys_in(it) == KEYS && !it.is_pinned();
        self.awaits_split =
            duties.hazards.splits_only_for_load && self.newest.shards().iter().any(has_all);
        match self.stage {
            Stage::Reading if is_busy && !self.awaits_split && clients.is_healed() => {
                self.stage = Stage::Stopped;
            }
            Stage::Reading if Arc::strong_count(&self.in_flight) <= REQUESTS_IN_FLIGHT_MAX => {
                let Some(member) = duties.member(clients.any_machine()) else { return };
                let (node, in_flight) = (member.node.clone(), self.in_flight.clone());
                let key = clients.rng().pick(&self.keys).clone();
                let read = async move {
                    let reads = vec![Command::Get { key: key.clone() }; READS_PER_REQUEST];
                    SlotsClient(&node).command(Slot::of(&key), Command::Batch(reads)).await.ok();
                    drop(in_flight);
                };
                member.node.spawn("skewed load", read.boxed());
            }
            Stage::Stopped if !is_busy => {
                duties.count("loads forgotten");
                self.stage = Stage::Forgotten;
            }
            _ => {}
        }
    }

    fn keys_in(&self, shard: &ShardEntry) -> usize {
        self.keys.iter().filter(|key| shard.slots().contains(&Slot::of(key).number())).count()
    }

    /// Checks the shards that the directory has split off since its last version.
    fn check_splits(&self, next: &Directory, duties: &AllDuties) {
        let is_new = |it: &ShardEntry| {
            it.is_split_off_automatically() && self.newest.shard(it.group()).is_none()
        };
        for pair in next.shards().windows(2).filter(|pair| is_new(&pair[1])) {
            if self.keys_in(&pair[0]) + self.keys_in(&pair[1]) == KEYS
                && pair.iter().any(|half| self.keys_in(half) == 0)
            {
                duties.complain(format!("a split for load leaves all load in one half: {pair:?}"));
            }
        }
    }

    pub(super) fn unsettled(&self) -> Option<&'static str> {
        match self.stage {
            Stage::Reading if self.awaits_split && load_of(&self.newest) > 0 => {
                Some("one shard keeps all the load")
            }
            Stage::Reading => Some("the directory lacks the load of busy shards"),
            Stage::Stopped => Some("the directory keeps a load that has ended"),
            Stage::Forgotten => None,
        }
    }
}

fn load_of(directory: &Directory) -> u32 {
    directory.shards().iter().map(ShardEntry::load).sum()
}

fn automatic_splits(directory: &Directory) -> usize {
    directory.shards().iter().filter(|it| it.is_split_off_automatically()).count()
}
