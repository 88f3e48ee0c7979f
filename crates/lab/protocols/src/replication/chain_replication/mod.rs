//! Chain replication: writes pass along a chain of servers, and every server answers reads (CRAQ).
//!
//! Source: van Renesse and Schneider, "Chain replication for supporting high throughput and availability", 2004; Terrace and
//! Freedman, "Object storage on CRAQ: high-throughput chain replication for read-mostly workloads", 2009 (reads at every
//! server).
//! Model: synchronous, so that a server that is silent for long has stopped. Servers stop, and come back with nothing, but one
//! that has the history is always up. The master never fails. Messages are repeated and reordered, but not lost.
//! Safety: the store is linearizable. A server has every write that those after it in the chain have, since it passes on what
//! it has, in order (the paper's update propagation invariant). So what the tail has, all have: it is committed, and a server
//! that leaves the chain takes no committed write along. A server whose writes are all committed answers a read by itself. Any
//! other one asks the tail how much is committed.
//! Liveness: every request is answered, unless its server stops. Needs: a master, a server that has the history, and that each
//! server has reported to the master once.
//! Departures: servers repeat what may have been ignored during a change of the chain; the papers have reliable channels
//! between servers instead. Clients are at the servers, so that the head has to be told of most writes. Each write has a name,
//! and the head takes it once. The master removes no server before its first heartbeat: a server that stops before its first
//! start is durable cannot know later that it has stopped.
//! Omitted: several objects with a chain for each; sending a new server only what it lacks; the master as a replicated service.
//! Cost: with k servers, k message delays until a write at the head is answered, 2(k − 1) until all servers know that it is
//! committed, 2k − 1 messages. A read costs nothing, or 2 delays and 2 messages while a write is under way. Each server sends
//! one more message when it starts.
//! Boundary: a server that is taken for dead and is alive still answers reads, and does not know what has been written since
//! (the trace `a_live_server_is_taken_for_dead`).
//! Read next: `Replica::on_pass`, then the trace `the_middle_dies`.

mod master;
mod replica;

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol};

use super::{Name, Request, Response, Server, Value};

pub use master::Master;
pub use replica::Replica;

/// Who passes writes on to whom. A server loses everything when it stops, and is another one when it comes back.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Chain {
    /// Rises by one with each change. 0 if no chain is known yet.
    pub number: u64,
    /// From the head to the tail.
    pub servers: Vec<Server>,
}

impl fmt::Debug for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.number)?;
        self.servers.iter().try_for_each(|server| write!(f, " {server:?}"))
    }
}

impl Chain {
    /// That of the beginning: all servers, the last by name first.
    fn first(config: &Config) -> Self {
        let servers = config.servers.iter().rev().map(|node| Server { node: *node, run: 1 });
        Chain { number: 1, servers: servers.collect() }
    }

    /// The place of a server, the head's being 0.
    pub fn place(&self, server: Server) -> Option<usize> {
        self.servers.iter().position(|it| *it == server)
    }

    fn after(&self, server: Server) -> Option<Server> {
        self.servers.get(self.place(server)? + 1).copied()
    }

    fn before(&self, server: Server) -> Option<Server> {
        self.servers.get(self.place(server)?.checked_sub(1)?).copied()
    }
}

/// A write.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Update {
    /// The request.
    pub name: Name,
    /// What is written.
    pub value: Value,
}

impl fmt::Debug for Update {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {:?}", self.value, self.name)
    }
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The node that decides who is in the chain.
    pub master: NodeId,
    /// All others.
    pub servers: Vec<NodeId>,
    /// How often a server tells the master that it is up, and repeats what was not answered.
    pub heartbeat: Range<Duration>,
    /// After how long without a word the master takes a server for dead.
    pub failure_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To the master: I am up, have started so often, and know the chain of that number.
    Alive(u64, u64),
    /// From the master: this is the chain.
    Chain(Chain),
    /// To the head: a client writes.
    Write(Update),
    /// To the next server.
    Pass(Part),
    /// To the server before, in the chain of that number: so many writes are committed.
    Committed(u64, usize),
    /// From the tail to the server whose client wrote.
    Done(Name),
    /// To the tail: how many writes are committed? With the name of the read.
    Ask(Name),
    /// From the tail: so many.
    Answer(Name, usize),
}

/// A part of the history.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Part {
    /// The number of the chain.
    pub chain: u64,
    /// How many writes come before these.
    pub from: usize,
    /// Some writes.
    pub updates: Vec<Update>,
    /// How many of the whole history are committed.
    pub committed: usize,
}

impl fmt::Debug for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values: Vec<String> = self.updates.iter().map(|it| format!("{:?}", it.value)).collect();
        write!(f, "[{}] after {} in chain {}", values.join(" "), self.from, self.chain)
    }
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Of a server: it tells the master that it is up, and repeats what was not answered.
    Heartbeat,
    /// Of the master: it looks whose heartbeat it has missed.
    Look,
}

/// The master or a server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Node {
    /// It decides who is in the chain.
    Master(Master),
    /// It stores the data.
    Replica(Replica),
}

impl Node {
    /// The server that this node is, if it is one.
    pub fn replica(&self) -> Option<&Replica> {
        match self {
            Node::Replica(replica) => Some(replica),
            Node::Master(_) => None,
        }
    }
}

impl Protocol for Node {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    /// How often the node has started. A server keeps nothing else.
    type Record = u64;
    type Durable = u64;
    type Request = Request;
    type Response = Response;

    fn fold(durable: &mut u64, _: u64, run: u64) {
        *durable = run;
    }

    fn recover(config: &Config, runs: u64, out: &mut Out<'_, Self>) -> Self {
        if config.me == config.master {
            out.arm(Timer::Look, config.failure_timeout.clone());
            return Node::Master(Master::new(config));
        }
        out.persist(runs + 1);
        out.arm(Timer::Heartbeat, config.heartbeat.clone());
        Node::Replica(Replica::new(config, runs + 1, out))
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match self {
            Node::Master(master) => master.step(config, input, out),
            Node::Replica(replica) => replica.step(config, input, out),
        }
    }

    fn view(&self) -> String {
        match self {
            Node::Master(master) => format!("the master of {:?}", master.chain()),
            Node::Replica(replica) => replica.view(),
        }
    }
}
