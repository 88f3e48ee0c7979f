//! Distributed cache: a copy in memory takes reads off a database, and leases keep it fresh and stop a thundering herd.
//!
//! Source: Nishtala et al., "Scaling Memcache at Facebook", 2013, sections 2 (cache-aside) and 3.2.1 (leases). Write-through and
//! write-behind are not from that paper.
//! Model: asynchronous; messages are lost, repeated and reordered; nodes crash, restart and pause, and their clocks may be
//! wrong. A cache that crashes loses its entry.
//! Safety: a read returns nothing older than the writes that were acknowledged before it began; with write-behind, only while the
//! cache does not crash. Each time that the cache becomes empty or a lease expires, at most one more read goes to the database.
//! Liveness: every request is answered, and a stale entry goes away, one time to live after it was last set. Needs: messages
//! that arrive. If every load takes longer than a lease, cache-aside never fills the cache.
//! Departures: a writer repeats its delete until the cache confirms it, and only then answers; the paper promises less. Each
//! request has a unique number, which is also the value that it writes. The database keeps the highest value, so a repeated
//! write does no harm. The cache counts its restarts on disk, so that its tokens are unique. The paper limits a key
//! to one token in 10 seconds; here a key has one lease at a time, and the next can follow as soon as a delete has ended it.
//! Omitted: more than one key, and so sharding and eviction; several caches and regions; serving stale values during a load.
//! Cost: a hit takes 2 message delays and 2 messages. A miss with cache-aside takes 4 delays and 5 messages.
//! Boundary: with write-behind, a crash of the cache loses acknowledged writes (the trace `write_behind_loses_a_write`). With
//! cache-aside, a writer that dies before its delete leaves a stale entry until it expires (the trace `the_writer_dies`).
//! Read next: `Cache::on_get`, then the trace `a_thundering_herd`.

use std::fmt;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap};

/// A request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Op {
    /// Its number. No two have the same.
    pub number: u32,
    /// The application server that works on it.
    pub server: NodeId,
}

/// A value of the key. A higher one is newer.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Value(pub u32);

/// The name of a lease.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Token {
    incarnation: u32,
    number: u32,
}

/// Which node talks to the database, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// The application does. It fills the cache after a miss, and deletes the entry after a write.
    Aside,
    /// The cache does. It acknowledges a write when the database has it.
    Through,
    /// The cache does. It acknowledges a write immediately, and stores it later.
    Behind,
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node: the database, the cache, or else an application server.
    pub me: NodeId,
    /// The database.
    pub database: NodeId,
    /// The cache.
    pub cache: NodeId,
    /// Which node talks to the database.
    pub policy: Policy,
    /// How long an entry stays.
    pub time_to_live: Duration,
    /// How long a lease lasts.
    pub lease: Duration,
    /// After how long a request is repeated, and a write that is only in the cache is stored.
    pub retry: Duration,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send each other. The database echoes the number that it is sent: the cache's incarnation, or else 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To the cache: what is the value?
    Get(Op),
    /// From the cache: this.
    Hit(Op, Value),
    /// From the cache: there is none. Load it, and set it with this token.
    Lease(Op, Token),
    /// From the cache: another reader loads it. Ask again later.
    Wait(Op),
    /// To the cache: this was loaded under that lease.
    Set(Token, Value),
    /// To the cache: the value has changed.
    Delete(Op),
    /// To the cache: write this, through or behind.
    Put(Op),
    /// From the cache: the delete or the put is done.
    Done(Op),
    /// To the database: what is the value?
    Load(Op, u32),
    /// From the database: this.
    Loaded(Op, u32, Value),
    /// To the database: write this.
    Store(Op, u32),
    /// From the database: it is written, and this is the value now.
    Stored(Op, u32, Value),
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Of the cache: the entry or the lease is over.
    Expire,
    /// Of the cache: time to store what was written behind.
    Flush,
    /// Of an application server: time to repeat what was not answered.
    Retry,
}

/// What a user asks of an application server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Read the key.
    Read(Op),
    /// Write the number of this request to the key.
    Write(Op),
}

/// What the cache has for the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Slot {
    /// Nothing.
    Empty,
    /// Nothing yet: it is being loaded for this read.
    Leased(Token, Op),
    /// A value.
    Filled(Value),
}

/// The cache.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cache {
    slot: Slot,
    /// The last token that it has issued.
    token: Token,
    /// With write-through and write-behind: the newest value that it has seen.
    newest: Value,
    /// With write-behind: the newest write that the database has not confirmed.
    dirty: Option<Op>,
}

/// What a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Gets,
    Loads(Token),
    Stores,
    Deletes,
    Puts,
}

/// An application server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Server {
    open: SortedMap<Op, (RequestId, Phase)>,
    loads: u32,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DistributedCache {
    /// The database, with the value of the key.
    Database(Value),
    /// The cache.
    Cache(Cache),
    /// An application server.
    Server(Server),
}

type Effects<'a> = Out<'a, DistributedCache>;

impl Op {
    /// What it writes, if it is a write.
    pub fn value(self) -> Value {
        Value(self.number)
    }
}

impl fmt::Debug for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "r{}", self.number)
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}", self.0)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}.{}", self.incarnation, self.number)
    }
}

impl Cache {
    /// What it has for the key.
    pub fn slot(&self) -> Slot {
        self.slot
    }

    /// How often it has started.
    pub fn incarnation(&self) -> u32 {
        self.token.incarnation
    }

    /// How many leases it has issued since it started.
    pub fn leases(&self) -> u32 {
        self.token.number
    }

    /// Whether it has a write that the database may lack.
    pub fn is_dirty(&self) -> bool {
        self.dirty.is_some()
    }

    fn on_message(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message,
        out: &mut Effects<'_>,
    ) {
        let incarnation = self.incarnation();
        match message {
            Message::Get(op) => self.on_get(config, from, op, out),
            Message::Set(token, value) => {
                // Section 3.2.1: a delete since the miss has ended the lease, because the value may be older than that write.
                let is_valid = matches!(self.slot, Slot::Leased(current, ..) if current == token);
                if is_valid || config.mutants.has("takes_any_set") {
                    self.fill(config, value, out);
                }
            }
            Message::Delete(op) => {
                self.slot = Slot::Empty;
                out.disarm(Timer::Expire);
                out.send(from, Message::Done(op));
            }
            Message::Put(op) if config.policy == Policy::Through => {
                out.send(config.database, Message::Store(op, incarnation));
            }
            Message::Put(op) => {
                if op.value() >= self.newest {
                    if self.dirty.replace(op).is_none() {
                        out.arm(Timer::Flush, config.retry..config.retry);
                    }
                    self.learn(config, op.value(), out);
                }
                out.send(from, Message::Done(op));
            }
            // An answer to an earlier incarnation may be older than a write that this one has never seen.
            Message::Loaded(_, asker, value) if asker == incarnation => {
                self.learn(config, value, out);
            }
            Message::Stored(op, asker, value) if asker == incarnation => {
                self.dirty.take_if(|dirty| dirty.value() <= value);
                self.learn(config, value, out);
                if config.policy == Policy::Through {
                    out.send(op.server, Message::Done(op));
                }
            }
            _ => {}
        }
    }

    /// Only the first reader that misses gets a lease. The others wait for its value.
    fn on_get(&mut self, config: &Config, from: NodeId, op: Op, out: &mut Effects<'_>) {
        match self.slot {
            Slot::Filled(value) => return out.send(from, Message::Hit(op, value)),
            Slot::Leased(_, holder) if holder == op => {}
            Slot::Leased(..) if !config.mutants.has("no_lease") => {
                return out.send(from, Message::Wait(op));
            }
            Slot::Empty | Slot::Leased(..) => {
                self.token.number += 1;
                self.slot = Slot::Leased(self.token, op);
                if !config.mutants.has("leases_never_expire") {
                    out.arm(Timer::Expire, config.lease..config.lease);
                }
            }
        }
        match config.policy {
            Policy::Aside => out.send(from, Message::Lease(op, self.token)),
            _ => out.send(config.database, Message::Load(op, self.incarnation())),
        }
    }

    /// Takes a value that has passed through the cache. Answers of the database overtake each other, so it keeps the newest.
    fn learn(&mut self, config: &Config, value: Value, out: &mut Effects<'_>) {
        if value < self.newest && !config.mutants.has("keeps_the_last_answer") {
            return;
        }
        self.newest = value;
        if let Slot::Leased(_, op) = self.slot {
            out.send(op.server, Message::Hit(op, value));
        }
        self.fill(config, value, out);
    }

    fn fill(&mut self, config: &Config, value: Value, out: &mut Effects<'_>) {
        self.slot = Slot::Filled(value);
        if config.mutants.has("entries_never_expire") {
            return out.disarm(Timer::Expire);
        }
        out.arm(Timer::Expire, config.time_to_live..config.time_to_live);
    }

    fn on_timer(&mut self, config: &Config, timer: Timer, out: &mut Effects<'_>) {
        match (timer, self.dirty) {
            (Timer::Expire, None) => self.slot = Slot::Empty,
            // A dirty entry is the only copy.
            (Timer::Expire, Some(_)) => out.arm(timer, config.time_to_live..config.time_to_live),
            (Timer::Flush, Some(op)) => {
                out.send(config.database, Message::Store(op, self.incarnation()));
                out.arm(Timer::Flush, config.retry..config.retry);
            }
            _ => {}
        }
    }
}

impl Server {
    /// How many requests it has not answered yet.
    pub fn open(&self) -> usize {
        self.open.len()
    }

    /// How many of its reads have gone to the database since it started.
    pub fn loads(&self) -> u32 {
        self.loads
    }

    fn on_request(
        &mut self,
        config: &Config,
        id: RequestId,
        request: Request,
        out: &mut Effects<'_>,
    ) {
        let (op, phase) = match request {
            Request::Read(op) => (op, Phase::Gets),
            Request::Write(op) if config.policy != Policy::Aside => (op, Phase::Puts),
            Request::Write(op) if config.mutants.has("deletes_first") => (op, Phase::Deletes),
            Request::Write(op) => (op, Phase::Stores),
        };
        if self.open.is_empty() {
            out.arm(Timer::Retry, config.retry..config.retry);
        }
        self.enter(config, op, (id, phase), out);
    }

    fn on_message(&mut self, config: &Config, message: Message, out: &mut Effects<'_>) {
        let (Message::Hit(op, _)
        | Message::Lease(op, _)
        | Message::Loaded(op, ..)
        | Message::Stored(op, ..)
        | Message::Done(op)) = message
        else {
            return;
        };
        let Some(&(id, phase)) = self.open.get(&op) else { return };
        let deletes_first = config.mutants.has("deletes_first");
        let value = match (phase, message) {
            (Phase::Gets, Message::Hit(_, value)) => value,
            (Phase::Gets, Message::Lease(_, token)) => {
                self.loads += 1;
                return self.enter(config, op, (id, Phase::Loads(token)), out);
            }
            (Phase::Loads(token), Message::Loaded(_, _, value)) => {
                out.send(config.cache, Message::Set(token, value));
                value
            }
            (Phase::Stores, Message::Stored(..)) if deletes_first => op.value(),
            (Phase::Deletes, Message::Done(_)) if deletes_first => {
                return self.enter(config, op, (id, Phase::Stores), out);
            }
            (Phase::Stores, Message::Stored(..)) => {
                return self.enter(config, op, (id, Phase::Deletes), out);
            }
            (Phase::Deletes | Phase::Puts, Message::Done(_)) => op.value(),
            _ => return,
        };
        self.open.remove(&op);
        out.reply(id, value);
        if self.open.is_empty() {
            out.disarm(Timer::Retry);
        }
    }

    fn enter(
        &mut self,
        config: &Config,
        op: Op,
        (id, phase): (RequestId, Phase),
        out: &mut Effects<'_>,
    ) {
        self.open.insert(op, (id, phase));
        send(config, op, phase, out);
    }
}

/// Sends what a request asks for in a phase.
fn send(config: &Config, op: Op, phase: Phase, out: &mut Effects<'_>) {
    match phase {
        Phase::Gets => out.send(config.cache, Message::Get(op)),
        Phase::Loads(_) => out.send(config.database, Message::Load(op, 0)),
        Phase::Stores => out.send(config.database, Message::Store(op, 0)),
        Phase::Deletes => out.send(config.cache, Message::Delete(op)),
        Phase::Puts => out.send(config.cache, Message::Put(op)),
    }
}

impl Protocol for DistributedCache {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    /// The value of the database, or the incarnation of the cache.
    type Record = u32;
    type Durable = u32;
    /// Put to application servers; other nodes do not answer.
    type Request = Request;
    /// What was read or written.
    type Response = Value;

    fn fold(durable: &mut u32, _: u64, record: u32) {
        *durable = record;
    }

    fn recover(config: &Config, durable: u32, out: &mut Out<'_, Self>) -> Self {
        if config.me == config.database {
            return Self::Database(Value(durable));
        }
        if config.me != config.cache {
            return Self::Server(Server::default());
        }
        let token = Token { incarnation: durable + 1, number: 0 };
        out.persist(token.incarnation);
        Self::Cache(Cache { slot: Slot::Empty, token, newest: Value(0), dirty: None })
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match (self, input) {
            (Self::Database(value), Input::Deliver { from, message }) => match message {
                Message::Load(op, asker) => out.send(from, Message::Loaded(op, asker, *value)),
                Message::Store(op, asker) => {
                    if op.value() > *value {
                        *value = op.value();
                        out.persist(value.0);
                    }
                    out.send(from, Message::Stored(op, asker, *value));
                }
                _ => {}
            },
            (Self::Cache(cache), Input::Deliver { from, message }) => {
                cache.on_message(config, from, message, out);
            }
            (Self::Cache(cache), Input::Fire(timer)) => cache.on_timer(config, timer, out),
            (Self::Server(server), Input::Ask { id, request }) => {
                server.on_request(config, id, request, out);
            }
            (Self::Server(server), Input::Deliver { message, .. }) => {
                server.on_message(config, message, out);
            }
            (Self::Server(server), Input::Fire(_)) => {
                server.open.iter().for_each(|(op, (_, phase))| send(config, *op, *phase, out));
                out.arm(Timer::Retry, config.retry..config.retry);
            }
            _ => {}
        }
    }

    fn view(&self) -> String {
        match self {
            Self::Database(value) => format!("stores {value:?}"),
            Self::Cache(cache) => match cache.slot {
                Slot::Empty => "empty".to_owned(),
                Slot::Leased(token, op) => format!("lease {token:?} for {op:?}"),
                Slot::Filled(value) if cache.is_dirty() => format!("caches {value:?}, dirty"),
                Slot::Filled(value) => format!("caches {value:?}"),
            },
            Self::Server(server) => format!("{} open", server.open()),
        }
    }
}
