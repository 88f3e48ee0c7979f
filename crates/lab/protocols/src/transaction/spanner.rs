//! Spanner: two-phase commit with timestamps that follow real time, and reads of the past that need no locks.
//!
//! Source: Corbett et al., "Spanner: Google's globally-distributed database", 2012, sections 3 and 4.
//! Model: nodes do not fail, since each stands for a Paxos group that survives the failure of its members; messages are lost,
//! repeated and reordered. Clocks show the true time to within ε.
//! Safety: external consistency, what begins after a transaction has committed has a later timestamp and sees it. A read at a
//! timestamp sees exactly the transactions up to it, at all groups. A transaction overwrites the version that it has seen.
//! The commit timestamp is at least the latest possible time at which the request can have arrived, and clients hear of the
//! commit only when it is certainly past. So what begins later gets a later one. A group never prepares a transaction at or
//! before a timestamp at which it was read, and the commit timestamp is no earlier than any prepare timestamp. So what a group
//! has told of the past stays true.
//! Liveness: every transaction and every read ends. Needs: messages that arrive, clocks that keep running.
//! Departures: a group is one node. A transaction writes every key that it reads, so there are no read locks. It reads and
//! locks its keys in the same message that prepares it, where clients of Spanner read first and buffer their writes. The
//! coordinator need not be a participant. A prepare timestamp is later than the group's commits and reads, but not than its other
//! prepare timestamps, so transactions on different keys may have the same timestamp. A read advances the group's safe time
//! itself, in place of a Paxos write or `MinNextTS` (section 4.2.4). Every read is at the latest possible present: clients cannot
//! name an earlier time, and a read of one group does not use `LastTS` (section 4.2.2).
//! Omitted: waiting for locks, and so wound-wait: a transaction that finds a lock is aborted; reads at replicas that lag;
//! forgetting what has ended.
//! Cost: 4 message delays and 4(n − 1) messages, with n groups. The client is answered after 2 delays, or after the commit wait
//! if that is longer: 2ε, and up to 4ε and one delay if a participant was read by a node whose clock is ahead.
//! Boundary: clocks that are worse than ε (the trace `a_clock_beyond_its_bound`).
//! Read next: `Spanner::choose_timestamp` and `Spanner::is_safe`, then the trace `a_read_waits_for_a_prepared_write`.

use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet};

use super::Name;
pub use super::two_phase_commit::Key;
pub use crate::clock::truetime::{Interval, Moment};

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes, this one included. Each is a group with keys of its own.
    pub nodes: Vec<NodeId>,
    /// What its clock shows when it starts.
    pub starts_at: Moment,
    /// How long its oscillator takes for a millisecond.
    pub tick: Range<Duration>,
    /// How wrong a clock may be.
    pub epsilon_ms: u64,
    /// After how long a node repeats what was not answered.
    pub reply_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What a client wants. One key at each of these groups.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Read and write them.
    Write(SortedMap<NodeId, Key>),
    /// Read them as they are now.
    Read(SortedMap<NodeId, Key>),
}

/// A transaction that has committed, or a read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Done {
    /// Its timestamp.
    pub at: Moment,
    /// Whether it has written its keys.
    pub is_write: bool,
    /// The timestamp of each version that it has seen; 0 if there was none.
    pub seen: SortedMap<(NodeId, Key), Moment>,
}

/// A vote to commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Vote {
    /// The prepare timestamp: the transaction does not commit before it.
    pub prepared_at: Moment,
    /// The version that it overwrites.
    pub seen: Moment,
}

/// What nodes send each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To a participant: lock this key.
    Prepare(Name, Key),
    /// To the coordinator. None: no.
    Prepared(Name, Option<Vote>),
    /// To a participant: it has committed at that time, or is aborted.
    Ended(Name, Option<Moment>),
    /// To the coordinator: I know.
    Acknowledged(Name),
    /// What was the newest version of this key then?
    Read(Name, Key, Moment),
    /// The one with this timestamp.
    Found(Name, Moment),
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// A millisecond has passed on the node's clock.
    Tick,
    /// Something was not answered.
    Retry,
}

/// How far a request is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Stage {
    /// A transaction that arrived no later than this, and the votes for it.
    Preparing(Moment, SortedMap<NodeId, Vote>),
    /// The commit wait: it has this timestamp, which may not be past yet.
    Waiting(Moment, SortedMap<NodeId, Vote>),
    /// It has ended, and these participants may not know.
    Telling(Option<Moment>, SortedSet<NodeId>),
    /// A read at this timestamp, and the versions that were found.
    Reading(Moment, SortedMap<NodeId, Moment>),
}

/// A request at the node that was asked.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Course {
    client: RequestId,
    keys: SortedMap<NodeId, Key>,
    /// How far it is.
    pub stage: Stage,
}

/// A read that waits until the group knows all that was committed by then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Reader {
    /// Who asks.
    pub from: NodeId,
    /// Which read it is.
    pub name: Name,
    /// The key.
    pub key: Key,
    /// The timestamp of the read.
    pub at: Moment,
}

/// A node: a group with its keys, and a coordinator for its clients.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Spanner {
    clock: Moment,
    /// The latest time at which this group has written or was read. It prepares nothing up to then.
    closed: Moment,
    versions: SortedMap<Key, SortedSet<Moment>>,
    prepared: SortedMap<Name, (Key, Vote)>,
    /// The transactions of which it knows that they have ended.
    ended: SortedSet<Name>,
    readers: SortedSet<Reader>,
    begun: u64,
    courses: SortedMap<u64, Course>,
}

impl Spanner {
    /// What the node's clock shows.
    pub fn clock(&self) -> Moment {
        self.clock
    }

    /// The timestamps at which each key was written.
    pub fn versions(&self) -> &SortedMap<Key, SortedSet<Moment>> {
        &self.versions
    }

    /// The transactions that have locked a key here.
    pub fn prepared(&self) -> &SortedMap<Name, (Key, Vote)> {
        &self.prepared
    }

    /// The reads that wait here.
    pub fn readers(&self) -> &SortedSet<Reader> {
        &self.readers
    }

    /// The requests of this node's clients, by number.
    pub fn courses(&self) -> &SortedMap<u64, Course> {
        &self.courses
    }

    // A group.

    fn newest(&self, key: Key, upto: Moment) -> Moment {
        let versions = self.versions.get(&key);
        versions.and_then(|all| all.range(..=upto).next_back()).copied().unwrap_or_default()
    }

    fn prepare(&mut self, config: &Config, name: Name, key: Key) -> Option<Vote> {
        if let Some((_, vote)) = self.prepared.get(&name) {
            return Some(*vote);
        }
        let is_locked = self.prepared.values().any(|(locked, _)| *locked == key);
        if self.ended.contains(&name) || is_locked && !config.mutants.has("ignores_locks") {
            // Otherwise a late copy of the request would lock the key for good.
            self.ended.insert(name);
            return None;
        }
        let vote = Vote {
            prepared_at: Moment(self.closed.0 + 1),
            seen: self.newest(key, Moment(u64::MAX)),
        };
        self.prepared.insert(name, (key, vote));
        Some(vote)
    }

    fn end(
        &mut self,
        config: &Config,
        name: Name,
        commit: Option<Moment>,
        out: &mut Out<'_, Self>,
    ) {
        self.ended.insert(name);
        let Some((key, _)) = self.prepared.remove(&name) else { return };
        if let Some(at) = commit {
            self.versions.entry(key).or_default().insert(at);
            self.closed = self.closed.max(at);
        }
        self.answer_readers(config, out);
    }

    /// Section 4.1.3: whether all is known that was committed up to then. A prepared transaction may commit from its prepare
    /// timestamp on.
    fn is_safe(&self, config: &Config, at: Moment) -> bool {
        config.mutants.has("reads_past_prepared")
            || self.prepared.values().all(|(_, vote)| vote.prepared_at > at)
    }

    fn read(&mut self, config: &Config, reader: Reader, out: &mut Out<'_, Self>) {
        // Also if it has to wait: otherwise it would wait for transactions that are prepared meanwhile, and perhaps for good.
        if !config.mutants.has("forgets_that_it_was_read") {
            self.closed = self.closed.max(reader.at);
        }
        self.readers.insert(reader);
        self.answer_readers(config, out);
    }

    fn answer_readers(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let readers = std::mem::take(&mut self.readers);
        for reader in readers {
            let Reader { from, name, key, at } = reader;
            if !self.is_safe(config, at) {
                self.readers.insert(reader);
                continue;
            }
            let upto = if config.mutants.has("reads_the_newest") { Moment(u64::MAX) } else { at };
            let version = self.newest(key, upto);
            if from == config.me {
                self.on_found(from, name, version, out);
            } else {
                out.send(from, Message::Found(name, version));
            }
        }
    }

    // A coordinator.

    fn begin(
        &mut self,
        config: &Config,
        client: RequestId,
        request: Request,
        out: &mut Out<'_, Self>,
    ) {
        let (keys, is_write) = match request {
            Request::Write(keys) => (keys, true),
            Request::Read(keys) => (keys, false),
        };
        if keys.is_empty() || !keys.keys().all(|node| config.nodes.contains(node)) {
            return out.reply(client, None);
        }
        let latest = Interval::around(self.clock, config.epsilon_ms).latest;
        let stage = match is_write {
            true => Stage::Preparing(latest, SortedMap::new()),
            false => Stage::Reading(latest, SortedMap::new()),
        };
        if self.courses.is_empty() {
            out.arm(Timer::Retry, config.reply_timeout.clone());
        }
        self.begun += 1;
        let (name, own) =
            (Name { of: config.me, number: self.begun }, keys.get(&config.me).copied());
        self.courses.insert(self.begun, Course { client, keys, stage });
        self.ask(config, self.begun, out);
        let Some(key) = own else { return };
        if is_write {
            let vote = self.prepare(config, name, key);
            self.on_prepared(config, config.me, name, vote, out);
        } else {
            self.read(config, Reader { from: config.me, name, key, at: latest }, out);
        }
    }

    /// Sends what a request waits to have answered by other nodes.
    fn ask(&self, config: &Config, number: u64, out: &mut Out<'_, Self>) {
        let Some(Course { keys, stage, .. }) = self.courses.get(&number) else { return };
        let name = Name { of: config.me, number };
        for (node, key) in keys.iter().filter(|(node, _)| **node != config.me) {
            match stage {
                Stage::Preparing(_, votes) if !votes.contains_key(node) => {
                    out.send(*node, Message::Prepare(name, *key));
                }
                Stage::Telling(commit, missing) if missing.contains(node) => {
                    out.send(*node, Message::Ended(name, *commit));
                }
                Stage::Reading(at, found) if !found.contains_key(node) => {
                    out.send(*node, Message::Read(name, *key, *at));
                }
                _ => {}
            }
        }
    }

    fn on_prepared(
        &mut self,
        config: &Config,
        from: NodeId,
        name: Name,
        vote: Option<Vote>,
        out: &mut Out<'_, Self>,
    ) {
        let Some(course) = self.courses.get_mut(&name.number) else { return };
        let Stage::Preparing(latest, votes) = &mut course.stage else { return };
        let Some(vote) = vote else { return self.finish(config, name.number, None, out) };
        votes.insert(from, vote);
        if votes.len() == course.keys.len() {
            let at = Self::choose_timestamp(config, *latest, votes);
            course.stage = Stage::Waiting(at, std::mem::take(votes));
        }
    }

    /// Section 4.2.1: no earlier than any prepare timestamp, and than the time at which the request arrived.
    fn choose_timestamp(
        config: &Config,
        latest: Moment,
        votes: &SortedMap<NodeId, Vote>,
    ) -> Moment {
        let prepared = votes.values().map(|vote| vote.prepared_at).max();
        match prepared {
            Some(prepared) if !config.mutants.has("ignores_prepare_timestamps") => {
                latest.max(prepared)
            }
            _ => latest,
        }
    }

    /// Section 4.1.2, commit wait: nobody learns of a commit before its timestamp is certainly past.
    fn commit_what_may(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let earliest = Interval::around(self.clock, config.epsilon_ms).earliest;
        let is_past = |at: Moment| earliest > at || config.mutants.has("no_commit_wait");
        let waiting = self.courses.iter().filter_map(|(number, course)| match course.stage {
            Stage::Waiting(at, _) if is_past(at) => Some((*number, at)),
            _ => None,
        });
        let waiting: Vec<(u64, Moment)> = waiting.collect();
        for (number, at) in waiting {
            self.finish(config, number, Some(at), out);
        }
    }

    /// Tells the client and the participants how a transaction has ended.
    fn finish(
        &mut self,
        config: &Config,
        number: u64,
        commit: Option<Moment>,
        out: &mut Out<'_, Self>,
    ) {
        let Some(course) = self.courses.get_mut(&number) else { return };
        let others = course.keys.keys().copied().filter(|node| *node != config.me).collect();
        let before = std::mem::replace(&mut course.stage, Stage::Telling(commit, others));
        let done = match (before, commit) {
            (Stage::Waiting(at, votes), Some(_)) => {
                let seen = votes.iter().map(|(node, vote)| ((*node, course.keys[node]), vote.seen));
                Some(Done { at, is_write: true, seen: seen.collect() })
            }
            _ => None,
        };
        out.reply(course.client, done);
        self.ask(config, number, out);
        self.end(config, Name { of: config.me, number }, commit, out);
        self.forget_if_told(number);
    }

    fn forget_if_told(&mut self, number: u64) {
        let stage = self.courses.get(&number).map(|course| &course.stage);
        if matches!(stage, Some(Stage::Telling(_, missing)) if missing.is_empty()) {
            self.courses.remove(&number);
        }
    }

    fn on_found(&mut self, from: NodeId, name: Name, version: Moment, out: &mut Out<'_, Self>) {
        let Some(course) = self.courses.get_mut(&name.number) else { return };
        let Stage::Reading(at, found) = &mut course.stage else { return };
        found.insert(from, version);
        if found.len() == course.keys.len() {
            let seen = found.iter().map(|(node, version)| ((*node, course.keys[node]), *version));
            out.reply(course.client, Some(Done { at: *at, is_write: false, seen: seen.collect() }));
            self.courses.remove(&name.number);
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
            Message::Prepare(name, key) => {
                let vote = self.prepare(config, name, key);
                out.send(from, Message::Prepared(name, vote));
            }
            Message::Prepared(name, vote) => self.on_prepared(config, from, name, vote, out),
            Message::Ended(name, commit) => {
                self.end(config, name, commit, out);
                out.send(from, Message::Acknowledged(name));
            }
            Message::Acknowledged(name) => {
                let course = self.courses.get_mut(&name.number);
                if let Some(Stage::Telling(_, missing)) = course.map(|course| &mut course.stage) {
                    missing.remove(&from);
                }
                self.forget_if_told(name.number);
            }
            Message::Read(name, key, at) => {
                self.read(config, Reader { from, name, key, at }, out);
            }
            Message::Found(name, version) => self.on_found(from, name, version, out),
        }
    }
}

impl Protocol for Spanner {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = ();
    type Durable = ();
    type Request = Request;
    /// None if it was aborted.
    type Response = Option<Done>;

    fn fold((): &mut (), _: u64, (): ()) {}

    fn recover(config: &Config, (): (), out: &mut Out<'_, Self>) -> Self {
        out.arm(Timer::Tick, config.tick.clone());
        Spanner {
            clock: config.starts_at,
            closed: Moment(0),
            versions: SortedMap::new(),
            prepared: SortedMap::new(),
            ended: SortedSet::new(),
            readers: SortedSet::new(),
            begun: 0,
            courses: SortedMap::new(),
        }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => self.begin(config, id, request, out),
            Input::Fire(Timer::Tick) => {
                self.clock.0 += 1;
                out.arm(Timer::Tick, config.tick.clone());
            }
            Input::Fire(Timer::Retry) if !config.mutants.has("sends_once") => {
                self.courses.keys().for_each(|number| self.ask(config, *number, out));
                if !self.courses.is_empty() {
                    out.arm(Timer::Retry, config.reply_timeout.clone());
                }
            }
            Input::Deliver { from, message } => self.on_message(config, from, message, out),
            Input::Fire(Timer::Retry) | Input::Synced { .. } | Input::Lost { .. } => {}
        }
        self.commit_what_may(config, out);
    }

    fn view(&self) -> String {
        let open = self.courses.iter().map(|(number, course)| match &course.stage {
            Stage::Preparing(_, votes) => format!("preparing {number} with {} votes", votes.len()),
            Stage::Waiting(at, _) => format!("waiting until {at:?} is past"),
            Stage::Telling(_, missing) => format!("telling {} how {number} ended", missing.len()),
            Stage::Reading(at, _) => format!("reading at {at:?}"),
        });
        let mut words: Vec<String> = open.collect();
        words.extend(self.prepared.values().map(|(key, _)| format!("{key:?} locked")));
        for (key, versions) in &self.versions {
            words.extend(versions.last().map(|at| format!("{key:?} written at {at:?}")));
        }
        if words.is_empty() { "idle".to_owned() } else { words.join(", ") }
    }
}
