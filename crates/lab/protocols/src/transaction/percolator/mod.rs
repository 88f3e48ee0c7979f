//! Percolator: transactions with snapshot isolation on a store that is atomic for one row only, run by clients that may die.
//!
//! Source: Peng and Dabek, "Large-scale incremental processing using distributed transactions and notifications", 2010,
//! sections 2.2 and 2.3.
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered. Each node keeps some rows on its disk,
//! and runs the transactions of its clients in memory. The first node is also the timestamp oracle.
//! Safety: a transaction takes effect at all its keys or at none, because one row decides: its primary. It reads the snapshot at
//! its start timestamp. A writer locks all its keys before it asks for its commit timestamp, so a reader with a later start
//! finds either the lock or the version. Of two concurrent transactions that write one key, at most one commits.
//! Liveness: every request is answered, unless its node crashes. A reader rolls a lock that was left behind forward or back.
//! Needs: the oracle and the rows come back, messages that arrive. A transaction may abort.
//! Departures: a rollback leaves a record, as in TiKV, so that a late copy of a prewrite does not lock the row again. A reader
//! takes the owner of a lock for dead after a timeout; the paper also asks Chubby. A transaction reads every key that it writes.
//! The value that it writes is its start timestamp. The oracle logs each timestamp, where the paper logs a range.
//! Secondaries are locked in parallel. A transaction that aborts removes its own locks.
//! Omitted: observers and notifications, batches of timestamps, the replication of rows by Bigtable, removing old versions.
//! Cost: 12 message delays and 5m + 5 messages to read and write m > 1 keys at other nodes; 4 delays to read only.
//! Boundary: snapshot isolation is not serializability (the trace `write_skew`).
//! Read next: `Transaction::advance` in `worker.rs` and `Row` in `row.rs`, then the trace
//! `client_dies_between_primary_and_secondaries`.

mod row;
mod worker;

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet};

pub use super::two_phase_commit::Key;
pub use row::{Lock, Row};
pub use worker::{Stage, Transaction};

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The node that hands out timestamps.
    pub oracle: NodeId,
    /// After how long a node repeats what was not answered, and suspects the owner of a lock.
    pub reply_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// A number from the oracle, from 1 on. The start timestamp of a transaction is also its name.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}", self.0)
    }
}

/// How a transaction has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// With this commit timestamp. One that only reads has its start timestamp here.
    Committed(Timestamp),
    /// Without effect.
    Aborted,
}

/// A key, with the node that keeps its row.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cell(pub NodeId, pub Key);

impl fmt::Debug for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {}", self.1, self.0)
    }
}

/// A transaction, as a client asks for it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    /// The keys that it only reads.
    pub reads: SortedSet<Cell>,
    /// The keys that it reads and writes. The first is its primary.
    pub writes: SortedSet<Cell>,
}

/// What a client is answered.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Done {
    /// The start timestamp.
    pub start: Timestamp,
    /// How it has ended.
    pub outcome: Outcome,
    /// Of each key, the transaction whose value it has read; 0 if there was none.
    pub seen: SortedMap<Cell, Timestamp>,
    /// The keys that it was to write.
    pub writes: SortedSet<Cell>,
}

impl fmt::Debug for Done {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.start, self.outcome)?;
        self.seen.iter().try_for_each(|(cell, value)| write!(f, ", {cell:?} was {value:?}"))
    }
}

/// Names a question to the oracle. An answer to an earlier question would be a timestamp that is too old.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Ticket {
    /// How often the node that asks has started.
    run: u64,
    /// The place of the transaction among those since then.
    number: u64,
    /// Whether it is for the commit timestamp.
    pub is_commit: bool,
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let purpose = if self.is_commit { "commit" } else { "start" };
        write!(f, "{purpose} {}.{}", self.run, self.number)
    }
}

/// What nodes send each other. The first timestamp in a message about a row is the start of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To the oracle.
    AskTime(Ticket),
    /// From the oracle: greater than all before.
    Time(Ticket, Timestamp),
    /// What does this snapshot have?
    Get(Timestamp, Key),
    /// The value of that transaction, and the lock of an earlier one that may still replace it.
    Got(Timestamp, Key, Timestamp, Option<Lock>),
    /// Store the value, and lock the row.
    Prewrite(Key, Lock),
    /// Whether that was done.
    Prewritten(Timestamp, Key, bool),
    /// To the primary: commit at the second timestamp, if the lock is still there.
    Commit(Timestamp, Key, Timestamp),
    /// To the primary, from a reader: roll back, unless the transaction has committed.
    Resolve(Timestamp, Key),
    /// From the primary, to both. This is final.
    Decided(Timestamp, Outcome),
    /// To a secondary: replace the lock by the outcome.
    Finish(Timestamp, Key, Outcome),
}

/// The timer: something was not answered, or is locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Retry;

/// What a node writes to its disk. A change of a row is one record, so it is atomic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The node has started that often.
    Started(u64),
    /// The oracle has handed this out.
    Issued(Timestamp),
    /// A row is locked.
    Locked(Key, Lock),
    /// A transaction has ended at a row.
    Ended(Timestamp, Key, Outcome),
}

/// What survives a crash. Transactions do not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    run: u64,
    issued: Timestamp,
    rows: SortedMap<Key, Row>,
}

/// The messages that a step has yet to send, or to handle if they are for this node.
type Outbox = VecDeque<(NodeId, Message)>;

/// A node: some rows, and the transactions of its clients.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Percolator {
    durable: Durable,
    begun: u64,
    transactions: Vec<(RequestId, Transaction)>,
}

impl Percolator {
    /// The rows that were ever locked or rolled back here.
    pub fn rows(&self) -> &SortedMap<Key, Row> {
        &self.durable.rows
    }

    /// The transactions that this node runs, the oldest first.
    pub fn transactions(&self) -> impl Iterator<Item = &Transaction> {
        self.transactions.iter().map(|(_, transaction)| transaction)
    }

    fn write(&mut self, record: Record, out: &mut Out<'_, Self>) {
        Self::fold(&mut self.durable, 0, record);
        out.persist(record);
    }

    fn row(&self, key: Key) -> &Row {
        static BLANK: Row = Row::BLANK;
        self.durable.rows.get(&key).unwrap_or(&BLANK)
    }

    /// Ends a transaction at a row, unless it has ended there. Returns the outcome that stands.
    fn end(
        &mut self,
        start: Timestamp,
        key: Key,
        outcome: Outcome,
        out: &mut Out<'_, Self>,
    ) -> Outcome {
        let row = self.row(key);
        if let Some(known) = row.ended().get(&start).filter(|_| !row.is_locked_by(start)) {
            return *known;
        }
        self.write(Record::Ended(start, key, outcome), out);
        outcome
    }

    /// The oracle and the rows. They know no transaction as a whole.
    fn serve(
        &mut self,
        config: &Config,
        message: Message,
        out: &mut Out<'_, Self>,
    ) -> Option<Message> {
        Some(match message {
            Message::AskTime(ticket) => {
                let next = Timestamp(self.durable.issued.0 + 1);
                self.durable.issued = next;
                if !config.mutants.has("oracle_in_memory") {
                    out.persist(Record::Issued(next));
                }
                Message::Time(ticket, next)
            }
            Message::Get(start, key) => {
                let row = self.row(key);
                match row.lock_before(start) {
                    Some(lock) if config.mutants.has("reads_what_is_locked") => {
                        Message::Got(start, key, lock.start, None)
                    }
                    lock => Message::Got(start, key, row.value_at(start), lock),
                }
            }
            Message::Prewrite(key, lock) => {
                if self.row(key).may_lock(lock.start, config.mutants) {
                    self.write(Record::Locked(key, lock), out);
                }
                Message::Prewritten(lock.start, key, self.row(key).is_locked_by(lock.start))
            }
            // The commit point. A commit and a rollback change the same row, so only one of them succeeds.
            Message::Commit(start, key, at) => {
                let outcome = Outcome::Committed(at);
                if config.mutants.has("commits_without_its_lock") {
                    self.write(Record::Ended(start, key, outcome), out);
                }
                Message::Decided(start, self.end(start, key, outcome, out))
            }
            Message::Resolve(start, key) => {
                Message::Decided(start, self.end(start, key, Outcome::Aborted, out))
            }
            Message::Finish(start, key, outcome) => {
                self.end(start, key, outcome, out);
                return None;
            }
            Message::Time(..)
            | Message::Got(..)
            | Message::Prewritten(..)
            | Message::Decided(..) => {
                return None;
            }
        })
    }

    fn handle(
        &mut self,
        config: &Config,
        (from, message): (NodeId, Message),
        outbox: &mut Outbox,
        out: &mut Out<'_, Self>,
    ) {
        outbox.extend(self.serve(config, message, out).map(|answer| (from, answer)));
        self.transactions.retain_mut(|(client, transaction)| {
            let Some(done) = transaction.hear(config, from, message, outbox) else { return true };
            out.reply(*client, done);
            false
        });
    }
}

impl Protocol for Percolator {
    type Config = Config;
    type Message = Message;
    type Timer = Retry;
    type Record = Record;
    type Durable = Durable;
    type Request = Request;
    type Response = Done;

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        match record {
            Record::Started(run) => durable.run = run,
            Record::Issued(timestamp) => durable.issued = timestamp,
            Record::Locked(key, lock) => durable.rows.entry(key).or_default().set_lock(lock),
            Record::Ended(start, key, outcome) => {
                durable.rows.entry(key).or_default().end(start, outcome);
            }
        }
    }

    fn recover(_: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        let mut node = Percolator { durable, begun: 0, transactions: Vec::new() };
        node.write(Record::Started(node.durable.run + 1), out);
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        let mut outbox = Outbox::new();
        let mut is_armed = !self.transactions.is_empty();
        match input {
            Input::Ask { id, request } => {
                self.begun += 1;
                let ticket = Ticket { run: self.durable.run, number: self.begun, is_commit: false };
                let transaction = Transaction::begin(config, ticket, request, &mut outbox);
                self.transactions.push((id, transaction));
            }
            Input::Fire(Retry) => {
                is_armed = false;
                for (_, transaction) in &mut self.transactions {
                    transaction.retry(config, &mut outbox);
                }
            }
            Input::Deliver { from, message } => {
                self.handle(config, (from, message), &mut outbox, out);
            }
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
        while let Some((to, message)) = outbox.pop_front() {
            if to == config.me {
                self.handle(config, (to, message), &mut outbox, out);
            } else {
                out.send(to, message);
            }
        }
        match (is_armed, self.transactions.is_empty()) {
            (false, false) => out.arm(Retry, config.reply_timeout.clone()),
            (true, true) => out.disarm(Retry),
            _ => {}
        }
    }

    fn view(&self) -> String {
        let open = self.transactions().map(|transaction| transaction.stage().doing().to_owned());
        let rows = self.rows().iter().map(|(key, row)| format!("holding {key:?} {row}"));
        let words: Vec<String> = open.chain(rows).collect();
        if words.is_empty() { "idle".to_owned() } else { words.join(", ") }
    }
}
