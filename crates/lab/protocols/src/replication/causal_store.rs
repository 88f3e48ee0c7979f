//! Causal store: every replica answers alone, and a client never sees a write without the writes that led to it.
//!
//! Source: Ahamad, Neiger, Burns, Kohli and Hutto, "Causal memory: definitions, implementation, and programming", 1995.
//! The rule for conflicts is that of COPS (Lloyd, Freedman, Kaminsky and Andersen, 2011).
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered. Each client stays with one replica.
//! Safety: causal consistency with convergence. A write carries the version vector of its replica, and another replica applies
//! it only after all writes in that vector. Of two writes to one key, the one with the greater Lamport timestamp wins.
//! Liveness: a live replica answers every request, also in a partition. The replicas become equal. Needs: messages that arrive.
//! Departures: causal memory overwrites a key in the order of arrival, so its replicas may differ for good. Here the last writer
//! wins, as in COPS. Replicas poll each other for lost writes, instead of relying on reliable links.
//! Omitted: shards, for which COPS lists dependencies by key; clients that move; discarding the writes that all replicas have.
//! Cost: a request waits for no message. A write reaches all replicas after 1 message delay, with n − 1 messages.
//! Boundary: two clients may each miss the other's write, which is not sequentially consistent (the trace
//! `each_misses_the_other`). A read may miss a write that was already answered, which is not linearizable (the trace
//! `a_stale_read`).
//! Read next: `Replica::is_ready`, then the trace `an_answer_waits_for_its_question`.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap};

use super::session_guarantees::Stamp;
use super::{Request, Response, Value, held};
use crate::clock::vector_clock::Vector;

/// The keys of the store. Two are enough to tell the consistency models apart.
pub const KEYS: [char; 2] = ['x', 'y'];

/// What a replica knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This replica.
    pub me: NodeId,
    /// The other replicas.
    pub peers: Vec<NodeId>,
    /// The time between two polls.
    pub poll_interval: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// A client's request for one key.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Command {
    /// One of [`KEYS`].
    pub key: char,
    /// A read or a write.
    pub request: Request,
}

/// A write, as replicas store and send it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Write {
    key: char,
    value: Value,
    stamp: Stamp,
    /// The writes that its replica had applied before it.
    dependencies: Vector,
}

/// What replicas send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Writes that the receiver may lack.
    Writes(Vec<Write>),
    /// A poll: the sender has applied these writes, and asks for all others.
    Has(Vector),
}

/// The timer after which a replica asks for the writes that it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Poll;

/// A node with a copy of every key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Replica {
    /// The applied writes. A key's value is that of its last write here.
    log: SortedMap<Stamp, Write>,
    /// How many writes of each replica are applied.
    applied: Vector,
    /// The writes that wait for their dependencies. A crash loses them, and a poll brings them back.
    pending: SortedMap<Stamp, Write>,
}

impl Write {
    /// Its place among the writes of its replica, from 1.
    fn number(&self) -> u64 {
        self.dependencies.get(self.stamp.at) + 1
    }

    fn is_in(&self, vector: &Vector) -> bool {
        self.number() <= vector.get(self.stamp.at)
    }
}

impl Replica {
    /// The value that a read returns.
    pub fn get(&self, key: char) -> Option<Value> {
        self.log.values().rfind(|write| write.key == key).map(|write| write.value)
    }

    /// How many writes of each replica it has applied.
    pub fn applied(&self) -> &Vector {
        &self.applied
    }

    /// The writes that wait for their dependencies.
    pub fn pending(&self) -> impl Iterator<Item = &Write> {
        self.pending.values()
    }

    fn on_command(
        &mut self,
        config: &Config,
        id: RequestId,
        Command { key, request }: Command,
        out: &mut Out<'_, Self>,
    ) {
        let Request::Write(value) = request else {
            if self.pending.is_empty() || !config.mutants.has("drops_reads_while_behind") {
                out.reply(id, Response::Holds(self.get(key)));
            }
            return;
        };
        // A write must win against every write that it depends on.
        let time = match config.mutants.has("clock_ignores_other_nodes") {
            false => self.next_time(),
            true => self.applied.get(config.me) + 1,
        };
        let stamp = Stamp { time, at: config.me };
        let write = Write { key, value, stamp, dependencies: self.applied.clone() };
        out.persist(write.clone());
        for peer in &config.peers {
            out.send(*peer, Message::Writes(vec![write.clone()]));
        }
        self.apply(config, write);
        out.reply(id, Response::Written);
    }

    fn on_writes(&mut self, config: &Config, writes: Vec<Write>, out: &mut Out<'_, Self>) {
        self.pending.extend(writes.into_iter().map(|write| (write.stamp, write)));
        // A write has a greater stamp than its dependencies, so one pass in the order of stamps is enough.
        for (stamp, write) in std::mem::take(&mut self.pending) {
            if write.is_in(&self.applied) {
                continue;
            }
            if !self.is_ready(config, &write) {
                self.pending.insert(stamp, write);
                continue;
            }
            if !config.mutants.has("forgets_remote_writes") {
                out.persist(write.clone());
            }
            self.apply(config, write);
        }
    }

    /// Whether clients may see a write: this replica has everything that the writer could have seen.
    fn is_ready(&self, config: &Config, write: &Write) -> bool {
        if config.mutants.has("keeps_only_fifo_order") {
            return write.number() == self.applied.get(write.stamp.at) + 1;
        }
        write.dependencies <= self.applied || config.mutants.has("applies_on_arrival")
    }

    fn apply(&mut self, config: &Config, write: Write) {
        let mut place = write.stamp;
        if config.mutants.has("the_last_to_arrive_wins") {
            place.time = self.next_time();
        }
        self.applied.set(write.stamp.at, write.number());
        self.log.insert(place, write);
    }

    fn next_time(&self) -> u64 {
        self.log.last_key_value().map_or(1, |(stamp, _)| stamp.time + 1)
    }
}

impl Protocol for Replica {
    type Config = Config;
    type Message = Message;
    type Timer = Poll;
    type Record = Write;
    type Durable = Vec<Write>;
    type Request = Command;
    type Response = Response;

    fn fold(durable: &mut Vec<Write>, _: u64, write: Write) {
        durable.push(write);
    }

    fn recover(config: &Config, durable: Vec<Write>, out: &mut Out<'_, Self>) -> Self {
        let mut replica = Replica::default();
        for write in durable {
            replica.apply(config, write);
        }
        if !config.mutants.has("never_polls") {
            out.arm(Poll, config.poll_interval.clone());
        }
        replica
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => self.on_command(config, id, request, out),
            Input::Deliver { message: Message::Writes(writes), .. } => {
                self.on_writes(config, writes, out);
            }
            Input::Deliver { from, message: Message::Has(theirs) } => {
                let lacking: Vec<Write> =
                    self.log.values().filter(|write| !write.is_in(&theirs)).cloned().collect();
                if !lacking.is_empty() {
                    out.send(from, Message::Writes(lacking));
                }
            }
            Input::Fire(Poll) => {
                for peer in &config.peers {
                    out.send(*peer, Message::Has(self.applied.clone()));
                }
                out.arm(Poll, config.poll_interval.clone());
            }
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        let values = KEYS.map(|key| format!("{} in {key}", held(self.get(key))));
        format!("holding {}", values.join(", "))
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.request {
            Request::Read => write!(f, "Read({})", self.key),
            Request::Write(value) => write!(f, "Write({}={value:?})", self.key),
        }
    }
}

impl fmt::Debug for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={:?}", self.key, self.value)?;
        if self.dependencies.entries() > 0 {
            write!(f, " after {:?}", self.dependencies)?;
        }
        Ok(())
    }
}
