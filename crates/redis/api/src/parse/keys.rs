//! Commands on keys of any type.

use bytes::Bytes;
use quorate_redis::Command;
use quorate_redis::command::{ExpireCondition, Expiry};

use super::databases::{SAME_OBJECT, database};
use super::expiry::Unit;
use super::words::{Parsed, Request, SYNTAX};
use crate::answer::Form;
use crate::operation::Keyed;
use crate::resp::value::ErrorText;

/// `DEL`, `UNLINK`
pub(crate) fn del(request: &Request) -> Parsed {
    Ok(Keyed::split(Command::Delete { keys: request[1..].to_vec() }))
}

/// `EXISTS`, `TOUCH`
pub(crate) fn exists(request: &Request) -> Parsed {
    Ok(Keyed::split(Command::Exists { keys: request[1..].to_vec() }))
}

pub(crate) fn type_of(request: &Request) -> Parsed {
    Ok(Keyed::told(Command::Type { key: request.key() }, Form::Type))
}

pub(crate) fn ttl(request: &Request) -> Parsed {
    Ok(Keyed::told(Command::TimeLeft { key: request.key() }, Form::Seconds))
}

pub(crate) fn pttl(request: &Request) -> Parsed {
    Ok(Keyed::plain(Command::TimeLeft { key: request.key() }))
}

pub(crate) fn expiretime(request: &Request) -> Parsed {
    Ok(Keyed::told(Command::ExpiryTime { key: request.key() }, Form::Seconds))
}

pub(crate) fn pexpiretime(request: &Request) -> Parsed {
    Ok(Keyed::plain(Command::ExpiryTime { key: request.key() }))
}

pub(crate) fn persist(request: &Request) -> Parsed {
    let condition = ExpireCondition::default();
    Ok(Keyed::plain(Command::Expire { key: request.key(), expiry: Expiry::Never, condition }))
}

/// `RENAME`, `RENAMENX`
pub(crate) fn rename(request: &Request) -> Parsed {
    let only_if_missing = request.name == "renamenx";
    Ok(Keyed::plain(Command::Rename {
        from: request.key(),
        to: request[2].clone(),
        only_if_missing,
    }))
}

pub(crate) fn expire(request: &Request) -> Parsed {
    let name = request.name;
    let unit = Unit { is_seconds: !name.starts_with('p'), is_time: name.ends_with("at") };
    let condition = condition(&request[3..])?;
    let expiry = unit.expiry(&request[2], name)?;
    Ok(Keyed::plain(Command::Expire { key: request[1].clone(), expiry, condition }))
}

/// The options of `EXPIRE` and `HEXPIRE`.
pub(super) fn condition(options: &[Bytes]) -> Result<ExpireCondition, ErrorText> {
    let mut condition = ExpireCondition::default();
    for option in options {
        match option.to_ascii_lowercase().as_slice() {
            b"nx" => condition.only_if_none = true,
            b"xx" => condition.only_if_some = true,
            b"gt" => condition.only_later = true,
            b"lt" => condition.only_earlier = true,
            _ => {
                let option = String::from_utf8_lossy(option);
                return Err(format!("ERR Unsupported option {option}").into());
            }
        }
    }
    let ExpireCondition { only_if_none, only_if_some, only_later, only_earlier } = condition;
    if only_if_none && (only_if_some || only_later || only_earlier) {
        let text = "ERR NX and XX, GT or LT options at the same time are not compatible";
        return Err(text.into());
    }
    if only_later && only_earlier {
        return Err("ERR GT and LT options at the same time are not compatible".into());
    }
    Ok(condition)
}

pub(crate) fn copy(request: &Request) -> Parsed {
    let (mut replace, mut destination) = (false, None);
    let mut options = request[3..].iter();
    while let Some(option) = options.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"replace" => replace = true,
            b"db" => destination = Some(database(options.next().ok_or(SYNTAX)?)?),
            _ => return Err(SYNTAX),
        }
    }
    let (from, to) = (request[1].clone(), request[2].clone());
    Ok(Keyed::plain(match destination {
        Some(database) => Command::CopyTo { from, to, database, replace },
        None if from == to => return Err(SAME_OBJECT.into()),
        None => Command::Copy { from, to, replace },
    }))
}
