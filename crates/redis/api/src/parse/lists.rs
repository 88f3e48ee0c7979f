//! Commands on lists.

use bytes::Bytes;
use quorate_redis::collection::{Collection, End, ListAction};
use quorate_redis::command::Kind;

use super::hashes::collection;
use super::sets::counted_keys;
use super::words::{Parsed, Request, SYNTAX, integer, positive, wrong_arity};
use crate::answer::Form;
use crate::operation::Keyed;
use crate::resp::value::ErrorText;

/// `LPUSH`, `RPUSH`, `LPUSHX`, `RPUSHX`
pub(crate) fn push(request: &Request) -> Parsed {
    let to = if request.name.starts_with('l') { End::First } else { End::Last };
    let (values, only_if_exists) = (request[2..].to_vec(), request.name.ends_with('x'));
    Ok(list(request, ListAction::Push { values, to, only_if_exists }))
}

pub(crate) fn lpop(request: &Request) -> Parsed {
    pop(request, End::First)
}

pub(crate) fn rpop(request: &Request) -> Parsed {
    pop(request, End::Last)
}

pub(crate) fn llen(request: &Request) -> Parsed {
    Ok(list(request, ListAction::Length))
}

pub(crate) fn lindex(request: &Request) -> Parsed {
    integer(&request[2]).map(|index| list(request, ListAction::Get { index }))
}

pub(crate) fn lrange(request: &Request) -> Parsed {
    let (start, end) = (integer(&request[2])?, integer(&request[3])?);
    Ok(list(request, ListAction::Range { start, end }))
}

pub(crate) fn ltrim(request: &Request) -> Parsed {
    let (start, end) = (integer(&request[2])?, integer(&request[3])?);
    Ok(list(request, ListAction::Trim { start, end }))
}

pub(crate) fn lset(request: &Request) -> Parsed {
    integer(&request[2])
        .map(|index| list(request, ListAction::Set { index, value: request.word(3) }))
}

pub(crate) fn lrem(request: &Request) -> Parsed {
    integer(&request[2])
        .map(|count| list(request, ListAction::Remove { count, value: request.word(3) }))
}

pub(crate) fn linsert(request: &Request) -> Parsed {
    match request[2].to_ascii_lowercase().as_slice() {
        place @ (b"before" | b"after") => {
            let (pivot, value, is_behind) = (request.word(3), request.word(4), place == b"after");
            Ok(list(request, ListAction::Insert { pivot, value, is_behind }))
        }
        _ => Err(SYNTAX),
    }
}

pub(crate) fn lmove(request: &Request) -> Parsed {
    end(&request[3]).and_then(|taken| {
        let (from, to, put) = (request.word(1), request.word(2), end(&request[4])?);
        Ok(collection(Collection::MoveItem { from, to, taken, put }, Form::Plain))
    })
}

pub(crate) fn rpoplpush(request: &Request) -> Parsed {
    let (from, to) = (request.word(1), request.word(2));
    let moved = Collection::MoveItem { from, to, taken: End::Last, put: End::First };
    Ok(collection(moved, Form::Plain))
}

pub(crate) fn lmpop(request: &Request) -> Parsed {
    pop_any(Kind::List, &request[1..])
}

fn list(request: &Request, action: ListAction) -> Keyed {
    collection(Collection::List { key: request.key(), action }, Form::Plain)
}

pub(super) fn end(word: &[u8]) -> Result<End, ErrorText> {
    match word.to_ascii_lowercase().as_slice() {
        b"left" => Ok(End::First),
        b"right" => Ok(End::Last),
        _ => Err(SYNTAX),
    }
}

fn pop(request: &[Bytes], from: End) -> Result<Keyed, ErrorText> {
    let (count, form) = match &request[2..] {
        [] => (1, Form::Popped),
        [count] => (positive(count)?, Form::PoppedMany),
        _ => return Err(wrong_arity(if from == End::First { "lpop" } else { "rpop" })),
    };
    let (kind, keys) = (Kind::List, vec![request[1].clone()]);
    Ok(collection(Collection::Pop { kind, keys, from, count }, form))
}

/// `LMPOP` and `ZMPOP`: keys behind their number, an end, and perhaps how many.
pub(super) fn pop_any(kind: Kind, words: &[Bytes]) -> Result<Keyed, ErrorText> {
    let (keys, rest) =
        counted_keys(words).map_err(|error| match error.starts_with("ERR Number") {
            true => SYNTAX,
            false => error,
        })?;
    let [place, options @ ..] = rest else { return Err(SYNTAX) };
    let from = match (kind, place.to_ascii_lowercase().as_slice()) {
        (Kind::SortedSet, b"min") => End::First,
        (Kind::SortedSet, b"max") => End::Last,
        (Kind::SortedSet, _) => return Err(SYNTAX),
        _ => end(place)?,
    };
    let count = match options {
        [] => 1,
        [option, count] if option.eq_ignore_ascii_case(b"count") => {
            let count = integer(count).ok().and_then(|count| u64::try_from(count).ok());
            count.filter(|count| *count > 0).ok_or("ERR count should be greater than 0")?
        }
        _ => return Err(SYNTAX),
    };
    let form = if kind == Kind::List { Form::PoppedFrom } else { Form::PoppedPairsFrom };
    Ok(collection(Collection::Pop { kind, keys: keys.to_vec(), from, count }, form))
}

pub(crate) fn find(request: &Request) -> Parsed {
    let (mut rank, mut count, mut limit) = (1, None, 0);
    let (options, rest) = request[3..].as_chunks::<2>();
    let not_negative = |number: &Bytes, text: &'static str| {
        let number = integer(number).ok().and_then(|number| u64::try_from(number).ok());
        number.ok_or(ErrorText::from(text))
    };
    for [option, number] in options {
        match option.to_ascii_lowercase().as_slice() {
            b"rank" => {
                rank = integer(number)?;
                if rank == 0 {
                    let text = "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second \
                                ... or use negative to start from the end of the list";
                    return Err(text.into());
                }
                if rank == i64::MIN {
                    return Err("ERR value is out of range, value must between \
                                -9223372036854775807 and 9223372036854775807"
                        .into());
                }
            }
            b"count" => count = Some(not_negative(number, "ERR COUNT can't be negative")?),
            b"maxlen" => limit = not_negative(number, "ERR MAXLEN can't be negative")?,
            _ => return Err(SYNTAX),
        }
    }
    if !rest.is_empty() {
        return Err(SYNTAX);
    }
    let form = if count.is_some() { Form::Plain } else { Form::First };
    let (key, value) = (request[1].clone(), request[2].clone());
    let action = ListAction::Find { value, rank, count: count.unwrap_or(1), limit };
    Ok(collection(Collection::List { key, action }, form))
}
