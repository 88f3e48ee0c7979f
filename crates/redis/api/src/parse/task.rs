//! Commands on queues of tasks.

mod steps;

use bytes::Bytes;
use quorate_core::SortedSet;
use quorate_frontend::clock;
use quorate_redis::command::UnixMillis;
use quorate_redis::task::{
    Cron, ID_BYTES_MAX, LISTED_MAX, Options, PAYLOAD_BYTES_MAX, PRIORITY_MAX, Plan,
    REASON_BYTES_MAX, Rank, Rate, SIGNAL_BYTES_MAX, Schedule, Setting, Start, State, TIME_MAX,
    Task, TaskRefusal, Workflow,
};
use quorate_redis::{Command, Refusal, Reply};

use super::lock::{above_zero, token};
use super::time_zone;
use super::words::{Parsed, Request, SYNTAX, integer, timeout_ms, wrong_arity};
use crate::answer::{self, Form, Teller};
use crate::operation::{Blocking, Keyed, Operation, Walk};
use crate::resp::value::Value;

/// How many tasks `TASK.LIST` answers without `COUNT`.
const LISTED: u32 = 100;
const OPTIONS: [&str; 13] = [
    "AT", "IN", "EVERY", "CRON", "TZ", "TRIES", "BACKOFF", "JITTER", "KEEP", "PRIORITY", "REPLACE",
    "STEPS", "STEP",
];

/// The names of the fields of a [`Claimed`](quorate_redis::task::Claimed) and an [`Info`](quorate_redis::task::Info).
const CLAIMED: &[&str] = &["id", "step", "action", "payload", "results", "token", "try", "due"];
const INFO: &[&str] =
    &["id", "state", "step", "action", "try", "due", "until", "runs", "failed-runs", "reason"];
/// These follow [`INFO`], except in a list of tasks.
const CONTENTS: &[&str] = &["payload", "results", "result"];
/// These follow from feature level 19 on, and then `history`, except in a list of tasks.
const DETAILS: &[&str] = &["priority", "schedule", "time-zone", "next-run", "undo-reason"];
/// These come last, from feature level 21 on.
const FLOW: &[&str] = &["waits-for", "step-queue", "failing-since"];
const TRY: &[&str] = &["step", "action", "try", "began", "ended", "outcome", "reason"];
/// These follow the counts in [`QueueFigures`](quorate_redis::task::QueueFigures).
const FIGURES: &[&str] = &[
    "paused",
    "concurrency",
    "rate",
    "rate-window",
    "delay",
    "tries-done",
    "tries-failed",
    "failing-undos",
];

pub(crate) fn add(request: &Request) -> Parsed {
    let (id, payload) = (id(request)?, text(request.word(3), "payload")?);
    let (mut start, mut plan, mut given) = (None, Plan::default(), SortedSet::new());
    let (mut rest, mut options) = (&request[4..], Options::default());
    let mut workflow = Workflow::default();
    while let [option, arguments @ ..] = rest {
        let option = option_named(option).ok_or_else(|| {
            format!("ERR syntax error: the options of TASK.ADD are {}", OPTIONS.join(", "))
        })?;
        if option == "REPLACE" {
            (options.replaces, rest) = (true, arguments);
            continue;
        }
        let [argument, others @ ..] = arguments else {
            return Err(format!("ERR syntax error: {option} needs an argument").into());
        };
        rest = others;
        if !given.insert(option) {
            return Err(format!("ERR syntax error: {option} is given twice").into());
        }
        match option {
            "AT" | "IN" if start.is_some() => return Err("ERR AT and IN exclude each other".into()),
            "EVERY" | "CRON" if plan.schedule.is_some() => {
                return Err("ERR EVERY and CRON exclude each other".into());
            }
            "AT" | "IN" => start = Some(moment(argument, option, option == "AT")?),
            "EVERY" => plan.schedule = Some(Schedule::Every(time(argument, option, 1)?)),
            "CRON" => {
                let cron = Cron::parse(argument);
                let cron = cron.map_err(|why| format!("ERR invalid cron expression: {why}"))?;
                plan.schedule = Some(Schedule::Cron(cron));
            }
            "TZ" => {
                let unknown = "ERR the time zone is not known; write a name such as Europe/Berlin";
                options.zone = time_zone::named(argument).ok_or(unknown)?;
            }
            "PRIORITY" => options.priority = between(argument, option, 0, PRIORITY_MAX)?,
            "TRIES" => plan.tries = above_zero(argument, option)?.get(),
            "BACKOFF" => plan.backoff_ms = time(argument, option, 0)?,
            "KEEP" => plan.keep_ms = time(argument, option, 0)?,
            "JITTER" => workflow.jitter_percent = between(argument, option, 0, 100)?,
            "STEP" => ((plan.steps, workflow.steps), rest) = (steps::with_rules(arguments)?, &[]),
            _ => (plan.steps, rest) = (steps::names(arguments)?, &[]),
        }
    }
    if given.contains("TZ") && !given.contains("CRON") {
        return Err("ERR TZ needs CRON".into());
    }
    if plan.schedule.is_some() && !workflow.may_be_periodic() {
        return Err("ERR a periodic saga takes no signal, and its first step cannot wait".into());
    }
    let (key, start, options) = (request.key(), start.unwrap_or(Start::In(0)), Box::new(options));
    let command = if !plan.steps.is_empty() || workflow.jitter_percent > 0 {
        workflow.has_endless_undos = !given.contains("TRIES");
        Task::Define { key, id, payload, start, plan, options, workflow }
    } else if *options == Options::default() {
        Task::Add { key, id, payload, start, plan }
    } else {
        Task::Put { key, id, payload, start, plan, options }
    };
    Ok(Keyed::plain(command.into()))
}

/// Without `BLOCK` it is a plain write, which shares a batch with the rest of its pipeline.
pub(crate) fn claim(request: &Request) -> Parsed<Operation> {
    // A task may have been due at the held time already. Scripts and transactions pass here too.
    if clock::held().is_some() {
        return Err(
            "TRYAGAIN time is held, so no task runs; see `quorate backup release-time`".into()
        );
    }
    let (key, lease_ms) = (request.key(), lease_ms(&request[2])?);
    let (mut is_tentative, mut block, mut queue, mut words) =
        (false, None, None, request[3..].iter());
    while let Some(option) = words.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"confirm" if !is_tentative => is_tentative = true,
            b"block" if block.is_none() => block = Some(timeout_ms(words.next().ok_or(SYNTAX)?)?),
            b"queue" if queue.is_none() => queue = Some(steps::queue(words.next().ok_or(SYNTAX)?)?),
            _ => return Err(SYNTAX),
        }
    }
    let claim = match queue {
        Some(queue) => Task::ClaimStep { key, lease_ms, is_tentative, queue },
        None if is_tentative => Task::ClaimTentatively { key, lease_ms },
        None => Task::Claim { key, lease_ms },
    };
    let attempt = told(claim, |reply| map(CLAIMED, reply));
    let Some(timeout) = block else { return Ok(Operation::Keyed(attempt)) };
    Ok(Operation::Blocking(Blocking::new(attempt, Some(timeout).filter(|it| !it.is_zero()))))
}

pub(crate) fn extend(request: &Request) -> Parsed {
    let (id, token, lease_ms) = (id(request)?, token(&request[3])?, lease_ms(&request[4])?);
    Ok(Keyed::plain(Task::Extend { key: request.key(), id, token, lease_ms }.into()))
}

pub(crate) fn done(request: &Request) -> Parsed {
    let result = match &request[4..] {
        [] => Bytes::new(),
        [result] => text(result.clone(), "result")?,
        _ => return Err(wrong_arity(request.name)),
    };
    let (id, token) = (id(request)?, token(&request[3])?);
    Ok(told(Task::Done { key: request.key(), id, token, result }, reported))
}

pub(crate) fn fail(request: &Request) -> Parsed {
    let (mut is_final, mut reason, mut next) = (false, Bytes::new(), None);
    let mut options = request[4..].iter();
    while let Some(option) = options.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"final" => is_final = true,
            b"reason" => reason = shortened(options.next().ok_or(SYNTAX)?),
            _ if next.is_none() => next = Some(next_try(option, options.next().ok_or(SYNTAX)?)?),
            _ => return Err(SYNTAX),
        }
    }
    let (key, id, token) = (request.key(), id(request)?, token(&request[3])?);
    let command = match next {
        None => Task::Fail { key, id, token, is_final, reason },
        Some(_) if is_final => return Err("ERR FINAL leaves no try for IN or AT".into()),
        Some(next) => Task::Postpone { key, id, token, next, reason },
    };
    Ok(told(command, reported))
}

pub(crate) fn release(request: &Request) -> Parsed {
    let next = match &request[4..] {
        [] => Start::In(0),
        [option, time] => next_try(option, time)?,
        _ => return Err(SYNTAX),
    };
    let (id, token) = (id(request)?, token(&request[3])?);
    Ok(told(Task::Release { key: request.key(), id, token, next }, reported))
}

fn next_try(option: &[u8], time: &[u8]) -> Parsed<Start> {
    let option = option_named(option).filter(|it| matches!(*it, "AT" | "IN")).ok_or(SYNTAX)?;
    moment(time, option, option == "AT")
}

pub(crate) fn signal(request: &Request) -> Parsed {
    let data = match &request[4..] {
        [] => Bytes::new(),
        [data] if data.len() <= SIGNAL_BYTES_MAX => data.clone(),
        [_] => return Err("ERR the data of a signal has at most 64 KiB".into()),
        _ => return Err(wrong_arity(request.name)),
    };
    let (key, id, name) = (request.key(), id(request)?, request.word(3));
    Ok(Keyed::plain(Task::Signal { key, id, name, data }.into()))
}

pub(crate) fn cancel(request: &Request) -> Parsed {
    let (key, id) = (request.key(), id(request)?);
    match &request[3..] {
        [] => Ok(Keyed::plain(Task::Cancel { key, id }.into())),
        [option] if option.eq_ignore_ascii_case(b"noundo") => {
            Ok(Keyed::plain(Task::GiveUp { key, id }.into()))
        }
        _ => Err(SYNTAX),
    }
}

pub(crate) fn retry(request: &Request) -> Parsed {
    Ok(Keyed::plain(Task::Retry { key: request.key(), id: id(request)? }.into()))
}

pub(crate) fn retry_all(request: &Request) -> Parsed {
    let count = match &request[2..] {
        [] => LISTED_MAX,
        [option, count] if option.eq_ignore_ascii_case(b"count") => {
            between(count, "COUNT", 1, LISTED_MAX)?
        }
        _ => return Err(SYNTAX),
    };
    Ok(told(Task::RetryFailed { key: request.key(), count }, |reply| {
        map(&["retried", "left"], reply)
    }))
}

pub(crate) fn forget(request: &Request) -> Parsed {
    Ok(Keyed::plain(Task::Forget { key: request.key(), id: id(request)? }.into()))
}

/// `TASK.PAUSE` and `TASK.RESUME`
pub(crate) fn pause(request: &Request) -> Parsed {
    let settings = vec![Setting::Paused(request.name == "task.pause")];
    Ok(Keyed::plain(Task::Configure { key: request.key(), settings }.into()))
}

pub(crate) fn limit(request: &Request) -> Parsed {
    let (mut settings, mut words) = (Vec::new(), request[2..].iter());
    while let Some(option) = words.next() {
        let number = words.next().ok_or(SYNTAX)?;
        settings.push(match option.to_ascii_lowercase().as_slice() {
            b"concurrency" => Setting::Concurrency(between(number, "CONCURRENCY", 0, u32::MAX)?),
            b"rate" => {
                let claims = between(number, "RATE", 0, u32::MAX)?;
                let window =
                    words.next().ok_or("ERR syntax error: RATE takes a count and milliseconds")?;
                let window_ms = between(window, "the time of RATE", claims.min(1), u32::MAX)?;
                Setting::Rate(Rate { claims, window_ms })
            }
            _ => return Err("ERR syntax error: the limits are CONCURRENCY and RATE".into()),
        });
    }
    Ok(Keyed::plain(Task::Configure { key: request.key(), settings }.into()))
}

pub(crate) fn stats(request: &Request) -> Parsed {
    Ok(told(Task::Figures { key: request.key() }, |reply| {
        map(&[&State::ALL.map(State::name)[..], FIGURES].concat(), reply)
    }))
}

pub(crate) fn queues(request: &Request) -> Parsed<Walk> {
    match &request[1..] {
        [] => Ok(Walk::Queues("*".into())),
        [pattern] => Ok(Walk::Queues(pattern.clone())),
        _ => Err(wrong_arity(request.name)),
    }
}

pub(crate) fn info(request: &Request) -> Parsed {
    let key = request.key();
    match request.len() {
        2 => Ok(told(Task::Count { key }, |reply| map(&State::ALL.map(State::name), reply))),
        3 => Ok(told(Task::Info { key, id: id(request)? }, |reply| {
            map(&[INFO, CONTENTS, DETAILS, &["history"], FLOW].concat(), reply)
        })),
        _ => Err(wrong_arity(request.name)),
    }
}

pub(crate) fn list(request: &Request) -> Parsed {
    let states = || format!("ERR a state is one of {}", State::ALL.map(State::name).join(", "));
    let state = match request[2].eq_ignore_ascii_case(b"failing") {
        true => None,
        false => Some(State::named(&request[2]).ok_or_else(states)?),
    };
    let (key, (after, count)) = (request.key(), page_options(&request[3..])?);
    let command = match state {
        Some(state) => Task::List { key, state, after, count },
        None => Task::ListFailing { key, after, count },
    };
    Ok(told(command, page))
}

/// What a client is told of a refusal.
pub(crate) fn refused(refusal: TaskRefusal) -> &'static str {
    macro_rules! naming {
        ($state:expr, $before:literal, $after:literal) => {
            match $state {
                State::Waiting => concat!($before, "waiting", $after),
                State::Running => concat!($before, "running", $after),
                State::Done => concat!($before, "done", $after),
                State::Dead => concat!($before, "dead", $after),
                State::Undone => concat!($before, "undone", $after),
                State::Stuck => concat!($before, "stuck", $after),
                State::Cancelled => concat!($before, "cancelled", $after),
            }
        };
    }
    match refusal {
        TaskRefusal::NoTask => "NOTASK the queue has no task with this id",
        TaskRefusal::TaskGone => "STALETOKEN the queue has no task with this id",
        TaskRefusal::LeaseEnded => "STALETOKEN the lease has ended",
        TaskRefusal::OtherToken => "STALETOKEN this is not the token of the task's latest claim",
        TaskRefusal::TryEnded(state) => {
            naming!(state, "STALETOKEN this try has ended, and the task is ", "")
        }
        TaskRefusal::NotCancellable(state) => naming!(state, "ERR the task is ", " already"),
        TaskRefusal::NotRetriable(state) => {
            naming!(state, "ERR the task is ", "; only a dead or stuck task can be retried")
        }
        TaskRefusal::Repeated(state) => {
            naming!(state, "STALETOKEN this try has ended, and has left the task ", "")
        }
        TaskRefusal::Cancelling => {
            "STALETOKEN the saga was cancelled; stop the step, and report it before the lease ends"
        }
        TaskRefusal::InProgress => {
            "ERR the task is running, or is a saga that has begun; cancel it, or wait for its end"
        }
        TaskRefusal::NoSuchSignal => "ERR no step of the task waits for a signal with this name",
        TaskRefusal::SignalTooLate => {
            "TOOLATE the wait for this signal has ended, or the saga was cancelled or has turned back"
        }
        TaskRefusal::TooManyStepQueues => {
            "ERR the sagas of a queue name at most 32 step queues; use another queue for more"
        }
        TaskRefusal::BeyondLimit => {
            "ERR an argument is beyond its limit, or the schedule has no period before the year 10000"
        }
        TaskRefusal::ResultsTooLong => "ERR the results of a saga have at most 8 MiB together",
        TaskRefusal::Overdue => {
            "TRYAGAIN more than 10000 leases, waits or finished tasks have just expired, and the queue is catching up"
        }
    }
}

/// How a script is told the reply to a command. A repeated report stays an error there, which keeps the script from
/// repeating its other writes.
pub(crate) fn form_in_script(command: &Command, form: Form) -> Form {
    match Task::of(command.unwrapped().1) {
        Some(
            Task::Done { .. } | Task::Fail { .. } | Task::Postpone { .. } | Task::Release { .. },
        ) => Form::Plain,
        _ => form,
    }
}

/// A repeated report gets its first answer.
fn reported(reply: Reply) -> Value {
    match reply {
        Reply::Refused(Refusal::Task(TaskRefusal::Repeated(state))) => Value::bulk(state.name()),
        reply => answer::value(reply, Form::Plain),
    }
}

fn between(text: &[u8], what: &str, lowest: u32, highest: u32) -> Parsed<u32> {
    let number = u32::try_from(integer(text)?).ok().filter(|it| (lowest..=highest).contains(it));
    number.ok_or_else(|| format!("ERR {what} must be between {lowest} and {highest}").into())
}

fn told(command: Task, teller: fn(Reply) -> Value) -> Keyed {
    Keyed::told(command.into(), Form::Own(Teller(teller)))
}

fn option_named(word: &[u8]) -> Option<&'static str> {
    OPTIONS.into_iter().find(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

fn id(request: &Request) -> Parsed<Bytes> {
    let id = Some(request.word(2)).filter(|id| (1..=ID_BYTES_MAX).contains(&id.len()));
    id.ok_or_else(|| format!("ERR the id of a task has between 1 and {ID_BYTES_MAX} bytes").into())
}

/// A payload or a result. `what` names it in the error.
fn text(text: Bytes, what: &str) -> Parsed<Bytes> {
    match text.len() {
        ..=PAYLOAD_BYTES_MAX => Ok(text),
        bytes => Err(format!("ERR the {what} has {bytes} bytes, and the limit is 1 MiB").into()),
    }
}

fn time(text: &[u8], option: &str, lowest: u64) -> Parsed<u64> {
    let ms = integer(text).ok().and_then(|ms| u64::try_from(ms).ok());
    ms.filter(|ms| (lowest..=TIME_MAX).contains(ms)).ok_or_else(|| {
        format!("ERR {option} takes milliseconds between {lowest} and {TIME_MAX}").into()
    })
}

fn lease_ms(text: &[u8]) -> Parsed<u32> {
    above_zero(text, "the time of a lease").map(|ms| ms.get())
}

/// A time since 1970, or one that counts from now.
fn moment(text: &[u8], option: &str, is_absolute: bool) -> Parsed<Start> {
    let ms = time(text, option, 0)?;
    Ok(if is_absolute { Start::At(UnixMillis(ms)) } else { Start::In(ms) })
}

/// Where a page of tasks begins, and its most tasks.
fn page_options(options: &[Bytes]) -> Parsed<(Option<Rank>, u32)> {
    let (mut after, mut count, mut options) = (None, LISTED, options.iter());
    while let Some(option) = options.next() {
        let argument = options.next().ok_or(SYNTAX)?;
        match option.to_ascii_lowercase().as_slice() {
            b"after" if argument.is_empty() => after = None,
            b"after" => after = Some(Rank::parse(argument).ok_or("ERR invalid cursor")?),
            b"count" => count = between(argument, "COUNT", 1, LISTED_MAX)?,
            _ => return Err(SYNTAX),
        }
    }
    Ok((after, count))
}

/// A failure is not refused for its long reason. The cut splits no character of UTF-8.
fn shortened(reason: &Bytes) -> Bytes {
    let is_boundary = |at: &usize| reason.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    let end = (REASON_BYTES_MAX - 3..=REASON_BYTES_MAX).rfind(is_boundary);
    reason.slice(..end.unwrap_or(REASON_BYTES_MAX).min(reason.len()))
}

/// Gives the fields of a list their names. A list among them holds the results or the history.
fn map(names: &[&'static str], reply: Reply) -> Value {
    let Reply::List(fields) = reply else { return answer::value(reply, Form::Plain) };
    let value = |name: &str, field: Reply| match field {
        Reply::List(tries) if name == "history" => {
            Value::Array(tries.into_iter().map(|it| map(TRY, it)).collect())
        }
        field => answer::value(field, Form::Map),
    };
    Value::Map(
        names
            .iter()
            .zip(fields)
            .map(|(name, field)| (Value::bulk(*name), value(name, field)))
            .collect(),
    )
}

fn page(reply: Reply) -> Value {
    let Reply::List(parts) = reply else { return answer::value(reply, Form::Plain) };
    let names = [INFO, DETAILS, FLOW].concat();
    let part = |part| match part {
        Reply::List(tasks) => Value::Array(tasks.into_iter().map(|it| map(&names, it)).collect()),
        cursor => answer::value(cursor, Form::Plain),
    };
    Value::Array(parts.into_iter().map(part).collect())
}
