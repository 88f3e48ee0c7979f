//! Chord: nodes form a ring that repairs itself, and find the owner of a key in O(log n) hops.
//!
//! Source: Stoica, Morris, Karger, Kaashoek and Balakrishnan, "Chord", 2001 (lookups). The ring is maintained as in Zave,
//! "Reasoning about identifier spaces: how to make Chord correct", 2017.
//! Model: synchronous, so a node that does not answer in time has failed. Nodes join, leave without notice, crash and join again.
//! Each member lists r successors. A member is principal if no list skips it. The ring starts with at least r + 1 members.
//! Zave's assumption: no failure leaves a member without a live successor, or the ring with fewer than r + 1 principals.
//! After a failure that violates it, nothing is claimed until the invariant holds again.
//! Safety: Zave's invariant: every member has a live successor, and r + 1 members are principal. It follows that there is one
//! ring, in the order of the identifiers, and that every member leads to it. In an ideal ring a lookup finds the key's owner.
//! Liveness: once joins and failures end, the ring becomes ideal: all lists and predecessors are right. Every lookup ends.
//! Departures: in the paper a query and its answer are one atomic step. Here they are two messages, so the assumption must also
//! hold for the lists that answers under way will install. A list that loses a dead node is not padded; it is shorter for a time.
//! A lookup that is not answered is repeated without fingers. The founders start with an ideal ring and its fingers.
//! A founder that crashes before its first write starts with that ring again, and the assumption must cover that too.
//! Omitted: storing and moving values; virtual nodes; merging rings.
//! Cost: a lookup takes about (log2 n) / 2 hops and an answer. Each member sends 3 messages and one lookup in each period.
//! Boundary: r neighbours that fail together break the ring (the trace `three_leave_in_a_row`). A partition splits it, and no
//! step is made to merge rings (`a_partition_makes_two_rings`). While the ring changes, a lookup may name an old owner.
//! Read next: `Chord::on_state`, then the trace `two_leave_in_a_row`.

use std::sync::Arc;
use std::time::Duration;
use std::{iter, mem};

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap};

use super::ticket::Ticket;

/// The finger that reaches half way around the ring. Finger i is the owner of the node's identifier plus 2^i.
const LONGEST_FINGER: u32 = u64::BITS - 1;

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The identifiers of n1, n2 and so on, in rising order. They stand for the hashes of addresses.
    pub identifiers: Arc<[u64]>,
    /// How many nodes, the first ones, are members at the start.
    pub founders: u64,
    /// The length of a successor list: r.
    pub successors: usize,
    /// Whether lookups use fingers.
    pub has_fingers: bool,
    /// The time between two rounds of maintenance. None if there is no maintenance.
    pub period: Option<Duration>,
    /// After how long a node that does not answer has failed.
    pub reply_timeout: Duration,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

impl Config {
    /// A node's position on the ring.
    pub fn identifier(&self, node: NodeId) -> u64 {
        self.identifiers.get((node.0 as usize).wrapping_sub(1)).copied().unwrap_or_default()
    }

    /// How far it is from this node to another, clockwise.
    fn distance(&self, node: NodeId) -> u64 {
        self.identifier(node).wrapping_sub(self.identifier(self.me))
    }

    /// Whether `node` lies strictly inside the arc from `first` to `last`.
    fn is_between(&self, first: NodeId, node: NodeId, last: NodeId) -> bool {
        let from_first = |node| self.identifier(node).wrapping_sub(self.identifier(first));
        node != first && from_first(node) < from_first(last)
    }

    fn finger_start(&self, finger: u32) -> u64 {
        self.identifier(self.me).wrapping_add(1 << finger)
    }
}

/// Why a key is looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// For a client.
    Client(Ticket),
    /// To refresh this finger.
    Finger(u32),
    /// To find the place where the node joins.
    Join,
}

/// A lookup on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Lookup {
    /// The node that wants to know.
    pub origin: NodeId,
    /// What for.
    pub purpose: Purpose,
    /// The key. Its owner is the first member at or after it.
    pub key: u64,
    /// How often the lookup has been passed on.
    pub hops: u32,
    /// Whether it may follow fingers. A finger may lead to a dead node for long.
    pub uses_fingers: bool,
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Asks for the receiver's pointers.
    Query(Ticket),
    /// The answer of a member: its predecessor and its successors.
    State(Ticket, NodeId, Vec<NodeId>),
    /// The answer of a node that is no member. It means the same as silence.
    Absent(Ticket),
    /// The sender takes the receiver for its successor.
    Notify,
    /// A lookup that is passed on.
    Find(Lookup),
    /// From the member before the key to the origin: the owner, and the hops that it took.
    Found(Purpose, NodeId, u32),
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// A member checks its successor. Another node tries to join.
    Stabilize,
    /// A member refreshes a finger, and repeats its lookups.
    Refresh,
    /// The query of a join or a stabilization is not answered.
    QueryTimeout,
    /// The predecessor does not answer.
    ProbeTimeout,
}

/// What a client asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Find the owner of this key.
    Lookup(u64),
    /// Leave the ring without notice.
    Leave,
}

/// What a client is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// The owner, and the hops to the member before it.
    Owner(NodeId, u32),
    /// The node is no member, or no longer.
    NoMember,
}

/// The steps of Zave's operations that ask another node for its list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// A new node asks the member before it.
    Join,
    /// A member asks its first successor.
    FromSuccessor,
    /// A member asks that successor's predecessor, which is nearer.
    FromPredecessor,
}

/// A query that waits for its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Query {
    /// Its name.
    pub ticket: Ticket,
    /// The node that is asked.
    pub to: NodeId,
    /// What for.
    pub step: Step,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Chord {
    tickets: Ticket,
    /// Nearest first. Empty if the node is no member.
    successors: Vec<NodeId>,
    predecessor: NodeId,
    fingers: SortedMap<u32, NodeId>,
    next_finger: u32,
    query: Option<Query>,
    /// The query to the predecessor, and the node that replaces it if it has failed.
    probe: Option<(Ticket, NodeId)>,
    /// The clients that wait, with their keys.
    lookups: SortedMap<Ticket, (RequestId, u64)>,
    join_attempts: u64,
    has_left: bool,
}

impl Chord {
    /// Its fingers, each with the power of two by which it reaches ahead.
    pub fn finger_table(&self) -> &SortedMap<u32, NodeId> {
        &self.fingers
    }

    /// The key of a lookup that a client waits for here.
    pub fn sought(&self, ticket: Ticket) -> Option<u64> {
        self.lookups.get(&ticket).map(|(_, key)| *key)
    }

    /// Whether it has joined, and not left.
    pub fn is_member(&self) -> bool {
        !self.successors.is_empty()
    }

    /// Whether it has left. It joins again only after a restart.
    pub fn has_left(&self) -> bool {
        self.has_left
    }

    /// Its successor list, nearest first. Empty if it is no member.
    pub fn successors(&self) -> &[NodeId] {
        &self.successors
    }

    /// The predecessor of a member.
    pub fn predecessor(&self) -> NodeId {
        self.predecessor
    }

    /// The nodes that its fingers point to, nearest first. One may come several times.
    pub fn fingers(&self) -> impl Iterator<Item = NodeId> {
        self.fingers.values().copied()
    }

    /// The query whose answer may change its successor list.
    pub fn query(&self) -> Option<Query> {
        self.query
    }

    /// Takes this node's place in the ideal ring of the founders.
    fn found(&mut self, config: &Config) {
        let after = |steps: u64| NodeId((config.me.0 - 1 + steps) % config.founders + 1);
        self.adopt(config, (1..config.founders).map(after));
        self.predecessor = after(config.founders - 1);
        for finger in (0..=LONGEST_FINGER).rev() {
            if 1 << finger <= config.distance(after(1)) {
                break;
            }
            let ring = config.identifiers.iter().take(config.founders as usize);
            let before = ring.take_while(|it| **it < config.finger_start(finger)).count();
            self.fingers.insert(finger, NodeId(before as u64 % config.founders + 1));
        }
    }

    // The ring.

    fn adopt(&mut self, config: &Config, list: impl Iterator<Item = NodeId>) {
        let length = if config.mutants.has("one_successor_only") { 1 } else { config.successors };
        self.successors = list.take_while(|node| *node != config.me).take(length).collect();
    }

    fn ask(&mut self, config: &Config, to: NodeId, step: Step, out: &mut Out<'_, Self>) {
        let ticket = self.tickets.draw();
        self.query = Some(Query { ticket, to, step });
        out.send(to, Message::Query(ticket));
        out.arm(Timer::QueryTimeout, config.reply_timeout..config.reply_timeout);
    }

    /// Begins a stabilization or a join, unless one is under way.
    fn maintain(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        if self.query.is_some() {
            return;
        }
        if let Some(&successor) = self.successors.first() {
            return self.ask(config, successor, Step::FromSuccessor, out);
        }
        // Any member will do. Each attempt tries another node, the first one across the ring.
        let nodes = config.identifiers.len() as u64;
        let steps = (nodes / 2 + self.join_attempts) % nodes.saturating_sub(1).max(1) + 1;
        let contact = NodeId((config.me.0 - 1 + steps) % nodes + 1);
        let (key, uses_fingers) = (config.identifier(config.me), self.join_attempts == 0);
        self.join_attempts += 1;
        if config.mutants.has("joins_anywhere") {
            return self.ask(config, contact, Step::Join, out);
        }
        let lookup =
            Lookup { origin: config.me, purpose: Purpose::Join, key, hops: 0, uses_fingers };
        out.send(contact, Message::Find(lookup));
    }

    /// The node that was asked is a member. A pointer becomes the first successor only now, together with the list behind it.
    fn on_state(
        &mut self,
        config: &Config,
        Query { to, step, .. }: Query,
        (its_predecessor, its_list): (NodeId, Vec<NodeId>),
        out: &mut Out<'_, Self>,
    ) {
        if step == Step::Join {
            // The lookup may be out of date. In another place, the copied list would skip members.
            let fits = its_list.first().is_some_and(|next| config.is_between(to, config.me, *next));
            if fits || config.mutants.has("joins_anywhere") {
                self.adopt(config, its_list.into_iter());
                self.predecessor = to;
            }
            return;
        }
        self.adopt(config, iter::once(to).chain(its_list));
        if step == Step::FromSuccessor && config.is_between(config.me, its_predecessor, to) {
            if !config.mutants.has("adopts_without_asking") {
                return self.ask(config, its_predecessor, Step::FromPredecessor, out);
            }
            self.successors = vec![its_predecessor];
        }
        self.notify(out);
    }

    /// The node that was asked has failed.
    fn on_absent(&mut self, config: &Config, query: Query, out: &mut Out<'_, Self>) {
        match query.step {
            // By the assumption the last successor is never dead. If it is, there is no better one.
            Step::FromSuccessor if self.successors.len() > 1 => {
                self.successors.remove(0);
                self.maintain(config, out);
            }
            Step::FromPredecessor => self.notify(out),
            Step::FromSuccessor | Step::Join => {}
        }
    }

    fn notify(&self, out: &mut Out<'_, Self>) {
        if let Some(successor) = self.successors.first() {
            out.send(*successor, Message::Notify);
        }
    }

    /// Zave's rectify: a nearer predecessor is taken, and any other only if the present one has failed.
    fn on_notify(&mut self, config: &Config, from: NodeId, out: &mut Out<'_, Self>) {
        if config.is_between(self.predecessor, from, config.me) {
            (self.predecessor, self.probe) = (from, None);
        } else if from != self.predecessor
            && self.probe.is_none()
            && !config.mutants.has("keeps_a_dead_predecessor")
        {
            let ticket = self.tickets.draw();
            self.probe = Some((ticket, from));
            out.send(self.predecessor, Message::Query(ticket));
            out.arm(Timer::ProbeTimeout, config.reply_timeout..config.reply_timeout);
        }
    }

    fn on_answer(
        &mut self,
        config: &Config,
        ticket: Ticket,
        state: Option<(NodeId, Vec<NodeId>)>,
        out: &mut Out<'_, Self>,
    ) {
        if let Some((_, candidate)) = self.probe.take_if(|(asked, _)| *asked == ticket) {
            out.disarm(Timer::ProbeTimeout);
            if state.is_none() {
                self.predecessor = candidate;
            }
        } else if let Some(query) = self.query.take_if(|query| query.ticket == ticket) {
            out.disarm(Timer::QueryTimeout);
            match state {
                Some(state) => self.on_state(config, query, state, out),
                None => self.on_absent(config, query, out),
            }
        }
    }

    fn leave(&mut self, out: &mut Out<'_, Self>) {
        self.successors.clear();
        (self.query, self.probe, self.has_left) = (None, None, true);
        for (client, _) in mem::take(&mut self.lookups).into_values() {
            out.reply(client, Response::NoMember);
        }
    }

    // Lookups.

    /// Answers a lookup if the key belongs to the successor. Otherwise passes it to the last known node before the key.
    fn route(&mut self, config: &Config, lookup: Lookup, out: &mut Out<'_, Self>) {
        let Some(&successor) = self.successors.first() else { return };
        // This node's own identifier is a whole turn away.
        let last_before = lookup.key.wrapping_sub(config.identifier(config.me)).wrapping_sub(1);
        if last_before < config.distance(successor) {
            let owner =
                if config.mutants.has("names_the_predecessor") { config.me } else { successor };
            if lookup.origin == config.me {
                return self.on_found(config, lookup.purpose, (owner, lookup.hops), out);
            }
            return out.send(lookup.origin, Message::Found(lookup.purpose, owner, lookup.hops));
        }
        let fingers = self.fingers().filter(|_| lookup.uses_fingers && config.has_fingers);
        let known = self.successors.iter().copied().chain(fingers);
        let before = known.filter(|node| config.distance(*node) <= last_before);
        let next = before.max_by_key(|node| config.distance(*node)).unwrap_or(successor);
        out.send(next, Message::Find(Lookup { hops: lookup.hops.saturating_add(1), ..lookup }));
    }

    fn on_found(
        &mut self,
        config: &Config,
        purpose: Purpose,
        (owner, hops): (NodeId, u32),
        out: &mut Out<'_, Self>,
    ) {
        match purpose {
            Purpose::Client(ticket) => {
                if let Some((client, _)) = self.lookups.remove(&ticket) {
                    out.reply(client, Response::Owner(owner, hops));
                }
            }
            Purpose::Finger(finger) if config.has_fingers => {
                self.fingers.insert(finger, owner);
            }
            Purpose::Finger(_) | Purpose::Join => {}
        }
    }

    /// Refreshes one finger, and repeats the lookups that have no answer.
    fn refresh(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let Some(&successor) = self.successors.first() else { return };
        let (origin, finger) = (config.me, self.next_finger);
        // All shorter fingers would point to the successor.
        let is_last = finger == 0 || 1 << (finger - 1) <= config.distance(successor);
        self.next_finger = if is_last { LONGEST_FINGER } else { finger - 1 };
        let (purpose, key) = (Purpose::Finger(finger), config.finger_start(finger));
        self.route(config, Lookup { origin, purpose, key, hops: 0, uses_fingers: true }, out);
        for (ticket, (_, key)) in self.lookups.clone() {
            let purpose = Purpose::Client(ticket);
            self.route(config, Lookup { origin, purpose, key, hops: 0, uses_fingers: false }, out);
        }
    }

    fn on_message(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message,
        out: &mut Out<'_, Self>,
    ) {
        match message {
            Message::Query(ticket) if self.is_member() => {
                out.send(from, Message::State(ticket, self.predecessor, self.successors.clone()));
            }
            Message::Query(ticket) => out.send(from, Message::Absent(ticket)),
            Message::State(ticket, predecessor, list) => {
                self.on_answer(config, ticket, Some((predecessor, list)), out);
            }
            Message::Absent(ticket) => self.on_answer(config, ticket, None, out),
            Message::Notify if self.is_member() => self.on_notify(config, from, out),
            Message::Notify => {}
            Message::Find(lookup) => self.route(config, lookup, out),
            Message::Found(Purpose::Join, ..)
                if !self.is_member() && !self.has_left && self.query.is_none() =>
            {
                self.ask(config, from, Step::Join, out);
            }
            Message::Found(purpose, owner, hops) => {
                self.on_found(config, purpose, (owner, hops), out)
            }
        }
    }

    fn on_timer(&mut self, config: &Config, timer: Timer, out: &mut Out<'_, Self>) {
        let unanswered = match timer {
            Timer::QueryTimeout => self.query.map(|query| query.ticket),
            Timer::ProbeTimeout => self.probe.map(|(ticket, _)| ticket),
            Timer::Stabilize => {
                arm_next_period(config, timer, out);
                return self.maintain(config, out);
            }
            Timer::Refresh => {
                arm_next_period(config, timer, out);
                return self.refresh(config, out);
            }
        };
        if let Some(ticket) = unanswered {
            self.on_answer(config, ticket, None, out);
        }
    }
}

fn arm_next_period(config: &Config, timer: Timer, out: &mut Out<'_, Chord>) {
    if let Some(period) = config.period {
        out.arm(timer, period * 3 / 4..period * 5 / 4);
    }
}

impl Protocol for Chord {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    /// The node has started so often.
    type Record = u64;
    type Durable = u64;
    type Request = Request;
    type Response = Response;

    fn fold(starts: &mut u64, _: u64, record: u64) {
        *starts = record;
    }

    fn recover(config: &Config, starts: u64, out: &mut Out<'_, Self>) -> Self {
        out.persist(starts + 1);
        let mut node = Chord {
            tickets: Ticket::at_start(starts + 1),
            successors: Vec::new(),
            predecessor: config.me,
            fingers: SortedMap::new(),
            next_finger: LONGEST_FINGER,
            query: None,
            probe: None,
            lookups: SortedMap::new(),
            join_attempts: 0,
            has_left: false,
        };
        if starts == 0 && config.me.0 <= config.founders {
            node.found(config);
        } else {
            node.maintain(config, out);
        }
        arm_next_period(config, Timer::Stabilize, out);
        arm_next_period(config, Timer::Refresh, out);
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request: Request::Lookup(key) } if self.is_member() => {
                let ticket = self.tickets.draw();
                self.lookups.insert(ticket, (id, key));
                let (origin, purpose) = (config.me, Purpose::Client(ticket));
                self.route(
                    config,
                    Lookup { origin, purpose, key, hops: 0, uses_fingers: true },
                    out,
                );
            }
            Input::Ask { id, request } => {
                if request == Request::Leave {
                    self.leave(out);
                }
                out.reply(id, Response::NoMember);
            }
            Input::Deliver { from, message } => self.on_message(config, from, message, out),
            Input::Fire(timer) if !self.has_left => self.on_timer(config, timer, out),
            Input::Fire(_) | Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        if !self.is_member() {
            return if self.has_left { "gone" } else { "joining" }.to_owned();
        }
        let list: Vec<String> = self.successors.iter().map(NodeId::to_string).collect();
        format!("after {}, before {}", self.predecessor, list.join(" "))
    }
}
