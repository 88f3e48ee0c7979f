//! The votes that a node has, and what follows from them: justified and final checkpoints, and slashable validators.

use quorate_core::{NodeId, SortedMap, SortedSet};

use super::{Checkpoint, Config, Vote};

/// The two slashing conditions. Two votes of one validator prove either.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Offence {
    /// Two different votes have targets of the same height.
    DoubleVote,
    /// One vote has a lower source and a higher target than the other.
    SurroundVote,
}

/// Votes. All else in it is a function of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Tally {
    votes: SortedSet<Vote>,
    /// The stake behind each link from a source to a target.
    links: SortedMap<(Checkpoint, Checkpoint), u64>,
    justified: SortedSet<Checkpoint>,
    finalised: SortedSet<Checkpoint>,
    offences: SortedSet<(NodeId, Offence)>,
}

impl Default for Tally {
    fn default() -> Self {
        Tally {
            votes: SortedSet::new(),
            links: SortedMap::new(),
            justified: SortedSet::from([Checkpoint::default()]),
            finalised: SortedSet::new(),
            offences: SortedSet::new(),
        }
    }
}

impl Tally {
    /// Counts a vote, and returns whether it is new and valid.
    pub fn add(&mut self, config: &Config, vote: &Vote) -> bool {
        let Vote { source, target, validator } = vote;
        if self.votes.contains(vote) || source == target || !target.extends(source) {
            return false;
        }
        let Some(stake) = config.stakes.get(validator) else { return false };
        for old in self.votes.iter().filter(|old| old.validator == *validator) {
            if old.target.height() == target.height() {
                self.offences.insert((*validator, Offence::DoubleVote));
            }
            if (surrounds(old, vote) || surrounds(vote, old))
                && !config.mutants.has("surround_vote_allowed")
            {
                self.offences.insert((*validator, Offence::SurroundVote));
            }
        }
        self.votes.insert(vote.clone());
        let total: u64 = config.stakes.values().sum();
        let is_supermajority = |stake: u64| match config.mutants.has("half_is_enough") {
            true => 2 * stake >= total,
            false => 3 * stake >= 2 * total,
        };
        let link = self.links.entry((source.clone(), target.clone())).or_default();
        *link += stake;
        if !is_supermajority(*link) {
            return true;
        }
        // Links are ordered by the height of their source, so one pass follows every path upwards.
        for ((source, target), stake) in self.links.range((source.clone(), target.clone())..) {
            if is_supermajority(*stake) && self.justified.contains(source) {
                self.justified.insert(target.clone());
                // Only a link to the direct child leaves no height at which a rival could be justified without an offence.
                if target.parent() == source || config.mutants.has("finalises_across_a_gap") {
                    self.finalised.insert(source.clone());
                }
            }
        }
        true
    }

    /// All votes.
    pub fn votes(&self) -> impl Iterator<Item = &Vote> {
        self.votes.iter()
    }

    /// Each offence that the votes prove, with its validator.
    pub fn offences(&self) -> &SortedSet<(NodeId, Offence)> {
        &self.offences
    }

    /// The validators that would lose their deposits.
    pub fn slashable(&self) -> SortedSet<NodeId> {
        self.offences.iter().map(|(validator, _)| *validator).collect()
    }

    /// The checkpoints that the votes make final, by height. They may conflict.
    pub fn finalised(&self) -> impl DoubleEndedIterator<Item = &Checkpoint> {
        self.finalised.iter()
    }

    pub(super) fn justified(&self) -> impl DoubleEndedIterator<Item = &Checkpoint> {
        self.justified.iter()
    }
}

fn surrounds(outer: &Vote, inner: &Vote) -> bool {
    outer.source.height() < inner.source.height() && inner.target.height() < outer.target.height()
}
