//! How a busy group saves messages and syncs ([`Config::is_thrifty`]). Each rule only delays or omits a message, or sends one
//! that a heartbeat could have caused. So safety does not depend on them, and members with and without them work together.
//!
//! - **Paced batches.** At the leader, requests wait for [`Timer::Batch`] instead of [`Timer::Flush`]. A driver may fire it late,
//!   to gather more. Reads may leave sooner with other messages, but never before the leader's own earlier proposals.
//! - **Spare followers.** A batch goes only to the followers that a majority needs. The others are *spare*: they get entries that
//!   are committed already, several batches at a time, and [may sync late](Raft::may_sync_late). If a batch is not committed
//!   within [`LATE_AFTER`], all followers get it, and those that were late become the spare ones.
//!   A batch of one entry goes to all followers, unless it is part of a stream ([`Config::stream_batches`]).
//! - **Rounds of reads** ([`Config::is_thrifty_with_reads`]). A round for several reads goes only to the followers that a
//!   majority needs. If it is not confirmed within [`LATE_AFTER`], or before the next round opens, all followers are asked.
//! - **Answers** (`follower.rs`). A follower confirms reads before its sync, and does not answer a mere commit index.

use std::cmp::Reverse;
use std::time::Duration;

use quorate_core::{NodeId, Out, quorum};

use super::log::Index;
use super::replication::Progress;
use super::{Config, Leader, Membership, Raft, Role, Timer};

/// How long the followers that got a batch have to commit it.
pub const LATE_AFTER: Duration = Duration::from_millis(3);
/// Spare followers get their entries with each so many batches.
const SPARED_BATCHES: u32 = 4;
/// After repeated late commits, at most so many batches go to all followers. Over long distances every commit is late.
const PAUSE_BATCHES_MAX: u32 = 1024;

/// What a leader knows of its spare followers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Spares {
    /// The spare followers. [`Timer::Spares`] runs while there are any.
    pub(super) nodes: Vec<NodeId>,
    /// The entry that must be committed when that timer fires.
    awaited: Option<Index>,
    /// The followers that have been late, the most recent one last.
    late: Vec<NodeId>,
    batches: u32,
    /// How many more batches go to all followers.
    pause: u32,
    /// The pause after the next late commit.
    next_pause: u32,
    /// The batches since the last heartbeat, counted up to [`Config::stream_batches`].
    recent_batches: u32,
    /// Whether the batches between the last two heartbeats were a stream.
    is_stream: bool,
}

impl Spares {
    pub(super) fn on_heartbeat(&mut self, config: &Config) {
        self.is_stream = Some(std::mem::take(&mut self.recent_batches)) == config.stream_batches;
    }
}

impl Leader {
    /// The voters that the next round of reads can do without. A follower that has missed a round is among the first of them.
    pub(super) fn spare_for_round(
        &self,
        config: &Config,
        membership: &Membership,
        out: &mut Out<'_, Raft>,
    ) -> Vec<NodeId> {
        if membership.is_joint() || self.reads.has_open_round() {
            return Vec::new();
        }
        let voters = self.progress.iter().filter(|(node, _)| membership.is_voter(**node));
        let mut ranked: Vec<_> = voters
            .map(|(node, it)| {
                (!it.is_streaming(), self.spares.nodes.contains(node), Reverse(it.round()), *node)
            })
            .collect();
        ranked.sort_unstable();
        let needed = followers_needed(config, membership, ranked.len());
        // While an entry is awaited, the timer runs already.
        if ranked.len() > needed && self.spares.awaited.is_none() {
            out.arm(Timer::Spares, LATE_AFTER..LATE_AFTER);
        }
        ranked.into_iter().skip(needed).map(|(.., node)| node).collect()
    }
}

impl Raft {
    /// Leader: how many requests wait for [`Timer::Batch`].
    pub fn held_requests(&self) -> usize {
        let Role::Leader(leader) = &self.role else { return 0 };
        self.proposals.fresh() + self.reads.fresh() + leader.batch.len() + leader.reads.waiting()
    }

    /// Leader: how many requests have left in a batch, and are neither committed nor confirmed.
    pub fn requests_in_flight(&self) -> usize {
        let reads = self.reads.len() - self.reads.fresh();
        (self.log.last_index().0 - self.commit.0) as usize + reads
    }

    /// Whether no commit waits for the entries that this member has yet to sync.
    pub fn may_sync_late(&self) -> bool {
        self.commit == self.log.last_index() && !self.withdrawals.awaits_sync()
    }

    /// The newest round of reads that this member has opened, or has been asked to confirm.
    pub fn read_round(&self) -> u64 {
        match &self.role {
            Role::Leader(leader) => leader.reads.round(),
            _ => self.seen_round.1,
        }
    }

    /// Leader: sends the next batches to all followers, because a client waits for more replicas than a majority.
    pub fn spare_no_follower(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.spares.pause = PAUSE_BATCHES_MAX;
        }
    }

    /// A request has arrived, and is to leave with the next batch.
    pub(super) fn arm_batch(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        // A request waits only once, at the leader. A member that is alone gathers requests during each sync.
        if !config.is_thrifty || !self.is_leader() || self.membership().members.len() < 2 {
            self.arm_flush(out);
        } else if !self.is_batch_armed {
            self.is_batch_armed = true;
            out.arm_now(Timer::Batch);
        }
    }

    /// Leader: has appended a batch of so many entries, and decides which followers do not get it yet.
    pub(super) fn choose_spares(
        &mut self,
        config: &Config,
        entries: usize,
        out: &mut Out<'_, Self>,
    ) {
        let Role::Leader(leader) = &mut self.role else { return };
        let (spares, membership) = (&mut leader.spares, self.memberships.newest());
        spares.nodes.clear();
        spares.recent_batches = (spares.recent_batches + 1).min(config.stream_batches.unwrap_or(0));
        // A lone client waits for the fastest followers, whichever they are.
        if !config.is_thrifty || (entries < 2 && !spares.is_stream) || membership.is_joint() {
            return;
        }
        if spares.pause > 0 {
            spares.pause -= 1;
            return;
        }
        // Ties go by id, so that the leaders of all groups choose the same nodes, where one sync serves them all.
        let voters = leader.progress.iter().filter(|(node, _)| membership.is_voter(**node));
        let lateness = |node| spares.late.iter().position(|late| late == node);
        let mut ranked: Vec<_> =
            voters.map(|(node, it)| (!it.is_streaming(), lateness(node), *node)).collect();
        ranked.sort_unstable();
        let needed = followers_needed(config, membership, ranked.len());
        let others = ranked.into_iter().skip(needed);
        spares.nodes.extend(others.filter(|(is_behind, ..)| !is_behind).map(|(.., node)| node));
        if spares.nodes.is_empty() {
            return;
        }
        if spares.awaited.is_none_or(|awaited| awaited <= self.commit) {
            let was_in_time = spares.awaited.replace(self.log.last_index()).is_some();
            spares.next_pause = spares.next_pause.saturating_sub(u32::from(was_in_time));
            out.arm(Timer::Spares, LATE_AFTER..LATE_AFTER);
        }
        spares.batches = (spares.batches + 1) % SPARED_BATCHES;
        if spares.batches == 0 {
            let progress = leader.progress.iter_mut();
            progress
                .filter(|(node, _)| spares.nodes.contains(node))
                .for_each(|(_, it)| it.owes_message());
        }
    }

    /// Leader: the spare followers get all entries if a commit is late, or if the load has ended. They get a late round too.
    pub(super) fn on_spares_timeout(&mut self, out: &mut Out<'_, Self>) {
        if let Role::Leader(leader) = &mut self.role
            && leader.reads.has_open_round()
            && leader.progress.values().any(|it| it.skips_round)
        {
            leader.progress.values_mut().filter(|it| it.skips_round).for_each(Progress::owes_round);
            self.arm_flush(out);
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let (spares, last) = (&mut leader.spares, self.log.last_index());
        let Some(awaited) = spares.awaited.take().filter(|_| !spares.nodes.is_empty()) else {
            return;
        };
        if self.commit < awaited {
            let is_late = |node: &NodeId| {
                !spares.nodes.contains(node) && leader.progress[node].matched() < awaited
            };
            let late: Vec<NodeId> = leader.progress.keys().copied().filter(is_late).collect();
            spares.late.retain(|node| leader.progress.contains_key(node) && !late.contains(node));
            spares.late.extend(late);
            spares.pause = spares.next_pause;
            spares.next_pause = (2 * spares.next_pause + 1).min(PAUSE_BATCHES_MAX);
        } else if self.commit < last {
            spares.awaited = Some(last);
            return out.arm(Timer::Spares, LATE_AFTER..LATE_AFTER);
        } else {
            spares.next_pause = spares.next_pause.saturating_sub(1);
        }
        spares.nodes.clear();
        self.arm_flush(out);
    }
}

/// How many of so many voting followers make a majority with the leader.
fn followers_needed(config: &Config, membership: &Membership, followers: usize) -> usize {
    let own = usize::from(membership.is_voter(config.me));
    quorum::majority((followers + own).max(1)) - own
}
