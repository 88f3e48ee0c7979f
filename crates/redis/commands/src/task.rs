//! `quorate task`: a worker for programs in any language, and the operator's commands on a queue. It calls the Redis API.

mod program;
mod queues;
pub(crate) mod show;
mod steps;
mod work;

use std::ffi::OsString;
use std::io::Read;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, Subcommand};
use quorate_client::tasks::{Queue, Schedule, Start, State, StepRules, Task};
use quorate_client::{ClientError, ServiceError};
use quorate_command::error::CliError;
use quorate_command::numbers::unix_ms;
use quorate_command::output::print_json;
use quorate_command::units::time;
use quorate_command::{print, wait_for};
use quorate_quoting as quoting;
use serde_json::json;
use tonic::Code;

use crate::login::LoginArgs;

/// The most bytes of a payload, and of a result.
const DATA_BYTES_MAX: usize = 1 << 20;
/// How many tasks one request lists.
const PAGE_TASKS: usize = 1000;

/// Run a worker for a queue of tasks; add and inspect tasks, and manage queues
#[derive(Debug, Args)]
#[command(after_help = "The cluster must serve the Redis API.\n\nExamples:\n  \
quorate task add mail welcome-17 ann@example.com\n  quorate task work mail -- ./send-mail")]
pub struct TaskArgs {
    #[command(subcommand)]
    command: TaskCommand,
}

#[derive(Debug, Subcommand)]
enum TaskCommand {
    /// Run a program for each task of a queue, until Ctrl-C
    Work(work::WorkArgs),
    /// Add a task, or replace one
    #[command(after_help = "Examples:\n  \
quorate task add mail welcome-17 ann@example.com --in 10m\n  \
quorate task add jobs report daily --cron '0 6 * * *'")]
    Add(AddArgs),
    /// List the tasks of a queue
    #[command(after_help = "Example:\n  quorate task list mail --state dead")]
    List(ListArgs),
    /// Describe a task, or count the tasks of a queue by state
    #[command(
        after_help = "Examples:\n  quorate task info mail\n  quorate task info mail welcome-17"
    )]
    Info(InfoArgs),
    /// Give a saga the signal that one of its steps waits for
    #[command(after_help = "Example:\n  quorate task signal orders order-7 approval ann")]
    Signal(SignalArgs),
    /// Give a dead or stuck task new tries, or all of them
    #[command(after_help = "Example:\n  quorate task retry mail welcome-17")]
    Retry(RetryArgs),
    /// Give a task up; a saga that has begun is undone
    #[command(after_help = "Example:\n  quorate task cancel mail welcome-17")]
    Cancel(CancelArgs),
    /// Remove a task that is not in progress, and free its id
    #[command(after_help = "Example:\n  quorate task forget jobs report")]
    Forget(OneTaskArgs),
    /// List the queues with their counts and limits
    #[command(after_help = "Example:\n  quorate task queues --json")]
    Queues(queues::QueuesArgs),
    /// Limit the concurrency and the rate of a queue, for all its workers together
    #[command(
        after_help = "Example:\n  quorate task limit mail --concurrency 4 --rate 100 --per 1m"
    )]
    Limit(queues::LimitArgs),
    /// Stop the claims of a queue; running tries go on
    #[command(after_help = "Example:\n  quorate task pause mail")]
    Pause(QueueArgs),
    /// End the pause of a queue
    #[command(after_help = "Example:\n  quorate task resume mail")]
    Resume(QueueArgs),
}

/// A queue, and how its cluster is reached.
#[derive(Debug, Args)]
struct QueueArgs {
    /// The key of the queue
    queue: OsString,

    #[command(flatten)]
    login: LoginArgs,
}

#[derive(Debug, Args)]
struct JsonArgs {
    /// Print JSON; bytes that are not UTF-8 are also given in base64
    #[arg(long, help_heading = None)]
    json: bool,
}

#[derive(Debug, Args)]
struct AddArgs {
    #[command(flatten)]
    target: QueueArgs,

    /// The id of the task
    #[arg(help_heading = None)]
    id: OsString,

    /// What its workers get [default: the standard input]
    #[arg(help_heading = None)]
    payload: Option<OsString>,

    #[command(flatten)]
    plan: PlanArgs,

    #[command(flatten)]
    output: JsonArgs,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "The task")]
struct PlanArgs {
    /// It is first due at this time: 2030-01-01T12:00:00Z, or milliseconds since 1970
    #[arg(long, value_name = "TIME", conflicts_with = "delay")]
    #[arg(value_parser = |text: &str| unix_ms(text).map(i64::unsigned_abs))]
    at: Option<u64>,

    /// It is first due after this time, as in 10m
    #[arg(long = "in", value_name = "TIME", value_parser = time)]
    delay: Option<Duration>,

    /// It is due again at this interval
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "cron")]
    every: Option<Duration>,

    /// It is due by a cron expression of five fields
    #[arg(long, value_name = "EXPRESSION")]
    cron: Option<String>,

    /// The time zone of the cron expression, as in Europe/Berlin [default: UTC]
    #[arg(long, value_name = "NAME", requires = "cron")]
    tz: Option<String>,

    /// From 0 to 9; a task with a higher priority is claimed first [default: 0]
    #[arg(long, value_name = "NUMBER")]
    priority: Option<u32>,

    /// Replace a known task with this id; a periodic task keeps its history
    #[arg(long)]
    replace: bool,

    /// The tries of each step and undo [default: 5, and no limit for an undo]
    #[arg(long, value_name = "COUNT")]
    tries: Option<u32>,

    /// The pause after the first failed try; it doubles with each further one [default: 1s]
    #[arg(long, value_name = "TIME", value_parser = time)]
    backoff: Option<Duration>,

    /// Shorten each pause by a random share, up to so many percent [default: 0]
    #[arg(long, value_name = "PERCENT")]
    jitter: Option<u32>,

    /// How long its id is known after it has finished [default: 24h]
    #[arg(long, value_name = "TIME", value_parser = time)]
    keep: Option<Duration>,

    /// The steps that make it a saga, NAME,…
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    steps: Vec<String>,

    /// One step with its rules, as in charge,tries=10,queue=payments or approval,signal,wait=24h; repeat it for each step
    #[arg(long, value_name = "STEP", value_parser = steps::parse, conflicts_with = "steps")]
    step: Vec<(String, StepRules)>,
}

#[derive(Debug, Args)]
struct ListArgs {
    #[command(flatten)]
    output: JsonArgs,

    /// Only those in this state: waiting, running, done, dead, undone, stuck or cancelled
    #[arg(long)]
    state: Option<State>,

    /// Only the sagas whose undo has failed for long, and is still being tried
    #[arg(long, conflicts_with = "state")]
    failing: bool,

    /// At most so many of each state
    #[arg(long, value_name = "COUNT", default_value_t = 100)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,

    #[command(flatten)]
    target: QueueArgs,
}

#[derive(Debug, Args)]
struct InfoArgs {
    #[command(flatten)]
    output: JsonArgs,

    #[command(flatten)]
    target: QueueArgs,

    /// The id of a task
    #[arg(help_heading = None)]
    id: Option<OsString>,

    /// Exit with 1 if the queue has a dead or stuck task, or an undo that has failed for long
    #[arg(long, conflicts_with = "id", help_heading = None)]
    check: bool,
}

#[derive(Debug, Args)]
struct OneTaskArgs {
    #[command(flatten)]
    output: JsonArgs,

    #[command(flatten)]
    target: QueueArgs,

    /// The id of the task
    #[arg(help_heading = None)]
    id: OsString,
}

#[derive(Debug, Args)]
struct CancelArgs {
    #[command(flatten)]
    task: OneTaskArgs,

    /// Undo nothing more; this gives up an undo that keeps failing
    #[arg(long, help_heading = None)]
    no_undo: bool,
}

#[derive(Debug, Args)]
struct SignalArgs {
    #[command(flatten)]
    task: OneTaskArgs,

    /// The name of the step that waits
    #[arg(help_heading = None)]
    name: OsString,

    /// It becomes the result of that step
    #[arg(help_heading = None, default_value = "", hide_default_value = true)]
    data: OsString,
}

#[derive(Debug, Args)]
struct RetryArgs {
    #[command(flatten)]
    output: JsonArgs,

    #[command(flatten)]
    target: QueueArgs,

    /// The id of the task
    #[arg(help_heading = None, required_unless_present = "all")]
    id: Option<OsString>,

    /// Retry all dead tasks, stuck sagas, and undos that have failed for long
    #[arg(long, conflicts_with = "id", help_heading = None)]
    all: bool,
}

impl QueueArgs {
    /// Finds the Redis ports, and connects to none of them yet.
    fn open(self) -> Result<Queue, CliError> {
        Ok(self.login.client(None)?.queue(self.queue.as_bytes()))
    }
}

/// `quorate task`
pub fn run(args: TaskArgs) -> Result<(), CliError> {
    match args.command {
        TaskCommand::Work(args) => work::run(args),
        TaskCommand::Add(args) => add(args),
        TaskCommand::List(args) => list(args),
        TaskCommand::Info(args) => info(args),
        TaskCommand::Retry(args) => retry(args),
        TaskCommand::Signal(args) => signal(args),
        TaskCommand::Cancel(CancelArgs { task, no_undo }) => {
            change(task, async |queue, id| match no_undo {
                true => queue.give_up(id).await,
                false => queue.cancel(id).await,
            })
        }
        TaskCommand::Forget(args) => forget(args),
        TaskCommand::Queues(args) => queues::list(args),
        TaskCommand::Limit(args) => queues::limit(args),
        TaskCommand::Pause(target) => queues::set_paused(target, true),
        TaskCommand::Resume(target) => queues::set_paused(target, false),
    }
}

fn add(AddArgs { target, id, payload, plan, output }: AddArgs) -> Result<(), CliError> {
    let queue = target.open()?;
    let payload = payload.map_or_else(read_payload, |payload| Ok(payload.into_vec()))?;
    let mut task = Task::new(id.into_vec(), payload);
    let at = plan.at.map(|ms| Start::At(UNIX_EPOCH + Duration::from_millis(ms)));
    task.start = at.or(plan.delay.map(Start::In));
    task.schedule = plan.every.map(Schedule::Every).or(plan.cron.map(Schedule::Cron));
    (task.tries, task.backoff, task.keep) = (plan.tries, plan.backoff, plan.keep);
    (task.priority, task.time_zone, task.replaces) = (plan.priority, plan.tz, plan.replace);
    let (names, rules): (Vec<_>, _) = plan.step.into_iter().unzip();
    task.steps = plan.steps.into_iter().chain(names).map(Into::into).collect();
    (task.step_rules, task.jitter) = (rules, plan.jitter);
    match wait_for(async { Ok(queue.add(&task).await?) })? {
        is_new if output.json => print_json(json!({ "added": is_new })),
        true => print("added\n"),
        false => print("the id is known already; its task stays as it is without --replace\n"),
    }
}

fn read_payload() -> Result<Vec<u8>, CliError> {
    let mut payload = Vec::new();
    let mut input = std::io::stdin().take(DATA_BYTES_MAX as u64 + 1);
    match input.read_to_end(&mut payload).map_err(CliError::Input)? {
        0..=DATA_BYTES_MAX => Ok(payload),
        _ => Err(CliError::NotDone("a payload has at most 1 MiB".into())),
    }
}

fn list(
    ListArgs { output, state: only, failing, limit, target }: ListArgs,
) -> Result<(), CliError> {
    let (queue, mut tasks) = (target.open()?, Vec::new());
    wait_for(async {
        let states = State::ALL
            .into_iter()
            .filter(|state| !failing && only.is_none_or(|only| only == *state));
        for state in states.map(Some).chain(failing.then_some(None)) {
            let (mut cursor, mut left) = (None, limit as usize);
            while left > 0 {
                let page = match state {
                    Some(state) => {
                        queue.list(state, cursor.as_deref(), left.min(PAGE_TASKS)).await?
                    }
                    None => queue.list_failing(cursor.as_deref(), left.min(PAGE_TASKS)).await?,
                };
                (cursor, left) = (page.next, left.saturating_sub(page.tasks.len()));
                tasks.extend(page.tasks);
                if cursor.is_none() {
                    break;
                }
            }
            if cursor.is_some() {
                let state = state.map_or("failing", State::name);
                quorate_command::complain(&format!(
                    "only the first {limit} {state} tasks are listed; --limit shows more"
                ));
            }
        }
        Ok(())
    })?;
    match output.json {
        true => print_json(tasks.iter().map(show::info_fields).collect()),
        false => print(&show::table(&tasks)),
    }
}

fn info(InfoArgs { output, target, id, check }: InfoArgs) -> Result<(), CliError> {
    let queue = target.open()?;
    let Some(id) = id else { return count(&queue, &output, check) };
    let task = wait_for(async { Ok(queue.info(id.as_bytes()).await?) })?.ok_or_else(|| {
        let id = quoting::bytes(id.as_bytes());
        CliError::NotDone(format!(
            "the queue has no task {id}; `quorate task list` shows its tasks"
        ))
    })?;
    if !output.json {
        return print(&show::description(&task));
    }
    let mut fields = show::info_fields(&task);
    show::add_contents(&mut fields, &task);
    print_json(fields.into())
}

fn count(queue: &Queue, output: &JsonArgs, check: bool) -> Result<(), CliError> {
    let counts = wait_for(async { Ok(queue.counts().await?) })?;
    let named = counts.iter().map(|&(state, count)| (state.name(), count));
    match output.json {
        true => print_json(named.collect())?,
        false => print(&show::lines(named.map(|(name, count)| (name, count.to_string()))))?,
    }
    let needs_operator =
        |&&(state, count): &&(State, u64)| count > 0 && matches!(state, State::Dead | State::Stuck);
    match counts.iter().find(needs_operator) {
        Some((state, _)) if check => Err(CliError::NotDone(format!(
            "the queue has {state} tasks; `quorate task list` shows why, and `retry` or `cancel` resolves them"
        ))),
        _ if check => check_undos(queue),
        _ => Ok(()),
    }
}

fn check_undos(queue: &Queue) -> Result<(), CliError> {
    let failing = wait_for(async {
        match queue.list_failing(None, 1).await {
            // Below feature level 21, every undo ends as stuck.
            Err(error)
                if ["a state is one of", "members are upgraded"]
                    .iter()
                    .any(|it| error.to_string().contains(it)) =>
            {
                Ok(false)
            }
            Err(ServiceError::Client(ClientError::Refused {
                code: Code::PermissionDenied,
                ..
            })) => {
                quorate_command::complain(
                    "undos that keep failing are not checked, because the user may not run TASK.LIST",
                );
                Ok(false)
            }
            page => Ok(!page?.tasks.is_empty()),
        }
    })?;
    match failing {
        false => Ok(()),
        true => Err(CliError::NotDone(
            "the queue has undos that have failed for long; `quorate task list --failing` shows why, and `cancel --no-undo` gives one up".into(),
        )),
    }
}

fn signal(
    SignalArgs { task: OneTaskArgs { output, target, id }, name, data }: SignalArgs,
) -> Result<(), CliError> {
    let queue = target.open()?;
    match wait_for(async {
        Ok(queue.signal(id.as_bytes(), name.as_bytes(), data.as_bytes()).await?)
    })? {
        is_new if output.json => print_json(json!({ "signalled": is_new })),
        true => print("signalled\n"),
        false => print("that signal has come before, and its data stays\n"),
    }
}

fn retry(RetryArgs { output, target, id, all }: RetryArgs) -> Result<(), CliError> {
    if let Some(id) = id.filter(|_| !all) {
        return change(OneTaskArgs { output, target, id }, async |queue, id| queue.retry(id).await);
    }
    let queue = target.open()?;
    let retried = wait_for(async { Ok(queue.retry_dead().await?) })?;
    match output.json {
        true => print_json(json!({ "retried": retried })),
        false => print(&format!("retried {retried}\n")),
    }
}

fn forget(OneTaskArgs { output, target, id }: OneTaskArgs) -> Result<(), CliError> {
    let queue = target.open()?;
    match wait_for(async { Ok(queue.forget(id.as_bytes()).await?) })? {
        was_known if output.json => print_json(json!({ "forgotten": was_known })),
        true => print("forgotten\n"),
        false => print("the id is not known\n"),
    }
}

fn change(
    OneTaskArgs { output, target, id }: OneTaskArgs,
    call: impl AsyncFnOnce(&Queue, &[u8]) -> Result<State, ServiceError>,
) -> Result<(), CliError> {
    let queue = target.open()?;
    let state = wait_for(async { Ok(call(&queue, id.as_bytes()).await?) })?;
    match output.json {
        true => print_json(json!({ "state": state.name() })),
        false => print(&format!("{state}\n")),
    }
}
