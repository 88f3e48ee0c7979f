//! Session guarantees: a client moves between replicas that lag behind each other, and still sees the order of its own actions.
//!
//! Source: Terry, Demers, Petersen, Spreitzer, Theimer and Welch, "Session guarantees for weakly consistent replicated data",
//! 1994.
//! Model: crash and recovery of clients and replicas, asynchronous; messages are lost, repeated and reordered.
//! Safety: four guarantees, each of which a client has or has not. Read your writes: a read finds all that the client has
//! written. Monotonic reads: it finds all that an earlier read has found. Writes follow reads: a replica that has a write has
//! all that its writer had read before, and orders it before the write. Monotonic writes: the same of what its writer had
//! written before. A client remembers what it has read and written, as two version vectors. With each request it sends those
//! that its guarantees are about, and a replica that lacks any of it refuses. Replicas pass all on that they have, so a write
//! never arrives without what its replica had before it.
//! Liveness: in the end all replicas have the same writes, and every request is answered. Needs: messages that arrive, and
//! replicas that come back. A client leaves a replica that refuses, but not one that is silent: that one may have taken its
//! write.
//! Departures: the paper allows any order of writes that puts a new write after all that its replica has. Here it is that of
//! Lamport's time. A refused client asks the next replica after a pause, where the paper's looks for one that has enough.
//! Omitted: discarding what all replicas have.
//! Cost: 2 message delays, 2 messages, and the same again for each replica that refuses.
//! Boundary: without a guarantee, its name says what is lost (the trace `without_read_your_writes` and three more). The
//! guarantees are about one client: two clients may still learn of writes in different orders.
//! Read next: `Replica::serve`, then the trace `a_replica_that_lags`.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap};

use super::{Request, Value, held};
use crate::clock::vector_clock::Vector;

/// What a client may rely on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Guarantees {
    /// A read finds all that the client has written.
    pub read_your_writes: bool,
    /// A read finds all that an earlier one has found.
    pub monotonic_reads: bool,
    /// A write comes after all that the client has read, at every replica.
    pub writes_follow_reads: bool,
    /// A write comes after all that the client has written, at every replica.
    pub monotonic_writes: bool,
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The nodes that keep the data. All others are clients.
    pub replicas: Vec<NodeId>,
    /// What clients rely on.
    pub guarantees: Guarantees,
    /// After how long a client asks again: the same replica, or the next one if that was behind.
    pub reply_timeout: Range<Duration>,
    /// How long a replica waits before it tells the others again what it has.
    pub pause: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// The place of a write in the order that all replicas agree on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp {
    /// Lamport's time: greater than that of all that the replica had.
    pub time: u64,
    /// The replica that took the write.
    pub at: NodeId,
}

impl fmt::Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.time, self.at)
    }
}

/// Writes in their order.
pub type Log = SortedMap<Stamp, Value>;

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// A client's request, with its number, and what a replica must have to serve it.
    Ask(u64, Request, Vector),
    /// To a client: the replica lacks some of that.
    Behind(u64),
    /// To a client: this is written.
    Written(u64, Stamp),
    /// To a client: all that there is.
    Has(u64, Log),
    /// From replica to replica: all that the sender has.
    Share(Log),
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// A client asks again.
    Retry,
    /// A replica tells the others what it has.
    Share,
}

/// The answer to a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// To a read: the replica has these values. The last is the newest, which is what the client is interested in.
    Holds(Vec<Value>),
    /// To a write: done.
    Written(Value),
}

/// A node that keeps the data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Replica {
    log: Log,
    /// The last request of each client that was a write, and the write that came of it, unless it was refused. A copy of
    /// the request that arrives later must not be served again.
    last: SortedMap<NodeId, (u64, Option<Stamp>)>,
}

/// What there is in a log, by the replicas that took it.
fn vector(log: &Log) -> Vector {
    let mut vector = Vector::default();
    // In their order, so the last of each replica stays.
    log.keys().for_each(|stamp| vector.set(stamp.at, stamp.time));
    vector
}

impl Replica {
    /// Its writes, in their order.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// Whether it has all that a client needs.
    pub fn has(&self, needed: &Vector) -> bool {
        *needed <= vector(&self.log)
    }

    /// Answers a client, if the replica has what the client needs.
    fn serve(
        &mut self,
        config: &Config,
        from: NodeId,
        (number, request, needed): (u64, Request, Vector),
    ) -> Option<Message> {
        let is_behind = !self.has(&needed) && !config.mutants.has("ignores_what_is_needed");
        let Request::Write(value) = request else {
            let answer = || Message::Has(number, self.log.clone());
            return Some(if is_behind { Message::Behind(number) } else { answer() });
        };
        let (last, written) = self.last.get(&from).copied().unwrap_or_default();
        if number < last {
            return None;
        }
        let mut written = written.filter(|_| number == last);
        if number > last || config.mutants.has("serves_a_copy_again") {
            let newest = self.log.keys().next_back().map_or(0, |stamp| stamp.time);
            let stamp = Stamp { time: newest + 1, at: config.me };
            written = (!is_behind).then_some(stamp);
            self.log.extend(written.map(|stamp| (stamp, value)));
            self.last.insert(from, (number, written));
        }
        Some(written.map_or(Message::Behind(number), |stamp| Message::Written(number, stamp)))
    }

    fn share(&self, config: &Config, out: &mut Out<'_, Node>) {
        let mut log = self.log.clone();
        if config.mutants.has("shares_the_newest_alone") {
            log = log.into_iter().next_back().into_iter().collect();
        }
        for node in config.replicas.iter().filter(|node| **node != config.me) {
            out.send(*node, Message::Share(log.clone()));
        }
    }
}

/// A node that reads and writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Client {
    /// What was there when it read.
    read: Vector,
    /// What it has written.
    written: Vector,
    /// How often it has asked a replica; a repeated message does not count.
    asked: u64,
    /// What it wants now, and of which replica, by its place among them.
    errand: Option<(usize, Request)>,
    /// Whether that replica has refused.
    is_refused: bool,
}

impl Client {
    /// What it wants now, and of which replica, by its place among them.
    pub fn errand(&self) -> Option<(usize, Request)> {
        self.errand
    }

    /// What a replica needs to have for a request.
    fn needed(&self, config: &Config, request: Request) -> Vector {
        let is_on = config.guarantees;
        let (reads, writes) = match request {
            Request::Read => (is_on.monotonic_reads, is_on.read_your_writes),
            Request::Write(_) => (is_on.writes_follow_reads, is_on.monotonic_writes),
        };
        let mut needed = if reads { self.read.clone() } else { Vector::default() };
        if writes {
            needed.merge(&self.written);
        }
        needed
    }

    fn ask(&self, config: &Config, out: &mut Out<'_, Node>) {
        let Some((place, request)) = self.errand else { return };
        if let Some(replica) = config.replicas.get(place) {
            let needed = self.needed(config, request);
            out.send(*replica, Message::Ask(self.asked, request, needed));
        }
        out.arm(Timer::Retry, config.reply_timeout.clone());
    }

    /// Takes note of an answer. Returns what the client is told.
    fn on_answer(&mut self, config: &Config, answer: Message) -> Option<Response> {
        let (_, request) = self.errand?;
        let response = match (answer, request) {
            (Message::Written(number, stamp), Request::Write(value)) if number == self.asked => {
                self.written.set(stamp.at, stamp.time);
                Response::Written(value)
            }
            (Message::Has(number, log), Request::Read) if number == self.asked => {
                if !config.mutants.has("forgets_what_it_has_read") {
                    self.read.merge(&vector(&log));
                }
                Response::Holds(log.into_values().collect())
            }
            _ => return None,
        };
        self.errand = None;
        self.is_refused = false;
        Some(response)
    }
}

/// A client or a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// It keeps the data.
    Replica(Replica),
    /// It reads and writes.
    Client(Client),
}

/// A client's request: of which replica, by its place among them, and what.
pub type Errand = (usize, Request);

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Node {
    role: Role,
    /// Whom a client owes the answer; forgotten in a crash, as its asker is.
    owed: Option<RequestId>,
    /// What comes after that: a session does one thing at a time.
    queue: VecDeque<(RequestId, Errand)>,
}

impl Node {
    /// The replica that this node is, if it is one.
    pub fn replica(&self) -> Option<&Replica> {
        match &self.role {
            Role::Replica(replica) => Some(replica),
            Role::Client(_) => None,
        }
    }

    /// The client that this node is, if it is one.
    pub fn client(&self) -> Option<&Client> {
        match &self.role {
            Role::Client(client) => Some(client),
            Role::Replica(_) => None,
        }
    }

    fn begin_next(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let Role::Client(client) = &mut self.role else { return };
        if client.errand.is_none()
            && let Some((id, errand)) = self.queue.pop_front()
        {
            client.errand = Some(errand);
            client.asked += 1;
            self.owed = Some(id);
            out.persist(self.role.clone());
            self.ask(config, out);
        }
    }

    fn ask(&self, config: &Config, out: &mut Out<'_, Self>) {
        self.client().into_iter().for_each(|client| client.ask(config, out));
    }

    fn on_retry(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        if let Role::Client(client) = &mut self.role
            && std::mem::take(&mut client.is_refused)
            && let Some((place, _)) = &mut client.errand
        {
            *place = (*place + 1) % config.replicas.len();
            client.asked += 1;
            out.persist(self.role.clone());
        }
        self.ask(config, out);
    }

    fn on_message(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message,
        out: &mut Out<'_, Self>,
    ) {
        match (&mut self.role, message) {
            (Role::Replica(replica), Message::Ask(number, request, needed)) => {
                let before = replica.last.get(&from).copied();
                let answer = replica.serve(config, from, (number, request, needed));
                if replica.last.get(&from).copied() != before {
                    out.persist(self.role.clone());
                }
                answer.into_iter().for_each(|answer| out.send(from, answer));
            }
            (Role::Replica(replica), Message::Share(log)) => {
                let before = replica.log.len();
                replica.log.extend(log);
                if replica.log.len() > before {
                    out.persist(self.role.clone());
                }
            }
            (Role::Client(client), Message::Behind(number)) => {
                // A late copy of an earlier refusal says nothing about what comes next.
                client.is_refused |= number == client.asked && client.errand.is_some();
            }
            (Role::Client(client), answer) => {
                let Some(response) = client.on_answer(config, answer) else { return };
                out.persist(self.role.clone());
                out.disarm(Timer::Retry);
                self.owed.take().into_iter().for_each(|id| out.reply(id, response.clone()));
                self.begin_next(config, out);
            }
            _ => {}
        }
    }
}

impl Protocol for Node {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Role;
    type Durable = Option<Role>;
    type Request = Errand;
    type Response = Response;

    fn fold(durable: &mut Option<Role>, _: u64, role: Role) {
        *durable = Some(role);
    }

    fn recover(config: &Config, durable: Option<Role>, out: &mut Out<'_, Self>) -> Self {
        let is_replica = config.replicas.contains(&config.me);
        let role = durable.unwrap_or_else(|| match is_replica {
            true => Role::Replica(Replica::default()),
            false => Role::Client(Client::default()),
        });
        if is_replica {
            out.arm(Timer::Share, config.pause.clone());
        }
        let node = Node { role, owed: None, queue: VecDeque::new() };
        node.ask(config, out);
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => {
                self.queue.push_back((id, request));
                self.begin_next(config, out);
            }
            Input::Fire(Timer::Retry) => self.on_retry(config, out),
            Input::Fire(Timer::Share) => {
                if let Role::Replica(replica) = &self.role
                    && !config.mutants.has("keeps_to_itself")
                {
                    replica.share(config, out);
                    out.arm(Timer::Share, config.pause.clone());
                }
            }
            Input::Deliver { from, message } => self.on_message(config, from, message, out),
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        match &self.role {
            Role::Replica(Replica { log, .. }) => {
                let newest = held(log.values().next_back().copied());
                format!("holding {newest}, with {} writes", log.len())
            }
            Role::Client(Client { read, written, .. }) => {
                format!("aware of {read:?} read and {written:?} written")
            }
        }
    }
}
