//! Commands on sets.

use bytes::Bytes;
use quorate_redis::collection::{Aggregate, Collection, Combine, How, Named, Part, Then};
use quorate_redis::command::Kind;

use super::hashes::{collection, get, named, page, remove, sample, seed};
use super::words::{Parsed, Request, SYNTAX, integer, positive};
use crate::answer::Form;
use crate::operation::Keyed;
use crate::resp::value::ErrorText;

pub(crate) fn sadd(request: &Request) -> Parsed {
    let members = request[2..].to_vec();
    Ok(collection(Collection::Add { key: request.key(), members }, Form::Plain))
}

pub(crate) fn srem(request: &Request) -> Parsed {
    Ok(remove(Kind::Set, request))
}

pub(crate) fn scard(request: &Request) -> Parsed {
    Ok(named(Kind::Set, request, Named::Length, Form::Plain))
}

pub(crate) fn sismember(request: &Request) -> Parsed {
    Ok(named(Kind::Set, request, get(&request[2..]), Form::FirstFlag))
}

pub(crate) fn smismember(request: &Request) -> Parsed {
    Ok(named(Kind::Set, request, get(&request[2..]), Form::Flags))
}

pub(crate) fn smembers(request: &Request) -> Parsed {
    Ok(named(Kind::Set, request, Named::All { part: Part::Names }, Form::Set))
}

pub(crate) fn sscan(request: &Request) -> Parsed {
    page(Kind::Set, request)
}

pub(crate) fn srandmember(request: &Request) -> Parsed {
    sample(Kind::Set, "", request)
}

pub(crate) fn spop(request: &Request) -> Parsed {
    match &request[2..] {
        [] => Ok(collection(
            Collection::Draw { key: request.key(), count: 1, seed: seed() },
            Form::First,
        )),
        [count] => positive(count).map(|count| {
            collection(Collection::Draw { key: request.key(), count, seed: seed() }, Form::Set)
        }),
        _ => Err(SYNTAX),
    }
}

pub(crate) fn smove(request: &Request) -> Parsed {
    let (to, member) = (request[2].clone(), request[3].clone());
    Ok(collection(Collection::MoveMember { from: request.key(), to, member }, Form::Plain))
}

pub(crate) fn sinter(request: &Request) -> Parsed {
    Ok(combine(How::Intersection, &request[1..], Then::Tell))
}

pub(crate) fn sunion(request: &Request) -> Parsed {
    Ok(combine(How::Union, &request[1..], Then::Tell))
}

pub(crate) fn sdiff(request: &Request) -> Parsed {
    Ok(combine(How::Difference, &request[1..], Then::Tell))
}

pub(crate) fn sinterstore(request: &Request) -> Parsed {
    Ok(combine(How::Intersection, &request[2..], Then::Keep { to: request.key() }))
}

pub(crate) fn sunionstore(request: &Request) -> Parsed {
    Ok(combine(How::Union, &request[2..], Then::Keep { to: request.key() }))
}

pub(crate) fn sdiffstore(request: &Request) -> Parsed {
    Ok(combine(How::Difference, &request[2..], Then::Keep { to: request.key() }))
}

pub(crate) fn sintercard(request: &Request) -> Parsed {
    counted_keys(&request[1..]).and_then(|(keys, options)| {
        Ok(combine(How::Intersection, keys, Then::Count { limit: limit(options)? }))
    })
}

fn combine(how: How, keys: &[Bytes], then: Then) -> Keyed {
    let form = if then == Then::Tell { Form::Set } else { Form::Plain };
    let (weights, aggregate) = (Vec::new(), Aggregate::Sum);
    let combine = Combine { kind: Kind::Set, how, keys: keys.to_vec(), weights, aggregate, then };
    collection(Collection::Combine(combine), form)
}

/// The keys behind their number, and what follows them.
pub(super) fn counted_keys(words: &[Bytes]) -> Result<(&[Bytes], &[Bytes]), ErrorText> {
    let count = integer(&words[0]).ok().filter(|count| *count > 0);
    let count = count.ok_or("ERR numkeys should be greater than 0")?;
    let count = usize::try_from(count).ok().filter(|count| *count < words.len());
    let count = count.ok_or("ERR Number of keys can't be greater than number of args")?;
    Ok(words[1..].split_at(count))
}

/// How far `SINTERCARD` and `ZINTERCARD` count; 0 for all.
pub(super) fn limit(options: &[Bytes]) -> Result<u64, ErrorText> {
    let mut limit = 0;
    let (pairs, rest) = options.as_chunks::<2>();
    for [option, number] in pairs {
        if !option.eq_ignore_ascii_case(b"limit") {
            return Err(SYNTAX);
        }
        let number = integer(number).ok().and_then(|number| u64::try_from(number).ok());
        limit = number.ok_or("ERR LIMIT can't be negative")?;
    }
    if rest.is_empty() { Ok(limit) } else { Err(SYNTAX) }
}
