//! Proofs of leadership: rounds in which a majority confirms that it knows no newer term.

/// One question to the voters of a group. Rounds count from 1 in each term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Round(pub u64);

/// The rounds of one leader. One is under way at a time, and all that arrives meanwhile shares the next.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Rounds {
    needed: Round,
    begun: Round,
    confirmed: Round,
}

impl Rounds {
    /// The first round that can prove that the node leads now. One that is under way cannot: its answers may be older.
    pub(super) fn need_next(&mut self) -> Round {
        self.needed = Round(self.begun.0 + 1);
        self.needed
    }

    /// The round to begin now, if one is needed and none is under way.
    pub(super) fn begin(&mut self) -> Option<Round> {
        (self.under_way().is_none() && self.begun < self.needed).then(|| {
            self.begun = self.needed;
            self.begun
        })
    }

    pub(super) fn under_way(&self) -> Option<Round> {
        (self.confirmed < self.begun).then_some(self.begun)
    }

    pub(super) fn confirm(&mut self, round: Round) {
        self.confirmed = self.confirmed.max(round.min(self.begun));
    }

    pub(super) fn confirmed(&self) -> Round {
        self.confirmed
    }
}
