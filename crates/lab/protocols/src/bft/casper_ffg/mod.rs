//! Casper FFG: validators with deposits finalise checkpoints, and two conflicting final ones cost a third of all stake.
//!
//! Source: Buterin and Griffith, "Casper the friendly finality gadget", 2017, section 2 (the protocol), section 2.2 (the fork
//! choice rule) and section 4.1 (long-range revisions).
//! Model: asynchronous; validators have stakes, and any of them may be Byzantine. Correct nodes may crash, and recover from
//! their disks. Signatures are modelled: the Byzantine nodes of `liar` sign only with their own keys, and relay only what they
//! have received.
//! Safety: accountable safety, if two conflicting checkpoints are final, validators with a third of the stake have broken a
//! slashing condition; no correct validator ever breaks one. So a fork needs a third of the stake.
//! Liveness: the paper promises only that finality stays possible. Here new checkpoints become final with probability 1. Needs:
//! over two thirds of the stake correct, and now and then two checkpoints in a row that reach all nodes before a rival does.
//! Departures: the chain below the gadget is modelled: any node adds a checkpoint to its head at random times. Votes travel as
//! messages and by gossip, not in blocks. A validator votes for its head, from the highest justified checkpoint.
//! Omitted: the blocks between checkpoints; changes of the validator set, and so withdrawals; the inactivity leak; rewards. A
//! slashed validator is named, and keeps its weight.
//! Cost: n(n − 1) votes for each checkpoint, which is final 2 message delays after its child is proposed.
//! Boundary: a third of the stake can finalise conflicting checkpoints; old keys with two thirds deceive a node that was
//! offline (the trace `long_range_fork`); more than a third that is offline stops finality (`half_of_the_stake_is_offline`).
//! Read next: `Tally::add` in `tally`, `Validator::vote`, then the trace `surround_vote`.

mod liar;
mod tally;

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet};

use super::chain::Chain;
pub use liar::{Liar, Tactic};
pub use tally::{Offence, Tally};

/// The block that ends an epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Block {
    height: u64,
    proposer: NodeId,
}

/// A checkpoint with its ancestors.
pub type Checkpoint = Chain<Block>;

/// A signed vote for the link from a source to a target. Any node can pass it on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Vote {
    /// A checkpoint that the validator holds to be justified.
    pub source: Checkpoint,
    /// A descendant of it.
    pub target: Checkpoint,
    /// The signer.
    pub validator: NodeId,
}

/// The messages.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// A new checkpoint.
    Propose(Checkpoint),
    /// New votes.
    Votes(Vec<Vote>),
    /// All votes that the sender has.
    Gossip(Vec<Vote>),
}

/// The timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// The node adds a checkpoint.
    Propose,
    /// Time to gossip.
    Gossip,
    /// A Byzantine node speaks out of turn.
    Lie,
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The deposit of each validator.
    pub stakes: SortedMap<NodeId, u64>,
    /// The time between two checkpoints of this node.
    pub propose_interval: Range<Duration>,
    /// The time between two rounds of gossip.
    pub gossip_interval: Range<Duration>,
    /// For a Byzantine node, all Byzantine nodes: the first signs for them all. Empty for a correct node.
    pub coalition: Vec<NodeId>,
    /// How a Byzantine node lies.
    pub tactic: Tactic,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What survives a crash. The votes are the evidence for slashing, and tell a validator what it must not sign.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    votes: SortedSet<Vote>,
    finalised: Checkpoint,
}

/// A correct node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Validator {
    tally: Tally,
    checkpoints: SortedSet<Checkpoint>,
    /// It never reverts this checkpoint (section 4.1).
    finalised: Checkpoint,
    /// Each client waits until a checkpoint above this height is final.
    waiting: Vec<(RequestId, u64)>,
}

/// A node of Casper FFG.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Casper {
    /// It follows the protocol.
    Correct(Validator),
    /// It does not.
    Byzantine(Liar),
}

impl Config {
    fn others(&self) -> impl Iterator<Item = NodeId> + use<'_> {
        self.stakes.keys().copied().filter(|node| *node != self.me)
    }

    fn broadcast(&self, message: &Message, out: &mut Out<'_, Casper>) {
        self.others().for_each(|to| out.send(to, message.clone()));
    }

    /// A checkpoint of this node on top of another.
    fn extend(&self, parent: &Checkpoint) -> Checkpoint {
        parent.child(Block { height: parent.height() + 1, proposer: self.me })
    }
}

impl Validator {
    /// The votes that it has, and what follows from them.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Its highest final checkpoint.
    pub fn finalised(&self) -> &Checkpoint {
        &self.finalised
    }

    /// The highest justified checkpoint that does not revert the final one.
    pub fn justified(&self) -> &Checkpoint {
        self.tally.justified().rfind(|it| it.extends(&self.finalised)).unwrap_or(&self.finalised)
    }

    /// The fork choice rule: the longest chain through that checkpoint.
    pub fn head(&self) -> &Checkpoint {
        let justified = self.justified();
        self.checkpoints.iter().rfind(|it| it.extends(justified)).unwrap_or(justified)
    }

    /// Whether a client waits for finality.
    pub fn is_awaited(&self) -> bool {
        !self.waiting.is_empty()
    }

    fn step(&mut self, config: &Config, input: Input<Casper>, out: &mut Out<'_, Casper>) {
        let mut new = Vec::new();
        match input {
            Input::Ask { id, .. } => return self.waiting.push((id, self.head().height())),
            Input::Deliver { message: Message::Propose(checkpoint), .. } => {
                self.checkpoints.insert(checkpoint);
            }
            Input::Deliver { message: Message::Votes(votes) | Message::Gossip(votes), .. } => {
                new = votes;
                new.retain(|vote| self.count(config, vote));
                if new.is_empty() {
                    return;
                }
            }
            Input::Fire(Timer::Propose) => {
                let checkpoint = config.extend(self.head());
                config.broadcast(&Message::Propose(checkpoint.clone()), out);
                self.checkpoints.insert(checkpoint);
                out.arm(Timer::Propose, config.propose_interval.clone());
            }
            Input::Fire(Timer::Gossip) => {
                config.broadcast(&Message::Gossip(self.tally.votes().cloned().collect()), out);
                return out.arm(Timer::Gossip, config.gossip_interval.clone());
            }
            Input::Fire(Timer::Lie) | Input::Synced { .. } | Input::Lost { .. } => return,
        }
        self.finalise();
        let vote = self.vote(config).filter(|vote| self.count(config, vote));
        self.finalise();
        new.extend(vote.clone());
        if !new.is_empty() {
            out.persist(Durable {
                votes: SortedSet::from_iter(new),
                finalised: self.finalised.clone(),
            });
        }
        if let Some(vote) = vote {
            config.broadcast(&Message::Votes(vec![vote]), out);
        }
        let height = self.finalised.height();
        self.waiting
            .extract_if(.., |(_, above)| *above < height)
            .for_each(|(id, _)| out.reply(id, height));
    }

    /// Returns whether the vote is new.
    fn count(&mut self, config: &Config, vote: &Vote) -> bool {
        let is_new = self.tally.add(config, vote);
        if is_new {
            self.checkpoints.insert(vote.target.clone());
        }
        is_new
    }

    fn finalise(&mut self) {
        if let Some(newer) = self.tally.finalised().rfind(|it| it.extends(&self.finalised)) {
            self.finalised = newer.clone();
        }
    }

    /// Its targets rise and its sources never fall, so it breaks neither slashing condition.
    fn vote(&self, config: &Config) -> Option<Vote> {
        let (source, target) = (self.justified(), self.head());
        let mut own = self.tally.votes().filter(|vote| vote.validator == config.me);
        let is_safe = own.all(|old| {
            let is_rival = old.target.height() == target.height() && old.target != *target;
            let rises = old.target.height() < target.height()
                || (is_rival && config.mutants.has("votes_for_each_head"));
            rises && old.source.height() <= source.height()
        });
        (is_safe && source != target).then(|| Vote {
            source: source.clone(),
            target: target.clone(),
            validator: config.me,
        })
    }
}

impl Casper {
    /// The state of a correct node.
    pub fn validator(&self) -> Option<&Validator> {
        match self {
            Casper::Correct(validator) => Some(validator),
            Casper::Byzantine(_) => None,
        }
    }
}

impl Protocol for Casper {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    /// The votes that a step has added, and the final checkpoint after it.
    type Record = Durable;
    type Durable = Durable;
    /// A client waits until a checkpoint above the present head is final.
    type Request = ();
    /// The height of that checkpoint.
    type Response = u64;

    fn fold(durable: &mut Durable, _: u64, record: Durable) {
        durable.votes.extend(record.votes);
        durable.finalised = record.finalised;
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        if !config.coalition.is_empty() {
            return Casper::Byzantine(Liar::start(config, out));
        }
        let mut node = Validator { finalised: durable.finalised, ..Validator::default() };
        for vote in &durable.votes {
            node.count(config, vote);
        }
        out.arm(Timer::Propose, config.propose_interval.clone());
        out.arm(Timer::Gossip, config.gossip_interval.clone());
        Casper::Correct(node)
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match self {
            Casper::Correct(validator) => validator.step(config, input, out),
            Casper::Byzantine(liar) => liar.step(config, input, out),
        }
    }

    fn view(&self) -> String {
        let Some(node) = self.validator() else { return "lying".to_owned() };
        let state = format!("justified {:?}, final {:?}", node.justified(), node.finalised);
        node.tally
            .slashable()
            .iter()
            .fold(state, |view, culprit| format!("{view}, slashes {culprit}"))
    }
}

/// Its height, and a letter for its proposer: `3b` is a checkpoint of n2.
impl fmt::Debug for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.height, char::from(b'a' + ((self.proposer.0 + 25) % 26) as u8))
    }
}
