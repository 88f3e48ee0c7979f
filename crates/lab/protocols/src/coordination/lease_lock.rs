//! Lease lock with fencing: a lock that is held for a limited time, and a store that refuses writes under expired leases.
//!
//! Source: Burrows, "The Chubby lock service for loosely-coupled distributed systems", 2006, section 2.4 (sequencers);
//! Gray and Cheriton, "Leases: an efficient fault-tolerant mechanism for distributed file cache consistency", 1989.
//! Model: asynchronous; messages are lost, repeated and reordered; nodes crash, restart and pause, and their clocks may be
//! wrong.
//! Safety: no two leases have the same token; once the store has seen a lease, it accepts no write under an earlier one; no
//! update is lost, each writer has read the previous write.
//! Liveness: every write is accepted in the end. Needs: messages that arrive, and leases longer than a write takes.
//! It is checked by random simulation, because tokens are unbounded.
//! Departures: one server stands for Chubby's five; the store compares tokens itself, instead of asking the lock service; a
//! lease is valid for one write, so that a repeated write cannot undo a later one.
//! Omitted: sessions that are kept alive, lock delay, locks that are shared.
//! Cost: 6 message delays until a write is accepted, 7 messages including the release.
//! Boundary: two clients may believe at one time that they hold the lock. This cannot be prevented, and the exploration has
//! such a run as a goal. So the store must check the tokens (the trace `a_store_without_fencing`). It knows a lease only
//! once a client has shown it: a holder that shows its lease only with the write may undo a write that another made since
//! the holder read (the trace `an_update_is_lost_before_the_lease_is_shown`).
//! Read next: `LeaseLock::on_write`, then the trace `paused_beyond_its_lease`.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId};

/// The number of a lease. Later leases have higher ones.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// What is written.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Value(pub u64);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}", self.0)
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node: the lock service, the store, or one of the holders to be.
    pub me: NodeId,
    /// Who grants leases.
    pub service: NodeId,
    /// Who takes writes.
    pub store: NodeId,
    /// How long a lease lasts, at the service.
    pub lease: Duration,
    /// How long its holder counts on it: less, as it hears of it later.
    pub counts_on: Duration,
    /// How long a holder works before it writes.
    pub works: Range<Duration>,
    /// After how long what was not answered is asked again.
    pub retry: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To the service: let me have the lock.
    Acquire,
    /// From the service: you have it, by this lease.
    Granted(Token),
    /// To the service: this lease is not needed any more.
    Release(Token),
    /// To the store: what is there? Under this lease, which ends all earlier ones.
    Read(Token),
    /// From the store: how many writes it has accepted. What they were travels with it.
    Found(Token, u64),
    /// To the store: write this, under this lease, made of what was there after so many writes.
    Write(Token, u64, Value),
    /// From the store: what came under this lease is written.
    Accepted(Token),
    /// From the store: it was shown a later lease, or this one was used.
    Refused(Token),
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Of the service: the lease is over.
    Expire,
    /// Of a holder: its lease is over, as far as it knows.
    Lapse,
    /// Of a holder: its work is done, and it writes.
    Work,
    /// Of a holder: there was no answer.
    Retry,
}

/// What must survive a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The service has given this token out.
    Issued(Token),
    /// The store was shown a lease.
    Shown(Token),
    /// The store has accepted a write.
    Stored(Stored),
}

/// What the store has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Stored {
    /// How many writes it has accepted.
    pub version: u64,
    /// Under which lease the last of them came.
    pub token: Token,
    /// What that was.
    pub value: Value,
    /// How many writes its writer knew of.
    pub knew: u64,
}

/// What a node knows after a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    issued: Token,
    /// The latest lease that the store was shown.
    shown: Token,
    stored: Stored,
}

/// A lease, as the service has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Lease {
    /// Whose it is. None if a crash has had the service forget it.
    of: Option<NodeId>,
    token: Token,
}

/// What a holder is at.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Idle,
    /// It waits for a lease.
    Asks,
    /// It has one, and waits for what the store has.
    Reads(Token),
    /// It works with that, after so many writes.
    Works(Token, u64),
    /// It waits for the store to accept.
    Writes(Token, u64),
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseLock {
    durable: Durable,
    /// Of the service.
    lease: Option<Lease>,
    /// Of the service: who waits.
    queue: VecDeque<NodeId>,
    /// Of a holder.
    phase: Phase,
    /// Of a holder: what its clients want written.
    wanted: VecDeque<(RequestId, Value)>,
}

impl LeaseLock {
    /// What the store has.
    pub fn stored(&self) -> Stored {
        self.durable.stored
    }

    /// The lease that a holder believes to have.
    pub fn holds(&self) -> Option<Token> {
        match self.phase {
            Phase::Reads(token) | Phase::Works(token, _) | Phase::Writes(token, _) => Some(token),
            Phase::Idle | Phase::Asks => None,
        }
    }

    /// The latest lease that the store was shown.
    pub fn shown(&self) -> Token {
        self.durable.shown
    }

    /// Whether its clients want something written.
    pub fn wants(&self) -> bool {
        !self.wanted.is_empty()
    }

    // The service.

    fn on_acquire(&mut self, config: &Config, from: NodeId, out: &mut Out<'_, Self>) {
        match self.lease {
            Some(Lease { of: Some(of), token }) if of == from => {
                out.send(from, Message::Granted(token))
            }
            _ if self.queue.contains(&from) => {}
            _ => {
                self.queue.push_back(from);
                self.grant(config, out);
            }
        }
    }

    fn grant(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        if self.lease.is_some() {
            return;
        }
        let Some(of) = self.queue.pop_front() else { return };
        let token = Token(self.durable.issued.0 + 1);
        self.durable.issued = token;
        // The token is worth something only if none is ever given out twice, whatever crashes.
        if !config.mutants.has("forgets_its_tokens") {
            out.persist(Record::Issued(token));
        }
        self.lease = Some(Lease { of: Some(of), token });
        out.send(of, Message::Granted(token));
        if !config.mutants.has("never_expires") {
            out.arm(Timer::Expire, config.lease..config.lease);
        }
    }

    fn end_lease(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.lease = None;
        out.disarm(Timer::Expire);
        self.grant(config, out);
    }

    // The store.

    fn on_read(&mut self, config: &Config, from: NodeId, token: Token, out: &mut Out<'_, Self>) {
        if token < self.durable.shown {
            return out.send(from, Message::Refused(token));
        }
        if token > self.durable.shown && !config.mutants.has("reads_without_its_token") {
            self.durable.shown = token;
            out.persist(Record::Shown(token));
        }
        out.send(from, Message::Found(token, self.durable.stored.version));
    }

    /// A write is accepted unless a later lease was shown: section 2.4. The store needs no clock for that.
    fn on_write(
        &mut self,
        config: &Config,
        from: NodeId,
        token: Token,
        (knew, value): (u64, Value),
        out: &mut Out<'_, Self>,
    ) {
        let Durable { shown, stored, .. } = self.durable;
        if (token, value) == (stored.token, stored.value) {
            return out.send(from, Message::Accepted(token));
        }
        let is_used = token <= stored.token && !config.mutants.has("takes_old_writes_again");
        if (token < shown || is_used) && !config.mutants.has("ignores_the_token") {
            return out.send(from, Message::Refused(token));
        }
        self.durable.stored = Stored { version: stored.version + 1, token, value, knew };
        out.persist(Record::Stored(self.durable.stored));
        out.send(from, Message::Accepted(token));
    }

    // A holder.

    fn acquire(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.phase = Phase::Asks;
        out.disarm(Timer::Work);
        out.disarm(Timer::Lapse);
        out.send(config.service, Message::Acquire);
        out.arm(Timer::Retry, config.retry.clone());
    }

    fn on_granted(&mut self, config: &Config, token: Token, out: &mut Out<'_, Self>) {
        if self.phase == Phase::Asks {
            out.arm(Timer::Lapse, config.counts_on..config.counts_on);
            self.read(config, token, out);
        } else if self.holds() != Some(token) {
            out.send(config.service, Message::Release(token));
        }
    }

    fn read(&mut self, config: &Config, token: Token, out: &mut Out<'_, Self>) {
        self.phase = Phase::Reads(token);
        out.send(config.store, Message::Read(token));
        out.arm(Timer::Retry, config.retry.clone());
    }

    fn on_found(&mut self, config: &Config, token: Token, knows: u64, out: &mut Out<'_, Self>) {
        if self.phase == Phase::Reads(token) {
            self.phase = Phase::Works(token, knows);
            out.disarm(Timer::Retry);
            out.arm(Timer::Work, config.works.clone());
        }
    }

    fn write(&mut self, config: &Config, token: Token, knows: u64, out: &mut Out<'_, Self>) {
        if let Some((_, value)) = self.wanted.front() {
            self.phase = Phase::Writes(token, knows);
            out.send(config.store, Message::Write(token, knows, *value));
            out.arm(Timer::Retry, config.retry.clone());
        }
    }

    fn on_accepted(&mut self, config: &Config, token: Token, out: &mut Out<'_, Self>) {
        if !matches!(self.phase, Phase::Writes(written, _) if written == token) {
            return;
        }
        if let Some((id, _)) = self.wanted.pop_front() {
            out.reply(id, token);
        }
        out.send(config.service, Message::Release(token));
        out.disarm(Timer::Retry);
        out.disarm(Timer::Lapse);
        match self.wanted.is_empty() {
            true => self.phase = Phase::Idle,
            false => self.acquire(config, out),
        }
    }

    fn on_refused(&mut self, config: &Config, token: Token, out: &mut Out<'_, Self>) {
        if self.holds() == Some(token) {
            // The service may not know yet that it is over.
            out.send(config.service, Message::Release(token));
            self.acquire(config, out);
        }
    }

    fn on_timer(&mut self, config: &Config, timer: Timer, out: &mut Out<'_, Self>) {
        match (timer, self.phase) {
            (Timer::Expire, _) => self.end_lease(config, out),
            (Timer::Work, Phase::Works(token, knows)) => self.write(config, token, knows, out),
            (Timer::Retry, Phase::Writes(token, knows)) => self.write(config, token, knows, out),
            (Timer::Retry, Phase::Reads(token)) => self.read(config, token, out),
            (Timer::Retry, Phase::Asks) => self.acquire(config, out),
            (Timer::Lapse, _) if self.holds().is_some() => self.acquire(config, out),
            _ => {}
        }
    }
}

impl Protocol for LeaseLock {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable;
    /// Write this under the lock. Put to holders to be; the answer is the lease under which it was accepted.
    type Request = Value;
    type Response = Token;

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        match record {
            Record::Issued(token) => durable.issued = token,
            Record::Shown(token) => durable.shown = token,
            Record::Stored(stored) => durable.stored = stored,
        }
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        // A service that has crashed doesn't know whether the last lease is still held, or by which client, so it waits
        // until that lease must have expired.
        let last = Lease { of: None, token: durable.issued };
        let lease = (durable.issued > Token(0)).then_some(last);
        if lease.is_some() {
            out.arm(Timer::Expire, config.lease..config.lease);
        }
        let (queue, wanted) = (VecDeque::new(), VecDeque::new());
        LeaseLock { durable, lease, queue, phase: Phase::Idle, wanted }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => {
                self.wanted.push_back((id, request));
                if self.phase == Phase::Idle {
                    self.acquire(config, out);
                }
            }
            Input::Fire(timer) => self.on_timer(config, timer, out),
            Input::Deliver { from, message } => match message {
                Message::Acquire => self.on_acquire(config, from, out),
                Message::Granted(token) => self.on_granted(config, token, out),
                Message::Release(token) => {
                    if self.lease.is_some_and(|lease| lease.token == token) {
                        self.end_lease(config, out);
                    }
                }
                Message::Read(token) => self.on_read(config, from, token, out),
                Message::Found(token, version) => self.on_found(config, token, version, out),
                Message::Write(token, knew, value) => {
                    self.on_write(config, from, token, (knew, value), out)
                }
                Message::Accepted(token) => self.on_accepted(config, token, out),
                Message::Refused(token) => self.on_refused(config, token, out),
            },
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        let mut words = Vec::new();
        words.extend(self.lease.map(|Lease { of, token }| match of {
            Some(of) => format!("lent to {of} by {token:?}"),
            None => format!("lent to an unknown node by {token:?}"),
        }));
        if !self.queue.is_empty() {
            let queue: Vec<String> = self.queue.iter().map(NodeId::to_string).collect();
            words.push(format!("putting off {}", queue.join(" ")));
        }
        let Stored { version, token, value, .. } = self.durable.stored;
        if version > 0 {
            words.push(format!("storing {value:?} of {token:?}"));
        }
        match self.phase {
            Phase::Idle => {}
            Phase::Asks => words.push("asking".to_owned()),
            Phase::Reads(token) => words.push(format!("reading under {token:?}")),
            Phase::Works(token, _) => words.push(format!("working under {token:?}")),
            Phase::Writes(token, _) => words.push(format!("writing under {token:?}")),
        }
        if words.is_empty() { "idle".to_owned() } else { words.join(", ") }
    }
}
