//! Hands the messages of peers to the *sibling* that they concern: another event loop of this node.
//!
//! A loop sends on its own connections, and does not know the layouts of its peers. So the loop that reads a message may not be
//! the loop of its group. Between nodes with equal layouts it always is.
//!
//! | input | goes to |
//! |---|---|
//! | a message about a group | the group's loop, or each sibling if the directory lacks the group |
//! | the answer to a request | the loop that the request's id names |
//! | an empty heartbeat, or a broken connection | also each sibling that was handed messages of that peer |
//! | the notice of a planned stop | each loop in turn, and the last loop replies for all |
//! | the reply to that notice, or a clock reply that this loop does not need | also each sibling |
//!
//! The process carries a batch at a time to each sibling, in order. A full queue loses messages, as a connection may.

use std::any::Any;

use quorate_core::{GroupId, NodeId, RequestId, SortedMap, SortedSet};

use super::{Context, Host, Owners};
use crate::directory::RANGE_GROUPS;
use crate::router::Relay;
use crate::{Envelope, EventLoop, GUEST, LoopLayout, Notice, layout};

/// The names of the deliberate bugs that show between nodes with different layouts.
pub const MUTANTS: &[&str] = &["hands_nothing_over"];

/// The queues of one loop share so many bytes evenly, or fewer in a small memory budget.
const QUEUED_BYTES_MAX: usize = 32 << 20;
/// The queues may take so many times the loop's memory for kept replies.
const QUEUED_PER_KEPT_BYTE: usize = 4;
/// A full queue still has some room for short inputs, so that long entries do not displace heartbeats and answers.
const SHORT_INPUT_BYTES: usize = 4 << 10;
const SHORT_ROOM_BYTES: usize = 256 << 10;
/// About the memory of one message without its payload.
const PART_BYTES: usize = 256;

/// An input that a sibling has passed on.
pub enum Handover {
    /// Parts of a peer's envelope.
    Envelope(NodeId, Envelope),
    /// The connection with a peer has broken.
    Lost(NodeId),
    /// An input for [`Context::on_sibling_news`].
    News(NodeId, PeerNews),
    /// A data model's own message. It is never lost.
    Model(Box<dyn Any + Send>),
}

/// What a sibling has learnt from a peer.
pub enum PeerNews {
    /// Messages about groups that the sibling's directory lacks.
    Strays(Envelope),
    /// The peer has begun a planned stop.
    Stopping(StopRound),
    /// The peer is back from a planned stop.
    Back,
}

/// A peer's [`Notice::Stopping`] on its way through all loops.
#[derive(Clone, Copy)]
pub struct StopRound {
    /// The loop that has read the notice.
    pub(super) first: EventLoop,
    pub(super) run: Option<u64>,
    /// Whether the loops so far have the outcomes of their writes.
    pub(super) is_finished: bool,
}

#[derive(Default)]
pub(super) struct Siblings {
    /// A sibling has a queue once it runs.
    queues: SortedMap<EventLoop, Queue>,
    /// The share of each queue. A queue below its share takes one more envelope of any size.
    share_bytes: usize,
    /// Whether some queue may have both inputs and a poll.
    is_due: bool,
}

#[derive(Default)]
struct Queue {
    /// The request of the process that waits for the next batch.
    poll: Option<RequestId>,
    inputs: Vec<Handover>,
    bytes: usize,
    /// The short inputs that have come since the queue is full.
    short_bytes: usize,
    /// The peers that the sibling hears through this loop.
    peers: SortedSet<NodeId>,
}

/// The parts of one envelope for each sibling, and whether they are strays.
type Parts = SortedMap<(EventLoop, bool), Envelope>;

impl Siblings {
    fn push(&mut self, to: EventLoop, input: Handover) {
        let Some(queue) = self.queues.get_mut(&to) else { return };
        let bytes = match &input {
            Handover::Envelope(_, it) | Handover::News(_, PeerNews::Strays(it)) => bytes_of(it),
            _ => 0,
        };
        let is_short = bytes <= SHORT_INPUT_BYTES;
        let (used, limit) = match is_short && queue.bytes > self.share_bytes {
            true => (&mut queue.short_bytes, SHORT_ROOM_BYTES),
            false => (&mut queue.bytes, self.share_bytes),
        };
        if *used <= limit || matches!(input, Handover::Model(_)) {
            *used += bytes + PART_BYTES;
            queue.inputs.push(input);
            self.is_due = true;
        }
    }

    fn push_to_each(&mut self, is_for: &dyn Fn(&Queue) -> bool, input: &dyn Fn() -> Handover) {
        let queues = self.queues.iter().filter(|(_, queue)| is_for(queue));
        for to in Vec::from_iter(queues.map(|(to, _)| *to)) {
            self.push(to, input());
        }
    }
}

impl Host {
    /// The process waits for the next inputs for a sibling. [`Host::take_handovers`] gives the answer.
    pub fn await_handovers(&mut self, id: RequestId, to: EventLoop) {
        self.siblings.queues.entry(to).or_default().poll = Some(id);
        let bytes = self.config.memory.reply_bytes_max.saturating_mul(QUEUED_PER_KEPT_BYTE);
        self.siblings.share_bytes = bytes.min(QUEUED_BYTES_MAX) / self.siblings.queues.len();
        self.siblings.is_due = true;
    }

    /// A batch that the process waits for. The node repeats this at the end of each step until there is none.
    pub fn take_handovers(&mut self) -> Option<(RequestId, Vec<Handover>)> {
        let Siblings { queues, is_due, .. } = &mut self.siblings;
        std::mem::take(is_due).then_some(())?;
        let queue = queues.values_mut().find(|it| it.poll.is_some() && !it.inputs.is_empty())?;
        (*is_due, queue.bytes, queue.short_bytes) = (true, 0, 0);
        Some((queue.poll.take()?, std::mem::take(&mut queue.inputs)))
    }

    /// Sends a data model's message to a sibling. Returns false if that loop does not run yet.
    pub fn hand_to(&mut self, to: EventLoop, message: Box<dyn Any + Send>) -> bool {
        self.siblings.push(to, Handover::Model(message));
        self.siblings.queues.contains_key(&to)
    }

    /// Tells the siblings that hear a peer through this loop that its connection has broken.
    pub fn hand_over_loss(&mut self, peer: NodeId) {
        self.siblings.push_to_each(&|it| it.peers.contains(&peer), &|| Handover::Lost(peer));
        for queue in self.siblings.queues.values_mut() {
            queue.peers.remove(&peer);
        }
    }

    /// Takes the parts that belong to siblings out of an envelope that a connection has brought.
    pub fn hand_over(&mut self, owners: &Owners<'_>, from: NodeId, envelope: &mut Envelope) {
        if !self.hands_over() {
            return;
        }
        let mut parts = Parts::new();
        self.copy_node_wide(from, envelope, &mut parts);
        envelope.messages.retain(|part| {
            is_hosted(owners, part.0)
                || self.sort(part.0, &mut parts, &|it| it.messages.push(part.clone()))
        });
        envelope.relays.retain(|relay| match relay.group() {
            Some(group) => {
                is_hosted(owners, group)
                    || self.sort(group, &mut parts, &|it| it.relays.push(relay.clone()))
            }
            None if relay.asking_loop() == self.config.event_loop => true,
            None => {
                parts.entry((relay.asking_loop(), false)).or_default().relays.push(relay.clone());
                false
            }
        });
        envelope.notices.retain(|notice| {
            let group = group_of(notice).filter(|group| !is_hosted(owners, *group));
            group.is_none_or(|group| {
                self.sort(group, &mut parts, &|it| it.notices.push(notice.clone()))
            })
        });
        for ((to, is_stray), mut part) in parts {
            part.arrived_at_ms = envelope.arrived_at_ms;
            part.traced = envelope.traced.iter().filter(|it| part.has(it.part)).copied().collect();
            if is_stray {
                self.siblings.push(to, Handover::News(from, PeerNews::Strays(part)));
            } else if let Some(queue) = self.siblings.queues.get_mut(&to) {
                // A late clock reply must not start a flow of heartbeats between equal layouts.
                let is_clock = part.messages.is_empty()
                    && part.relays.is_empty()
                    && matches!(part.notices[..], [Notice::ClockReply(_)]);
                queue.peers.extend((!is_clock).then_some(from));
                self.siblings.push(to, Handover::Envelope(from, part));
            }
        }
    }

    /// Tells the other replicas of a stalled sibling's shards that this node does not lead them. A peer with another layout
    /// may hear this node's other loops, so its sleeping followers would not miss their leader.
    pub fn announce_stall(&mut self, stalled: EventLoop) {
        let (me, directory) = (self.config.raft.me, self.directory.clone());
        if !self.hands_over() || self.is_excused(me) {
            return;
        }
        for keyspace in directory.keyspaces() {
            for shard in keyspace.shards.iter().filter(|it| it.is_at(me)) {
                if self.loop_of(keyspace.kind, shard) == Some(stalled) {
                    for peer in shard.nodes().filter(|it| *it != me) {
                        self.notify(peer, Notice::Leaderless { group: shard.group() });
                    }
                }
            }
        }
    }

    fn hands_over(&self) -> bool {
        !self.siblings.queues.is_empty()
            && (self.root.level >= layout::LEVEL
                || matches!(self.layout, Some(LoopLayout::Own { .. })))
            && !self.config.mutants().has("hands_nothing_over")
    }

    /// Copies what an envelope says about the peer itself.
    fn copy_node_wide(&mut self, from: NodeId, envelope: &Envelope, parts: &mut Parts) {
        if envelope.is_empty() {
            let heartbeat = || Handover::Envelope(from, Envelope { unread: 0, ..envelope.clone() });
            self.siblings.push_to_each(&|it| it.peers.contains(&from), &heartbeat);
        }
        for notice in &envelope.notices {
            match notice {
                Notice::ClockProbe { .. } if self.peers.is_stopping(from) => {
                    self.siblings.push_to_each(&|_| true, &|| Handover::News(from, PeerNews::Back));
                }
                Notice::ClockReply(_) if self.clock().needs_probe(from) => {}
                // All loops have the same steady time, so each can use the reply to a sibling's probe.
                Notice::ClockReply(_) | Notice::StopReply { .. } => {
                    for to in self.siblings.queues.keys() {
                        parts.entry((*to, false)).or_default().notices.push(notice.clone());
                    }
                }
                _ => {}
            }
        }
    }

    /// Adds a part about a group without a replica here to the envelopes of its loops. Returns whether this loop takes it.
    fn sort(&self, group: GroupId, parts: &mut Parts, add: &dyn Fn(&mut Envelope)) -> bool {
        let Some(layout) = &self.layout else { return true };
        match layout.of_group(&self.directory, group) {
            Some(to) if to == self.config.event_loop => true,
            Some(to) => {
                add(parts.entry((to, false)).or_default());
                false
            }
            // A replica runs although the node's copy of root is behind or damaged. This loop may answer a request meanwhile: it
            // denies no write for a term that it has not led.
            None => {
                let may_be_first =
                    *layout == LoopLayout::Uniform || RANGE_GROUPS.contains(&group.0);
                let siblings = self.siblings.queues.keys();
                for to in siblings.filter(|to| may_be_first || **to != EventLoop::FIRST) {
                    add(parts.entry((*to, true)).or_default());
                }
                true
            }
        }
    }
}

impl Context<'_> {
    /// Takes what a sibling has learnt from a peer. Returns the messages that the node is to deliver.
    pub fn on_sibling_news(
        &mut self,
        owners: &Owners<'_>,
        peer: NodeId,
        news: PeerNews,
    ) -> Option<Envelope> {
        match news {
            PeerNews::Strays(mut envelope) => {
                let is_here = |group| is_hosted(owners, group);
                envelope.messages.retain(|(group, _)| is_here(*group));
                envelope.relays.retain(|relay| relay.group().is_some_and(is_here));
                envelope.notices.retain(|notice| group_of(notice).is_some_and(is_here));
                return Some(envelope).filter(|it| !it.is_empty());
            }
            PeerNews::Stopping(round) => self.on_stopping(owners, peer, round),
            PeerNews::Back => self.host.on_back(peer),
        }
        None
    }

    /// Notes that a peer is stopping. Any loop here may have sent it a write, so all loops are asked before one replies.
    pub(super) fn on_stopping(&mut self, owners: &Owners<'_>, peer: NodeId, mut round: StopRound) {
        let host = &mut *self.host;
        host.peers.on_stopping(&host.config, peer, round.run);
        round.is_finished &= !owners.iter().any(|owner| owner.has_write_in_flight_to(peer));
        let turn = |it: &EventLoop| it.0.wrapping_sub(round.first.0);
        let later = host
            .siblings
            .queues
            .keys()
            .copied()
            .filter(|it| turn(it) > turn(&host.config.event_loop));
        match later.min_by_key(turn).filter(|_| host.hands_over()) {
            Some(next) => host.siblings.push(next, Handover::News(peer, PeerNews::Stopping(round))),
            None => {
                let (is_finished, is_stopping) = (round.is_finished, host.drain.is_some());
                host.notify(peer, Notice::StopReply { is_finished, is_stopping });
            }
        }
    }
}

fn is_hosted(owners: &Owners<'_>, group: GroupId) -> bool {
    owners.iter().any(|owner| owner.raft(group).is_some())
}

/// None if the notice is about its sender as a whole.
fn group_of(notice: &Notice) -> Option<GroupId> {
    match notice {
        Notice::Listener { group, .. }
        | Notice::Leading { group, .. }
        | Notice::WhoLeads { group }
        | Notice::Leaderless { group }
        | Notice::WhatIsHeld { group }
        | Notice::Holds { group, .. } => Some(*group),
        Notice::Guest { .. } => Some(GUEST),
        Notice::Busy
        | Notice::ClockProbe { .. }
        | Notice::ClockReply(_)
        | Notice::Stopping { .. }
        | Notice::StopReply { .. } => None,
    }
}

fn bytes_of(envelope: &Envelope) -> usize {
    let messages = envelope.messages.iter().map(|(_, message)| message.payload_bytes());
    let notices = envelope.notices.iter().map(|notice| match notice {
        Notice::Guest { message: bytes } | Notice::Holds { held: bytes, .. } => bytes.len(),
        _ => 0,
    });
    let relays = envelope.relays.iter().map(Relay::payload_bytes);
    messages.chain(relays).chain(notices).map(|bytes| bytes + PART_BYTES).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_is_full_of_long_messages_still_takes_a_broken_connection() {
        let (to, peer) = (EventLoop(1), NodeId(2));
        let queues = [(to, Queue::default())].into();
        let mut siblings = Siblings { queues, share_bytes: 1, is_due: false };
        for _ in 0..2 {
            let notices = vec![Notice::Guest { message: vec![0_u8; 1 << 20].into() }];
            siblings
                .push(to, Handover::Envelope(peer, Envelope { notices, ..Envelope::default() }));
        }
        siblings.push(to, Handover::Lost(peer));
        let inputs = &siblings.queues[&to].inputs[..];
        assert!(matches!(inputs, [Handover::Envelope(..), Handover::Lost(_)]));
    }
}
