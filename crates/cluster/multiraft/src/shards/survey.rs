//! Chooses the shards that a survey visits, so that its cost does not grow with the number of idle partitions.
//!
//! A survey visits the shards that are busy, have changed or lack a leader, and some other partitions in turn.
//! It visits all shards after an event that may concern them all.

use quorate_core::{GroupId, NodeId, SortedSet};

use crate::directory::{Directory, Kind, ShardEntry};
use crate::{Host, Shards};

/// An idle partition has its turn once in so many surveys, unless the two bounds on a survey's visits apply.
const SURVEYS_PER_ROUND: usize = 4;
const IDLE_VISITS_MIN: usize = 256;
const IDLE_VISITS_MAX: usize = 1_024;

#[derive(Default)]
pub(super) struct ShardSurvey {
    /// The groups that the next survey visits out of turn.
    pub(super) due: SortedSet<GroupId>,
    /// How often all shards have had their turn.
    pub(super) rounds: u64,
    /// The group whose turn is next.
    next_group: u32,
    visited: Vec<GroupId>,
    /// The version of the members, the count of lost leaders, and the nodes that may lead, at the last survey.
    seen: (u64, u64, Vec<NodeId>),
}

impl ShardSurvey {
    /// The groups of one survey.
    fn take_turn(&mut self, directory: &Directory, kind: Kind, visits_all: bool) -> Vec<GroupId> {
        let partitions = directory.partition_count(kind);
        let visits = partitions.div_ceil(SURVEYS_PER_ROUND).clamp(IDLE_VISITS_MIN, IDLE_VISITS_MAX);
        if visits_all || partitions <= visits {
            self.due.extend(directory.shards_of(kind).map(ShardEntry::group));
            self.next_group = 0;
        } else {
            let rest = directory.partitions_from(GroupId(self.next_group));
            let mut rest = rest.filter(|it| it.0 == kind).map(|(_, shard)| shard.group());
            self.due.extend(rest.by_ref().take(visits));
            self.next_group = rest.next().map_or(0, |group| group.0);
        }
        self.rounds += u64::from(self.next_group == 0);
        std::mem::take(&mut self.due).into_iter().collect()
    }
}

impl Shards {
    /// The groups that the last survey has visited. Some may have no replica here.
    pub fn surveyed(&self) -> &[GroupId] {
        &self.survey.visited
    }

    pub(super) fn survey(&mut self, host: &mut Host) {
        let servers = host.directory().catalog().servers_of(self.kind);
        let seen = (host.members_version(), host.leaders.losses, servers);
        self.survey.due.extend(self.busy.iter().chain(&self.unsettled).chain(self.resized.keys()));
        self.survey.due.extend(&self.unreported_damage);
        let groups = self.survey.take_turn(host.directory(), self.kind, self.survey.seen != seen);
        self.survey_leaders(&groups, host);
        self.survey_sizes(&groups, host);
        self.survey_damage(&groups, host);
        for group in &groups {
            if let Some(replica) = self.replicas.get_mut(group) {
                // The voters of a shard change.
                replica.has_space_alarm = self.space.is_used_up(&replica.raft);
                self.measured.stale.insert(*group);
            }
        }
        (self.survey.visited, self.survey.seen) = (groups, seen);
    }
}

#[cfg(test)]
mod tests {
    use quorate_raft::Membership;

    use super::*;

    #[test]
    fn idle_partitions_take_turns_and_a_due_one_does_not_wait() {
        let (root, mut directory) = (Membership::of_voters([NodeId(1)]), Directory::default());
        for name in ["a", "b", "c"] {
            directory = directory.create_keyspace((name, Kind(1)), 1_000, 1, &root).unwrap();
        }
        let mut survey = ShardSurvey { due: [GroupId(4_000)].into(), ..ShardSurvey::default() };
        let turns = [false, false, false, false, true]
            .map(|all| survey.take_turn(&directory, Kind(1), all));
        assert_eq!(turns.each_ref().map(Vec::len), [751, 750, 750, 750, 3_000]);
        assert_eq!(SortedSet::from_iter(turns[..4].concat()).len(), 3_000);
    }
}
