//! Proof of work: miners extend the longest chain, and a block becomes harder to reverse with each block on top of it.
//!
//! Source: Nakamoto, "Bitcoin: a peer-to-peer electronic cash system", 2008, sections 4, 5 and 11; Eyal and Sirer, "Majority is
//! not enough: Bitcoin mining is vulnerable", 2014, algorithm 1 (selfish mining).
//! Model: there is no membership, only hash power. Hashing is modelled: each hash meets the difficulty d with probability 2^−d,
//! and a miner draws the time of its next success. The attacker of `attacker` may withhold, fork, replay and skip the work,
//! but cannot claim work that it has not done. Nodes may crash, and recover from their disks.
//! Safety: a correct node's chain has only blocks that meet the difficulty, and gives way only to a longer one. No block is
//! ever final: it is reversed with a probability that falls exponentially with its depth, if the attacker has less than half
//! of the hash power and messages are much faster than blocks.
//! Liveness: the chain grows, and the correct nodes come to the same chain, with probability 1. Needs: messages that arrive.
//! Departures: the difficulty is fixed, so the longest chain is the one with the most work. The double spender starts with one
//! secret block: the paper counts a tie as its success, but a node switches only to a longer chain. It gives up when it is 12
//! blocks behind, so here even a majority can fail.
//! Omitted: adjusting the difficulty; transactions and rewards (the payment is in the first public block); fetching ancestors,
//! which come with a block.
//! Cost: 1 message delay and about (n − 1)² messages for each block, with relaying; 2^d hashes on average.
//! Boundary: a majority of the hash power reverses any block (the trace `majority_attack`), and so may a partition
//! (`a_partition_heals`). Selfish mining earns more than its share with over a third (the curve `selfish_mining`).
//! Read next: `Miner::on_chain`, `Attacker::react` in `attacker`, then the curve `reversal_by_depth`.

mod attacker;

use std::fmt;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol};

pub use attacker::{Attack, Attacker};

/// A block.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Block {
    /// Its height.
    pub height: u64,
    /// The node that gets its reward.
    pub miner: NodeId,
    /// The number of zero bits that its hash begins with, at least. A real node computes that from the block.
    pub zeros: u32,
}

/// A block with its ancestors. It is the only message.
pub type Chain = super::chain::Chain<Block>;

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The nodes that it sends to.
    pub peers: Vec<NodeId>,
    /// The number of zero bits that the hash of a block must begin with.
    pub difficulty: u32,
    /// How many hashes it tries in a millisecond. None in an exploration, where a block may be found at any moment.
    pub hashes_per_ms: Option<f64>,
    /// What it does instead of following the protocol.
    pub attack: Option<Attack>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// The timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// A hash meets the difficulty.
    Found,
    /// The attacker speaks out of turn.
    Lie,
}

/// A correct node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Miner {
    chain: Chain,
}

/// A node that mines.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ProofOfWork {
    /// It follows the protocol.
    Correct(Miner),
    /// It does not.
    Byzantine(Attacker),
}

impl Config {
    /// A block of this node on top of a chain.
    fn extend(&self, chain: &Chain, zeros: u32) -> Chain {
        chain.child(Block { height: chain.height() + 1, miner: self.me, zeros })
    }

    /// Sets the timer for the next success. Hashing has no memory, so the timer stays when the miner changes its chain.
    fn mine(&self, out: &mut Out<'_, ProofOfWork>) {
        const DRAWS: u32 = 1 << 30;
        let wait_ms = self.hashes_per_ms.map_or(1, |hashes| {
            let luck = f64::from(out.choose(DRAWS) + 1) / f64::from(DRAWS);
            trials(hashes / (1u64 << self.difficulty) as f64, luck)
        });
        let wait = Duration::from_millis(wait_ms);
        out.arm(Timer::Found, wait..wait);
    }

    fn publish(&self, chain: &Chain, out: &mut Out<'_, ProofOfWork>) {
        self.peers.iter().for_each(|to| out.send(*to, chain.clone()));
    }
}

impl Miner {
    fn on_found(&mut self, config: &Config, out: &mut Out<'_, ProofOfWork>) {
        self.chain = config.extend(&self.chain, config.difficulty);
        out.persist(self.chain.clone());
        config.publish(&self.chain, out);
        config.mine(out);
    }

    /// Section 5: the longest valid chain wins, and of two equally long chains the first.
    fn on_chain(
        &mut self,
        config: &Config,
        from: NodeId,
        chain: Chain,
        out: &mut Out<'_, ProofOfWork>,
    ) {
        let is_better = match config.mutants {
            bug if bug.has("follows_the_latest_block") => !self.chain.extends(&chain),
            bug if bug.has("never_reorganises") => {
                chain != self.chain && chain.extends(&self.chain)
            }
            _ => chain.height() > self.chain.height(),
        };
        if !is_better {
            return;
        }
        let common = chain.common_height(&self.chain);
        let has_work = chain.above(common).all(|block| block.zeros >= config.difficulty);
        if has_work || config.mutants.has("no_difficulty_check") {
            out.persist(chain.clone());
            config
                .peers
                .iter()
                .filter(|to| **to != from)
                .for_each(|to| out.send(*to, chain.clone()));
            self.chain = chain;
        }
    }
}

impl ProofOfWork {
    /// The chain that it mines on. That of the attacker may be secret.
    pub fn chain(&self) -> &Chain {
        match self {
            ProofOfWork::Correct(miner) => &miner.chain,
            ProofOfWork::Byzantine(attacker) => attacker.secret(),
        }
    }
}

impl Protocol for ProofOfWork {
    type Config = Config;
    type Message = Chain;
    type Timer = Timer;
    type Record = Chain;
    type Durable = Chain;
    /// There are no clients: miners mine from the start.
    type Request = ();
    type Response = ();

    fn fold(durable: &mut Chain, _: u64, record: Chain) {
        *durable = record;
    }

    fn recover(config: &Config, chain: Chain, out: &mut Out<'_, Self>) -> Self {
        config.mine(out);
        match config.attack {
            None => ProofOfWork::Correct(Miner { chain }),
            Some(attack) => ProofOfWork::Byzantine(Attacker::recover(config, attack, chain, out)),
        }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match (self, input) {
            (ProofOfWork::Byzantine(attacker), input) => attacker.step(config, input, out),
            (ProofOfWork::Correct(miner), Input::Fire(_)) => miner.on_found(config, out),
            (ProofOfWork::Correct(miner), Input::Deliver { from, message }) => {
                miner.on_chain(config, from, message, out);
            }
            (ProofOfWork::Correct(_), _) => {}
        }
    }

    fn view(&self) -> String {
        match self {
            ProofOfWork::Correct(miner) => format!("on {:?}", miner.chain),
            ProofOfWork::Byzantine(attacker) => format!("attacking on {:?}", attacker.secret()),
        }
    }
}

impl fmt::Debug for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "block {} of {}", self.height, self.miner)
    }
}

/// The number of trials up to the first success, for a `luck` that is uniform in (0, 1]: the geometric distribution. It
/// takes no logarithm, whose last digit differs between machines.
fn trials(success: f64, luck: f64) -> u64 {
    // The probabilities of 1, 2, 4, … failures in a row.
    let mut streaks = [(1.0 - success).max(0.0); 32];
    for bit in 1..streaks.len() {
        streaks[bit] = streaks[bit - 1] * streaks[bit - 1];
    }
    let (mut failures, mut probability) = (0, 1.0);
    for (bit, streak) in streaks.iter().enumerate().rev() {
        if probability * streak >= luck {
            probability *= streak;
            failures += 1 << bit;
        }
    }
    failures + 1
}
