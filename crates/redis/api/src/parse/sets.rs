//! Commands on sets.

use bytes::Bytes;
use quorate_redis::collection::{Aggregate, Collection, Combine, How, Named, Part, Then};
use quorate_redis::command::Kind;

use super::hashes::{collection, get, named, page, remove, sample, seed};
use super::{ErrorText, Form, Keyed, SYNTAX, integer, positive};

pub(super) fn parse(name: &str, request: &[Bytes]) -> Option<Result<Keyed, ErrorText>> {
    let (kind, key) = (Kind::Set, || request[1].clone());
    Some(match name {
        "sadd" => {
            let members = request[2..].to_vec();
            Ok(collection(Collection::Add { key: key(), members }, Form::Plain))
        }
        "srem" => Ok(remove(kind, request)),
        "scard" => Ok(named(kind, request, Named::Length, Form::Plain)),
        "sismember" => Ok(named(kind, request, get(&request[2..]), Form::FirstFlag)),
        "smismember" => Ok(named(kind, request, get(&request[2..]), Form::Flags)),
        "smembers" => Ok(named(kind, request, Named::All { part: Part::Names }, Form::Set)),
        "sscan" => page(kind, request),
        "srandmember" => sample(kind, "", request),
        "spop" => match &request[2..] {
            [] => {
                Ok(collection(Collection::Draw { key: key(), count: 1, seed: seed() }, Form::First))
            }
            [count] => positive(count).map(|count| {
                collection(Collection::Draw { key: key(), count, seed: seed() }, Form::Set)
            }),
            _ => Err(SYNTAX),
        },
        "smove" => {
            let (to, member) = (request[2].clone(), request[3].clone());
            Ok(collection(Collection::MoveMember { from: key(), to, member }, Form::Plain))
        }
        "sinter" => Ok(combine(How::Intersection, &request[1..], Then::Tell)),
        "sunion" => Ok(combine(How::Union, &request[1..], Then::Tell)),
        "sdiff" => Ok(combine(How::Difference, &request[1..], Then::Tell)),
        "sinterstore" => Ok(combine(How::Intersection, &request[2..], Then::Keep { to: key() })),
        "sunionstore" => Ok(combine(How::Union, &request[2..], Then::Keep { to: key() })),
        "sdiffstore" => Ok(combine(How::Difference, &request[2..], Then::Keep { to: key() })),
        "sintercard" => counted_keys(&request[1..]).and_then(|(keys, options)| {
            Ok(combine(How::Intersection, keys, Then::Count { limit: limit(options)? }))
        }),
        _ => return None,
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
