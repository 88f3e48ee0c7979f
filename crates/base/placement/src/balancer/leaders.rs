//! Chooses the replica that should lead each shard.

use quorate_core::NodeId;

use super::round::{Round, takes_replicas};
use super::{Shard, Step, leader_loads};

impl Round<'_> {
    /// Gives each shard a leader. A silent member stays the choice: it gets its shards back when it returns. An impaired member
    /// is replaced as the choice.
    pub(super) fn spread_leaders(&mut self) {
        let chosen = self.shards.iter().map(|shard| {
            let stays = |node: &NodeId| !self.is_unwanted(*node) && shard.can_be_served_by(*node);
            self.position(shard.leader.filter(stays)?)
        });
        let before: Vec<Option<usize>> = chosen.collect();
        let leaders = match self.rules.follows_load {
            true => leader_loads::spread(self, before.clone()),
            false => self.spread_by_number(before.clone()),
        };
        for (place, (before, after)) in before.into_iter().zip(leaders).enumerate() {
            if let Some(member) = after.filter(|_| after != before) {
                self.begin(place, Step::Lead(self.members[member].node));
            }
        }
    }

    /// The members that may become a shard's leader. There is none if it has the leader that a user has assigned.
    pub(super) fn candidates(&self, shard: &Shard) -> impl Iterator<Item = usize> {
        let is_assigned = shard.leader.is_some() && shard.leader.as_ref() == shard.assigned.first();
        let servers = shard.settled().filter(move |it| !is_assigned && shard.can_be_served_by(*it));
        let members = servers.filter_map(|node| self.position(node));
        members.filter(|it| takes_replicas(&self.members[*it]) && !self.members[*it].is_impaired)
    }

    /// Changes leaders until no other replica of a shard is on a member that leads two shards fewer.
    fn spread_by_number(&self, mut leaders: Vec<Option<usize>>) -> Vec<Option<usize>> {
        let mut counts = vec![0_usize; self.members.len()];
        leaders.iter().flatten().for_each(|member| counts[*member] += 1);
        // Each change gives a shard its first sound leader, or lowers the sum of the squares of the counts. So this ends.
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            for (shard, leader) in self.shards.iter().zip(&mut leaders) {
                let is_impaired = |member: usize| self.members[member].is_impaired;
                let best = self.candidates(shard).min_by_key(|member| counts[*member]);
                let Some(best) = best else { continue };
                if leader.is_none_or(|old| is_impaired(old) || counts[old] > counts[best] + 1) {
                    if let Some(old) = leader.replace(best) {
                        counts[old] -= 1;
                    }
                    counts[best] += 1;
                    has_changed = true;
                }
            }
        }
        leaders
    }
}
