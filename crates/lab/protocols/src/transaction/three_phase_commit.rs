//! Three-phase commit: a transaction commits everywhere or nowhere, and no node waits for one that is down.
//!
//! Source: Skeen, "Nonblocking commit protocols", 1981; Bernstein, Hadzilacos and Goodman, "Concurrency control and recovery in
//! database systems", 1987, section 7.5.
//! Model: synchronous: every message arrives within a known time, and a node that does not answer in time has crashed. A node
//! that is back does not take part in the transactions under way; it only asks for their outcome.
//! Safety: no two nodes end a transaction with different outcomes; one commits only if every node has voted for that. Between
//! its vote and the commit, each node is told that all have voted. The coordinator commits when every live node knows that. So
//! no node commits while a live node is uncertain. If the coordinator dies, another asks the live nodes how far they are. If
//! all are uncertain, none has committed, and they abort. If one knows that all have voted, none has aborted; then all are
//! brought to that state, and commit.
//! Liveness: every transaction ends at every live node. Needs: one node that lives throughout.
//! Departures: the coordinators follow each other in the order of their names, in numbered rounds, instead of being elected. A
//! node takes no pre-commit and no question of an earlier round, so late ones do no harm once their sender is dead. An outcome
//! counts whenever it comes: all coordinators come to the same.
//! Omitted: the failure of all nodes, after which the last to fail would have to decide; forgetting transactions.
//! Cost: 5 message delays until all nodes know, 4 until the client is answered, and 5(n − 1) messages.
//! Boundary: a partition. Both sides take each other for dead, and one commits while the other aborts (the trace
//! `partition_after_pre_commit`).
//! Read next: `ThreePhaseCommit::conclude`, then the trace `the_coordinator_dies`.

use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet};

pub use super::two_phase_commit::TransactionId;

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes, this one included. Each takes part in every transaction.
    pub nodes: Vec<NodeId>,
    /// After how long a coordinator takes a node that has not answered for dead: more than two message delays.
    pub answer_timeout: Range<Duration>,
    /// After how long a node takes a silent coordinator for dead: more than `answer_timeout` and two message delays.
    pub silence_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

impl Config {
    /// The coordinator of a round. That of the first, round 0, is the one that the client has asked.
    pub fn coordinator(&self, id: TransactionId, round: usize) -> NodeId {
        let first = self.nodes.iter().position(|node| *node == id.of).unwrap_or(0);
        self.nodes[(first + round) % self.nodes.len()]
    }

    fn others(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().copied().filter(|node| *node != self.me)
    }
}

/// How a transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// All nodes do their parts.
    Committed,
    /// None does.
    Aborted,
}

/// How far a node is with a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum State {
    /// It has voted to commit, and does not know how the others have voted.
    Uncertain,
    /// It knows that all have voted to commit.
    Precommitted,
    /// It has ended.
    Ended(Outcome),
    /// It had voted before it crashed, and asks how the transaction ended.
    Recovering,
}

/// What nodes send each other about a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// The first phase: can you commit? The named node cannot.
    CanCommit(TransactionId, Option<NodeId>),
    /// To the coordinator: yes or no.
    Vote(TransactionId, bool),
    /// The second phase, from the coordinator of that round: all have voted to commit.
    Precommit(TransactionId, usize),
    /// To that coordinator: I know.
    Acknowledged(TransactionId, usize),
    /// The third phase: it has ended like this.
    Ended(TransactionId, Outcome),
    /// The coordinator is dead, and you are that of this round.
    TakeOver(TransactionId, usize),
    /// From the coordinator of that round: how far are you?
    AskState(TransactionId, usize),
    /// To that coordinator.
    Is(TransactionId, usize, State),
    /// From a node that has crashed: how did it end?
    AskOutcome(TransactionId),
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Of a coordinator: those that have not answered are dead.
    Answers(TransactionId),
    /// The coordinator is dead.
    Silence(TransactionId),
    /// Of a node that has crashed: it asks again.
    Recovery,
}

/// What must survive a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The node has started so often.
    Started(u64),
    /// It has voted to commit.
    Voted(TransactionId),
    /// A transaction has ended. If this node has not voted for it, it never will.
    Ended(TransactionId, Outcome),
}

/// What a node knows after a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    run: u64,
    voted: SortedSet<TransactionId>,
    ended: SortedMap<TransactionId, Outcome>,
}

impl Durable {
    fn apply(&mut self, record: Record) {
        match record {
            Record::Started(run) => self.run = run,
            Record::Voted(id) => {
                self.voted.insert(id);
            }
            Record::Ended(id, outcome) => {
                self.ended.entry(id).or_insert(outcome);
            }
        }
    }
}

/// What a coordinator collects.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Collecting {
    /// Votes, of these nodes so far.
    Votes(SortedSet<NodeId>),
    /// How far the live nodes are.
    States(SortedMap<NodeId, State>),
    /// Acknowledgements: these nodes have not sent theirs.
    Acknowledgements(SortedSet<NodeId>),
}

/// A transaction in which a node takes part.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Part {
    /// How far the node is.
    pub state: State,
    /// The latest round that it knows of.
    pub round: usize,
    /// The nodes that it has taken for dead.
    pub dead: SortedSet<NodeId>,
    /// If it is the coordinator.
    collecting: Option<Collecting>,
    client: Option<RequestId>,
}

/// A node: a coordinator for its clients, and a participant in every transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ThreePhaseCommit {
    durable: Durable,
    begun: u64,
    /// The transactions in which it takes part or would have to, since it started.
    parts: SortedMap<TransactionId, Part>,
}

impl ThreePhaseCommit {
    /// The transactions of which it has heard since it started, and those that it must ask about.
    pub fn parts(&self) -> &SortedMap<TransactionId, Part> {
        &self.parts
    }

    /// Whether it has voted to commit a transaction.
    pub fn has_voted(&self, id: TransactionId) -> bool {
        self.durable.voted.contains(&id)
    }

    /// The outcomes that it knows.
    pub fn ended(&self) -> &SortedMap<TransactionId, Outcome> {
        &self.durable.ended
    }

    /// Whether it knows how each transaction ended in which it has a part.
    pub fn is_idle(&self) -> bool {
        self.parts.values().all(|part| matches!(part.state, State::Ended(_)))
    }

    fn persist(&mut self, record: Record, out: &mut Out<'_, Self>) {
        self.durable.apply(record);
        out.persist(record);
    }

    /// How far it is. A transaction that it has not voted for cannot commit, and after this it never will.
    fn state(&mut self, id: TransactionId, out: &mut Out<'_, Self>) -> State {
        if let Some(outcome) = self.ended().get(&id) {
            return State::Ended(*outcome);
        }
        if let Some(part) = self.parts.get(&id) {
            return part.state;
        }
        self.end(id, Outcome::Aborted, out);
        State::Ended(Outcome::Aborted)
    }

    fn vote(&mut self, id: TransactionId, client: Option<RequestId>, out: &mut Out<'_, Self>) {
        self.persist(Record::Voted(id), out);
        let (state, dead) = (State::Uncertain, SortedSet::new());
        self.parts.insert(id, Part { state, round: 0, dead, collecting: None, client });
    }

    fn end(&mut self, id: TransactionId, outcome: Outcome, out: &mut Out<'_, Self>) {
        if self.ended().contains_key(&id) {
            return;
        }
        self.persist(Record::Ended(id, outcome), out);
        let Some(part) = self.parts.get_mut(&id) else { return };
        (part.state, part.collecting) = (State::Ended(outcome), None);
        if let Some(client) = part.client.take() {
            out.reply(client, (id, outcome));
        }
        out.disarm(Timer::Answers(id));
        out.disarm(Timer::Silence(id));
    }

    // The coordinator.

    fn begin(
        &mut self,
        config: &Config,
        client: RequestId,
        unable: Option<NodeId>,
        out: &mut Out<'_, Self>,
    ) {
        self.begun += 1;
        let id = TransactionId { of: config.me, run: self.durable.run, number: self.begun };
        if unable == Some(config.me) {
            self.end(id, Outcome::Aborted, out);
            return out.reply(client, (id, Outcome::Aborted));
        }
        self.vote(id, Some(client), out);
        self.collect(config, id, Collecting::Votes(SortedSet::new()), out);
        config.others().for_each(|node| out.send(node, Message::CanCommit(id, unable)));
    }

    fn collect(
        &mut self,
        config: &Config,
        id: TransactionId,
        what: Collecting,
        out: &mut Out<'_, Self>,
    ) {
        if let Some(part) = self.parts.get_mut(&id) {
            part.collecting = Some(what);
            out.arm(Timer::Answers(id), config.answer_timeout.clone());
        }
    }

    fn decide(
        &mut self,
        config: &Config,
        id: TransactionId,
        outcome: Outcome,
        out: &mut Out<'_, Self>,
    ) {
        self.end(id, outcome, out);
        config.others().for_each(|node| out.send(node, Message::Ended(id, outcome)));
    }

    /// Tells the live nodes that all have voted. When each of them knows that, it is safe to commit.
    fn precommit(
        &mut self,
        config: &Config,
        id: TransactionId,
        live: SortedSet<NodeId>,
        out: &mut Out<'_, Self>,
    ) {
        let Some(part) = self.parts.get_mut(&id) else { return };
        part.state = State::Precommitted;
        let round = part.round;
        live.iter().for_each(|node| out.send(*node, Message::Precommit(id, round)));
        if live.is_empty() || config.mutants.has("commits_without_acknowledgements") {
            return self.decide(config, id, Outcome::Committed, out);
        }
        self.collect(config, id, Collecting::Acknowledgements(live), out);
    }

    fn on_vote(
        &mut self,
        config: &Config,
        from: NodeId,
        id: TransactionId,
        is_yes: bool,
        out: &mut Out<'_, Self>,
    ) {
        let Some(part) = self.parts.get_mut(&id) else { return };
        let Some(Collecting::Votes(votes)) = &mut part.collecting else { return };
        if !is_yes {
            return self.decide(config, id, Outcome::Aborted, out);
        }
        votes.insert(from);
        if votes.len() + 1 < config.nodes.len() {
            return;
        }
        if config.mutants.has("answers_with_the_votes")
            && let Some(client) = part.client.take()
        {
            out.reply(client, (id, Outcome::Committed));
        }
        if config.mutants.has("skips_the_second_phase") {
            return self.decide(config, id, Outcome::Committed, out);
        }
        self.precommit(config, id, config.others().collect(), out);
    }

    fn on_acknowledged(
        &mut self,
        config: &Config,
        from: NodeId,
        id: TransactionId,
        round: usize,
        out: &mut Out<'_, Self>,
    ) {
        let part = self.parts.get_mut(&id).filter(|part| part.round == round);
        if let Some(Collecting::Acknowledgements(missing)) =
            part.and_then(|part| part.collecting.as_mut())
        {
            missing.remove(&from);
            if missing.is_empty() {
                self.decide(config, id, Outcome::Committed, out);
            }
        }
    }

    /// Those that have not answered are dead.
    fn on_answers_due(&mut self, config: &Config, id: TransactionId, out: &mut Out<'_, Self>) {
        let Some(part) = self.parts.get_mut(&id) else { return };
        match part.collecting.take() {
            Some(Collecting::Votes(votes)) if config.mutants.has("takes_silence_for_a_yes") => {
                self.precommit(config, id, votes, out);
            }
            Some(Collecting::Votes(_)) => self.decide(config, id, Outcome::Aborted, out),
            Some(Collecting::States(states)) => {
                part.dead.extend(config.others().filter(|node| !states.contains_key(node)));
                self.conclude(config, id, states, out);
            }
            Some(Collecting::Acknowledgements(missing)) => {
                part.dead.extend(missing);
                self.decide(config, id, Outcome::Committed, out);
            }
            None => {}
        }
    }

    // The termination protocol: a coordinator is dead.

    fn lead(&mut self, config: &Config, id: TransactionId, round: usize, out: &mut Out<'_, Self>) {
        let Some(part) = self.parts.get_mut(&id) else { return };
        part.round = round;
        out.disarm(Timer::Silence(id));
        self.collect(config, id, Collecting::States(SortedMap::new()), out);
        config.others().for_each(|node| out.send(node, Message::AskState(id, round)));
    }

    fn on_state(
        &mut self,
        config: &Config,
        from: NodeId,
        (id, round, state): (TransactionId, usize, State),
        out: &mut Out<'_, Self>,
    ) {
        let part = self.parts.get_mut(&id).filter(|part| part.round == round);
        let Some(Collecting::States(states)) = part.and_then(|part| part.collecting.as_mut())
        else {
            return;
        };
        states.insert(from, state);
        if matches!(state, State::Ended(_)) || states.len() + 1 == config.nodes.len() {
            let states = states.clone();
            self.conclude(config, id, states, out);
        }
    }

    /// Section 7.5: what the states of all live nodes allow.
    fn conclude(
        &mut self,
        config: &Config,
        id: TransactionId,
        states: SortedMap<NodeId, State>,
        out: &mut Out<'_, Self>,
    ) {
        let Some(mine) = self.parts.get(&id).map(|part| part.state) else { return };
        let ended = states.values().find_map(|state| match state {
            State::Ended(outcome) => Some(*outcome),
            _ => None,
        });
        if let Some(outcome) = ended {
            return self.decide(config, id, outcome, out);
        }
        let all = || states.values().chain([&mine]);
        let is_one_uncertain = all().any(|state| *state == State::Uncertain);
        if !all().any(|state| *state == State::Precommitted)
            || is_one_uncertain && config.mutants.has("aborts_if_one_is_uncertain")
        {
            // No live node knows of all votes, so none has committed.
            return self.decide(config, id, Outcome::Aborted, out);
        }
        if config.mutants.has("commits_if_one_has_precommitted") {
            return self.decide(config, id, Outcome::Committed, out);
        }
        // If this coordinator dies as well, the next must not find all uncertain after a commit.
        self.precommit(config, id, states.into_keys().collect(), out);
    }

    // A participant.

    fn on_can_commit(
        &mut self,
        config: &Config,
        from: NodeId,
        id: TransactionId,
        unable: Option<NodeId>,
        out: &mut Out<'_, Self>,
    ) {
        if self.ended().contains_key(&id) || self.parts.contains_key(&id) {
            return;
        }
        let is_yes = unable != Some(config.me);
        if is_yes {
            self.vote(id, None, out);
            out.arm(Timer::Silence(id), config.silence_timeout.clone());
        } else {
            self.end(id, Outcome::Aborted, out);
        }
        out.send(from, Message::Vote(id, is_yes));
    }

    /// Whether a node follows the coordinator of a round: not if it has seen a later one, or has crashed.
    fn follows(
        &mut self,
        config: &Config,
        id: TransactionId,
        round: usize,
        out: &mut Out<'_, Self>,
    ) -> bool {
        let Some(part) = self.parts.get_mut(&id) else { return false };
        let is_old = round < part.round && !config.mutants.has("listens_to_the_dead");
        if is_old || !matches!(part.state, State::Uncertain | State::Precommitted) {
            return false;
        }
        if round > part.round {
            part.collecting = None;
            out.disarm(Timer::Answers(id));
        }
        part.round = round;
        out.arm(Timer::Silence(id), config.silence_timeout.clone());
        true
    }

    fn on_precommit(
        &mut self,
        config: &Config,
        from: NodeId,
        id: TransactionId,
        round: usize,
        out: &mut Out<'_, Self>,
    ) {
        if self.follows(config, id, round, out)
            && let Some(part) = self.parts.get_mut(&id)
        {
            part.state = State::Precommitted;
            out.send(from, Message::Acknowledged(id, round));
        }
    }

    fn on_ask_state(
        &mut self,
        config: &Config,
        from: NodeId,
        id: TransactionId,
        round: usize,
        out: &mut Out<'_, Self>,
    ) {
        let state = self.state(id, out);
        if matches!(state, State::Ended(_)) || self.follows(config, id, round, out) {
            out.send(from, Message::Is(id, round, state));
        }
    }

    /// The coordinator is dead. The next one is told, because it may not have heard of the transaction.
    fn on_silence(&mut self, config: &Config, id: TransactionId, out: &mut Out<'_, Self>) {
        let Some(part) = self.parts.get_mut(&id) else { return };
        if matches!(part.state, State::Ended(_)) || config.mutants.has("waits_for_the_coordinator")
        {
            return;
        }
        part.dead.insert(config.coordinator(id, part.round));
        part.round += 1;
        let (round, next) = (part.round, config.coordinator(id, part.round));
        if next == config.me {
            return self.lead(config, id, round, out);
        }
        out.send(next, Message::TakeOver(id, round));
        out.arm(Timer::Silence(id), config.silence_timeout.clone());
    }

    fn on_take_over(
        &mut self,
        config: &Config,
        from: NodeId,
        id: TransactionId,
        round: usize,
        out: &mut Out<'_, Self>,
    ) {
        match self.state(id, out) {
            State::Ended(outcome) => out.send(from, Message::Ended(id, outcome)),
            State::Recovering => {}
            State::Uncertain | State::Precommitted => {
                if self.parts.get(&id).is_some_and(|part| part.round < round) {
                    self.lead(config, id, round, out);
                }
            }
        }
    }

    fn ask_outcomes(&self, config: &Config, out: &mut Out<'_, Self>) {
        let recovering = self.parts.iter().filter(|(_, part)| part.state == State::Recovering);
        let mut is_done = true;
        for (id, _) in recovering {
            is_done = false;
            config.others().for_each(|node| out.send(node, Message::AskOutcome(*id)));
        }
        if !is_done {
            out.arm(Timer::Recovery, config.silence_timeout.clone());
        }
    }
}

impl Protocol for ThreePhaseCommit {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable;
    /// Commit something at all nodes. The named node cannot do its part.
    type Request = Option<NodeId>;
    type Response = (TransactionId, Outcome);

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        durable.apply(record);
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        let in_doubt = durable.voted.iter().filter(|id| !durable.ended.contains_key(id));
        let is_flawed = config.mutants.has("takes_part_after_a_crash");
        let state = if is_flawed { State::Uncertain } else { State::Recovering };
        let part = Part { state, round: 0, dead: SortedSet::new(), collecting: None, client: None };
        let parts = in_doubt.map(|id| (*id, part.clone())).collect();
        let mut node = ThreePhaseCommit { durable, begun: 0, parts };
        node.persist(Record::Started(node.durable.run + 1), out);
        if is_flawed {
            let all = node.parts.keys();
            all.for_each(|id| out.arm(Timer::Silence(*id), config.silence_timeout.clone()));
        }
        node.ask_outcomes(config, out);
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => self.begin(config, id, request, out),
            Input::Fire(Timer::Answers(id)) => self.on_answers_due(config, id, out),
            Input::Fire(Timer::Silence(id)) => self.on_silence(config, id, out),
            Input::Fire(Timer::Recovery) => self.ask_outcomes(config, out),
            Input::Deliver { from, message } => match message {
                Message::CanCommit(id, unable) => self.on_can_commit(config, from, id, unable, out),
                Message::Vote(id, is_yes) => self.on_vote(config, from, id, is_yes, out),
                Message::Precommit(id, round) => self.on_precommit(config, from, id, round, out),
                Message::Acknowledged(id, round) => {
                    self.on_acknowledged(config, from, id, round, out)
                }
                Message::Ended(id, outcome) => self.end(id, outcome, out),
                Message::TakeOver(id, round) => self.on_take_over(config, from, id, round, out),
                Message::AskState(id, round) => self.on_ask_state(config, from, id, round, out),
                Message::Is(id, round, state) => {
                    self.on_state(config, from, (id, round, state), out)
                }
                Message::AskOutcome(id) => {
                    if let State::Ended(outcome) = self.state(id, out) {
                        out.send(from, Message::Ended(id, outcome));
                    }
                }
            },
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        let open = self.parts.iter().filter(|(_, part)| !matches!(part.state, State::Ended(_)));
        let mut words: Vec<String> =
            open.map(|(id, part)| format!("{:?} in {id:?}", part.state)).collect();
        let committed = self.ended().values().filter(|it| **it == Outcome::Committed).count();
        if !self.ended().is_empty() {
            let aborted = self.ended().len() - committed;
            words.push(format!("{committed} committed, {aborted} aborted"));
        }
        if words.is_empty() { "idle".to_owned() } else { words.join(", ") }
    }
}
