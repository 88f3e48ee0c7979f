//! Leaders stamp Redis entries with [cluster time](crate::clock), and rewind shards that are ahead of it.
//!
//! A store's time is the latest that an entry has brought, and nothing expires while that is in the future. This happens after a
//! majority of clocks was wrong, and in data of versions that trusted any clock. The leader then has the expired keys removed in
//! steps, and proposes a [rewind](quorate_redis::Store::rewind).

use quorate_core::{GroupId, Input, NodeId, Out};
use quorate_engine::Engine;
use quorate_raft::{self as raft, Membership};
use quorate_redis::Command;
use quorate_redis::command::UnixMillis;

use super::requests::Origin;
use super::{SlotShard, Slots, machine};
use crate::clock::{ClockStatus, ProbeReply, Reading, SHARD_AHEAD_MS_MAX, TOLERANCE_MS};
use crate::effects::Shared;
use crate::levels::BOUNDED_ENTRIES;
use crate::node::Node;
use crate::peers::Notice;

/// How long a starting node waits for agreement before it makes do with the clocks that it has sampled.
const STAMP_AFTER_MS: u64 = 1_000;
/// How long a starting node rewinds nothing. After a power cut all clocks may be behind until their time service has set them.
const REWIND_AFTER_MS: u64 = 15_000;

impl<E: Engine> Slots<E> {
    /// Notes the steady time of a request or an envelope.
    pub(crate) fn note_time(&mut self, steady: UnixMillis) {
        self.clock.advance(steady);
        if self.has_time {
            self.now = self.now.max(self.clock.now());
        }
    }

    /// Takes a reading of this process's clocks, probes those of the peers, and rewinds the shards that need it.
    pub(crate) fn on_clock_reading(
        &mut self,
        reading: Reading,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) -> ClockStatus {
        self.clock.on_reading(reading);
        self.adjust_clock(shared, out);
        for peer in self.root_members.nodes() {
            if self.clock.needs_probe(peer) && !shared.peers.is_stopping(self.config.raft.me) {
                shared.outbox.push_notice(peer, Notice::ClockProbe { sent: reading.steady });
            }
        }
        self.propose_rewinds(shared, out);
        self.clock.status(self.shard_times().max().unwrap_or_default())
    }

    pub(crate) fn on_clock_probe(&self, from: NodeId, sent: UnixMillis, shared: &mut Shared) {
        if let Some(reply) = self.clock.reply(sent) {
            shared.outbox.push_notice(from, Notice::ClockReply(reply));
        }
    }

    pub(crate) fn on_clock_reply(
        &mut self,
        from: NodeId,
        reply: ProbeReply,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        self.clock.on_reply(from, reply);
        self.adjust_clock(shared, out);
    }

    /// The times of the local shards that have ever been written.
    fn shard_times(&self) -> impl Iterator<Item = UnixMillis> {
        self.replicas.values().map(|replica| replica.store().now()).filter(|time| time.0 > 0)
    }

    fn adjust_clock(&mut self, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        let was_checked = self.has_time && self.clock.was_agreed();
        // The median, because some shards may have been idle for long, and others may be in the future.
        let mut times: Vec<_> = self.shard_times().collect();
        times.sort_unstable();
        let data_time = times.iter().rev().nth(times.len() / 2).copied().unwrap_or_default();
        self.clock.adjust(&self.root_members, data_time, self.config.mutants());
        if self.clock.now().after(TOLERANCE_MS) < self.now {
            if was_checked {
                // Keys that reads have found expired must stay so.
                self.propose_removals(shared, out);
            }
            self.now = self.clock.now();
        }
        self.has_time = self.may_stamp();
        self.note_time(UnixMillis(0));
    }

    /// Whether enough clocks were compared. A leader needs a majority of its shard anyway, so waiting for their clocks costs no
    /// availability. Members of earlier versions answer no probe.
    fn may_stamp(&self) -> bool {
        let is_sampled =
            |members: &Membership| members.has_majority(|it| self.clock.has_sampled(it));
        let mut led = self.replicas.values().map(SlotShard::raft).filter(|raft| raft.is_leader());
        self.clock.is_checked()
            || self.config.mutants().has("stamps_before_checking_its_clock")
            || (self.clock.uptime_ms() >= STAMP_AFTER_MS
                && (self.level < BOUNDED_ENTRIES || led.any(|raft| is_sampled(raft.membership()))))
    }

    fn propose_rewinds(&mut self, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        if !self.clock.is_agreed()
            || self.clock.uptime_ms() < REWIND_AFTER_MS
            || self.level < BOUNDED_ENTRIES
            || self.config.mutants().has("never_rewinds")
        {
            return;
        }
        let entry = |(group, replica): (&GroupId, &SlotShard<E>)| {
            let store = replica.store();
            let is_due = store.now() > self.now.after(SHARD_AHEAD_MS_MAX)
                && replica.raft().is_leader()
                && replica.own.rewind.is_none_or(|id| !self.requests.is_served(id));
            is_due.then(|| match store.may_have_expired_records() {
                true => (*group, machine::entry(self.now, &Command::Tick)),
                false => (*group, machine::rewind_entry(store.now(), self.now)),
            })
        };
        for (group, entry) in self.replicas.iter().filter_map(entry).collect::<Vec<_>>() {
            let id = self.serve_for(group, Origin::Removal);
            self.replicas.entry(group).and_modify(|replica| replica.own.rewind = Some(id));
            let request = raft::Request::Propose(entry);
            self.step(group, Input::Ask { id, request }, shared, out);
        }
    }
}
