//! Reliable broadcast: if one node delivers a parcel, every node does, even if the origin crashes before it has sent it to
//! all.
//!
//! Source: Hadzilacos and Toueg, "A modular approach to fault-tolerant broadcasts and related problems", 1994 (the relay);
//! Cachin, Guerraoui and Rodrigues, "Introduction to reliable and secure distributed programming", 2011, algorithm 3.3
//! (eager reliable broadcast).
//! Model: asynchronous; messages are lost, repeated and reordered; nodes crash and come back with the parcels that they had
//! delivered.
//! Safety: integrity, a parcel is delivered at most once, and only with the content that its origin broadcast.
//! Liveness: agreement, if any node delivers a parcel, or a client had it broadcast, every node delivers it. Needs: nodes
//! that are up, and messages that arrive if they are sent often enough.
//! Departures: the papers' links lose nothing, so a node relays a parcel once; here it sends again until it knows that every
//! node has the parcel. A parcel is delivered by writing it to the node's log, which survives a crash.
//! Omitted: discarding parcels that every node has.
//! Cost: 1 message delay until all have delivered, 2 until all know that all have; n(n − 1) messages without faults.
//! Read next: `ReliableBroadcast::deliver`, then the trace `the_sender_dies_half_way`.

use std::fmt::Debug;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, SortedMap, SortedSet};

use super::{Parcel, ParcelId, in_words};

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes, this one included.
    pub nodes: Vec<NodeId>,
    /// How long to wait before sending again.
    pub resend_interval: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

impl Config {
    fn others(&self) -> impl Iterator<Item = NodeId> + use<'_> {
        self.nodes.iter().copied().filter(|node| *node != self.me)
    }
}

/// The messages. Each also says that its sender has the parcel.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message<T> {
    /// A parcel.
    Relay(Parcel<T>),
    /// The same, from a node that does not know whether the receiver has it, and wants to.
    Again(Parcel<T>),
    /// I have that one.
    Have(ParcelId),
}

/// The timer: send again the parcels that some node may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Resend;

/// A node that broadcasts reliably.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReliableBroadcast<T> {
    /// What was delivered here, in that order.
    delivered: Vec<Parcel<T>>,
    /// For each parcel that some node may lack, the nodes that are known to have it.
    holders: SortedMap<ParcelId, SortedSet<NodeId>>,
}

impl<T: Clone + Debug> ReliableBroadcast<T> {
    /// What was delivered here, in that order.
    pub fn delivered(&self) -> &[Parcel<T>] {
        &self.delivered
    }

    /// Whether this node knows that every node has all parcels that were delivered here.
    pub fn is_quiet(&self) -> bool {
        self.holders.is_empty()
    }

    /// Broadcasts this. Returns its id. It is delivered here immediately.
    pub fn broadcast(&mut self, config: &Config, content: T, out: &mut Out<'_, Self>) -> ParcelId {
        let own = self.delivered.iter().filter(|parcel| parcel.id.origin == config.me);
        let id = ParcelId { origin: config.me, number: own.count() as u64 + 1 };
        self.deliver(config, config.me, Parcel { id, content }, out);
        id
    }

    /// Delivers a parcel that came from a node, for the first time.
    fn deliver(
        &mut self,
        config: &Config,
        from: NodeId,
        parcel: Parcel<T>,
        out: &mut Out<'_, Self>,
    ) {
        let id = parcel.id;
        self.delivered.push(parcel.clone());
        out.persist(parcel.clone());
        let holders = SortedSet::from([config.me, id.origin, from]);
        // Agreement: a node that has delivered the parcel relays it like its origin, which may be gone for good.
        let is_relaying = id.origin == config.me || !config.mutants.has("does_not_relay");
        for to in config.others() {
            if holders.contains(&to) {
                out.send(to, Message::Have(id));
            } else if is_relaying {
                out.send(to, Message::Relay(parcel.clone()));
            }
        }
        if is_relaying {
            self.watch(config, id, holders, out);
        }
    }

    /// Sends a parcel again until every node is known to have it.
    fn watch(
        &mut self,
        config: &Config,
        id: ParcelId,
        holders: SortedSet<NodeId>,
        out: &mut Out<'_, Self>,
    ) {
        if holders.len() < config.nodes.len() && !config.mutants.has("never_sends_again") {
            self.holders.insert(id, holders);
            out.arm(Resend, config.resend_interval.clone());
        }
    }

    fn on_parcel(
        &mut self,
        config: &Config,
        from: NodeId,
        parcel: Parcel<T>,
        wants_to_know: bool,
        out: &mut Out<'_, Self>,
    ) {
        let id = parcel.id;
        let is_new = self.delivered.iter().all(|known| known.id != id);
        if is_new || config.mutants.has("delivers_every_copy") {
            return self.deliver(config, from, parcel, out);
        }
        self.on_have(config, from, id, out);
        if wants_to_know {
            out.send(from, Message::Have(id));
        }
    }

    fn on_have(&mut self, config: &Config, from: NodeId, id: ParcelId, out: &mut Out<'_, Self>) {
        let Some(holders) = self.holders.get_mut(&id) else { return };
        holders.insert(from);
        if holders.len() == config.nodes.len() {
            self.holders.remove(&id);
        }
        if self.is_quiet() {
            out.disarm(Resend);
        }
    }

    fn resend(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let lacked = self.delivered.iter().filter_map(|parcel| {
            let holders = self.holders.get(&parcel.id)?;
            Some((parcel, holders))
        });
        for (parcel, holders) in lacked {
            for to in config.others().filter(|node| !holders.contains(node)) {
                out.send(to, Message::Again(parcel.clone()));
            }
        }
        if !self.is_quiet() {
            out.arm(Resend, config.resend_interval.clone());
        }
    }
}

impl<T: Clone + Debug> Protocol for ReliableBroadcast<T> {
    type Config = Config;
    type Message = Message<T>;
    type Timer = Resend;
    type Record = Parcel<T>;
    type Durable = Vec<Parcel<T>>;
    type Request = T;
    type Response = ParcelId;

    fn fold(durable: &mut Vec<Parcel<T>>, _: u64, parcel: Parcel<T>) {
        durable.push(parcel);
    }

    fn recover(config: &Config, delivered: Vec<Parcel<T>>, out: &mut Out<'_, Self>) -> Self {
        let names: Vec<ParcelId> = delivered.iter().map(|parcel| parcel.id).collect();
        let mut node = ReliableBroadcast { delivered, holders: SortedMap::new() };
        // The set of holders was not persisted: each holder confirms again.
        for id in names {
            node.watch(config, id, SortedSet::from([config.me, id.origin]), out);
        }
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => {
                let name = self.broadcast(config, request, out);
                out.reply(id, name);
            }
            Input::Deliver { from, message } => match message {
                Message::Relay(parcel) => self.on_parcel(config, from, parcel, false, out),
                Message::Again(parcel) => self.on_parcel(config, from, parcel, true, out),
                Message::Have(id) => self.on_have(config, from, id, out),
            },
            Input::Fire(Resend) => self.resend(config, out),
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        in_words(&self.delivered, 0)
    }
}
