//! The unit in which nodes exchange messages, and its delivery.

use quorate_core::{GroupId, Input, NodeId, Out};
use quorate_engine::Engine;
use quorate_raft as raft;
use quorate_redis::command::UnixMillis;

use crate::node::{Config, Node};
use crate::peers::Notice;
use crate::ranges;
use crate::slots::relay::Relay;

/// What one node says to another in one go.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Envelope {
    /// In order, each with the group it belongs to.
    pub messages: Vec<(GroupId, raft::Message)>,
    /// Requests to the hash keyspace that are passed on, and their answers.
    pub relays: Vec<Relay>,
    /// Messages about the nodes themselves.
    pub notices: Vec<Notice>,
    /// The receiver's [steady time](crate::clock) when it arrived. It is not sent.
    pub arrived_at_ms: u64,
    /// How many more there were that this version can't read. They are lost, as any message may be.
    pub unread: u32,
}

impl Envelope {
    /// Notes the time of its arrival, if the node needs it: for forwarded requests, for notices, and for the empty heartbeats
    /// of sleeping shards, so that their expired keys are removed.
    pub fn stamp(&mut self, unix_ms: impl FnOnce() -> u64) {
        if !self.relays.is_empty() || !self.notices.is_empty() || self.messages.is_empty() {
            self.arrived_at_ms = unix_ms();
        }
    }

    /// Whether it may take long on its way: see [`raft::Message::is_bulk`].
    pub fn is_bulk(&self) -> bool {
        self.messages.iter().any(|(_, message)| message.is_bulk())
    }
}

impl<E: Engine> Node<E> {
    pub(crate) fn on_envelope(
        &mut self,
        config: &Config,
        from: NodeId,
        envelope: Envelope,
        out: &mut Out<'_, Self>,
    ) {
        let Envelope { messages, relays, notices, arrived_at_ms, unread } = envelope;
        self.sleepers.heard(from);
        self.shared.peers.on_heard(from);
        self.slots.note_time(UnixMillis(arrived_at_ms));
        self.unread += u64::from(unread);
        let is_deaf = unread > 0 && config.mutants().has("deaf_to_newer");
        for (group, message) in messages.into_iter().filter(|_| !is_deaf) {
            // A stopping node accepts no leader transfer.
            if self.drain.is_none() || !matches!(message, raft::Message::TimeoutNow { .. }) {
                self.step_group(config, group, Input::Deliver { from, message }, out);
            }
        }
        for relay in relays {
            if ranges::is_call(&relay) {
                self.hear_call(from, relay, out);
            } else {
                self.slots.hear(from, relay, &mut self.shared, out);
            }
        }
        for notice in notices {
            self.on_notice(config, from, notice, out);
        }
    }
}
