//! Dynamo: a store that takes every write, whatever is cut off, and shows its clients what was written concurrently.
//!
//! Source: DeCandia and others, "Dynamo: Amazon's highly available key-value store", 2007.
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered.
//! Safety: no answered write is lost. A replica drops a version only for another whose writer knew it. Concurrent versions stay
//! side by side until a client that has read them writes again.
//! Liveness: every request is answered if its node reaches as many nodes as a quorum has, whichever these are. The ring gives
//! each key an order of all nodes, and the first of them are its home. If no quorum has answered in time, the next node in the
//! order stands in for each silent home node, and keeps what it gets with a hint (a sloppy quorum). In the end all home nodes
//! of a key have the same versions: stand-ins hand over what they keep (hinted handoff), readers send new versions to home
//! nodes that had old ones (read repair), and home nodes compare digests, which finds what all else has missed. Needs: nodes
//! that come back, messages that arrive.
//! Departures: a version names all writes that its writer knew. The paper has a vector for that, which can lose a write, as
//! `version_vector` shows. Digests have one level; `merkle_anti_entropy` has the whole tree. Any node coordinates a request. A
//! request ends with its quorum. So a write gets no stand-in if enough home nodes answer, where the paper writes to the first N
//! healthy nodes; and read repair ignores late answers. The node keeps the context, where the paper gives it to the client: all
//! clients of a node count as one writer, and a write replaces all that they have read or written since the node started.
//! Omitted: a changing set of members; deletion.
//! Cost: 2 message delays, 2(N − 1) messages, for a key with N home nodes and a client at one of them.
//! Boundary: a read may miss a write that was answered before, because a sloppy quorum need not meet another one (the trace
//! `a_sloppy_quorum_misses_a_write`). Without stand-ins a read finds it, but only if R + W > N.
//! Read next: `Dynamo::ask_stand_ins`, then the trace `a_cart_through_a_partition`.

mod coordinator;
mod siblings;

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, SortedMap, SortedSet};

use super::{Name, Server, Value};

use coordinator::Operation;
pub use siblings::{Siblings, Version};

/// What values are stored under.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub u32);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "k{}", self.0)
    }
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// Of each key, all nodes in the order in which the ring has them.
    pub orders: Vec<Vec<NodeId>>,
    /// How many of them are its home.
    pub replicas: usize,
    /// How many nodes must have answered a read.
    pub read_quorum: usize,
    /// How many nodes must have stored a write.
    pub write_quorum: usize,
    /// Whether other nodes stand in for home nodes that do not answer.
    pub is_sloppy: bool,
    /// After how long they do, and nodes are asked again.
    pub reply_timeout: Range<Duration>,
    /// How long a node waits before it hands over what is not its own, and compares what is.
    pub pause: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

impl Config {
    /// The nodes that are to have a key.
    pub fn home(&self, key: Key) -> &[NodeId] {
        let order = self.order(key);
        &order[..self.replicas.min(order.len())]
    }

    fn order(&self, key: Key) -> &[NodeId] {
        self.orders.get(key.0 as usize).map_or(&[], Vec::as_slice)
    }
}

/// What a client asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Request {
    /// What is there?
    Get(Key),
    /// Put this there, in place of what this node's clients have read or written.
    Put(Key, Value),
}

/// What a client is answered.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// To a read: these versions, side by side.
    There(Siblings),
    /// To a write: a quorum keeps it, under this name.
    Kept(Key, Name),
}

/// The digest of what a node has under a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(pub u64);

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Enough to tell digests apart by eye.
        write!(f, "{:04x}", self.0 as u16)
    }
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// For an operation: what do you have under this key?
    Get(Name, Key),
    /// This.
    Has(Name, Siblings),
    /// For an operation: keep this; for another node, if one is named.
    Put(Name, Key, Siblings, Option<NodeId>),
    /// Done.
    Kept(Name),
    /// From a stand-in: this is yours.
    HandOver(Key, Siblings),
    /// To a stand-in: I have it.
    Taken(Key, Siblings),
    /// From one home node to another: the digests of all that both are to have.
    Compare(Vec<(Key, Digest)>),
    /// What differs, and whether the other is to send its own.
    Exchange(Vec<(Key, Siblings)>, bool),
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Some nodes have not answered.
    Retry,
    /// It is time to hand over, and to compare.
    Upkeep,
}

/// What must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The node has started so often.
    Started(u64),
    /// It has this under a key.
    Has(Key, Siblings),
    /// It keeps this for another node.
    Keeps(NodeId, Key, Siblings),
    /// It no longer has to.
    HandedOver(NodeId, Key),
}

/// What a node knows after a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    run: u64,
    data: SortedMap<Key, Siblings>,
    /// What it keeps for others.
    hints: SortedMap<(NodeId, Key), Siblings>,
}

impl Durable {
    fn apply(&mut self, record: Record) {
        match record {
            Record::Started(run) => self.run = run,
            Record::Has(key, siblings) => _ = self.data.insert(key, siblings),
            Record::Keeps(node, key, siblings) => _ = self.hints.insert((node, key), siblings),
            Record::HandedOver(node, key) => _ = self.hints.remove(&(node, key)),
        }
    }
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Dynamo {
    durable: Durable,
    begun: u64,
    operations: SortedMap<Name, Operation>,
    /// The writes that its clients have read or made, key by key.
    contexts: SortedMap<Key, SortedSet<Name>>,
}

impl Dynamo {
    /// What it has under a key, as a home node.
    pub fn siblings(&self, key: Key) -> Siblings {
        self.durable.data.get(&key).cloned().unwrap_or_default()
    }

    /// All that it has as a home node.
    pub fn data(&self) -> &SortedMap<Key, Siblings> {
        &self.durable.data
    }

    /// For whom it keeps what.
    pub fn hints(&self) -> &SortedMap<(NodeId, Key), Siblings> {
        &self.durable.hints
    }

    /// How many nodes were asked to stand in for others, for the requests under way.
    pub fn stand_ins(&self) -> usize {
        self.operations.values().map(Operation::stand_ins).sum()
    }

    /// How many requests of its clients are under way.
    pub fn waiting(&self) -> usize {
        self.operations.len()
    }

    fn persist(&mut self, record: Record, out: &mut Out<'_, Self>) {
        self.durable.apply(record.clone());
        out.persist(record);
    }

    /// All that it can tell of a key, whomever it keeps it for.
    fn all(&self, config: &Config, key: Key) -> Siblings {
        let mut all = self.siblings(key);
        let hints = self.durable.hints.iter().filter(|((_, of), _)| *of == key);
        hints.for_each(|(_, siblings)| _ = all.merge(config, siblings));
        all
    }

    /// Keeps versions, as a home node or for one.
    fn keep(
        &mut self,
        config: &Config,
        key: Key,
        siblings: &Siblings,
        hint: Option<NodeId>,
        out: &mut Out<'_, Self>,
    ) {
        let hint = hint.filter(|node| *node != config.me);
        let known = hint.map(|node| self.durable.hints.get(&(node, key)).cloned());
        let mut all = known.map_or_else(|| self.siblings(key), Option::unwrap_or_default);
        if !all.merge(config, siblings) {
            return;
        }
        match hint {
            None => self.persist(Record::Has(key, all), out),
            Some(node) if config.mutants.has("keeps_hints_in_memory") => {
                self.durable.apply(Record::Keeps(node, key, all));
            }
            Some(node) => self.persist(Record::Keeps(node, key, all), out),
        }
    }

    fn on_upkeep(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        out.arm(Timer::Upkeep, config.pause.clone());
        if !config.mutants.has("does_not_hand_over") {
            for ((node, key), siblings) in &self.durable.hints {
                out.send(*node, Message::HandOver(*key, siblings.clone()));
            }
        }
        let mut others = config.orders.first().cloned().unwrap_or_default();
        others.retain(|node| *node != config.me);
        if !others.is_empty() && !config.mutants.has("does_not_compare") {
            let other = others[out.choose(others.len() as u32) as usize];
            out.send(other, Message::Compare(self.digests(config, other)));
        }
    }

    /// The digests of all keys of which both are home nodes.
    fn digests(&self, config: &Config, other: NodeId) -> Vec<(Key, Digest)> {
        let keys = (0..config.orders.len() as u32).map(Key);
        let is_shared = |key: &Key| {
            let home = config.home(*key);
            home.contains(&config.me) && home.contains(&other)
        };
        keys.filter(is_shared).map(|key| (key, self.siblings(key).digest())).collect()
    }

    fn on_compare(
        &self,
        config: &Config,
        from: NodeId,
        theirs: &[(Key, Digest)],
        out: &mut Out<'_, Self>,
    ) {
        let own = self.digests(config, from);
        let differing = own.into_iter().filter(|digest| !theirs.contains(digest));
        let own: Vec<_> = differing.map(|(key, _)| (key, self.siblings(key))).collect();
        if !own.is_empty() {
            out.send(from, Message::Exchange(own, true));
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
            Message::Get(name, key) => {
                out.send(from, Message::Has(name, self.all(config, key)));
            }
            Message::Put(name, key, siblings, hint) => {
                self.keep(config, key, &siblings, hint, out);
                out.send(from, Message::Kept(name));
            }
            Message::Has(name, siblings) => self.on_answer(config, from, name, siblings, out),
            Message::Kept(name) => self.on_answer(config, from, name, Siblings::default(), out),
            Message::HandOver(key, siblings) => {
                self.keep(config, key, &siblings, None, out);
                out.send(from, Message::Taken(key, siblings));
            }
            // It may have been given more to keep since.
            Message::Taken(key, siblings) => {
                if self.durable.hints.get(&(from, key)) == Some(&siblings) {
                    self.persist(Record::HandedOver(from, key), out);
                }
            }
            Message::Compare(theirs) => self.on_compare(config, from, &theirs, out),
            Message::Exchange(theirs, is_mutual) => {
                let keys: Vec<Key> = theirs.iter().map(|(key, _)| *key).collect();
                theirs.iter().for_each(|(key, it)| self.keep(config, *key, it, None, out));
                if is_mutual {
                    let own = keys.into_iter().map(|key| (key, self.siblings(key))).collect();
                    out.send(from, Message::Exchange(own, false));
                }
            }
        }
    }
}

impl Protocol for Dynamo {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable;
    type Request = Request;
    type Response = Response;

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        durable.apply(record);
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        let run = durable.run + 1;
        let (operations, contexts) = (SortedMap::new(), SortedMap::new());
        let mut node = Dynamo { durable, begun: 0, operations, contexts };
        node.persist(Record::Started(run), out);
        out.arm(Timer::Upkeep, config.pause.clone());
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => {
                self.begun += 1;
                let server = Server { node: config.me, run: self.durable.run };
                self.begin(config, Name { server, number: self.begun }, (id, request), out);
            }
            Input::Fire(Timer::Retry) => self.ask_stand_ins(config, out),
            Input::Fire(Timer::Upkeep) => self.on_upkeep(config, out),
            Input::Deliver { from, message } => self.on_message(config, from, message, out),
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        let data = self.durable.data.iter().map(|(key, siblings)| format!("{key:?}: {siblings:?}"));
        let mut words: Vec<String> = data.collect();
        for ((node, key), siblings) in &self.durable.hints {
            words.push(format!("{key:?}: {siblings:?} for {node}"));
        }
        if words.is_empty() { "empty".to_owned() } else { words.join(", ") }
    }
}
