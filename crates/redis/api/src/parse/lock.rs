//! Commands on locks and leases, and writes that depend on the value of a string.

use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use quorate_redis::Reply;
use quorate_redis::command::Expiry;
use quorate_redis::extended::Extended;
use quorate_redis::lock::{Lock, OWNER_BYTES_MAX};

use super::expiry::{ExpiryOption, Unit};
use super::words::{Parsed, Request, SYNTAX, integer};
use crate::answer::{self, Form, Teller};
use crate::operation::{Blocking, Keyed};
use crate::resp::value::{ErrorText, Value};

/// What `CACHE.GET` answers while another client has the lease.
pub(crate) const BUSY: &str = "busy";

pub(crate) fn extend(request: &Request) -> Parsed {
    let (token, ms) = (token(&request[2])?, above_zero(&request[3], "the time")?.get());
    Ok(told(Lock::Extend { key: request.key(), token, ms }, Form::Plain))
}

pub(crate) fn release(request: &Request) -> Parsed {
    Ok(told(Lock::Release { key: request.key(), token: token(&request[2])? }, Form::Plain))
}

pub(crate) fn info(request: &Request) -> Parsed {
    Ok(told(Lock::Holder { key: request.key() }, Form::Own(Teller(holder))))
}

pub(crate) fn cache_set(request: &Request) -> Parsed {
    let (token, expiry) = (token(&request[2])?, expiry(request.name, &request[4..])?);
    Ok(told(Lock::Fill { key: request.key(), token, value: request.word(3), expiry }, Form::Plain))
}

pub(crate) fn delifeq(request: &Request) -> Parsed {
    Ok(told(Lock::DeleteIfEqual { key: request.key(), expected: request.word(2) }, Form::Plain))
}

/// `CACHE.GET`, and for how long it may wait.
pub(crate) fn cache_get(request: &Request) -> Parsed<Blocking> {
    let ms = above_zero(&request[2], "the time of a lease")?.get();
    let wait_ms = match &request[3..] {
        [] => 0,
        [option, ms] if option.eq_ignore_ascii_case(b"wait") => {
            above_zero(ms, "the time to wait")?.get()
        }
        _ => return Err(SYNTAX),
    };
    let attempt = told(Lock::Lease { key: request[1].clone(), ms }, Form::Own(Teller(cached)));
    Ok(Blocking::new(attempt, Some(Duration::from_millis(wait_ms.into()))))
}

/// A number of 32 bits that is not 0. `what` names it in the error.
pub(super) fn above_zero(text: &[u8], what: &str) -> Result<NonZeroU32, ErrorText> {
    let number = u32::try_from(integer(text)?).ok().and_then(NonZeroU32::new);
    number.ok_or_else(|| format!("ERR {what} must be between 1 and {}", u32::MAX).into())
}

fn told(command: Lock, form: Form) -> Keyed {
    Keyed::told(Extended::Lock(command).into(), form)
}

pub(crate) fn acquire(request: &Request) -> Parsed {
    let (key, owner) = (request[1].clone(), request[2].clone());
    if !(1..=OWNER_BYTES_MAX).contains(&owner.len()) {
        return Err(format!("ERR an owner has between 1 and {OWNER_BYTES_MAX} bytes").into());
    }
    Ok(told(
        Lock::Acquire { key, owner, ms: above_zero(&request[3], "the time")?.get() },
        Form::Plain,
    ))
}

pub(crate) fn set_fenced(request: &Request) -> Parsed {
    let [lock, key, value] = [1, 3, 4].map(|at| request[at].clone());
    if lock == key {
        return Err("ERR the lock and the key are the same".into());
    }
    let (token, expiry) = (token(&request[2])?, expiry("lock.set", &request[5..])?);
    Ok(told(Lock::SetFenced { lock, token, key, value, expiry }, Form::Plain))
}

pub(super) fn token(text: &[u8]) -> Result<u64, ErrorText> {
    let token = integer(text).ok().and_then(|token| u64::try_from(token).ok());
    token.ok_or("ERR a token is a positive integer".into())
}

/// The options of `SET` that say when a key expires.
fn expiry(name: &str, options: &[Bytes]) -> Result<Expiry, ErrorText> {
    let mut expiry = ExpiryOption::default();
    let mut options = options.iter();
    while let Some(option) = options.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"keepttl" => expiry.take_word()?,
            _ => expiry.take(Unit::of_option(option).ok_or(SYNTAX)?, options.next())?,
        }
    }
    expiry.expiry(name, Expiry::Never, Expiry::Keep)
}

fn holder(reply: Reply) -> Value {
    let Reply::List(parts) = reply else { return answer::value(reply, Form::Plain) };
    let names = ["owner", "token", "ttl-ms"].into_iter().map(Value::bulk);
    Value::Map(names.zip(parts.into_iter().map(|it| answer::value(it, Form::Plain))).collect())
}

/// What `CACHE.GET` answers: a word, and the value, the token or the time that the lease of another client has left.
fn cached(reply: Reply) -> Value {
    let (word, reply) = match reply {
        Reply::Value(_) => ("hit", reply),
        Reply::Integer(_) => (BUSY, reply),
        Reply::List(mut token) => ("load", token.pop().unwrap_or(Reply::Missing)),
        _ => return answer::value(reply, Form::Plain),
    };
    Value::Array(vec![Value::Simple(word), answer::value(reply, Form::Plain)])
}
