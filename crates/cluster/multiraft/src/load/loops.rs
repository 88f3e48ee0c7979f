//! Spreads the Redis load that a node leads over its data loops.
//!
//! A busy loop gives a shard to the loop with the least load, or else the upper half of one. The directory names that loop for
//! all nodes. Only the load of leaders counts, so no step changes what another node is judged by, and none is undone.

use quorate_core::{GroupId, NodeId, SortedMap};

use super::busy::{SPLIT_WINDOWS, is_sound, split_load};
use super::meter::{LoadSettings, Survey};
use crate::EVENT_LOOPS_MAX;
use crate::directory::{Directory, ShardEntry};
use crate::health::{NodeReport, ReplicaReport};

/// A shard, or its slots from one on, that is to go to a data loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LoopMove {
    pub(super) group: GroupId,
    pub(super) at: Option<u16>,
    pub(super) to: u32,
}

/// For how many windows in a row each node has had a busy loop.
#[derive(Debug, Default)]
pub(super) struct BusyLoops(SortedMap<NodeId, u32>);

impl BusyLoops {
    /// A window has ended with these loads. With `may_move`, it returns at most one move for each node.
    pub(super) fn take_moves(
        &mut self,
        directory: &Directory,
        survey: &Survey<'_>,
        loads: &SortedMap<GroupId, u32>,
        (settings, may_move): (&LoadSettings, bool),
    ) -> Vec<LoopMove> {
        let (before, mut moves) = (std::mem::take(&mut self.0), Vec::new());
        let busy_load = u64::from(split_load(directory, settings));
        let load_of =
            |it: &ReplicaReport| u64::from(loads.get(&GroupId(it.group)).copied().unwrap_or(0));
        let may_move = may_move && directory.shards().iter().all(ShardEntry::is_idle);
        for (node, report) in survey.nodes {
            let NodeReport::Replicas(replicas) = report else { continue };
            let led = || replicas.iter().filter(|it| it.is_serving && it.data_loop.is_some());
            let count = led().next().map_or(0, |it| it.data_loops.min(EVENT_LOOPS_MAX));
            let led_in = |number: u32| led().filter(move |it| it.data_loop == Some(number));
            let sums = (0..count).map(|number| (led_in(number).map(load_of).sum::<u64>(), number));
            let Some(((most, from), (least, to))) = sums.clone().max().zip(sums.min()) else {
                continue;
            };
            let windows = before.get(node).map_or(1, |it| it.saturating_add(1));
            if most < busy_load {
                continue;
            }
            self.0.insert(*node, windows);
            let is_free = |it: &&ReplicaReport| {
                directory.shard(GroupId(it.group)).is_some_and(|shard| {
                    !shard.is_pinned() && shard.nodes().all(|node| is_sound(survey, node, shard))
                })
            };
            let free = || led_in(from).filter(is_free);
            // Both loops end with at most 7/8 of the load, so a load that wavers moves nothing back.
            let helps = |load: u64| 8 * load >= most && 8 * (least + load) <= 7 * most;
            let whole = free().filter(|it| helps(load_of(it)));
            let whole = whole.min_by_key(|it| (2 * load_of(it)).abs_diff(most - least));
            let has_room = directory.shards().len() + moves.len() < settings.shards_max;
            let halves =
                free().filter(|it| has_room && load_of(it) >= busy_load && helps(load_of(it) / 2));
            let half = halves.filter_map(|it| Some((it, Some(it.dividing_slot?.try_into().ok()?))));
            let chosen = whole.map(|it| (it, None)).or(half.max_by_key(|(it, _)| load_of(it)));
            if let Some((shard, at)) = chosen.filter(|_| may_move && windows >= SPLIT_WINDOWS) {
                self.0.remove(node);
                moves.push(LoopMove { group: GroupId(shard.group), at, to });
            }
        }
        moves
    }
}

impl LoopMove {
    /// The next directory. The error says why the shard cannot move now.
    pub(super) fn plan(self, directory: &Directory) -> Result<Directory, &'static str> {
        let LoopMove { group, at, to } = self;
        match at {
            Some(_) => Ok(directory.plan_automatic_split(group, at)?.with_split_to_loop(group, to)),
            None => directory.plan_loop_move(group, to),
        }
    }
}
