//! The leader's side of a shard's [feed](quorate_redis::feed): long polls for events, and answers that wait for a listener.
//!
//! A listener's request is kept until there are events, or for some looks. It takes no step of Raft, so a shard with listeners
//! can sleep. A leader need not prove that it still leads: the next one tells the listener whether it has missed a message.
//!
//! The answer to a command that has published is held until the listeners have received the message. So the publisher's next
//! message comes later, even through another shard. The answer to any other write waits only for the listeners of the node that
//! sent it. A client's own node then knows of the change when the client does, and a dead node holds up no such write.
//!
//! Only answers to clients are held. The next round of scripts, and the writes behind it, do not wait for a listener.

use std::collections::BTreeMap;

use quorate_core::{GroupId, NodeId, Out, RequestId};
use quorate_engine::Engine;
use quorate_raft::Index;
use quorate_redis::feed::{Feed, Receipt};
use quorate_redis::message::Message;
use quorate_redis::{Command, Reply, Slot};

use super::transfer::Transfer;
use super::{SlotShard, Slots};
use crate::effects::Shared;
use crate::node::Node;
use crate::peers::Peers;
use crate::service::NodeResponse;

/// For how many regular looks a request is kept. That should be less than the time after which its sender asks again by itself.
const POLL_LOOKS: u32 = 2;
/// After how many regular looks without a request a listener is dropped.
const LEASE_LOOKS: u32 = 30;

/// What a leader has for its listeners, beside the feed in its store.
#[derive(Default)]
pub(super) struct Feeds {
    listeners: BTreeMap<u64, Listener>,
    /// Who has got events of the commands that were applied and are not answered yet.
    receipts: BTreeMap<RequestId, Vec<Receipt>>,
    /// The same of the last round of scripts, until its clients are answered.
    pub(super) of_round: Vec<Receipt>,
    /// The answers that wait for listeners.
    held: Vec<(RequestId, NodeResponse, Vec<Receipt>)>,
}

struct Listener {
    node: Option<NodeId>,
    slot: Slot,
    /// Its request that waits for events.
    poll: Option<RequestId>,
    /// It has all events up to this entry.
    acknowledged: Index,
    /// How many looks ago it last asked.
    looks: u32,
}

impl Feeds {
    /// Notes who has got events of a command that is to be answered here.
    pub(super) fn note(&mut self, id: RequestId, receipts: Vec<Receipt>) {
        if !receipts.is_empty() {
            self.receipts.insert(id, receipts);
        }
    }

    /// Whether a request was carried out, and its answer waits for listeners.
    pub(super) fn holds(&self, id: RequestId) -> bool {
        self.held.iter().any(|(held, ..)| *held == id)
    }

    /// The listeners that will register at the next leader, and how far each has acknowledged the log.
    pub(super) fn staying(&self, feed: &Feed, peers: &Peers) -> Vec<(u64, Index)> {
        let staying = self.listeners.iter().filter(|(name, listener)| {
            feed.is_subscribed(**name) && listener.node.is_some_and(|node| !peers.is_stopping(node))
        });
        staying.map(|(name, listener)| (*name, listener.acknowledged)).collect()
    }

    fn is_idle(&self) -> bool {
        self.listeners.is_empty() && self.receipts.is_empty() && self.held.is_empty()
    }
}

fn answer<E: Engine>(replica: &mut SlotShard<E>, id: RequestId, reply: Reply) {
    replica.own.answered.push((id, NodeResponse::Slot(Ok(reply))));
}

/// Tells the feed how far the log is applied, and in which term this replica leads.
fn update_feed<E: Engine>(replica: &mut SlotShard<E>) {
    let term = if replica.raft.is_leader() { replica.raft.term().0 } else { 0 };
    let feed = replica.store.feed_mut();
    feed.skip_to(replica.applied.0);
    feed.lead_in(term);
}

/// Drops some listeners. Their requests, and the answers that wait for them, are answered next.
fn drop_listeners<E: Engine>(replica: &mut SlotShard<E>, is_gone: impl Fn(&Listener) -> bool) {
    let feed = replica.store.feed_mut();
    replica.own.feeds.listeners.retain(|name, listener| {
        if is_gone(listener) {
            feed.drop_listener(*name);
        }
        !is_gone(listener) || listener.poll.is_some()
    });
}

impl<E: Engine> Slots<E> {
    /// Takes a listener's request, if it is one.
    pub(super) fn listen(
        &mut self,
        group: GroupId,
        id: RequestId,
        command: &Command,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) -> bool {
        let Some(Message::Listen(request)) = command.as_message() else { return false };
        let node = self.sender_of(id);
        let Some(replica) = self.replicas.get_mut(&group) else { return true };
        update_feed(replica);
        // A new leader may have yet to apply messages that were published before this request.
        let is_ready = replica.raft.log().term_at(replica.applied) == Some(replica.raft.term());
        let reply = if is_ready { replica.store.listen(request) } else { Some(Reply::Done) };
        if matches!(reply, None | Some(Reply::Value(_))) {
            let poll = reply.is_none().then_some(id);
            let acknowledged = Index(request.complete_upto.unwrap_or(0));
            let listener = Listener { node, slot: request.slot, poll, acknowledged, looks: 0 };
            let before = replica.own.feeds.listeners.insert(request.listener, listener);
            if let Some(superseded) = before.and_then(|listener| listener.poll) {
                answer(replica, superseded, Reply::Done);
            }
            self.busy.insert(group);
        }
        if let Some(reply) = reply {
            answer(replica, id, reply);
        }
        self.take_answers(group, shared, out);
        self.continue_transfer(group, shared, out);
        true
    }

    /// Holds back the answers that must wait for listeners, and adds those that are due.
    pub(super) fn answer_feeds(&mut self, group: GroupId) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        if replica.own.feeds.is_idle() {
            return;
        }
        update_feed(replica);
        let receipts = std::mem::take(&mut replica.own.feeds.receipts);
        let senders: BTreeMap<_, _> =
            receipts.keys().map(|id| (*id, self.sender_of(*id))).collect();
        let Some(SlotShard { store, own, applied, .. }) = self.replicas.get_mut(&group) else {
            return;
        };
        let Feeds { listeners, held, .. } = &mut own.feeds;
        for (id, response) in own.answered.extract_if(.., |(id, _)| receipts.contains_key(id)) {
            let is_awaited = |receipt: &&Receipt| {
                let listener = listeners.get(&receipt.listener);
                receipt.has_message || listener.is_some_and(|it| it.node == senders[&id])
            };
            held.push((id, response, receipts[&id].iter().filter(is_awaited).copied().collect()));
        }
        let is_flushing = own.transfer.as_ref().is_some_and(Transfer::is_flushing);
        for (name, listener) in listeners {
            let is_due = listener.looks > POLL_LOOKS
                || store.feed().has_news(*name)
                || (is_flushing && listener.acknowledged < *applied);
            if let Some(id) = listener.poll.take_if(|_| is_due) {
                let reply = store.deliver(*name, listener.slot);
                own.answered.push((id, NodeResponse::Slot(Ok(reply))));
            }
        }
        let is_received = |receipt: &Receipt| store.feed().is_received(receipt);
        let released = held.extract_if(.., |(_, _, receipts)| receipts.iter().all(is_received));
        own.answered.extend(released.map(|(id, response, _)| (id, response)));
    }

    /// Drops the listeners that have not asked for long. Returns whether there are others.
    pub(super) fn age_feeds(&mut self, group: GroupId) -> bool {
        let Some(replica) = self.replicas.get_mut(&group) else { return false };
        replica.own.feeds.listeners.values_mut().for_each(|listener| listener.looks += 1);
        drop_listeners(replica, |listener| listener.looks > LEASE_LOOKS);
        !replica.own.feeds.is_idle()
    }

    /// The connection with a peer has broken. Publishers do not wait until the leases of its listeners end.
    pub(crate) fn drop_listeners_of(&mut self, peer: NodeId) {
        for replica in self.replicas.values_mut() {
            drop_listeners(replica, |listener| listener.node == Some(peer));
        }
    }

    /// Whether a node listens to a shard that is led from here. Expired keys are then removed at each look.
    pub(super) fn has_listeners(&self) -> bool {
        let mut busy = self.busy.iter().filter_map(|group| self.replicas.get(group));
        busy.any(|replica| replica.store.feed().has_listeners())
    }
}
