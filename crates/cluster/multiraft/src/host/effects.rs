//! Turns the effects of each group's Raft into those of the node.

use std::ops::Range;
use std::time::Duration;

use quorate_core::{Effect, Gate, GroupId, NodeId, Out, Protocol, RequestId, Sink};
use quorate_raft::{self as raft, Raft};

use super::{Host, LEASE_LEVEL, Record, Timer};
use crate::Envelope;

/// The pause between two steps of garbage collection: about as long as a step, so that these take at most half of the time.
const COLLECT_INTERVAL: Duration = Duration::from_millis(2);
/// How often a snapshot asks whether its storage has read or written the next chunks.
const TRANSFER_INTERVAL: Duration = Duration::from_millis(5);

/// For so many shards in the cluster, the naps of sleeping groups grow by their configured length. That bounds their rate.
const SHARDS_PER_NAP: usize = 8_192;

/// The [`Out`] of a node, without the types of its requests. The methods are described there.
#[expect(missing_docs, reason = "each method is that of `Out`")]
pub trait Effects {
    fn persist(&mut self, record: Record) -> u64;
    fn persisted(&self) -> u64;
    fn release(&mut self, before: u64);
    fn send(&mut self, to: NodeId, envelope: Envelope, gate: Gate);
    fn arm(&mut self, timer: Timer, after: Range<Duration>);
    fn disarm(&mut self, timer: Timer);
    fn choose(&mut self, bound: u32) -> u32;
}

impl<P: Protocol<Message = Envelope, Timer = Timer, Record = Record>> Effects for Out<'_, P> {
    fn persist(&mut self, record: Record) -> u64 {
        Out::persist(self, record)
    }

    fn persisted(&self) -> u64 {
        Out::persisted(self)
    }

    fn release(&mut self, before: u64) {
        Out::release(self, before);
    }

    fn send(&mut self, to: NodeId, envelope: Envelope, gate: Gate) {
        match gate {
            Gate::Durable => Out::send(self, to, envelope),
            // Each replica argued for its own message, and a replica's safety depends on its own records alone.
            Gate::Early => self.send_early(to, envelope),
        }
    }

    fn arm(&mut self, timer: Timer, after: Range<Duration>) {
        Out::arm(self, timer, after);
    }

    fn disarm(&mut self, timer: Timer) {
        Out::disarm(self, timer);
    }

    fn choose(&mut self, bound: u32) -> u32 {
        Out::choose(self, bound)
    }
}

/// A host during one step of its node.
pub struct Context<'a> {
    /// The host.
    pub host: &'a mut Host,
    pub(super) out: &'a mut dyn Effects,
}

impl<'a> Context<'a> {
    /// Begins a step.
    pub fn new(host: &'a mut Host, out: &'a mut dyn Effects) -> Self {
        Context { host, out }
    }

    /// Sends the messages of the step.
    pub fn end_step(self) {
        self.host.outbox.send(self.out);
    }

    /// The number of the last record that the loop has written, durable or not.
    pub fn last_record(&self) -> u64 {
        self.out.persisted()
    }

    /// Sets a timer, unless it is running.
    pub fn arm_once(&mut self, timer: Timer, after: Duration) {
        if self.host.armed.insert(timer) {
            self.out.arm(timer, after..after);
        }
    }

    /// Sets a group's election timer again.
    pub(crate) fn arm_election(&mut self, group: GroupId, after: Range<Duration>) {
        self.out.arm(Timer::Group(group, raft::Timer::Election), after);
    }

    /// Has [`Timer::Collect`] fire soon.
    pub fn arm_collect(&mut self) {
        self.arm_once(Timer::Collect, COLLECT_INTERVAL);
    }

    /// Has [`Groups::give_up_overdue`](super::Groups::give_up_overdue) called for a group, within a request's timeout.
    pub fn arm_overdue(&mut self, group: GroupId) {
        self.host.waiting.insert(group);
        self.arm_once(Timer::Overdue, self.host.config.raft.request_timeout);
    }

    /// Has [`Groups::continue_transfers`](super::Groups::continue_transfers) called for a group soon.
    pub(crate) fn arm_transfers(&mut self, group: GroupId) {
        self.host.transfers.insert(group);
        self.arm_once(Timer::Transfers, TRANSFER_INTERVAL);
    }

    /// Lets a group's Raft act. Its answers go to `answer`.
    pub(crate) fn drive<T>(
        &mut self,
        group: GroupId,
        answer: &mut dyn FnMut(RequestId, raft::Response),
        run: impl FnOnce(&mut Out<'_, Raft>) -> T,
    ) -> T {
        run(&mut Out::new(&mut GroupSink { group, host: self.host, out: self.out, answer }))
    }

    /// A group has no volume here any more.
    pub(crate) fn forget(&mut self, group: GroupId) {
        for timer in [raft::Timer::Election, raft::Timer::Quorum, raft::Timer::Retry] {
            self.out.disarm(Timer::Group(group, timer));
        }
        if self.host.config.raft.is_thrifty {
            self.out.disarm(Timer::Group(group, raft::Timer::Spares));
        }
        self.note_sleep(group, None);
        let host = &mut *self.host;
        host.heartbeats.remove(&group);
        host.flushes.remove(&group);
        host.batches.remove(&group);
        host.unsynced.remove(&group);
        host.leaders.forget(group);
        host.backlogs.set(group, 0);
        if let Some(before) = host.releases.end(group) {
            self.out.release(before);
        }
    }
}

impl Host {
    /// All groups share one timer, so that their heartbeats share envelopes. A group with a longer interval skips some beats.
    pub(super) fn await_heartbeat(&mut self, group: GroupId, beats: u32, out: &mut dyn Effects) {
        if self.heartbeats.is_empty() {
            let interval = self.config.raft.heartbeat_interval;
            out.arm(Timer::Heartbeat, interval..interval);
        }
        self.heartbeats.insert(group, beats);
    }
}

struct GroupSink<'a> {
    group: GroupId,
    host: &'a mut Host,
    out: &'a mut dyn Effects,
    answer: &'a mut dyn FnMut(RequestId, raft::Response),
}

impl Sink<Raft> for GroupSink<'_> {
    fn effect(&mut self, effect: Effect<Raft>) {
        let GroupSink { group, host, out, answer } = self;
        let group = *group;
        match effect {
            Effect::Persist(record) => {
                let is_urgent = !matches!(record, raft::Record::Appended { .. });
                let record = Record::of_raft(group, record);
                let bytes = record.bytes();
                let number = out.persist(record);
                host.releases.wrote(number, bytes);
                host.unsynced.insert(group, number);
                if is_urgent {
                    host.last_urgent_record = number;
                }
            }
            Effect::Send { message: raft::Message::Promised { .. }, .. }
                if host.root.level < LEASE_LEVEL => {}
            Effect::Send { to, message, gate } => {
                let may_leave = gate == Gate::Durable || !message.is_vote();
                host.config.raft.assert(may_leave, "a vote is durable before it is sent");
                host.outbox.push(to, gate, group, message);
            }
            Effect::Reply { id, response } => answer(id, response),
            Effect::Arm { timer: raft::Timer::Heartbeat, after } => {
                let beats = after.start.div_duration_f64(host.config.raft.heartbeat_interval);
                host.await_heartbeat(group, beats as u32, &mut **out);
            }
            Effect::Arm { timer: raft::Timer::Flush, .. } => {
                if host.flushes.is_empty() {
                    out.arm(Timer::Flush, Duration::ZERO..Duration::ZERO);
                }
                host.flushes.insert(group);
            }
            Effect::Arm { timer: raft::Timer::Batch, .. } => {
                if host.batches.is_empty() {
                    out.arm(Timer::Batch, Duration::ZERO..Duration::ZERO);
                }
                host.batches.insert(group);
            }
            // A lease must end on time, however long it is.
            Effect::Arm { timer, after }
                if after.start >= host.config.raft.nap
                    && !matches!(timer, raft::Timer::Lease(_)) =>
            {
                let factor = 1 + (host.directory.shard_count() / SHARDS_PER_NAP) as u32;
                out.arm(Timer::Group(group, timer), after.start * factor..after.end * factor);
            }
            Effect::Arm { timer, after } => out.arm(Timer::Group(group, timer), after),
            Effect::Disarm(raft::Timer::Heartbeat) => {
                host.heartbeats.remove(&group);
            }
            Effect::Disarm(raft::Timer::Flush) => {
                host.flushes.remove(&group);
            }
            Effect::Disarm(timer) => out.disarm(Timer::Group(group, timer)),
            Effect::Release { before } => {
                if let Some(before) = host.releases.needs_from(group, before) {
                    out.release(before);
                }
            }
        }
    }

    fn persisted(&self) -> u64 {
        self.out.persisted()
    }

    fn choose(&mut self, bound: u32) -> u32 {
        self.out.choose(bound)
    }
}
