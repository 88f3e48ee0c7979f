//! One call of the balancer: the steps that change replicas.

use std::borrow::Cow;

use quorate_core::NodeId;

use super::{Health, Member, Rules, Shard, Step};
use crate::consistent_hashing::{self, place_of};

/// The cluster as it will be once the steps so far have begun. Members and shards are named by their positions.
pub(super) struct Round<'a> {
    rules: &'a Rules,
    /// In the order of their nodes.
    pub(super) members: Vec<Member>,
    pub(super) shards: Vec<Cow<'a, Shard>>,
    ring: Vec<(u64, usize)>,
    /// How many replicas each shard should have.
    replicas: usize,
    /// The fewest and the most replicas that a member should have.
    load_min: usize,
    load_max: usize,
    /// How many replicas each member is to have, and how many of those it is still receiving.
    loads: Vec<usize>,
    copies: Vec<usize>,
    /// How many shards are changing.
    changes: usize,
    steps: Vec<(usize, Step)>,
}

impl<'a> Round<'a> {
    pub(super) fn new(members: &[Member], shards: &'a [Shard], rules: &'a Rules) -> Self {
        let mut members = members.to_vec();
        members.sort_by_key(|member| member.node);
        members.dedup_by_key(|member| member.node);
        let equal = |member: &Member| consistent_hashing::Member { node: member.node, weight: 1 };
        let on_ring: Vec<_> = members.iter().map(equal).collect();
        let staying = || members.iter().filter(|member| !member.is_draining);
        let replicas = rules.replicas.min(staying().count());
        let holders = staying().filter(|member| member.health != Health::Lost).count().max(1);
        let total = shards.len() * replicas;
        let slack = total * rules.epsilon as usize / (100 * holders);
        let mut round = Round {
            rules,
            shards: shards.iter().map(Cow::Borrowed).collect(),
            ring: consistent_hashing::ring(&on_ring, rules.points),
            replicas,
            load_min: (total / holders).saturating_sub(slack),
            load_max: total.div_ceil(holders) + slack,
            loads: vec![0; members.len()],
            copies: vec![0; members.len()],
            changes: 0,
            steps: Vec::new(),
            members,
        };
        (0..shards.len()).for_each(|shard| round.count(shard, |count| *count += 1));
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
            let is_cancelled = match shard.joining {
                // If the node that was leaving is not up either, both go, provided that the others can do without them.
                Some(joining) => {
                    let before = shard.nodes.iter().chain(&shard.leaving);
                    is_down(joining)
                        && (stays.is_some()
                            || self.has_majority(before.filter(|it| **it != joining)))
                }
                // A node that was leaving has become necessary for a majority.
                None => {
                    let down = shard.nodes.iter().filter(|node| is_down(**node));
                    stays.is_some() && 2 * down.count() >= shard.nodes.len()
                }
            };
            if is_cancelled {
                self.begin(place, Step::Cancel { stays });
            }
        }
    }

    /// Repairs shards, as far as the limits allow. Returns whether it has begun with any.
    pub(super) fn repair(&mut self) -> bool {
        let is_faulty = |shard: &Shard| {
            shard.nodes.iter().any(|node| self.is_unwanted(*node))
                || (self.rules.is_balancing && shard.nodes.len() != self.replicas)
        };
        let live = |shard: &Shard| shard.nodes.iter().filter(|node| self.is_up(**node)).count();
        let mut faulty: Vec<(usize, usize)> = (self.shards.iter().zip(0..))
            .filter(|(shard, _)| is_idle(shard) && is_faulty(shard))
            .filter(|(shard, _)| self.has_majority(&shard.nodes))
            .map(|(shard, place)| (live(shard), place))
            .collect();
        faulty.sort_unstable();
        let before = self.steps.len();
        for (_, place) in faulty {
            if self.changes >= self.rules.changes_max {
                break;
            }
            if let Some(step) = self.repair_of(&self.shards[place]) {
                self.begin(place, step);
            }
        }
        self.steps.len() > before
    }

    /// Moves replicas from the fullest members to the emptiest, while any is out of bounds.
    pub(super) fn even_out(&mut self) {
        let mut movable = vec![Vec::new(); self.members.len()];
        for (place, shard) in self.shards.iter().enumerate() {
            let is_whole = shard.nodes.len() == self.replicas
                && shard.nodes.iter().all(|node| self.member(*node).is_some_and(takes_replicas));
            if is_whole && !shard.is_pinned {
                let holders = shard.nodes.iter().filter_map(|node| self.position(*node));
                holders.for_each(|member| movable[member].push(place));
            }
        }
        while self.changes < self.rules.changes_max
            && let Some((place, step)) = self.evening_move(&movable)
        {
            self.begin(place, step);
        }
    }

    pub(super) fn begin(&mut self, place: usize, step: Step) {
        self.count(place, |count| *count -= 1);
        self.shards[place].to_mut().begin(step);
        self.count(place, |count| *count += 1);
        self.steps.push((place, step));
    }

    pub(super) fn position(&self, node: NodeId) -> Option<usize> {
        self.members.binary_search_by_key(&node, |member| member.node).ok()
    }

    /// Whether a node should have no replicas.
    pub(super) fn is_unwanted(&self, node: NodeId) -> bool {
        let is_lost = |member: &Member| self.rules.is_balancing && member.health == Health::Lost;
        self.is_departing(node) || self.member(node).is_some_and(is_lost)
    }

    /// Whether an operator has said that a node should have no replicas.
    fn is_departing(&self, node: NodeId) -> bool {
        self.member(node).is_none_or(|member| member.is_draining)
    }

    fn member(&self, node: NodeId) -> Option<&Member> {
        self.position(node).map(|member| &self.members[member])
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(|member| member.health == Health::Up)
    }

    fn has_majority<'n>(&self, nodes: impl IntoIterator<Item = &'n NodeId>) -> bool {
        let lead = nodes.into_iter().map(|node| if self.is_up(*node) { 1 } else { -1 });
        lead.sum::<i32>() > 0
    }

    /// Changes each count that a shard is in.
    fn count(&mut self, place: usize, change: fn(&mut usize)) {
        let shard = &self.shards[place];
        for node in &shard.nodes {
            if let Some(member) = self.position(*node) {
                change(&mut self.loads[member]);
            }
        }
        if shard.is_changing() && self.has_majority(&shard.nodes) {
            change(&mut self.changes);
            if let Some(member) = shard.joining.and_then(|node| self.position(node)) {
                change(&mut self.copies[member]);
            }
        }
    }

    /// The next step for a faulty shard; none if it has to wait.
    fn repair_of(&self, shard: &Shard) -> Option<Step> {
        let load = |node: NodeId| self.position(node).map(|member| self.loads[member]);
        let nodes = shard.nodes.iter().copied();
        let worst = nodes.max_by_key(|node| {
            (self.is_departing(*node), self.is_unwanted(*node), !self.is_up(*node), load(*node))
        })?;
        if shard.nodes.len() > self.replicas {
            let rest = shard.nodes.iter().filter(|node| **node != worst);
            return self.has_majority(rest).then_some(Step::Remove(worst));
        }
        let to = self.target(shard)?;
        Some(match self.is_unwanted(worst) {
            true => Step::Move { from: worst, to },
            false => Step::Add(to),
        })
    }

    /// The member for a new replica: the first on the ring that is below the lower bound, or else below the upper one, or else
    /// any. None if those are busy.
    fn target(&self, shard: &Shard) -> Option<NodeId> {
        let is_urgent = !shard.nodes.iter().all(|node| self.is_up(*node));
        let start = self.ring.partition_point(|(point, _)| *point < place_of(shard.key));
        let all = || 0..self.members.len();
        for bound in [self.load_min, self.load_max, usize::MAX] {
            let fits = |member: usize| {
                self.loads[member] < bound
                    && takes_replicas(&self.members[member])
                    && !shard.nodes.contains(&self.members[member].node)
            };
            let is_free = |member: usize| fits(member) && self.has_time(member);
            if all().any(is_free) {
                let mut ring = self.ring[start..].iter().chain(&self.ring[..start]);
                return ring.find(|(_, it)| is_free(*it)).map(|(_, it)| self.members[*it].node);
            }
            // To wait for an empty member saves a later move. A shard that lacks a replica does not wait for that.
            if all().any(fits) && !(is_urgent && bound < self.load_max) {
                return None;
            }
        }
        None
    }

    fn has_time(&self, member: usize) -> bool {
        self.copies[member] < self.rules.copies_max
    }

    /// A move that brings a member closer to the bounds, and none out of them. `movable` has the shards of each member.
    fn evening_move(&self, movable: &[Vec<usize>]) -> Option<(usize, Step)> {
        let mut by_load: Vec<usize> =
            (0..self.members.len()).filter(|it| takes_replicas(&self.members[*it])).collect();
        by_load.sort_by_key(|member| self.loads[*member]);
        // Members below the lower bound are filled first, which also relieves those above the upper one.
        let is_any_short = self.loads[*by_load.first()?] < self.load_min;
        let bound = if is_any_short { self.load_min } else { self.load_max };
        let receivers = by_load.iter().take_while(|member| self.loads[**member] < bound);
        receivers.filter(|to| self.has_time(**to)).find_map(|to| {
            let mut donors = by_load.iter().rev().take_while(|member| self.loads[**member] > bound);
            donors.find_map(|from| {
                let place = self.nearest(&movable[*from], *to)?;
                let (from, to) = (self.members[*from].node, self.members[*to].node);
                Some((place, Step::Move { from, to }))
            })
        })
    }

    /// Of some shards that a member could take, the one that has the shortest way to it on the ring.
    fn nearest(&self, shards: &[usize], member: usize) -> Option<usize> {
        let node = self.members[member].node;
        let points = self.ring.iter().filter(|(_, of)| *of == member);
        let points: Vec<u64> = points.map(|(point, _)| *point).collect();
        let way = |shard: &Shard| {
            points.iter().map(|point| point.wrapping_sub(place_of(shard.key))).min()
        };
        let fitting = shards.iter().map(|place| (*place, &self.shards[*place]));
        let fitting = fitting.filter(|(_, shard)| is_idle(shard) && !shard.nodes.contains(&node));
        fitting.min_by_key(|(_, shard)| way(shard)).map(|(place, _)| place)
    }
}

/// Whether a member may get more replicas, or lead more shards.
pub(super) fn takes_replicas(member: &Member) -> bool {
    member.health == Health::Up && !member.is_draining
}

fn is_idle(shard: &Shard) -> bool {
    !shard.is_changing() && !shard.is_splitting
}
