//! What a node knows of its peers' processes, and the notices by which it learns that.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{GroupId, NodeId, Out};
use quorate_engine::Engine;
use quorate_redis::command::UnixMillis;

use crate::clock::ProbeReply;
use crate::node::{Config, Node};

/// For how many election timeouts a peer counts as stopping after it last said so.
const STOPPING_TIMEOUTS: u32 = 4;

/// A message between nodes that is no part of Raft. Versions that do not know notices skip them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Notice {
    /// Asks for the receiver's clocks. A stopping node sends none.
    ClockProbe {
        /// The sender's steady time.
        sent: UnixMillis,
    },
    /// Answers a probe.
    ClockReply(ProbeReply),
    /// The sender is about to stop.
    Stopping,
    /// Answers [`Notice::Stopping`]: the sender forwards no new write to the receiver.
    StopReply {
        /// Whether the sender has the outcomes of all writes that it has forwarded there.
        is_finished: bool,
        /// Whether the sender is stopping too.
        is_stopping: bool,
    },
    /// The sender is about to transfer the leadership of a Redis shard, and a Pub/Sub listener will follow it.
    Listener {
        /// The shard.
        group: GroupId,
        /// The listener's name.
        listener: u64,
    },
}

/// Which peers are connected, and which are stopping.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    /// The sum of this node's tick intervals. It stands still while the node is paused, so a pause is not blamed on a peer.
    now: Duration,
    /// When each connected peer was last heard.
    heard: BTreeMap<NodeId, Duration>,
    stopping_until: BTreeMap<NodeId, Duration>,
}

impl Peers {
    pub(crate) fn now(&self) -> Duration {
        self.now
    }

    /// Whether a peer was heard since its connection last broke.
    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.heard.contains_key(&peer)
    }

    pub(crate) fn was_heard_within(&self, peer: NodeId, time: Duration) -> bool {
        self.heard.get(&peer).is_some_and(|heard| self.now <= *heard + time)
    }

    pub(crate) fn is_stopping(&self, peer: NodeId) -> bool {
        self.stopping_until.contains_key(&peer)
    }

    pub(crate) fn on_heard(&mut self, peer: NodeId) {
        self.heard.insert(peer, self.now);
    }

    /// A peer, or this node itself, is stopping.
    pub(crate) fn on_stopping(&mut self, config: &Config, node: NodeId) {
        self.stopping_until
            .insert(node, self.now + config.raft.election_timeout * STOPPING_TIMEOUTS);
    }

    /// A peer that was stopping still counts so: other nodes may name it as a leader until they have noticed too.
    pub(crate) fn on_lost(&mut self, peer: NodeId) {
        self.heard.remove(&peer);
    }

    /// Returns the peers that no longer count as stopping.
    pub(crate) fn on_tick(&mut self, config: &Config) -> Vec<NodeId> {
        self.now += config.upkeep_interval;
        let over = self.stopping_until.extract_if(.., |_, until| *until < self.now);
        over.map(|(peer, _)| peer).collect()
    }
}

impl<E: Engine> Node<E> {
    pub(crate) fn on_notice(
        &mut self,
        config: &Config,
        from: NodeId,
        notice: Notice,
        out: &mut Out<'_, Self>,
    ) {
        let shared = &mut self.shared;
        // Only these show that a peer is back. Any other message may be a late one of the run that has stopped.
        if matches!(
            notice,
            Notice::ClockProbe { .. } | Notice::StopReply { is_stopping: false, .. }
        ) && shared.peers.stopping_until.remove(&from).is_some()
        {
            self.slots.forget_led_by(from);
        }
        match notice {
            Notice::ClockProbe { sent } => self.slots.on_clock_probe(from, sent, shared),
            Notice::ClockReply(reply) => self.slots.on_clock_reply(from, reply, shared, out),
            Notice::Listener { group, listener } => self.slots.await_listener(group, listener),
            Notice::Stopping => {
                shared.peers.on_stopping(config, from);
                let is_finished = !self.slots.has_write_in_flight_to(from);
                let is_stopping = self.drain.is_some();
                shared.outbox.push_notice(from, Notice::StopReply { is_finished, is_stopping });
            }
            Notice::StopReply { is_finished, .. } => {
                if let Some(drain) = &mut self.drain {
                    drain.on_reply(from, is_finished);
                }
            }
        }
    }
}
