//! Tasks as text for a terminal, and as JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_client::tasks::{Claim, EndedTry, Info, Schedule, State, Work};
use quorate_quoting as quoting;
use quorate_terminal::table::{self, Align};
use serde_json::{Map, Value};

/// How many characters of a reason a table shows.
const REASON_CHARS_MAX: usize = 60;

type Fields = Map<String, Value>;

/// What a program is told of its task in a file. The payload is its standard input.
pub(super) fn claim_fields(queue: &[u8], claim: &Claim) -> Fields {
    let mut fields = work_fields(&claim.work);
    add_bytes(&mut fields, "queue", Some(queue));
    fields.insert("token".into(), claim.token.into());
    add_results(&mut fields, &claim.work);
    fields
}

/// What a list has of a task.
pub(super) fn info_fields(task: &Info) -> Fields {
    let mut fields = work_fields(&task.work);
    fields.insert("state".into(), task.state.name().into());
    fields.insert("until".into(), task.until_ms.into());
    fields.insert("runs".into(), task.runs.into());
    fields.insert("failed_runs".into(), task.failed_runs.into());
    add_bytes(&mut fields, "reason", task.reason.as_deref());
    fields.insert("priority".into(), task.priority.into());
    let (every_ms, cron) = match &task.schedule {
        Some(Schedule::Every(interval)) => (Some(interval.as_millis() as u64), None),
        Some(Schedule::Cron(expression)) => (None, Some(expression.as_str())),
        None => (None, None),
    };
    fields.insert("every_ms".into(), every_ms.into());
    fields.insert("cron".into(), cron.into());
    fields.insert("time_zone".into(), task.time_zone.as_deref().into());
    fields.insert("next_run".into(), task.next_run_ms.into());
    add_bytes(&mut fields, "undo_reason", task.undo_reason.as_deref());
    fields.insert("waits_for".into(), task.waits_for.as_deref().into());
    add_bytes(&mut fields, "step_queue", task.step_queue.as_deref());
    fields.insert("failing_since".into(), task.failing_since_ms.into());
    fields
}

/// Adds what a list lacks.
pub(super) fn add_contents(fields: &mut Fields, task: &Info) {
    add_bytes(fields, "payload", Some(&task.work.payload));
    add_bytes(fields, "result", task.result.as_deref());
    add_results(fields, &task.work);
    fields.insert("history".into(), task.history.iter().map(try_fields).collect());
}

pub(super) fn table(tasks: &[Info]) -> String {
    let row = |task: &Info| {
        let reason = quoting::bytes(task.reason.as_deref().unwrap_or_default());
        let (id, reason) = (quoting::bytes(&task.work.id), reason.chars().take(REASON_CHARS_MAX));
        let state = task.state.to_string();
        vec![
            id,
            state,
            step(&task.work),
            task.work.attempt.to_string(),
            due(task),
            schedule(task),
            reason.collect(),
        ]
    };
    let header = ["id", "state", "step", "try", "due", "schedule", "reason"]
        .map(|title| (title, Align::Left));
    table::render(&header, &Vec::from_iter(tasks.iter().map(row)))
}

pub(super) fn description(task: &Info) -> String {
    let (work, text) =
        (&task.work, |bytes: Option<&[u8]>| quoting::bytes(bytes.unwrap_or_default()));
    let runs =
        (task.runs > 0).then(|| format!("{}, of which {} failed", task.runs, task.failed_runs));
    let results = work.results.iter().map(|(step, result)| {
        ("done", format!("{}: {}", quoting::bytes(step), quoting::bytes(result)))
    });
    let fields = [
        ("id", quoting::bytes(&work.id)),
        ("state", task.state.to_string()),
        ("step", step(work)),
        ("waits for", quoting::printable(task.waits_for.as_deref().unwrap_or_default())),
        ("queue", text(task.step_queue.as_deref())),
        ("try", work.attempt.to_string()),
        (
            "failing",
            task.failing_since_ms.map(|ms| format!("since {}", utc(ms))).unwrap_or_default(),
        ),
        ("due", due(task)),
        ("schedule", schedule(task)),
        ("next run", task.next_run_ms.map(utc).unwrap_or_default()),
        ("priority", if task.priority > 0 { task.priority.to_string() } else { String::new() }),
        ("runs", runs.unwrap_or_default()),
        ("payload", quoting::bytes(&work.payload)),
        ("result", text(task.result.as_deref())),
        ("reason", text(task.reason.as_deref())),
        ("undo for", text(task.undo_reason.as_deref())),
    ];
    let history = task.history.iter().map(|ended| ("tried", try_line(ended)));
    lines(fields.into_iter().chain(results).chain(history).filter(|(_, value)| !value.is_empty()))
}

/// A line for each name and its value.
pub(super) fn lines(fields: impl Iterator<Item = (&'static str, String)>) -> String {
    fields.map(|(name, value)| format!("{name:<10}{value}\n")).collect::<Vec<_>>().concat()
}

/// Names one try in the worker's output.
pub(super) fn label(work: &Work) -> String {
    let task = format!("{} {}", quoting::bytes(&work.id), step(work));
    format!("{}, try {}", task.trim_end(), work.attempt)
}

/// The step of a saga with its direction; empty for another task.
fn step(work: &Work) -> String {
    match work.step.is_empty() {
        true => String::new(),
        false => format!("{} {}", work.action.name(), quoting::bytes(&work.step)),
    }
}

/// When a waiting task can be claimed, also after a failed try, by this machine's clock.
fn due(task: &Info) -> String {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    let next_ms = task.until_ms.unwrap_or(task.work.due_ms);
    match std::time::Duration::from_millis(next_ms).saturating_sub(now).as_secs() {
        _ if task.state != State::Waiting => String::new(),
        0 => "now".into(),
        seconds @ 1..120 => format!("in {seconds} s"),
        seconds @ 120..7200 => format!("in {} min", seconds / 60),
        seconds => format!("in {} h", seconds / 3600),
    }
}

fn schedule(task: &Info) -> String {
    match &task.schedule {
        Some(Schedule::Every(interval)) => format!("every {interval:?}"),
        Some(Schedule::Cron(expression)) => quoting::printable(&format!(
            "{expression} in {}",
            task.time_zone.as_deref().unwrap_or("UTC")
        )),
        None => String::new(),
    }
}

fn utc(ms: u64) -> String {
    jiff::Timestamp::from_second((ms / 1000).cast_signed())
        .map_or_else(|_| ms.to_string(), |time| time.to_string())
}

fn try_line(ended: &EndedTry) -> String {
    let step = format!("{} {}", ended.action.name(), quoting::bytes(&ended.step));
    let (outcome, ms) =
        (quoting::printable(&ended.outcome), ended.ended_ms.saturating_sub(ended.began_ms));
    let (began, attempt) = (utc(ended.began_ms), ended.attempt);
    let line = format!("{began} {}, try {attempt}: {outcome} after {ms} ms", step.trim_end());
    if ended.reason.is_empty() {
        line
    } else {
        format!("{line}: {}", quoting::bytes(&ended.reason))
    }
}

fn try_fields(ended: &EndedTry) -> Fields {
    let mut fields = Fields::new();
    add_bytes(&mut fields, "step", Some(&ended.step));
    fields.insert("action".into(), ended.action.name().into());
    fields.insert("try".into(), ended.attempt.into());
    fields.insert("began".into(), ended.began_ms.into());
    fields.insert("ended".into(), ended.ended_ms.into());
    fields.insert("outcome".into(), ended.outcome.as_str().into());
    add_bytes(&mut fields, "reason", Some(&ended.reason));
    fields
}

fn work_fields(work: &Work) -> Fields {
    let mut fields = Fields::new();
    add_bytes(&mut fields, "id", Some(&work.id));
    add_bytes(&mut fields, "step", Some(&work.step));
    fields.insert("action".into(), work.action.name().into());
    fields.insert("try".into(), work.attempt.into());
    fields.insert("due".into(), work.due_ms.into());
    fields
}

fn add_results(fields: &mut Fields, work: &Work) {
    let results = work.results.iter().map(|(step, result)| {
        let mut fields = Fields::new();
        add_bytes(&mut fields, "step", Some(step));
        add_bytes(&mut fields, "result", Some(result));
        fields
    });
    fields.insert("results".into(), results.collect());
}

/// JSON has only text, so other bytes are also given exactly, under `NAME_base64`.
pub(crate) fn add_bytes(fields: &mut Fields, name: &str, bytes: Option<&[u8]>) {
    fields.insert(name.into(), bytes.map(String::from_utf8_lossy).into());
    if let Some(bytes) = bytes.filter(|bytes| str::from_utf8(bytes).is_err()) {
        fields.insert(format!("{name}_base64"), STANDARD.encode(bytes).into());
    }
}
