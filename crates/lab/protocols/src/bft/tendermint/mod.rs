//! Tendermint: Byzantine consensus in rounds, in which a fork leaves proof of who caused it.
//!
//! Source: Buchman, Kwon and Milosevic, "The latest gossip on BFT consensus", 2018, algorithm 1, whose lines the comments
//! cite. Prevotes that name a round are adapted from "Accountable Tendermint" in the specification of Malachite.
//! Model: partially synchronous, with gossip: what one correct node has received, all receive in the end. f = (n − 1) / 3 nodes
//! are Byzantine, and a quorum is n − f. Correct nodes may crash, and recover from their disks. Signatures are modelled: the
//! Byzantine nodes of `liar` sign only with their own keys, and relay only what they have received.
//! Safety: agreement; validity, only a valid value is decided. Accountability, with fewer than n − f Byzantine nodes: if two
//! correct nodes decide differently, their logs prove f + 1 nodes guilty, and never a correct one.
//! Liveness: every correct node decides. Needs: gossip that is faster than the timeouts, which grow with each round.
//! Departures: a prevote names the round of the polka (a quorum of prevotes for one value) that permits it, and counts towards
//! a polka only once that earlier polka is in the log. In the paper a prevote names no round, and amnesia cannot be proved
//! without questioning the suspects. In Malachite's variant a prevote copies the proposal's round, line 36 wants the two to
//! match, and the proof is a pair of quorums. Here a node that is locked on the value names at least the round of its lock, so
//! the proof is a pair of votes. Gossip sends the whole log at intervals.
//! Omitted: the sequence of heights, this is one of them; voting power, each node has one vote; the penalty.
//! Cost: 3 message delays, (n − 1)(2n + 1) messages, without gossip.
//! Boundary: f + 1 Byzantine nodes can make correct nodes decide differently (the trace `two_liars_among_four`), even without
//! two votes in one round (`amnesia`).
//! Read next: `Validator::apply_rule` in `validator`, `Log::add` in `log`, then the trace `amnesia`.

mod liar;
mod log;
mod validator;

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol};

pub use liar::{Liar, Tactic};
pub use log::{Log, Offence};
pub use validator::{Durable, Validator};

/// The number of a round, from 0.
pub type Round = u32;

/// What is decided: a block. A correct node proposes the value of its own number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Value(pub u64);

/// What a node says in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Statement {
    /// The proposer's value, and an earlier round in which it had a polka.
    Proposal(Value, Option<Round>),
    /// The first vote, for a value or for nil, and an earlier round in which the value had a polka.
    Prevote(Option<Value>, Option<Round>),
    /// The second vote, for a value or for nil.
    Precommit(Option<Value>),
}

/// A statement with its signature. Any node can pass it on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Signed {
    /// The round.
    pub round: Round,
    /// The node that signed it.
    pub signer: NodeId,
    /// What it says.
    pub statement: Statement,
}

/// The messages. Correct nodes treat both alike.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// New statements.
    Fresh(Vec<Signed>),
    /// The sender's log.
    Gossip(Vec<Signed>),
}

/// The timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// No acceptable proposal came.
    Propose,
    /// A quorum has prevoted, but not alike.
    Prevote,
    /// A quorum has precommitted, but not for one value.
    Precommit,
    /// Time to gossip.
    Gossip,
    /// A Byzantine node acts.
    Lie,
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes, in the order in which they propose.
    pub nodes: Vec<NodeId>,
    /// The nodes that it sends to.
    pub peers: Vec<NodeId>,
    /// The timeout of each step in round 0. Each round adds half of it.
    pub timeout: Duration,
    /// The time between two rounds of gossip.
    pub gossip_interval: Range<Duration>,
    /// For a Byzantine node, all Byzantine nodes: the first signs for them all. Empty for a correct node.
    pub coalition: Vec<NodeId>,
    /// How a Byzantine node lies.
    pub tactic: Tactic,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// A node of Tendermint.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Tendermint {
    /// It follows the protocol.
    Correct(Validator),
    /// It does not.
    Byzantine(Liar),
}

impl Value {
    /// A block that the application rejects.
    pub const INVALID: Value = Value(0);
}

impl Config {
    /// How many Byzantine nodes the thresholds allow for.
    pub fn faults_max(&self) -> usize {
        (self.nodes.len() - 1) / 3
    }

    /// How many votes make a quorum.
    pub fn quorum(&self) -> usize {
        self.nodes.len() - self.faults_max()
    }

    fn proposer(&self, round: Round) -> NodeId {
        self.nodes[round as usize % self.nodes.len()]
    }
}

impl Tendermint {
    /// The state of a correct node.
    pub fn validator(&self) -> Option<&Validator> {
        match self {
            Tendermint::Correct(validator) => Some(validator),
            Tendermint::Byzantine(_) => None,
        }
    }
}

impl Protocol for Tendermint {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    /// The state after a step, with the statements that the step has added.
    type Record = Durable;
    type Durable = Durable;
    /// There are no clients: round 0 begins at the start.
    type Request = ();
    type Response = ();

    fn fold(durable: &mut Durable, _: u64, record: Durable) {
        durable.fold(record);
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        match config.coalition.is_empty() {
            true => Tendermint::Correct(Validator::recover(config, durable, out)),
            false => Tendermint::Byzantine(Liar::start(config, out)),
        }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match self {
            Tendermint::Correct(validator) => validator.step(config, input, out),
            Tendermint::Byzantine(liar) => liar.step(config, input, out),
        }
    }

    fn view(&self) -> String {
        let Some(node) = self.validator() else { return "lying".to_owned() };
        let state = match (node.decision(), node.locked()) {
            (Some(value), _) => format!("decided on {value:?}"),
            (None, Some((_, value))) => format!("in round {}, locked on {value:?}", node.round()),
            (None, None) => format!("in round {}", node.round()),
        };
        node.log()
            .culprits()
            .iter()
            .fold(state, |view, culprit| format!("{view}, blames {culprit}"))
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}", self.0)
    }
}

impl fmt::Debug for Signed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, value, polka) = match self.statement {
            Statement::Proposal(value, polka) => ("Proposal", Some(value), polka),
            Statement::Prevote(value, polka) => ("Prevote", value, polka),
            Statement::Precommit(value) => ("Precommit", value, None),
        };
        let value = value.map_or("nil".to_owned(), |value| format!("{value:?}"));
        let polka = polka.map_or(String::new(), |round| format!(", polka in {round}"));
        write!(f, "{kind}(round {}, {value}{polka})", self.round)
    }
}
