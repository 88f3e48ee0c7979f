//! The ids, counts and errors that the stream commands share.

use bytes::Bytes;
use quorate_redis::Reply;
use quorate_redis::stream::{Id, Stream};

use crate::answer::{Form, Teller};
use crate::operation::Keyed;
use crate::parse::words::{integer, wrong_arity};
use crate::resp::value::{ErrorText, Value};

const INVALID_ID: &str = "ERR Invalid stream ID specified as stream command argument";

pub(super) fn told(command: Stream, teller: fn(Reply) -> Value) -> Keyed {
    Keyed::told(command.into(), Form::Own(Teller(teller)))
}

/// An id, whose sequence number may be left out if it is 0.
pub(super) fn id(text: &[u8]) -> Result<Id, ErrorText> {
    Id::parse(text, 0).ok_or(INVALID_ID.into())
}

pub(super) fn ids(words: &[Bytes]) -> Result<Vec<Id>, ErrorText> {
    words.iter().map(|word| id(word)).collect()
}

/// The number behind `IDS`, if it is above 0.
pub(super) fn id_count(text: &[u8]) -> Option<usize> {
    usize::try_from(integer(text).ok()?).ok().filter(|count| *count > 0)
}

/// An id, or `-` or `+` for the lowest and the highest.
pub(super) fn id_or_end(text: &[u8], sequence: u64) -> Result<Id, ErrorText> {
    match text {
        b"-" => Ok(Id::ZERO),
        b"+" => Ok(Id::MAX),
        _ => Id::parse(text, sequence).ok_or(INVALID_ID.into()),
    }
}

/// The lowest id of a range. `(` excludes the id behind it.
pub(super) fn range_start(text: &[u8]) -> Result<Id, ErrorText> {
    let Some(excluded) = text.strip_prefix(b"(") else { return id_or_end(text, 0) };
    id(excluded)?.next().ok_or("ERR invalid start ID for the interval".into())
}

/// The highest id of a range.
pub(super) fn range_end(text: &[u8]) -> Result<Id, ErrorText> {
    let Some(excluded) = text.strip_prefix(b"(") else { return id_or_end(text, u64::MAX) };
    let excluded = Id::parse(excluded, u64::MAX).ok_or(INVALID_ID)?;
    excluded.previous().ok_or("ERR invalid end ID for the interval".into())
}

pub(super) fn not_negative(text: &[u8], error: &'static str) -> Result<u64, ErrorText> {
    u64::try_from(integer(text)?).map_err(|_| error.into())
}

pub(super) fn zero_if_negative(number: i64) -> u64 {
    number.max(0).unsigned_abs()
}

/// A count of 0 stands for no limit.
pub(super) fn all_if_zero(count: u64) -> u64 {
    if count == 0 { u64::MAX } else { count }
}

/// A word of the client, as an error repeats it.
pub(super) fn quoted(word: &[u8]) -> String {
    format!("'{}'", String::from_utf8_lossy(&word[..word.len().min(128)]))
}

pub(super) fn unknown_subcommand(request: &[Bytes]) -> ErrorText {
    let command = String::from_utf8_lossy(&request[0]).to_uppercase();
    format!("ERR unknown subcommand {}. Try {command} HELP.", quoted(&request[1])).into()
}

pub(super) fn wrong_options(request: &[Bytes]) -> ErrorText {
    let (command, name) =
        (String::from_utf8_lossy(&request[0]).to_uppercase(), quoted(&request[1]));
    format!("ERR unknown subcommand or wrong number of arguments for {name}. Try {command} HELP.")
        .into()
}

pub(super) fn wrong_subcommand_arity(request: &[Bytes]) -> ErrorText {
    let [command, name] = [&request[0], &request[1]].map(|word| String::from_utf8_lossy(word));
    wrong_arity(&format!("{command}|{name}").to_lowercase())
}
