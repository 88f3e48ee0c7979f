//! Commands that wait until a list or a sorted set has an element, or a stream an entry.

use std::time::Duration;

use quorate_redis::collection::{Collection, End};
use quorate_redis::command::Kind;

use super::hashes::collection;
use super::lists::{lmove, pop_any, rpoplpush};
use super::stream::reads;
use super::words::{Parsed, Request, in_range};
use crate::answer::Form;
use crate::operation::Blocking;
use crate::resp::value::{ErrorText, Value};

impl Blocking {
    /// Takes note of what an attempt has come to. Returns whether it has found nothing.
    pub(crate) fn is_in_vain(&mut self, told: &Value) -> bool {
        matches!(told, Value::Null | Value::NullArray)
            || reads::pin(self.attempt.command.unwrapped_mut(), told)
    }
}

pub(crate) fn blpop(request: &Request) -> Parsed<Blocking> {
    pop(request, Kind::List, End::First)
}

pub(crate) fn brpop(request: &Request) -> Parsed<Blocking> {
    pop(request, Kind::List, End::Last)
}

pub(crate) fn bzpopmin(request: &Request) -> Parsed<Blocking> {
    pop(request, Kind::SortedSet, End::First)
}

pub(crate) fn bzpopmax(request: &Request) -> Parsed<Blocking> {
    pop(request, Kind::SortedSet, End::Last)
}

pub(crate) fn blmpop(request: &Request) -> Parsed<Blocking> {
    Ok(Blocking::new(pop_any(Kind::List, &request[2..])?, timeout(&request[1])?))
}

pub(crate) fn bzmpop(request: &Request) -> Parsed<Blocking> {
    Ok(Blocking::new(pop_any(Kind::SortedSet, &request[2..])?, timeout(&request[1])?))
}

pub(crate) fn brpoplpush(request: &Request) -> Parsed<Blocking> {
    Ok(Blocking::new(rpoplpush(request)?, timeout(&request[3])?))
}

pub(crate) fn blmove(request: &Request) -> Parsed<Blocking> {
    Ok(Blocking::new(lmove(request)?, timeout(&request[5])?))
}

fn pop(request: &Request, kind: Kind, from: End) -> Parsed<Blocking> {
    let last = request.len() - 1;
    let pop = Collection::Pop { kind, keys: request[1..last].to_vec(), from, count: 1 };
    Ok(Blocking::new(collection(pop, Form::PoppedFlat), timeout(&request[last])?))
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
