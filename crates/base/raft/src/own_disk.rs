//! A leader whose own disk takes nothing more: it takes no more proposals, and hands over.
//!
//! A leader does not need its disk to lead: its entries reach the others before its own copy is durable, and they make a
//! majority without it. So a leader whose disk is full would lead on, and keep in memory all that the others commit.
//! At each look for its majority it notes the oldest record that waits for its disk. If that is the same one at the next
//! look, and [some more](Config::slow_sync_timeouts), the disk is stuck, and until it takes something again:
//!
//! - The leader appends no proposals and takes none. Each stays with the member that it was put to, which bounds them.
//! - The leader hands over if others have committed what its own disk lacks. That shows that a majority can write, and
//!   so can elect. If most disks are full, no member could win: then it leads on, and reads, which write nothing, go on.

use quorate_core::{NodeId, Out};

use super::log::Index;
use super::{Config, Raft, Role, Timer};

/// What a leader has seen of its own disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct OwnDisk {
    /// The oldest record that waited at the last look.
    waited: Option<u64>,
    /// How many of [`Config::slow_sync_timeouts`] that record has used.
    slow_timeouts: u32,
    /// That record, once it has waited too long.
    stuck: Option<u64>,
    /// The member that leadership was last offered to.
    offered_to: Option<NodeId>,
}

impl Raft {
    /// Leader: whether its disk is stuck, and entries wait for it.
    pub(super) fn is_stuck(&self, config: &Config) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let oldest = self.unsynced.front().map(|(number, _)| *number);
        oldest.is_some()
            && leader.own_disk.stuck == oldest
            && self.durable < self.log.last_index()
            && !config.mutants.has("leads_without_a_disk")
    }

    /// Leader, at each look for its majority: looks at its own disk too.
    pub(super) fn look_at_own_disk(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let oldest = self.unsynced.front().map(|(number, _)| *number);
        let disk = &mut leader.own_disk;
        let is_slow = oldest.is_some() && disk.waited == oldest;
        disk.stuck = oldest.filter(|_| is_slow && disk.slow_timeouts == config.slow_sync_timeouts);
        disk.slow_timeouts =
            if is_slow { config.slow_sync_timeouts.min(disk.slow_timeouts + 1) } else { 0 };
        disk.waited = oldest;
        if self.is_stuck(config) && self.commit > self.durable {
            self.step_aside(config, out);
        }
    }

    /// Leader: offers leadership to a voter that holds as much as any. Nothing happens if there is none, or if an offer is
    /// under way: it has one election timeout, and the next goes to another member.
    pub fn step_aside(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.wake(config, None, out);
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.transfer_to.is_some() {
            return;
        }
        let voters = self.memberships.newest().voters().into_iter();
        let able = voters.filter_map(|node| {
            let progress = leader.progress.get(&node)?;
            let is_able = progress.silence() == 0 && !progress.needs_snapshot();
            is_able.then(|| (progress.matched(), node))
        });
        let able: Vec<(Index, NodeId)> = able.collect();
        let most = able.iter().map(|(matched, _)| *matched).max();
        let best =
            || able.iter().filter(|(matched, _)| Some(*matched) == most).map(|(_, node)| *node);
        let next = best().find(|node| Some(*node) > leader.own_disk.offered_to);
        let Some(to) = next.or_else(|| best().next()) else { return };
        leader.own_disk.offered_to = Some(to);
        leader.transfer_to = Some(to);
        out.arm(Timer::Quorum, config.election_timeout..config.election_timeout);
        self.hand_over(config, out);
    }
}
