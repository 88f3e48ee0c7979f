//! The rules for one transactional id. The errors are those of Kafka's coordinator.

use super::{End, Enlist, Init, Producer, State, Ticket, Verdict};
use crate::Refusal;
use crate::limits::ensure;

/// The last epoch that a producer gets with one id. The one above is kept for fencing it.
pub const EPOCH_MAX: i32 = i16::MAX as i32 - 1;

/// The record of a transactional id.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Transactor {
    #[prost(message, required, tag = "1")]
    pub(super) producer: Producer,
    /// The producer before the last new epoch, if it may not have learned that. It may ask again until a transaction begins.
    #[prost(message, optional, tag = "2")]
    previous: Option<Producer>,
    #[prost(uint32, tag = "3")]
    pub(super) timeout_ms: u32,
    #[prost(enumeration = "State", tag = "4")]
    pub(super) state: i32,
    /// Of the newest transaction. It counts once that is not ongoing.
    #[prost(message, required, tag = "5")]
    pub(super) verdict: Verdict,
    /// The shard's time at the last change of state.
    #[prost(uint64, tag = "6")]
    pub(super) changed_at_ms: u64,
    #[prost(uint64, optional, tag = "7")]
    pub(super) start_time_ms: Option<u64>,
    /// Whether the shard has lost entries, so that participants may know later epochs and numbers of this producer.
    #[prost(bool, tag = "8")]
    is_retired: bool,
    /// Whether the verdict was compared with those of the participants since then.
    #[prost(bool, tag = "9")]
    is_confirmed: bool,
}

impl Transactor {
    /// An id that is yet to be [initialized](Transactor::init).
    pub(super) fn new(coordinator: u32) -> Self {
        let verdict = Verdict::new(Ticket { coordinator, ..Ticket::default() }, false);
        Transactor { verdict, is_retired: true, ..Transactor::default() }
    }

    pub(super) fn is_ending(&self) -> bool {
        matches!(self.state(), State::PrepareCommit | State::PrepareAbort)
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_ending() || self.state() == State::Ongoing
    }

    /// Whether the lost entries may have had the other verdict.
    pub(super) fn is_tentative(&self) -> bool {
        self.is_ending() && self.is_retired && !self.is_confirmed
    }

    /// Gives out a new epoch, unless a transaction must end first.
    pub(super) fn init(
        &mut self,
        Init { timeout_ms, expected, spare_id }: Init,
    ) -> Result<(), Refusal> {
        let is_retry = expected.is_some() && expected == self.previous;
        let is_current = expected.is_none_or(|it| self.check(it).is_ok());
        ensure(is_retry || is_current, Refusal::PRODUCER_FENCED)?;
        if self.state() == State::Ongoing {
            self.decide(false);
            self.raise_epoch(expected);
        } else if !self.is_ending() {
            if !is_retry {
                self.producer.epoch += 1;
                self.previous = expected;
            }
            if std::mem::take(&mut self.is_retired) || self.producer.epoch > EPOCH_MAX {
                self.producer = Producer { id: spare_id, epoch: 0 };
            }
            (self.timeout_ms, self.start_time_ms) = (timeout_ms, None);
            self.set_state(State::Empty);
        }
        Ok(())
    }

    /// Fails unless a producer may add to a transaction now.
    pub(super) fn admit(&self, producer: Producer) -> Result<(), Refusal> {
        self.check(producer)?;
        ensure(!self.is_ending(), Refusal::CONCURRENT_TRANSACTIONS)
    }

    /// Begins a transaction, unless one is ongoing.
    pub(super) fn begin(&mut self, enlist: &Enlist) {
        if self.state() != State::Ongoing {
            let ticket = &mut self.verdict.ticket;
            (ticket.producer, ticket.number) = (self.producer, ticket.number + 1);
            (self.previous, self.start_time_ms) = (None, Some(enlist.time_ms));
            self.set_state(State::Ongoing);
        }
    }

    pub(super) fn end(&mut self, end: End) -> Result<(), Refusal> {
        let is_retry = end.raises_epoch && Some(end.producer) == self.previous;
        if !is_retry {
            self.check(end.producer)?;
        }
        let outcome = match self.state() {
            State::PrepareCommit | State::CompleteCommit => Some(true),
            State::PrepareAbort | State::CompleteAbort => Some(false),
            State::Empty | State::Ongoing => None,
        };
        match self.state() {
            State::Empty if is_retry => return Err(Refusal::PRODUCER_FENCED),
            State::Ongoing => self.decide(end.commits),
            _ if is_retry || !end.raises_epoch => {
                ensure(outcome == Some(end.commits), Refusal::INVALID_TXN_STATE)?;
            }
            _ if end.commits => return Err(Refusal::INVALID_TXN_STATE),
            _ if self.is_ending() => return Err(Refusal::CONCURRENT_TRANSACTIONS),
            // The producer cannot know whether one of its requests is yet to begin a transaction. The new epoch prevents that.
            _ => self.set_state(State::CompleteAbort),
        }
        if end.raises_epoch && !is_retry {
            self.raise_epoch(Some(end.producer));
        }
        if self.producer.epoch > EPOCH_MAX {
            let id = end.spare_id.ok_or(Refusal::INVALID_REQUEST)?;
            self.producer = Producer { id, epoch: 0 };
        }
        Ok(())
    }

    /// Aborts an ongoing transaction. Its producer must not take its later records for a part of it, so the epoch rises.
    pub(super) fn time_out(&mut self) {
        self.decide(false);
        self.raise_epoch(Some(self.producer));
    }

    pub(super) fn complete(&mut self) {
        self.set_state(if self.verdict.commits {
            State::CompleteCommit
        } else {
            State::CompleteAbort
        });
    }

    /// Aborts what is undecided, and fences the producer. The next one gets another id.
    pub(super) fn retire(&mut self) {
        if self.state() == State::Ongoing {
            self.time_out();
        }
        (self.previous, self.is_retired, self.is_confirmed) = (None, true, false);
    }

    /// Replaces a tentative verdict.
    pub(super) fn confirm(&mut self, commits: bool) {
        self.decide(commits);
        self.is_confirmed = true;
    }

    fn check(&self, producer: Producer) -> Result<(), Refusal> {
        ensure(producer.id == self.producer.id, Refusal::INVALID_PRODUCER_ID_MAPPING)?;
        let is_current = producer == self.producer && producer.epoch <= EPOCH_MAX;
        ensure(is_current && !self.is_retired, Refusal::PRODUCER_FENCED)
    }

    fn decide(&mut self, commits: bool) {
        self.verdict.commits = commits;
        self.set_state(if commits { State::PrepareCommit } else { State::PrepareAbort });
    }

    fn raise_epoch(&mut self, previous: Option<Producer>) {
        self.producer.epoch += 1;
        self.previous = previous;
        if self.is_ending() {
            self.verdict.ticket.producer = self.producer;
        }
    }
}
