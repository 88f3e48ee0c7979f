//! Commands on strings.

use bytes::Bytes;
use quorate_redis::Command;
use quorate_redis::command::{Expiry, Set, SetCondition};
use quorate_redis::number::{Decimal, DecimalError};

use super::comparisons;
use super::expiry::{ExpiryOption, Unit};
use super::words::{Parsed, Request, SYNTAX, integer, wrong_arity};
use crate::answer::Form;
use crate::operation::Keyed;

const SECONDS: Unit = Unit { is_seconds: true, is_time: false };
const MILLISECONDS: Unit = Unit { is_seconds: false, is_time: false };

pub(crate) fn get(request: &Request) -> Parsed {
    Ok(Keyed::plain(Command::Get { key: request.key() }))
}

pub(crate) fn setnx(request: &Request) -> Parsed {
    let condition = SetCondition::Missing;
    let set = Set { condition, ..plain_set(request.key(), request.word(2)) };
    Ok(Keyed::told(Command::Set(set), Form::Flag))
}

pub(crate) fn getset(request: &Request) -> Parsed {
    let set = Set { gives_old: true, ..plain_set(request.key(), request.word(2)) };
    Ok(Keyed::plain(Command::Set(set)))
}

/// `SETEX`, `PSETEX`
pub(crate) fn setex(request: &Request) -> Parsed {
    let unit = if request.name == "setex" { SECONDS } else { MILLISECONDS };
    unit.future(&request[2], request.name).map(|expiry| {
        Keyed::plain(Command::Set(Set { expiry, ..plain_set(request.key(), request.word(3)) }))
    })
}

pub(crate) fn getdel(request: &Request) -> Parsed {
    Ok(Keyed::plain(Command::GetAndDelete { key: request.key() }))
}

/// `GETRANGE`, `SUBSTR`
pub(crate) fn getrange(request: &Request) -> Parsed {
    integer(&request[2]).and_then(|start| {
        let end = integer(&request[3])?;
        Ok(Keyed::plain(Command::GetRange { key: request.key(), start, end }))
    })
}

pub(crate) fn strlen(request: &Request) -> Parsed {
    Ok(Keyed::plain(Command::Length { key: request.key() }))
}

pub(crate) fn append(request: &Request) -> Parsed {
    Ok(Keyed::plain(Command::Append { key: request.key(), value: request.word(2) }))
}

pub(crate) fn incr(request: &Request) -> Parsed {
    add(request, 1)
}

pub(crate) fn decr(request: &Request) -> Parsed {
    add(request, -1)
}

pub(crate) fn incrby(request: &Request) -> Parsed {
    add(request, integer(&request[2])?)
}

pub(crate) fn decrby(request: &Request) -> Parsed {
    integer(&request[2])
        .and_then(|by| add(request, by.checked_neg().ok_or("ERR decrement would overflow")?))
}

pub(crate) fn mget(request: &Request) -> Parsed {
    Ok(Keyed::split(Command::GetMany { keys: request[1..].to_vec() }))
}

fn add(request: &Request, by: i64) -> Parsed {
    Ok(Keyed::plain(Command::Increment { key: request.key(), by }))
}

fn plain_set(key: Bytes, value: Bytes) -> Set {
    let (expiry, condition) = (Expiry::Never, SetCondition::Always);
    Set { key, value, expiry, condition, gives_old: false }
}

pub(crate) fn set(request: &Request) -> Parsed {
    let mut set = plain_set(request[1].clone(), request[2].clone());
    let mut expiry = ExpiryOption::default();
    let mut comparison = None;
    let mut options = request[3..].iter();
    while let Some(option) = options.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"nx" | b"xx" | [b'i', b'f', ..] if comparison.is_some() => return Err(SYNTAX),
            [b'i', b'f', ..] if set.condition == SetCondition::Always => {
                let expected = options.next().ok_or(SYNTAX)?;
                comparison = Some(comparisons::comparison(option, expected).ok_or(SYNTAX)?);
            }
            b"nx" if set.condition != SetCondition::Exists => set.condition = SetCondition::Missing,
            b"xx" if set.condition != SetCondition::Missing => set.condition = SetCondition::Exists,
            b"get" => set.gives_old = true,
            b"keepttl" => expiry.take_word()?,
            _ => expiry.take(Unit::of_option(option).ok_or(SYNTAX)?, options.next())?,
        }
    }
    set.expiry = expiry.expiry("set", Expiry::Never, Expiry::Keep)?;
    match comparison {
        Some(comparison) => comparisons::set_if(set, comparison),
        None => Ok(Keyed::plain(Command::Set(set))),
    }
}

pub(crate) fn get_and_expire(request: &Request) -> Parsed {
    let mut expiry = ExpiryOption::default();
    let mut options = request[2..].iter();
    while let Some(option) = options.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"persist" => expiry.take_word()?,
            _ => expiry.take(Unit::of_option(option).ok_or(SYNTAX)?, options.next())?,
        }
    }
    let key = request[1].clone();
    Ok(Keyed::plain(match expiry.expiry("getex", Expiry::Keep, Expiry::Never)? {
        // A read, which needs no entry in the log.
        Expiry::Keep => Command::Get { key },
        expiry => Command::GetAndExpire { key, expiry },
    }))
}

pub(crate) fn set_range(request: &Request) -> Parsed {
    let offset = integer(&request[2])?;
    let offset = u64::try_from(offset).map_err(|_| "ERR offset is out of range")?;
    let (key, value) = (request[1].clone(), request[3].clone());
    Ok(Keyed::plain(Command::SetRange { key, offset, value }))
}

pub(crate) fn increment_decimal(request: &Request) -> Parsed {
    let by = Decimal::parse(&request[2]).map_err(|error| match error {
        DecimalError::NotANumber => "ERR value is not a valid float",
        DecimalError::TooLarge => "ERR increment would produce NaN or Infinity",
    })?;
    let command = Command::IncrementDecimal { key: request[1].clone(), by };
    Ok(Keyed::told(command, Form::Decimal))
}

pub(crate) fn set_many(request: &Request) -> Parsed {
    let name = request.name;
    let (pairs, []) = request[1..].as_chunks::<2>() else { return Err(wrong_arity(name)) };
    let pairs = pairs.iter().map(|[key, value]| (key.clone(), value.clone())).collect();
    let only_if_none_exists = name == "msetnx";
    let command = Command::SetMany { pairs, only_if_none_exists };
    Ok(if only_if_none_exists { Keyed::plain(command) } else { Keyed::split(command) })
}

/// `MSETEX count key value … [NX | XX] [EX seconds | PX ms | EXAT time | PXAT time | KEEPTTL]`
pub(crate) fn msetex(request: &Request) -> Parsed {
    let count = integer(&request[1]).ok().filter(|count| (1..=i32::MAX.into()).contains(count));
    let count = count.ok_or("ERR invalid numkeys value or out of range")? as usize;
    let (pairs, options) = request[2..].split_at_checked(2 * count).ok_or(SYNTAX)?;
    let (mut condition, mut expiry) = (SetCondition::Always, ExpiryOption::default());
    let mut options = options.iter();
    while let Some(option) = options.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"nx" if condition != SetCondition::Exists => condition = SetCondition::Missing,
            b"xx" if condition != SetCondition::Missing => condition = SetCondition::Exists,
            b"keepttl" => expiry.take_word()?,
            _ => expiry.take(Unit::of_option(option).ok_or(SYNTAX)?, options.next())?,
        }
    }
    let pairs =
        pairs.as_chunks().0.iter().map(|[key, value]| (key.clone(), value.clone())).collect();
    let expiry = expiry.expiry(request.name, Expiry::Never, Expiry::Keep)?;
    let command = Command::SetExpiring { pairs, expiry, condition };
    Ok(Keyed { command, form: Form::Flag, is_split: condition == SetCondition::Always })
}
