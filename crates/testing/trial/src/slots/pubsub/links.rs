//! One node's long polls for the events of all shards.
//!
//! This stands in for the asynchronous tasks of the Redis API. Both leave the protocol to [`Listen::advance`]. Each link here
//! has all sharded channels, so none needs more before a merge.

use std::time::Duration;

use quorate_core::{NodeId, RequestId, SortedMap};
use quorate_node::Node;
use quorate_redis::message::{
    Delivery, Event, Gap, Lineage, Listen, Message, Registration, Successor, Topic,
};
use quorate_redis::{Reply, Slot, SlotRange};
use quorate_sim::{Clients, Cluster, Time};

use crate::replicas::Replicas;
use crate::slots::ask;

/// After so long, a link abandons its request and registers again.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);

/// See the module.
pub(super) struct Links {
    node: NodeId,
    name: u64,
    topics: Vec<Topic>,
    /// Rises with each subscription of a client.
    version: u64,
    by_first_slot: SortedMap<Slot, Link>,
}

struct Link {
    slots: SlotRange,
    request: Listen,
    /// The request in flight, with its version and its deadline.
    in_flight: Option<(RequestId, u64, Time)>,
    /// The newest version that the shard has confirmed.
    confirmed: u64,
    was_registered: bool,
    lineage: Lineage,
}

/// What a shard has delivered.
pub(super) struct News {
    /// The first slot of the shard.
    slot: Slot,
    /// What may have been missed before the events.
    pub(super) gap: Option<Gap>,
    /// Whether this is the link's first delivery, as after a split.
    pub(super) is_first: bool,
    /// Whether the link had listened before this registration, here or at the shard that was split.
    pub(super) is_resumed: bool,
    /// Whether the link's shard has ended in order, but its slots have changed again before the link's next request. The link
    /// cannot know what the shard in between has published.
    pub(super) is_overtaken: bool,
    pub(super) events: Vec<Event>,
}

impl News {
    /// Whether this is a link's first delivery, from a leader that has got the shard by a snapshot. Such a leader cannot know
    /// that its shard had no message since the split.
    pub(super) fn is_first_after_snapshot(&self, cluster: &Cluster<'_, Node>) -> bool {
        let mut replicas = cluster.live().flat_map(|(_, node)| node.slot_shards());
        self.is_first
            && replicas.any(|(_, it)| {
                it.raft().is_leader()
                    && it.raft().log().base().index > quorate_multiraft::FIRST_INDEX
                    && it.state.store.slots().iter().any(|own| own.contains(self.slot))
            })
    }
}

impl Links {
    /// One link for all slots, which finds the other shards as it would after splits.
    pub(super) fn new(node: NodeId, name: u64, topics: Vec<Topic>) -> Self {
        let mut links = Links { node, name, topics, version: 0, by_first_slot: SortedMap::new() };
        links.add(SlotRange { first: Slot::FIRST, last: Slot::LAST }, None, 0);
        links
    }

    /// A client subscribes. Returns the version that must be confirmed before it is answered.
    pub(super) fn subscribe(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    /// The newest version that all shards have confirmed.
    pub(super) fn confirmed(&self) -> u64 {
        self.by_first_slot.values().map(|link| link.confirmed).min().unwrap_or_default()
    }

    /// The registration for a slot, if it is with the present leader and the shard was not split, merged or replaced since.
    pub(super) fn registration(
        &self,
        slot: Slot,
        cluster: &Cluster<'_, Node>,
    ) -> Option<(Slot, Registration)> {
        let (first, link) = self.by_first_slot.range(..=slot).next_back()?;
        let registration = link.request.registration?;
        let replicas = cluster.live().flat_map(|(_, node)| node.slot_shards()).map(|(_, it)| it);
        let leaders =
            replicas.filter(|it| it.raft().is_leader() && it.state.store.slots() == [link.slots]);
        let leaders = Vec::from_iter(leaders);
        // A former shard keeps its slots and its leader for a while, and the one that replaces it may have the same term.
        let is_current = leaders.iter().any(|it| it.raft().term().0 == registration.0)
            && leaders.iter().all(|it| it.state.store.frozen_for().is_none())
            // The followers of a leader that lags may have applied a split.
            && leaders.iter().all(|it| it.applied() == it.raft().commit());
        is_current.then_some((*first, registration))
    }

    /// Sends a request for each link that has none in flight.
    pub(super) fn poll(&mut self, clients: &mut Clients<'_, Node>) {
        for link in self.by_first_slot.values_mut() {
            match link.in_flight {
                Some((.., deadline)) if clients.now() < deadline => continue,
                Some(_) => link.request.register_again(),
                None => {}
            }
            link.request.number += 1;
            let mut request = link.request.clone();
            if request.registration.is_none() || link.confirmed < self.version {
                request.topics = self.topics.iter().map(|topic| (topic.clone(), 1)).collect();
            }
            let id = ask(self.node, request.slot, Message::Listen(request).into(), clients);
            link.in_flight = id.map(|id| (id, self.version, clients.now() + ANSWERED_WITHIN));
        }
    }

    /// Takes the reply to a request, or its failure.
    pub(super) fn on_reply(&mut self, id: RequestId, reply: Option<Reply>) -> Option<News> {
        let link = self
            .by_first_slot
            .values_mut()
            .find(|link| link.in_flight.is_some_and(|it| it.0 == id))?;
        let (_, version, _) = link.in_flight.take()?;
        if let Some(successor) = reply.as_ref().and_then(Successor::from_reply) {
            let first = link.slots.first;
            return self.follow(first, successor);
        }
        let delivery = match reply {
            Some(Reply::Value(bytes)) => Delivery::decode(bytes).expect("a shard sends deliveries"),
            Some(Reply::Done) => return None,
            _ => {
                link.request.register_again();
                return None;
            }
        };
        let complete_upto = link.request.complete_upto.map(|_| Listen::FIRST_ENTRY);
        let is_resumed = link.request.registration.is_none() && complete_upto.is_some();
        let (slot, gap) = (link.slots.first, link.request.advance(&delivery));
        link.lineage = delivery.lineage;
        let is_first = !std::mem::replace(&mut link.was_registered, true);
        let confirmed = std::mem::replace(&mut link.confirmed, version);
        if let Some(rest) =
            delivery.last.next().and_then(|next| SlotRange::new(next, link.slots.last))
        {
            link.slots.last = delivery.last;
            self.add(rest, complete_upto, confirmed);
        }
        // The shard may have taken over one whose link lacks its last events. That gap comes before these events.
        let lacks_events = |(first, it): (&Slot, &Link)| {
            *first > slot && it.request.complete_upto.is_some() && it.lineage.final_for == 0
        };
        let has_overtaken = self.by_first_slot.range(..=delivery.last).any(lacks_events);
        let gap = if has_overtaken { Some(Gap::Messages) } else { gap };
        Some(News { slot, gap, is_first, is_resumed, is_overtaken: false, events: delivery.events })
    }

    /// A link's shard is gone.
    fn follow(&mut self, slot: Slot, successor: Successor) -> Option<News> {
        let mut link = self.by_first_slot.remove(&slot)?;
        let is_seamless = successor.continues(link.lineage);
        match successor {
            Successor::Lower(_, last) => {
                let rest = last.next().and_then(|next| SlotRange::new(next, link.slots.last));
                if let Some(rest) = rest.filter(|_| link.request.complete_upto.is_none()) {
                    link.slots.last = last;
                    self.add(rest, None, link.confirmed);
                }
                self.by_first_slot.range_mut(..slot).next_back()?.1.slots.last = link.slots.last
            }
            Successor::InPlace(_) => {
                self.add(link.slots, is_seamless.then_some(Listen::FIRST_ENTRY), link.confirmed);
                self.by_first_slot.get_mut(&slot)?.request.number = link.request.number;
            }
        }
        let is_resumed = link.request.complete_upto.is_some();
        let gap = (is_resumed && !is_seamless).then_some(Gap::Messages);
        let (Successor::Lower(id, _) | Successor::InPlace(id)) = successor;
        let is_overtaken = (1..id).contains(&link.lineage.final_for);
        Some(News { slot, gap, is_first: false, is_resumed, is_overtaken, events: Vec::new() })
    }

    fn add(&mut self, slots: SlotRange, complete_upto: Option<u64>, confirmed: u64) {
        let request = Listen::new(self.name, slots.first, complete_upto);
        self.by_first_slot.insert(
            slots.first,
            Link {
                slots,
                request,
                in_flight: None,
                confirmed,
                was_registered: false,
                lineage: Lineage::default(),
            },
        );
    }
}
