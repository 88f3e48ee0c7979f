//! Repairs shards that have too few replicas, too many, one on a member that leaves, too many in one zone, or none on a server.

use std::cmp::Reverse;

use quorate_core::NodeId;

use super::round::{Round, is_idle, takes_replicas};
use super::zones::Capacities;
use super::{Health, Member, Shard, Step};
use crate::consistent_hashing::place_of;

impl Round<'_> {
    /// Repairs shards, as far as the limits allow. Returns whether it has begun with any.
    pub(super) fn repair(&mut self) -> bool {
        let live = |shard: &Shard| shard.nodes.iter().filter(|node| self.is_up(**node)).count();
        let mut faulty: Vec<(bool, usize, usize)> = (self.shards.iter().zip(0..))
            .filter(|(shard, _)| is_idle(shard) && self.has_majority(&shard.nodes))
            .filter(|(shard, _)| self.is_faulty(shard) || self.is_misplaced(shard))
            .map(|(shard, place)| (!self.is_faulty(shard), live(shard), place))
            .collect();
        faulty.sort_unstable();
        let mut has_begun = false;
        for (is_only_misplaced, _, place) in faulty {
            if !self.may_change_more() {
                break;
            }
            let shard = &self.shards[place];
            let step =
                if is_only_misplaced { self.spread_of(shard) } else { self.whole_repair_of(shard) };
            if let Some(step) = step {
                self.begin(place, step);
                has_begun = true;
            }
        }
        has_begun
    }

    fn is_faulty(&self, shard: &Shard) -> bool {
        let keeps_count = self.rules.is_balancing || !shard.assigned.is_empty();
        shard.nodes.iter().any(|node| self.is_unwanted(*node))
            || self.next_assigned(shard).is_some()
            || (keeps_count && shard.nodes.len() != self.replicas_of(shard))
            || (shard.must_grow && shard.nodes.len() < self.replicas_of(shard))
    }

    /// The first assigned node that has no replica, and can take one.
    fn next_assigned(&self, shard: &Shard) -> Option<NodeId> {
        shard.awaited().find(|node| self.member(*node).is_some_and(takes_replicas))
    }

    fn is_misplaced(&self, shard: &Shard) -> bool {
        self.lacks_server(shard) || self.crowded_replica(shard).is_some()
    }

    fn lacks_server(&self, shard: &Shard) -> bool {
        self.rules.is_balancing && !shard.is_pinned && !shard.has_server(None)
    }

    /// By how many replicas the zone of `member` is over its limit, if the member has a replica and `from` has none.
    fn excess(&self, shard: &Shard, member: usize, from: Option<NodeId>) -> usize {
        let others = self.holders(shard).filter(|other| Some(self.members[*other].node) != from);
        self.zones.share(member, others).saturating_sub(self.zones.limit(self.replicas_of(shard)))
    }

    /// The replica that should move because its zone has too many. An assignment pins only the replicas that it names.
    fn crowded_replica(&self, shard: &Shard) -> Option<NodeId> {
        let ranked = self.holders(shard).map(|member| {
            let node = self.members[member].node;
            let (excess, is_spare) =
                (self.excess(shard, member, None), !shard.can_be_served_by(node));
            (excess, !self.is_up(node), is_spare, self.loads[member], node)
        });
        let (excess, .., node) =
            ranked.filter(|(.., node)| !shard.assigned.contains(node)).max()?;
        let may_move = !shard.is_pinned || !shard.assigned.is_empty();
        (excess > 0 && self.rules.is_balancing && may_move).then_some(node)
    }

    fn spread_of(&self, shard: &Shard) -> Option<Step> {
        let (from, excess_max) = match self.lacks_server(shard) {
            true => (*shard.nodes.iter().min_by_key(|node| self.is_up(**node))?, usize::MAX),
            false => (self.crowded_replica(shard)?, 0),
        };
        let to = self.target(shard, Some(from), excess_max)?;
        (shard.can_be_served_by(to) || shard.has_server(Some(from)))
            .then_some(Step::Move { from, to })
    }

    /// The next step for a faulty shard, or its next two as one. In three zones, three replicas and five survive the loss of any
    /// zone, but four do not.
    fn whole_repair_of(&self, shard: &Shard) -> Option<Step> {
        let first = self.repair_of(shard)?;
        if !self.rules.follows_load
            || !shard.assigned.is_empty()
            || shard.nodes.len().abs_diff(self.replicas_of(shard)) < 2
        {
            return Some(first);
        }
        let after = |step: Step| {
            let mut next = shard.clone();
            next.begin(step);
            next.complete();
            next
        };
        let between = after(first);
        let is_stronger = |other: &Shard| self.losable_zones(other) > self.losable_zones(&between);
        match (first, self.repair_of(&between)) {
            (Step::Add(one), Some(Step::Add(other))) if is_stronger(shard) => {
                Some(Step::AddTwo([one, other]))
            }
            (Step::Add(_), None) if is_stronger(shard) => None,
            (Step::Remove(one), Some(Step::Remove(other))) => {
                let both = Step::RemoveTwo([one, other]);
                Some(if is_stronger(&after(both)) { both } else { first })
            }
            _ => Some(first),
        }
    }

    /// The next step for a faulty shard; none if it has to wait.
    fn repair_of(&self, shard: &Shard) -> Option<Step> {
        let burden = |node: NodeId| {
            self.position(node).map(|member| (self.excess(shard, member, None), self.loads[member]))
        };
        let worst = shard.nodes.iter().copied().max_by_key(|node| {
            let is_only_server = !shard.has_server(Some(*node)) && shard.can_be_served_by(*node);
            (
                self.is_departing(*node),
                self.is_unwanted(*node),
                !shard.assigned.contains(node),
                !self.is_up(*node),
                !is_only_server,
                burden(*node),
            )
        })?;
        if let Some(to) = self.next_assigned(shard) {
            let step = match shard.nodes.len() < self.replicas_of(shard) {
                true => Step::Add(to),
                false => Step::Move { from: worst, to },
            };
            return self.has_time(self.position(to)?).then_some(step);
        }
        if shard.nodes.len() > self.replicas_of(shard) {
            let rest = shard.nodes.iter().filter(|node| **node != worst);
            return self.has_majority(rest).then_some(Step::Remove(worst));
        }
        let from = self.is_unwanted(worst).then_some(worst);
        if from.is_none() && !self.can_grow(shard) {
            return None;
        }
        // A replica in a crowded zone is better than a missing one. But a drain can wait for a member in the right zone.
        let excess_max = match from {
            Some(from) if self.is_up(from) => burden(from)?.0,
            _ => usize::MAX,
        };
        let to = self.target(shard, from, excess_max)?;
        Some(from.map_or(Step::Add(to), |from| Step::Move { from, to }))
    }

    /// Whether the members that are up allow a larger count. Growth that stops halfway could give one zone half the votes.
    fn can_grow(&self, shard: &Shard) -> bool {
        let usable =
            self.members.iter().filter(|it| takes_replicas(it) || shard.nodes.contains(&it.node));
        Capacities::of(usable).replicas(self.replicas_of(shard)) > shard.nodes.len()
    }

    /// The member for a new replica, among those whose zones have the most room: the first on the ring that is below the lower
    /// bound, or else below the upper one, or else any. None if those are busy. Servers come first, and before zones if the shard
    /// would have none.
    fn target(&self, shard: &Shard, from: Option<NodeId>, excess_max: usize) -> Option<NodeId> {
        let needs_server = !shard.has_server(from);
        let rank_of = |(position, member): (usize, &Member)| {
            let is_candidate = member.health < Health::Down
                && !member.is_draining
                && !shard.nodes.contains(&member.node);
            let excess = is_candidate.then(|| self.excess(shard, position, from))?;
            let is_spare = !shard.can_be_served_by(member.node);
            let drawbacks = (
                Reverse(self.losable_with(shard, from, position)),
                is_spare,
                self.is_avoided(position),
            );
            (excess <= excess_max).then_some((is_spare && needs_server, excess, drawbacks))
        };
        let ranks: Vec<_> = self.members.iter().enumerate().map(rank_of).collect();
        let least = ranks.iter().flatten().copied().min()?;
        let is_urgent = !shard.nodes.iter().all(|node| self.is_up(*node));
        for bound in [self.load_min, self.load_max, usize::MAX] {
            let fits = |member: usize| {
                ranks[member] == Some(least)
                    && self.scaled_replicas(member) < bound
                    && takes_replicas(&self.members[member])
            };
            let is_free = |member: usize| fits(member) && self.has_time(member);
            let has_space = |member: usize| self.scaled_bytes(member) <= self.member_bytes_mean;
            let best = self.first_on_ring(shard, |member| is_free(member) && has_space(member));
            if let Some(node) = best.or_else(|| self.first_on_ring(shard, is_free)) {
                return Some(node);
            }
            // To wait for an empty member saves a later move. A shard that lacks a replica does not wait for that.
            if (0..self.members.len()).any(fits) && !(is_urgent && bound < self.load_max) {
                return None;
            }
        }
        None
    }

    fn first_on_ring(&self, shard: &Shard, fits: impl Fn(usize) -> bool) -> Option<NodeId> {
        // There are far fewer members than points.
        (0..self.members.len()).find(|member| fits(*member))?;
        let start = self.ring.partition_point(|(point, _)| *point < place_of(shard.key));
        let mut ring = self.ring[start..].iter().chain(&self.ring[..start]);
        ring.find(|(_, member)| fits(*member)).map(|(_, member)| self.members[*member].node)
    }
}
