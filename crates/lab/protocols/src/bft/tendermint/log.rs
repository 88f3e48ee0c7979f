//! The signed statements that a node has, and what follows from them: polkas, and proof of misbehaviour.

use quorate_core::{NodeId, SortedSet};

use super::{Config, Round, Signed, Statement, Value};

/// What two statements of one signer prove. No correct node signs such a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Offence {
    /// Two different statements of one kind in one round.
    Equivocation,
    /// A precommit for a value, and a later prevote for another that names no polka since that precommit.
    Amnesia,
}

/// Signed statements. All else in it is a function of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Log {
    signed: SortedSet<Signed>,
    polkas: SortedSet<(Round, Value)>,
    offences: SortedSet<(NodeId, Offence)>,
}

impl Log {
    /// Adds a statement, and returns whether it is new.
    pub fn add(&mut self, config: &Config, new: Signed) -> bool {
        if !self.signed.insert(new) {
            return false;
        }
        for old in self.signed.iter().filter(|old| old.signer == new.signer && **old != new) {
            if old.round == new.round
                && std::mem::discriminant(&old.statement) == std::mem::discriminant(&new.statement)
            {
                self.offences.insert((new.signer, Offence::Equivocation));
            }
            if (is_amnesia(old, &new) || is_amnesia(&new, old))
                && !config.mutants.has("overlooks_amnesia")
            {
                self.offences.insert((new.signer, Offence::Amnesia));
            }
        }
        if let Statement::Prevote(Some(value), _) = new.statement {
            // A new polka may justify prevotes of later rounds.
            let mut round = Some(new.round);
            while let Some(this) = round {
                if self.count(this, |vote| self.supports(config, this, value, vote))
                    >= config.quorum()
                {
                    self.polkas.insert((this, value));
                }
                round = self.round_after(this);
            }
        }
        true
    }

    /// All statements, by round.
    pub fn signed(&self) -> impl Iterator<Item = Signed> {
        self.signed.iter().copied()
    }

    /// Each offence that the statements prove, with its signer.
    pub fn offences(&self) -> &SortedSet<(NodeId, Offence)> {
        &self.offences
    }

    /// The nodes that are proved guilty.
    pub fn culprits(&self) -> SortedSet<NodeId> {
        self.offences.iter().map(|(node, _)| *node).collect()
    }

    pub(super) fn has_polka(&self, round: Round, value: Value) -> bool {
        self.polkas.contains(&(round, value))
    }

    /// The next round of which there is a statement.
    pub(super) fn round_after(&self, round: Round) -> Option<Round> {
        self.since(round.checked_add(1)?).next().map(|signed| signed.round)
    }

    /// The proposals of a round's proposer. A Byzantine one may have made several.
    pub(super) fn proposals(
        &self,
        config: &Config,
        round: Round,
    ) -> impl Iterator<Item = (Value, Option<Round>)> {
        let proposer = config.proposer(round);
        self.of(round).filter_map(move |signed| match signed.statement {
            Statement::Proposal(value, polka) if signed.signer == proposer => Some((value, polka)),
            _ => None,
        })
    }

    /// How many different nodes have made such a statement in a round.
    pub(super) fn count(&self, round: Round, is_such: impl Fn(Statement) -> bool) -> usize {
        let such = self.of(round).filter(|signed| is_such(signed.statement));
        // The statements of one signer are next to each other.
        let mut last = None;
        such.filter(|signed| last.replace(signed.signer) != Some(signed.signer)).count()
    }

    /// Without this check, a node with amnesia would escape by naming a polka that never was.
    fn supports(&self, config: &Config, round: Round, value: Value, vote: Statement) -> bool {
        let Statement::Prevote(voted, polka) = vote else { return false };
        let is_justified = polka.is_none_or(|polka| polka < round && self.has_polka(polka, value));
        voted == Some(value) && (is_justified || config.mutants.has("believes_any_polka"))
    }

    fn of(&self, round: Round) -> impl Iterator<Item = &Signed> {
        self.since(round).take_while(move |signed| signed.round == round)
    }

    fn since(&self, round: Round) -> impl Iterator<Item = &Signed> {
        let least =
            Signed { round, signer: NodeId(0), statement: Statement::Proposal(Value(0), None) };
        self.signed.range(least..)
    }
}

fn is_amnesia(earlier: &Signed, later: &Signed) -> bool {
    match (earlier.statement, later.statement) {
        (Statement::Precommit(Some(locked)), Statement::Prevote(Some(value), polka)) => {
            earlier.round < later.round && value != locked && polka < Some(earlier.round)
        }
        _ => false,
    }
}
