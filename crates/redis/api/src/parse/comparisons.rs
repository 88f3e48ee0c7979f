//! Commands that compare a string, or its digest, before they write: `SET … IFNE` and its like, `DELEX`, and `DIGEST`.

use bytes::Bytes;
use quorate_redis::command::Set;
use quorate_redis::extended::Extended;
use quorate_redis::lock::{Comparison, DIGEST_BYTES, Lock};
use quorate_redis::{Command, Refusal, Reply};

use super::words::{Parsed, Request, wrong_arity};
use crate::answer::{self, Form, Teller};
use crate::operation::Keyed;
use crate::resp::value::Value;

/// `DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]`
pub(crate) fn delex(request: &Request) -> Parsed {
    let key = request.key();
    let comparison = match &request[2..] {
        [] => return Ok(Keyed::plain(Command::Delete { keys: vec![key] })),
        [option, expected] => comparison(option, expected)
            .ok_or("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")?,
        _ => return Err(wrong_arity(request.name)),
    };
    let command = match checked(comparison)? {
        Comparison { expected, is_digest: false, is_negated: false } => {
            Lock::DeleteIfEqual { key, expected }
        }
        comparison => Lock::DeleteIf { key, comparison },
    };
    Ok(Keyed::told(Extended::Lock(command).into(), Form::Own(Teller(deleted))))
}

pub(crate) fn digest(request: &Request) -> Parsed {
    Ok(Keyed::plain(Extended::Lock(Lock::Digest { key: request.key() }).into()))
}

/// The comparison that an option names, if it names one.
pub(super) fn comparison(option: &[u8], expected: &Bytes) -> Option<Comparison> {
    let (is_digest, is_negated) = match option.to_ascii_lowercase().as_slice() {
        b"ifeq" => (false, false),
        b"ifne" => (false, true),
        b"ifdeq" => (true, false),
        b"ifdne" => (true, true),
        _ => return None,
    };
    Some(Comparison { expected: expected.clone(), is_digest, is_negated })
}

/// `SET` with a comparison. `IFEQ` has its own command, which a lower feature level knows.
pub(super) fn set_if(set: Set, comparison: Comparison) -> Parsed {
    let Set { key, value, expiry, gives_old, .. } = set;
    let command = match checked(comparison)? {
        Comparison { expected, is_digest: false, is_negated: false } => {
            Lock::SetIfEqual { key, expected, value, expiry, gives_old }
        }
        comparison => Lock::SetIf { key, comparison, value, expiry, gives_old },
    };
    Ok(Keyed::plain(Extended::Lock(command).into()))
}

fn checked(comparison: Comparison) -> Parsed<Comparison> {
    match comparison.is_digest && comparison.expected.len() != DIGEST_BYTES {
        true => Err(format!("ERR must be exactly {DIGEST_BYTES} hexadecimal characters").into()),
        false => Ok(comparison),
    }
}

fn deleted(reply: Reply) -> Value {
    match reply {
        Reply::Refused(Refusal::WrongType) => {
            Value::error("ERR Key should be of string type if conditions are specified")
        }
        reply => answer::value(reply, Form::Plain),
    }
}
