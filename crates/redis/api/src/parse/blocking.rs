//! Commands that wait until a list or a sorted set has an element, or a stream an entry.

use std::time::Duration;

use bytes::Bytes;
use quorate_frontend::clock::now;
use quorate_redis::Command;
use quorate_redis::collection::{Collection, End};
use quorate_redis::command::Kind;

use super::hashes::collection;
use super::lists::{end, pop_any};
use super::{ErrorText, Form, Keyed, stream};
use crate::resp::value::Value;

/// What is tried, and for how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Blocking {
    pub(crate) attempt: Keyed,
    /// None if it is tried until the client goes.
    pub(crate) timeout: Option<Duration>,
}

impl Blocking {
    /// Asks the shard whether there is an element to be taken. The longest waiting client is told first.
    pub(crate) fn question(&self, since: u64) -> Option<Command> {
        let (kind, keys) = match &self.attempt.command {
            Command::Collection(Collection::Pop { kind, keys, .. }) => (*kind, keys.clone()),
            Command::Collection(Collection::MoveItem { from, .. }) => {
                (Kind::List, vec![from.clone()])
            }
            command => return stream::question(command, since),
        };
        Some(Command::Collection(Collection::Await { kind, keys, since }))
    }

    /// Takes note of what an attempt has come to. Returns whether it has found nothing.
    pub(crate) fn is_in_vain(&mut self, told: &Value) -> bool {
        matches!(told, Value::Null | Value::NullArray)
            || stream::pin(&mut self.attempt.command, told)
    }
}

pub(crate) fn parse(name: &str, request: &[Bytes]) -> Option<Result<Blocking, ErrorText>> {
    let last = request.len() - 1;
    let pop = |kind, from, form| {
        let keys = request[1..last].to_vec();
        Ok(collection(Collection::Pop { kind, keys, from, count: 1 }, form))
    };
    let (attempt, seconds) = match name {
        "blpop" => (pop(Kind::List, End::First, Form::PoppedFlat), last),
        "brpop" => (pop(Kind::List, End::Last, Form::PoppedFlat), last),
        "bzpopmin" => (pop(Kind::SortedSet, End::First, Form::PoppedFlat), last),
        "bzpopmax" => (pop(Kind::SortedSet, End::Last, Form::PoppedFlat), last),
        "blmpop" => (pop_any(Kind::List, &request[2..]), 1),
        "bzmpop" => (pop_any(Kind::SortedSet, &request[2..]), 1),
        "xread" | "xreadgroup" => return stream::blocking(name, request).map(Ok),
        "brpoplpush" => (Ok(move_item(request, End::Last, End::First)), last),
        "blmove" => {
            let ends = end(&request[3]).and_then(|taken| Ok((taken, end(&request[4])?)));
            (ends.map(|(taken, put)| move_item(request, taken, put)), last)
        }
        "cache.get" => return Some(super::lock::cache_get(request)),
        _ => return None,
    };
    Some(attempt.and_then(|attempt| Ok(Blocking { attempt, timeout: timeout(&request[seconds])? })))
}

fn move_item(request: &[Bytes], taken: End, put: End) -> Keyed {
    let (from, to) = (request[1].clone(), request[2].clone());
    collection(Collection::MoveItem { from, to, taken, put }, Form::Plain)
}

/// A number of seconds; 0 stands for no end.
fn timeout(text: &[u8]) -> Result<Option<Duration>, ErrorText> {
    let seconds = str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok());
    let seconds = seconds.filter(|seconds| seconds.is_finite());
    let seconds = seconds.ok_or("ERR timeout is not a float or out of range")?;
    if seconds < 0.0 {
        return Err("ERR timeout is negative".into());
    }
    let timeout = Duration::try_from_secs_f64(seconds);
    let timeout = in_range(timeout.unwrap_or(Duration::MAX))?;
    Ok(Some(timeout).filter(|timeout| !timeout.is_zero()))
}

/// Refuses a timeout whose end, in milliseconds since 1970, is no signed number of 64 bits.
pub(super) fn in_range(timeout: Duration) -> Result<Duration, ErrorText> {
    let end = i64::try_from(timeout.as_millis() + u128::from(now().0));
    end.map(|_| timeout).map_err(|_| "ERR timeout is out of range".into())
}
