//! A shard leader's rules: how it numbers writes, and when it is settled.
//!
//! 1. A write gets a revision that was asked for after the write arrived, and in this term. None is kept for later.
//! 2. Revisions rise along the log. One request to the sequencer is under way at a time, because two could overtake each other.
//!    So a shard is settled to the last revision that it has applied, without any message.
//! 3. To settle further, the leader waits for three things, in any order ([`ShardLeader::settle`]).
//! 4. A new leader neither asks for revisions nor settles before it has applied its opening entry.
//! 5. Only a revision that the sequencer has granted may be settled to. The host checks those that clients name.

use std::collections::VecDeque;
use std::mem;

use quorate_core::LabMutants;

use super::rounds::{Round, Rounds};
use super::{Revision, Term};

/// The name of a shard's request to the sequencer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ticket(
    /// The term of the shard's leader.
    pub Term,
    /// Which of its batches it is, from 1 on.
    pub u64,
);

/// What a shard's leader needs its host to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardAction<W> {
    /// Ask the sequencer for so many revisions, and call [`ShardLeader::granted`] with the answer. Repeat it until one comes.
    Ask(Ticket, u64),
    /// Append the writes to the shard's log, in this order and only in this term. Call [`ShardLeader::applied`] as they are
    /// applied, also for a write that changes nothing. A host whose log refuses them must try again before it appends later ones,
    /// or stop leading.
    Append(Vec<(Revision, W)>),
    /// Ask the shard's voters from now on, and call [`ShardLeader::confirmed`] when a majority knows no newer term. Repeat
    /// it until then: no other round begins meanwhile.
    Confirm(Round),
}

/// A revision to which the shard is to settle.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Demand {
    revision: Revision,
    /// The last batch that was asked for before the demand came. Later ones get greater revisions, and are not waited for.
    batch: u64,
    round: Round,
}

/// A shard's leader in one term. `W` is a write.
///
/// It does no I/O. After each input the host takes [`ShardLeader::next_action`] until there is none, and then looks at
/// [`ShardLeader::settled`]. The host drops the leader when the node stops leading. Writes that were not appended have then not
/// happened.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ShardLeader<W> {
    /// That of the newest batch.
    ticket: Ticket,
    is_open: bool,
    /// Writes that have arrived since the last request to the sequencer.
    queued: Vec<W>,
    /// The writes of the request that is under way, and the first of their revisions when the answer has come.
    batch: Vec<W>,
    first: Option<Revision>,
    /// The revisions that are appended and not yet applied.
    unapplied: VecDeque<Revision>,
    demands: Vec<Demand>,
    rounds: Rounds,
    settled: Revision,
    /// Only the mutant `fetches_in_advance` keeps a revision for later.
    spare: Option<Revision>,
    /// Only the mutant `proves_in_parallel` keeps a round for later.
    early: Option<Round>,
    mutants: LabMutants,
}

impl<W> ShardLeader<W> {
    /// The leader of a term. It takes writes and demands, and keeps them until [`ShardLeader::open`].
    pub fn new(term: Term, mutants: LabMutants) -> Self {
        ShardLeader {
            ticket: Ticket(term, 0),
            is_open: false,
            queued: Vec::new(),
            batch: Vec::new(),
            first: None,
            unapplied: VecDeque::new(),
            demands: Vec::new(),
            rounds: Rounds::default(),
            settled: Revision::default(),
            spare: None,
            early: None,
            mutants,
        }
    }

    /// The term's opening entry is applied. `last` is the greatest revision in the log before it.
    pub fn open(&mut self, last: Revision) {
        self.is_open = true;
        self.applied(last);
    }

    /// A write has arrived. One that arrives twice gets two revisions, so the host must know it again if clients repeat writes.
    pub fn write(&mut self, write: W) {
        self.queued.push(write);
    }

    /// The sequencer has granted the revisions that end with `last`. An answer to any but the open request is ignored.
    pub fn granted(&mut self, ticket: Ticket, last: Revision) {
        let Some((open, count)) = self.unanswered() else { return };
        let is_of_the_term = ticket.0 == open.0 || self.mutants.has("takes_an_earlier_terms_grant");
        let is_of_the_batch = ticket.1 == open.1 || self.mutants.has("takes_a_grant_twice");
        if !is_of_the_term || !is_of_the_batch {
            return;
        }
        self.first = last.0.checked_sub(count).map(|before| Revision(before + 1));
        self.spare = self.mutants.has("fetches_in_advance").then_some(last);
    }

    /// The log is applied up to the entry with this revision.
    pub fn applied(&mut self, revision: Revision) {
        while self.unapplied.front().is_some_and(|first| *first <= revision) {
            self.unapplied.pop_front();
        }
        self.settled = self.settled.max(revision);
    }

    /// Has the shard settle to a revision that the sequencer has granted *already*.
    ///
    /// A write up to that revision can still come from three places: the request to the sequencer that is under way, an entry
    /// that is not applied yet, and a newer leader. The leader waits for the first two. A round that begins after this call
    /// excludes the third: any newer leader opens its term later, asks later, and gets greater revisions.
    pub fn settle(&mut self, revision: Revision) {
        let is_covered = self.demands.iter().any(|demand| demand.revision >= revision);
        if revision <= self.settled || is_covered || self.mutants.has("idle_shard_never_settles") {
            return;
        }
        let round = self.early.take().unwrap_or_else(|| self.rounds.need_next());
        self.demands.push(Demand { revision, batch: self.ticket.1, round });
    }

    /// A majority has answered a round of this term.
    pub fn confirmed(&mut self, round: Round) {
        self.rounds.confirm(round);
    }

    /// The next thing to do, if there is one.
    pub fn next_action(&mut self) -> Option<ShardAction<W>> {
        let may_ask = self.is_open || self.mutants.has("asks_before_it_leads");
        if may_ask && self.batch.is_empty() && !self.queued.is_empty() {
            self.batch = mem::take(&mut self.queued);
            self.ticket.1 += 1;
            self.first = self.spare.take().filter(|_| self.batch.len() == 1);
            if let Some((ticket, count)) = self.unanswered() {
                return Some(ShardAction::Ask(ticket, count));
            }
        }
        if let Some(first) = self.first.take_if(|_| self.is_open) {
            let revisions = (0..self.batch.len() as u64).map(|offset| first.plus(offset));
            self.unapplied.extend(revisions.clone());
            return Some(ShardAction::Append(revisions.zip(self.batch.drain(..)).collect()));
        }
        if !self.is_open && !self.mutants.has("settles_before_its_term_opens") {
            return None;
        }
        for demand in mem::take(&mut self.demands) {
            if self.is_met(&demand) {
                self.settled = self.settled.max(demand.revision);
            } else {
                self.demands.push(demand);
            }
        }
        self.rounds.begin().map(ShardAction::Confirm)
    }

    /// The shard has applied every write up to this revision that it will ever have. That stays true after the term.
    pub fn settled(&self) -> Revision {
        self.settled
    }

    /// The request to the sequencer that has no answer yet, with the number of revisions that it asks for.
    pub fn unanswered(&self) -> Option<(Ticket, u64)> {
        let count = self.batch.len() as u64 + u64::from(self.mutants.has("fetches_in_advance"));
        (!self.batch.is_empty() && self.first.is_none()).then_some((self.ticket, count))
    }

    /// The mutant `proves_in_parallel`: a read has arrived, and has no revision yet.
    pub(super) fn prove_early(&mut self) {
        self.early = Some(self.rounds.need_next());
    }

    fn is_met(&self, demand: &Demand) -> bool {
        let is_numbered = self.batch.is_empty()
            || self.ticket.1 > demand.batch
            || self.mutants.has("settles_past_its_request");
        let is_applied = self.unapplied.front().is_none_or(|first| *first > demand.revision)
            || self.mutants.has("settles_past_its_log");
        is_numbered && is_applied && demand.round <= self.rounds.confirmed()
    }
}
