//! The rules of the event store: versions have no gaps, acknowledged events stay, and a repeat gets the first answer.

use super::history::{Append, Appended, Audit, Event, History, Operation, event_id};

type AppendTry = Operation<usize, Appended>;

pub(super) fn check(history: &History, audit: &Audit) -> Result<(), String> {
    for (stream, events) in audit.streams.iter().enumerate() {
        if !events.iter().map(|it| it.version).eq(1..=events.len() as u64) {
            return Err(format!("the versions of the stream {stream} have a gap: {events:?}"));
        }
        if !events.is_sorted_by(|one, next| one.position < next.position) {
            return Err(format!("the positions of the stream {stream} do not rise: {events:?}"));
        }
    }
    let mut all = audit.streams.concat();
    all.sort_by_key(|event| event.position);
    if all != audit.log {
        return Err(format!("the log has {:?}, and its streams have {all:?}", audit.log));
    }
    let mut stored = 0;
    for (number, append) in history.appends.iter().enumerate() {
        stored += check_append(number, append, history, audit)
            .map_err(|what| format!("the append {number} {what}: {append:?}"))?;
    }
    if stored != all.len() {
        return Err(format!("the log has an event twice, or one that no client has sent: {all:?}"));
    }
    check_reads(history, audit)
}

/// Returns how many of its events are stored.
fn check_append(
    number: usize,
    append: &Append,
    history: &History,
    audit: &Audit,
) -> Result<usize, &'static str> {
    let tries: Vec<&AppendTry> =
        history.append_tries.iter().filter(|it| it.input == number).collect();
    let (stream, ids) =
        (&audit.streams[append.stream], (0..append.events).map(|it| event_id(number, it)));
    let is_own = |events: &&[Event]| events.iter().map(|it| it.id.clone()).eq(ids.clone());
    let stored = stream.windows(append.events).find(is_own).unwrap_or_default();
    if append.has_data && audit.append_data[number] == stored.is_empty() {
        return Err("has either its events or its data, of one transaction");
    }
    let last = stored.last().map(|it| Appended::At { version: it.version, position: it.position });
    for one in &tries {
        match one.answer() {
            Some(Appended::At { .. }) if last.is_none() => {
                return Err("was acknowledged, and is lost");
            }
            Some(answer @ Appended::At { .. }) if Some(*answer) != last => {
                return Err("got an answer that is not that of its first success");
            }
            Some(Appended::WrongVersion { present })
                if append.expected.is_none_or(|it| it == *present) =>
            {
                return Err("was refused at the version that it expects");
            }
            Some(Appended::WrongVersion { .. })
                if tries.iter().any(|it| is_acknowledged(it) && it.precedes(one)) =>
            {
                return Err("was acknowledged, and its repeat was refused");
            }
            _ => {}
        }
    }
    match stored.first() {
        Some(_) if !tries.iter().any(|it| is_acknowledged(it) || it.is_unknown()) => {
            Err("was refused, and is stored")
        }
        Some(first) if append.expected.is_some_and(|it| it + 1 != first.version) => {
            Err("is stored behind another version than it expects")
        }
        _ => Ok(stored.len()),
    }
}

/// A read has all events that were acknowledged before it, and none that goes away.
fn check_reads(history: &History, audit: &Audit) -> Result<(), String> {
    for read in &history.stream_reads {
        let Some(events) = read.answer() else { continue };
        let is_missed = |it: &AppendTry| {
            matches!(it.answer(), Some(Appended::At { version, .. }) if *version > events.len() as u64)
                && history.appends[it.input].stream == read.input
                && it.precedes(read)
        };
        if !audit.streams[read.input].starts_with(events)
            || history.append_tries.iter().any(is_missed)
        {
            return Err(format!(
                "a read lacks an acknowledged event, or has one that is lost: {read:?}"
            ));
        }
    }
    Ok(())
}

fn is_acknowledged(append: &AppendTry) -> bool {
    matches!(append.answer(), Some(Appended::At { .. }))
}

pub(super) fn tally(history: &History) -> Vec<(&'static str, usize)> {
    let tries = &history.append_tries;
    let count =
        |is_counted: &dyn Fn(&AppendTry) -> bool| tries.iter().filter(|it| is_counted(it)).count();
    let is_repeat = |one: &AppendTry| {
        tries.iter().any(|it| it.input == one.input && is_acknowledged(it) && it.precedes(one))
    };
    vec![
        ("events stored", history.final_audit().map_or(0, |(_, audit)| audit.log.len())),
        (
            "appends of events with data",
            count(&|it| is_acknowledged(it) && history.appends[it.input].has_data),
        ),
        (
            "appends of events at a wrong version",
            count(&|it| it.answer().is_some() && !is_acknowledged(it)),
        ),
        ("appends of events repeated", count(&|it| is_acknowledged(it) && is_repeat(it))),
        ("appends of events of unknown outcome", count(&AppendTry::is_unknown)),
    ]
}
