//! What a task can do from feature level 21 on: steps that wait, steps with their own rules, and undos that never give up.
//!
//! A step that waits is *parked*: no worker gets it. Like a lease, a wait ends at its own time, whenever that is noticed.

use bytes::Bytes;
use quorate_core::Mutants;

use super::history::Ending;
use super::life::Life;
use super::{Action, Plan, STEP_BYTES_MAX, Start, State, TaskRefusal};
use crate::command::UnixMillis;

/// The most bytes of a signal's data.
pub const SIGNAL_BYTES_MAX: usize = 64 << 10;
/// The most step queues that the sagas of one queue name.
pub const STEP_QUEUES_MAX: usize = 32;
/// An undo *has failed for long* after so many failed tries, or if it fails so many milliseconds after it became due.
const LONG_FAILURE_TRIES: u32 = 10;
const LONG_FAILURE_MS: u64 = 600_000;

const TIMED_OUT: &str = "the signal has not come in time";

/// The part of a task's plan that needs feature level 21. With the default, a task follows the earlier rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Workflow {
    /// One for each of [`Plan::steps`], or none.
    pub steps: Vec<StepRules>,
    /// Each pause after a failed try is shortened by a random share, up to so many percent.
    pub jitter_percent: u32,
    /// Whether an undo is tried until it succeeds, whatever [`Plan::tries`] says.
    pub has_endless_undos: bool,
}

/// How one step of a saga is run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StepRules {
    /// How often it is tried, in place of [`Plan::tries`]. That does not concern its undo.
    pub tries: Option<u32>,
    /// Only claims that name this *step queue* get the step and its undo. Empty for the claims that name none.
    pub queue: Bytes,
    /// A step that waits has no worker and no undo.
    pub wait: Option<Wait>,
}

/// What a step waits for, and how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// What it waits for.
    pub awaited: Awaited,
    /// When it ends without a signal. A duration counts from the beginning of the step.
    pub end: Start,
}

/// What a step waits for. A signal has the name of its step, and its data is the step's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// Only the end of the wait.
    Time,
    /// A signal. Without it the saga is undone.
    Signal,
    /// A signal. Without it the saga goes on.
    OptionalSignal,
}

/// A task's [`Workflow`], and how far the task has come in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Flow {
    pub(crate) workflow: Workflow,
    /// A bit for each step whose signal has come.
    pub(crate) signals: u32,
    /// When the present step or undo became due.
    pub(crate) began: UnixMillis,
    /// Whether a worker has given it back. That used no try, but the step may have happened.
    pub(crate) was_released: bool,
    /// Whether it is an undo that has failed for long.
    pub(crate) has_failed_for_long: bool,
}

impl Workflow {
    /// Whether it is within all limits, and fits a plan.
    pub(crate) fn is_valid(&self, plan: &Plan) -> bool {
        let is_valid = |step: &StepRules| {
            step.tries != Some(0)
                && step.queue.len() <= STEP_BYTES_MAX
                && step.wait.is_none_or(|wait| wait.end.is_valid())
        };
        self.jitter_percent <= 100
            && (self.steps.is_empty() || self.steps.len() == plan.steps.len())
            && self.steps.iter().all(is_valid)
            && (plan.schedule.is_none() || self.may_be_periodic())
    }

    /// A signal would not say which period it is for. And only a claim makes one run of the periods that were missed.
    pub fn may_be_periodic(&self) -> bool {
        self.steps.first().is_none_or(|first| first.wait.is_none())
            && !self.steps.iter().any(StepRules::takes_a_signal)
    }

    /// Whether it has only what a saga gets without asking. Below feature level 21 such a saga is added without it.
    pub(crate) fn is_implied(&self) -> bool {
        self.jitter_percent == 0 && self.steps.iter().all(|step| *step == StepRules::default())
    }
}

impl Flow {
    /// That of a task which has had none so far.
    pub(crate) fn beginning(now: UnixMillis) -> Flow {
        Flow { began: now, ..Flow::default() }
    }
}

impl StepRules {
    fn takes_a_signal(&self) -> bool {
        self.wait.is_some_and(|wait| wait.awaited != Awaited::Time)
    }
}

impl Life {
    /// Takes the steps that wait up to a time. Such a step has no try until its wait begins, and then one.
    pub(super) fn pass_waits(&mut self, now: UnixMillis, mutants: Mutants) {
        while let Some(wait) = self.present_wait().filter(|_| self.until <= now) {
            let at = self.until;
            if self.has_signal(self.step) {
                self.succeed(at, mutants);
            } else if self.tries == 0 {
                let length = wait.end.time_from(at).0.saturating_sub(at.0);
                let length = if mutants.has("ends_a_wait_early") { length / 8 } else { length };
                self.tries = 1;
                self.enter(State::Waiting, at, length);
            } else if wait.awaited == Awaited::Signal && !mutants.has("goes_on_without_its_signal")
            {
                self.reason = Some(TIMED_OUT.into());
                self.turn_back(at, mutants);
            } else {
                self.succeed(at, mutants);
            }
        }
    }

    /// Takes the signal with a name. Returns the number of its step, or none if it has come before.
    pub(crate) fn signal(
        &mut self,
        now: UnixMillis,
        name: &[u8],
        mutants: Mutants,
    ) -> Result<Option<u32>, TaskRefusal> {
        let step = (0..).zip(&self.plan.steps).find(|(_, it)| *it == name).map(|(step, _)| step);
        let step = step.filter(|step| self.rules_of(*step).is_some_and(StepRules::takes_a_signal));
        let step = step.ok_or(TaskRefusal::NoSuchSignal)?;
        if self.has_signal(step) {
            return Ok(None);
        }
        let goes_forward = self.action == Action::Do && !self.is_cancelled;
        if !goes_forward || self.state.is_finished() || step < self.step {
            return Err(TaskRefusal::SignalTooLate);
        }
        if step == self.step || !mutants.has("forgets_an_early_signal") {
            self.flow.get_or_insert_default().signals |= 1 << step;
        }
        if step == self.step && self.tries > 0 {
            self.enter(State::Waiting, now, 0);
            self.pass_waits(now, mutants);
        }
        Ok(Some(step))
    }

    /// The wait of the present step, unless the task has finished.
    pub(crate) fn present_wait(&self) -> Option<Wait> {
        self.wait_of(self.step).filter(|_| self.state == State::Waiting)
    }

    pub(crate) fn wait_of(&self, step: u32) -> Option<Wait> {
        self.rules_of(step)?.wait
    }

    /// The number of the first step that a worker runs.
    pub(crate) fn first_worked_step(&self) -> u32 {
        (0..self.plan.last_step()).take_while(|step| self.wait_of(*step).is_some()).count() as u32
    }

    pub(crate) fn has_signal(&self, step: u32) -> bool {
        self.signals().checked_shr(step).is_some_and(|bits| bits & 1 == 1)
    }

    pub(crate) fn signals(&self) -> u32 {
        self.flow.as_ref().map_or(0, |flow| flow.signals)
    }

    /// The step queue of the present step; empty if it has none.
    pub(crate) fn step_queue(&self) -> Bytes {
        self.rules_of(self.step).map(|step| step.queue.clone()).unwrap_or_default()
    }

    /// The step queues of all steps that have one.
    pub(crate) fn step_queues(&self) -> impl Iterator<Item = &Bytes> {
        let steps = self.flow.iter().flat_map(|flow| &flow.workflow.steps);
        steps.map(|step| &step.queue).filter(|queue| !queue.is_empty())
    }

    /// Whether another task has the same steps, of which the same ones wait.
    pub(crate) fn has_steps_of(&self, other: &Life) -> bool {
        let is_alike = |step| self.wait_of(step).is_some() == other.wait_of(step).is_some();
        self.plan.steps == other.plan.steps && (0..=self.plan.last_step()).all(is_alike)
    }

    pub(super) fn is_endless_undo(&self) -> bool {
        self.action == Action::Undo
            && self.flow.as_ref().is_some_and(|flow| flow.workflow.has_endless_undos)
    }

    pub(super) fn has_tries_left(&self, mutants: Mutants) -> bool {
        let own = self.rules_of(self.step).and_then(|step| step.tries);
        (self.is_endless_undo() && !mutants.has("gives_up_an_endless_undo"))
            || self.tries < own.filter(|_| self.action == Action::Do).unwrap_or(self.plan.tries)
    }

    /// Takes note that a try has failed, and that another follows.
    pub(super) fn note_failure(&mut self, now: UnixMillis) {
        if let Some(flow) = self.flow.as_mut().filter(|_| self.action == Action::Undo) {
            flow.has_failed_for_long |=
                self.tries >= LONG_FAILURE_TRIES || flow.began.after(LONG_FAILURE_MS) <= now;
        }
    }

    /// Since when the present undo is due, if it has failed for long and is still being tried.
    pub(crate) fn failing_since(&self) -> Option<UnixMillis> {
        let is_tried = matches!(self.state, State::Waiting | State::Running);
        self.flow
            .as_ref()
            .filter(|flow| flow.has_failed_for_long && is_tried)
            .map(|flow| flow.began)
    }

    /// Shortens a pause by its jitter. All replicas must draw the same number, so it comes from the token.
    pub(super) fn with_jitter(&self, pause_ms: u64) -> u64 {
        let percent = self.flow.as_ref().map_or(0, |flow| flow.workflow.jitter_percent);
        let range = u128::from(pause_ms) * u128::from(percent) / 100;
        pause_ms - ((range * u128::from(crate::store::mix(self.token))) >> 64) as u64
    }

    /// Whether the flow of a task from a client agrees with its other parts.
    pub(crate) fn has_sound_flow(&self) -> bool {
        let takes_a_signal = |step| self.rules_of(step).is_some_and(StepRules::takes_a_signal);
        let is_parked = self.state == State::Waiting && self.action == Action::Do;
        let was_released =
            self.details.history.tries.iter().any(|it| it.ending == Ending::Released);
        self.flow.as_ref().map_or(!was_released, |flow| flow.workflow.is_valid(&self.plan))
            && (0..u32::BITS).all(|step| !self.has_signal(step) || takes_a_signal(step))
            && (self.wait_of(self.step).is_none() || is_parked || self.state.is_finished())
            && (self.failing_since().is_none() || self.action == Action::Undo)
    }

    fn rules_of(&self, step: u32) -> Option<&StepRules> {
        self.flow.as_ref()?.workflow.steps.get(step as usize)
    }
}
