//! An operator who merges shards, splits them again, moves them to other event loops, and cancels some of that.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId, SortedMap};
use quorate_duties::root_calls::ChangePlacement;
use quorate_node::directory::{Directory, PlacementChange, ShardEntry};
use quorate_node::service::{NodeRequest, NodeResponse, RequestBody};
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_redis::Slot;
use quorate_redis_duties::SplitSlots;
use quorate_sim::{Clients, Cluster, Workload};

use crate::duties::Duties;
use crate::ensemble::{Ensemble, Part};
use crate::members;

const ACT_EVERY: Duration = Duration::from_millis(40);
/// It begins a change at one in so many of its turns, and cancels at one in so many while there is a change.
const TURNS_PER_CHANGE: u64 = 8;
const TURNS_PER_CANCELLATION: u64 = 10;
/// For so many turns after healing it goes on, so that runs with harsh faults have whole changes too.
const HEALED_TURNS: u32 = 40;

/// See the module.
pub(crate) struct Reshaping {
    healed_turns_left: u32,
    /// The newest directory that any node has had.
    newest: Directory,
    /// The first slots of the shards that have merged.
    merged_at: Vec<u16>,
    tally: SortedMap<&'static str, u64>,
}

impl Reshaping {
    /// Adds the operator to a run, and the duty of merges unless the run has all duties.
    pub(crate) fn install(parts: Ensemble, mutants: Mutants, has_duty: bool) -> Ensemble {
        let (newest, merged_at, tally) = Default::default();
        let duty = Duties::new(mutants, |node, _| quorate_redis_duties::merges::start(node));
        parts
            .with(Reshaping { healed_turns_left: HEALED_TURNS, newest, merged_at, tally })
            .with_if(!has_duty, duty)
    }

    /// Counts the changes that have ended since the last directory.
    fn follow(&mut self, next: Directory, is_healed: bool) {
        for old in self.newest.shards() {
            let (first, new) = (*old.slots().start(), next.shard(old.group()));
            let was_upper = old.merge().is_some_and(|it| it.is_upper);
            let name = match new {
                None if was_upper => {
                    self.merged_at.push(first);
                    if is_healed {
                        "Redis shards merged after faults"
                    } else {
                        "Redis shards merged under faults"
                    }
                }
                None if old.plan().is_some() => "Redis shards moved to another loop",
                Some(new) if was_upper && new.merge().is_none() => "Redis merges cancelled",
                Some(new) if old.plan().is_some() && new.plan().is_none() => {
                    let next_first = new.slots().end().saturating_add(1);
                    match new.slots() == old.slots() {
                        true => "Redis splits cancelled",
                        false if self.merged_at.contains(&next_first) => {
                            "Redis shards split where they had merged"
                        }
                        false => continue,
                    }
                }
                _ => continue,
            };
            *self.tally.entry(name).or_default() += 1;
        }
        self.newest = next;
    }

    fn draw_change(&self, shard: &ShardEntry, clients: &mut Clients<'_, Node>) -> RequestBody {
        let (group, inner) = (shard.group(), *shard.slots().start() + 1..=*shard.slots().end());
        let old_boundary = self.merged_at.iter().copied().find(|it| inner.contains(it));
        match clients.rng().below(7) {
            // In a run with all duties, the halves of automatic splits then merge by themselves.
            6 => ChangePlacement(PlacementChange::MergeAfter(1)).into(),
            0..3 if *shard.slots().start() > 0 => {
                ChangePlacement(PlacementChange::Merge(group)).into()
            }
            3 => ChangePlacement(PlacementChange::MoveToLoop(group, clients.rng().below(4) as u32))
                .into(),
            _ => SplitSlots { group, at: old_boundary.and_then(Slot::new) }.into(),
        }
    }
}

impl Workload<Node> for Reshaping {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(ACT_EVERY, 0);
    }

    fn wake(&mut self, _: u64, clients: &mut Clients<'_, Node>) {
        clients.wake_after(ACT_EVERY, 0);
        let directory = members::directory(&clients.cluster());
        if directory.version > self.newest.version {
            self.follow(Directory::clone(&directory), clients.is_healed());
        }
        self.healed_turns_left = self.healed_turns_left.saturating_sub(clients.is_healed().into());
        if self.healed_turns_left == 0 || self.newest.is_empty() {
            return;
        }
        let shard = clients.rng().pick(self.newest.shards());
        let is_changing = shard.plan().is_some() || shard.merge().is_some();
        let body = match is_changing {
            true if clients.rng().below(TURNS_PER_CANCELLATION) == 0 => {
                ChangePlacement(PlacementChange::Cancel(shard.group())).into()
            }
            false if clients.rng().below(TURNS_PER_CHANGE) == 0 => self.draw_change(shard, clients),
            _ => return,
        };
        let node = clients.any_machine();
        clients.ask(node, NodeRequest::new(DEFAULT_GROUP, body));
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn is_done(&self) -> bool {
        self.healed_turns_left == 0
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        Ok(())
    }
}

impl Part for Reshaping {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        self.tally.iter().map(|(name, count)| (*name, *count)).collect()
    }
}
