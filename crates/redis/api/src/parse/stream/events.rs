//! Commands on event logs.

use bytes::Bytes;
use quorate_redis::number::parse_integer;
use quorate_redis::stream::{Action, Event, Stream, check_events};
use quorate_redis::{Refusal, Reply};

use super::arguments::{not_negative, told};
use crate::answer::{self, Form, stream_refused};
use crate::operation::Keyed;
use crate::parse::words::{Parsed, Request, SYNTAX, wrong_arity};
use crate::resp::value::Value;

pub(crate) fn append(request: &Request) -> Parsed {
    let (triples, []) = request[4..].as_chunks() else { return Err(wrong_arity(request.name)) };
    let event = |triple: &[Bytes; 3]| {
        let [id, kind, data] = triple.clone();
        Event { id, kind, data }
    };
    let (stream, events) = (request.word(2), triples.iter().map(event).collect::<Vec<_>>());
    let expected = expected(&request[3])?;
    // The store checks this too. Here it keeps a request that is too long out of the shard's log.
    check_events(&stream, &events).map_err(stream_refused)?;
    let action = Action::Append { stream, expected, events };
    Ok(told(Stream::Entries { key: request.key(), action }, appended))
}

pub(crate) fn read(request: &Request) -> Parsed {
    let (is_reversed, options) = match &request[4..] {
        [option, others @ ..] | [others @ .., option] if option.eq_ignore_ascii_case(b"rev") => {
            (true, others)
        }
        options => (false, options),
    };
    let from = match is_reversed && request[3] == "+" {
        true => u64::MAX,
        false => not_negative(&request[3], "ERR the first version must not be negative")?,
    };
    let (stream, count) = (request.word(2), count(options)?);
    let action = match is_reversed {
        true => Action::EventsBack { stream, from, count },
        false => Action::Events { stream, from, count },
    };
    Ok(Keyed::plain(Stream::Entries { key: request.key(), action }.into()))
}

pub(crate) fn version(request: &Request) -> Parsed {
    let action = Action::Version { stream: request.word(2) };
    Ok(Keyed::plain(Stream::Entries { key: request.key(), action }.into()))
}

pub(crate) fn streams(request: &Request) -> Parsed {
    let (after, options) = match &request[2..] {
        [option, name, others @ ..] | [others @ .., option, name]
            if option.eq_ignore_ascii_case(b"after") =>
        {
            (name.clone(), others)
        }
        options => (Bytes::new(), options),
    };
    let action = Action::Streams { after, count: count(options)? };
    Ok(Keyed::plain(Stream::Entries { key: request.key(), action }.into()))
}

pub(crate) fn delete(request: &Request) -> Parsed {
    let action = Action::Erase { stream: request.word(2), count: count(&request[3..])? };
    Ok(told(Stream::Entries { key: request.key(), action }, deleted))
}

fn count(options: &[Bytes]) -> Parsed<u64> {
    match options {
        [] => Ok(u64::MAX),
        [option, count] if option.eq_ignore_ascii_case(b"count") => {
            not_negative(count, "ERR COUNT must not be negative")
        }
        _ => Err(SYNTAX),
    }
}

fn deleted(reply: Reply) -> Value {
    let reply = match reply {
        // That is how a store below level 21 says it.
        Reply::Refused(Refusal::TooManyElements) => Reply::Refused(Refusal::TooLongToErase),
        reply => reply,
    };
    answer::value(reply, Form::Plain)
}

fn expected(word: &[u8]) -> Parsed<Option<u64>> {
    match word {
        _ if word.eq_ignore_ascii_case(b"any") => Ok(None),
        _ if word.eq_ignore_ascii_case(b"none") => Ok(Some(0)),
        _ => parse_integer(word)
            .and_then(|version| u64::try_from(version).ok())
            .map(Some)
            .ok_or("ERR the expected version must be a number from 0 on, NONE or ANY".into()),
    }
}

fn appended(reply: Reply) -> Value {
    if let Reply::List(parts) = &reply
        && let [Reply::Refused(_), Reply::Integer(version)] = parts[..]
    {
        return Value::error(format!("WRONGVERSION the stream is at version {version}"));
    }
    answer::value(reply, Form::Plain)
}
