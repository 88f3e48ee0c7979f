//! ABD register: any majority of the nodes reads and writes as if there were one copy, without a leader and without consensus.
//!
//! Source: Attiya, Bar-Noy and Dolev, "Sharing memory robustly in message-passing systems", 1995 (one writer); Lynch and
//! Shvartsman, "Robust emulation of shared memory using dynamic quorum-acknowledged broadcasts", 1997 (many writers).
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered.
//! Safety: the register is linearizable. Each written value has a tag, and the order of the tags is the order in which a single
//! copy would have taken the values. An operation ends when a write quorum stores its value or a newer one. A later operation
//! first asks a read quorum. The two quorums have a node in common, so the later operation finds that value or a newer one: a
//! read returns it, and a write gets a greater tag.
//! Liveness: every request is answered, unless its node crashes. Needs: quorums of nodes that are up, messages that arrive.
//! Departures: the paper's nodes never come back from a crash, and here they keep their copy on disk. Two rules follow. A
//! writer stores a new tag on its own disk before any other node sees it, so it never gives one tag to two values. And the
//! number of an operation begins with how often its node has started, so that an answer from before a crash does not count.
//! Omitted: the paper's second half, in which tags are bounded; reads that end after one round because a write quorum already
//! has the newest value.
//! Cost: 4 message delays, 4(n − 1) messages, for a read as for a write.
//! Boundary: a reader that does not write back what it has read returns a new value, and a later reader may still return the
//! old one (the trace `a_reader_that_does_not_write_back`). Quorums that do not meet lose writes (the trace
//! `quorums_that_do_not_meet`).
//! Read next: `AbdRegister::advance`, then the trace `a_reader_finishes_the_write`.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet};

use super::{Request, Response, Value, held};

/// The place of a value in the order of all that were written.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tag {
    /// One more than the greatest that the writer found.
    pub number: u64,
    /// The writer. Two that write concurrently may choose the same number.
    pub writer: NodeId,
}

impl fmt::Debug for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.number, self.writer)
    }
}

/// A copy of the register.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// Its place.
    pub tag: Tag,
    /// What the register holds then. None before the first write.
    pub value: Option<Value>,
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.value {
            None => f.write_str("nothing"),
            Some(value) => write!(f, "{value:?} at {:?}", self.tag),
        }
    }
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes, this one included.
    pub nodes: Vec<NodeId>,
    /// How many nodes are asked what is newest.
    pub read_quorum: usize,
    /// How many nodes store it. Together with the read quorum this must be more than all nodes.
    pub write_quorum: usize,
    /// After how long a node asks those again that have not answered.
    pub reply_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// Names one operation of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperationId {
    /// How often the node has started.
    pub run: u64,
    /// Its operations since then, this one included.
    pub number: u64,
}

impl fmt::Debug for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.run, self.number)
    }
}

/// What nodes send each other. An operation has two phases, each a question and its answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// What is the newest version that you have?
    Ask(OperationId),
    /// This.
    Has(OperationId, Version),
    /// Store this, unless you have a newer one.
    Store(OperationId, Version),
    /// Done.
    Stored(OperationId),
}

/// The timer of a node: some nodes have not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Retry;

/// What must survive a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The node has started so often.
    Started(u64),
    /// It stores this version.
    Stores(Version),
}

/// What a node knows after a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    run: u64,
    version: Version,
}

/// An operation that is under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Operation {
    id: RequestId,
    request: Request,
    /// The newest version that was found. In the second phase, the one that is to be stored.
    version: Version,
    is_storing: bool,
    /// The nodes that have answered in this phase.
    answered: SortedSet<NodeId>,
}

/// A node: a copy of the register, and the operations of its clients.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AbdRegister {
    durable: Durable,
    begun: u64,
    /// By their numbers.
    operations: SortedMap<u64, Operation>,
}

impl AbdRegister {
    /// Its copy.
    pub fn version(&self) -> Version {
        self.durable.version
    }

    /// The oldest operation under way: what was asked, what was found so far, and whether that is being stored.
    pub fn operation(&self) -> Option<(Request, Version, bool)> {
        let operation = self.operations.values().next()?;
        Some((operation.request, operation.version, operation.is_storing))
    }

    /// The nodes that have answered the oldest operation in its present phase.
    pub fn answered(&self) -> Vec<NodeId> {
        let operation = self.operations.values().next();
        operation.map_or(Vec::new(), |operation| operation.answered.iter().copied().collect())
    }

    fn id(&self, number: u64) -> OperationId {
        OperationId { run: self.durable.run, number }
    }

    /// Stores a version, unless it has a newer one.
    fn store(&mut self, config: &Config, version: Version, out: &mut Out<'_, Self>) {
        if version.tag > self.durable.version.tag || config.mutants.has("stores_what_comes_last") {
            self.durable.version = version;
            if !config.mutants.has("stores_in_memory") {
                out.persist(Record::Stores(version));
            }
        }
    }

    fn begin(&mut self, config: &Config, id: RequestId, request: Request, out: &mut Out<'_, Self>) {
        if self.operations.is_empty() {
            out.arm(Retry, config.reply_timeout.clone());
        }
        self.begun += 1;
        let operation = Operation {
            id,
            request,
            version: self.durable.version,
            is_storing: false,
            answered: SortedSet::from([config.me]),
        };
        self.operations.insert(self.begun, operation);
        if matches!(request, Request::Write(_)) && config.mutants.has("writes_without_asking") {
            return self.begin_to_store(config, self.begun, out);
        }
        self.ask_the_others(config, self.begun, out);
        self.advance(config, self.begun, out);
    }

    /// Asks every node that has not answered in this phase.
    fn ask_the_others(&self, config: &Config, number: u64, out: &mut Out<'_, Self>) {
        let Some(operation) = self.operations.get(&number) else { return };
        let id = self.id(number);
        let message = match operation.is_storing {
            false => Message::Ask(id),
            true => Message::Store(id, operation.version),
        };
        for node in config.nodes.iter().filter(|node| !operation.answered.contains(node)) {
            out.send(*node, message);
        }
    }

    /// Ends a phase once a quorum has answered: the first one with the second, the second one with the answer.
    fn advance(&mut self, config: &Config, number: u64, out: &mut Out<'_, Self>) {
        let Some(operation) = self.operations.get(&number) else { return };
        let quorum = if operation.is_storing { config.write_quorum } else { config.read_quorum };
        if operation.answered.len() < quorum {
            return;
        }
        let is_read = operation.request == Request::Read;
        if operation.is_storing || is_read && config.mutants.has("does_not_write_back") {
            self.end(number, out);
        } else {
            self.begin_to_store(config, number, out);
        }
    }

    /// A write stores its value with a greater tag than any that it has found. A read stores what it has found: whoever reads
    /// after it must not find less.
    fn begin_to_store(&mut self, config: &Config, number: u64, out: &mut Out<'_, Self>) {
        let newest_here = self.durable.version;
        let Some(operation) = self.operations.get_mut(&number) else { return };
        // This node may have chosen a tag since for another of its clients.
        let mut version = newest_here.max(operation.version);
        if let Request::Write(value) = operation.request {
            let tag = Tag { number: version.tag.number + 1, writer: config.me };
            version = Version { tag, value: Some(value) };
        }
        operation.version = version;
        operation.is_storing = true;
        operation.answered = SortedSet::from([config.me]);
        if config.mutants.has("sends_before_durable") {
            let message = Message::Store(OperationId { run: self.durable.run, number }, version);
            let others = config.nodes.iter().filter(|node| **node != config.me);
            others.for_each(|node| out.send_early(*node, message));
        }
        // Before the others hear of it: after a crash, this node finds the tag on its disk and chooses a greater one.
        self.store(config, version, out);
        self.ask_the_others(config, number, out);
        self.advance(config, number, out);
    }

    fn end(&mut self, number: u64, out: &mut Out<'_, Self>) {
        let Some(operation) = self.operations.remove(&number) else { return };
        let response = match operation.request {
            Request::Read => Response::Holds(operation.version.value),
            Request::Write(_) => Response::Written,
        };
        out.reply(operation.id, response);
        if self.operations.is_empty() {
            out.disarm(Retry);
        }
    }

    /// An answer to the first phase, with a version, or to the second.
    fn on_answer(
        &mut self,
        config: &Config,
        from: NodeId,
        id: OperationId,
        found: Option<Version>,
        out: &mut Out<'_, Self>,
    ) {
        if id.run != self.durable.run && !config.mutants.has("counts_answers_from_before_a_crash") {
            return;
        }
        let operation = self.operations.get_mut(&id.number);
        let Some(operation) = operation.filter(|it| it.is_storing == found.is_none()) else {
            return;
        };
        operation.version = operation.version.max(found.unwrap_or_default());
        if operation.answered.insert(from) {
            self.advance(config, id.number, out);
        }
    }
}

impl Protocol for AbdRegister {
    type Config = Config;
    type Message = Message;
    type Timer = Retry;
    type Record = Record;
    type Durable = Durable;
    type Request = Request;
    type Response = Response;

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        match record {
            Record::Started(run) => durable.run = run,
            Record::Stores(version) => durable.version = version,
        }
    }

    fn recover(_: &Config, mut durable: Durable, out: &mut Out<'_, Self>) -> Self {
        durable.run += 1;
        out.persist(Record::Started(durable.run));
        AbdRegister { durable, begun: 0, operations: SortedMap::new() }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => self.begin(config, id, request, out),
            Input::Fire(Retry) => {
                if !config.mutants.has("asks_once") {
                    let numbers = self.operations.keys();
                    numbers.for_each(|number| self.ask_the_others(config, *number, out));
                    out.arm(Retry, config.reply_timeout.clone());
                }
            }
            Input::Deliver { from, message } => match message {
                Message::Ask(id) => out.send(from, Message::Has(id, self.durable.version)),
                Message::Store(id, version) => {
                    self.store(config, version, out);
                    out.send(from, Message::Stored(id));
                }
                Message::Has(id, version) => self.on_answer(config, from, id, Some(version), out),
                Message::Stored(id) => self.on_answer(config, from, id, None, out),
            },
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        let mut words = format!("storing {:?}", self.durable.version);
        for operation in self.operations.values() {
            let (answers, version) = (operation.answered.len(), operation.version);
            words.push_str(&match (operation.request, operation.is_storing) {
                (_, false) => format!(", asking what is newest, {answers} answered"),
                (Request::Read, true) => {
                    format!(", writing {} back, {answers} have it", held(version.value))
                }
                (Request::Write(value), true) => format!(", writing {value:?}, {answers} have it"),
            });
        }
        words
    }
}
