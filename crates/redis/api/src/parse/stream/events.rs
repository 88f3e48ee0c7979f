//! Commands on event logs.

use bytes::Bytes;
use quorate_redis::number::parse_integer;
use quorate_redis::stream::{
    Action, EVENT_METADATA_BYTES_MAX, Event, Stream, StreamRefusal, check_events,
};
use quorate_redis::{Refusal, Reply};

use super::arguments::{not_negative, told};
use crate::answer::{self, Form, Teller, stream_refused};
use crate::operation::{Blocking, Keyed, Operation};
use crate::parse::words::{Parsed, Request, SYNTAX, timeout_ms, wrong_arity};
use crate::resp::value::Value;

pub(crate) fn append(request: &Request) -> Parsed {
    let has_metadata = request[3].eq_ignore_ascii_case(b"withmetadata");
    let (words, width) = if has_metadata { (&request[4..], 4) } else { (&request[3..], 3) };
    if !words[1..].len().is_multiple_of(width) {
        return Err(wrong_arity(request.name));
    }
    let event = |words: &[Bytes]| Event {
        id: words[0].clone(),
        kind: words[1].clone(),
        data: words[2].clone(),
    };
    let (stream, events) = (request.word(2), Vec::from_iter(words[1..].chunks(width).map(event)));
    let metadata =
        Vec::from_iter(words[1..].chunks(width).filter_map(|words| words.get(3).cloned()));
    let expected = expected(&words[0])?;
    // The store checks this too. Here it keeps a request that is too long out of the shard's log.
    check_events(&stream, &events).map_err(stream_refused)?;
    if metadata.iter().any(|it| it.len() > EVENT_METADATA_BYTES_MAX) {
        return Err(stream_refused(StreamRefusal::MetadataTooLong).into());
    }
    let action = match has_metadata {
        true => Action::AppendWithMetadata { stream, expected, events, metadata },
        false => Action::Append { stream, expected, events },
    };
    Ok(told(Stream::Entries { key: request.key(), action }, appended))
}

pub(crate) fn read(request: &Request) -> Parsed<Operation> {
    let (mut is_reversed, mut has_metadata, mut limit, mut block) = (false, false, &[][..], None);
    let mut words = &request[4..];
    while let [option, rest @ ..] = words {
        let (pair, after_pair) = words.split_at(words.len().min(2));
        match (option.to_ascii_lowercase().as_slice(), rest.first()) {
            (b"rev", _) if !is_reversed => (is_reversed, words) = (true, rest),
            (b"withmetadata", _) if !has_metadata => (has_metadata, words) = (true, rest),
            (b"count", Some(_)) if limit.is_empty() => (limit, words) = (pair, after_pair),
            (b"block", Some(ms)) if block.is_none() => {
                (block, words) = (Some(timeout_ms(ms)?), after_pair)
            }
            _ => return Err(SYNTAX),
        }
    }
    let from = match is_reversed && request[3] == "+" {
        true => u64::MAX,
        false => not_negative(&request[3], "ERR the first version must not be negative")?,
    };
    let (stream, count) = (request.word(2), count(limit)?);
    let action = match is_reversed {
        _ if has_metadata || block.is_some() => {
            Action::EventsWithMetadata { stream, from, count, is_reversed }
        }
        true => Action::EventsBack { stream, from, count },
        false => Action::Events { stream, from, count },
    };
    let command = Stream::Entries { key: request.key(), action }.into();
    let Some(timeout) = block else { return Ok(Operation::Keyed(Keyed::plain(command))) };
    if is_reversed || count == 0 {
        return Err("ERR BLOCK waits for later events, so it takes neither REV nor COUNT 0".into());
    }
    let teller =
        if has_metadata { Teller(|it| awaited(it, 6)) } else { Teller(|it| awaited(it, 5)) };
    let attempt = Keyed::told(command, Form::Own(teller));
    Ok(Operation::Blocking(Blocking::new(attempt, Some(timeout).filter(|it| !it.is_zero()))))
}

/// The reply to a read with `BLOCK`, with so many parts of each event.
fn awaited(mut reply: Reply, parts: usize) -> Value {
    match &mut reply {
        Reply::List(events) if events.is_empty() => return Value::NullArray,
        Reply::List(events) => {
            for event in events {
                if let Reply::List(all) = event {
                    all.truncate(parts);
                }
            }
        }
        _ => {}
    }
    answer::value(reply, Form::Plain)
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
    let action = Action::EraseForGood { stream: request.word(2), count: count(&request[3..])? };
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
