//! Byzantine agreement with a common coin: nodes agree on a bit in a few rounds, without timeouts and without a leader.
//!
//! Source: Mostéfaoui, Moumen and Raynal, "Signature-free asynchronous Byzantine consensus with t < n/3 and O(n²) messages",
//! PODC 2014; the confirm step is MacBrough's repair of 2018, as in HoneyBadgerBFT.
//! Model: asynchronous; links are authenticated; messages are lost, repeated and reordered; n > 3f, of which f nodes are
//! Byzantine; the others crash and recover with their disks. The coin is modelled: a dealer's function of the round, which is
//! read only with the shares of f + 1 nodes. So the adversary, which also schedules, learns it with the first correct share.
//! Safety: agreement, no two correct nodes decide different bits; validity, a correct node votes for and decides only a bit
//! that a correct node has proposed; stability, after a round in which a correct node decides, no correct node has another
//! estimate.
//! Liveness: termination, every correct node decides with probability 1, in a constant expected number of rounds. Needs:
//! messages that arrive if they are sent often enough, and the confirm step. An exploration has fixed coins.
//! Departures: the confirm step, which the parameter `confirm` turns off; a node announces its decision, f + 1 announcements
//! make another decide, and 2f + 1 let it stop (the paper's nodes go on without end); a node stores all that it says, and
//! repeats it; its proposal is part of its configuration; votes and confirmations that arrive while it waits for the coin still
//! count.
//! Omitted: the threshold signatures from which a real coin is made; forgetting old rounds.
//! Cost: in each round 4 message delays and 4n(n − 1) messages, and if estimates differ, echoes may add a delay and up to
//! n(n − 1) messages; the curve `rounds` shows the number of rounds.
//! Boundary: without the confirm step, a scheduler that sees the coin and one Byzantine node prevent every decision (the trace
//! `the_scheduler_sees_the_coin`); more than f Byzantine nodes break agreement (the trace `two_liars_among_four`).
//! Read next: `Voter::finish_round` in `voter`, then `adversary`, then the trace `the_scheduler_sees_the_coin`.

mod adversary;
mod voter;

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, SortedSet};

pub use crate::consensus::ben_or::Bit;
pub use adversary::Tactic;
use adversary::{Liar, Scheduler};
pub use voter::Voter;

const BITS: [Bit; 2] = [Bit(false), Bit(true)];

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes, this one included.
    pub nodes: Vec<NodeId>,
    /// What it proposes. None if it is Byzantine.
    pub proposal: Option<Bit>,
    /// The dealer's secret: bit r − 1, modulo 64, is the coin of round r.
    pub coins: u64,
    /// Whether nodes confirm what they have seen before they reveal their shares.
    pub confirms: bool,
    /// How a Byzantine node behaves.
    pub tactic: Tactic,
    /// Whether the scheduler attacks. It needs four nodes, of which the last is Byzantine and says everything.
    pub is_hostile: bool,
    /// A node begins no later round: explorations need an end.
    pub rounds_max: u32,
    /// How often a node repeats what it has said. The scheduler relents after twice as long.
    pub resend_interval: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

impl Config {
    /// How many nodes may be Byzantine.
    pub fn f(&self) -> usize {
        (self.nodes.len() - 1) / 3
    }

    fn others(&self) -> impl Iterator<Item = NodeId> + use<'_> {
        self.nodes.iter().copied().filter(|node| *node != self.me)
    }
}

/// The bits that n − f nodes have voted for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Seen {
    /// This one alone.
    Only(Bit),
    /// Both.
    Both,
}

/// What a node says within a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Word {
    /// This is my estimate, or that of f + 1 others (the paper's B_VAL).
    Estimate(Bit),
    /// This is the first bit that 2f + 1 nodes have sent me as an estimate (the paper's AUX).
    Vote(Bit),
    /// These are the votes that I have seen.
    Confirm(Seen),
    /// My share of the coin.
    Share,
}

/// The messages.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A word of a round; the first round is 1.
    Round(u32, Word),
    /// The sender has decided.
    Decided(Bit),
}

/// The timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Say everything again.
    Resend,
    /// The scheduler must deliver what it has held back.
    Relent,
}

/// A node, with the part of the adversary that acts at it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CommonCoin(Role);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Role {
    Correct(Voter, Scheduler),
    Byzantine(Liar),
}

impl CommonCoin {
    /// The node, if it is correct.
    pub fn correct(&self) -> Option<&Voter> {
        match &self.0 {
            Role::Correct(voter, _) => Some(voter),
            Role::Byzantine(_) => None,
        }
    }

    /// How many messages the scheduler holds back from this node.
    pub fn held(&self) -> usize {
        match &self.0 {
            Role::Correct(_, scheduler) => scheduler.held(),
            Role::Byzantine(_) => 0,
        }
    }
}

impl Protocol for CommonCoin {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    /// Something that the node has said.
    type Record = Message;
    type Durable = SortedSet<Message>;
    type Request = ();
    type Response = ();

    fn fold(said: &mut SortedSet<Message>, _: u64, message: Message) {
        said.insert(message);
    }

    fn recover(config: &Config, said: SortedSet<Message>, out: &mut Out<'_, Self>) -> Self {
        out.arm(Timer::Resend, config.resend_interval.clone());
        CommonCoin(match config.proposal {
            Some(proposal) => Role::Correct(
                Voter::recover(config, proposal, said, out),
                Scheduler::new(config, out),
            ),
            None => Role::Byzantine(Liar::default()),
        })
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        if matches!(input, Input::Fire(Timer::Resend)) {
            out.arm(Timer::Resend, config.resend_interval.clone());
        }
        match (&mut self.0, input) {
            (Role::Byzantine(liar), input) => liar.step(config, &input, out),
            (Role::Correct(voter, scheduler), Input::Deliver { from, message }) => {
                scheduler.deliver(config, voter, from, message, out);
            }
            (Role::Correct(voter, scheduler), Input::Fire(Timer::Relent)) => {
                scheduler.relent(config, voter, out);
            }
            (Role::Correct(voter, _), Input::Fire(Timer::Resend)) => voter.resend(config, out),
            (Role::Correct(..), _) => {}
        }
    }

    fn view(&self) -> String {
        match self.correct().map(|voter| (voter.decided(), voter.round())) {
            None => "lying".to_owned(),
            Some((Some(bit), _)) => format!("decided on {bit:?}"),
            Some((None, round)) => format!("in round {round}"),
        }
    }
}

impl fmt::Debug for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Seen::Only(bit) => bit.fmt(f),
            Seen::Both => f.write_str("both"),
        }
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::Round(round, word) => write!(f, "{word:?} r{round}"),
            Message::Decided(bit) => write!(f, "Decided({bit:?})"),
        }
    }
}
