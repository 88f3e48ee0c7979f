//! Secondary indexes: find rows by a value, when rows are partitioned by their keys.
//!
//! Source: Kleppmann, "Designing Data-Intensive Applications", 2017, chapter 6 (indexes partitioned by document and by term).
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered. Each row has a colour, and one owner.
//! Safety: a local index is written with its rows, and a query asks every node. Its answer is fresh: it is right about each row
//! at some moment of the query. A global index has all entries of a colour at one node. If it is asynchronous, it promises
//! nothing while writes are under way. If it is transactional, its answer is atomic: right about all rows at the same moment.
//! This holds because a write locks the entries of the old and the new colour before it changes the row, and queries wait for
//! locks. In all three, an entry carries the version of its row, so a late update cannot overwrite a newer one. And a confirmed
//! write is in its row, also after a crash.
//! Liveness: every request is answered, and in the end the index agrees with the rows. Needs: nodes that come back, messages that
//! arrive, and for transactional queries a moment without locks.
//! Departures: the transaction is a two-phase commit in which no participant can vote no, so it has no abort.
//! Omitted: replicas; deleting rows; unique indexes; forgetting the entries of old colours. Clients write at the row's owner.
//! Cost: a local query takes 2 message delays and 2(n - 1) messages, a global one 2 and 2. A local write sends nothing. An
//! asynchronous write sends up to 4 and does not wait. A transactional one sends up to 8, and is answered after 2 delays.
//! Boundary: an asynchronous index misses a write that was confirmed (the trace `a_confirmed_write_is_missed`). A local one may
//! return a set of rows that never existed (`scatter_is_no_snapshot`). A transactional one blocks while a row's owner is down.
//! Read next: `SecondaryIndexes::write`, then the trace `a_query_waits_for_the_lock`.

use std::time::Duration;
use std::{fmt, mem};

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet};

use super::ticket::Ticket;

/// The primary key of a row.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub u64);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "k{}", self.0)
    }
}

/// The column that is indexed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Colour {
    /// In a global index, its entries are at the second node.
    Red = 1,
    /// Its entries are at the third node, or the first of two.
    Blue = 2,
}

/// The three kinds of index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Each node indexes its own rows.
    Local,
    /// Partitioned by colour, and updated after the write.
    Asynchronous,
    /// Partitioned by colour, and updated in one transaction with the write.
    Transactional,
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// How many nodes there are.
    pub nodes: u64,
    /// The kind of index.
    pub kind: Kind,
    /// After how long a message without an answer is repeated.
    pub reply_timeout: Duration,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

impl Config {
    /// The node that has a row. Keys are dealt out in turn: k1 to n1, k2 to n2, and so on.
    pub fn owner(&self, key: Key) -> NodeId {
        NodeId(key.0.saturating_sub(1) % self.nodes + 1)
    }

    /// The node that indexes this node's rows of a colour.
    fn indexer(&self, colour: Colour) -> NodeId {
        match self.kind {
            Kind::Local => self.me,
            Kind::Asynchronous | Kind::Transactional => NodeId(colour as u64 % self.nodes + 1),
        }
    }
}

/// What an index says of one row and one colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mark {
    /// A transaction is changing the row.
    Locked,
    /// The row has the colour.
    Present,
    /// The row has it no longer. The entry stays, to keep older updates out.
    Absent,
}

/// An entry of the index.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The colour under which it is found.
    pub colour: Colour,
    /// The row.
    pub key: Key,
    /// The number of the write that it comes from, among those of the row.
    pub version: u64,
    /// What it says.
    pub mark: Mark,
}

impl Entry {
    fn place(&self) -> IndexKey {
        (self.colour, self.key)
    }

    /// The lock of a write comes after all earlier writes, and before the write's own update.
    fn rank(&self) -> (u64, bool) {
        (self.version, self.mark != Mark::Locked)
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?} {:?}", self.colour, self.key, self.mark)
    }
}

type IndexKey = (Colour, Key);

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// From a row's owner: store this entry.
    Store(Entry),
    /// The answer: it is durable, or a newer one is.
    Stored(Entry),
    /// Asks for the rows that the receiver's index has under a colour.
    Scan(Ticket, Colour),
    /// The answer.
    Keys(Ticket, Vec<Key>),
}

/// The timer: some message has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Retry;

/// What a client asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Of a row's owner: give the row this colour.
    Write(Key, Colour),
    /// Of any node: which rows have this colour?
    Query(Colour),
}

/// What a client is told.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// The row is written.
    Written,
    /// The row is at another node, or another transaction is changing it. Nothing has happened.
    Refused,
    /// The rows, in order.
    Rows(Vec<Key>),
}

/// What must survive a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The node has started.
    Started,
    /// A transaction will give the row this colour, once it has its locks.
    Intent(Key, Colour),
    /// The row has this colour. The same record puts the updates of the index into the outbox.
    Row(Key, Colour),
    /// An entry of this node's part of the index.
    Entry(Entry),
}

/// What a node knows after a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    starts: u64,
    /// Each with its version.
    rows: SortedMap<Key, (Colour, u64)>,
    intents: SortedMap<Key, Colour>,
    /// What the index is to say of this node's rows.
    outbox: SortedMap<IndexKey, Entry>,
    index: SortedMap<IndexKey, Entry>,
}

impl Durable {
    fn apply(&mut self, record: Record) {
        match record {
            Record::Started => self.starts += 1,
            Record::Intent(key, colour) => {
                self.post(key, colour, (Mark::Locked, Mark::Locked));
                self.intents.insert(key, colour);
            }
            Record::Row(key, colour) => {
                let version = self.post(key, colour, (Mark::Absent, Mark::Present));
                self.intents.remove(&key);
                self.rows.insert(key, (colour, version));
            }
            Record::Entry(entry) => {
                self.index.insert(entry.place(), entry);
            }
        }
    }

    /// Puts entries for the old and the new colour into the outbox. Returns the row's next version, which they carry.
    fn post(&mut self, key: Key, colour: Colour, (old_mark, new_mark): (Mark, Mark)) -> u64 {
        let row = self.rows.get(&key);
        let version = row.map_or(1, |(_, version)| version + 1);
        let old = row.map(|(old, _)| (*old, old_mark));
        for (colour, mark) in old.into_iter().chain([(colour, new_mark)]) {
            self.outbox.insert((colour, key), Entry { colour, key, version, mark });
        }
        version
    }
}

/// A query that gathers its answer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Query {
    client: RequestId,
    colour: Colour,
    awaited: SortedSet<NodeId>,
    keys: SortedSet<Key>,
}

/// A node: it owns some rows, and holds a part of the index.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SecondaryIndexes {
    durable: Durable,
    tickets: Ticket,
    /// The entries of the outbox that are not known to be stored. After a crash, all.
    unconfirmed: SortedSet<IndexKey>,
    /// The clients of transactions.
    writers: SortedMap<Key, RequestId>,
    queries: SortedMap<Ticket, Query>,
    /// The scans that wait for a lock.
    blocked: SortedSet<(NodeId, Ticket, Colour)>,
    is_retry_armed: bool,
}

impl SecondaryIndexes {
    /// The rows of this node.
    pub fn rows(&self) -> impl Iterator<Item = (Key, Colour)> {
        self.durable.rows.iter().map(|(key, (colour, _))| (*key, *colour))
    }

    /// This node's part of the index.
    pub fn index(&self) -> impl Iterator<Item = Entry> {
        self.durable.index.values().copied()
    }

    /// Whether it waits for no other node.
    pub fn is_idle(&self) -> bool {
        self.unconfirmed.is_empty() && self.queries.is_empty()
    }

    fn persist(&mut self, record: Record, out: &mut Out<'_, Self>) {
        self.durable.apply(record);
        out.persist(record);
    }

    /// A message to this node itself is handled in the same step.
    fn send(&mut self, config: &Config, to: NodeId, message: Message, out: &mut Out<'_, Self>) {
        if to == config.me {
            self.on_message(config, to, message, out);
        } else {
            out.send(to, message);
        }
    }

    // The owner of a row.

    fn write(
        &mut self,
        config: &Config,
        client: RequestId,
        (key, colour): (Key, Colour),
        out: &mut Out<'_, Self>,
    ) {
        if config.owner(key) != config.me || self.durable.intents.contains_key(&key) {
            return out.reply(client, Response::Refused);
        }
        self.writers.insert(key, client);
        if config.kind == Kind::Transactional {
            // Without this record, a crash would leave locks that no node ever releases.
            self.persist(Record::Intent(key, colour), out);
            self.publish(config, key, out);
            if config.mutants.has("confirms_the_intent") && self.writers.remove(&key).is_some() {
                out.reply(client, Response::Written);
            }
        } else {
            self.commit(config, key, colour, out);
        }
    }

    fn commit(&mut self, config: &Config, key: Key, colour: Colour, out: &mut Out<'_, Self>) {
        self.persist(Record::Row(key, colour), out);
        self.publish(config, key, out);
        if let Some(client) = self.writers.remove(&key) {
            out.reply(client, Response::Written);
        }
    }

    /// Sends the entries of a row's latest write.
    fn publish(&mut self, config: &Config, key: Key, out: &mut Out<'_, Self>) {
        let of_row = || self.durable.outbox.values().filter(|entry| entry.key == key);
        let latest = of_row().map(|entry| entry.version).max();
        let intent = self.durable.intents.get(&key);
        let is_left_out = |entry: &Entry| match entry.mark {
            Mark::Absent => config.mutants.has("leaves_the_old_entry"),
            Mark::Locked => {
                config.mutants.has("locks_only_the_new_colour") && intent != Some(&entry.colour)
            }
            Mark::Present => false,
        };
        let entries = of_row().filter(|it| Some(it.version) == latest && !is_left_out(it));
        let places: Vec<IndexKey> = entries.map(Entry::place).collect();
        self.unconfirmed.extend(&places);
        self.send_entries(config, places, out);
    }

    fn send_entries(&mut self, config: &Config, places: Vec<IndexKey>, out: &mut Out<'_, Self>) {
        for place in places {
            if let Some(&entry) = self.durable.outbox.get(&place) {
                self.send(config, config.indexer(entry.colour), Message::Store(entry), out);
            }
        }
    }

    fn on_stored(&mut self, config: &Config, entry: Entry, out: &mut Out<'_, Self>) {
        let outbox = &self.durable.outbox;
        if outbox.get(&entry.place()) != Some(&entry) || !self.unconfirmed.remove(&entry.place()) {
            return;
        }
        // The row changes only while no query can read either of its colours.
        if let Some(&colour) = self.durable.intents.get(&entry.key)
            && self.unconfirmed.iter().all(|(_, key)| *key != entry.key)
        {
            self.commit(config, entry.key, colour, out);
        }
    }

    // The index.

    fn on_store(&mut self, config: &Config, from: NodeId, entry: Entry, out: &mut Out<'_, Self>) {
        let known = self.durable.index.get(&entry.place());
        if known.is_none_or(|known| known.rank() < entry.rank())
            || config.mutants.has("ignores_versions")
        {
            self.persist(Record::Entry(entry), out);
        }
        for (asker, ticket, colour) in mem::take(&mut self.blocked) {
            self.on_scan(config, asker, (ticket, colour), out);
        }
        self.send(config, from, Message::Stored(entry), out);
    }

    fn on_scan(
        &mut self,
        config: &Config,
        from: NodeId,
        (ticket, colour): (Ticket, Colour),
        out: &mut Out<'_, Self>,
    ) {
        let with = |mark| self.index().filter(move |it| (it.colour, it.mark) == (colour, mark));
        // A locked row may have changed already, or not yet. Only its owner knows.
        if with(Mark::Locked).next().is_some() && !config.mutants.has("reads_past_locks") {
            self.blocked.insert((from, ticket, colour));
            return;
        }
        let keys = with(Mark::Present).map(|entry| entry.key).collect();
        self.send(config, from, Message::Keys(ticket, keys), out);
    }

    // Queries.

    fn query(
        &mut self,
        config: &Config,
        client: RequestId,
        colour: Colour,
        out: &mut Out<'_, Self>,
    ) {
        let awaited = match config.kind {
            Kind::Local => (1..=config.nodes).map(NodeId).collect(),
            Kind::Asynchronous | Kind::Transactional => SortedSet::from([config.indexer(colour)]),
        };
        let ticket = self.tickets.draw();
        self.queries.insert(ticket, Query { client, colour, awaited, keys: SortedSet::new() });
        self.scatter(config, ticket, out);
    }

    fn scatter(&mut self, config: &Config, ticket: Ticket, out: &mut Out<'_, Self>) {
        let Some(Query { colour, awaited, .. }) = self.queries.get(&ticket).cloned() else {
            return;
        };
        awaited
            .into_iter()
            .for_each(|node| self.send(config, node, Message::Scan(ticket, colour), out));
    }

    fn on_keys(
        &mut self,
        config: &Config,
        from: NodeId,
        (ticket, keys): (Ticket, Vec<Key>),
        out: &mut Out<'_, Self>,
    ) {
        let Some(query) = self.queries.get_mut(&ticket) else { return };
        if query.awaited.remove(&from) {
            query.keys.extend(keys);
        }
        if query.awaited.len() <= usize::from(config.mutants.has("skips_the_slowest_node")) {
            out.reply(query.client, Response::Rows(query.keys.iter().copied().collect()));
            self.queries.remove(&ticket);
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
            Message::Store(entry) => self.on_store(config, from, entry, out),
            Message::Stored(entry) => self.on_stored(config, entry, out),
            Message::Scan(ticket, colour) => self.on_scan(config, from, (ticket, colour), out),
            Message::Keys(ticket, keys) => self.on_keys(config, from, (ticket, keys), out),
        }
    }

    fn repeat(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.send_entries(config, self.unconfirmed.iter().copied().collect(), out);
        if !config.mutants.has("never_repeats_a_scan") {
            let tickets: Vec<Ticket> = self.queries.keys().copied().collect();
            tickets.into_iter().for_each(|ticket| self.scatter(config, ticket, out));
        }
    }

    /// The timer runs exactly while the node waits for another.
    fn set_timer(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let waits = !self.is_idle();
        match (mem::replace(&mut self.is_retry_armed, waits), waits) {
            (false, true) => out.arm(Retry, config.reply_timeout..config.reply_timeout),
            (true, false) => out.disarm(Retry),
            _ => {}
        }
    }
}

impl Protocol for SecondaryIndexes {
    type Config = Config;
    type Message = Message;
    type Timer = Retry;
    type Record = Record;
    type Durable = Durable;
    type Request = Request;
    type Response = Response;

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        durable.apply(record);
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        let mut node = SecondaryIndexes {
            tickets: Ticket::at_start(durable.starts + 1),
            unconfirmed: durable.outbox.keys().copied().collect(),
            durable,
            writers: SortedMap::new(),
            queries: SortedMap::new(),
            blocked: SortedSet::new(),
            is_retry_armed: false,
        };
        node.persist(Record::Started, out);
        if config.mutants.has("forgets_the_outbox") {
            node.unconfirmed.clear();
        }
        // This also brings a local index up to date, before any scan can read it.
        node.repeat(config, out);
        node.set_timer(config, out);
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request: Request::Write(key, colour) } => {
                self.write(config, id, (key, colour), out)
            }
            Input::Ask { id, request: Request::Query(colour) } => {
                self.query(config, id, colour, out)
            }
            Input::Deliver { from, message } => self.on_message(config, from, message, out),
            Input::Fire(Retry) => {
                self.is_retry_armed = false;
                self.repeat(config, out);
            }
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
        self.set_timer(config, out);
    }

    fn view(&self) -> String {
        let rows = self.rows().map(|(key, colour)| format!("{key:?} {colour:?}"));
        let entries = self.index().filter(|entry| entry.mark != Mark::Absent).map(|entry| {
            let lock = if entry.mark == Mark::Locked { " locked" } else { "" };
            format!("{:?}→{:?}{lock}", entry.colour, entry.key)
        });
        let words: Vec<String> = rows.chain(entries).collect();
        if words.is_empty() { "empty".to_owned() } else { words.join(", ") }
    }
}
