//! Shortens the time in which the half of a split has no leader.
//!
//! A new replica is picked up at a tick, campaigns at the next, and the router repeats a request at its own tick. Clients of a
//! split shard would wait for all three. So these steps run on a short timer until the half has a leader, or for a few ticks.
//! Nothing depends on this but the wait.

use std::time::Duration;

use quorate_core::{GroupId, Input};
use quorate_raft as raft;

use super::Shards;
use super::leadership::{EAGER_TICKS, has_had_no_election};
use crate::directory::ShardEntry;
use crate::{Context, Groups, Host, Timer};

/// The interval of [`Timer::Split`].
const STEP_INTERVAL: Duration = Duration::from_millis(5);

/// A shard that clients wait for.
pub(super) struct Half {
    parent: GroupId,
    /// The last tick of the hurry. The start of the replica begins another hurry.
    hurried_until: u64,
}

impl Shards {
    /// Has [`Timer::Split`] fire while the half of a split begins here. The model may call this at each attempt to create it.
    pub fn await_half(&mut self, group: GroupId, parent: GroupId, cx: &mut Context<'_>) {
        if !self.replicas.contains_key(&group) && !self.halves.contains_key(&group) {
            self.halves.insert(group, Half { parent, hurried_until: self.ticks + EAGER_TICKS });
            cx.arm_once(Timer::Split, STEP_INTERVAL);
        }
    }

    pub(super) fn note_half_started(&mut self, group: GroupId, cx: &mut Context<'_>) {
        if let Some(half) = self.halves.get_mut(&group) {
            half.hurried_until = self.ticks + EAGER_TICKS;
            cx.arm_once(Timer::Split, STEP_INTERVAL);
        }
    }

    /// Forgets the halves whose hurry is over, unless their replicas may still start here.
    pub(super) fn forget_halves(&mut self, host: &Host) {
        self.halves.retain(|group, half| {
            self.ticks <= half.hurried_until
                || (!self.replicas.contains_key(group)
                    && host.directory().replicas_of(*group).contains(&self.config.raft.me))
        });
    }

    pub(super) fn hurry_halves(&mut self, cx: &mut Context<'_>) {
        let hurried = self.halves.iter().filter(|(_, half)| self.ticks <= half.hurried_until);
        let hurried = Vec::from_iter(hurried.map(|(group, half)| (*group, half.parent)));
        if self.has_pending && hurried.iter().any(|(group, _)| !self.replicas.contains_key(group)) {
            self.follow_directory(cx);
        }
        for (group, parent) in hurried {
            if self.get(group).is_some_and(|it| it.leader().is_some()) {
                self.halves.remove(&group);
                self.route_waiting(cx);
                continue;
            }
            if self.get(group).is_some_and(has_had_no_election)
                && self.is_first_candidate(group, parent, cx.host)
            {
                // This asks for pre-votes, so it may be repeated until a majority has started.
                self.step(group, Input::Fire(raft::Timer::Election), cx);
            }
            cx.arm_once(Timer::Split, STEP_INTERVAL);
        }
    }

    /// Two candidates would split the vote. The parent's leader stands in while the directory prefers no node.
    fn is_first_candidate(&self, group: GroupId, parent: GroupId, host: &Host) -> bool {
        match host.directory().shard(group).and_then(ShardEntry::preferred_leader) {
            Some(node) => node == self.config.raft.me,
            None => match self.raft(parent) {
                Some(raft) => raft.is_leader(),
                // The parent is in another event loop.
                None => {
                    host.directory().shard(parent).and_then(ShardEntry::preferred_leader)
                        == Some(self.config.raft.me)
                }
            },
        }
    }
}
