//! What the clients of tasks and events have sent, and what they were told.

use std::time::Duration;

use bytes::Bytes;
use quorate_redis::stream::Id;

use super::managed::Lent;
use super::workflows;

/// The first due time of the periodic task is a multiple of its period.
pub(super) const PERIOD_MS: u64 = 300;
pub(super) const STREAMS: usize = 2;

/// A request. Until its reply, its outcome is unknown.
#[derive(Debug)]
pub(super) struct Operation<I, O> {
    pub(super) input: I,
    pub(super) began: Duration,
    pub(super) ended: Duration,
    pub(super) outcome: Outcome<O>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome<O> {
    Answered(O),
    /// It did not happen.
    Refused,
    /// It may have happened, or may still happen.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Queue {
    /// Plain tasks and sagas, whose ids are their places in [`History::tasks`].
    Jobs,
    /// The periodic task alone, so that no other write wakes its workers.
    Ticks,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Task {
    /// None for a plain task.
    pub(super) steps: Option<usize>,
    pub(super) tries: u32,
    pub(super) delay_ms: u64,
    /// Whether it is added in one transaction with a key of the application.
    pub(super) has_data: bool,
}

/// Where a task stands.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Progress {
    Open(Try),
    /// With the result of each step.
    Done(Vec<Bytes>),
    Dead,
    Undone,
    /// At this step.
    Stuck(usize),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Try {
    pub(super) step: usize,
    pub(super) is_undo: bool,
    /// From 1.
    pub(super) number: u32,
    pub(super) results: Vec<Bytes>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    pub(super) queue: Queue,
    pub(super) ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) task: usize,
    pub(super) token: u64,
    pub(super) due_ms: u64,
    pub(super) at: Try,
}

/// What a worker says about its claim.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub(super) queue: Queue,
    pub(super) task: usize,
    pub(super) token: u64,
    pub(super) kind: ReportKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReportKind {
    Extend {
        ms: u64,
    },
    /// No two reports have the same result.
    Done(Bytes),
    Fail {
        is_final: bool,
    },
}

/// Some events. Their ids are made of the append's place in [`History::appends`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Append {
    pub(super) stream: usize,
    pub(super) expected: Option<u64>,
    pub(super) events: usize,
    /// Whether they are appended in one transaction with a key of the application.
    pub(super) has_data: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Appended {
    At { version: u64, position: Id },
    WrongVersion { present: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) version: u64,
    pub(super) position: Id,
    pub(super) id: Bytes,
}

/// What one transaction has read in the end.
#[derive(Clone, Debug)]
pub(super) struct Audit {
    /// Each task if it is there, and whether its data is.
    pub(super) tasks: Vec<(Option<Progress>, bool)>,
    /// Whether the data of each append is there.
    pub(super) append_data: Vec<bool>,
    pub(super) periods: usize,
    pub(super) streams: Vec<Vec<Event>>,
    pub(super) log: Vec<Event>,
}

#[derive(Default)]
pub(super) struct History {
    pub(super) tasks: Vec<Task>,
    /// By the task's place, with whether it was new.
    pub(super) adds: Vec<Operation<usize, bool>>,
    pub(super) periodic_adds: Vec<Operation<(), bool>>,
    pub(super) claims: Vec<Operation<Lease, Option<Claim>>>,
    /// With whether the token was accepted.
    pub(super) reports: Vec<Operation<Report, bool>>,
    pub(super) data_reads: Vec<Operation<usize, bool>>,
    /// How many claims got a task after waiting for it.
    pub(super) wake_ups: usize,
    /// The claims on the managed queue, by whether it was paused.
    pub(super) turns: Vec<Operation<bool, Option<Lent>>>,
    pub(super) cancels: Vec<Operation<(), bool>>,
    /// The reports on the managed queue, by their tokens.
    pub(super) turn_ends: Vec<Operation<u64, ()>>,
    pub(super) workflows: workflows::Record,
    pub(super) appends: Vec<Append>,
    /// By the append's place.
    pub(super) append_tries: Vec<Operation<usize, Appended>>,
    pub(super) stream_reads: Vec<Operation<usize, Vec<Event>>>,
    pub(super) audits: Vec<Operation<(), Audit>>,
    /// The first of the audits in which all tasks had ended.
    pub(super) audit: Option<usize>,
    /// A reply that does not fit its request.
    pub(super) violation: Option<String>,
}

impl<I, O> Operation<I, O> {
    pub(super) fn answer(&self) -> Option<&O> {
        if let Outcome::Answered(answer) = &self.outcome { Some(answer) } else { None }
    }

    pub(super) fn is_unknown(&self) -> bool {
        matches!(self.outcome, Outcome::Unknown)
    }

    /// Whether it had ended when another began.
    pub(super) fn precedes<J, P>(&self, other: &Operation<J, P>) -> bool {
        self.ended <= other.began
    }
}

impl<I> Operation<I, bool> {
    pub(super) fn is_accepted(&self) -> bool {
        self.answer() == Some(&true)
    }

    pub(super) fn may_be_accepted(&self) -> bool {
        self.is_accepted() || self.is_unknown()
    }
}

impl Report {
    pub(super) fn finishes_a_period(&self) -> bool {
        self.queue == Queue::Ticks && matches!(self.kind, ReportKind::Done(_))
    }
}

impl History {
    pub(super) fn has_periodic_task(&self) -> bool {
        self.periodic_adds.iter().any(|add| add.answer().is_some())
    }

    pub(super) fn periods_finished_since(&self, time: Duration) -> usize {
        let reports = self.reports.iter().filter(|it| it.began >= time && it.is_accepted());
        reports.filter(|it| it.input.finishes_a_period()).count()
    }

    /// The audit that counts, with its answer.
    pub(super) fn final_audit(&self) -> Option<(&Operation<(), Audit>, &Audit)> {
        let operation = &self.audits[self.audit?];
        Some((operation, operation.answer()?))
    }
}

pub(super) fn event_id(append: usize, place: usize) -> Bytes {
    format!("{append}.{place}").into()
}
