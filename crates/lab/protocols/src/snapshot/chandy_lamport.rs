//! Chandy–Lamport snapshot: records a state that a running system could have been in, without stopping it.
//!
//! Source: Chandy and Lamport, "Distributed snapshots: determining global states of distributed systems", 1985, sections 3 and 4.
//! Model: asynchronous, no crashes. Each pair of nodes has a channel in each direction that loses nothing and keeps the order.
//! Safety: the recorded cut is consistent: a payment that it has received, it has also sent. The recorded state of a channel is
//! exactly what was sent before the cut and received after it. The cut is reachable from the state in which the snapshot began,
//! and the state in which it ended is reachable from the cut.
//! This holds because a node sends a marker on each channel right after it records its state. All that it sends later is behind
//! the marker, and the receiver records its own state at the marker, if not earlier.
//! Liveness: every snapshot that has begun is completed at every node. Needs: every message arrives.
//! Departures: the network reorders and repeats messages, so a channel numbers them and delivers them in order. Snapshots are
//! numbered too, so that several can be under way. Nodes that begin the same number at the same time share one snapshot.
//! Omitted: collecting the parts at one node; networks in which not all nodes are neighbours; forgetting old snapshots.
//! Cost: 2 message delays, n(n - 1) markers.
//! Boundary: on channels that reorder, a payment overtakes a marker and is counted twice (the trace
//! `a_payment_overtakes_the_marker`). And the system may never have been in the recorded state (`a_state_that_never_was`).
//! Read next: `ChandyLamport::on_marker`, then the trace `money_in_flight_is_counted`.

use std::fmt;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, SortedMap, SortedSet};

use super::bank::{Account, Booking, Payment};

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All other nodes.
    pub peers: Vec<NodeId>,
    /// Whether channels keep the order, as the algorithm needs.
    pub is_fifo: bool,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What a channel carries.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Item {
    /// A message of the application.
    Payment(Payment),
    /// The sender has recorded its state for the snapshot of this number.
    Marker(u64),
}

impl fmt::Debug for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Item::Payment(payment) => payment.fmt(f),
            Item::Marker(number) => write!(f, "marker {number}"),
        }
    }
}

/// An item with its place in its channel.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Message {
    /// How many items were sent on the channel before it.
    pub place: u64,
    /// The item.
    pub item: Item,
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.item.fmt(f)
    }
}

/// What a client asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Make this payment.
    Pay(Payment),
    /// Begin a snapshot.
    Snapshot,
}

/// What a client is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// The payment has left.
    Sent,
    /// The account has too little, or the payment is not from this node to another.
    Refused,
    /// The snapshot of this number has begun.
    Begun(u64),
}

/// One node's part of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Part {
    /// The state of the node.
    pub account: Account,
    /// The state of the channels that lead to it.
    pub in_flight: Vec<Payment>,
    /// The senders whose marker has not come. Their channels are still being recorded.
    pub awaited: SortedSet<NodeId>,
}

impl Part {
    /// Whether nothing more is recorded.
    pub fn is_complete(&self) -> bool {
        self.awaited.is_empty()
    }

    /// The money in its channels.
    pub fn money_in_flight(&self) -> i64 {
        self.in_flight.iter().map(|payment| i64::from(payment.amount)).sum()
    }
}

/// This node's ends of the two channels that it has with a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Channels {
    sent: u64,
    delivered: u64,
    /// Items that have overtaken an earlier one, by their places.
    early: SortedMap<u64, Item>,
}

/// The messages that a step sends, each with its receiver.
pub(super) type Outbox = Vec<(NodeId, Message)>;

/// A node: an account, and its parts of all snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ChandyLamport {
    account: Account,
    channels: SortedMap<NodeId, Channels>,
    parts: SortedMap<u64, Part>,
}

impl ChandyLamport {
    /// A node with this account and empty channels.
    pub(super) fn with(account: Account) -> Self {
        ChandyLamport { account, ..ChandyLamport::default() }
    }

    /// The state of the application.
    pub fn account(&self) -> &Account {
        &self.account
    }

    /// Its parts, by the numbers of their snapshots.
    pub fn parts(&self) -> &SortedMap<u64, Part> {
        &self.parts
    }

    /// Makes a payment. Returns whether that was possible.
    pub(super) fn pay(&mut self, config: &Config, payment: Payment, outbox: &mut Outbox) -> bool {
        let is_possible = payment.from == config.me
            && config.peers.contains(&payment.to)
            && i64::from(payment.amount) <= self.account.balance();
        if is_possible {
            self.account.bookings.push(Booking::Sent(payment));
            self.send(payment.to, Item::Payment(payment), outbox);
        }
        is_possible
    }

    /// Begins a snapshot, and returns its number.
    pub(super) fn begin(&mut self, config: &Config, outbox: &mut Outbox) -> u64 {
        let number = self.parts.keys().next_back().map_or(1, |last| last + 1);
        self.record(config, number, outbox);
        number
    }

    /// Takes a message from the network, and delivers all items of its channel whose turn has come.
    pub(super) fn receive(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message,
        outbox: &mut Outbox,
    ) {
        if !config.is_fifo {
            return self.deliver(config, from, message.item, outbox);
        }
        let channels = self.channels.entry(from).or_default();
        if message.place >= channels.delivered {
            channels.early.insert(message.place, message.item);
        }
        let mut due = Vec::new();
        while let Some(item) = channels.early.remove(&channels.delivered) {
            channels.delivered += 1;
            due.push(item);
        }
        due.into_iter().for_each(|item| self.deliver(config, from, item, outbox));
    }

    fn send(&mut self, to: NodeId, item: Item, outbox: &mut Outbox) {
        let channels = self.channels.entry(to).or_default();
        outbox.push((to, Message { place: channels.sent, item }));
        channels.sent += 1;
    }

    fn deliver(&mut self, config: &Config, from: NodeId, item: Item, outbox: &mut Outbox) {
        match item {
            Item::Payment(payment) => self.on_payment(config, from, payment),
            Item::Marker(number) => self.on_marker(config, from, number, outbox),
        }
    }

    /// The marker-sending rule: no other message comes between the recording and the markers.
    fn record(&mut self, config: &Config, number: u64, outbox: &mut Outbox) {
        let mut account = self.account.clone();
        if config.mutants.has("records_an_old_state") {
            account.bookings.pop();
        }
        let is_first = self.parts.is_empty();
        let awaited = config.peers.iter().copied().collect();
        self.parts.insert(number, Part { account, in_flight: Vec::new(), awaited });
        if is_first || !config.mutants.has("sends_markers_only_once") {
            config.peers.iter().for_each(|peer| self.send(*peer, Item::Marker(number), outbox));
        }
    }

    /// The marker-receiving rule. The channel of the first marker is recorded as empty.
    fn on_marker(&mut self, config: &Config, from: NodeId, number: u64, outbox: &mut Outbox) {
        if !self.parts.contains_key(&number) {
            self.record(config, number, outbox);
        }
        let Some(part) = self.parts.get_mut(&number) else { return };
        part.awaited.remove(&from);
        if config.mutants.has("records_again_at_each_marker") {
            part.account = self.account.clone();
            part.in_flight.clear();
        }
    }

    fn on_payment(&mut self, config: &Config, from: NodeId, payment: Payment) {
        self.account.bookings.push(Booking::Received(payment));
        if config.mutants.has("records_no_channel_state") {
            return;
        }
        let goes_on = config.mutants.has("records_past_the_marker");
        for part in self.parts.values_mut() {
            // It is ahead of the sender's marker, so it was sent before the cut. And it has arrived after the cut.
            if part.awaited.contains(&from) || (goes_on && !part.is_complete()) {
                part.in_flight.push(payment);
            }
        }
    }
}

impl Protocol for ChandyLamport {
    type Config = Config;
    type Message = Message;
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Request = Request;
    type Response = Response;

    fn fold((): &mut (), _: u64, (): ()) {}

    fn recover(_: &Config, (): (), _: &mut Out<'_, Self>) -> Self {
        ChandyLamport::default()
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        let mut outbox = Outbox::new();
        match input {
            Input::Ask { id, request: Request::Pay(payment) } => {
                let is_sent = self.pay(config, payment, &mut outbox);
                out.reply(id, if is_sent { Response::Sent } else { Response::Refused });
            }
            Input::Ask { id, request: Request::Snapshot } => {
                out.reply(id, Response::Begun(self.begin(config, &mut outbox)));
            }
            Input::Deliver { from, message } => self.receive(config, from, message, &mut outbox),
            Input::Fire(()) | Input::Synced { .. } | Input::Lost { .. } => {}
        }
        outbox.into_iter().for_each(|(to, message)| out.send(to, message));
    }

    fn view(&self) -> String {
        let balance = self.account.balance();
        let Some(part) = self.parts.values().next_back() else { return format!("${balance}") };
        let verb = if part.is_complete() { "recorded" } else { "recording" };
        format!("${balance}, {verb} ${} + ${}", part.account.balance(), part.money_in_flight())
    }
}
