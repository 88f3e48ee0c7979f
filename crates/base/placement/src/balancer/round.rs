//! One call of the balancer: the state that its phases share.

use std::borrow::Cow;

use quorate_core::{NodeId, StableSort};

use super::model_sums::ModelSums;
use super::shares::Shares;
use super::zones::{Capacities, Zones};
use super::{Health, Member, Rules, Shard, Step};
use crate::consistent_hashing;

/// The mean size of the shards counts as at least this, so that small shards are balanced by their number.
const SHARD_BYTES_MEAN_MIN: i128 = 64 << 20;
/// With the rules for load, one shard may be changing for each so many members, if that is more than the rules say.
const MEMBERS_PER_CHANGE: usize = 4;

/// The cluster as it will be once the steps so far have begun. Members and shards are named by their positions.
pub(super) struct Round<'a> {
    pub(super) rules: &'a Rules,
    /// In the order of their nodes.
    pub(super) members: Vec<Member>,
    pub(super) shards: Vec<Cow<'a, Shard>>,
    pub(super) ring: Vec<(u64, usize)>,
    pub(super) zones: Zones,
    /// The room on the members that are not draining, the lost ones too.
    staying: Capacities,
    pub(super) shares: Shares,
    /// The fewest and the most replicas that an average member should have.
    pub(super) load_min: usize,
    pub(super) load_max: usize,
    /// How many replicas each member is to have, and how many of those it is still receiving.
    pub(super) loads: Vec<usize>,
    copies: Vec<usize>,
    /// How many bytes each member is to have.
    pub(super) bytes: Vec<i128>,
    pub(super) member_bytes_mean: i128,
    pub(super) shard_bytes_mean: i128,
    /// The number and the load of each member's replicas of each model. Both are 0 unless the rules follow the load.
    pub(super) model_replicas: ModelSums,
    pub(super) model_loads: ModelSums,
    /// How many shards are changing.
    changes: usize,
    steps: Vec<(usize, Step)>,
}

impl<'a> Round<'a> {
    pub(super) fn new(members: &[Member], shards: &'a [Shard], rules: &'a Rules) -> Self {
        let mut members = members.to_vec();
        members.stable_sort_by_key(|member| member.node);
        members.dedup_by_key(|member| member.node);
        let equal = |member: &Member| consistent_hashing::Member { node: member.node, weight: 1 };
        let on_ring: Vec<_> = members.iter().map(equal).collect();
        let holders = members.iter().filter(|member| holds_replicas(member)).count().max(1);
        let staying = Capacities::of(members.iter().filter(|member| !member.is_draining));
        let total: usize = shards.iter().map(|shard| staying.replicas(shard.replicas)).sum();
        let total_bytes: i128 = shards
            .iter()
            .map(|shard| shard.size() * staying.replicas(shard.replicas) as i128)
            .sum();
        let slack = total * rules.epsilon as usize / (100 * holders);
        let mut round = Round {
            rules,
            shards: shards.iter().map(Cow::Borrowed).collect(),
            ring: consistent_hashing::ring(&on_ring, rules.points),
            zones: Zones::new(&members),
            staying,
            shares: Shares::new(&members, total_bytes / holders as i128, rules),
            load_min: (total / holders).saturating_sub(slack),
            load_max: total.div_ceil(holders) + slack,
            loads: vec![0; members.len()],
            copies: vec![0; members.len()],
            bytes: vec![0; members.len()],
            member_bytes_mean: total_bytes / holders as i128,
            shard_bytes_mean: SHARD_BYTES_MEAN_MIN.max(total_bytes / total.max(1) as i128),
            model_replicas: ModelSums::new(members.len()),
            model_loads: ModelSums::new(members.len()),
            changes: 0,
            steps: Vec::new(),
            members,
        };
        (0..shards.len()).for_each(|shard| round.count(shard, 1));
        round
    }

    pub(super) fn into_steps(self) -> Vec<(usize, Step)> {
        self.steps
    }

    /// Cancels the changes that wait for nodes which are down or no members.
    pub(super) fn cancel_stuck(&mut self) {
        for place in 0..self.shards.len() {
            let shard = &self.shards[place];
            let is_down = |node| self.member(node).is_none_or(|it| it.health >= Health::Down);
            let stays = shard.leaving.iter().copied().find(|node| self.is_up(*node));
            let is_cancelled = match shard.joining.is_empty() {
                // If the node that was leaving is lost too, both go, provided that the others can do without them.
                false => {
                    let before = shard.nodes.iter().chain(&shard.leaving);
                    let is_lost = |node: &NodeId| {
                        self.member(*node).is_none_or(|it| it.health == Health::Lost)
                    };
                    shard.joining.iter().any(|node| is_down(*node))
                        && (stays.is_some()
                            || (shard.leaving.iter().all(is_lost)
                                && self
                                    .has_majority(before.filter(|it| !shard.joining.contains(it)))))
                }
                // A node that was leaving has become necessary for a majority.
                true => {
                    let down = shard.nodes.iter().filter(|node| is_down(**node));
                    stays.is_some() && 2 * down.count() >= shard.nodes.len()
                }
            };
            if is_cancelled {
                let step = match shard.leaving[..] {
                    // With only one of them back, the removal of the other could still lack a majority.
                    [first, second]
                        if self.rules.follows_load
                            && shard.joining.is_empty()
                            && self.is_up(first)
                            && self.is_up(second) =>
                    {
                        Step::AddTwo([first, second])
                    }
                    _ => Step::Cancel { stays },
                };
                self.begin(place, step);
            }
        }
    }

    /// Chooses the members of a new shard, and counts its replicas.
    pub(super) fn place_new(&mut self, replicas: usize, servers: &[NodeId]) -> Vec<NodeId> {
        let replicas =
            Capacities::of(self.members.iter().filter(|it| takes_replicas(it))).replicas(replicas);
        let limit = self.zones.limit(replicas);
        let mut chosen: Vec<usize> = Vec::new();
        while chosen.len() < replicas {
            let is_free = |it: &usize| takes_replicas(&self.members[*it]) && !chosen.contains(it);
            let best = (0..self.members.len()).filter(is_free).min_by_key(|member| {
                let share = self.zones.share(*member, chosen.iter().copied());
                let is_server = servers.contains(&self.members[*member].node);
                (share.max(limit), !is_server, self.loads[*member], self.bytes[*member])
            });
            let Some(member) = best else { break };
            self.loads[member] += 1;
            chosen.push(member);
        }
        chosen.sort_unstable();
        chosen.into_iter().map(|member| self.members[member].node).collect()
    }

    pub(super) fn begin(&mut self, place: usize, step: Step) {
        self.count(place, -1);
        self.shards[place].to_mut().begin(step);
        self.count(place, 1);
        self.steps.push((place, step));
    }

    pub(super) fn position(&self, node: NodeId) -> Option<usize> {
        self.members.binary_search_by_key(&node, |member| member.node).ok()
    }

    /// The members among the nodes of a shard.
    pub(super) fn holders(&self, shard: &Shard) -> impl Iterator<Item = usize> {
        shard.nodes.iter().filter_map(|node| self.position(*node))
    }

    /// How many replicas an average member would have if it were as full as this one.
    pub(super) fn scaled_replicas(&self, member: usize) -> usize {
        self.shares.scaled(member, self.loads[member] as i128) as usize
    }

    /// The same for bytes.
    pub(super) fn scaled_bytes(&self, member: usize) -> i128 {
        self.shares.scaled(member, self.bytes[member])
    }

    /// Whether a member gets a replica only for a repair that has no other place.
    pub(super) fn is_avoided(&self, member: usize) -> bool {
        self.rules.follows_load && self.members[member].is_impaired
    }

    /// How many zones a shard can lose once a member has got a replica, in the place of `from` or as a further one. It is none
    /// if the rules do not look at that.
    pub(super) fn losable_with(
        &self,
        shard: &Shard,
        from: Option<NodeId>,
        to: usize,
    ) -> Option<usize> {
        let others = self.holders(shard).filter(|it| Some(self.members[*it].node) != from);
        self.rules.follows_load.then(|| self.zones.losable(&mut others.chain([to])))
    }

    /// How many zones a shard can lose, whichever they are.
    pub(super) fn losable_zones(&self, shard: &Shard) -> usize {
        self.zones.losable(&mut self.holders(shard))
    }

    /// How many replicas a shard should have.
    pub(super) fn replicas_of(&self, shard: &Shard) -> usize {
        if shard.assigned.is_empty() {
            return self.staying.replicas(shard.replicas);
        }
        // A shard shrinks only once all its assigned nodes have a replica.
        let least = if shard.awaited().next().is_some() { shard.nodes.len() } else { 0 };
        shard.replicas.max(least).min(self.staying.members())
    }

    /// Whether a node should have no replicas.
    pub(super) fn is_unwanted(&self, node: NodeId) -> bool {
        let is_lost = |member: &Member| self.rules.is_balancing && member.health == Health::Lost;
        self.is_departing(node) || self.member(node).is_some_and(is_lost)
    }

    /// Whether an operator has said that a node should have no replicas.
    pub(super) fn is_departing(&self, node: NodeId) -> bool {
        self.member(node).is_none_or(|member| member.is_draining)
    }

    pub(super) fn member(&self, node: NodeId) -> Option<&Member> {
        self.position(node).map(|member| &self.members[member])
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(|member| member.health == Health::Up)
    }

    pub(super) fn has_majority<'n>(&self, nodes: impl IntoIterator<Item = &'n NodeId>) -> bool {
        let lead = nodes.into_iter().map(|node| if self.is_up(*node) { 1 } else { -1 });
        lead.sum::<i32>() > 0
    }

    /// Adds a shard to each count that it is in, or subtracts it if `sign` is -1.
    fn count(&mut self, place: usize, sign: isize) {
        let change = |count: &mut usize| *count = count.wrapping_add_signed(sign);
        let shard = &self.shards[place];
        for node in &shard.nodes {
            if let Some(member) = self.position(*node) {
                change(&mut self.loads[member]);
                self.bytes[member] += sign as i128 * shard.size();
                if self.rules.follows_load {
                    self.model_replicas.add(shard.model, member, sign as i128);
                    self.model_loads.add(
                        shard.model,
                        member,
                        sign as i128 * i128::from(shard.load),
                    );
                }
            }
        }
        if shard.is_changing() && self.has_majority(&shard.nodes) {
            change(&mut self.changes);
            for node in &shard.joining {
                if let Some(member) = self.position(*node) {
                    change(&mut self.copies[member]);
                }
            }
        }
    }

    pub(super) fn may_change_more(&self) -> bool {
        let by_size =
            if self.rules.follows_load { self.members.len() / MEMBERS_PER_CHANGE } else { 0 };
        self.changes < self.rules.changes_max.max(by_size)
    }

    /// Whether the balancer has left its rest, in an earlier call or by a step of this one.
    pub(super) fn is_settling(&self) -> bool {
        self.rules.is_settling || !self.steps.is_empty()
    }

    pub(super) fn has_time(&self, member: usize) -> bool {
        self.copies[member] < self.rules.copies_max
    }
}

/// Whether a member counts for the averages.
pub(super) fn holds_replicas(member: &Member) -> bool {
    member.health != Health::Lost && !member.is_draining
}

/// Whether a member may get more replicas, or lead more shards.
pub(super) fn takes_replicas(member: &Member) -> bool {
    member.health == Health::Up && !member.is_draining
}

pub(super) fn is_idle(shard: &Shard) -> bool {
    !shard.is_changing() && !shard.is_splitting
}
