//! The commands of the clients, and their replies. A reply that does not fit its command is read as `None`.

use bytes::Bytes;
use quorate_redis::command::{Expiry, UnixMillis};
use quorate_redis::stream::{self, Id, Stream, StreamRefusal};
use quorate_redis::task::{self, Claimed, Info, Plan, Schedule, Start, State, TaskRefusal};
use quorate_redis::{Command, Refusal, Reply};

use super::history::{
    Append, Appended, Audit, Claim, Event, Lease, PERIOD_MS, Progress, Queue, Report, ReportKind,
    STREAMS, Task, Try, event_id,
};
use crate::slots::transactions::set;

/// The operator splits shards at the slots of these tags. The data of a transaction is mostly in another shard.
const JOBS: &str = "{a}jobs";
const TICKS: &str = "{c}ticks";
const LOG: &str = "{b}events";
const DATA_TAGS: [&str; 4] = ["c", "d", "e", "f"];
/// The id of the periodic task.
const PERIODIC: usize = 0;
/// More than a run appends.
const EVENTS_MAX: u64 = 1_000;

pub(super) fn add(number: usize, task: Task) -> Command {
    let steps = (0..task.steps.unwrap_or(0)).map(name).collect();
    let plan = Plan { steps, tries: task.tries, backoff_ms: 50, ..Plan::default() };
    let (key, id, start) = (JOBS.into(), name(number), Start::In(task.delay_ms));
    let add = task::Task::Add { key, payload: id.clone(), id, start, plan };
    with_data(add.into(), task.has_data.then(|| data_key("task", number)))
}

/// It never runs out of tries, so each period that has begun is finished.
pub(super) fn add_periodic() -> Command {
    let schedule = Some(Schedule::Every(PERIOD_MS));
    let plan = Plan { tries: 1_000, backoff_ms: 1, schedule, ..Plan::default() };
    let (key, id, start) = (TICKS.into(), name(PERIODIC), Start::At(UnixMillis(PERIOD_MS)));
    task::Task::Add { key, payload: id.clone(), id, start, plan }.into()
}

pub(super) fn is_new(reply: &Reply) -> Option<bool> {
    number(without_data(reply)).map(|added| added == 1)
}

pub(super) fn read_task_data(number: usize) -> Command {
    Command::Get { key: data_key("task", number) }
}

pub(super) fn is_there(reply: &Reply) -> Option<bool> {
    matches!(reply, Reply::Value(_) | Reply::Missing).then(|| *reply != Reply::Missing)
}

pub(super) fn claim(lease: Lease) -> Command {
    task::Task::Claim { key: key(lease.queue), lease_ms: lease.ms as u32 }.into()
}

pub(super) fn claimed(reply: &Reply) -> Option<Option<Claim>> {
    if *reply == Reply::Missing {
        return Some(None);
    }
    let Claimed { id, step, action, results, token, tries, due, .. } =
        Claimed::from_reply(reply).filter(|claimed| claimed.payload == claimed.id)?;
    let at = try_at(&step, action, tries, results);
    Some(Some(Claim { task: named(&id)?, token, due_ms: due.0, at }))
}

pub(super) fn report(report: &Report) -> Command {
    let (key, id, token) = (key(report.queue), name(report.task), report.token);
    Command::from(match report.kind.clone() {
        ReportKind::Extend { ms } => task::Task::Extend { key, id, token, lease_ms: ms as u32 },
        ReportKind::Done(result) => task::Task::Done { key, id, token, result },
        ReportKind::Fail { is_final } => {
            task::Task::Fail { key, id, token, is_final, reason: Bytes::new() }
        }
    })
}

pub(super) fn is_accepted(reply: &Reply) -> Option<bool> {
    use TaskRefusal::{LeaseEnded, OtherToken, Repeated, TryEnded};
    match reply {
        Reply::Refused(Refusal::Task(LeaseEnded | OtherToken | TryEnded(_) | Repeated(_))) => {
            Some(false)
        }
        Reply::Done => Some(true),
        _ => State::from_reply(reply).map(|_| true),
    }
}

pub(super) fn append(number: usize, append: Append) -> Command {
    let event = |id: Bytes| stream::Event { data: id.clone(), id, kind: "kind".into() };
    let events = (0..append.events).map(|place| event(event_id(number, place))).collect();
    let (stream, expected) = (name(append.stream), append.expected);
    let command = on_log(stream::Action::Append { stream, expected, events });
    with_data(command, append.has_data.then(|| data_key("append", number)))
}

pub(super) fn appended(reply: &Reply) -> Option<Appended> {
    match items(without_data(reply))? {
        [Reply::Refused(Refusal::Stream(StreamRefusal::WrongVersion)), present] => {
            Some(Appended::WrongVersion { present: number(present)? })
        }
        [version, at] => Some(Appended::At { version: number(version)?, position: position(at)? }),
        _ => None,
    }
}

pub(super) fn read_stream(stream: usize) -> Command {
    on_log(stream::Action::Events { stream: name(stream), from: 1, count: EVENTS_MAX })
}

pub(super) fn events(reply: &Reply) -> Option<Vec<Event>> {
    let event = |reply| match items(reply)? {
        [version, at, id, _, data] if id == data => {
            Some(Event { version: number(version)?, position: position(at)?, id: text(id)? })
        }
        _ => None,
    };
    items(reply)?.iter().map(event).collect()
}

/// Reads so many tasks and the data of so many appends, and all events, at one moment.
pub(super) fn audit(tasks: usize, appends: usize) -> Command {
    let info = |queue, id| Command::from(task::Task::Info { key: key(queue), id: name(id) });
    let (from, to) = (Id::ZERO, Id::MAX);
    let log = on_log(stream::Action::Range { from, to, count: EVENTS_MAX, reversed: false });
    let mut commands = vec![info(Queue::Ticks, PERIODIC), log];
    commands.extend((0..STREAMS).map(read_stream));
    commands.extend((0..appends).map(|number| Command::Get { key: data_key("append", number) }));
    commands
        .extend((0..tasks).flat_map(|number| [info(Queue::Jobs, number), read_task_data(number)]));
    Command::Guarded { versions: Vec::new(), commands }
}

pub(super) fn audited(reply: &Reply, appends: usize) -> Option<Audit> {
    let ([periodic, log], rest) = items(reply)?.split_first_chunk()?;
    let (streams, rest) = rest.split_at_checked(STREAMS)?;
    let (append_data, tasks) = rest.split_at_checked(appends)?;
    let task = |[info, data]: &[Reply; 2]| {
        let progress = if *info == Reply::Missing { None } else { Some(progress(info)?) };
        Some((progress, is_there(data)?))
    };
    Some(Audit {
        tasks: tasks.as_chunks().0.iter().map(task).collect::<Option<_>>()?,
        append_data: append_data.iter().map(is_there).collect::<Option<_>>()?,
        periods: Info::from_reply(periodic)?.runs as usize,
        streams: streams.iter().map(events).collect::<Option<_>>()?,
        log: items(log)?.iter().map(log_entry).collect::<Option<_>>()?,
    })
}

fn progress(reply: &Reply) -> Option<Progress> {
    let Info { state, step, action, tries, contents, .. } = Info::from_reply(reply)?;
    let contents = contents?;
    let mut at = try_at(&step, action, tries, contents.results);
    Some(match state {
        State::Waiting | State::Running => Progress::Open(at),
        State::Done => {
            at.results.truncate(at.step);
            at.results.push(contents.result?);
            Progress::Done(at.results)
        }
        State::Dead => Progress::Dead,
        State::Undone => Progress::Undone,
        State::Stuck => Progress::Stuck(at.step),
        State::Cancelled => return None,
    })
}

fn try_at(step: &[u8], action: task::Action, number: u32, results: Vec<(Bytes, Bytes)>) -> Try {
    let results = results.into_iter().map(|(_, result)| result).collect();
    Try { step: named(step).unwrap_or(0), is_undo: action == task::Action::Undo, number, results }
}

/// An event as `XRANGE` shows it.
fn log_entry(reply: &Reply) -> Option<Event> {
    let [at, fields] = items(reply)? else { return None };
    let [_, _, _, version, _, id, ..] = items(fields)? else { return None };
    Some(Event { version: named(&text(version)?)? as u64, position: position(at)?, id: text(id)? })
}

fn with_data(command: Command, key: Option<Bytes>) -> Command {
    let Some(key) = key else { return command };
    Command::Guarded { versions: Vec::new(), commands: vec![command, set(key, 1, Expiry::Never)] }
}

fn without_data(reply: &Reply) -> &Reply {
    if let Some([first, Reply::Done]) = items(reply) { first } else { reply }
}

fn data_key(kind: &str, number: usize) -> Bytes {
    format!("{{{}}}{kind}{number}", DATA_TAGS[number % DATA_TAGS.len()]).into()
}

fn on_log(action: stream::Action) -> Command {
    Stream::Entries { key: LOG.into(), action }.into()
}

fn key(queue: Queue) -> Bytes {
    Bytes::from(if queue == Queue::Jobs { JOBS } else { TICKS })
}

/// Tasks, steps and streams are named by their numbers.
pub(super) fn name(number: usize) -> Bytes {
    number.to_string().into()
}

pub(super) fn named(name: &[u8]) -> Option<usize> {
    str::from_utf8(name).ok()?.parse().ok()
}

fn items(reply: &Reply) -> Option<&[Reply]> {
    if let Reply::List(items) = reply { Some(items) } else { None }
}

fn text(reply: &Reply) -> Option<Bytes> {
    if let Reply::Value(text) = reply { Some(text.clone()) } else { None }
}

fn number(reply: &Reply) -> Option<u64> {
    if let Reply::Integer(number) = reply { u64::try_from(*number).ok() } else { None }
}

fn position(reply: &Reply) -> Option<Id> {
    Id::parse(&text(reply)?, 0)
}
