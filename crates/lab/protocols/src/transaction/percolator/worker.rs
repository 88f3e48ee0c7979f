//! A transaction, as the client library runs it. None of this is on a disk.

use quorate_core::{NodeId, SortedMap, SortedSet};

use super::{Cell, Config, Done, Lock, Message, Outbox, Outcome, Request, Ticket, Timestamp};

/// How far a transaction is. It goes through these in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Stage {
    /// It asks for its start timestamp.
    Starting,
    /// It reads its snapshot.
    Reading,
    /// It locks its primary.
    LockingPrimary,
    /// It locks the other keys that it writes.
    LockingSecondaries,
    /// It asks for its commit timestamp.
    Stamping,
    /// It commits its primary with this timestamp.
    Committing(Timestamp),
}

impl Stage {
    /// The stage in a few words.
    pub fn doing(self) -> &'static str {
        match self {
            Stage::Starting => "starting",
            Stage::Reading => "reading",
            Stage::LockingPrimary => "locking its primary",
            Stage::LockingSecondaries => "locking its secondaries",
            Stage::Stamping => "asking for a commit timestamp",
            Stage::Committing(_) => "committing its primary",
        }
    }
}

/// A transaction that has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Transaction {
    /// Of its last question to the oracle.
    ticket: Ticket,
    request: Request,
    start: Timestamp,
    stage: Stage,
    /// The rows that have yet to answer in this stage.
    missing: SortedSet<Cell>,
    seen: SortedMap<Cell, Timestamp>,
    /// The locks that keep it from reading, and whether each has been there since before a timeout.
    blocked: SortedMap<Cell, (Lock, bool)>,
}

impl Transaction {
    /// Its start timestamp; 0 until it has one.
    pub fn start(&self) -> Timestamp {
        self.start
    }

    /// How far it is.
    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// The locks that it waits for.
    pub fn blocked_by(&self) -> impl Iterator<Item = Lock> {
        self.blocked.values().map(|(lock, _)| *lock)
    }

    pub(super) fn begin(
        config: &Config,
        ticket: Ticket,
        request: Request,
        outbox: &mut Outbox,
    ) -> Self {
        let transaction = Transaction {
            ticket,
            request,
            start: Timestamp(0),
            stage: Stage::Starting,
            missing: SortedSet::new(),
            seen: SortedMap::new(),
            blocked: SortedMap::new(),
        };
        transaction.ask(config, outbox);
        transaction
    }

    pub(super) fn retry(&mut self, config: &Config, outbox: &mut Outbox) {
        self.blocked.values_mut().for_each(|(_, is_old)| *is_old = true);
        self.ask(config, outbox);
    }

    /// Takes any message that reaches its node. Returns the client's answer if the transaction has ended.
    pub(super) fn hear(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message,
        outbox: &mut Outbox,
    ) -> Option<Done> {
        match (self.stage, message) {
            (Stage::Starting, Message::Time(ticket, now)) if ticket == self.ticket => {
                self.start = now;
                self.stage = Stage::Reading;
                self.missing = &self.request.reads | &self.request.writes;
                self.ask(config, outbox);
            }
            (Stage::Reading, Message::Got(start, key, value, lock)) if start == self.start => {
                self.on_got(config, Cell(from, key), value, lock, outbox);
            }
            (Stage::Reading, Message::Decided(start, outcome)) => {
                self.clean_up(start, outcome, outbox);
            }
            (_, Message::Prewritten(start, key, is_locked)) if start == self.start => {
                if self.missing.remove(&Cell(from, key)) && !is_locked {
                    // It has sent no commit, and no other node does.
                    return Some(self.end(Outcome::Aborted, 0, outbox));
                }
            }
            (Stage::Stamping, Message::Time(ticket, now)) if ticket == self.ticket => {
                self.stage = Stage::Committing(now);
                self.ask(config, outbox);
            }
            (Stage::Committing(_), Message::Decided(start, outcome)) if start == self.start => {
                return Some(self.end(outcome, 1, outbox));
            }
            _ => return None,
        }
        self.advance(config, outbox)
    }

    /// Begins the next stage when all rows have answered. All locks are set before it asks for the commit timestamp: a reader
    /// with a greater timestamp cannot miss them (section 2.3).
    fn advance(&mut self, config: &Config, outbox: &mut Outbox) -> Option<Done> {
        while self.missing.is_empty() {
            let writes = self.request.writes.iter().copied();
            (self.stage, self.missing) = match self.stage {
                Stage::Reading if self.request.writes.is_empty() => {
                    return Some(self.end(Outcome::Committed(self.start), 0, outbox));
                }
                Stage::Reading => (Stage::LockingPrimary, writes.take(1).collect()),
                Stage::LockingPrimary => (Stage::LockingSecondaries, writes.skip(1).collect()),
                Stage::LockingSecondaries => {
                    self.ticket.is_commit = true;
                    (Stage::Stamping, SortedSet::new())
                }
                Stage::Starting | Stage::Stamping | Stage::Committing(_) => break,
            };
            self.ask(config, outbox);
        }
        None
    }

    /// Sends what this stage waits to have answered.
    fn ask(&self, config: &Config, outbox: &mut Outbox) {
        let (start, missing) = (self.start, self.missing.iter());
        match (self.stage, self.request.writes.first().copied()) {
            (Stage::Starting | Stage::Stamping, _) => {
                outbox.push_back((config.oracle, Message::AskTime(self.ticket)));
            }
            (Stage::Reading, _) => {
                outbox.extend(missing.map(|cell| (cell.0, Message::Get(start, cell.1))));
            }
            (Stage::LockingPrimary | Stage::LockingSecondaries, Some(primary)) => {
                let lock = Lock { start, primary };
                outbox.extend(missing.map(|cell| (cell.0, Message::Prewrite(cell.1, lock))));
            }
            (Stage::Committing(at), Some(Cell(node, key))) => {
                outbox.push_back((node, Message::Commit(start, key, at)));
            }
            (_, None) => {}
        }
    }

    fn on_got(
        &mut self,
        config: &Config,
        cell: Cell,
        value: Timestamp,
        lock: Option<Lock>,
        outbox: &mut Outbox,
    ) {
        if !self.missing.contains(&cell) {
            return;
        }
        // A value counts only if the row had no lock at the same moment.
        if lock.is_none() || config.mutants.has("checks_the_lock_after_the_read") {
            self.seen.entry(cell).or_insert(value);
        }
        let before = self.blocked.remove(&cell);
        let Some(lock) = lock else {
            self.missing.remove(&cell);
            return;
        };
        self.blocked.insert(cell, (lock, false));
        if before != Some((lock, true)) || config.mutants.has("never_cleans_up") {
            return;
        }
        // The owner may be dead. If it is only slow, that costs it an abort at the worst.
        if config.mutants.has("rolls_back_without_asking") {
            self.clean_up(lock.start, Outcome::Aborted, outbox);
        } else {
            outbox.push_back((lock.primary.0, Message::Resolve(lock.start, lock.primary.1)));
        }
    }

    /// Rolls the locks of another transaction forward or back, and reads their rows again.
    fn clean_up(&mut self, owner: Timestamp, outcome: Outcome, outbox: &mut Outbox) {
        self.blocked.retain(|Cell(node, key), (lock, _)| {
            if lock.start == owner {
                outbox.push_back((*node, Message::Finish(owner, *key, outcome)));
                outbox.push_back((*node, Message::Get(self.start, *key)));
            }
            lock.start != owner
        });
    }

    /// Tells its rows the outcome, except the first `informed`. It does not wait for them: readers finish what is lost.
    fn end(&self, outcome: Outcome, informed: usize, outbox: &mut Outbox) -> Done {
        let (start, writes) = (self.start, self.request.writes.clone());
        let rows = writes.iter().skip(informed);
        outbox.extend(rows.map(|cell| (cell.0, Message::Finish(start, cell.1, outcome))));
        Done { start, outcome, seen: self.seen.clone(), writes }
    }
}
