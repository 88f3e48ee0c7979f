//! `XREAD` and `XREADGROUP`, which may wait for an entry.

use std::time::Duration;

use bytes::Bytes;
use quorate_redis::Command;
use quorate_redis::stream::{Id, Start, Stream};

use super::arguments::{all_if_zero, id, told, zero_if_negative};
use super::replies;
use crate::answer::{Form, Teller};
use crate::operation::{Blocking, Operation};
use crate::parse::words::{Parsed, Request, SYNTAX, integer, timeout_ms};
use crate::resp::value::{ErrorText, Value};

/// What comes before `STREAMS`.
#[derive(Default)]
struct Options<'a> {
    count: u64,
    block: Option<Duration>,
    /// The group and the consumer.
    group: Option<(&'a Bytes, &'a Bytes)>,
    skips_ack: bool,
}

/// A read, which is blocking if it has `BLOCK`.
pub(crate) fn read(request: &Request) -> Parsed<Operation> {
    let name = request.name;
    let (Options { count, block, group, skips_ack }, keys, ids) = split(name, request)?;
    let (count, keys) = (all_if_zero(count), keys.iter().cloned());
    let command = match group {
        Some((group, consumer)) => {
            let starts = ids.iter().map(|id| group_start(id)).collect::<Result<Vec<_>, _>>()?;
            Stream::ReadGroup {
                group: group.clone(),
                consumer: consumer.clone(),
                streams: keys.zip(starts).collect(),
                count,
                needs_ack: !skips_ack,
            }
        }
        None if name == "xreadgroup" => {
            return Err("ERR Missing GROUP option for XREADGROUP".into());
        }
        None => {
            let starts = ids.iter().map(|id| start(id)).collect::<Result<Vec<_>, _>>()?;
            Stream::Read { streams: keys.zip(starts).collect(), count }
        }
    };
    let keyed = told(command, replies::read);
    let Some(timeout) = block else { return Ok(Operation::Keyed(keyed)) };
    let mut blocking = Blocking::new(keyed, Some(timeout).filter(|timeout| !timeout.is_zero()));
    blocking.attempt.form = Form::Own(Teller(replies::attempt));
    Ok(Operation::Blocking(blocking))
}

/// The keys of such a request; none if it is wrong.
pub(crate) fn keys_in<'a>(name: &str, request: &'a [Bytes]) -> &'a [Bytes] {
    split(name, request).map_or(&[], |(_, keys, _)| keys)
}

/// If an attempt has found nothing, replaces each `$` and `+` by the id that it stood for, and returns true. So later attempts
/// find all that was added meanwhile, whichever node leads by then.
pub(in crate::parse) fn pin(command: &mut Command, told: &Value) -> bool {
    let read = Stream::of(command).filter(|it| !matches!(it, Stream::Entries { .. }));
    let (Some(read), Value::Array(ids)) = (read, told) else { return false };
    // An attempt on only one of the keys comes after the ids are pinned.
    if let Stream::Read { streams, count } = read
        && streams.len() == ids.len()
    {
        let pinned = streams.iter().zip(ids).map(|((key, start), id)| {
            let id = if let Value::Bulk(id) = id { Id::parse(id, 0) } else { None };
            (key.clone(), id.map_or(*start, Start::After))
        });
        *command = Stream::Read { streams: pinned.collect(), count: *count }.into();
    }
    true
}

/// The options, the keys and the ids of a request.
fn split<'a>(
    name: &str,
    request: &'a [Bytes],
) -> Result<(Options<'a>, &'a [Bytes], &'a [Bytes]), ErrorText> {
    let is_group = name == "xreadgroup";
    let only_for_groups = |option| {
        format!(
            "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
        )
    };
    let mut options = Options::default();
    let mut words = &request[1..];
    while let [option, rest @ ..] = words {
        words = match (option.to_ascii_lowercase().as_slice(), rest) {
            (b"count", [count, rest @ ..]) => {
                options.count = zero_if_negative(integer(count)?);
                rest
            }
            (b"block", [ms, rest @ ..]) => {
                options.block = Some(timeout_ms(ms)?);
                rest
            }
            (b"group", [_, _, ..]) if !is_group => return Err(only_for_groups("GROUP").into()),
            (b"group", [group, consumer, rest @ ..]) => {
                options.group = Some((group, consumer));
                rest
            }
            (b"noack", _) if !is_group => return Err(only_for_groups("NOACK").into()),
            (b"noack", rest) => {
                options.skips_ack = true;
                rest
            }
            (b"claim", [_, ..]) if is_group => {
                return Err("ERR the option CLAIM is refused: use XAUTOCLAIM".into());
            }
            (b"streams", [_, ..]) if rest.len().is_multiple_of(2) => {
                let (keys, ids) = rest.split_at(rest.len() / 2);
                return Ok((options, keys, ids));
            }
            (b"streams", [_, ..]) => {
                let sign = if is_group { '>' } else { '$' };
                return Err(format!(
                    "ERR Unbalanced '{name}' list of streams: for each stream key an ID or '{sign}' must be specified."
                )
                .into());
            }
            _ => break,
        };
    }
    Err(SYNTAX)
}

fn start(text: &[u8]) -> Result<Start, ErrorText> {
    match text {
        b"$" => Ok(Start::End),
        b"+" => Ok(Start::Last),
        b">" => Err("ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.".into()),
        _ => id(text).map(Start::After),
    }
}

fn group_start(text: &[u8]) -> Result<Option<Id>, ErrorText> {
    match text {
        b">" => Ok(None),
        [sign @ (b'$' | b'+')] => {
            let sign = char::from(*sign);
            Err(format!(
                "ERR The {sign} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer \
                 by specifying a proper ID, or use the > ID to get new messages. The {sign} ID would just return an empty \
                 result set."
            )
            .into())
        }
        _ => id(text).map(Some),
    }
}
