//! Commands on strings.

use bytes::Bytes;
use quorate_redis::Command;
use quorate_redis::command::{Expiry, Set, SetCondition};
use quorate_redis::number::{Decimal, DecimalError};

use super::expiry::{ExpiryOption, Unit};
use super::{ErrorText, Form, Keyed, SYNTAX, integer, wrong_arity};

const SECONDS: Unit = Unit { is_seconds: true, is_time: false };
const MILLISECONDS: Unit = Unit { is_seconds: false, is_time: false };

pub(super) fn parse(name: &str, request: &[Bytes]) -> Option<Result<Keyed, ErrorText>> {
    let key = || request[1].clone();
    let word = |at: usize| request[at].clone();
    let add = |by: i64| Ok(Keyed::plain(Command::Increment { key: key(), by }));
    Some(match name {
        "get" => Ok(Keyed::plain(Command::Get { key: key() })),
        "set" => set(request),
        "setnx" => {
            let condition = SetCondition::Missing;
            let set = Set { condition, ..plain_set(key(), word(2)) };
            Ok(Keyed::told(Command::Set(set), Form::Flag))
        }
        "getset" => {
            let set = Set { gives_old: true, ..plain_set(key(), word(2)) };
            Ok(Keyed::plain(Command::Set(set)))
        }
        "setex" | "psetex" => {
            let unit = if name == "setex" { SECONDS } else { MILLISECONDS };
            unit.future(&request[2], name).map(|expiry| {
                Keyed::plain(Command::Set(Set { expiry, ..plain_set(key(), word(3)) }))
            })
        }
        "getdel" => Ok(Keyed::plain(Command::GetAndDelete { key: key() })),
        "getex" => get_and_expire(request),
        "getrange" | "substr" => integer(&request[2]).and_then(|start| {
            let end = integer(&request[3])?;
            Ok(Keyed::plain(Command::GetRange { key: key(), start, end }))
        }),
        "setrange" => set_range(request),
        "strlen" => Ok(Keyed::plain(Command::Length { key: key() })),
        "append" => Ok(Keyed::plain(Command::Append { key: key(), value: word(2) })),
        "incr" => add(1),
        "decr" => add(-1),
        "incrby" => integer(&request[2]).and_then(add),
        "decrby" => integer(&request[2])
            .and_then(|by| add(by.checked_neg().ok_or("ERR decrement would overflow")?)),
        "incrbyfloat" => increment_decimal(request),
        "mget" => Ok(Keyed::split(Command::GetMany { keys: request[1..].to_vec() })),
        "mset" | "msetnx" => set_many(name, request),
        _ => return None,
    })
}

fn plain_set(key: Bytes, value: Bytes) -> Set {
    let (expiry, condition) = (Expiry::Never, SetCondition::Always);
    Set { key, value, expiry, condition, gives_old: false }
}

fn set(request: &[Bytes]) -> Result<Keyed, ErrorText> {
    let mut set = plain_set(request[1].clone(), request[2].clone());
    let mut expiry = ExpiryOption::default();
    let mut expected = None;
    let mut options = request[3..].iter();
    while let Some(option) = options.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"nx" | b"xx" | b"ifeq" if expected.is_some() => return Err(SYNTAX),
            b"ifeq" if set.condition == SetCondition::Always => {
                expected = Some(options.next().ok_or(SYNTAX)?.clone());
            }
            b"nx" if set.condition != SetCondition::Exists => set.condition = SetCondition::Missing,
            b"xx" if set.condition != SetCondition::Missing => set.condition = SetCondition::Exists,
            b"get" => set.gives_old = true,
            b"keepttl" => expiry.take_word()?,
            _ => expiry.take(Unit::of_option(option).ok_or(SYNTAX)?, options.next())?,
        }
    }
    set.expiry = expiry.expiry("set", Expiry::Never, Expiry::Keep)?;
    Ok(match expected {
        Some(expected) => super::lock::set_if_equal(set, expected),
        None => Keyed::plain(Command::Set(set)),
    })
}

fn get_and_expire(request: &[Bytes]) -> Result<Keyed, ErrorText> {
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

fn set_range(request: &[Bytes]) -> Result<Keyed, ErrorText> {
    let offset = integer(&request[2])?;
    let offset = u64::try_from(offset).map_err(|_| "ERR offset is out of range")?;
    let (key, value) = (request[1].clone(), request[3].clone());
    Ok(Keyed::plain(Command::SetRange { key, offset, value }))
}

fn increment_decimal(request: &[Bytes]) -> Result<Keyed, ErrorText> {
    let by = Decimal::parse(&request[2]).map_err(|error| match error {
        DecimalError::NotANumber => "ERR value is not a valid float",
        DecimalError::TooLarge => "ERR increment would produce NaN or Infinity",
    })?;
    let command = Command::IncrementDecimal { key: request[1].clone(), by };
    Ok(Keyed::told(command, Form::Decimal))
}

fn set_many(name: &str, request: &[Bytes]) -> Result<Keyed, ErrorText> {
    let (pairs, []) = request[1..].as_chunks::<2>() else { return Err(wrong_arity(name)) };
    let pairs = pairs.iter().map(|[key, value]| (key.clone(), value.clone())).collect();
    let only_if_none_exists = name == "msetnx";
    let command = Command::SetMany { pairs, only_if_none_exists };
    Ok(if only_if_none_exists { Keyed::plain(command) } else { Keyed::split(command) })
}
