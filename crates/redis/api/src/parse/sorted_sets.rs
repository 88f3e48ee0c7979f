//! Commands on sorted sets. [`super::ranges`] has those on parts of them.

use bytes::Bytes;
use quorate_redis::Reply;
use quorate_redis::collection::{
    AddCondition, Aggregate, Collection, Combine, End, How, Named, SortedAction, Then,
};
use quorate_redis::command::Kind;
use quorate_redis::extended::Extended;
use quorate_redis::score::Score;
use quorate_redis::sort::Sort;

use super::hashes::{collection, get, named, page, remove, sample};
use super::lists::pop_any;
use super::sets::{counted_keys, limit};
use super::words::{Parsed, Request, SYNTAX, integer, positive, wrong_arity};
use crate::answer::{self, Form, Teller};
use crate::operation::Keyed;
use crate::resp::value::{ErrorText, Value};

pub(crate) fn zincrby(request: &Request) -> Parsed {
    score(&request[2]).map(|by| {
        let (member, condition) = (request[3].clone(), AddCondition::default());
        sorted(request, SortedAction::Increment { member, by, condition }, Form::Plain)
    })
}

pub(crate) fn zrem(request: &Request) -> Parsed {
    Ok(remove(Kind::SortedSet, request))
}

pub(crate) fn zcard(request: &Request) -> Parsed {
    Ok(named(Kind::SortedSet, request, Named::Length, Form::Plain))
}

pub(crate) fn zscore(request: &Request) -> Parsed {
    Ok(named(Kind::SortedSet, request, get(&request[2..]), Form::First))
}

pub(crate) fn zmscore(request: &Request) -> Parsed {
    Ok(named(Kind::SortedSet, request, get(&request[2..]), Form::Plain))
}

pub(crate) fn zscan(request: &Request) -> Parsed {
    page(Kind::SortedSet, request)
}

pub(crate) fn zrandmember(request: &Request) -> Parsed {
    sample(Kind::SortedSet, "withscores", request)
}

pub(crate) fn zpopmin(request: &Request) -> Parsed {
    pop(request, End::First)
}

pub(crate) fn zpopmax(request: &Request) -> Parsed {
    pop(request, End::Last)
}

pub(crate) fn zmpop(request: &Request) -> Parsed {
    pop_any(Kind::SortedSet, &request[1..])
}

pub(crate) fn zinter(request: &Request) -> Parsed {
    combine(request.name, How::Intersection, &request[1..], Then::Tell)
}

pub(crate) fn zunion(request: &Request) -> Parsed {
    combine(request.name, How::Union, &request[1..], Then::Tell)
}

pub(crate) fn zdiff(request: &Request) -> Parsed {
    combine(request.name, How::Difference, &request[1..], Then::Tell)
}

pub(crate) fn zinterstore(request: &Request) -> Parsed {
    keep(request.name, How::Intersection, request)
}

pub(crate) fn zunionstore(request: &Request) -> Parsed {
    keep(request.name, How::Union, request)
}

pub(crate) fn zdiffstore(request: &Request) -> Parsed {
    keep(request.name, How::Difference, request)
}

pub(crate) fn zintercard(request: &Request) -> Parsed {
    weighed_keys(request.name, &request[1..]).and_then(|(keys, options)| {
        let then = Then::Count { limit: limit(options)? };
        Ok(combined(How::Intersection, keys, Vec::new(), Aggregate::Sum, then, Form::Plain))
    })
}

pub(super) fn sorted(request: &[Bytes], action: SortedAction, form: Form) -> Keyed {
    collection(Collection::Sorted { key: request[1].clone(), action }, form)
}

fn score(text: &[u8]) -> Result<Score, ErrorText> {
    Score::parse(text).ok_or("ERR value is not a valid float".into())
}

pub(crate) fn add(request: &Request) -> Parsed {
    let mut condition = AddCondition::default();
    let (mut counts_changed, mut is_sum) = (false, false);
    let mut rest = &request[2..];
    while let [option, others @ ..] = rest {
        match option.to_ascii_lowercase().as_slice() {
            b"nx" => condition.only_new = true,
            b"xx" => condition.only_existing = true,
            b"gt" => condition.only_higher = true,
            b"lt" => condition.only_lower = true,
            b"ch" => counts_changed = true,
            b"incr" => is_sum = true,
            _ => break,
        }
        rest = others;
    }
    let (pairs, []) = rest.as_chunks::<2>() else { return Err(SYNTAX) };
    let AddCondition { only_new, only_existing, only_higher, only_lower } = condition;
    if pairs.is_empty() {
        return Err(SYNTAX);
    }
    if only_new && only_existing {
        return Err("ERR XX and NX options at the same time are not compatible".into());
    }
    if (only_higher && only_lower) || (only_new && (only_higher || only_lower)) {
        let text = "ERR GT, LT, and/or NX options at the same time are not compatible";
        return Err(text.into());
    }
    if is_sum && pairs.len() > 1 {
        return Err("ERR INCR option supports a single increment-element pair".into());
    }
    let member = |[number, member]: &[Bytes; 2]| Ok((score(number)?, member.clone()));
    let members: Vec<(Score, Bytes)> =
        pairs.iter().map(member).collect::<Result<_, ErrorText>>()?;
    let action = match members.first() {
        Some((by, member)) if is_sum => {
            SortedAction::Increment { member: member.clone(), by: *by, condition }
        }
        _ => SortedAction::Add { members, condition, counts_changed },
    };
    Ok(sorted(request, action, Form::Plain))
}

/// `ZRANK key member [WITHSCORE]` and `ZREVRANK`
pub(crate) fn rank(request: &Request) -> Parsed {
    let name = request.name;
    let (member, reversed) = (request[2].clone(), name == "zrevrank");
    let tell = |reply| match reply {
        Reply::Missing => Value::NullArray,
        reply => answer::value(reply, Form::Plain),
    };
    match &request[3..] {
        [] => Ok(sorted(request, SortedAction::Rank { member, reversed }, Form::Plain)),
        [option] if option.eq_ignore_ascii_case(b"withscore") => {
            let command = Extended::Sort(Sort::Rank { key: request[1].clone(), member, reversed });
            Ok(Keyed::told(command.into(), Form::Own(Teller(tell))))
        }
        [_] => Err(SYNTAX),
        _ => Err(wrong_arity(name)),
    }
}

fn pop(request: &[Bytes], from: End) -> Result<Keyed, ErrorText> {
    let (count, form) = match &request[2..] {
        [] => (1, Form::PoppedPair),
        [count] => (positive(count)?, Form::PoppedPairs),
        _ => return Err(SYNTAX),
    };
    let (kind, keys) = (Kind::SortedSet, vec![request[1].clone()]);
    Ok(collection(Collection::Pop { kind, keys, from, count }, form))
}

/// `ZUNIONSTORE` and the like, which name the key that is written before all others.
fn keep(name: &str, how: How, request: &[Bytes]) -> Result<Keyed, ErrorText> {
    combine(name, how, &request[2..], Then::Keep { to: request[1].clone() })
}

/// The keys behind their number, and what follows them.
fn weighed_keys<'a>(
    name: &str,
    words: &'a [Bytes],
) -> Result<(&'a [Bytes], &'a [Bytes]), ErrorText> {
    if integer(&words[0])? < 1 {
        return Err(format!("ERR at least 1 input key is needed for '{name}' command").into());
    }
    counted_keys(words).map_err(|_| SYNTAX)
}

fn combine(name: &str, how: How, words: &[Bytes], then: Then) -> Result<Keyed, ErrorText> {
    let (keys, mut rest) = weighed_keys(name, words)?;
    let (mut weights, mut aggregate, mut has_scores) = (Vec::new(), Aggregate::Sum, false);
    while let [option, others @ ..] = rest {
        rest = match option.to_ascii_lowercase().as_slice() {
            b"weights" if how != How::Difference && others.len() >= keys.len() => {
                let (numbers, others) = others.split_at(keys.len());
                let weight = |text: &Bytes| {
                    Score::parse(text).ok_or(ErrorText::from("ERR weight value is not a float"))
                };
                weights = numbers.iter().map(weight).collect::<Result<_, _>>()?;
                others
            }
            b"aggregate" if how != How::Difference => {
                let [which, others @ ..] = others else { return Err(SYNTAX) };
                aggregate = match which.to_ascii_lowercase().as_slice() {
                    b"sum" => Aggregate::Sum,
                    b"min" => Aggregate::Lowest,
                    b"max" => Aggregate::Highest,
                    b"count" => Aggregate::Count,
                    _ => return Err(SYNTAX),
                };
                others
            }
            b"withscores" if then == Then::Tell => {
                has_scores = true;
                others
            }
            _ => return Err(SYNTAX),
        };
    }
    let form = match then {
        Then::Tell if has_scores => Form::Pairs,
        Then::Tell => Form::Names,
        _ => Form::Plain,
    };
    Ok(combined(how, keys, weights, aggregate, then, form))
}

fn combined(
    how: How,
    keys: &[Bytes],
    weights: Vec<Score>,
    aggregate: Aggregate,
    then: Then,
    form: Form,
) -> Keyed {
    let (kind, keys) = (Kind::SortedSet, keys.to_vec());
    collection(Collection::Combine(Combine { kind, how, keys, weights, aggregate, then }), form)
}
