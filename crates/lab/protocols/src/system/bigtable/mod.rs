//! Bigtable: each tablet is served from the memory of one server, and rebuilt from a shared file system when that server dies.
//!
//! Source: Chang and others, "Bigtable: a distributed storage system for structured data", 2006, sections 5.1 to 5.4.
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered; nodes pause, and clocks are wrong. A row
//! has one cell. Clients choose its timestamps, and the highest wins, so a repeated write does no harm.
//! Safety: no acknowledged write is lost. A write is in the commit log before it is acknowledged, and leaves the log only for an
//! SSTable. The next server of the tablet reads both, and from then on the file system refuses the server before it.
//! If clocks are right and nodes do not pause, at most one server serves a tablet, and a read finds every write that was
//! acknowledged before it. A server counts its lock from when it asked for it, and the lock service from when it heard that.
//! So the server stops before the master gives its tablets away.
//! Liveness: every request is answered, unless its client crashes. Needs: a lock service, a file system and a tablet server that
//! run, and in the end round trips that take at most half as long as a lock lasts.
//! Departures: Chubby and GFS are one node each, with a disk. The master runs inside the lock service, and tells a server its
//! tablets when it renews its lock. The root is in the lock service and names the servers of all tablets; in the paper,
//! Chubby only points to the first of two levels of METADATA tablets. Each tablet has a commit log of its own, with one write
//! under way at a time. The log is fenced by the number of the assignment; the paper describes no such fence. A server keeps its
//! SSTables in memory. A server that is asked for a tablet that it does not serve is silent, and the client times out.
//! Omitted: splitting and merging tablets; moving them to balance load; column families, scans and deletions; merging and major
//! compactions; Bloom filters; group commit.
//! Cost: a read takes 2 message delays and 2 messages, a write 4 and 4. An unknown location adds 2 and 2.
//! Boundary: a server whose clock is behind believes in an expired lock (the trace `a_slow_clock_makes_two_servers`). Once
//! the next server has opened the files it cannot write, but it answers reads from its old memtable (`a_read_is_stale`).
//! Read next: `TabletServer::on_files`, then the trace `a_tablet_server_dies`.

mod client;
mod file_system;
mod lock_service;
mod tablet_server;

use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, SortedMap};

use super::numbered::numbered;
pub use client::Client;
pub use file_system::{Change, FileSystem, Files};
pub use lock_service::LockService;
pub use tablet_server::{Loaded, TabletServer};

numbered!(
    /// A row, counted from 0.
    Row, "row "
);
numbered!(
    /// A range of rows, counted from 0.
    Tablet, "tablet "
);
numbered!(
    /// The timestamp of a write, which stands for its value too. A row that was never written has 0.
    Stamp, "t"
);
numbered!(
    /// The name of a server's lock. A server that restarts, or whose lock has expired, takes the next.
    Session, "session "
);
numbered!(
    /// How often a tablet has been assigned.
    Epoch, "epoch "
);

/// How many rows a tablet has.
pub const TABLET_ROWS: u64 = 2;

impl Row {
    /// The tablet that has this row.
    pub fn tablet(self) -> Tablet {
        Tablet(self.0 / TABLET_ROWS)
    }
}

/// Rows in their order, each with its newest write: a memtable, or an SSTable.
pub type Table = SortedMap<Row, Stamp>;

/// What a client asks. Different requests have different timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Request {
    /// Write this row.
    Write(Row, Stamp),
    /// Read the newest write of this row. The timestamp only names the request.
    Read(Row, Stamp),
}

impl Request {
    /// The row that it is about.
    pub fn row(self) -> Row {
        let (Request::Write(row, _) | Request::Read(row, _)) = self;
        row
    }
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The lock service, with the master and the root.
    pub lock_service: NodeId,
    /// The file system.
    pub file_system: NodeId,
    /// The tablet servers. All other nodes are clients.
    pub servers: Vec<NodeId>,
    /// The number of tablets.
    pub tablets: u64,
    /// After how many writes a memtable becomes an SSTable; at least 1.
    pub memtable_writes_max: u64,
    /// How long a lock lasts unless it is renewed. A server tries that three times as often.
    pub lease: Duration,
    /// After how long a client looks its tablets up again, and repeats its requests.
    pub reply_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To the lock service: take or renew the lock of this session. The number names the attempt.
    KeepAlive(Session, u64),
    /// To a server: that attempt has succeeded, and these are its tablets.
    Held(Session, u64, Vec<(Tablet, Epoch)>),
    /// To a server: this session is over.
    Expired(Session),
    /// To the lock service: which server has this tablet?
    Locate(Tablet),
    /// To a client: this one.
    Located(Tablet, NodeId),
    /// To a server: a request.
    Ask(Request),
    /// To a client: the timestamp that the request has read or written.
    Answer(Request, Stamp),
    /// To the file system: do this with the files of a tablet, unless a later epoch has opened them.
    Change(Tablet, Epoch, Change),
    /// To a server: the files that it has opened.
    Files(Tablet, Epoch, Files),
    /// To a server: the commit log is durable before the first position, and the SSTables cover it before the second.
    Stored(Tablet, Epoch, u64, u64),
}

/// What a node waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Of the lock service: the lock of this server expires.
    Expire(NodeId),
    /// Of a server: it renews its lock, and repeats what the file system has not answered.
    Tick,
    /// Of a server: what this attempt to renew the lock may have won is over.
    Lapse(u64),
    /// Of a client: some request has no answer.
    Retry,
}

/// What must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// Of a server: it begins this session.
    Began(Session),
    /// Of the lock service: this is the newest session of a server, and whether it has its lock.
    Lock(NodeId, Session, bool),
    /// Of the lock service: a tablet is assigned to this session of a server.
    Assigned(Tablet, Epoch, NodeId, Session),
    /// Of the file system: the files of a tablet have changed.
    Changed(Tablet, Epoch, Change),
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Bigtable {
    /// It knows which servers are alive, and assigns tablets to them.
    LockService(LockService),
    /// It keeps the commit logs and the SSTables.
    FileSystem(FileSystem),
    /// It serves tablets.
    Server(TabletServer),
    /// It reads and writes rows.
    Client(Client),
}

impl Protocol for Bigtable {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = (LockService, FileSystem, Session);
    /// Only clients take requests.
    type Request = Request;
    /// The timestamp that was read or written.
    type Response = Stamp;

    fn fold((service, files, last): &mut Self::Durable, _: u64, record: Record) {
        match record {
            Record::Began(session) => *last = session,
            Record::Lock(..) | Record::Assigned(..) => service.apply(&record),
            Record::Changed(tablet, epoch, change) => files.apply(tablet, epoch, change),
        }
    }

    fn recover(config: &Config, durable: Self::Durable, out: &mut Out<'_, Self>) -> Self {
        let (service, files, last) = durable;
        if config.me == config.lock_service {
            service.restart_timers(config, out);
            Bigtable::LockService(service)
        } else if config.me == config.file_system {
            Bigtable::FileSystem(files)
        } else if config.servers.contains(&config.me) {
            Bigtable::Server(TabletServer::begin(config, last, 0, out))
        } else {
            Bigtable::Client(Client::default())
        }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match self {
            Bigtable::LockService(service) => service.step(config, input, out),
            Bigtable::FileSystem(files) => files.step(config, input, out),
            Bigtable::Server(server) => server.step(config, input, out),
            Bigtable::Client(client) => client.step(config, input, out),
        }
    }

    fn view(&self) -> String {
        let (role, parts): (&str, Vec<String>) = match self {
            Bigtable::LockService(service) => {
                let at = |tablet| Some(format!("{tablet:?} at {}", service.server_of(tablet)?));
                ("root", service.root.keys().copied().filter_map(at).collect())
            }
            Bigtable::FileSystem(files) => {
                ("files", files.tablets.values().map(|it| format!("{it:?}")).collect())
            }
            Bigtable::Server(server) => {
                let role = if server.has_lock() { "server" } else { "server without a lock" };
                (role, server.loaded.keys().map(|tablet| format!("{tablet:?}")).collect())
            }
            Bigtable::Client(client) => {
                ("client", client.waiting.keys().map(|request| format!("{request:?}")).collect())
            }
        };
        if parts.is_empty() { role.to_owned() } else { format!("{role}: {}", parts.join("; ")) }
    }
}
