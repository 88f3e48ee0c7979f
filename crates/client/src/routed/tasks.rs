//! Tasks and sagas: a queue with delays, schedules, leases, retries and compensation.
//!
//! Begin with [`RedisClient::queue`]. `docs/services/tasks.md` has the guarantees.

mod management;
mod steps;
mod worker;
mod workflows;

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_core::lock;
use quorate_resp_client::Resp3Value as Value;

use super::command::Cmd;
use super::replies::{
    Fields, bytes, list, number, ok, optional, optional_bytes, pairs, parsed, tuple,
};
use super::request::{BLOCK_MAX, Request};
use super::{RedisClient, ServiceError, Transaction};
use crate::client::Repeat;
use crate::error::Outcome;
pub use management::{QueueStats, Rate};
pub use steps::{Step, StepRules};
pub use worker::{Failure, Job, Worker};

/// An id that is kept for less may be forgotten between two attempts to add its task.
const KEEP_OF_REPEATS_MIN: Duration = Duration::from_secs(600);

/// The pause before a claim is confirmed again.
const CONFIRM_PAUSE: Duration = Duration::from_millis(200);
/// For how long plain claims are made after `CONFIRM` was refused. Each refusal costs the pauses of several attempts.
const PLAIN_CLAIMS_FOR: Duration = Duration::from_secs(60);

/// A task to be added. Begin with [`Task::new`], and set fields. A field that is none has the cluster's default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Task {
    /// Unique in its queue. A repeat is known by it.
    pub id: Bytes,
    /// What its workers get.
    pub payload: Bytes,
    /// When it is first due.
    pub start: Option<Start>,
    /// When it is due again.
    pub schedule: Option<Schedule>,
    /// The tries of each step, in each direction. Without a number, an undo is tried until it succeeds.
    pub tries: Option<u32>,
    /// The pause after the first failed try. It doubles with each further one.
    pub backoff: Option<Duration>,
    /// How long its id is known after it has finished.
    pub keep: Option<Duration>,
    /// The names of its steps, which make it a saga.
    pub steps: Vec<Bytes>,
    /// From 0 to 9. A task with a higher priority is claimed first.
    pub priority: Option<u32>,
    /// The time zone of [`Schedule::Cron`], such as `Europe/Berlin`.
    pub time_zone: Option<String>,
    /// Whether it replaces a known task with its id. Such an addition is not repeated after an unknown outcome.
    pub replaces: bool,
    /// Each pause after a failed try is shortened by a random share, up to so many percent.
    pub jitter: Option<u32>,
    /// The rules of the steps, in their order. See [`Task::with_steps`].
    pub step_rules: Vec<StepRules>,
}

/// When a task is due, or a wait ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At this time of the cluster.
    At(SystemTime),
    /// After this delay.
    In(Duration),
}

/// When a periodic task is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Schedule {
    /// At this interval.
    Every(Duration),
    /// By a cron expression of five fields, in UTC or in [`Task::time_zone`].
    Cron(String),
}

/// The state of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum State {
    /// It is due now or later, also between steps, tries and periods.
    Waiting,
    /// A worker has its lease.
    Running,
    /// All its steps are done.
    Done,
    /// It is no saga, and has no tries left.
    Dead,
    /// It is a saga whose begun steps were all undone.
    Undone,
    /// It is a saga with an undo that has no tries left.
    Stuck,
    /// An operator has given it up.
    Cancelled,
}

/// What a worker is to do with a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Execute it.
    Do,
    /// Compensate it. It may not have happened.
    Undo,
}

/// The present or next try of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Work {
    /// The task's id.
    pub id: Bytes,
    /// The step; empty unless the task is a saga.
    pub step: Bytes,
    /// What is done with the step.
    pub action: Action,
    /// The number of the try, from 1 on.
    pub attempt: u64,
    /// When it is due, in milliseconds since 1970. For a periodic task this is the period that the run stands for.
    pub due_ms: u64,
    /// The task's payload; empty in a [list](Queue::list).
    pub payload: Bytes,
    /// The steps that are done, with their results; empty in a list.
    pub results: Vec<(Bytes, Bytes)>,
}

/// A lease on one try of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Claim {
    /// What is to be done.
    pub work: Work,
    /// The fencing token, which rises with each claim.
    pub token: u64,
    /// When the claim was asked for. The lease began no earlier.
    pub asked_at: Instant,
}

/// What a queue knows of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Info {
    /// Its state.
    pub state: State,
    /// Where it stands.
    pub work: Work,
    /// When a waiting task can be claimed, a lease ends, or a finished task is forgotten, in milliseconds since 1970. None
    /// for a dead or stuck task.
    pub until_ms: Option<u64>,
    /// Its result, if it has one.
    pub result: Option<Bytes>,
    /// Why its last try has failed.
    pub reason: Option<Bytes>,
    /// How many periods it has finished.
    pub runs: u64,
    /// How many of those have failed.
    pub failed_runs: u64,
    /// See [`Task::priority`].
    pub priority: u64,
    /// Its schedule, if it is periodic.
    pub schedule: Option<Schedule>,
    /// See [`Task::time_zone`].
    pub time_zone: Option<String>,
    /// When the next run of a periodic task is due, in milliseconds since 1970.
    pub next_run_ms: Option<u64>,
    /// Why a saga last began to be undone.
    pub undo_reason: Option<Bytes>,
    /// Its latest tries that have ended, the oldest first; empty in a [list](Queue::list).
    pub history: Vec<EndedTry>,
    /// `time` or `signal`, if its step waits for that.
    pub waits_for: Option<String>,
    /// The step queue of its step.
    pub step_queue: Option<Bytes>,
    /// Since when its undo is due, in milliseconds since 1970, if that has failed for long and is still being tried.
    pub failing_since_ms: Option<u64>,
}

/// A try in the history of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EndedTry {
    /// The step; empty unless the task is a saga.
    pub step: Bytes,
    /// What was to be done with the step.
    pub action: Action,
    /// The number of the try, from 1 on.
    pub attempt: u64,
    /// When it was claimed, in milliseconds since 1970.
    pub began_ms: u64,
    /// When it has ended.
    pub ended_ms: u64,
    /// `done`, `failed`, `expired`, `released` or `cancelled`.
    pub outcome: String,
    /// The first 256 bytes of the reason for a failure.
    pub reason: Bytes,
}

/// Some tasks of one state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The tasks.
    pub tasks: Vec<Info>,
    /// The cursor of the next page, unless this is the last.
    pub next: Option<Bytes>,
}

/// A queue of tasks. Cheap to clone.
#[derive(Clone)]
pub struct Queue {
    client: RedisClient,
    key: Bytes,
    step_queue: Option<Bytes>,
    /// When the cluster has last refused a claim with confirmation as unknown.
    refused_at: Arc<Mutex<Option<Instant>>>,
}

/// A text that names no [`State`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write one of {}", State::ALL.map(State::name).join(", "))]
pub struct UnknownState;

impl Task {
    /// A task that is due now.
    pub fn new(id: impl Into<Bytes>, payload: impl Into<Bytes>) -> Self {
        Task { id: id.into(), payload: payload.into(), ..Task::default() }
    }

    fn repeat(&self) -> Repeat {
        match self.keep {
            _ if self.replaces => Repeat::OnlyIfItDidNotHappen,
            Some(keep) if keep < KEEP_OF_REPEATS_MIN => Repeat::OnlyIfItDidNotHappen,
            _ => Repeat::Idempotent,
        }
    }
}

impl State {
    /// All states.
    pub const ALL: [State; 7] = [
        State::Waiting,
        State::Running,
        State::Done,
        State::Dead,
        State::Undone,
        State::Stuck,
        State::Cancelled,
    ];

    /// Its name in commands.
    pub fn name(self) -> &'static str {
        match self {
            State::Waiting => "waiting",
            State::Running => "running",
            State::Done => "done",
            State::Dead => "dead",
            State::Undone => "undone",
            State::Stuck => "stuck",
            State::Cancelled => "cancelled",
        }
    }
}

impl Action {
    /// `do` or `undo`.
    pub fn name(self) -> &'static str {
        match self {
            Action::Do => "do",
            Action::Undo => "undo",
        }
    }
}

impl RedisClient {
    /// The queue of tasks under a key. Its first task creates it.
    pub fn queue(&self, key: &[u8]) -> Queue {
        Queue {
            client: self.clone(),
            key: Bytes::copy_from_slice(key),
            step_queue: None,
            refused_at: Arc::default(),
        }
    }
}

impl Queue {
    /// Adds a task. Returns false if its id is known, perhaps from an earlier attempt of this call: it is repeated after an
    /// unknown outcome, unless [`Task::keep`] is below ten minutes.
    pub async fn add(&self, task: &Task) -> Result<bool, ServiceError> {
        self.ask(self.add_command(task), task.repeat(), is_new).await
    }

    /// As [`Queue::add`], together with other writes. These happen only if the task is accepted and new.
    pub async fn add_with(&self, task: &Task, writes: Transaction) -> Result<bool, ServiceError> {
        writes.commit_behind(&self.key, self.add_command(task), task.repeat(), is_new).await
    }

    /// Takes a lease on a task that is due, and waits for one for up to `wait`. If the outcome is unknown or the future is
    /// dropped, a task may be leased to no worker: that try fails when its lease ends.
    pub async fn claim(
        &self,
        lease: Duration,
        wait: Duration,
    ) -> Result<Option<Claim>, ServiceError> {
        self.claim_with(lease, wait, None).await
    }

    /// As [`Queue::claim`], with a second request that confirms the claim. So a claim whose reply is lost costs no try. It also
    /// returns none if the lease has ended in between. Below feature level 19 it makes a plain claim.
    pub async fn claim_confirmed(
        &self,
        lease: Duration,
        wait: Duration,
    ) -> Result<Option<Claim>, ServiceError> {
        let refused_at = *lock(&self.refused_at);
        if refused_at.is_some_and(|time| time.elapsed() < PLAIN_CLAIMS_FOR) {
            return self.claim(lease, wait).await;
        }
        let mut claim = match self.claim_with(lease, wait, Some("CONFIRM")).await {
            Ok(Some(claim)) => claim,
            Err(error) if is_unknown_option(&error) && self.step_queue.is_none() => {
                *lock(&self.refused_at) = Some(Instant::now());
                return self.claim(lease, wait).await;
            }
            other => return other,
        };
        let received_at = Instant::now();
        loop {
            claim.asked_at = Instant::now();
            match self.extend(&claim, lease).await {
                Ok(()) => return Ok(Some(claim)),
                Err(ServiceError::StaleToken(_)) => {
                    // The undo of a cancelled saga waits for this report. In any other case the report is refused.
                    let _ = self.fail(&claim, b"the step has not begun").await;
                    return Ok(None);
                }
                Err(ServiceError::Client(error))
                    if error.is_transient() && received_at.elapsed() < lease =>
                {
                    tokio::time::sleep(CONFIRM_PAUSE).await
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn claim_with(
        &self,
        lease: Duration,
        wait: Duration,
        option: Option<&str>,
    ) -> Result<Option<Claim>, ServiceError> {
        let began = Instant::now();
        loop {
            let (asked_at, block) =
                (Instant::now(), wait.saturating_sub(began.elapsed()).min(BLOCK_MAX));
            let mut command = self.command("TASK.CLAIM");
            command
                .arg(millis(lease))
                .arg(option)
                .arg(self.step_queue.as_deref().map(|it| ("QUEUE", it)));
            let request = if block.is_zero() {
                Request::Shared(command)
            } else {
                command.arg("BLOCK").arg(millis(block));
                Request::Blocking(command, block)
            };
            let claim = |reply| {
                let mut fields = Fields::of(reply)?;
                Some(Claim {
                    token: number(fields.take("token"))?,
                    work: work(&mut fields)?,
                    asked_at,
                })
            };
            let read = |reply| optional(reply, claim);
            let claim =
                self.client.ask(&self.key, request, Repeat::OnlyIfItDidNotHappen, read).await?;
            if claim.is_some() || began.elapsed() >= wait {
                return Ok(claim);
            }
        }
    }

    /// Makes a lease last for at least so long from now.
    ///
    /// # Errors
    /// [`ServiceError::StaleToken`] if it has ended, here and in the next four calls.
    pub async fn extend(&self, claim: &Claim, lease: Duration) -> Result<(), ServiceError> {
        let mut command = self.fenced("TASK.EXTEND", claim);
        command.arg(millis(lease));
        self.ask(command, Repeat::Idempotent, ok).await
    }

    /// Records the result of a try, and returns the task's new state. It is repeated after an unknown outcome, and a repeat
    /// gets the first answer. If the task is forgotten by then, the outcome stays unknown.
    pub async fn done(&self, claim: &Claim, result: &[u8]) -> Result<State, ServiceError> {
        let mut command = self.fenced("TASK.DONE", claim);
        command.arg(result);
        self.ask(command, Repeat::Idempotent, parsed).await
    }

    /// As [`Queue::done`], together with other writes. These happen only if the result is recorded, and so once for a step.
    /// A repeat finds its token stale.
    pub async fn done_with(
        &self,
        claim: &Claim,
        result: &[u8],
        writes: Transaction,
    ) -> Result<State, ServiceError> {
        let mut command = self.fenced("TASK.DONE", claim);
        command.arg(result);
        writes.commit_behind(&self.key, command, Repeat::Idempotent, parsed).await
    }

    /// Records that a try has failed, and returns the task's new state. It is repeated as [`Queue::done`] is.
    pub async fn fail(&self, claim: &Claim, reason: &[u8]) -> Result<State, ServiceError> {
        let mut command = self.fenced("TASK.FAIL", claim);
        command.arg("REASON").arg(reason);
        self.ask(command, Repeat::Idempotent, parsed).await
    }

    /// As [`Queue::fail`], and the step gets no further try.
    pub async fn fail_finally(&self, claim: &Claim, reason: &[u8]) -> Result<State, ServiceError> {
        let mut command = self.fenced("TASK.FAIL", claim);
        command.arg("FINAL").arg("REASON").arg(reason);
        self.ask(command, Repeat::Idempotent, parsed).await
    }

    /// Describes a task; none if its id is not known.
    pub async fn info(&self, id: &[u8]) -> Result<Option<Info>, ServiceError> {
        self.ask(self.on_task("TASK.INFO", id), Repeat::Harmless, |reply| optional(reply, info))
            .await
    }

    /// How many tasks each state has.
    pub async fn counts(&self) -> Result<Vec<(State, u64)>, ServiceError> {
        let read = |reply| counts(&mut Fields::of(reply)?);
        self.ask(self.command("TASK.INFO"), Repeat::Harmless, read).await
    }

    /// Up to `count` tasks of a state, at most 1,000: the first ones, or those from [`Page::next`] on.
    pub async fn list(
        &self,
        state: State,
        cursor: Option<&[u8]>,
        count: usize,
    ) -> Result<Page, ServiceError> {
        self.list_of(state.name(), cursor, count).await
    }

    async fn list_of(
        &self,
        state: &str,
        cursor: Option<&[u8]>,
        count: usize,
    ) -> Result<Page, ServiceError> {
        let mut command = self.command("TASK.LIST");
        command.arg(state).arg("AFTER").arg(cursor.unwrap_or_default()).arg("COUNT").arg(count);
        let read = |reply| {
            let [next, tasks] = tuple(reply)?;
            Some(Page {
                tasks: list(tasks, info)?,
                next: Some(bytes(next)?).filter(|it| !it.is_empty()),
            })
        };
        self.ask(command, Repeat::Harmless, read).await
    }

    /// Gives a task up, or has a begun saga undone. Returns its new state.
    ///
    /// # Errors
    /// [`ServiceError::NoTask`], or a refusal that names a state in which this is not possible.
    pub async fn cancel(&self, id: &[u8]) -> Result<State, ServiceError> {
        self.ask(self.on_task("TASK.CANCEL", id), Repeat::OnlyIfItDidNotHappen, parsed).await
    }

    /// Gives a dead or stuck task new tries, or has an undo that has failed for long tried now. Returns its new state.
    ///
    /// # Errors
    /// As [`Queue::cancel`].
    pub async fn retry(&self, id: &[u8]) -> Result<State, ServiceError> {
        self.ask(self.on_task("TASK.RETRY", id), Repeat::OnlyIfItDidNotHappen, parsed).await
    }

    async fn ask<T>(
        &self,
        command: Cmd,
        repeat: Repeat,
        read: fn(Value) -> Option<T>,
    ) -> Result<T, ServiceError> {
        self.client.ask(&self.key, Request::Shared(command), repeat, read).await
    }

    fn command(&self, name: &str) -> Cmd {
        let mut command = Cmd::new(name);
        command.arg(&self.key[..]);
        command
    }

    fn on_task(&self, name: &str, id: &[u8]) -> Cmd {
        let mut command = self.command(name);
        command.arg(id);
        command
    }

    fn fenced(&self, name: &str, claim: &Claim) -> Cmd {
        let mut command = self.on_task(name, &claim.work.id);
        command.arg(claim.token);
        command
    }

    fn add_command(&self, task: &Task) -> Cmd {
        let mut command = self.on_task("TASK.ADD", &task.id);
        command.arg(&task.payload[..]);
        command.arg(task.start.map(start_words));
        command.arg(task.schedule.as_ref().map(|schedule| match schedule {
            Schedule::Every(interval) => ("EVERY", millis(*interval).to_string()),
            Schedule::Cron(expression) => ("CRON", expression.clone()),
        }));
        command.arg(task.tries.map(|tries| ("TRIES", tries)));
        command.arg(task.backoff.map(|backoff| ("BACKOFF", millis(backoff))));
        command.arg(task.keep.map(|keep| ("KEEP", millis(keep))));
        command.arg(task.priority.map(|priority| ("PRIORITY", priority)));
        command.arg(task.time_zone.as_deref().map(|zone| ("TZ", zone)));
        command.arg(task.replaces.then_some("REPLACE"));
        command.arg(task.jitter.map(|percent| ("JITTER", percent)));
        task.add_steps(&mut command);
        command
    }
}

impl fmt::Display for State {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for State {
    type Err = UnknownState;

    fn from_str(text: &str) -> Result<Self, UnknownState> {
        State::ALL.into_iter().find(|state| state.name() == text).ok_or(UnknownState)
    }
}

fn start_words(start: Start) -> (&'static str, u64) {
    match start {
        Start::At(time) => ("AT", millis(time.duration_since(UNIX_EPOCH).unwrap_or_default())),
        Start::In(delay) => ("IN", millis(delay)),
    }
}

/// Rounded up, since 0 has a meaning of its own in some options.
pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

fn is_new(reply: Value) -> Option<bool> {
    number(reply).map(|added| added > 0)
}

/// Whether the node, or some other member, has a version that lacks an option.
fn is_unknown_option(error: &ServiceError) -> bool {
    let text = error.to_string();
    error.outcome() == Outcome::DidNotHappen
        && (text.contains("syntax error") || text.contains("all members are upgraded"))
}

fn action(reply: Value) -> Option<Action> {
    let name = bytes(reply)?;
    [Action::Do, Action::Undo].into_iter().find(|action| name == action.name())
}

fn schedule(reply: Value) -> Option<Schedule> {
    let text: String = parsed(reply)?;
    match text.split_once(' ')? {
        ("every", ms) => Some(Schedule::Every(Duration::from_millis(ms.parse().ok()?))),
        ("cron", expression) => Some(Schedule::Cron(expression.into())),
        _ => None,
    }
}

fn ended_try(reply: Value) -> Option<EndedTry> {
    let mut fields = Fields::of(reply)?;
    Some(EndedTry {
        step: bytes(fields.take("step"))?,
        action: action(fields.take("action"))?,
        attempt: number(fields.take("try"))?,
        began_ms: number(fields.take("began"))?,
        ended_ms: number(fields.take("ended"))?,
        outcome: parsed(fields.take("outcome"))?,
        reason: bytes(fields.take("reason"))?,
    })
}

fn counts(fields: &mut Fields) -> Option<Vec<(State, u64)>> {
    State::ALL.into_iter().map(|state| Some((state, number(fields.take(state.name()))?))).collect()
}

fn work(fields: &mut Fields) -> Option<Work> {
    let results = optional(fields.take("results"), pairs)?.unwrap_or_default();
    Some(Work {
        id: bytes(fields.take("id"))?,
        step: bytes(fields.take("step"))?,
        action: action(fields.take("action"))?,
        attempt: number(fields.take("try"))?,
        due_ms: number(fields.take("due"))?,
        payload: optional_bytes(fields.take("payload"))?.unwrap_or_default(),
        results: results
            .into_iter()
            .map(|(step, result)| Some((step, bytes(result)?)))
            .collect::<Option<_>>()?,
    })
}

fn info(reply: Value) -> Option<Info> {
    let mut fields = Fields::of(reply)?;
    Some(Info {
        state: parsed(fields.take("state"))?,
        work: work(&mut fields)?,
        until_ms: optional(fields.take("until"), number)?,
        result: optional_bytes(fields.take("result"))?,
        reason: optional_bytes(fields.take("reason"))?,
        runs: number(fields.take("runs"))?,
        failed_runs: number(fields.take("failed-runs"))?,
        priority: number(fields.take("priority")).unwrap_or(0),
        schedule: schedule(fields.take("schedule")),
        time_zone: parsed(fields.take("time-zone")),
        next_run_ms: number(fields.take("next-run")),
        undo_reason: bytes(fields.take("undo-reason")),
        history: list(fields.take("history"), ended_try).unwrap_or_default(),
        waits_for: parsed(fields.take("waits-for")),
        step_queue: bytes(fields.take("step-queue")),
        failing_since_ms: number(fields.take("failing-since")),
    })
}
