//! The sequencer's rules: root's leader hands out revisions.
//!
//! A request that is sent after a revision was granted gets a greater one:
//!
//! - A request is answered after a round that *began after it arrived*. So no newer sequencer had granted anything when it was
//!   sent.
//! - Within a term the counter only rises.
//! - Only revisions that root's log has reserved are granted, and a new sequencer starts above all of them.

use std::collections::VecDeque;

use quorate_core::LabMutants;

use super::Revision;
use super::rounds::{Round, Rounds};

/// What the sequencer needs its host to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SequencerAction<A> {
    /// Append to root's log that revisions up to this one are taken, and call [`Sequencer::reserved`] when that is applied.
    /// It is asked for only once, so a host whose log refuses it must try again.
    Reserve(Revision),
    /// Ask root's voters from now on, and call [`Sequencer::confirmed`] when a majority knows no newer term. Repeat it until
    /// then: no other round begins meanwhile.
    Confirm(Round),
    /// Answer a request. Its revisions end with this one; if it asked for none, this is the current revision.
    Grant(A, Revision),
}

/// Root's leader in one term. `A` says where an answer goes.
///
/// It does no I/O. After each input the host takes [`Sequencer::next_action`] until there is none. The host drops the sequencer
/// when the node stops leading. The requests are then lost, and their senders repeat them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Sequencer<A> {
    /// The current revision: no later grant has one up to this. None until the term is open.
    current: Option<Revision>,
    reserved: Revision,
    is_reserving: bool,
    reserve: u64,
    rounds: Rounds,
    /// Each request with how many revisions it wants, and the round that it waits for.
    waiting: VecDeque<(A, u64, Round)>,
    mutants: LabMutants,
}

impl<A> Sequencer<A> {
    /// A sequencer that reserves at least `reserve` revisions at a time. It answers nothing before [`Sequencer::open`].
    pub fn new(reserve: u64, mutants: LabMutants) -> Self {
        Sequencer {
            current: None,
            reserved: Revision::default(),
            is_reserving: false,
            reserve,
            rounds: Rounds::default(),
            waiting: VecDeque::new(),
            mutants,
        }
    }

    /// The term's opening entry is applied. Earlier terms have reserved the revisions up to `reserved`, which is 0 in a new log.
    pub fn open(&mut self, reserved: Revision) {
        let known = Some(reserved).filter(|_| !self.mutants.has("ignores_the_reserve"));
        // No write may have the revision of the empty store.
        self.reserved = known.unwrap_or_default().max(Revision::EMPTY);
        self.current = Some(self.reserved);
    }

    /// A request for `count` revisions has arrived; with 0, for the current revision. A repeated request only leaves a gap.
    pub fn ask(&mut self, asker: A, count: u64) {
        let round = match self.rounds.under_way() {
            _ if self.mutants.has("believes_that_it_leads") => Round::default(),
            Some(round) if self.mutants.has("joins_a_round_under_way") => round,
            _ => self.rounds.need_next(),
        };
        self.waiting.push_back((asker, count, round));
    }

    /// A reservation of this term is applied.
    pub fn reserved(&mut self, upto: Revision) {
        if upto > self.reserved {
            (self.reserved, self.is_reserving) = (upto, false);
        }
    }

    /// A majority has answered a round of this term.
    pub fn confirmed(&mut self, round: Round) {
        self.rounds.confirm(round);
    }

    /// The next thing to do, if there is one.
    pub fn next_action(&mut self) -> Option<SequencerAction<A>> {
        let current = self.current?;
        if let Some(round) = self.rounds.begin() {
            return Some(SequencerAction::Confirm(round));
        }
        // A request for more revisions than are left gets no answer: its revisions would be those of other requests.
        while self.waiting.pop_front_if(|it| current.0.checked_add(it.1).is_none()).is_some() {}
        let &(_, count, round) = self.waiting.front()?;
        let last = current.plus(count);
        if last > self.reserved && !self.is_reserving {
            self.is_reserving = true;
            return Some(SequencerAction::Reserve(current.plus(count.max(self.reserve))));
        }
        if last > self.reserved || round > self.rounds.confirmed() {
            return None;
        }
        let (asker, ..) = self.waiting.pop_front()?;
        self.current = Some(last);
        Some(SequencerAction::Grant(asker, last))
    }

    /// The current revision, once the term is open.
    pub fn current(&self) -> Option<Revision> {
        self.current
    }

    /// How many rounds a majority has answered.
    pub fn rounds(&self) -> u64 {
        self.rounds.confirmed().0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The grants of a new sequencer whose root answers everything.
    fn grants(reserved: Revision, counts: &[u64]) -> Vec<(usize, Revision)> {
        let mut sequencer = Sequencer::new(10, LabMutants::NONE);
        sequencer.open(reserved);
        counts.iter().enumerate().for_each(|(asker, count)| sequencer.ask(asker, *count));
        let mut grants = Vec::new();
        while let Some(action) = sequencer.next_action() {
            match action {
                SequencerAction::Reserve(upto) => sequencer.reserved(upto),
                SequencerAction::Confirm(round) => sequencer.confirmed(round),
                SequencerAction::Grant(asker, last) => grants.push((asker, last)),
            }
        }
        grants
    }

    #[test]
    fn the_first_write_comes_after_the_empty_store() {
        assert_eq!(grants(Revision(0), &[0, 1]), [(0, Revision::EMPTY), (1, Revision(2))]);
    }

    #[test]
    fn a_request_for_more_revisions_than_are_left_is_dropped() {
        assert_eq!(grants(Revision(5), &[u64::MAX, 1, 1]), [(1, Revision(6)), (2, Revision(7))]);
    }
}
