//! Follows the shards whose load keeps an event loop busy. Those of slots split, and those that cannot be divided are named.
//!
//! A split costs its clients speed wherever a transaction then spans both halves. So a shard splits only if that lets another
//! member relieve its leader, and a move of the whole shard would not. `loops.rs` does the same for the event loops of one
//! member.

use quorate_core::{GroupId, NodeId, SortedMap};

use super::meter::{LoadSettings, Survey};
use crate::directory::{Directory, Kind, ShardEntry};
use crate::health::{NodeReport, ReplicaReport};

/// The load from which on a shard counts as keeping a loop busy, unless the operator says otherwise.
pub const SPLIT_LOAD: u32 = 20_000;

/// For how many windows in a row a shard is busy until it may split, and until it may be named.
pub(super) const SPLIT_WINDOWS: u32 = 2;
const HOT_WINDOWS: u32 = 3;
/// The most splits that one window begins.
const SPLITS_MAX: usize = 4;
/// A leader is worth a split if it leads so many of a hundred more than the mean.
const SPLIT_ABOVE_PERCENT: u64 = 15;
/// The most shards that are named.
const HOT_SHARDS_MAX: usize = 16;

/// A busy shard whose load cannot be divided. It travels to all nodes, so it has no key and no name.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct HotShard {
    /// The shard.
    #[prost(uint32, tag = "1")]
    pub group: u32,
    /// The node that leads it.
    #[prost(fixed64, tag = "2")]
    pub leader: u64,
    /// Its load in the last window.
    #[prost(uint32, tag = "3")]
    pub load: u32,
    /// The slot that has most of that load; none for a partition.
    #[prost(uint32, optional, tag = "4")]
    pub slot: Option<u32>,
}

/// The shards that were busy in the last window.
#[derive(Debug, Default)]
pub(super) struct BusyShards(SortedMap<GroupId, Busy>);

#[derive(Debug)]
struct Busy {
    windows: u32,
    load: u32,
    leader: NodeId,
    dividing_slot: Option<u16>,
    hot_slot: Option<u32>,
}

impl BusyShards {
    /// A window has ended, with these loads.
    pub(super) fn update(
        &mut self,
        directory: &Directory,
        survey: &Survey<'_>,
        loads: &SortedMap<GroupId, u32>,
        settings: &LoadSettings,
    ) {
        let before = std::mem::take(&mut self.0);
        for (&leader, report) in survey.nodes {
            let NodeReport::Replicas(replicas) = report else { continue };
            for &ReplicaReport { group, dividing_slot, hot_slot, .. } in
                replicas.iter().filter(|it| it.is_serving)
            {
                let (group, dividing_slot) =
                    (GroupId(group), dividing_slot.and_then(|it| it.try_into().ok()));
                let load = loads.get(&group).copied().unwrap_or(0);
                if load >= split_load(directory, settings) {
                    let windows = before.get(&group).map_or(1, |it| it.windows.saturating_add(1));
                    self.0.insert(group, Busy { windows, load, leader, dividing_slot, hot_slot });
                }
            }
        }
    }

    /// The shards with a hot slot, and the partitions with more than twice the mean load of the others of their topics.
    pub(super) fn hot(
        &self,
        directory: &Directory,
        loads: &SortedMap<GroupId, u32>,
    ) -> Vec<HotShard> {
        let stands_out = |group: GroupId, load: u64| {
            let topic = directory.partition_of(group).filter(|(it, _)| it.kind() == Kind::TOPIC);
            topic.is_some_and(|(topic, _)| {
                let all: u64 = topic.shards.iter().map(|it| load_in(loads, it)).sum();
                load * (topic.shards.len() as u64 - 1).max(1) > 2 * all.saturating_sub(load)
            })
        };
        let lasting = self.0.iter().filter(|(_, it)| it.windows >= HOT_WINDOWS);
        let hot = lasting
            .filter(|(group, it)| it.hot_slot.is_some() || stands_out(**group, it.load.into()));
        let named = |(group, it): (&GroupId, &Busy)| HotShard {
            group: group.0,
            leader: it.leader.0,
            load: it.load,
            slot: it.hot_slot,
        };
        hot.take(HOT_SHARDS_MAX).map(named).collect()
    }

    /// The shards to split now, each with the first slot of its upper half. The balancer must have followed these loads already.
    pub(super) fn take_splits(
        &mut self,
        directory: &Directory,
        survey: &Survey<'_>,
        loads: &SortedMap<GroupId, u32>,
        settings: &LoadSettings,
    ) -> Vec<(GroupId, u16)> {
        let shards = directory.shards();
        if self.0.is_empty() || !shards.iter().all(ShardEntry::is_idle) {
            return Vec::new();
        }
        let mut led = SortedMap::from_iter((survey.able_members)().into_iter().map(|it| (it, 0)));
        let (mut total, mut due) = (0, Vec::new());
        for shard in shards {
            let Some(leader) = shard.preferred_leader() else { continue };
            total += load_in(loads, shard);
            led.get_mut(&leader).into_iter().for_each(|sum| *sum += load_in(loads, shard));
            let busy = self
                .0
                .get(&shard.group())
                .filter(|it| it.windows >= SPLIT_WINDOWS && !shard.is_pinned());
            // A split waits for the votes of all replicas.
            let busy = busy.filter(|_| shard.nodes().all(|node| is_sound(survey, node, shard)));
            due.extend(busy.and_then(|it| {
                Some((u64::from(it.load), shard.group(), leader, it.dividing_slot?))
            }));
        }
        due.sort_unstable();
        let (mut splits, members) = (Vec::new(), led.len() as u64);
        let room = SPLITS_MAX.min(settings.shards_max.saturating_sub(shards.len()));
        for (load, group, from, at) in due.into_iter().rev() {
            let others = led.iter().filter(|(node, _)| **node != from);
            let Some((least, to)) = others.map(|(node, sum)| (*sum, *node)).min() else { break };
            let own = led.get(&from).copied().unwrap_or(0);
            // The balancer moves a leader only within this margin.
            let fits = |moved: u64| 8 * (least + moved) <= 7 * own;
            let is_crowded = 100 * own * members > (100 + SPLIT_ABOVE_PERCENT) * total;
            // Three members with two equal shards gain nothing from one split, but from the next.
            let splits_again = load / 2 >= split_load(directory, settings).into();
            let gains = fits(load / 2) || (splits_again && fits(load / 4));
            if splits.len() < room && is_crowded && gains && !fits(load) {
                led.extend([(from, own.saturating_sub(load / 2)), (to, least + load / 2)]);
                self.0.remove(&group);
                splits.push((group, at));
            }
        }
        splits
    }
}

/// The load that makes a shard busy. An operator who forbids splits is still told of hot keys.
pub(super) fn split_load(directory: &Directory, settings: &LoadSettings) -> u32 {
    let chosen = directory.placement().and_then(|it| it.split_load).filter(|load| *load > 0);
    chosen.unwrap_or(settings.split_load)
}

pub(super) fn is_sound(survey: &Survey<'_>, node: NodeId, shard: &ShardEntry) -> bool {
    survey.report(node, shard.group()).is_some_and(|it| it.is_sound)
}

fn load_in(loads: &SortedMap<GroupId, u32>, shard: &ShardEntry) -> u64 {
    loads.get(&shard.group()).copied().unwrap_or(shard.load()).into()
}
