//! Sagas with a timer, a signal, a step queue and undos that never give up: their commands and their rules.

use std::time::Duration;

use bytes::Bytes;
use quorate_redis::task::{
    Action, Awaited, Claimed, Info, Plan, Start, State, StepRules, Task, TaskRefusal, Wait,
    Workflow,
};
use quorate_redis::{Command, Refusal, Reply};

use super::commands::{name, named};
use super::history::Operation;

/// How many sagas one run adds.
pub(super) const SAGAS: usize = 8;
const KEY: Bytes = Bytes::from_static(b"{e}workflows");
const STEPS: [&str; 4] = ["reserve", "pause", "approval", "charge"];
/// The step queue of the last step.
const PAYMENTS: &str = "payments";
const TIMER_MS: u64 = 600;
const TIME_OUT_MS: u64 = 900;
const LEASE_MS: u32 = 500;
const TRIES: u32 = 2;
/// Each try doubles the pause after a lease that ends. With more failures, that pause could outlast the run.
pub(super) const FAILED_UNDOS_MAX: u32 = 10;

/// What the clients of these sagas have sent, and what they were told. A saga is named by its place in `adds`.
#[derive(Default)]
pub(super) struct Record {
    pub(super) adds: Vec<Operation<usize, bool>>,
    /// With whether the saga has the signal.
    pub(super) signals: Vec<Operation<usize, bool>>,
    pub(super) cancels: Vec<Operation<usize, ()>>,
    /// By whether the worker is one of the step queue.
    pub(super) claims: Vec<Operation<bool, Option<Claimed>>>,
    pub(super) reports: Vec<Operation<(Claimed, Ending), bool>>,
    pub(super) audits: Vec<Operation<(), Vec<Info>>>,
}

/// How a worker ends its try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Done,
    Fail,
    Release,
}

pub(super) fn add(saga: usize) -> Command {
    let wait = |awaited, ms| StepRules {
        wait: Some(Wait { awaited, end: Start::In(ms) }),
        ..StepRules::default()
    };
    let last = StepRules { queue: PAYMENTS.into(), tries: Some(1), wait: None };
    let steps = vec![
        StepRules::default(),
        wait(Awaited::Time, TIMER_MS),
        wait(Awaited::Signal, TIME_OUT_MS),
        last,
    ];
    let workflow = Workflow { steps, jitter_percent: 50, has_endless_undos: true };
    let plan = Plan {
        steps: STEPS.map(Bytes::from).into(),
        tries: TRIES,
        backoff_ms: 10,
        ..Plan::default()
    };
    let (id, payload, start, options) = (name(saga), Bytes::new(), Start::In(0), Box::default());
    Task::Define { key: KEY, id, payload, start, plan, options, workflow }.into()
}

/// Its data is the id of its saga.
pub(super) fn signal(saga: usize) -> Command {
    Task::Signal { key: KEY, id: name(saga), name: STEPS[2].into(), data: name(saga) }.into()
}

pub(super) fn has_signal(reply: &Reply) -> Option<bool> {
    match reply {
        Reply::Refused(Refusal::Task(TaskRefusal::SignalTooLate | TaskRefusal::NoTask)) => {
            Some(false)
        }
        reply => matches!(reply, Reply::Integer(_)).then_some(true),
    }
}

pub(super) fn cancel(saga: usize) -> Command {
    Task::Cancel { key: KEY, id: name(saga) }.into()
}

pub(super) fn claim(is_for_payments: bool) -> Command {
    let queue = Bytes::from(if is_for_payments { PAYMENTS } else { "" });
    Task::ClaimStep { key: KEY, lease_ms: LEASE_MS, is_tentative: false, queue }.into()
}

pub(super) fn claimed(reply: &Reply) -> Option<Option<Claimed>> {
    if *reply == Reply::Missing { Some(None) } else { Claimed::from_reply(reply).map(Some) }
}

pub(super) fn report(claim: &Claimed, ending: Ending) -> Command {
    let (key, id, token, reason) = (KEY, claim.id.clone(), claim.token, Bytes::new());
    Command::from(match ending {
        Ending::Done => Task::Done { key, id, token, result: Bytes::new() },
        Ending::Fail => Task::Postpone { key, id, token, next: Start::In(20), reason },
        Ending::Release => Task::Release { key, id, token, next: Start::In(300) },
    })
}

pub(super) fn audit() -> Command {
    let commands = (0..SAGAS).map(|saga| Task::Info { key: KEY, id: name(saga) }.into()).collect();
    Command::Guarded { versions: Vec::new(), commands }
}

pub(super) fn audited(reply: &Reply) -> Option<Vec<Info>> {
    let Reply::List(sagas) = reply else { return None };
    sagas.iter().filter(|saga| **saga != Reply::Missing).map(Info::from_reply).collect()
}

pub(super) fn is_open(saga: &Info) -> bool {
    matches!(saga.state, State::Waiting | State::Running)
}

impl Record {
    pub(super) fn check(&self, has_exact_clocks: bool) -> Result<(), String> {
        for (operation, claim) in self.claimed() {
            self.check_claim(operation, claim, has_exact_clocks)
                .map_err(|what| format!("{what}\n{operation:?}"))?;
        }
        for saga in self.ended() {
            self.check_end(saga).map_err(|what| format!("{what}\n{saga:?}"))?;
        }
        Ok(())
    }

    fn check_claim(
        &self,
        operation: &Operation<bool, Option<Claimed>>,
        claim: &Claimed,
        has_exact_clocks: bool,
    ) -> Result<(), &'static str> {
        let is_last = claim.step == STEPS[3];
        let mut reserved = self.done(&claim.id, STEPS[0], Action::Do);
        let may_have_slept =
            reserved.any(|it| it.began + Duration::from_millis(TIMER_MS - 1) <= operation.ended);
        let mut signals = self.signals.iter().filter(|it| Some(it.input) == named(&claim.id));
        let has_signal = signals.any(|it| it.may_be_accepted() && it.began <= operation.ended)
            && claim.results.get(2).is_some_and(|(_, data)| *data == claim.id);
        if !is_last && claim.step != STEPS[0] {
            Err("a worker has got a step that waits")
        } else if is_last != operation.input {
            Err("a worker has got a step of another step queue")
        } else if is_last && !has_signal {
            Err("a saga has gone on without its signal")
        } else if is_last && has_exact_clocks && !may_have_slept {
            Err("a saga has gone on before the end of its timer")
        } else {
            Ok(())
        }
    }

    fn check_end(&self, saga: &Info) -> Result<(), &'static str> {
        let is_own = |number: usize| Some(number) == named(&saga.id);
        let has_timed_out = saga.contents.as_ref().is_some_and(|it| it.results.len() == 2)
            && !self.cancels.iter().any(|it| is_own(it.input));
        let mut steps = self.claimed().map(|(_, claim)| claim).filter(|it| it.id == saga.id);
        if saga.state == State::Stuck {
            Err("a saga has given an undo up")
        } else if has_timed_out
            && self.signals.iter().any(|it| is_own(it.input) && it.is_accepted())
        {
            Err("a saga has lost its signal")
        } else if saga.state != State::Done
            && steps.any(|it| self.done(&saga.id, &it.step, Action::Undo).next().is_none())
        {
            Err("a step that a worker has had was not undone")
        } else {
            Ok(())
        }
    }

    pub(super) fn tally(&self) -> Vec<(&'static str, usize)> {
        let is_timed_out =
            |it: &&Info| it.contents.as_ref().is_some_and(|it| it.results.len() == 2);
        let is_late_undo = |(_, it): &(_, &Claimed)| it.action == Action::Undo && it.tries > TRIES;
        let released =
            self.reports.iter().filter(|it| it.input.1 == Ending::Release && it.is_accepted());
        vec![
            ("workflows done", self.ended().iter().filter(|it| it.state == State::Done).count()),
            ("workflows undone at their signal", self.ended().iter().filter(is_timed_out).count()),
            (
                "signals refused",
                self.signals.iter().filter(|it| it.answer() == Some(&false)).count(),
            ),
            ("undos beyond their tries", self.claimed().filter(is_late_undo).count()),
            ("steps given back", released.count()),
        ]
    }

    /// The sagas as the last audit has found them.
    fn ended(&self) -> &[Info] {
        self.audits.iter().rev().find_map(Operation::answer).map_or(&[], |sagas| sagas)
    }

    fn claimed(&self) -> impl Iterator<Item = (&Operation<bool, Option<Claimed>>, &Claimed)> {
        self.claims.iter().filter_map(|operation| Some((operation, operation.answer()?.as_ref()?)))
    }

    /// The reports that may have ended a step or an undo with success.
    fn done<'a>(
        &'a self,
        saga: &'a Bytes,
        step: impl AsRef<[u8]> + 'a,
        action: Action,
    ) -> impl Iterator<Item = &'a Operation<(Claimed, Ending), bool>> {
        self.reports.iter().filter(move |it| {
            let (claim, ending) = &it.input;
            (&claim.id, &claim.step[..], claim.action, *ending)
                == (saga, step.as_ref(), action, Ending::Done)
                && it.may_be_accepted()
        })
    }
}
