//! Chooses the replica that should lead each shard.

use quorate_core::NodeId;

use super::Step;
use super::round::{Round, takes_replicas};

impl Round<'_> {
    /// Gives each shard a leader, such that no other of its replicas is on a member that leads two shards fewer. A silent
    /// member stays the choice: it gets its shards back when it returns. An impaired member is replaced as the choice.
    pub(super) fn spread_leaders(&mut self) {
        let chosen = self.shards.iter().map(|shard| {
            let stays = |node: &NodeId| !self.is_unwanted(*node) && shard.can_be_served_by(*node);
            self.position(shard.leader.filter(stays)?)
        });
        let before: Vec<Option<usize>> = chosen.collect();
        let mut leaders = before.clone();
        let mut counts = vec![0_usize; self.members.len()];
        leaders.iter().flatten().for_each(|member| counts[*member] += 1);
        // Each change gives a shard its first sound leader, or lowers the sum of the squares of the counts. So this ends.
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            for (shard, leader) in self.shards.iter().zip(&mut leaders) {
                if shard.leader.is_some() && shard.leader.as_ref() == shard.assigned.first() {
                    continue;
                }
                let settled = shard.nodes.iter().filter(|node| Some(**node) != shard.joining);
                let servers = settled.filter(|node| shard.can_be_served_by(**node));
                let members = servers.filter_map(|node| self.position(*node));
                let is_impaired = |member: usize| self.members[member].is_impaired;
                let fit =
                    members.filter(|it| takes_replicas(&self.members[*it]) && !is_impaired(*it));
                let Some(best) = fit.min_by_key(|member| counts[*member]) else { continue };
                if leader.is_none_or(|old| is_impaired(old) || counts[old] > counts[best] + 1) {
                    if let Some(old) = leader.replace(best) {
                        counts[old] -= 1;
                    }
                    counts[best] += 1;
                    has_changed = true;
                }
            }
        }
        for (place, (before, after)) in before.into_iter().zip(leaders).enumerate() {
            if let Some(member) = after.filter(|_| after != before) {
                self.begin(place, Step::Lead(self.members[member].node));
            }
        }
    }
}
