//! The leader's side of a shard's [feed](quorate_redis::feed): long polls for events, and answers that wait for a listener.
//!
//! A listener's request is kept until there are events, or for some ticks. It takes no step of Raft, so a shard with listeners
//! can sleep. A leader need not prove that it still leads: the next one replays what the listener lacks (`audience.rs`).
//!
//! The answer to a command that has published is held until the listeners have received the message. So the publisher's next
//! message comes later, even through another shard. No answer waits for a dropped listener, whose node
//! [checks the order](quorate_redis::publish_order) itself.
//!
//! The answer to any other write waits only for the listeners of the node that sent it. A client's own node then knows of the
//! change when the client does, and a dead node holds up no such write.
//!
//! A listener *catches up* by naming the topic of changes again. Its next complete delivery then has the changes of all writes
//! that a client can have seen, including those of the transactions that are only prepared here.
//!
//! Only answers to clients are held. The next round of scripts, and the writes behind it, do not wait for a listener.
//!
//! In a standby, each mirror of a shard serves listeners, and its feed counts the entries of the source's log.

use std::borrow::Cow;

use bytes::Bytes;
use quorate_core::{GroupId, Mutants, NodeId, RequestId, SortedMap};
use quorate_multiraft::host::Peers;
use quorate_multiraft::wire::decode_snapshot;
use quorate_multiraft::{Config, Context};
use quorate_raft::Index;
use quorate_redis::cross_shard::TransactionId;
use quorate_redis::feed::{Feed, Receipt};
use quorate_redis::message::{Cursor, Listen, Message, Topic};
use quorate_redis::{Command, Reply, Slot, Store};

use crate::transfer::Transfer;
use crate::{Answer, SlotShard, Slots};

/// For how many ticks a request is kept. That should be less than the time after which its sender takes it for late.
const POLL_TICKS: u32 = 2;
/// After how many ticks without a request a listener is dropped.
const LEASE_TICKS: u32 = 30;
/// After how many ticks without topics a listener's node leaves the audience. Clients often subscribe again right away.
const LEAVING_TICKS: u32 = 10;

/// What a leader has for its listeners, beside the feed in its store.
#[derive(Default)]
pub(crate) struct Feeds {
    listeners: SortedMap<u64, Listener>,
    /// Who has got events of the commands that were applied and are not answered yet.
    receipts: SortedMap<RequestId, Vec<Receipt>>,
    /// The same of the last round of scripts, until its clients are answered.
    pub(crate) of_round: Vec<Receipt>,
    /// The answers that wait for listeners.
    held: Vec<(RequestId, Answer, Vec<Receipt>)>,
}

struct Listener {
    node: Option<NodeId>,
    slot: Slot,
    /// Its request that waits for events.
    poll: Option<RequestId>,
    /// The feed's index when it last asked.
    asked_at: u64,
    /// It has all events up to this entry.
    acknowledged: Index,
    /// Whether its catch-up has had to wait for a transaction, so that it still needs a complete delivery.
    is_catching_up: bool,
    /// Whether its request waits until its node is in the audience. From then on its subscriptions outlive this leader.
    is_enrolling: bool,
    /// How many ticks ago it last asked.
    ticks: u32,
}

impl Feeds {
    /// Notes who has got events of a command that is to be answered here.
    pub(crate) fn note(&mut self, id: RequestId, receipts: Vec<Receipt>) {
        if !receipts.is_empty() {
            self.receipts.insert(id, receipts);
        }
    }

    /// Whether a request was executed, and its answer waits for listeners.
    pub(crate) fn holds(&self, id: RequestId) -> bool {
        self.held.iter().any(|(held, ..)| *held == id)
    }

    /// The listeners that will register at the next leader, and how far each has acknowledged the log.
    pub(crate) fn staying(&self, feed: &Feed, peers: &Peers) -> Vec<(u64, Index)> {
        let staying = self.listeners.iter().filter(|(name, listener)| {
            feed.is_subscribed(**name) && listener.node.is_some_and(|node| !peers.is_stopping(node))
        });
        staying.map(|(name, listener)| (*name, listener.acknowledged)).collect()
    }

    /// The nodes whose listeners have topics, and whether they track keys.
    pub(crate) fn subscribed(&self, feed: &Feed) -> SortedMap<NodeId, bool> {
        let mut nodes = SortedMap::new();
        for (name, listener) in &self.listeners {
            if let Some(node) = listener.node.filter(|_| feed.is_subscribed(*name)) {
                *nodes.entry(node).or_default() |= feed.tracks(*name);
            }
        }
        nodes
    }

    /// Whether a node has ended its last subscription some time ago.
    pub(crate) fn has_left(&self, node: NodeId, feed: &Feed) -> bool {
        self.listeners.iter().any(|(name, listener)| {
            listener.node == Some(node) && listener.ticks >= LEAVING_TICKS && feed.has_ended(*name)
        })
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.listeners.is_empty() && self.receipts.is_empty() && self.held.is_empty()
    }
}

fn answer(replica: &mut SlotShard, id: RequestId, reply: Reply) {
    replica.answers().push((id, Ok(reply)));
}

/// Whether all replicas keep the events that a listener may need again.
fn is_enrolled(store: &Store, listener: u64, node: Option<NodeId>) -> bool {
    let needs_changes = store.feed().tracks(listener);
    let covers = |(member, tracks)| Some(member) == node && (tracks || !needs_changes);
    !store.feed().is_subscribed(listener) || store.audience().members().any(covers)
}

/// Tells the feed how far the log is applied, and in which term this replica leads.
fn update_feed(replica: &mut SlotShard, config: &Config) {
    if config.is_standby {
        let store = &mut replica.state.store;
        let source = decode_snapshot(Bytes::copy_from_slice(store.applied()));
        let feed = store.feed_mut();
        feed.set_mirror(true);
        feed.skip_to(source.map_or(0, |it| it.index.0));
        // The mirrors of a shard have equal terms, and none must accept the registration of another.
        return feed.lead_in(config.raft.me.0);
    }
    let term = if replica.raft.is_leader() { replica.raft.term().0 } else { 0 };
    let (applied, feed) = (replica.applied(), replica.state.store.feed_mut());
    feed.skip_to(applied.0);
    feed.lead_in(term);
}

/// The transactions that a catch-up waits for. A leader transfer needs complete deliveries, and flushes the caches anyway.
fn prepared(replica: &SlotShard) -> Vec<TransactionId> {
    let sets = replica.state.store.journal().prepared();
    sets.filter(|_| replica.state.transfer.is_none()).map(|set| set.id).collect()
}

/// Drops some listeners. Their requests, and the answers that wait for them, are answered next.
fn drop_listeners(replica: &mut SlotShard, is_gone: impl Fn(&Listener) -> bool) {
    let feed = replica.state.store.feed_mut();
    replica.state.feeds.listeners.retain(|name, listener| {
        if is_gone(listener) {
            feed.drop_listener(*name);
        }
        !is_gone(listener) || listener.poll.is_some()
    });
}

impl Slots {
    /// Takes a listener's request, if it is one.
    pub(crate) fn listen(
        &mut self,
        group: GroupId,
        id: RequestId,
        command: &Command,
        cx: &mut Context<'_>,
    ) -> bool {
        let Some(Message::Listen(request)) = command.as_message() else { return false };
        let node = self.sender_of(id);
        let keeps_audience = self.keeps_audience(cx.host) && !self.config.is_standby;
        // The next transfer would wait for such a listener in vain.
        let has_stopped = node.is_some_and(|node| self.has_stopped(node, cx.host.peers()));
        let Some(replica) = self.shards.get_mut(group) else { return true };
        let request = &*mutate(request, replica.applied(), self.config.mutants());
        update_feed(replica, &self.config);
        // The transferee would not wait for a listener that registers now.
        let is_late = request.registration.is_none()
            && replica.raft.is_transferring_leadership()
            && !self.config.mutants().has("registers_during_a_transfer");
        // A new leader may have yet to apply messages that were published before this request.
        let is_ready = replica.has_caught_up() && !is_late && !has_stopped;
        if request.topics.iter().any(|(topic, _)| *topic == Topic::CHANGES) {
            let prepared = prepared(replica);
            replica.state.store.feed_mut().await_transactions(request.listener, prepared);
        }
        let reply = if is_ready { replica.state.store.listen(request) } else { Some(Reply::Done) };
        let is_taken = matches!(reply, None | Some(Reply::Value(_)));
        let is_enrolling = keeps_audience
            && matches!(reply, Some(Reply::Value(_)))
            && !request.topics.is_empty()
            && !is_enrolled(&replica.state.store, request.listener, node);
        let reply = reply.filter(|_| !is_enrolling);
        if is_taken {
            let poll = reply.is_none().then_some(id);
            let acknowledged = Index(request.complete_upto.unwrap_or(0));
            let known = replica.state.feeds.listeners.get(&request.listener);
            let is_catching_up = known.is_some_and(|it| it.is_catching_up)
                || replica.state.store.feed().awaits_transactions(request.listener);
            let listener = Listener {
                node,
                slot: request.slot,
                poll,
                asked_at: replica.state.store.feed().index(),
                acknowledged,
                is_catching_up,
                is_enrolling,
                ticks: 0,
            };
            let before = replica.state.feeds.listeners.insert(request.listener, listener);
            if let Some(superseded) = before.and_then(|listener| listener.poll) {
                answer(replica, superseded, Reply::Done);
            }
        }
        if let Some(reply) = reply {
            answer(replica, id, reply);
        }
        if let Some(node) = node.filter(|_| is_taken) {
            self.note_arrival(group, node);
        }
        if is_enrolling {
            self.propose_audience(group, cx);
        }
        self.shards.wake(group);
        self.take_answers(group, cx);
        self.continue_transfer(group, cx);
        true
    }

    /// Holds back the answers that must wait for listeners, and adds those that are due.
    pub(crate) fn answer_feeds(&mut self, group: GroupId, peers: &Peers) {
        let Some(replica) = self.shards.get_mut(group) else { return };
        if replica.state.feeds.is_idle() {
            return;
        }
        update_feed(replica, &self.config);
        if replica.state.feeds.listeners.values().any(|it| it.is_catching_up) {
            let prepared = prepared(replica);
            replica.state.store.feed_mut().retain_transactions(&prepared);
        }
        let receipts = std::mem::take(&mut replica.state.feeds.receipts);
        let senders =
            receipts.keys().map(|id| (*id, self.sender_of(*id))).collect::<SortedMap<_, _>>();
        let awaits_audience = self.awaits_audience(group, peers);
        let Some(replica) = self.shards.get_mut(group) else { return };
        let (applied, (_, state, answers)) = (replica.applied(), replica.parts());
        let (store, Feeds { listeners, held, .. }) = (&state.store, &mut state.feeds);
        for (id, response) in answers.extract_if(.., |(id, _)| receipts.contains_key(id)) {
            let is_awaited = |receipt: &&Receipt| {
                let listener = listeners.get(&receipt.listener);
                let is_senders = listener.is_some_and(|it| it.node == senders[&id]);
                (receipt.has_message && !self.config.mutants().has("answers_before_delivery"))
                    || (is_senders && !self.config.mutants().has("answers_before_invalidation"))
            };
            held.push((id, response, receipts[&id].iter().filter(is_awaited).copied().collect()));
        }
        let is_flushing = state.transfer.as_ref().is_some_and(Transfer::is_flushing);
        for (name, listener) in listeners {
            let is_waiting = store.feed().awaits_transactions(*name);
            let is_due = listener.ticks > POLL_TICKS
                || match listener.is_enrolling {
                    true => is_enrolled(store, *name, listener.node),
                    false => {
                        (listener.is_catching_up && !is_waiting) || store.feed().has_news(*name)
                    }
                }
                || (is_flushing && listener.acknowledged < applied);
            if let Some(id) = listener.poll.take_if(|_| is_due) {
                listener.is_catching_up = is_waiting;
                // The listener's member may not have this restore point yet. Its next request waits until both have the same.
                let is_early = self.config.is_standby
                    && listener.asked_at != store.feed().index()
                    && store.feed().has_news(*name);
                let reply =
                    if is_early { Reply::Done } else { store.deliver(*name, listener.slot) };
                answers.push((id, Ok(reply)));
            }
        }
        // A listener that registers again gets messages for which there is no receipt.
        let is_incomplete = awaits_audience || store.feed().is_replaying();
        let is_received = |receipt: &Receipt| {
            store.feed().is_received(receipt) && !(receipt.has_message && is_incomplete)
        };
        let released = held.extract_if(.., |(_, _, receipts)| receipts.iter().all(is_received));
        answers.extend(released.map(|(id, response, _)| (id, response)));
    }

    /// Drops the listeners that have not asked for long. Returns whether there are others.
    pub(crate) fn age_feeds(&mut self, group: GroupId) -> bool {
        let Some(replica) = self.shards.get_mut(group) else { return false };
        replica.state.feeds.listeners.values_mut().for_each(|listener| listener.ticks += 1);
        drop_listeners(replica, |listener| listener.ticks > LEASE_TICKS);
        !replica.state.feeds.is_idle()
    }

    /// The connection with a peer has broken. Publishers do not wait until the leases of its listeners end.
    pub fn drop_listeners_of(&mut self, peer: NodeId) {
        self.note_gone(peer);
        for group in self.shards.busy().map(|(group, _)| group).collect::<Vec<_>>() {
            if let Some(replica) = self.shards.get_mut(group) {
                drop_listeners(replica, |listener| listener.node == Some(peer));
            }
        }
    }

    /// Whether a node listens to a shard that is led from here. Expired keys are then removed at each tick.
    pub(crate) fn has_listeners(&self) -> bool {
        self.shards.busy().any(|(_, replica)| replica.state.store.feed().has_listeners())
    }
}

/// A request as a leader with a deliberate bug reads it.
fn mutate(request: &Listen, applied: Index, mutants: Mutants) -> Cow<'_, Listen> {
    let mut read = Cow::Borrowed(request);
    let registers_again = request.registration.is_none() && request.complete_upto.is_some();
    if mutants.has("hides_a_gap") && registers_again {
        read.to_mut().complete_upto = Some(applied.0);
    }
    if mutants.has("replays_nothing") && registers_again {
        read.to_mut().cursor = Some(Cursor::behind(applied.0));
    }
    if mutants.has("replays_an_entry_twice") && registers_again {
        let earlier = |it: Cursor| Cursor::behind(it.entry.max(2) - 1);
        read.to_mut().cursor = request.cursor.map(earlier);
    }
    if mutants.has("forgets_tracking_after_failover") && registers_again {
        read.to_mut().topics.retain(|(topic, _)| *topic != Topic::CHANGES);
    }
    if mutants.has("drops_undelivered_events") {
        read.to_mut().received = u64::MAX;
    }
    if mutants.has("repeats_delivered_events") {
        read.to_mut().received = request.received.saturating_sub(1);
    }
    read
}
