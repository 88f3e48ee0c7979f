//! Commands on queues of tasks. A saga is a task with steps. `docs/internals/tasks.md` has the design.
//!
//! | file | what it has |
//! |---|---|
//! | `life.rs` | the life of one task, as a state machine |
//! | `workflow.rs` | steps that wait or have rules of their own, and undos that never give up |
//! | `history.rs` | the latest tries of a task |
//! | `schedule.rs`, `cron.rs`, `zone.rs` | when the periods of a task begin |
//! | `limits.rs` | how many claims a queue allows |
//! | `records.rs` | what is stored of a task and of a queue |
//! | `replies.rs` | the replies, as types |

mod cron;
pub(crate) mod history;
pub(crate) mod life;
pub(crate) mod limits;
pub(crate) mod records;
mod replies;
mod schedule;
pub(crate) mod workflow;
mod zone;

use bytes::Bytes;
use thiserror::Error;

use crate::command::{Command, UnixMillis};
use crate::extended::{Extended, Family};
use crate::level::StoreLevel;
use crate::reply::Refusal;
pub use cron::{Cron, CronError};
pub use limits::{Limits, Rate, Setting};
pub use replies::{Claimed, Contents, Info, QueueFigures};
pub use schedule::Schedule;
pub use workflow::{Awaited, SIGNAL_BYTES_MAX, STEP_QUEUES_MAX, StepRules, Wait, Workflow};
pub use zone::Zone;

/// The longest id of a task, in bytes.
pub const ID_BYTES_MAX: usize = 1024;
/// The longest payload, and the longest result of a step, in bytes.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 20;
/// The most bytes of the results of one run together. So a task with all its results is exported as one string.
pub const RESULTS_BYTES_MAX: u64 = 8 << 20;
/// The most steps of a saga.
pub const STEPS_MAX: usize = 32;
/// The longest name of a step, in bytes.
pub const STEP_BYTES_MAX: usize = 128;
/// After how many bytes the reason of a failure is cut.
pub const REASON_BYTES_MAX: usize = 4096;
/// The highest priority.
pub const PRIORITY_MAX: u32 = 9;
/// The most tasks in one reply to [`Task::List`], and the most that one [`Task::RetryAll`] changes.
pub const LISTED_MAX: u32 = 1000;
/// How many ended leases or forgotten tasks a read evaluates. With more it may be refused, until [`Task::Sweep`] has caught up.
pub const OVERDUE_MAX: usize = 10_000;
/// The pause between two tries doubles up to this many milliseconds, unless the first pause is longer.
pub const BACKOFF_MS_MAX: u64 = 3_600_000;
/// The same for an undo that never gives up, so that a saga goes on soon after a long outage.
pub const UNDO_BACKOFF_MS_MAX: u64 = 300_000;
/// The last millisecond of the year 9999. No due time and no duration is higher.
pub const TIME_MAX: u64 = 253_402_300_799_999;

/// A command on a queue of tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// Adds a task. Answers 1, or 0 if its id is known.
    Add {
        /// The key of the queue.
        key: Bytes,
        /// Names the task in its queue.
        id: Bytes,
        /// The input of the workers.
        payload: Bytes,
        /// When it is first due.
        start: Start,
        /// How it is run.
        plan: Plan,
    },
    /// Leases the next task that is due. Answers a [`Claimed`], or `Missing`.
    Claim {
        /// The key of the queue.
        key: Bytes,
        /// After how many milliseconds the lease ends.
        lease_ms: u32,
    },
    /// Makes a lease last longer, never shorter. Answers `Done`.
    Extend {
        /// The key of the queue.
        key: Bytes,
        /// The task.
        id: Bytes,
        /// The token of the claim.
        token: u64,
        /// For how many milliseconds from now the lease lasts at least.
        lease_ms: u32,
    },
    /// Ends a try that has succeeded. Answers the new [`State`].
    Done {
        /// The key of the queue.
        key: Bytes,
        /// The task.
        id: Bytes,
        /// The token of the claim.
        token: u64,
        /// The result of the step. That of an undo is not stored.
        result: Bytes,
    },
    /// Ends a try that has failed. Answers the new [`State`].
    Fail {
        /// The key of the queue.
        key: Bytes,
        /// The task.
        id: Bytes,
        /// The token of the claim.
        token: u64,
        /// Whether the remaining tries are given up.
        is_final: bool,
        /// A text for operators.
        reason: Bytes,
    },
    /// Stops a task. A saga that has begun is undone. Answers the new [`State`].
    Cancel {
        /// The key of the queue.
        key: Bytes,
        /// The task.
        id: Bytes,
    },
    /// Gives a dead or stuck task all its tries again, or has a long failing undo tried now. Answers the new [`State`].
    Retry {
        /// The key of the queue.
        key: Bytes,
        /// The task.
        id: Bytes,
    },
    /// Answers an [`Info`] with its contents, or `Missing`.
    Info {
        /// The key of the queue.
        key: Bytes,
        /// The task.
        id: Bytes,
    },
    /// Answers a list with the number of tasks in each of [`State::ALL`].
    Count {
        /// The key of the queue.
        key: Bytes,
    },
    /// Answers a list of a [`Rank`] as text, which is empty at the end, and a list of [`Info`]s without contents.
    List {
        /// The key of the queue.
        key: Bytes,
        /// The state of the tasks.
        state: State,
        /// Where the previous page has ended.
        after: Option<Rank>,
        /// The most tasks to answer.
        count: u32,
    },
    /// The [question](crate::blocking::question) of a blocked claim. Answers `Missing`, or a list of the key and how many claims
    /// are worth making now.
    Await {
        /// The key of the queue.
        key: Bytes,
    },
    /// Stores the ends of leases, and removes finished tasks whose time is over. A shard's leader proposes it. Answers `Done`.
    Sweep {
        /// The key of the queue.
        key: Bytes,
        /// The most tasks to change.
        limit: u32,
    },
    /// As [`Task::Add`], with the options of feature level 19.
    Put {
        /// The key of the queue.
        key: Bytes,
        /// Names the task in its queue.
        id: Bytes,
        /// The input of the workers.
        payload: Bytes,
        /// When it is first due.
        start: Start,
        /// How it is run.
        plan: Plan,
        /// The options.
        options: Box<Options>,
    },
    /// As [`Task::Claim`], but the claim counts as a try only once its worker has used the token.
    ClaimTentatively {
        /// The key of the queue.
        key: Bytes,
        /// After how many milliseconds the lease ends.
        lease_ms: u32,
    },
    /// Removes a task that is not in progress, and frees its id. Answers 1, or 0 if the id is not known.
    Forget {
        /// The key of the queue.
        key: Bytes,
        /// The task.
        id: Bytes,
    },
    /// Retries the tasks that have been dead for longest. Answers a list of how many those were, and how many are left.
    RetryAll {
        /// The key of the queue.
        key: Bytes,
        /// The most tasks to change.
        count: u32,
    },
    /// Changes the [`Limits`] of a queue. Answers `Done`.
    Configure {
        /// The key of the queue.
        key: Bytes,
        /// The changes.
        settings: Vec<Setting>,
    },
    /// Answers the [`QueueFigures`].
    Figures {
        /// The key of the queue.
        key: Bytes,
    },
    /// As [`Task::Put`], with a workflow.
    Define {
        /// The key of the queue.
        key: Bytes,
        /// Names the task in its queue.
        id: Bytes,
        /// The input of the workers.
        payload: Bytes,
        /// When it is first due.
        start: Start,
        /// How it is run.
        plan: Plan,
        /// The options.
        options: Box<Options>,
        /// The rest of the plan.
        workflow: Workflow,
    },
    /// As [`Task::Claim`], for the steps of one [step queue](StepRules::queue).
    ClaimStep {
        /// The key of the queue.
        key: Bytes,
        /// After how many milliseconds the lease ends.
        lease_ms: u32,
        /// See [`Task::ClaimTentatively`].
        is_tentative: bool,
        /// The step queue.
        queue: Bytes,
    },
    /// As [`Task::Await`], for such a claim.
    AwaitStep {
        /// The key of the queue.
        key: Bytes,
        /// The step queue.
        queue: Bytes,
    },
    /// As [`Task::Fail`], and says when the next try is due.
    Postpone {
        /// The key of the queue.
        key: Bytes,
        /// The task.
        id: Bytes,
        /// The token of the claim.
        token: u64,
        /// When the next try is due, if one is left.
        next: Start,
        /// A text for operators.
        reason: Bytes,
    },
    /// Ends a lease without using a try. Answers the new [`State`].
    Release {
        /// The key of the queue.
        key: Bytes,
        /// The task.
        id: Bytes,
        /// The token of the claim.
        token: u64,
        /// When the task is due again.
        next: Start,
    },
    /// Gives a saga the signal that one of its steps waits for, or will. Answers 1, or 0 if that signal has come before.
    Signal {
        /// The key of the queue.
        key: Bytes,
        /// The saga.
        id: Bytes,
        /// The name of the step.
        name: Bytes,
        /// It becomes the result of the step.
        data: Bytes,
    },
    /// As [`Task::Cancel`], but nothing more is undone.
    GiveUp {
        /// The key of the queue.
        key: Bytes,
        /// The task.
        id: Bytes,
    },
    /// As [`Task::RetryAll`], for all tasks that [`Task::Retry`] takes.
    RetryFailed {
        /// The key of the queue.
        key: Bytes,
        /// The most tasks to change.
        count: u32,
    },
    /// As [`Task::List`], for the sagas whose undo has failed for long and is still being tried.
    ListFailing {
        /// The key of the queue.
        key: Bytes,
        /// Where the previous page has ended.
        after: Option<Rank>,
        /// The most tasks to answer.
        count: u32,
    },
}

/// The options of [`Task::Put`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// A task with a higher priority is claimed first. At most [`PRIORITY_MAX`].
    pub priority: u32,
    /// The time zone of a cron expression.
    pub zone: Zone,
    /// Whether a known task with the id is replaced.
    pub replaces: bool,
}

/// When a task is due, or a wait ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// So many milliseconds after the command's time.
    In(u64),
    /// At a time.
    At(UnixMillis),
}

/// How a task is run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The names of a saga's steps; none for a plain task.
    pub steps: Vec<Bytes>,
    /// How often each step is tried in each direction.
    pub tries: u32,
    /// The pause after the first failed try.
    pub backoff_ms: u64,
    /// For how long the task is remembered once it has finished.
    pub keep_ms: u64,
    /// The periods of a periodic task.
    pub schedule: Option<Schedule>,
}

/// The state of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// It waits for its time, a signal or a worker, also between steps, tries and periods.
    Waiting,
    /// A worker has its lease.
    Running,
    /// All its steps are done.
    Done,
    /// A plain task has no tries left.
    Dead,
    /// All steps that a saga has begun are undone.
    Undone,
    /// An undo has no tries left.
    Stuck,
    /// It was cancelled, and nothing more is undone.
    Cancelled,
}

/// What a worker is to do with a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Execute it.
    Do,
    /// Compensate it. It may never have been executed.
    Undo,
}

/// Orders the tasks that are in one state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// See [`Info::until`]. A task that waits for an operator has the time since which it does.
    pub time: UnixMillis,
    /// Numbers the tasks of a queue in the order in which they were added.
    pub number: u64,
}

/// Why a command on a task was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TaskRefusal {
    /// The id is not known.
    #[error("there is no such task")]
    NoTask,
    /// A token is stale: the id is not known.
    #[error("the task of the token is gone")]
    TaskGone,
    /// A token is stale: its lease has run out.
    #[error("the lease has ended")]
    LeaseEnded,
    /// A token is stale: the task's latest claim has another one.
    #[error("the latest claim has another token")]
    OtherToken,
    /// A token is stale: its try was ended by a command.
    #[error("the try has ended, and the task is {}", .0.name())]
    TryEnded(State),
    /// A finished task can't be cancelled.
    #[error("the task is {} already", .0.name())]
    NotCancellable(State),
    /// Only a dead or stuck task can be retried.
    #[error("the task is {}, not dead or stuck", .0.name())]
    NotRetriable(State),
    /// An argument breaks a limit. The client protocol names the limit before it sends such a command.
    #[error("an argument is beyond its limit")]
    BeyondLimit,
    /// The results of a run would pass [`RESULTS_BYTES_MAX`].
    #[error("the results of the steps would be too long together")]
    ResultsTooLong,
    /// More than [`OVERDUE_MAX`] ended leases or forgotten tasks are not swept yet.
    #[error("too many leases or finished tasks have expired at the same time")]
    Overdue,
    /// The same report has ended this try before, and was answered with this state. A client gets that answer again. A script
    /// gets an error, so that its other writes happen once.
    #[error("the report is a repeat")]
    Repeated(State),
    /// The lease on a step of a cancelled saga is not extended.
    #[error("the saga was cancelled")]
    Cancelling,
    /// Replacing or forgetting the task would abandon a lease, or a saga that has begun.
    #[error("the task is in progress")]
    InProgress,
    /// No step of the task waits for a signal with this name.
    #[error("the task takes no such signal")]
    NoSuchSignal,
    /// The wait for the signal has ended, or the saga will not reach it.
    #[error("the signal comes too late")]
    SignalTooLate,
    /// The sagas of the queue would name more than [`STEP_QUEUES_MAX`] step queues.
    #[error("the queue has too many step queues")]
    TooManyStepQueues,
}

impl Start {
    /// Its time, if a duration counts from `now`.
    pub(crate) fn time_from(self, now: UnixMillis) -> UnixMillis {
        match self {
            Start::In(ms) => now.after(ms),
            Start::At(time) => time,
        }
    }

    pub(crate) fn is_valid(self) -> bool {
        self.time_from(UnixMillis(0)).0 <= TIME_MAX
    }
}

impl Default for Plan {
    fn default() -> Self {
        Plan { steps: Vec::new(), tries: 5, backoff_ms: 1000, keep_ms: 86_400_000, schedule: None }
    }
}

impl Plan {
    /// Whether it is within all limits.
    pub(crate) fn is_valid(&self) -> bool {
        self.steps.len() <= STEPS_MAX
            && self.steps.iter().all(|name| (1..=STEP_BYTES_MAX).contains(&name.len()))
            && self.tries > 0
            && self.backoff_ms.max(self.keep_ms) <= TIME_MAX
            && self.schedule.is_none_or(Schedule::is_valid)
    }

    fn bytes(&self) -> usize {
        self.steps.iter().map(Bytes::len).sum()
    }

    /// The number of the last step. A plain task has one step without a name.
    pub(crate) fn last_step(&self) -> u32 {
        self.steps.len().saturating_sub(1) as u32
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

    /// Its name for clients.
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

    /// The state with a name, which may have capitals.
    pub fn named(name: &[u8]) -> Option<State> {
        State::ALL.into_iter().find(|state| name.eq_ignore_ascii_case(state.name().as_bytes()))
    }

    /// Whether a task never leaves it. Such a task is forgotten after [`Plan::keep_ms`].
    pub fn is_finished(self) -> bool {
        matches!(self, State::Done | State::Undone | State::Cancelled)
    }
}

impl Action {
    /// Its name for clients.
    pub fn name(self) -> &'static str {
        match self {
            Action::Do => "do",
            Action::Undo => "undo",
        }
    }
}

impl Rank {
    /// Reads the text of a cursor.
    pub fn parse(text: &[u8]) -> Option<Rank> {
        let (time, number) = str::from_utf8(text).ok()?.split_once('-')?;
        Some(Rank { time: UnixMillis(time.parse().ok()?), number: number.parse().ok()? })
    }

    /// Its text as a cursor.
    pub(crate) fn text(self) -> Bytes {
        format!("{}-{}", self.time.0, self.number).into()
    }
}

impl Task {
    /// The command of this family that a command is, if it is one.
    pub fn of(command: &Command) -> Option<&Task> {
        let Command::Extended(extended) = command else { return None };
        if let Extended::Task(command) = &**extended { Some(command) } else { None }
    }

    /// The key of its queue.
    pub fn key(&self) -> &Bytes {
        match self {
            Task::Add { key, .. }
            | Task::Claim { key, .. }
            | Task::Extend { key, .. }
            | Task::Done { key, .. }
            | Task::Fail { key, .. }
            | Task::Cancel { key, .. }
            | Task::Retry { key, .. }
            | Task::Info { key, .. }
            | Task::Count { key }
            | Task::List { key, .. }
            | Task::Await { key }
            | Task::Sweep { key, .. }
            | Task::Put { key, .. }
            | Task::ClaimTentatively { key, .. }
            | Task::Forget { key, .. }
            | Task::RetryAll { key, .. }
            | Task::Configure { key, .. }
            | Task::Define { key, .. }
            | Task::ClaimStep { key, .. }
            | Task::AwaitStep { key, .. }
            | Task::Postpone { key, .. }
            | Task::Release { key, .. }
            | Task::Signal { key, .. }
            | Task::GiveUp { key, .. }
            | Task::RetryFailed { key, .. }
            | Task::ListFailing { key, .. }
            | Task::Figures { key } => key,
        }
    }

    /// The form that it has below feature level 21, if it needs that level only for what it gets without asking.
    pub(crate) fn earlier_form(&self) -> Option<Task> {
        match self.clone() {
            Task::RetryFailed { key, count } => Some(Task::RetryAll { key, count }),
            Task::Define { key, id, payload, start, plan, options, workflow } => {
                workflow.is_implied().then(|| match *options == Options::default() {
                    true => Task::Add { key, id, payload, start, plan },
                    false => Task::Put { key, id, payload, start, plan, options },
                })
            }
            _ => None,
        }
    }

    /// Whether only a managed queue can execute it.
    pub(crate) fn needs_management(&self) -> bool {
        crate::level::task(self) >= StoreLevel::Managed
    }

    /// The task that it names, if it names one.
    pub(crate) fn id(&self) -> Option<&Bytes> {
        match self {
            Task::Add { id, .. }
            | Task::Extend { id, .. }
            | Task::Done { id, .. }
            | Task::Fail { id, .. }
            | Task::Cancel { id, .. }
            | Task::Retry { id, .. }
            | Task::Put { id, .. }
            | Task::Forget { id, .. }
            | Task::Define { id, .. }
            | Task::Postpone { id, .. }
            | Task::Release { id, .. }
            | Task::Signal { id, .. }
            | Task::GiveUp { id, .. }
            | Task::Info { id, .. } => Some(id),
            _ => None,
        }
    }
}

impl From<Task> for Command {
    fn from(command: Task) -> Self {
        Extended::Task(command).into()
    }
}

impl From<TaskRefusal> for Refusal {
    fn from(refusal: TaskRefusal) -> Self {
        Refusal::Task(refusal)
    }
}

impl Family for Task {
    fn is_read(&self) -> bool {
        matches!(
            self,
            Task::Info { .. }
                | Task::Count { .. }
                | Task::List { .. }
                | Task::Await { .. }
                | Task::AwaitStep { .. }
                | Task::ListFailing { .. }
                | Task::Figures { .. }
        )
    }

    fn gives_values(&self) -> bool {
        matches!(
            self,
            Task::Claim { .. }
                | Task::ClaimTentatively { .. }
                | Task::ClaimStep { .. }
                | Task::ListFailing { .. }
                | Task::Info { .. }
                | Task::List { .. }
        )
    }

    /// Workers must be able to drain a store that is full, so a result needs no room. A limit may create its queue.
    fn takes_room(&self) -> bool {
        match self {
            Task::Configure { settings, .. } => Limits::default().with(settings).restricts(),
            _ => matches!(self, Task::Add { .. } | Task::Put { .. } | Task::Define { .. }),
        }
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        visit(self.key());
    }

    fn bytes(&self) -> usize {
        self.id().map_or(0, Bytes::len)
            + match self {
                Task::Add { payload, plan, .. } => payload.len() + plan.bytes(),
                Task::Put { payload, plan, options, .. } => {
                    payload.len() + plan.bytes() + size_of_val(&options.zone.offsets[..])
                }
                Task::Define { payload, plan, options, workflow, .. } => {
                    let queues: usize = workflow.steps.iter().map(|step| step.queue.len()).sum();
                    payload.len() + plan.bytes() + size_of_val(&options.zone.offsets[..]) + queues
                }
                Task::Done { result: text, .. }
                | Task::Fail { reason: text, .. }
                | Task::Postpone { reason: text, .. }
                | Task::ClaimStep { queue: text, .. }
                | Task::AwaitStep { queue: text, .. } => text.len(),
                Task::Signal { name, data, .. } => name.len() + data.len(),
                _ => 0,
            }
    }
}
