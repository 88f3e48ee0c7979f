//! Primary–backup replication: one server orders all requests and has another one confirm them, and a view service says which.
//!
//! Source: Alsberg and Day, "A principle for resilient sharing of distributed resources", 1976; Budhiraja, Marzullo, Schneider
//! and Toueg, "The primary-backup approach", 1993. The view service is that of MIT's course 6.824, "Distributed systems".
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered. No disk is lost.
//! Safety: the store is linearizable, although a primary that was replaced may not know it yet. In a view with a backup, the
//! primary answers no request, not even a read, before the backup has confirmed it. A backup confirms nothing in an old view. A
//! backup is the only server that can take over, and only once the primary has told the view service that the backup has
//! everything. So the new primary has all that was ever answered, and the old one can no longer answer. A primary without a
//! backup answers alone, and is never replaced in that view.
//! Liveness: every request is answered, unless its server crashes. Needs: a view service that is up; a primary that is up, or a
//! backup that is up and that the primary has reported as ready. The view service forgets that report in a crash, and only the
//! primary can repeat it.
//! Departures: servers keep their data on disk, so that one that comes back goes on as if it had been slow. In the course it
//! has lost everything, and then two crashes can lose the data. Clients are at the servers, and reads are confirmed as writes
//! are. The course's view service leaves no view before the primary has acknowledged it. This one waits only to replace the
//! primary, and replaces a backup at any time.
//! Omitted: sending a new backup only what it lacks; discarding old requests.
//! Cost: 2 message delays, 2 messages for a request at the primary; 4 and 4 at any other server.
//! Boundary: a primary without a backup cannot be replaced: no other server has what it has (the trace
//! `no_backup_no_takeover`).
//! Read next: `Replica::on_part`, then the trace `the_old_primary_wakes_up`.

mod replica;
mod view_service;

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol};

use super::{Name, Request, Response};

pub use replica::{Replica, Stored};
pub use view_service::ViewService;

/// Who orders requests, and who confirms them.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct View {
    /// Rises by one with each change.
    pub number: u64,
    /// It orders all requests.
    pub primary: NodeId,
    /// It confirms them, and takes over if the primary is gone.
    pub backup: Option<NodeId>,
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.number, self.primary)?;
        self.backup.map_or(Ok(()), |backup| write!(f, " with {backup}"))
    }
}

impl View {
    /// That of the beginning: the first two servers.
    fn first(config: &Config) -> Self {
        let mut servers = config.servers.iter().copied();
        View { number: 1, primary: servers.next().unwrap_or(config.me), backup: servers.next() }
    }
}

/// A request in its place.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Entry {
    /// Whose it is.
    pub name: Name,
    /// What is asked.
    pub request: Request,
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {:?}", self.request, self.name)
    }
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The node that decides who is primary and who is backup.
    pub view_service: NodeId,
    /// All others.
    pub servers: Vec<NodeId>,
    /// How often a server tells the view service that it is up, and repeats what was not answered.
    pub heartbeat: Range<Duration>,
    /// After how long without a word the view service takes a server for dead.
    pub failure_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To the view service: I am up and know the view of that number; and this is the last one in which I was the primary and my
    /// backup had everything.
    Ping(u64, u64),
    /// From the view service.
    View(View),
    /// To the primary: a client asks.
    Request(Entry),
    /// From the primary to its backup.
    Part(Part),
    /// From the backup, in the view of that number: I have so many requests.
    Has(u64, usize),
    /// From the primary to the server whose client asks.
    Done(Name, Response),
}

/// A part of the history.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Part {
    /// The number of the view.
    pub view: u64,
    /// How many requests come before these.
    pub from: usize,
    /// Some requests.
    pub entries: Vec<Entry>,
}

impl fmt::Debug for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} after {} in view {}", self.entries, self.from, self.view)
    }
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Of a server: it tells the view service that it is up, and repeats what was not answered.
    Heartbeat,
    /// Of the view service: it looks whose heartbeat it has missed.
    Look,
}

/// What must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// Of the view service.
    View(View),
    /// Of a server: all that it stores.
    Stored(Stored),
}

/// The view service or a server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Node {
    /// It decides who is primary and who is backup.
    ViewService(ViewService),
    /// It stores the data.
    Replica(Replica),
}

impl Node {
    /// The server that this node is, if it is one.
    pub fn replica(&self) -> Option<&Replica> {
        match self {
            Node::Replica(replica) => Some(replica),
            Node::ViewService(_) => None,
        }
    }
}

impl Protocol for Node {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = Option<Record>;
    type Request = Request;
    type Response = Response;

    fn fold(durable: &mut Option<Record>, _: u64, record: Record) {
        *durable = Some(record);
    }

    fn recover(config: &Config, durable: Option<Record>, out: &mut Out<'_, Self>) -> Self {
        let first = View::first(config);
        match durable {
            None if config.me == config.view_service => {
                Node::ViewService(ViewService::new(config, first, out))
            }
            Some(Record::View(view)) => Node::ViewService(ViewService::new(config, view, out)),
            None => Node::Replica(Replica::new(config, Stored::nothing(first), out)),
            Some(Record::Stored(stored)) => Node::Replica(Replica::new(config, stored, out)),
        }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match self {
            Node::ViewService(service) => service.step(config, input, out),
            Node::Replica(replica) => replica.step(config, input, out),
        }
    }

    fn view(&self) -> String {
        match self {
            Node::ViewService(service) => format!("in view {:?}", service.view()),
            Node::Replica(replica) => replica.words(),
        }
    }
}
