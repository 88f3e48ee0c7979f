//! Commands on fields of hashes that expire.

use bytes::Bytes;
use quorate_redis::Reply;
use quorate_redis::command::{ExpireCondition, Expiry, Kind, SetCondition, UnixMillis};
use quorate_redis::extended::Extended;
use quorate_redis::field_expiry::FieldExpiry;

use super::expiry::{ExpiryOption, Unit};
use super::words::{Parsed, Request, SYNTAX, integer};
use super::{hashes, keys};
use crate::answer::{self, Form, Teller};
use crate::operation::Keyed;
use crate::resp::value::{ErrorText, Value};

const WRONG_COUNT: ErrorText = ErrorText::Borrowed(
    "ERR numfields should be greater than 0 and match the provided number of fields",
);

pub(crate) fn httl(request: &Request) -> Parsed {
    times(request, true, Form::Own(Teller(seconds)))
}

pub(crate) fn hpttl(request: &Request) -> Parsed {
    times(request, true, Form::Plain)
}

pub(crate) fn hexpiretime(request: &Request) -> Parsed {
    times(request, false, Form::Own(Teller(seconds)))
}

pub(crate) fn hpexpiretime(request: &Request) -> Parsed {
    times(request, false, Form::Plain)
}

pub(crate) fn hpersist(request: &Request) -> Parsed {
    names(request, WRONG_COUNT).map(|names| {
        let (expiry, condition) = (Expiry::Never, ExpireCondition::default());
        told(FieldExpiry::Expire { key: request.key(), names, expiry, condition }, Form::Plain)
    })
}

pub(crate) fn hgetdel(request: &Request) -> Parsed {
    names(request, WRONG_COUNT).map(|names| {
        let expiry = Expiry::At(UnixMillis(0));
        told(FieldExpiry::Get { key: request.key(), names, expiry }, Form::Plain)
    })
}

fn times(request: &Request, is_relative: bool, form: Form) -> Parsed {
    let names = names(request, SYNTAX)?;
    Ok(told(FieldExpiry::Times { key: request.key(), names, is_relative }, form))
}

/// The fields of a command without options. It takes any word in the place of `FIELDS`, as Valkey does.
fn names(request: &Request, error: ErrorText) -> Parsed<Vec<Bytes>> {
    counted(&request[3..], 1, error).map(<[Bytes]>::to_vec)
}

fn told(command: FieldExpiry, form: Form) -> Keyed {
    Keyed::told(Extended::FieldExpiry(command).into(), form)
}

fn seconds(reply: Reply) -> Value {
    let rounded = |time| match time {
        Reply::Integer(ms @ 0..) => Value::Integer(ms / 1000 + i64::from(ms % 1000 >= 500)),
        other => answer::value(other, Form::Plain),
    };
    match reply {
        Reply::List(times) => Value::Array(times.into_iter().map(rounded).collect()),
        other => answer::value(other, Form::Plain),
    }
}

/// The words before `FIELDS`, and those behind it, of which there is at least one.
fn split(words: &[Bytes]) -> Result<(&[Bytes], &[Bytes]), ErrorText> {
    let at = words.iter().position(|word| word.eq_ignore_ascii_case(b"fields"));
    let at = at.filter(|at| at + 1 < words.len()).ok_or(WRONG_COUNT)?;
    Ok((&words[..at], &words[at + 1..]))
}

/// The words behind a number of fields, if there are `each` for each field.
fn counted(words: &[Bytes], each: usize, error: ErrorText) -> Result<&[Bytes], ErrorText> {
    let count = usize::try_from(integer(&words[0])?).ok().filter(|count| *count > 0);
    let is_right = count.and_then(|count| count.checked_mul(each)) == Some(words.len() - 1);
    if is_right { Ok(&words[1..]) } else { Err(error) }
}

pub(crate) fn expire(request: &Request) -> Parsed {
    let name = request.name;
    let (options, fields) = split(&request[3..])?;
    let condition = keys::condition(options)?;
    let names = counted(fields, 1, WRONG_COUNT)?.to_vec();
    let unit = Unit { is_seconds: !name.starts_with("hp"), is_time: name.ends_with("at") };
    let expiry = unit.not_negative(&request[2], name)?;
    Ok(told(FieldExpiry::Expire { key: request[1].clone(), names, expiry, condition }, Form::Plain))
}

pub(crate) fn get(request: &Request) -> Parsed {
    let (options, fields) = split(&request[2..])?;
    let mut expiry = ExpiryOption::default();
    let mut options = options.iter();
    while let Some(option) = options.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"persist" => expiry.take_word()?,
            _ => expiry.take(Unit::of_option(option).ok_or(SYNTAX)?, options.next())?,
        }
    }
    let names = counted(fields, 1, WRONG_COUNT)?;
    Ok(match expiry.of_fields("hgetex", Expiry::Keep, Expiry::Never)? {
        // A read, which needs no entry in the log.
        Expiry::Keep => hashes::named(Kind::Hash, request, hashes::get(names), Form::Plain),
        expiry => {
            let (key, names) = (request[1].clone(), names.to_vec());
            told(FieldExpiry::Get { key, names, expiry }, Form::Plain)
        }
    })
}

pub(crate) fn set(request: &Request) -> Parsed {
    use SetCondition::{Always, Exists, Missing};
    let (options, fields) = split(&request[2..])?;
    let (mut if_key, mut if_fields, mut expiry) = (Always, Always, ExpiryOption::default());
    let mut options = options.iter();
    while let Some(option) = options.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"nx" if if_key != Exists => if_key = Missing,
            b"xx" if if_key != Missing => if_key = Exists,
            b"fnx" if if_fields != Exists => if_fields = Missing,
            b"fxx" if if_fields != Missing => if_fields = Exists,
            b"keepttl" => expiry.take_word()?,
            _ => expiry.take(Unit::of_option(option).ok_or(SYNTAX)?, options.next())?,
        }
    }
    let (fields, _) = counted(fields, 2, WRONG_COUNT)?.as_chunks::<2>();
    let fields = fields.iter().map(|[name, value]| (name.clone(), value.clone())).collect();
    let expiry = expiry.of_fields("hsetex", Expiry::Never, Expiry::Keep)?;
    let key = request[1].clone();
    Ok(told(FieldExpiry::Set { key, fields, expiry, if_key, if_fields }, Form::Plain))
}
