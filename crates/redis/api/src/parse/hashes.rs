//! Commands on hashes, and what they have in common with those on sets and sorted sets.

use bytes::Bytes;
use quorate_redis::Command;
use quorate_redis::collection::{Collection, HashAction, Named, Part};
use quorate_redis::command::Kind;
use quorate_redis::number::{Decimal, DecimalError};

use super::words::{Parsed, Request, SYNTAX, integer, wrong_arity};
use crate::answer::Form;
use crate::operation::Keyed;
use crate::resp::value::ErrorText;

pub(crate) fn hget(request: &Request) -> Parsed {
    read_fields(request, Form::First)
}

pub(crate) fn hexists(request: &Request) -> Parsed {
    read_fields(request, Form::FirstFlag)
}

pub(crate) fn hstrlen(request: &Request) -> Parsed {
    read_fields(request, Form::FirstLength)
}

pub(crate) fn hmget(request: &Request) -> Parsed {
    read_fields(request, Form::Plain)
}

pub(crate) fn hlen(request: &Request) -> Parsed {
    Ok(named(Kind::Hash, request, Named::Length, Form::Plain))
}

pub(crate) fn hgetall(request: &Request) -> Parsed {
    Ok(named(Kind::Hash, request, Named::All { part: Part::Both }, Form::Map))
}

pub(crate) fn hkeys(request: &Request) -> Parsed {
    Ok(named(Kind::Hash, request, Named::All { part: Part::Names }, Form::Plain))
}

pub(crate) fn hvals(request: &Request) -> Parsed {
    Ok(named(Kind::Hash, request, Named::All { part: Part::Values }, Form::Plain))
}

pub(crate) fn hdel(request: &Request) -> Parsed {
    Ok(remove(Kind::Hash, request))
}

pub(crate) fn hscan(request: &Request) -> Parsed {
    page(Kind::Hash, request)
}

pub(crate) fn hrandfield(request: &Request) -> Parsed {
    sample(Kind::Hash, "withvalues", request)
}

/// `HSET`, `HMSET`
pub(crate) fn hset(request: &Request) -> Parsed {
    let (fields, []) = request[2..].as_chunks::<2>() else {
        return Err(wrong_arity(request.name));
    };
    let fields = fields.iter().map(|[field, value]| (field.clone(), value.clone()));
    let fields = fields.collect();
    let action = HashAction::Set { fields, only_if_missing: false };
    Ok(hash(request, action, if request.name == "hmset" { Form::Ok } else { Form::Plain }))
}

pub(crate) fn hsetnx(request: &Request) -> Parsed {
    let fields = vec![(request.word(2), request.word(3))];
    Ok(hash(request, HashAction::Set { fields, only_if_missing: true }, Form::Plain))
}

pub(crate) fn hincrby(request: &Request) -> Parsed {
    integer(&request[3])
        .map(|by| hash(request, HashAction::Increment { field: request.word(2), by }, Form::Field))
}

pub(crate) fn hincrbyfloat(request: &Request) -> Parsed {
    let by = Decimal::parse(&request[3]).map_err(|error| match error {
        DecimalError::NotANumber => "ERR value is not a valid float",
        DecimalError::TooLarge => "ERR value is NaN or Infinity",
    });
    by.map_err(ErrorText::from).map(|by| {
        hash(request, HashAction::IncrementDecimal { field: request.word(2), by }, Form::Field)
    })
}

fn read_fields(request: &Request, form: Form) -> Parsed {
    Ok(named(Kind::Hash, request, get(&request[2..]), form))
}

fn hash(request: &[Bytes], action: HashAction, form: Form) -> Keyed {
    collection(Collection::Hash { key: request[1].clone(), action }, form)
}

pub(super) fn collection(command: Collection, form: Form) -> Keyed {
    Keyed::told(Command::Collection(command), form)
}

/// A command on the elements of the value under the first word.
pub(super) fn named(kind: Kind, request: &[Bytes], action: Named, form: Form) -> Keyed {
    collection(Collection::Named { kind, key: request[1].clone(), action }, form)
}

pub(super) fn get(names: &[Bytes]) -> Named {
    Named::Get { names: names.to_vec() }
}

pub(super) fn remove(kind: Kind, request: &[Bytes]) -> Keyed {
    named(kind, request, Named::Remove { names: request[2..].to_vec() }, Form::Plain)
}

/// `HSCAN`, `SSCAN` and `ZSCAN`
pub(super) fn page(kind: Kind, request: &[Bytes]) -> Result<Keyed, ErrorText> {
    let from = str::from_utf8(&request[2]).ok().and_then(|text| text.parse().ok());
    let from = from.ok_or("ERR invalid cursor")?;
    let (mut limit, mut pattern, mut form) = (10, None, Form::Page);
    let mut options = request[3..].iter();
    while let Some(option) = options.next() {
        let mut argument = || options.next().ok_or(SYNTAX);
        match option.to_ascii_lowercase().as_slice() {
            b"novalues" if kind != Kind::Hash => {
                return Err("ERR NOVALUES option can only be used in HSCAN".into());
            }
            b"noscores" if kind != Kind::SortedSet => {
                return Err("ERR NOSCORES option can only be used in ZSCAN".into());
            }
            b"novalues" | b"noscores" => form = Form::PageOfNames,
            b"count" => match integer(argument()?)? {
                ..1 => return Err(SYNTAX),
                count => limit = u32::try_from(count).unwrap_or(u32::MAX),
            },
            b"match" => pattern = Some(argument()?.clone()).filter(|pattern| pattern != "*"),
            _ => return Err(SYNTAX),
        }
    }
    Ok(named(kind, request, Named::Page { from, limit, pattern }, form))
}

/// `HRANDFIELD`, `SRANDMEMBER` and `ZRANDMEMBER`. `both` is the option that asks for values or scores too.
pub(super) fn sample(kind: Kind, both: &str, request: &[Bytes]) -> Result<Keyed, ErrorText> {
    let seed = seed();
    let Some(count) = request.get(2) else {
        let action = Named::Sample { count: 1, seed, part: Part::Names };
        return Ok(named(kind, request, action, Form::First));
    };
    let count = integer(count)?;
    if count == i64::MIN {
        return Err("ERR value is out of range".into());
    }
    let part = match &request[3..] {
        [] => Part::Names,
        [option] if !both.is_empty() && option.eq_ignore_ascii_case(both.as_bytes()) => Part::Both,
        _ => return Err(SYNTAX),
    };
    if part == Part::Both && count.unsigned_abs() > i64::MAX as u64 / 2 {
        return Err("ERR value is out of range".into());
    }
    let form = if part == Part::Both { Form::Pairs } else { Form::Plain };
    Ok(named(kind, request, Named::Sample { count, seed, part }, form))
}

/// Decides what is left to chance, on all replicas.
pub(super) fn seed() -> u64 {
    getrandom::u64().unwrap_or_default()
}
