//! What the replicas of a node share: timers, envelopes, the log, and its syncs.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Effect, GroupId, Out, RequestId};
use quorate_engine::Engine;
use quorate_raft::{self as raft, Raft};

use crate::node::{Config, Node, Record, Timer};
use crate::outbox::Outbox;
use crate::peers::Peers;
use crate::releases::{LogLength, Releases};

/// What all replicas of a node share.
#[derive(Default)]
pub(crate) struct Shared {
    /// The groups whose leader is here and waits for the shared heartbeat.
    pub(crate) heartbeats: BTreeSet<GroupId>,
    /// The groups that wait for the end of the batch.
    pub(crate) flushes: BTreeSet<GroupId>,
    pub(crate) outbox: Outbox,
    pub(crate) peers: Peers,
    pub(crate) releases: Releases,
    /// The groups that have a replica here.
    pub(crate) groups: Vec<GroupId>,
    /// The groups with records that are not durable yet, each with the number of its last one. Only they care for a sync.
    unsynced: BTreeMap<GroupId, u64>,
}

impl Shared {
    /// Of a node with replicas of these groups, and a log that is so long.
    pub(crate) fn new(groups: Vec<GroupId>, log_length: LogLength) -> Self {
        Shared { groups, releases: Releases::new(log_length), ..Shared::default() }
    }

    /// A group has no replica here any more.
    pub(crate) fn forget<E: Engine>(&mut self, group: GroupId, out: &mut Out<'_, Node<E>>) {
        self.groups.retain(|other| *other != group);
        self.heartbeats.remove(&group);
        self.flushes.remove(&group);
        self.unsynced.remove(&group);
        if let Some(before) = self.releases.end(group, &self.groups) {
            out.release(before);
        }
    }

    /// Records up to this one are durable: the groups that waited for any of them.
    pub(crate) fn take_synced(&mut self, upto: u64) -> Vec<GroupId> {
        let waiting = self.unsynced.keys().copied().collect();
        self.unsynced.retain(|_, last| *last > upto);
        waiting
    }
}

/// Turns the effects of one replica's Raft into the node's.
pub struct EffectAdapter<'a> {
    pub(crate) group: GroupId,
    pub(crate) shared: &'a mut Shared,
}

impl EffectAdapter<'_> {
    /// Carries out every effect but answers, which it gives back.
    pub(crate) fn effect<E: Engine>(
        &mut self,
        config: &Config,
        effect: Effect<Raft>,
        out: &mut Out<'_, Node<E>>,
    ) -> Option<(RequestId, raft::Response)> {
        let EffectAdapter { group, shared } = self;
        let group = *group;
        match effect {
            Effect::Persist(record) => {
                let record = Record { group, record };
                let bytes = record.bytes();
                let number = out.persist(record);
                shared.releases.wrote(number, bytes);
                shared.unsynced.insert(group, number);
            }
            Effect::Send { to, message, gate } => shared.outbox.push(to, gate, group, message),
            Effect::Reply { id, response } => return Some((id, response)),
            Effect::Arm { timer: raft::Timer::Heartbeat, .. } => {
                if shared.heartbeats.is_empty() {
                    let interval = config.raft.heartbeat_interval;
                    out.arm(Timer::Heartbeat, interval..interval);
                }
                shared.heartbeats.insert(group);
            }
            Effect::Arm { timer: raft::Timer::Flush, .. } => {
                if shared.flushes.is_empty() {
                    out.arm_now(Timer::Flush);
                }
                shared.flushes.insert(group);
            }
            Effect::Arm { timer, after } => out.arm(Timer::Group(group, timer), after),
            Effect::Disarm(raft::Timer::Heartbeat) => {
                shared.heartbeats.remove(&group);
            }
            Effect::Disarm(raft::Timer::Flush) => {
                shared.flushes.remove(&group);
            }
            Effect::Disarm(timer) => out.disarm(Timer::Group(group, timer)),
            Effect::Release { before } => {
                if let Some(before) = shared.releases.needs_from(group, before, &shared.groups) {
                    out.release(before);
                }
            }
        }
        None
    }
}
