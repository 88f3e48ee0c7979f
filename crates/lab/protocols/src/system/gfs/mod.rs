//! The Google File System: a primary with a lease chooses where a record goes, and version numbers expose stale replicas.
//!
//! Source: Ghemawat, Gobioff and Leung, "The Google File System", 2003, sections 2.7, 3.1, 3.3, 4.3 and 4.5.
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered; nodes pause, and clocks are wrong. Disks
//! survive. One chunk, and record append as its only mutation.
//! Safety: when an append succeeds, its record is at the returned offset on every replica that is not stale, and stays there: the
//! region is defined. Each version of the chunk has at most one primary.
//! This holds because an append needs all replicas of a version, and a replica refuses writes of any other version. Each lease
//! has a new version, which the master adopts only if every chunkserver that was offered it has taken it. So a replica that
//! misses a lease stays behind in its version. Safety does not depend on clocks: a lease only keeps the primary in place.
//! Liveness: every append succeeds, unless its client crashes, and a replica that goes stale is replaced. Needs: a master and an
//! up-to-date replica that come back, enough chunkservers that run, and in the end answers within the timeouts.
//! Departures: there are no heartbeats. The master finds dead chunkservers when it grants a lease, and copies the chunk then,
//! while no append can succeed. So it does not replace a dead replica of a chunk that is not written. If a replica does not
//! answer, the master raises the version once more; the paper takes a replica that is unavailable to keep its old version. The
//! master logs a version before it offers it, instead of adopting a higher one that it finds. The data goes with the write. A
//! record takes one offset, and secondaries may store writes in any order, so there are no serial numbers. Errors are not sent;
//! the client times out. The master is one node with a disk.
//! Omitted: reads, and so stale reads through a cached location; the namespace; full chunks; writes at a given offset; extending
//! a lease; checksums; snapshots; garbage collection of stale and surplus replicas.
//! Cost: with r > 1 replicas, 4 message delays and 2r messages. A new lease adds 4 delays and 2r + 3 messages.
//! Boundary: an append that fails is repeated at a new offset. So a record may be in the chunk twice, and replicas differ between
//! the defined regions (the trace `a_record_is_there_twice`).
//! Read next: `Master::on_timeout`, then the trace `the_lease_of_the_primary_expires`.

mod chunkserver;
mod master;

use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap};

use super::numbered::numbered;
pub use chunkserver::Chunkserver;
pub use master::{Master, Phase, Round};

numbered!(
    /// A record of the application. Different appends have different ones.
    Data, "r"
);
numbered!(
    /// A place in the chunk, counted from 0.
    Offset, "offset "
);
numbered!(
    /// The version of a replica. The first replicas have version 1, and a chunkserver without one has 0.
    Version, "v"
);

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The master.
    pub master: NodeId,
    /// The chunkservers, in rising order. The first of them have the chunk at the start. All other nodes are clients.
    pub chunkservers: Vec<NodeId>,
    /// How many replicas the chunk should have.
    pub replicas: usize,
    /// How long a lease lasts.
    pub lease: Duration,
    /// How long the master waits for chunkservers to take a version.
    pub round_timeout: Duration,
    /// After how long a client asks the master again, and repeats its appends.
    pub reply_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To the master: which chunkserver is the primary?
    Locate,
    /// To a client: this one.
    Primary(NodeId),
    /// To a chunkserver: if you have the first version or a later one, take the second.
    Raise(Version, Version),
    /// To a chunkserver of this version: send the chunk to that one.
    CopyTo(Version, NodeId),
    /// To a chunkserver: the chunk.
    Copy(Version, Vec<(Offset, Data)>),
    /// To the master: this version is on the disk.
    Taken(Version),
    /// To the primary: its lease, and the secondaries.
    Grant(Version, Vec<NodeId>),
    /// To the primary: append this record.
    Append(Data),
    /// To a secondary: store this record at this offset.
    Write(Version, Offset, Data),
    /// To the primary: it is stored.
    Stored(Version, Offset),
    /// To a client: all replicas have the record at this offset.
    Appended(Data, Offset),
}

/// What a node waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Of the master: the lease has expired.
    Lease,
    /// Of the master: some chunkserver has not taken the new version.
    Round,
    /// Of the primary: its lease has expired by its own clock.
    Resign,
    /// Of a client: some append has no answer.
    Retry,
}

/// What must survive a crash. The master does not log where replicas are (section 2.6.2).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// Of the master: it offers this version.
    Offered(Version),
    /// Of the master: replicas below this version are stale. Of a chunkserver: its replica has this version.
    Version(Version),
    /// Of a chunkserver: it has stored a record.
    Stored(Offset, Data),
    /// Of a chunkserver: its replica is replaced by this copy.
    Copied(Version, Vec<(Offset, Data)>),
}

/// What a node knows after a crash. Its versions are 0 until it has logged one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    offered: Version,
    version: Version,
    chunk: SortedMap<Offset, Data>,
}

/// A client. It has no disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Client {
    /// The primary, as the master last said.
    pub primary: Option<NodeId>,
    /// The appends that have not succeeded.
    pub waiting: SortedMap<Data, RequestId>,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Gfs {
    /// It grants leases.
    Master(Master),
    /// It may have a replica.
    Chunkserver(Chunkserver),
    /// It appends records.
    Client(Client),
}

impl Client {
    fn step(&mut self, config: &Config, input: Input<Gfs>, out: &mut Out<'_, Gfs>) {
        match input {
            Input::Ask { id, request } => {
                if self.waiting.is_empty() {
                    out.arm(Timer::Retry, config.reply_timeout.clone());
                }
                self.waiting.insert(request, id);
                match self.primary {
                    Some(primary) => out.send(primary, Message::Append(request)),
                    None => out.send(config.master, Message::Locate),
                }
            }
            Input::Fire(_) => {
                match self.primary {
                    Some(primary) if config.mutants.has("never_asks_again") => {
                        self.append_all(primary, out);
                    }
                    _ => {
                        self.primary = None;
                        out.send(config.master, Message::Locate);
                    }
                }
                out.arm(Timer::Retry, config.reply_timeout.clone());
            }
            Input::Deliver { message: Message::Primary(primary), .. }
                if self.primary != Some(primary) =>
            {
                self.primary = Some(primary);
                self.append_all(primary, out);
            }
            Input::Deliver { message: Message::Appended(data, offset), .. } => {
                if let Some(id) = self.waiting.remove(&data) {
                    out.reply(id, offset);
                }
                if self.waiting.is_empty() {
                    out.disarm(Timer::Retry);
                }
            }
            _ => {}
        }
    }

    fn append_all(&self, primary: NodeId, out: &mut Out<'_, Gfs>) {
        self.waiting.keys().for_each(|data| out.send(primary, Message::Append(*data)));
    }
}

impl Protocol for Gfs {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable;
    /// Append this record. Only clients take requests.
    type Request = Data;
    /// Where all replicas have it.
    type Response = Offset;

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        match record {
            Record::Offered(version) => durable.offered = version,
            Record::Version(version) => durable.version = version,
            Record::Stored(offset, data) => {
                durable.chunk.insert(offset, data);
            }
            Record::Copied(version, chunk) => {
                (durable.version, durable.chunk) = (version, chunk.into_iter().collect());
            }
        }
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        if config.me == config.master {
            Gfs::Master(Master::recover(config, &durable, out))
        } else if config.chunkservers.contains(&config.me) {
            Gfs::Chunkserver(Chunkserver::recover(config, durable))
        } else {
            Gfs::Client(Client::default())
        }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match self {
            Gfs::Master(master) => master.step(config, input, out),
            Gfs::Chunkserver(server) => server.step(config, input, out),
            Gfs::Client(client) => client.step(config, input, out),
        }
    }

    fn view(&self) -> String {
        match self {
            Gfs::Master(Master { version, phase: Phase::Leased(primary), .. }) => {
                format!("master, {version:?} leased to {primary}")
            }
            Gfs::Master(master) => format!("master, {:?}", master.version),
            Gfs::Chunkserver(server) if server.version == Version(0) => "no replica".to_owned(),
            Gfs::Chunkserver(server) => {
                let role = if server.is_primary() { "primary, " } else { "" };
                format!("{role}{:?} [{}]", server.version, server.cells().join(" "))
            }
            Gfs::Client(client) if client.waiting.is_empty() => "idle".to_owned(),
            Gfs::Client(client) => format!("appending {:?}", Vec::from_iter(client.waiting.keys())),
        }
    }
}
