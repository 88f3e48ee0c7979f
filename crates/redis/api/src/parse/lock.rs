//! Commands on locks and leases, and writes that depend on the value of a string.

use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use quorate_redis::Reply;
use quorate_redis::command::{Expiry, Set};
use quorate_redis::extended::Extended;
use quorate_redis::lock::{Lock, OWNER_BYTES_MAX};

use super::blocking::Blocking;
use super::expiry::{ExpiryOption, Unit};
use super::{ErrorText, Form, Keyed, SYNTAX, Teller, integer};
use crate::answer;
use crate::loads::BUSY;
use crate::resp::value::Value;

pub(super) fn parse(name: &str, request: &[Bytes]) -> Option<Result<Keyed, ErrorText>> {
    let key = || request[1].clone();
    let command = match name {
        "lock.acquire" => acquire(request),
        "lock.extend" => token(&request[2]).and_then(|token| {
            Ok(Lock::Extend { key: key(), token, ms: above_zero(&request[3], "the time")?.get() })
        }),
        "lock.release" => token(&request[2]).map(|token| Lock::Release { key: key(), token }),
        "lock.info" => {
            return Some(Ok(told(Lock::Holder { key: key() }, Form::Own(Teller(holder)))));
        }
        "lock.set" => set_fenced(request),
        "cache.set" => token(&request[2]).and_then(|token| {
            let expiry = expiry(name, &request[4..])?;
            Ok(Lock::Fill { key: key(), token, value: request[3].clone(), expiry })
        }),
        "delifeq" => Ok(Lock::DeleteIfEqual { key: key(), expected: request[2].clone() }),
        _ => return None,
    };
    Some(command.map(|command| told(command, Form::Plain)))
}

/// `SET` with the option `IFEQ`.
pub(super) fn set_if_equal(set: Set, expected: Bytes) -> Keyed {
    let Set { key, value, expiry, gives_old, .. } = set;
    told(Lock::SetIfEqual { key, expected, value, expiry, gives_old }, Form::Plain)
}

/// `CACHE.GET`, and for how long it may wait.
pub(super) fn cache_get(request: &[Bytes]) -> Result<Blocking, ErrorText> {
    let ms = above_zero(&request[2], "the time of a lease")?.get();
    let wait_ms = match &request[3..] {
        [] => 0,
        [option, ms] if option.eq_ignore_ascii_case(b"wait") => {
            above_zero(ms, "the time to wait")?.get()
        }
        _ => return Err(SYNTAX),
    };
    let attempt = told(Lock::Lease { key: request[1].clone(), ms }, Form::Own(Teller(cached)));
    Ok(Blocking { attempt, timeout: Some(Duration::from_millis(wait_ms.into())) })
}

/// A number of 32 bits that is not 0. `what` names it in the error.
pub(super) fn above_zero(text: &[u8], what: &str) -> Result<NonZeroU32, ErrorText> {
    let number = u32::try_from(integer(text)?).ok().and_then(NonZeroU32::new);
    number.ok_or_else(|| format!("ERR {what} must be between 1 and {}", u32::MAX).into())
}

fn told(command: Lock, form: Form) -> Keyed {
    Keyed::told(Extended::Lock(command).into(), form)
}

fn acquire(request: &[Bytes]) -> Result<Lock, ErrorText> {
    let (key, owner) = (request[1].clone(), request[2].clone());
    if !(1..=OWNER_BYTES_MAX).contains(&owner.len()) {
        return Err(format!("ERR an owner has between 1 and {OWNER_BYTES_MAX} bytes").into());
    }
    Ok(Lock::Acquire { key, owner, ms: above_zero(&request[3], "the time")?.get() })
}

fn set_fenced(request: &[Bytes]) -> Result<Lock, ErrorText> {
    let [lock, key, value] = [1, 3, 4].map(|at| request[at].clone());
    if lock == key {
        return Err("ERR the lock and the key are the same".into());
    }
    let (token, expiry) = (token(&request[2])?, expiry("lock.set", &request[5..])?);
    Ok(Lock::SetFenced { lock, token, key, value, expiry })
}

fn token(text: &[u8]) -> Result<u64, ErrorText> {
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
