//! Commands that order and compare values: `SORT`, `SORT_RO` and `LCS`.

use bytes::Bytes;
use quorate_redis::extended::Extended;
use quorate_redis::sort::{Common, Lookup, Sort, Sorting};
use quorate_redis::{Command, Reply, Slot};

use super::words::{Parsed, Request, SYNTAX, integer};
use crate::answer::{self, Form, Teller};
use crate::operation::Keyed;
use crate::resp::value::{ErrorText, Value};

/// `SORT key [BY pattern] [LIMIT offset count] [GET pattern …] [ASC | DESC] [ALPHA] [STORE to]`
pub(crate) fn sort(request: &Request) -> Parsed {
    let mut sorting = Sorting {
        key: request[1].clone(),
        by: Some(Lookup::Element),
        is_alphabetic: false,
        is_descending: false,
        offset: 0,
        limit: u64::MAX,
        get: Vec::new(),
        to: None,
    };
    let mut words = request[2..].iter();
    while let Some(option) = words.next() {
        let mut argument = || words.next().ok_or(SYNTAX);
        match option.to_ascii_lowercase().as_slice() {
            b"asc" => sorting.is_descending = false,
            b"desc" => sorting.is_descending = true,
            b"alpha" => sorting.is_alphabetic = true,
            b"limit" => {
                let (offset, count) = (argument()?, argument()?);
                sorting.offset = u64::try_from(integer(offset)?).unwrap_or(0);
                sorting.limit = u64::try_from(integer(count)?).unwrap_or(u64::MAX);
            }
            b"store" if request.name == "sort" => sorting.to = Some(argument()?.clone()),
            // A pattern without `*` turns the sorting off, whatever follows.
            b"by" => match lookup(argument()?) {
                by @ Lookup::Key { .. } => sorting.by = sorting.by.and(Some(by)),
                _ => sorting.by = None,
            },
            b"get" => sorting.get.push(lookup(argument()?)),
            _ => return Err(SYNTAX),
        }
    }
    if sorting.get.is_empty() {
        sorting.get.push(Lookup::Element);
    }
    Ok(Keyed::plain(Extended::Sort(Sort::Elements(sorting)).into()))
}

/// What the pattern of an option stands for: `#`, `prefix*suffix` or `prefix*suffix->field`.
fn lookup(pattern: &Bytes) -> Lookup {
    let Some(star) = pattern.iter().position(|byte| *byte == b'*') else {
        return if pattern == "#" { Lookup::Element } else { Lookup::Nothing };
    };
    let (prefix, rest) = (pattern.slice(..star), pattern.slice(star + 1..));
    match rest.windows(3).position(|bytes| bytes.starts_with(b"->")) {
        Some(at) => {
            Lookup::Key { prefix, suffix: rest.slice(..at), field: Some(rest.slice(at + 2..)) }
        }
        None => Lookup::Key { prefix, suffix: rest, field: None },
    }
}

/// Refuses a `SORT` whose patterns may name keys of other slots, as Redis Cluster does.
pub(crate) fn check_patterns(command: &Command) -> Result<(), ErrorText> {
    let Command::Extended(extended) = command else { return Ok(()) };
    let Extended::Sort(Sort::Elements(sorting)) = &**extended else { return Ok(()) };
    let option = match &sorting.by {
        Some(by) if !by.stays_in(Slot::of(&sorting.key)) => "BY",
        _ if !sorting.stays_in_slot() => "GET",
        _ => return Ok(()),
    };
    let why = "when keys formed by the pattern may be in different slots";
    Err(format!("ERR {option} option of SORT denied in Cluster mode {why}.").into())
}

/// `LCS key key [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]`
pub(crate) fn subsequence(request: &Request) -> Parsed {
    let (mut wants_length, mut wants_runs, mut with_lengths) = (false, false, false);
    let mut length_min = 0;
    let mut words = request[3..].iter();
    while let Some(option) = words.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"len" => wants_length = true,
            b"idx" => wants_runs = true,
            b"withmatchlen" => with_lengths = true,
            b"minmatchlen" => {
                length_min = u64::try_from(integer(words.next().ok_or(SYNTAX)?)?).unwrap_or(0);
            }
            _ => return Err(SYNTAX),
        }
    }
    let told = match (wants_length, wants_runs) {
        (false, false) => Common::Bytes,
        (true, false) => Common::Length,
        (false, true) => Common::Runs { length_min, with_lengths },
        (true, true) => {
            return Err("ERR If you want both the length and indexes, please just use IDX.".into());
        }
    };
    let command = Sort::Subsequence { keys: (request[1].clone(), request[2].clone()), told };
    Ok(Keyed::told(Extended::Sort(command).into(), Form::Own(Teller(tell_subsequence))))
}

/// The runs and the length come with their names.
fn tell_subsequence(reply: Reply) -> Value {
    match answer::value(reply, Form::Plain) {
        Value::Array(parts) => {
            Value::Map(["matches", "len"].map(Value::bulk).into_iter().zip(parts).collect())
        }
        value => value,
    }
}
