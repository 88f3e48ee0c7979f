//! The unit in which nodes exchange messages.

use std::num::NonZeroU64;

use bytes::Bytes;
use quorate_core::{GroupId, UnixMillis};
use quorate_raft::{self as raft, Index};

use crate::clock::ProbeReply;
use crate::router::Relay;

/// Longer requests gain little from sharing a message.
const SHORT_FORWARD_BYTES: usize = 4 << 10;

/// What one node says to another in one go.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Envelope {
    /// In order, each with the group it belongs to.
    pub messages: Vec<(GroupId, raft::Message)>,
    /// Forwarded requests, and their answers.
    pub relays: Vec<Relay>,
    /// Messages about the nodes themselves.
    pub notices: Vec<Notice>,
    /// The parts that belong to sampled traces. The process adds them as the envelope leaves; the node only passes them on.
    pub traced: Vec<Traced>,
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

    /// Whether it is only a heartbeat between two nodes.
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.relays.is_empty() && self.notices.is_empty()
    }

    /// Whether a traced part may be in this envelope.
    pub(crate) fn has(&self, part: TracedPart) -> bool {
        match part {
            TracedPart::Forward(id) => {
                self.relays.iter().any(|relay| matches!(relay, Relay::Forward(it) if it.id == id))
            }
            TracedPart::Entry(group, _) | TracedPart::ReadIndex(group, _) => {
                self.messages.iter().any(|it| it.0 == group)
            }
        }
    }

    /// Whether it only takes a few bytes of requests to a leader: proposals, questions for a read index, or routed commands.
    pub fn is_short_forward(&self) -> bool {
        let messages = self.messages.iter().map(|(_, it)| {
            matches!(it, raft::Message::Submit(_) | raft::Message::ReadIndex { .. })
                .then(|| it.payload_bytes())
        });
        let relays = self
            .relays
            .iter()
            .map(|it| matches!(it, Relay::Forward(_)).then(|| it.payload_bytes()));
        let bytes: Option<usize> = messages.chain(relays).sum();
        bytes.is_some_and(|bytes| bytes <= SHORT_FORWARD_BYTES)
            && !self.is_empty()
            && self.notices.is_empty()
            && self.traced.is_empty()
    }

    /// Adds the requests of a later [short forward](Envelope::is_short_forward).
    pub fn merge_forward(&mut self, later: Envelope) {
        self.messages.extend(later.messages);
        self.relays.extend(later.relays);
    }

    /// Whether it may take long on its way: see [`raft::Message::is_bulk`].
    pub fn is_bulk(&self) -> bool {
        self.messages.iter().any(|(_, message)| message.is_bulk())
            || self.relays.iter().any(Relay::is_bulk)
    }
}

/// Says that a part of an envelope belongs to a trace. Versions that do not know traces skip it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Traced {
    /// The part.
    pub part: TracedPart,
    /// The trace's id.
    pub trace: [u8; 16],
    /// The sender's span, which is the parent of the receiver's.
    pub span: NonZeroU64,
}

/// A part of an envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TracedPart {
    /// The [`Relay::Forward`] with this id.
    Forward(u64),
    /// The entry or the submitted proposal with this origin.
    Entry(GroupId, raft::Origin),
    /// The question for a read index with this ticket.
    ReadIndex(GroupId, raft::Ticket),
}

/// A message between nodes that is no part of Raft. Versions that do not know notices skip them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Notice {
    /// Asks for the receiver's clocks. A stopping node sends none.
    ClockProbe {
        /// The sender's steady time.
        sent: UnixMillis,
    },
    /// Answers a probe.
    ClockReply(ProbeReply),
    /// An event loop of the sender is [busy](crate::host::busy) with a long turn.
    Busy,
    /// The sender is about to stop.
    Stopping {
        /// The run that ends; earlier versions do not say.
        run: Option<u64>,
    },
    /// Answers [`Notice::Stopping`]: the sender forwards no new write to the receiver.
    StopReply {
        /// Whether the sender has the outcomes of all writes that it has forwarded there.
        is_finished: bool,
        /// Whether the sender is stopping too.
        is_stopping: bool,
    },
    /// The sender is about to transfer the leadership of a shard, and a listener to its events will follow it.
    Listener {
        /// The shard.
        group: GroupId,
        /// The listener's name.
        listener: u64,
    },
    /// The sender leads a shard.
    Leading {
        /// The shard.
        group: GroupId,
        /// The term.
        term: u64,
        /// The commit index.
        commit: Index,
    },
    /// Asks for [`Notice::Leading`].
    WhoLeads {
        /// The shard.
        group: GroupId,
    },
    /// The sender's replica knows no leader, and not all members: it is new, or has lost its log. Or its event loop is stalled.
    Leaderless {
        /// The shard.
        group: GroupId,
    },
    /// The sender is about to send an incremental or a resumable snapshot, and asks for [`Notice::Holds`].
    WhatIsHeld {
        /// The shard.
        group: GroupId,
    },
    /// The parts of a state that the sender need not be sent.
    Holds {
        /// The shard.
        group: GroupId,
        /// See [`Storage::held`](crate::model::Storage::held).
        held: Bytes,
    },
    /// A message between the guest machines of two nodes. Since level 12.
    Guest {
        /// It is in their own encoding.
        message: Bytes,
    },
}
