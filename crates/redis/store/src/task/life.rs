//! The life of one task: a state machine that knows nothing of storage.
//!
//! Source: Garcia-Molina and Salem, "Sagas", 1987, for the backward recovery.
//!
//! ```text
//!            claim             the last step is done
//!  waiting ---------> running ------------------------> done
//!     ^                 |  |   the first step is undone
//!     |                 |  +--------------------------> undone
//!     +-----------------+  |   no tries left
//!     the next try, step,  +--------------------------> dead (a plain task), stuck (an undo)
//!     undo or period
//! ```
//!
//! A *run* is one pass through the steps, and back if one fails. A periodic task has a run for each period, and waits for the
//! next period where another task would be done, dead or undone.
//!
//! Time changes a task too, without a command. So each use begins with [`Life::advance_to`].

use bytes::Bytes;
use quorate_core::Mutants;

use super::history::{Ending, History, Try};
use super::workflow::Flow;
use super::{
    Action, BACKOFF_MS_MAX, Options, PRIORITY_MAX, Plan, Schedule, Start, State, TaskRefusal,
    UNDO_BACKOFF_MS_MAX, Wait, Zone,
};
use crate::command::UnixMillis;

/// A change that lies further than this in the future was made by a wrong clock. A smaller error only delays a task, while a
/// correction could repeat a period.
pub(crate) const AHEAD_MS_MAX: u64 = 60_000;

const LEASE_ENDED: &str = "the lease has ended";
const CANCELLED: &str = "the saga was cancelled";

/// All that changes in a task, and its plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Life {
    pub(crate) plan: Plan,
    pub(crate) state: State,
    /// The number of the present step, from 0.
    pub(crate) step: u32,
    pub(crate) action: Action,
    /// How many tries of this step and action have begun.
    pub(crate) tries: u32,
    /// How many steps of this run are done, even if they were undone since.
    pub(crate) steps_done: u32,
    /// The time that this run stands for.
    pub(crate) due: UnixMillis,
    /// When a waiting task can be claimed, a wait or a lease ends, or a finished task is forgotten. Else when the state began.
    pub(crate) until: UnixMillis,
    /// The time from which `until` was counted.
    pub(crate) changed_at: UnixMillis,
    /// The token of the latest claim.
    pub(crate) token: u64,
    /// How many periods have ended.
    pub(crate) runs: u64,
    pub(crate) failed_runs: u64,
    /// The reason of the latest failed try.
    pub(crate) reason: Option<Bytes>,
    /// Whether a run has succeeded.
    pub(crate) has_result: bool,
    /// Whether the latest lease has run out.
    pub(crate) has_timed_out: bool,
    /// Whether this run is the last, whatever the schedule says.
    pub(crate) is_cancelled: bool,
    /// Whether the client has named the first due time, so that it did not come from the shard's clock.
    pub(crate) has_fixed_start: bool,
    /// Whether it follows the rules of feature level 19. Only then are its `details` stored.
    pub(crate) is_managed: bool,
    pub(crate) details: Details,
    /// None if it follows the rules from before feature level 21. Only a managed task has one.
    pub(crate) flow: Option<Flow>,
}

/// What only a task in a managed queue has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Details {
    pub(crate) priority: u32,
    pub(crate) zone: Zone,
    /// The first period of a schedule that was replaced during this run.
    pub(crate) next_due: Option<UnixMillis>,
    /// The time of the latest claim.
    pub(crate) claimed_at: UnixMillis,
    /// Whether the worker has yet to show that the latest claim has reached it.
    pub(crate) is_tentative: bool,
    /// Why the saga last began to be undone.
    pub(crate) undo_reason: Option<Bytes>,
    pub(crate) history: History,
}

impl Life {
    /// A task that waits for its first run. None if its schedule has no period from its start on.
    pub(crate) fn new(
        now: UnixMillis,
        start: Start,
        plan: Plan,
        options: &Options,
    ) -> Option<Life> {
        let (priority, zone) = (options.priority, options.zone.clone());
        let earliest = start.time_from(now);
        let due =
            plan.schedule.map_or(Some(earliest), |schedule| schedule.first(&zone, earliest))?;
        Some(Life {
            plan,
            state: State::Waiting,
            step: 0,
            action: Action::Do,
            tries: 0,
            steps_done: 0,
            due,
            until: due.max(now),
            changed_at: now,
            token: 0,
            runs: 0,
            failed_runs: 0,
            reason: None,
            has_result: false,
            has_timed_out: false,
            is_cancelled: false,
            has_fixed_start: matches!(start, Start::At(_)),
            is_managed: false,
            details: Details { priority, zone, ..Details::default() },
            flow: None,
        })
    }

    /// Applies what time has done. A lease fails at its own end, so the outcome does not depend on when that is noticed.
    pub(crate) fn advance_to(&mut self, now: UnixMillis, mutants: Mutants) {
        if self.changed_at > now.after(AHEAD_MS_MAX) {
            self.rewind(now);
        }
        if self.state == State::Running && self.until <= now {
            if self.details.is_tentative {
                self.tries = self.tries.saturating_sub(1);
                self.enter(State::Waiting, self.until, 0);
            } else {
                self.end_try(self.until, Ending::Expired, LEASE_ENDED.into(), mutants);
            }
            self.has_timed_out = true;
        }
        self.pass_waits(now, mutants);
    }

    /// Whether it has finished so long ago that its id is free.
    pub(crate) fn is_forgotten(&self, now: UnixMillis) -> bool {
        let has_finished_meanwhile = || {
            let mut later = self.clone();
            later.pass_waits(now, Mutants::NONE);
            later.state.is_finished() && later.until <= now
        };
        self.until <= now
            && (self.state.is_finished()
                || (self.present_wait().is_some() && has_finished_meanwhile()))
    }

    /// Begins a try of a task that is due.
    pub(crate) fn claim(&mut self, now: UnixMillis, token: u64, lease_ms: u32, is_tentative: bool) {
        if let Some(schedule) = self.plan.schedule.filter(|_| !self.has_begun()) {
            // Missed periods become this one run.
            let first = self.details.next_due.take_if(|next| *next <= now).unwrap_or(self.due);
            self.due = schedule.latest(&self.details.zone, first, now);
        }
        (self.token, self.has_timed_out) = (token, false);
        (self.details.claimed_at, self.details.is_tentative) = (now, is_tentative);
        self.tries = self.tries.saturating_add(1);
        self.enter(State::Running, now, lease_ms.into());
    }

    /// Refuses any token but that of a lease that has not ended. `extend` and `end_try` need this check.
    pub(crate) fn check(&self, token: u64, mutants: Mutants) -> Result<(), TaskRefusal> {
        match self.state {
            State::Running | State::Waiting if mutants.has("takes_a_stale_token") => Ok(()),
            _ if token != self.token || token == 0 => Err(TaskRefusal::OtherToken),
            State::Running => Ok(()),
            _ if self.has_timed_out => Err(TaskRefusal::LeaseEnded),
            state => Err(TaskRefusal::TryEnded(state)),
        }
    }

    /// Never shortens the lease, so that a command that arrives late does no harm.
    pub(crate) fn extend(&mut self, now: UnixMillis, lease_ms: u32) -> Result<(), TaskRefusal> {
        if self.awaits_undo() {
            return Err(TaskRefusal::Cancelling);
        }
        (self.until, self.changed_at) = (self.until.max(now.after(lease_ms.into())), now);
        self.details.is_tentative = false;
        Ok(())
    }

    /// Ends the present try, and adds it to the history.
    pub(crate) fn end_try(
        &mut self,
        now: UnixMillis,
        ending: Ending,
        reason: Bytes,
        mutants: Mutants,
    ) {
        let (step, action, number) = (self.step_name(mutants), self.action, self.tries);
        match ending {
            Ending::Done { .. } => self.succeed(now, mutants),
            Ending::Failed { is_final, .. } => self.fail(now, is_final, reason.clone(), mutants),
            Ending::Expired => self.fail(now, false, reason.clone(), mutants),
            Ending::Cancelled => self.enter(State::Cancelled, now, self.plan.keep_ms),
            Ending::Released => self.release(now, mutants),
        }
        self.pass_waits(now, mutants);
        let (token, began, state) = (self.token, self.details.claimed_at, self.state);
        self.details.history.push(Try {
            token,
            step,
            action,
            number,
            began,
            ended: now,
            ending,
            reason,
            state,
        });
    }

    /// Sets the time of the next try, if the last one has left the task waiting for that.
    pub(crate) fn postpone(&mut self, now: UnixMillis, next: Start) {
        if self.state == State::Waiting && self.was_tried() {
            self.until = next.time_from(now).max(now);
        }
    }

    /// Ends the present try as if it had not begun, except that its step may have happened.
    fn release(&mut self, now: UnixMillis, mutants: Mutants) {
        self.flow.get_or_insert(Flow::beginning(now)).was_released =
            !mutants.has("forgets_a_released_step");
        if self.awaits_undo() {
            return self.turn_back(now, mutants);
        }
        self.tries = self.tries.saturating_sub(1);
        self.enter(State::Waiting, now, 0);
    }

    /// Ends the present try or wait, which has done or undone its step.
    pub(super) fn succeed(&mut self, now: UnixMillis, mutants: Mutants) {
        match self.action {
            Action::Do if self.awaits_undo() => {
                // The undo gets the step's result. That of a last step has overwritten the result of the run before.
                self.steps_done = self.step + 1;
                self.has_result &= self.step < self.plan.last_step();
                self.turn_back(now, mutants);
            }
            Action::Do if self.step < self.plan.last_step() => {
                self.steps_done = self.step + 1;
                self.begin_step(now, self.step + 1, Action::Do);
            }
            Action::Do => {
                (self.steps_done, self.has_result) = (self.step + 1, true);
                self.end_run(now, State::Done, mutants);
            }
            Action::Undo => self.undo_earlier_steps(now, mutants),
        }
    }

    /// Ends the present try, whose outcome may be unknown.
    fn fail(&mut self, now: UnixMillis, is_final: bool, why: Bytes, mutants: Mutants) {
        self.reason = Some(why);
        match self.action {
            _ if !is_final && self.has_tries_left(mutants) && !self.awaits_undo() => {
                self.note_failure(now);
                self.enter(State::Waiting, now, self.backoff_ms());
            }
            Action::Do if self.plan.steps.is_empty() => self.end_run(now, State::Dead, mutants),
            Action::Do => self.turn_back(now, mutants),
            Action::Undo => self.enter(State::Stuck, now, 0),
        }
    }

    /// Ends the task and its schedule. A saga that has begun is undone first, unless it is stuck.
    pub(crate) fn cancel(&mut self, now: UnixMillis, mutants: Mutants) -> Result<(), TaskRefusal> {
        if self.state.is_finished() {
            return Err(TaskRefusal::NotCancellable(self.state));
        }
        self.is_cancelled = true;
        let is_running = self.state == State::Running;
        if self.plan.steps.is_empty() && is_running {
            self.end_try(now, Ending::Cancelled, Bytes::new(), mutants);
        } else if !self.is_begun_saga() || self.state == State::Stuck {
            self.enter(State::Cancelled, now, self.plan.keep_ms);
        } else if is_running && self.awaits_undo() && !mutants.has("undoes_a_running_step") {
            // The worker keeps its lease. However that ends, the step is undone.
            self.details.is_tentative = false;
        } else if self.action == Action::Do {
            self.turn_back(now, mutants);
        }
        Ok(())
    }

    /// Ends the task and its schedule now. Nothing more is undone.
    pub(crate) fn give_up(&mut self, now: UnixMillis, mutants: Mutants) -> Result<(), TaskRefusal> {
        if self.state.is_finished() {
            return Err(TaskRefusal::NotCancellable(self.state));
        }
        self.is_cancelled = true;
        match self.state {
            State::Running => self.end_try(now, Ending::Cancelled, Bytes::new(), mutants),
            _ => self.enter(State::Cancelled, now, self.plan.keep_ms),
        }
        Ok(())
    }

    /// Gives all tries again to a step that has run out of them, or to an undo that has failed for long.
    pub(crate) fn retry(&mut self, now: UnixMillis) -> Result<(), TaskRefusal> {
        if !matches!(self.state, State::Dead | State::Stuck) && self.failing_since().is_none() {
            return Err(TaskRefusal::NotRetriable(self.state));
        }
        let lease = (self.state == State::Running).then_some(self.until);
        self.begin_step(now, self.step, self.action);
        if let Some(until) = lease {
            (self.state, self.tries, self.until) = (State::Running, 1, until);
        }
        Ok(())
    }

    /// Whether it has a schedule that has not ended.
    pub(crate) fn is_periodic(&self) -> bool {
        self.plan.schedule.is_some()
            && !self.is_cancelled
            && !self.state.is_finished()
            && self.state != State::Dead
    }

    /// Takes the plan of a new task. Both are periodic, and they have the same steps if a run has begun. That run goes on.
    pub(crate) fn reschedule(&mut self, now: UnixMillis, start: Start, new: Life) {
        let after_now = |period| new.plan.schedule?.next(&new.details.zone, period, now);
        let known = self.details.next_due.unwrap_or(self.due);
        let is_in_phase = match start {
            Start::In(ms) => ms == 0,
            Start::At(time) => time <= now && after_now(time) == after_now(known),
        };
        // A program may define its schedules at each start. That must neither repeat nor drop a period. A future period of a
        // cron expression is computed again, because the zone may have new rules.
        let keeps_periods = self.plan.schedule == new.plan.schedule
            && self.details.zone.name == new.details.zone.name
            && is_in_phase
            && (known <= now || matches!(new.plan.schedule, Some(Schedule::Every(_))));
        if !keeps_periods {
            let may_repeat = new.due <= now && (self.runs > 0 || self.has_begun());
            let first = after_now(new.due).filter(|_| may_repeat).unwrap_or(new.due);
            if self.has_begun() {
                self.details.next_due = Some(first);
            } else {
                (self.due, self.until, self.changed_at) = (first, first.max(now), now);
                (self.details.next_due, self.has_fixed_start) = (None, new.has_fixed_start);
            }
        }
        (self.details.priority, self.details.zone) = (new.details.priority, new.details.zone);
        self.plan = new.plan;
        if self.flow.is_some() || new.flow.is_some() {
            self.flow.get_or_insert(Flow::beginning(now)).workflow =
                new.flow.unwrap_or_default().workflow;
        }
    }

    /// The period of the next run that has not begun.
    pub(crate) fn next_run(&self, now: UnixMillis) -> Option<UnixMillis> {
        let next = if self.has_begun() { self.next_period(now) } else { Some(self.due) };
        next.filter(|_| self.is_periodic())
    }

    /// Whether a worker has it, or it is a saga with steps that are neither finished nor undone.
    pub(crate) fn is_in_progress(&self) -> bool {
        self.state == State::Running || (self.is_begun_saga() && !self.state.is_finished())
    }

    /// A waiting task in a higher lane is claimed first. A saga that has begun holds resources, so it goes before all others.
    pub(crate) fn lane(&self) -> u32 {
        match self.is_managed && self.state == State::Waiting {
            true => self
                .details
                .priority
                .saturating_add(u32::from(self.is_begun_saga()) * (PRIORITY_MAX + 1)),
            false => 0,
        }
    }

    /// The name of the present step; empty for a plain task.
    pub(crate) fn step_name(&self, mutants: Mutants) -> Bytes {
        let step = match self.action {
            Action::Undo if mutants.has("undoes_in_forward_order") => {
                self.steps_done.saturating_sub(self.step)
            }
            _ => self.step,
        };
        self.plan.steps.get(step as usize).cloned().unwrap_or_default()
    }

    /// Whether a step has a result, or the signal that will become its result.
    pub(crate) fn has_result_of(&self, step: u32) -> bool {
        step < self.steps_done
            || (step == self.plan.last_step() && self.has_result)
            || self.has_signal(step)
    }

    /// Whether a worker has had any step of this run, or its first wait has begun.
    pub(crate) fn has_begun(&self) -> bool {
        self.step > 0 || self.tries > 0 || self.was_tried() || self.action == Action::Undo
    }

    /// Whether a worker has had the present step or undo.
    fn was_tried(&self) -> bool {
        (self.tries > 0 && self.wait_of(self.step).is_none())
            || self.flow.as_ref().is_some_and(|flow| flow.was_released)
    }

    pub(crate) fn is_begun_saga(&self) -> bool {
        !self.plan.steps.is_empty() && self.has_begun()
    }

    /// Whether the saga was cancelled during the present try.
    fn awaits_undo(&self) -> bool {
        self.is_managed && self.is_cancelled && self.action == Action::Do
    }

    /// The period after that of this run.
    fn next_period(&self, now: UnixMillis) -> Option<UnixMillis> {
        let last = if self.due > now.after(AHEAD_MS_MAX) { now } else { self.due };
        let schedule = self.plan.schedule.filter(|_| !self.is_cancelled)?;
        self.details.next_due.or_else(|| schedule.next(&self.details.zone, self.due, last))
    }

    /// Begins to undo a saga. A step that was ever tried may have happened, so it is undone too.
    pub(super) fn turn_back(&mut self, now: UnixMillis, mutants: Mutants) {
        self.details.undo_reason =
            if self.is_cancelled { Some(CANCELLED.into()) } else { self.reason.clone() };
        if self.was_tried() && !mutants.has("skips_the_undo_of_a_failed_step") {
            self.begin_step(now, self.step, Action::Undo);
        } else {
            self.undo_earlier_steps(now, mutants);
        }
    }

    fn undo_earlier_steps(&mut self, now: UnixMillis, mutants: Mutants) {
        match (0..self.step).rfind(|earlier| self.wait_of(*earlier).is_none()) {
            Some(earlier) => self.begin_step(now, earlier, Action::Undo),
            None => self.end_run(now, State::Undone, mutants),
        }
    }

    fn begin_step(&mut self, now: UnixMillis, step: u32, action: Action) {
        (self.step, self.action, self.tries) = (step, action, 0);
        if let Some(flow) = &mut self.flow {
            (flow.began, flow.was_released, flow.has_failed_for_long) = (now, false, false);
        }
        self.enter(State::Waiting, now, 0);
    }

    /// Gives a task its last state, or lets it wait for the next period.
    fn end_run(&mut self, now: UnixMillis, outcome: State, mutants: Mutants) {
        if self.plan.schedule.is_some() {
            self.runs = self.runs.saturating_add(1);
            self.failed_runs = self.failed_runs.saturating_add(u64::from(outcome != State::Done));
        }
        match self.next_period(now) {
            Some(next) => {
                if !(mutants.has("repeats_a_period") && self.runs % 2 == 1) {
                    self.due = next;
                }
                (self.steps_done, self.details.next_due) = (0, None);
                self.begin_step(now, 0, Action::Do);
                self.until = self.due.max(now);
            }
            None if outcome.is_finished() => self.enter(outcome, now, self.plan.keep_ms),
            None => self.enter(outcome, now, 0),
        }
    }

    pub(super) fn enter(&mut self, state: State, now: UnixMillis, for_ms: u64) {
        (self.state, self.changed_at, self.until) = (state, now, now.after(for_ms));
    }

    /// The pause after the present try.
    fn backoff_ms(&self) -> u64 {
        let doubled = 2_u64.saturating_pow(self.tries.saturating_sub(1));
        // An undo that never gives up must slow down, or it would take all claims during an outage.
        let first = self.plan.backoff_ms.max(self.is_endless_undo().into());
        let longest = if self.is_endless_undo() { UNDO_BACKOFF_MS_MAX } else { BACKOFF_MS_MAX };
        self.with_jitter(first.saturating_mul(doubled).min(longest.max(first)))
    }

    /// The shard's time was in the future at the last change. The pause or the lease begins again now.
    fn rewind(&mut self, now: UnixMillis) {
        let length = self.until.0.saturating_sub(self.changed_at.0);
        self.enter(self.state, now, length);
        self.details.next_due = None;
        if let Some(flow) = &mut self.flow {
            flow.began = flow.began.min(now);
        }
        if let Some(Wait { end: Start::At(end), .. }) =
            self.present_wait().filter(|_| self.tries > 0)
        {
            self.until = end.max(now);
        }
        if self.state == State::Waiting && !self.has_begun() {
            self.due = match self.plan.schedule {
                _ if self.runs == 0 && self.has_fixed_start => self.due,
                Some(schedule) if self.runs > 0 || matches!(schedule, Schedule::Cron(_)) => {
                    schedule.next(&self.details.zone, self.due, now).unwrap_or(self.due)
                }
                _ => self.until,
            };
            self.until = self.due.max(now);
        }
    }
}
