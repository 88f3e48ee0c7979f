//! The Byzantine validators. The first of them signs for all, with their keys and no others.

use quorate_core::{Input, NodeId, Out, SortedSet};

use super::{Casper, Checkpoint, Config, Message, Timer, Vote};
use crate::bft::choice::{any, one_in};

/// The height at which a long-range attack begins.
const LONG_RANGE: u64 = 4;

/// How Byzantine validators lie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tactic {
    /// They second the votes of correct nodes, or withhold their own. Out of turn they propose on any checkpoint, vote for any
    /// link, or replay any vote, each to any node.
    Anything,
    /// They second every vote of a correct node, before that node alone.
    DoubleVote,
    /// The same, but only once for each height, so that only the second slashing condition catches them.
    SurroundVote,
    /// They second the first votes. Then they sign a whole other history from the genesis block, and show it to all.
    LongRange,
}

/// What a Byzantine node has learnt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Liar {
    heard: SortedSet<Vote>,
    /// The heights of the targets that it has seconded.
    heights: SortedSet<u64>,
}

impl Liar {
    pub(super) fn start(config: &Config, out: &mut Out<'_, Casper>) -> Self {
        if config.coalition.first() == Some(&config.me) {
            out.arm(Timer::Lie, config.propose_interval.clone());
        }
        Liar::default()
    }

    pub(super) fn step(
        &mut self,
        config: &Config,
        input: Input<Casper>,
        out: &mut Out<'_, Casper>,
    ) {
        match input {
            _ if config.coalition.first() != Some(&config.me) => {}
            Input::Deliver { from, message: Message::Votes(votes) } => {
                votes.iter().for_each(|vote| self.second(config, from, vote, out));
                self.heard.extend(votes);
            }
            Input::Deliver { message: Message::Gossip(votes), .. } => self.heard.extend(votes),
            Input::Fire(_) => {
                match config.tactic {
                    Tactic::Anything => self.speak_out_of_turn(config, out),
                    Tactic::LongRange if self.is_retired() => self.rewrite_history(config, out),
                    Tactic::LongRange | Tactic::DoubleVote | Tactic::SurroundVote => {}
                }
                out.arm(Timer::Lie, config.propose_interval.clone());
            }
            Input::Deliver { .. }
            | Input::Ask { .. }
            | Input::Synced { .. }
            | Input::Lost { .. } => {}
        }
    }

    fn is_retired(&self) -> bool {
        self.heights.last() >= Some(&LONG_RANGE)
    }

    fn second(&mut self, config: &Config, voter: NodeId, vote: &Vote, out: &mut Out<'_, Casper>) {
        let is_first = !self.heights.contains(&vote.target.height());
        let seconds = match config.tactic {
            Tactic::Anything => !one_in(4, out),
            Tactic::DoubleVote => true,
            Tactic::SurroundVote => is_first,
            Tactic::LongRange => is_first && !self.is_retired(),
        };
        if seconds {
            self.heights.insert(vote.target.height());
            out.send(voter, Message::Votes(sign(config, &vote.source, &vote.target)));
        }
    }

    fn speak_out_of_turn(&self, config: &Config, out: &mut Out<'_, Casper>) {
        let known = any(&self.heard, out);
        let mut target = known.map(|vote| vote.target.clone()).unwrap_or_default();
        for _ in 0..out.choose(3) {
            target = config.extend(&target);
        }
        // One time in four, the source need not even be an ancestor.
        let source = match one_in(4, out) {
            true => any(&self.heard, out).map(|vote| &vote.source),
            false => any(target.ancestry(), out),
        };
        let message = match out.choose(3) {
            0 => Message::Propose(target.clone()),
            1 => Message::Votes(sign(config, source.unwrap_or(&target), &target)),
            _ => Message::Gossip(Vec::from_iter(known.cloned())),
        };
        for to in config.others() {
            if one_in(2, out) {
                out.send(to, message.clone());
            }
        }
    }

    /// Signing costs nothing, so the other history takes no time to make.
    fn rewrite_history(&self, config: &Config, out: &mut Out<'_, Casper>) {
        let (mut source, mut votes) = (Checkpoint::default(), Vec::new());
        while source.height() <= LONG_RANGE {
            let target = config.extend(&source);
            votes.extend(sign(config, &source, &target));
            source = target;
        }
        config.broadcast(&Message::Votes(votes), out);
    }
}

fn sign(config: &Config, source: &Checkpoint, target: &Checkpoint) -> Vec<Vote> {
    let vote = |validator: &NodeId| Vote {
        source: source.clone(),
        target: target.clone(),
        validator: *validator,
    };
    config.coalition.iter().map(vote).collect()
}
