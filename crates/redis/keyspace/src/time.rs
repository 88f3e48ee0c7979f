//! Leaders stamp Redis entries with [cluster time](quorate_multiraft::clock), and rewind shards that are ahead of it.
//!
//! A store's time is the latest that an entry has brought, and nothing expires while that is in the future. This happens after a
//! majority of clocks was wrong, and in data of versions that trusted any clock. The leader then has the expired keys removed in
//! steps, and proposes a [rewind](quorate_redis::Store::rewind).

use quorate_core::{GroupId, NodeId, UnixMillis};
use quorate_multiraft::clock::{
    ClockStatus, ProbeReply, Reading, SHARD_AHEAD_MS_MAX, TOLERANCE_MS,
};
use quorate_multiraft::router::Replies;
use quorate_multiraft::{Context, Host, Notice};
use quorate_raft::Membership;
use quorate_redis::Command;

use crate::requests::BACKGROUND;
use crate::{SlotShard, Slots, machine};

/// The feature level from which all members answer clock probes and know rewinds.
const CLOCKS_LEVEL: u32 = 7;

/// How long a starting node waits for agreement before it makes do with the clocks that it has sampled.
const STAMP_AFTER_MS: u64 = 1_000;
/// The same for other keyspaces. A Redis shard ignores a stamp that is behind its own time. A Kafka partition does not: what has
/// such a stamp expires early.
const OTHERS_STAMP_AFTER_MS: u64 = 5_000;
/// Without data of theirs, nothing shows which of two clocks is wrong. The earlier one then counts only within this difference.
const OTHERS_DOUBT_MS_MAX: i64 = 600_000;
/// How long a starting node rewinds nothing. After a power cut all clocks may be behind until their time service has set them.
const REWIND_AFTER_MS: u64 = 15_000;

impl Slots {
    /// Notes the steady time of a request or an envelope.
    pub fn note_time(&mut self, steady: UnixMillis) {
        self.clock.advance(steady);
        if self.has_time {
            self.now = self.now.max(self.clock.now());
        }
    }

    /// Cluster time for other keyspaces; none until enough clocks were compared.
    pub fn cluster_time(&self, host: &Host) -> Option<UnixMillis> {
        let is_sampled = || host.root().members.has_majority(|it| self.clock.has_sampled(it));
        let is_bounded =
            || self.others_data_time.0 > 0 || self.clock.latest_ahead_ms() <= OTHERS_DOUBT_MS_MAX;
        let may_guess = || self.clock.uptime_ms() >= OTHERS_STAMP_AFTER_MS && is_bounded();
        let is_known = !self.options.has_clock_readings
            || self.clock.is_checked()
            || (may_guess() && (self.has_time || is_sampled()));
        is_known.then(|| self.clock.now())
    }

    /// Notes the times of the local shards of other keyspaces. They count until the clocks have agreed for the first time.
    pub fn note_data_times(&mut self, times: impl Iterator<Item = UnixMillis>) {
        if !self.clock.was_agreed() {
            self.others_data_time = median(times);
        }
    }

    /// Takes a reading of this process's clocks, probes those of the peers, and rewinds the shards that need it.
    pub fn on_clock_reading(&mut self, reading: Reading, cx: &mut Context<'_>) -> ClockStatus {
        self.clock.on_reading(reading);
        self.adjust_clock(cx);
        let root = &cx.host.root().members;
        // Only the clocks of voters count. Voters read all clocks to report wrong ones, and a starting node may need any peer's.
        let probes_all = root.is_voter(self.config.raft.me) || !self.clock.is_checked();
        let peers = if probes_all { root.nodes() } else { root.voters() };
        for peer in peers {
            if self.clock.needs_probe(peer) && !cx.host.peers().is_stopping(self.config.raft.me) {
                cx.host.notify(peer, Notice::ClockProbe { sent: reading.steady });
            }
        }
        self.propose_rewinds(cx);
        self.clock.status(self.shard_times().max().unwrap_or_default())
    }

    pub(crate) fn on_clock_probe(&self, from: NodeId, sent: UnixMillis, cx: &mut Context<'_>) {
        if let Some(reply) = self.clock.reply(sent) {
            cx.host.notify(from, Notice::ClockReply(reply));
        }
    }

    pub(crate) fn on_clock_reply(&mut self, from: NodeId, reply: ProbeReply, cx: &mut Context<'_>) {
        self.clock.on_reply(from, reply);
        self.adjust_clock(cx);
    }

    /// The times of the local shards that have ever been written.
    fn shard_times(&self) -> impl Iterator<Item = UnixMillis> {
        self.shards.iter().map(|(_, replica)| replica.state.store.now()).filter(|time| time.0 > 0)
    }

    fn adjust_clock(&mut self, cx: &mut Context<'_>) {
        let was_checked = self.has_time && self.clock.was_agreed();
        let data_time = median(self.shard_times()).max(self.others_data_time);
        self.clock.adjust(&cx.host.root().members, data_time, self.config.mutants());
        if self.clock.now().after(TOLERANCE_MS) < self.now {
            if was_checked {
                // Keys that reads have found expired must stay so.
                self.propose_removals(cx);
            }
            self.now = self.clock.now();
        }
        self.has_time = self.may_stamp(cx.host.root().level);
        self.note_time(UnixMillis(0));
    }

    /// Whether enough clocks were compared. A leader needs a majority of its shard anyway, so waiting for their clocks costs no
    /// availability. Members of earlier versions answer no probe.
    fn may_stamp(&self, level: u32) -> bool {
        let is_sampled =
            |members: &Membership| members.has_majority(|it| self.clock.has_sampled(it));
        let mut led = self.shards.iter().map(|(_, it)| it.raft()).filter(|raft| raft.is_leader());
        self.clock.is_checked()
            || self.config.mutants().has("stamps_before_checking_its_clock")
            || (self.clock.uptime_ms() >= STAMP_AFTER_MS
                && (level < CLOCKS_LEVEL || led.any(|raft| is_sampled(raft.membership()))))
    }

    fn propose_rewinds(&mut self, cx: &mut Context<'_>) {
        if !self.clock.is_agreed()
            || self.clock.uptime_ms() < REWIND_AFTER_MS
            || cx.host.root().level < CLOCKS_LEVEL
            || self.config.mutants().has("never_rewinds")
        {
            return;
        }
        let entry = |(group, replica): (GroupId, &SlotShard)| {
            let store = &replica.state.store;
            let is_due = store.now() > self.now.after(SHARD_AHEAD_MS_MAX)
                && replica.raft().is_leader()
                && replica.state.rewind.is_none_or(|id| !self.is_in_flight(id));
            is_due.then(|| match store.may_have_expired_records() {
                true => (group, machine::entry(self.now, &Command::Tick)),
                false => (group, machine::rewind_entry(store.now(), self.now)),
            })
        };
        for (group, entry) in self.shards.iter().filter_map(entry).collect::<Vec<_>>() {
            if !self.quiesce(group) {
                continue;
            }
            let id = self.shards.accept(group, BACKGROUND);
            if let Some(replica) = self.shards.get_mut(group) {
                replica.state.rewind = Some(id);
            }
            self.propose(group, id, entry, Replies::Applied, cx);
        }
    }
}

/// The time that most shards have reached. Some may have been idle for long, and others may be in the future.
fn median(times: impl Iterator<Item = UnixMillis>) -> UnixMillis {
    let mut times: Vec<_> = times.collect();
    times.sort_unstable();
    times.iter().rev().nth(times.len() / 2).copied().unwrap_or_default()
}
