//! Heartbeats between nodes, for the groups that sleep ([`raft::sleep`]).
//!
//! A node sends an empty envelope to each peer that it leads or follows in a sleeping group, once in a heartbeat interval. If
//! a peer is silent for an election timeout, the node fires the timers that the sleeping groups have stopped: that for an
//! election where the peer leads, and that for a leader's look at its members where this node does. Anything that a peer
//! sends shows that it is there.
//!
//! A loop that has neither written nor confirmed a read for an election timeout is *idle*. It sends only every second
//! heartbeat, which then shares the wake-up of its tick, and counts it twice. So a silent peer is missed no later, and at most
//! one heartbeat interval sooner. A loop with work keeps the full rate, because its own delays need that margin.
//!
//! A leader may fall asleep while a member is silent. It is woken when that member's node is heard again. Otherwise it would
//! take the member for absent until its next nap, and would not transfer leadership to it. That is done once, since the node may
//! have no replica that could answer.

use std::sync::Arc;

use quorate_core::{Gate, GroupId, Input, NodeId, SortedMap, SortedSet};
use quorate_raft::{self as raft, Membership, Raft};

use super::{Context, Owners, Timer};
use crate::Envelope;

/// An idle loop skips heartbeats only if an election timeout has at least so many.
const HEARTBEATS_TO_SKIP_MIN: u32 = 10;

/// The groups that sleep on a node.
#[derive(Debug, Default)]
pub(crate) struct Sleepers {
    groups: SortedMap<GroupId, Sleeper>,
    /// Who takes part in them, or did.
    peers: SortedMap<NodeId, Peer>,
    /// The loop's last record and its rounds of reads, and for how many heartbeat intervals these have not changed.
    work: (u64, u64),
    idle_for: u32,
    /// Whether [`Timer::Peers`] is set for two heartbeat intervals.
    is_skipping: bool,
}

#[derive(Debug)]
struct Sleeper {
    leader: NodeId,
    members: Arc<Membership>,
}

#[derive(Debug, Default)]
struct Peer {
    /// In how many sleeping groups it leads or follows this node.
    groups: usize,
    /// How many of them it leads.
    led: usize,
    /// The heartbeats that this node has sent since it heard of the peer.
    unanswered: u32,
    /// The groups that are led from here, and that fell asleep while the peer did not answer.
    absent_from: SortedSet<GroupId>,
    /// Whether it was heard since the last of those fell asleep.
    is_back: bool,
    /// The groups that were woken for it, and in which it has not answered since.
    woken: SortedSet<GroupId>,
}

impl Sleeper {
    /// The nodes whose silence wakes the replica at `me`. Followers do not watch each other.
    fn peers(&self, me: NodeId) -> impl Iterator<Item = NodeId> {
        let others = self.members.nodes().into_iter().filter(move |node| *node != me);
        others.filter(move |node| self.leader == me || self.leader == *node)
    }
}

impl Sleepers {
    /// A replica has taken a step.
    fn note(&mut self, config: &raft::Config, group: GroupId, raft: Option<&Raft>) {
        let leader = raft.and_then(|raft| raft.sleeps_under(config));
        if self.groups.get(&group).map(|sleeper| sleeper.leader) == leader {
            return;
        }
        if let Some(sleeper) = self.groups.remove(&group) {
            for node in sleeper.peers(config.me) {
                if let Some(peer) = self.peers.get_mut(&node) {
                    peer.groups -= 1;
                    peer.led -= usize::from(sleeper.leader != config.me);
                    peer.absent_from.remove(&group);
                }
            }
        }
        if let (Some(raft), Some(leader)) = (raft, leader) {
            let sleeper = Sleeper { leader, members: raft.membership().clone() };
            for node in sleeper.peers(config.me) {
                let peer = self.peers.entry(node).or_default();
                peer.groups += 1;
                peer.led += usize::from(leader != config.me);
                if leader != config.me || raft.is_active(config, node) {
                    peer.woken.remove(&group);
                } else if !peer.woken.contains(&group) {
                    peer.absent_from.insert(group);
                    peer.is_back = false;
                }
            }
            self.groups.insert(group, sleeper);
        }
    }

    /// A peer has sent something.
    pub(crate) fn heard(&mut self, from: NodeId) {
        if let Some(peer) = self.peers.get_mut(&from) {
            (peer.unanswered, peer.is_back) = (0, true);
        }
    }

    /// Another heartbeat is sent. Returns the timers that are to fire, because peers have gone silent or have come back.
    fn missed(&mut self, config: &raft::Config) -> SortedSet<(GroupId, raft::Timer)> {
        let (heartbeats_max, passed) = (heartbeats_per_timeout(config), self.intervals());
        let mut missed = SortedSet::new();
        for (node, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.groups > 0) {
            if peer.is_back {
                missed.extend(peer.absent_from.iter().map(|group| (*group, raft::Timer::Quorum)));
                peer.woken.append(&mut peer.absent_from);
            }
            let is_new = peer.unanswered < heartbeats_max;
            peer.unanswered = peer.unanswered.saturating_add(passed);
            if peer.unanswered < heartbeats_max {
                continue;
            }
            peer.woken.clear();
            if !is_new && peer.led == 0 {
                continue;
            }
            missed.extend(self.groups.iter().filter_map(|(group, sleeper)| {
                if sleeper.leader == *node {
                    return Some((*group, raft::Timer::Election));
                }
                let is_followed =
                    sleeper.leader == config.me && sleeper.members.get(*node).is_some();
                (is_new && is_followed).then_some((*group, raft::Timer::Quorum))
            }));
        }
        missed
    }

    /// The heartbeat intervals between two timers.
    fn intervals(&self) -> u32 {
        1 + u32::from(self.is_skipping)
    }

    /// Decides whether the next heartbeat is skipped. It is not if a peer would be missed at that one.
    fn pace(&mut self, config: &raft::Config, work: (u64, u64)) {
        let is_idle = std::mem::replace(&mut self.work, work) == work;
        self.idle_for = if is_idle { self.idle_for.saturating_add(self.intervals()) } else { 0 };
        let heartbeats_max = heartbeats_per_timeout(config);
        let is_nearly_missed = |it: &Peer| it.groups > 0 && it.unanswered == heartbeats_max - 1;
        self.is_skipping = heartbeats_max >= HEARTBEATS_TO_SKIP_MIN
            && self.idle_for >= heartbeats_max
            && !self.peers.values().any(is_nearly_missed);
    }
}

impl Context<'_> {
    /// A replica has taken a step or is gone: it may have fallen asleep, or have woken.
    pub(crate) fn note_sleep(&mut self, group: GroupId, raft: Option<&Raft>) {
        self.host.sleepers.note(&self.host.config.raft, group, raft);
        self.arm_peers();
    }

    fn arm_peers(&mut self) {
        if !self.host.sleepers.groups.is_empty() {
            let interval = self.host.config.raft.heartbeat_interval;
            self.arm_once(Timer::Peers, interval * self.host.sleepers.intervals());
        }
    }

    /// Sends heartbeats for all sleeping groups, and wakes those that miss one of theirs.
    pub(super) fn tick_sleepers(&mut self, owners: &mut Owners<'_>) {
        for (peer, _) in self.host.sleepers.peers.iter().filter(|(_, peer)| peer.groups > 0) {
            // It says nothing, so nothing need be durable.
            self.out.send(*peer, Envelope::default(), Gate::Early);
        }
        if !self.host.config.mutants().has("misses_no_peer") {
            for (group, timer) in self.host.sleepers.missed(&self.host.config.raft) {
                self.step(owners, group, Input::Fire(timer));
            }
        }
        let work = (self.last_record(), self.host.read_rounds);
        self.host.sleepers.pace(&self.host.config.raft, work);
        // The steps above may have set the timer for the former pace.
        self.host.armed.remove(&Timer::Peers);
        self.arm_peers();
    }
}

fn heartbeats_per_timeout(config: &raft::Config) -> u32 {
    let interval = config.heartbeat_interval.as_nanos().max(1);
    config.election_timeout.as_nanos().div_ceil(interval) as u32
}
