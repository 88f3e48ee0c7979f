//! Gives each input of a node to the replicas that it concerns.

use std::sync::Arc;

use quorate_core::{GroupId, Input, NodeId};
use quorate_raft::{self as raft, Raft};

use super::handover::StopRound;
use super::readiness::Vote;
use super::{Context, RootState, Timer};
use crate::directory::Kind;
use crate::health::ReplicaReport;
use crate::router::Relay;
use crate::{Envelope, Notice};

/// An owner of replicas: root, or the [`Shards`](crate::Shards) of a model.
pub trait Groups {
    /// The Raft member of a group, if its replica is here. The methods that name a group are called only then.
    fn raft(&self, group: GroupId) -> Option<&Raft>;

    /// See [`Replica::step`](crate::Replica::step).
    fn step(&mut self, group: GroupId, input: Input<Raft>, cx: &mut Context<'_>);

    /// See [`Replica::apply_deferred`](crate::Replica::apply_deferred).
    fn apply_deferred(&mut self, group: GroupId, cx: &mut Context<'_>);

    /// See [`Replica::give_up_overdue`](crate::Replica::give_up_overdue).
    fn give_up_overdue(&mut self, group: GroupId, cx: &mut Context<'_>);

    /// See [`Replica::rewrite_log`](crate::Replica::rewrite_log).
    fn rewrite_log(&mut self, group: GroupId, bytes_max: usize, cx: &mut Context<'_>);

    /// See [`Replica::check_vote`](crate::Replica::check_vote).
    fn check_vote(&mut self, group: GroupId, cx: &mut Context<'_>) -> Option<Vote>;

    /// Begins a leader transfer, now or soon.
    fn request_transfer(&mut self, group: GroupId, to: NodeId, cx: &mut Context<'_>);

    /// See [`Raft::resign`].
    fn resign(&mut self, group: GroupId, cx: &mut Context<'_>);

    /// Goes on with the snapshots that have waited for a replica's storage.
    fn continue_transfers(&mut self, _group: GroupId, _cx: &mut Context<'_>) {}

    /// Takes an input that concerns no single replica.
    fn signal(&mut self, signal: Signal, cx: &mut Context<'_>);

    /// The kind of the requests that this owner routes.
    fn kind(&self) -> Option<Kind> {
        None
    }

    /// The state of the replicas, if they are of shards.
    fn report_replicas(&self) -> Vec<ReplicaReport> {
        Vec::new()
    }

    /// Whether a write that was forwarded to a peer awaits its outcome.
    fn has_write_in_flight_to(&self, _peer: NodeId) -> bool {
        false
    }
}

/// All owners of a node's replicas.
pub type Owners<'a> = [&'a mut dyn Groups];

/// An input for all replicas of an owner.
#[derive(Clone)]
pub enum Signal {
    /// [`Timer::Tick`] has fired.
    Tick,
    /// [`Timer::Requests`] has fired.
    Requests,
    /// [`Timer::Split`] has fired.
    Split,
    /// The host has a newer directory.
    Directory,
    /// The node has another run, because it has found that it lost durable state.
    Run,
    /// A peer has sent a message about a request.
    Relay(NodeId, Relay),
    /// A peer has sent a notice about a shard.
    Notice(NodeId, Notice),
}

pub(super) fn owner_of<'a>(
    owners: &'a mut Owners<'_>,
    group: GroupId,
) -> Option<&'a mut dyn Groups> {
    Some(&mut **owners.iter_mut().find(|owner| owner.raft(group).is_some())?)
}

impl Context<'_> {
    /// Takes the newest state of root. The first one starts the shards.
    pub fn follow(&mut self, owners: &mut Owners<'_>, root: RootState) {
        let is_first = self.host.members_version == 0;
        let before = std::mem::replace(&mut self.host.root, root);
        self.host.members_version +=
            u64::from(!Arc::ptr_eq(&before.members, &self.host.root.members));
        if before.run != self.host.root.run {
            self.signal(owners, &Signal::Run);
        }
        let is_new = is_first || before.directory_version != self.host.root.directory_version;
        if is_new && !self.host.root.is_directory_unreadable() {
            let earlier =
                std::mem::replace(&mut self.host.directory, self.host.root.directory.clone());
            self.host.leaders.follow(&self.host.directory, &earlier);
            self.signal(owners, &Signal::Directory);
        }
    }

    /// Delivers an envelope. Returns its notices, of which the models may need some.
    pub fn on_envelope(
        &mut self,
        owners: &mut Owners<'_>,
        from: NodeId,
        envelope: Envelope,
    ) -> Vec<Notice> {
        let Envelope { messages, relays, notices, unread, .. } = envelope;
        self.host.sleepers.heard(from);
        self.host.peers.on_heard(from);
        self.host.unread += u64::from(unread);
        let is_deaf = unread > 0 && self.host.config.mutants().has("deaf_to_newer");
        for (group, message) in messages.into_iter().filter(|_| !is_deaf) {
            // A stopping node accepts no leader transfer.
            if self.host.drain.is_none() || !matches!(message, raft::Message::TimeoutNow { .. }) {
                self.step(owners, group, Input::Deliver { from, message });
            }
        }
        if !notices.is_empty() || relays.iter().any(|it| matches!(it, Relay::Inquiry(_))) {
            self.apply_deferred(owners);
        }
        for relay in relays {
            if matches!(&relay, Relay::Forward(it) if self.host.peers.on_run(from, it.run)) {
                self.host.leaders.forget_led_by(from);
            }
            match owners.iter_mut().find(|owner| owner.kind() == Some(relay.kind())) {
                Some(owner) => owner.signal(Signal::Relay(from, relay), self),
                None => self.host.unread += 1,
            }
        }
        notices.iter().for_each(|notice| self.on_notice(owners, from, notice.clone()));
        notices
    }

    /// Handles a timer. It must also be given those that the node handles.
    pub fn on_timer(&mut self, owners: &mut Owners<'_>, timer: Timer) {
        self.host.armed.remove(&timer);
        if timer.may_read() {
            self.apply_deferred(owners);
        }
        match timer {
            Timer::Heartbeat => {
                for (group, beats) in std::mem::take(&mut self.host.heartbeats) {
                    match beats {
                        0 | 1 => self.step(owners, group, Input::Fire(raft::Timer::Heartbeat)),
                        _ => self.host.await_heartbeat(group, beats - 1, self.out),
                    }
                }
            }
            Timer::Flush => {
                for group in std::mem::take(&mut self.host.flushes) {
                    self.step(owners, group, Input::Fire(raft::Timer::Flush));
                }
            }
            Timer::Batch => {
                let mut groups = std::mem::take(&mut self.host.batched);
                groups.clear();
                groups.extend(std::iter::from_fn(|| self.host.batches.pop_first()));
                for group in &groups {
                    self.step(owners, *group, Input::Fire(raft::Timer::Batch));
                }
                self.host.batched = groups;
            }
            Timer::Overdue => {
                for group in std::mem::take(&mut self.host.waiting) {
                    if let Some(owner) = owner_of(owners, group) {
                        owner.give_up_overdue(group, self);
                    }
                }
            }
            Timer::Transfers => {
                for group in std::mem::take(&mut self.host.transfers) {
                    if let Some(owner) = owner_of(owners, group) {
                        owner.continue_transfers(group, self);
                    }
                }
            }
            Timer::Tick => {
                for stopped in self.host.peers.on_tick(&self.host.config) {
                    self.host.leaders.forget_led_by(stopped);
                }
                self.host.expire_excuses();
                self.host.deferrals.on_tick();
                // Each turn asks these groups for their load.
                self.host.batched.retain(|group| {
                    owners
                        .iter()
                        .any(|it| it.raft(*group).is_some_and(|it| it.requests_in_flight() > 0))
                });
                if self.host.config.event_loop == crate::EventLoop::FIRST {
                    self.host.repair_rate.grant(self.host.config.tick_interval);
                }
                self.signal(owners, &Signal::Tick);
                // A replica that was removed has dropped its places.
                self.advance_snapshot_lines(None);
                self.shed_leadership(owners);
                self.arm_once(Timer::Tick, self.host.config.tick_interval);
                self.shorten_log(owners);
            }
            Timer::Requests => self.signal(owners, &Signal::Requests),
            Timer::Split => self.signal(owners, &Signal::Split),
            Timer::Peers => self.tick_sleepers(owners),
            Timer::Group(group, timer) => self.step(owners, group, Input::Fire(timer)),
            Timer::Apply | Timer::Collect | Timer::Model(_) => {}
        }
    }

    /// The log is durable up to a record.
    pub fn on_synced(&mut self, owners: &mut Owners<'_>, upto: u64) {
        self.host.releases.synced = upto;
        let waiting: Vec<GroupId> = self.host.unsynced.keys().copied().collect();
        self.host.unsynced.retain(|_, last| *last > upto);
        waiting.into_iter().for_each(|group| self.step(owners, group, Input::Synced { upto }));
    }

    /// The connection with a peer has broken.
    pub fn on_lost(&mut self, owners: &mut Owners<'_>, peer: NodeId) {
        self.apply_deferred(owners);
        self.host.peers.on_lost(peer);
        self.host.busy.behind_siblings.remove(&peer);
        self.host.leaders.forget_led_by(peer);
        for group in self.host.releases.groups() {
            if (group == crate::ROOT || !self.host.has_neglected_connections())
                && let Some(owner) = owner_of(owners, group)
            {
                owner.step(group, Input::Lost { peer }, self);
            }
        }
    }

    pub(super) fn step(&mut self, owners: &mut Owners<'_>, group: GroupId, input: Input<Raft>) {
        match owner_of(owners, group) {
            Some(owner)
                if self.host.has_busy_member()
                    && owner.raft(group).is_some_and(|it| self.postpone(group, it, &input)) => {}
            Some(_) if self.abstain(group, &input) => {}
            Some(owner) => owner.step(group, input, self),
            // These timers may outlive their replica.
            None if matches!(input, Input::Fire(raft::Timer::Lease(_) | raft::Timer::Promise)) => {}
            None => self.host.invalid_inputs += 1,
        }
    }

    pub(crate) fn signal(&mut self, owners: &mut Owners<'_>, signal: &Signal) {
        self.apply_deferred(owners);
        owners.iter_mut().for_each(|owner| owner.signal(signal.clone(), self));
    }

    fn on_notice(&mut self, owners: &mut Owners<'_>, from: NodeId, notice: Notice) {
        let host = &mut *self.host;
        // Only these notices show that a peer is back. Any other may be a late one of the run that has stopped.
        if matches!(
            notice,
            Notice::ClockProbe { .. } | Notice::StopReply { is_stopping: false, .. }
        ) {
            host.on_back(from);
        }
        match notice {
            Notice::Stopping { run } => {
                let round = StopRound { first: host.config.event_loop, run, is_finished: true };
                self.on_stopping(owners, from, round);
            }
            Notice::Busy => host.on_busy(from),
            Notice::StopReply { is_finished, .. } => {
                if let Some(drain) = &mut host.drain {
                    drain.on_reply(from, is_finished);
                }
            }
            Notice::Leading { group, term, commit } => {
                host.leaders.note(group, Some(from), term);
                host.leaders.note_commit(group, commit);
                if commit <= crate::FIRST_INDEX {
                    // Requests may wait for the first leader of a new shard.
                    self.signal(owners, &Signal::Notice(from, notice));
                }
            }
            Notice::WhoLeads { .. }
            | Notice::Leaderless { .. }
            | Notice::WhatIsHeld { .. }
            | Notice::Holds { .. } => self.signal(owners, &Signal::Notice(from, notice)),
            Notice::ClockProbe { .. }
            | Notice::ClockReply(_)
            | Notice::Listener { .. }
            | Notice::Guest { .. } => {}
        }
    }
}
