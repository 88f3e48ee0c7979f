//! Slots that are distributed over nodes by a hash, while nodes join and leave and clients write: the protocol around
//! [`consistent_hashing`](super::consistent_hashing) and [`rendezvous_hash`](super::rendezvous_hash).
//!
//! One node, the root, keeps the list of members, and numbers each change. All nodes compute from that list which node
//! should have a slot. This only determines where a slot has to go: the node that has it alone decides whether to serve it.
//! So two nodes never serve the same slot, even if they know different lists.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet};

use super::consistent_hashing::{Member, Rules, place};
use super::handover::Handover;
use super::rendezvous_hash::{jump, rendezvous};

/// A part of the keys: those with this hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub u32);

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s{}", self.0)
    }
}

/// Slots with what is in them: the number of writes.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Parcel(pub SortedMap<Slot, u64>);

impl fmt::Debug for Parcel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.len() {
            0 => write!(f, "nothing"),
            1..=4 => self.0.fmt(f),
            many => write!(f, "{many} slots"),
        }
    }
}

/// How a node is found for a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Scheme {
    /// Consistent hashing.
    Ring(Rules),
    /// Rendezvous hashing.
    Rendezvous,
    /// Jump hash.
    Jump,
    /// The remainder of a division by the number of members.
    Remainder,
}

impl Scheme {
    /// The node of each slot, in order.
    pub fn owners(&self, members: &SortedSet<NodeId>, slots: u32) -> Vec<NodeId> {
        let places: Vec<NodeId> = members.iter().copied().collect();
        let count = places.len() as u32;
        let each = 0..slots;
        match self {
            Scheme::Ring(rules) => {
                let members: Vec<Member> =
                    places.iter().map(|node| Member { node: *node, weight: 1 }).collect();
                let rules = Rules { replicas: 1, ..*rules };
                place(&members, slots, &rules).into_iter().flatten().collect()
            }
            Scheme::Rendezvous => each.filter_map(|slot| rendezvous(&places, slot)).collect(),
            Scheme::Jump => each.map(|slot| places[jump(count, slot) as usize]).collect(),
            Scheme::Remainder => each.map(|slot| places[(slot % count) as usize]).collect(),
        }
    }
}

/// Who the members are. There is always one.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct View {
    /// Later views have higher numbers.
    pub number: u64,
    /// The members.
    pub members: SortedSet<NodeId>,
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<String> = self.members.iter().map(NodeId::to_string).collect();
        write!(f, "v{}: {}", self.number, members.join(" "))
    }
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes, members or not, this one included.
    pub nodes: Vec<NodeId>,
    /// Who decides on the members.
    pub root: NodeId,
    /// The first members. At least one.
    pub founders: SortedSet<NodeId>,
    /// How many slots there are.
    pub slots: u32,
    /// How a node is found for a slot.
    pub scheme: Scheme,
    /// After how long what was not answered is sent again.
    pub retry: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

impl Config {
    fn owners(&self, view: &View) -> Vec<NodeId> {
        let scheme = match self.scheme {
            _ if self.mutants.has("takes_the_remainder") => Scheme::Remainder,
            Scheme::Ring(rules) if self.mutants.has("ignores_the_bound") => {
                Scheme::Ring(Rules { epsilon: None, ..rules })
            }
            scheme => scheme,
        };
        scheme.owners(&view.members, self.slots)
    }
}

/// What clients ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Write into this slot. Put to any node.
    Write(Slot),
    /// This node is to be a member. Put to the root.
    Join(NodeId),
    /// This one is not. Put to the root.
    Leave(NodeId),
}

/// What they are answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// It is the slot's write of that number.
    Written(Slot, u64),
    /// The change is in the view of that number.
    InView(u64),
    /// It did not happen: this node does not decide on members, or no member would be left.
    Refused,
}

/// The name of a write that one node passes on to another: a number that the node drew when it started, and the request's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(u32, RequestId);

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.1.0)
    }
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// From the root: these are the members.
    View(View),
    /// To the root: I know this view.
    Seen(u64),
    /// These slots are yours, by these members. With the number of the parcel.
    Parcel(u64, Parcel, View),
    /// The parcel of that number has arrived.
    Arrived(u64),
    /// To the node that should have the slot: write into it.
    Write(Ticket, Slot),
    /// Done, as the slot's write of that number.
    Written(Ticket, u64),
}

/// The timer of a node: something was not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Retry;

/// What must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The node has started for the first time, with these members and these slots of its own.
    Founded(View, Parcel),
    /// It knows these members.
    View(View),
    /// It has parted with these slots.
    Gave(NodeId, Parcel),
    /// The last parcel for this node has arrived.
    Arrived(NodeId),
    /// It has taken these slots, with the number of the parcel.
    Took(NodeId, u64, Parcel),
    /// So many writes were made to the slot.
    Written(Slot, u64),
}

/// What a node knows after a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    view: View,
    held: Parcel,
    handover: Handover<Parcel>,
}

impl Durable {
    fn apply(&mut self, record: Record) {
        match record {
            Record::Founded(view, held) => (self.view, self.held) = (view, held),
            Record::View(view) => self.view = view,
            Record::Gave(to, parcel) => {
                self.held.0.retain(|slot, _| !parcel.0.contains_key(slot));
                self.handover.send(to, parcel);
            }
            Record::Arrived(to) => self.handover.arrived(to),
            Record::Took(from, number, parcel) => {
                self.handover.take(from, number);
                self.held.0.extend(parcel.0);
            }
            Record::Written(slot, writes) => {
                self.held.0.insert(slot, writes);
            }
        }
    }
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Slots {
    durable: Durable,
    /// The node that each slot is to go to, by the members that this node knows.
    owners: Vec<NodeId>,
    /// Drawn at each start, so that an answer to a request of an earlier one is told apart.
    run: u32,
    /// The writes of clients that are not answered.
    waiting: SortedMap<RequestId, Slot>,
    /// Of the root: the nodes that know the members.
    informed: SortedSet<NodeId>,
    is_armed: bool,
}

impl Slots {
    /// The members that it knows.
    pub fn view(&self) -> &View {
        &self.durable.view
    }

    /// The node that each slot is to go to.
    pub fn owners(&self) -> &[NodeId] {
        &self.owners
    }

    /// The slots that it has, and serves.
    pub fn held(&self) -> &Parcel {
        &self.durable.held
    }

    /// The parcels that it has sent, and that may not have arrived.
    pub fn under_way(&self) -> impl Iterator<Item = &Parcel> {
        self.durable.handover.under_way().map(|(_, _, parcel)| parcel)
    }

    /// Whether it waits for an answer of another node.
    pub fn is_waiting(&self, config: &Config) -> bool {
        let is_informing = config.me == config.root && self.informed.len() < config.nodes.len();
        is_informing || !self.waiting.is_empty() || self.under_way().next().is_some()
    }

    fn persist(&mut self, record: Record, out: &mut Out<'_, Self>) {
        self.durable.apply(record.clone());
        out.persist(record);
    }

    fn arm(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        if !self.is_armed && self.is_waiting(config) {
            self.is_armed = true;
            out.arm(Retry, config.retry.clone());
        }
    }

    // The members.

    fn on_change(
        &mut self,
        config: &Config,
        (node, is_member): (NodeId, bool),
        out: &mut Out<'_, Self>,
    ) -> Response {
        let View { number, mut members } = self.view().clone();
        let is_changed = if is_member { members.insert(node) } else { members.remove(&node) };
        if config.me != config.root || members.is_empty() || !config.nodes.contains(&node) {
            return Response::Refused;
        }
        if !is_changed {
            return Response::InView(number);
        }
        self.informed = SortedSet::from([config.me]);
        self.adopt(config, View { number: number + 1, members }, out);
        self.inform(config, out);
        Response::InView(number + 1)
    }

    fn inform(&self, config: &Config, out: &mut Out<'_, Self>) {
        if config.me == config.root {
            let missing = config.nodes.iter().filter(|node| !self.informed.contains(node));
            missing.for_each(|node| out.send(*node, Message::View(self.view().clone())));
        }
    }

    fn adopt(&mut self, config: &Config, view: View, out: &mut Out<'_, Self>) {
        if view.number > self.view().number {
            self.owners = config.owners(&view);
            self.persist(Record::View(view), out);
            self.hand_over(config, out);
        }
    }

    // The slots.

    /// Sends away the slots that other nodes are to have. From then on this node does not serve them.
    fn hand_over(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let mut parcels: SortedMap<NodeId, Parcel> = SortedMap::new();
        for (slot, writes) in &self.held().0 {
            let owner = self.owners[slot.0 as usize];
            if owner != config.me && self.durable.handover.is_free(owner) {
                parcels.entry(owner).or_default().0.insert(*slot, *writes);
            }
        }
        for (to, parcel) in parcels {
            self.persist(Record::Gave(to, parcel.clone()), out);
            if config.mutants.has("keeps_what_it_gives") {
                self.durable.held.0.extend(parcel.0);
            }
            self.send_parcels(Some(to), out);
        }
    }

    /// Sends the parcel that is under way to this node, or all.
    fn send_parcels(&self, to: Option<NodeId>, out: &mut Out<'_, Self>) {
        for (receiver, number, parcel) in self.durable.handover.under_way() {
            if to.is_none_or(|to| to == receiver) {
                let message = Message::Parcel(number, parcel.clone(), self.view().clone());
                out.send(receiver, message);
            }
        }
    }

    fn on_parcel(
        &mut self,
        config: &Config,
        from: NodeId,
        (number, parcel, view): (u64, Parcel, View),
        out: &mut Out<'_, Self>,
    ) {
        // Or it would send them back, as the members that it knows have it.
        self.adopt(config, view, out);
        let is_new = self.durable.handover.is_new(from, number);
        if is_new || config.mutants.has("takes_a_parcel_again") {
            self.persist(Record::Took(from, number, parcel), out);
        }
        // Held back until the slots are durable here: the sender then forgets them.
        out.send(from, Message::Arrived(number));
        self.hand_over(config, out);
    }

    fn on_arrived(&mut self, config: &Config, from: NodeId, number: u64, out: &mut Out<'_, Self>) {
        if self.durable.handover.is_under_way(from, number) {
            self.persist(Record::Arrived(from), out);
            self.hand_over(config, out);
        }
    }

    // Writes.

    /// Writes into a slot that is here. None if it is not.
    fn write(&mut self, config: &Config, slot: Slot, out: &mut Out<'_, Self>) -> Option<u64> {
        let writes = self.held().0.get(&slot)? + 1;
        let record = Record::Written(slot, writes);
        if config.mutants.has("keeps_writes_in_memory") {
            self.durable.apply(record);
        } else {
            self.persist(record, out);
        }
        Some(writes)
    }

    /// Has a client's write made, here or by the node that should have the slot.
    fn pass_on(&mut self, config: &Config, id: RequestId, slot: Slot, out: &mut Out<'_, Self>) {
        if let Some(writes) = self.write(config, slot, out) {
            self.waiting.remove(&id);
            out.reply(id, Response::Written(slot, writes));
        } else {
            self.waiting.insert(id, slot);
            let owner = self.owners[slot.0 as usize];
            if owner != config.me {
                out.send(owner, Message::Write(Ticket(self.run, id), slot));
            }
        }
    }

    fn on_written(&mut self, Ticket(run, id): Ticket, writes: u64, out: &mut Out<'_, Self>) {
        if run == self.run
            && let Some(slot) = self.waiting.remove(&id)
        {
            out.reply(id, Response::Written(slot, writes));
        }
    }

    fn on_request(
        &mut self,
        config: &Config,
        id: RequestId,
        request: Request,
        out: &mut Out<'_, Self>,
    ) {
        let response = match request {
            Request::Write(slot) if slot.0 < config.slots => {
                return self.pass_on(config, id, slot, out);
            }
            Request::Write(_) => Response::Refused,
            Request::Join(node) => self.on_change(config, (node, true), out),
            Request::Leave(node) => self.on_change(config, (node, false), out),
        };
        out.reply(id, response);
    }

    fn on_retry(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.is_armed = false;
        if config.mutants.has("sends_once") {
            return;
        }
        self.inform(config, out);
        self.send_parcels(None, out);
        for (id, slot) in self.waiting.clone() {
            self.pass_on(config, id, slot, out);
        }
    }
}

impl Protocol for Slots {
    type Config = Config;
    type Message = Message;
    type Timer = Retry;
    type Record = Record;
    type Durable = Durable;
    type Request = Request;
    type Response = Response;

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        durable.apply(record);
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        let founded = View { number: 1, members: config.founders.clone() };
        let is_new = durable.view.number == 0;
        let mut node = Slots {
            owners: config.owners(if is_new { &founded } else { &durable.view }),
            durable,
            run: out.choose(u32::MAX),
            waiting: SortedMap::new(),
            informed: SortedSet::from([config.me]),
            is_armed: false,
        };
        if is_new {
            let own = (0..).map(Slot).zip(&node.owners).filter(|(_, owner)| **owner == config.me);
            let held = Parcel(own.map(|(slot, _)| (slot, 0)).collect());
            node.persist(Record::Founded(founded, held), out);
        }
        if node.view().number == 1 {
            // All know the founders.
            node.informed = config.nodes.iter().copied().collect();
        }
        // It may have crashed between the news of members and what follows from it.
        node.hand_over(config, out);
        node.arm(config, out);
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => self.on_request(config, id, request, out),
            Input::Fire(Retry) => self.on_retry(config, out),
            Input::Deliver { from, message } => match message {
                Message::View(view) => {
                    let number = view.number;
                    self.adopt(config, view, out);
                    out.send(from, Message::Seen(number));
                }
                Message::Seen(number) => {
                    if number == self.view().number {
                        self.informed.insert(from);
                    }
                }
                Message::Parcel(number, parcel, view) => {
                    self.on_parcel(config, from, (number, parcel, view), out)
                }
                Message::Arrived(number) => self.on_arrived(config, from, number, out),
                Message::Write(ticket, slot) => {
                    if let Some(writes) = self.write(config, slot, out) {
                        out.send(from, Message::Written(ticket, writes));
                    }
                }
                Message::Written(ticket, writes) => self.on_written(ticket, writes, out),
            },
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
        self.arm(config, out);
    }

    fn view(&self) -> String {
        let mut words = vec![format!("in {:?}", self.view()), format!("serving {:?}", self.held())];
        words.extend(self.under_way().map(|parcel| format!("sending {parcel:?}")));
        words.join(", ")
    }
}
