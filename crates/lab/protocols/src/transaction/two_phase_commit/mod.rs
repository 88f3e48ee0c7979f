//! Two-phase commit: a transaction commits at all of its participants, or at none.
//!
//! Source: Bernstein, Hadzilacos and Goodman, "Concurrency control and recovery in database systems", 1987, chapter 7 (atomic
//! commitment, cooperative termination); Mohan, Lindsay and Obermarck, "Transaction management in the R* distributed database
//! management system", 1986 (presumed abort).
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered.
//! Safety: no two nodes end a transaction with different outcomes, and no outcome changes; a transaction commits only if
//! every participant has voted for that; two transactions that write the same key do so in the same order everywhere.
//! Liveness: every transaction ends everywhere, and its coordinator forgets it. Needs: nodes that come back, messages that
//! arrive.
//! Departures: with each request to prepare, a coordinator sends which of its transactions are over, and participants
//! remember outcomes until then: otherwise a late copy of an earlier request would be taken for a new one. A coordinator is
//! no participant of its own transactions. A participant persists that it has voted to abort, since another may have aborted
//! because of that vote.
//! Omitted: participants that only read; waiting for locks, and so deadlocks: a participant that finds a key locked votes to
//! abort.
//! Cost: 2 message delays until the client is answered and 4 until all state is discarded, 4(n − 1) messages, with n − 1
//! participants.
//! Boundary: the protocol blocks. If the coordinator dies when all participants have voted and none knows the outcome, they
//! hold their locks until it is back (the trace `coordinator_dies_in_doubt`).
//! Read next: `TwoPhaseCommit::on_vote`, then the trace `coordinator_dies_after_one_commit`.

mod memory;

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet};

pub use memory::{
    BranchRecord, Branches, Commit, CommitRecord, Commits, Outcome, Status, TransactionId,
};

/// What is written. Each participant has keys of its own.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub u64);

/// The number of a commit. Of two that write the same key, the later has the greater.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub u64);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "k{}", self.0)
    }
}

impl fmt::Debug for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "r{}", self.0)
    }
}

/// What a participant is to do.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Work {
    /// Write this key.
    pub key: Key,
    /// All participants. One that is in doubt asks the others.
    pub participants: Vec<NodeId>,
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes, this one included.
    pub nodes: Vec<NodeId>,
    /// After how long a coordinator repeats what was not answered, and after as long again aborts what has not all votes.
    pub reply_timeout: Range<Duration>,
    /// After how long a participant in doubt asks how a transaction ended.
    pub doubt_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To a participant: can you do this? The last is the first transaction of the sender that may not be over.
    Prepare(TransactionId, Work, TransactionId),
    /// To the coordinator: yes, and this is the revision of the key; or no.
    Vote(TransactionId, Option<Revision>),
    /// It has ended like this.
    Ended(TransactionId, Outcome<Revision>),
    /// To the coordinator: I know of the commit.
    Acknowledged(TransactionId),
    /// How did it end?
    Ask(TransactionId),
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Of a coordinator: some participant has not answered.
    Retry,
    /// Of a participant: it is still in doubt.
    Doubt,
}

/// What must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The node has started so often.
    Started(u64),
    /// Of a participant.
    Branch(BranchRecord<Work, Revision, Revision>),
    /// Of a coordinator.
    Commit(CommitRecord<NodeId, Revision>),
}

/// What a node knows after a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    run: u64,
    branches: Branches<Work, Revision, Revision>,
    commits: Commits<NodeId, Revision>,
    /// The last commit that has written each key.
    written: SortedMap<Key, (Revision, TransactionId)>,
}

impl Durable {
    fn apply(&mut self, record: Record) {
        match record {
            Record::Started(run) => self.run = run,
            Record::Commit(record) => self.commits.apply(record),
            Record::Branch(record) => {
                if let BranchRecord::Ended(id, Outcome::Committed(revision)) = &record
                    && let Status::Prepared(work, _) = self.branches.status(*id)
                {
                    self.written.insert(work.key, (*revision, *id));
                }
                self.branches.apply(record);
            }
        }
    }
}

/// A transaction whose votes are being collected. A crash forgets it, and so aborts it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Attempt {
    request: RequestId,
    writes: SortedMap<NodeId, Key>,
    votes: SortedMap<NodeId, Revision>,
    /// Whether those that have not voted were asked again.
    is_repeated: bool,
}

/// A node: a coordinator for its clients, and a participant for the others.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TwoPhaseCommit {
    durable: Durable,
    /// How many transactions it has begun since it started.
    begun: u64,
    attempts: SortedMap<TransactionId, Attempt>,
}

impl TwoPhaseCommit {
    /// What it knows as a participant.
    pub fn branches(&self) -> &Branches<Work, Revision, Revision> {
        &self.durable.branches
    }

    /// What it knows as a coordinator.
    pub fn commits(&self) -> &Commits<NodeId, Revision> {
        &self.durable.commits
    }

    /// The last commit that has written each key.
    pub fn written(&self) -> impl Iterator<Item = (Key, Revision, TransactionId)> {
        self.durable.written.iter().map(|(key, (revision, id))| (*key, *revision, *id))
    }

    /// Whether no transaction waits here for anything.
    pub fn is_idle(&self) -> bool {
        self.has_nothing_open() && self.branches().prepared().next().is_none()
    }

    fn has_nothing_open(&self) -> bool {
        self.attempts.is_empty() && self.commits().iter().next().is_none()
    }

    fn persist(&mut self, record: Record, out: &mut Out<'_, Self>) {
        self.durable.apply(record.clone());
        out.persist(record);
    }

    // The coordinator.

    fn begin(
        &mut self,
        config: &Config,
        request: RequestId,
        writes: SortedMap<NodeId, Key>,
        out: &mut Out<'_, Self>,
    ) {
        let id = self.next_id(config);
        self.begun += 1;
        let is_participant = |node: &NodeId| *node != config.me && config.nodes.contains(node);
        if writes.is_empty() || !writes.keys().all(is_participant) {
            return out.reply(request, (id, Outcome::Aborted));
        }
        if self.has_nothing_open() {
            out.arm(Timer::Retry, config.reply_timeout.clone());
        }
        let attempt = Attempt { request, writes, votes: SortedMap::new(), is_repeated: false };
        self.attempts.insert(id, attempt);
        self.ask_for_votes(config, id, out);
    }

    fn next_id(&self, config: &Config) -> TransactionId {
        TransactionId { of: config.me, run: self.durable.run, number: self.begun + 1 }
    }

    fn ask_for_votes(&self, config: &Config, id: TransactionId, out: &mut Out<'_, Self>) {
        let Some(attempt) = self.attempts.get(&id) else { return };
        let open_from = self.open_from(config);
        for (node, key) in &attempt.writes {
            if !attempt.votes.contains_key(node) {
                let work =
                    Work { key: *key, participants: attempt.writes.keys().copied().collect() };
                out.send(*node, Message::Prepare(id, work, open_from));
            }
        }
    }

    /// The first of its transactions that may not be over. One that is committed is over when all participants know of it.
    /// Then a participant in doubt about an earlier one can be told that it was aborted.
    fn open_from(&self, config: &Config) -> TransactionId {
        let commits = self.commits().iter().map(|(id, _)| id);
        let commits = commits.filter(|_| !config.mutants.has("calls_a_commit_over"));
        let open = self.attempts.keys().copied().chain(commits).min();
        open.unwrap_or_else(|| self.next_id(config))
    }

    fn on_vote(
        &mut self,
        config: &Config,
        from: NodeId,
        id: TransactionId,
        vote: Option<Revision>,
        out: &mut Out<'_, Self>,
    ) {
        let Some(attempt) = self.attempts.get_mut(&id) else {
            // It waits for the outcome, which it has missed, or which came before its vote.
            return self.tell(from, id, out);
        };
        let Some(revision) = vote else { return self.abort(id, out) };
        attempt.votes.insert(from, revision);
        let has_all = attempt.writes.keys().all(|node| attempt.votes.contains_key(node));
        if has_all || config.mutants.has("commits_on_the_first_vote") {
            self.commit(config, id, out);
        }
    }

    fn commit(&mut self, config: &Config, id: TransactionId, out: &mut Out<'_, Self>) {
        let Some(Attempt { request, writes, votes, .. }) = self.attempts.remove(&id) else {
            return;
        };
        let newest = votes.values().max().copied().unwrap_or_default();
        let revision = Revision(newest.0 + 1);
        let outcome = Outcome::Committed(revision);
        if config.mutants.has("tells_before_durable") {
            writes.keys().for_each(|node| out.send_early(*node, Message::Ended(id, outcome)));
        }
        let participants: SortedSet<NodeId> = writes.into_keys().collect();
        // The commit point: what leaves after this waits until the record is durable.
        let record = CommitRecord::Committed(id, revision, participants.clone());
        self.persist(Record::Commit(record), out);
        if config.mutants.has("answers_before_durable") {
            out.reply_early(request, (id, outcome));
        } else {
            out.reply(request, (id, outcome));
        }
        participants.iter().for_each(|node| out.send(*node, Message::Ended(id, outcome)));
    }

    /// No record says so. A participant that asks later is told that it was aborted, since nothing is known of it.
    fn abort(&mut self, id: TransactionId, out: &mut Out<'_, Self>) {
        let Some(Attempt { request, writes, .. }) = self.attempts.remove(&id) else { return };
        out.reply(request, (id, Outcome::Aborted));
        for node in writes.into_keys() {
            out.send(node, Message::Ended(id, Outcome::Aborted));
        }
    }

    /// Tells a participant how one of its own transactions ended, if it has.
    fn tell(&self, to: NodeId, id: TransactionId, out: &mut Out<'_, Self>) {
        if !self.attempts.contains_key(&id) {
            let commit = self.commits().get(id);
            let outcome =
                commit.map_or(Outcome::Aborted, |commit| Outcome::Committed(commit.decision));
            out.send(to, Message::Ended(id, outcome));
        }
    }

    fn on_acknowledged(
        &mut self,
        config: &Config,
        from: NodeId,
        id: TransactionId,
        out: &mut Out<'_, Self>,
    ) {
        let is_known_to_all = self.durable.commits.acknowledge(id, &from);
        let is_first = config.mutants.has("forgets_after_one_acknowledgement");
        if is_known_to_all || is_first && self.commits().get(id).is_some() {
            self.persist(Record::Commit(CommitRecord::Forgotten(id)), out);
        }
    }

    fn retry(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let ids: Vec<TransactionId> = self.attempts.keys().copied().collect();
        for id in ids {
            match self.attempts.get_mut(&id) {
                Some(attempt) if !attempt.is_repeated => {
                    attempt.is_repeated = true;
                    self.ask_for_votes(config, id, out);
                }
                _ => self.abort(id, out),
            }
        }
        for (id, commit) in self.commits().iter() {
            for node in &commit.unacknowledged {
                out.send(*node, Message::Ended(id, Outcome::Committed(commit.decision)));
            }
        }
        if !self.has_nothing_open() {
            out.arm(Timer::Retry, config.reply_timeout.clone());
        }
    }

    // A participant.

    fn on_prepare(
        &mut self,
        config: &Config,
        from: NodeId,
        (id, work, open_from): (TransactionId, Work, TransactionId),
        out: &mut Out<'_, Self>,
    ) {
        if self.branches().is_news(open_from) {
            self.persist(Record::Branch(BranchRecord::OpenFrom(open_from)), out);
        }
        let vote = match self.branches().status(id) {
            Status::Prepared(_, vote) => Some(*vote),
            Status::Ended(Outcome::Aborted) => None,
            // It has voted, and the coordinator has heard it.
            Status::Ended(Outcome::Committed(_)) | Status::Over => return,
            Status::Unknown => self.vote(config, id, work, out),
        };
        out.send(from, Message::Vote(id, vote));
    }

    fn vote(
        &mut self,
        config: &Config,
        id: TransactionId,
        work: Work,
        out: &mut Out<'_, Self>,
    ) -> Option<Revision> {
        let is_locked = self.branches().prepared().any(|(_, other)| other.key == work.key);
        if is_locked && !config.mutants.has("ignores_locks") {
            self.refuse(id, out);
            return None;
        }
        if self.branches().prepared().next().is_none() {
            out.arm(Timer::Doubt, config.doubt_timeout.clone());
        }
        let revision = self.durable.written.get(&work.key).map_or(Revision(0), |(last, _)| *last);
        let record = Record::Branch(BranchRecord::Prepared(id, work, revision));
        if config.mutants.has("forgets_its_vote") {
            self.durable.apply(record);
        } else {
            self.persist(record, out);
        }
        Some(revision)
    }

    /// From now on it will not vote to commit this one.
    fn refuse(&mut self, id: TransactionId, out: &mut Out<'_, Self>) {
        self.persist(Record::Branch(BranchRecord::Ended(id, Outcome::Aborted)), out);
    }

    fn on_ended(
        &mut self,
        config: &Config,
        id: TransactionId,
        outcome: Outcome<Revision>,
        out: &mut Out<'_, Self>,
    ) {
        if let Status::Prepared(..) = self.branches().status(id) {
            let record = BranchRecord::Ended(id, outcome);
            if config.mutants.has("skips_its_part") {
                self.durable.branches.apply(record);
            } else {
                self.persist(Record::Branch(record), out);
            }
        }
        let known = self.branches().status(id);
        if matches!(known, Status::Ended(Outcome::Committed(_)) | Status::Over) {
            // Held back until the commit is durable here, since the coordinator may then forget it.
            out.send(id.of, Message::Acknowledged(id));
        }
    }

    /// Cooperative termination: a participant that knows the outcome tells one that is in doubt, and a participant that has not
    /// voted makes the transaction abort.
    fn on_ask(
        &mut self,
        config: &Config,
        from: NodeId,
        id: TransactionId,
        out: &mut Out<'_, Self>,
    ) {
        if id.of == config.me {
            return self.tell(from, id, out);
        }
        let outcome = match self.branches().status(id) {
            Status::Prepared(..) => return,
            Status::Ended(outcome) => *outcome,
            // Had it been committed, the other would have acknowledged that, and would not be in doubt.
            Status::Over => Outcome::Aborted,
            Status::Unknown => {
                if !config.mutants.has("advises_without_refusing") {
                    self.refuse(id, out);
                }
                Outcome::Aborted
            }
        };
        out.send(from, Message::Ended(id, outcome));
    }

    fn on_doubt(&self, config: &Config, out: &mut Out<'_, Self>) {
        if config.mutants.has("waits_to_be_told") {
            return;
        }
        for (id, work) in self.branches().prepared() {
            let others = work.participants.iter().filter(|node| **node != config.me);
            others.chain([&id.of]).for_each(|node| out.send(*node, Message::Ask(id)));
        }
        if self.branches().prepared().next().is_some() {
            out.arm(Timer::Doubt, config.doubt_timeout.clone());
        }
    }
}

impl Protocol for TwoPhaseCommit {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable;
    /// Write each of these keys at its node, or none.
    type Request = SortedMap<NodeId, Key>;
    type Response = (TransactionId, Outcome<Revision>);

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        durable.apply(record);
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        let mut node = TwoPhaseCommit { durable, begun: 0, attempts: SortedMap::new() };
        node.persist(Record::Started(node.durable.run + 1), out);
        if !node.has_nothing_open() {
            out.arm(Timer::Retry, config.reply_timeout.clone());
        }
        if node.branches().prepared().next().is_some() {
            out.arm(Timer::Doubt, config.doubt_timeout.clone());
        }
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => self.begin(config, id, request, out),
            Input::Fire(Timer::Retry) => self.retry(config, out),
            Input::Fire(Timer::Doubt) => self.on_doubt(config, out),
            Input::Deliver { from, message } => match message {
                Message::Prepare(id, work, open_from) => {
                    self.on_prepare(config, from, (id, work, open_from), out)
                }
                Message::Vote(id, vote) => self.on_vote(config, from, id, vote, out),
                Message::Ended(id, outcome) => self.on_ended(config, id, outcome, out),
                Message::Acknowledged(id) => self.on_acknowledged(config, from, id, out),
                Message::Ask(id) => self.on_ask(config, from, id, out),
            },
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        let mut words = Vec::new();
        for (id, attempt) in &self.attempts {
            let (votes, all) = (attempt.votes.len(), attempt.writes.len());
            words.push(format!("waiting with {votes} of {all} votes for {id:?}"));
        }
        for (id, commit) in self.commits().iter() {
            let waits_for = commit.unacknowledged.len();
            words.push(format!("telling {waits_for} that {id:?} is committed"));
        }
        words.extend(self.branches().prepared().map(|(id, _)| format!("in doubt about {id:?}")));
        words.extend(
            self.written().map(|(key, revision, _)| format!("storing {key:?} at {revision:?}")),
        );
        if words.is_empty() { "idle".to_owned() } else { words.join(", ") }
    }
}
