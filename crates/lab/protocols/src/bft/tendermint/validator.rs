//! A correct node: the rules of algorithm 1.

use quorate_core::{Input, Out, SortedSet};

use super::{Config, Log, Message, Round, Signed, Statement, Tendermint, Timer, Value};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Step {
    #[default]
    Propose,
    Prevote,
    Precommit,
}

/// The variables of algorithm 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    round: Round,
    step: Step,
    /// Its last precommit for a value.
    locked: Option<(Round, Value)>,
    /// The last polka that it saw in time. It proposes that value, which the locked nodes can accept.
    valid: Option<(Round, Value)>,
    decision: Option<Value>,
}

/// What survives a crash. The statements are the evidence after a fork.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    state: State,
    signed: SortedSet<Signed>,
}

/// A correct node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Validator {
    state: State,
    log: Log,
    /// The timers that were set in this round.
    scheduled: SortedSet<Timer>,
}

impl Durable {
    pub(super) fn fold(&mut self, record: Durable) {
        self.state = record.state;
        self.signed.extend(record.signed);
    }
}

impl Validator {
    pub(super) fn recover(
        config: &Config,
        durable: Durable,
        out: &mut Out<'_, Tendermint>,
    ) -> Self {
        let mut node = Validator { state: durable.state, ..Validator::default() };
        for signed in durable.signed {
            node.log.add(config, signed);
        }
        out.arm(Timer::Gossip, config.gossip_interval.clone());
        node.advance(config, durable.state, Vec::new(), None, out);
        node
    }

    /// The round that it is in.
    pub fn round(&self) -> Round {
        self.state.round
    }

    /// The round and the value of its lock.
    pub fn locked(&self) -> Option<(Round, Value)> {
        self.state.locked
    }

    /// What it has decided.
    pub fn decision(&self) -> Option<Value> {
        self.state.decision
    }

    /// The statements that it has made or received.
    pub fn log(&self) -> &Log {
        &self.log
    }

    pub(super) fn step(
        &mut self,
        config: &Config,
        input: Input<Tendermint>,
        out: &mut Out<'_, Tendermint>,
    ) {
        let before = self.state;
        match input {
            Input::Deliver {
                message: Message::Fresh(mut heard) | Message::Gossip(mut heard),
                ..
            } => {
                heard.retain(|signed| self.log.add(config, *signed));
                if !heard.is_empty() {
                    self.advance(config, before, heard, None, out);
                }
            }
            Input::Fire(Timer::Gossip) => {
                for to in &config.peers {
                    out.send(*to, Message::Gossip(self.log.signed().collect()));
                }
                out.arm(Timer::Gossip, config.gossip_interval.clone());
            }
            Input::Fire(timer) if before.decision.is_none() => {
                let vote = self.on_timeout(timer, out);
                self.advance(config, before, Vec::new(), vote, out);
            }
            Input::Fire(_) | Input::Ask { .. } | Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    /// Lines 57 to 67.
    fn on_timeout(&mut self, timer: Timer, out: &mut Out<'_, Tendermint>) -> Option<Statement> {
        match (timer, self.state.step) {
            (Timer::Propose, Step::Propose) => Some(Statement::Prevote(None, None)),
            (Timer::Prevote, Step::Prevote) => Some(Statement::Precommit(None)),
            (Timer::Precommit, _) => {
                self.start_round(self.state.round + 1, out);
                None
            }
            _ => None,
        }
    }

    /// Applies rules until none is left. One record holds the whole step, and the node's own statements leave after it.
    fn advance(
        &mut self,
        config: &Config,
        before: State,
        heard: Vec<Signed>,
        mut vote: Option<Statement>,
        out: &mut Out<'_, Tendermint>,
    ) {
        let mut said = Vec::new();
        while let Some(statement) = vote.take().or_else(|| self.apply_rule(config, out)) {
            match statement {
                Statement::Proposal(..) => {}
                Statement::Prevote(..) => self.state.step = Step::Prevote,
                Statement::Precommit(_) => self.state.step = Step::Precommit,
            }
            let signed = Signed { round: self.state.round, signer: config.me, statement };
            self.log.add(config, signed);
            said.push(signed);
        }
        let signed: SortedSet<Signed> = heard.into_iter().chain(said.iter().copied()).collect();
        if self.state != before || !signed.is_empty() {
            out.persist(Durable { state: self.state, signed });
        }
        for signed in said {
            config.peers.iter().for_each(|to| out.send(*to, Message::Fresh(vec![signed])));
        }
        self.schedule(config, out);
    }

    /// Returns the next statement that the rules ask for.
    fn apply_rule(&mut self, config: &Config, out: &mut Out<'_, Tendermint>) -> Option<Statement> {
        self.state.decision = self.state.decision.or_else(|| self.find_commit(config));
        if self.state.decision.is_some() {
            return None;
        }
        // Line 55: one of f + 1 nodes is correct.
        let later = self.rounds_from(self.state.round).skip(1);
        if let Some(round) =
            later.filter(|it| self.log.count(*it, |_| true) > config.faults_max()).last()
        {
            self.start_round(round, out);
        }
        let State { round, step, valid, .. } = self.state;
        let mut proposals = self.log.proposals(config, round).peekable();
        if step == Step::Propose {
            // Lines 14 to 19.
            if config.proposer(round) == config.me && proposals.peek().is_none() {
                let value = valid.map_or(Value(config.me.0), |(_, value)| value);
                return Some(Statement::Proposal(value, valid.map(|(round, _)| round)));
            }
            // Lines 22 and 28.
            let (value, polka) = proposals.find(|(value, polka)| {
                polka.is_none_or(|polka| polka < round && self.log.has_polka(polka, *value))
            })?;
            return Some(self.prevote(config, value, polka));
        }
        // Lines 36 to 43.
        let mut values = proposals.map(|(value, _)| value);
        if let Some(value) =
            values.find(|it| is_valid(config, *it) && self.log.has_polka(round, *it))
        {
            self.state.valid = Some((round, value));
            if step == Step::Prevote {
                self.state.locked = Some((round, value));
                return Some(Statement::Precommit(Some(value)));
            }
        }
        // Line 44.
        let nils = self.log.count(round, |vote| matches!(vote, Statement::Prevote(None, _)));
        (step == Step::Prevote && nils >= config.quorum()).then_some(Statement::Precommit(None))
    }

    /// Lines 23 and 29. Only a polka that is as new as the lock releases it: the proof of lock change.
    fn prevote(&self, config: &Config, value: Value, polka: Option<Round>) -> Statement {
        let nil = Statement::Prevote(None, None);
        match self.state.locked {
            _ if !is_valid(config, value) => nil,
            // Its own lock rests on a polka too. Naming it shows that any earlier lock was released.
            Some((round, locked)) if locked == value => {
                Statement::Prevote(Some(value), polka.max(Some(round)))
            }
            Some((round, _))
                if polka < Some(round) && !config.mutants.has("unlocks_without_proof") =>
            {
                nil
            }
            _ => Statement::Prevote(Some(value), polka),
        }
    }

    /// Line 49: a proposal with a quorum of precommits, in any round.
    fn find_commit(&self, config: &Config) -> Option<Value> {
        self.rounds_from(0).find_map(|round| {
            self.log.proposals(config, round).map(|(value, _)| value).find(|value| {
                let precommits =
                    self.log.count(round, |vote| vote == Statement::Precommit(Some(*value)));
                is_valid(config, *value) && precommits >= config.quorum()
            })
        })
    }

    fn rounds_from(&self, first: Round) -> impl Iterator<Item = Round> {
        std::iter::successors(Some(first), |round| self.log.round_after(*round))
    }

    fn start_round(&mut self, round: Round, out: &mut Out<'_, Tendermint>) {
        (self.state.round, self.state.step) = (round, Step::Propose);
        std::mem::take(&mut self.scheduled).into_iter().for_each(|timer| out.disarm(timer));
    }

    /// Lines 21, 34 and 47. A timer that can have no more effect is stopped.
    fn schedule(&mut self, config: &Config, out: &mut Out<'_, Tendermint>) {
        let State { round, step, decision, .. } = self.state;
        let prevotes = self.log.count(round, |vote| matches!(vote, Statement::Prevote(..)));
        let precommits = self.log.count(round, |vote| matches!(vote, Statement::Precommit(_)));
        let timeout = config.timeout * (round + 2) / 2;
        for (timer, is_due) in [
            (Timer::Propose, step == Step::Propose),
            (Timer::Prevote, step == Step::Prevote && prevotes >= config.quorum()),
            (Timer::Precommit, precommits >= config.quorum()),
        ] {
            if is_due && decision.is_none() {
                if self.scheduled.insert(timer) {
                    out.arm(timer, timeout..timeout);
                }
            } else if self.scheduled.remove(&timer) {
                out.disarm(timer);
            }
        }
    }
}

fn is_valid(config: &Config, value: Value) -> bool {
    value != Value::INVALID || config.mutants.has("accepts_any_value")
}
