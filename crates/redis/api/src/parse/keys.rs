//! Commands on keys, and those that walk them.

use bytes::Bytes;
use quorate_redis::Command;
use quorate_redis::command::{ExpireCondition, Expiry, Kind};
use quorate_redis::slot::{Position, Slot};

use super::expiry::Unit;
use super::{ErrorText, Form, Keyed, SYNTAX, integer};

pub(super) fn parse(name: &str, request: &[Bytes]) -> Option<Result<Keyed, ErrorText>> {
    let key = || request[1].clone();
    let keys = || request[1..].to_vec();
    Some(match name {
        "del" | "unlink" => Ok(Keyed::split(Command::Delete { keys: keys() })),
        "exists" | "touch" => Ok(Keyed::split(Command::Exists { keys: keys() })),
        "type" => Ok(Keyed::told(Command::Type { key: key() }, Form::Type)),
        "ttl" => Ok(Keyed::told(Command::TimeLeft { key: key() }, Form::Seconds)),
        "pttl" => Ok(Keyed::plain(Command::TimeLeft { key: key() })),
        "expiretime" => Ok(Keyed::told(Command::ExpiryTime { key: key() }, Form::Seconds)),
        "pexpiretime" => Ok(Keyed::plain(Command::ExpiryTime { key: key() })),
        "persist" => {
            let condition = ExpireCondition::default();
            Ok(Keyed::plain(Command::Expire { key: key(), expiry: Expiry::Never, condition }))
        }
        "expire" | "pexpire" | "expireat" | "pexpireat" => expire(name, request),
        "rename" | "renamenx" => {
            let only_if_missing = name == "renamenx";
            Ok(Keyed::plain(Command::Rename {
                from: key(),
                to: request[2].clone(),
                only_if_missing,
            }))
        }
        "copy" => copy(request),
        "object" => return object(request),
        _ => return None,
    })
}

fn expire(name: &str, request: &[Bytes]) -> Result<Keyed, ErrorText> {
    let unit = Unit { is_seconds: !name.starts_with('p'), is_time: name.ends_with("at") };
    let condition = condition(&request[3..])?;
    let expiry = unit.expiry(&request[2], name)?;
    Ok(Keyed::plain(Command::Expire { key: request[1].clone(), expiry, condition }))
}

/// The options of `EXPIRE` and `HEXPIRE`.
pub(super) fn condition(options: &[Bytes]) -> Result<ExpireCondition, ErrorText> {
    let mut condition = ExpireCondition::default();
    for option in options {
        match option.to_ascii_lowercase().as_slice() {
            b"nx" => condition.only_if_none = true,
            b"xx" => condition.only_if_some = true,
            b"gt" => condition.only_later = true,
            b"lt" => condition.only_earlier = true,
            _ => {
                let option = String::from_utf8_lossy(option);
                return Err(format!("ERR Unsupported option {option}").into());
            }
        }
    }
    let ExpireCondition { only_if_none, only_if_some, only_later, only_earlier } = condition;
    if only_if_none && (only_if_some || only_later || only_earlier) {
        let text = "ERR NX and XX, GT or LT options at the same time are not compatible";
        return Err(text.into());
    }
    if only_later && only_earlier {
        return Err("ERR GT and LT options at the same time are not compatible".into());
    }
    Ok(condition)
}

fn copy(request: &[Bytes]) -> Result<Keyed, ErrorText> {
    let mut replace = false;
    let mut options = request[3..].iter();
    while let Some(option) = options.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"replace" => replace = true,
            b"db" => match integer(options.next().ok_or(SYNTAX)?)? {
                0 => {}
                _ => return Err("ERR DB index is out of range".into()),
            },
            _ => return Err(SYNTAX),
        }
    }
    let (from, to) = (request[1].clone(), request[2].clone());
    if from == to {
        return Err("ERR source and destination objects are the same".into());
    }
    Ok(Keyed::plain(Command::Copy { from, to, replace }))
}

/// `OBJECT ENCODING`. The other subcommands need no shard.
fn object(request: &[Bytes]) -> Option<Result<Keyed, ErrorText>> {
    match request {
        [_, subcommand, key] if subcommand.eq_ignore_ascii_case(b"encoding") => {
            Some(Ok(Keyed::told(Command::Describe { key: key.clone() }, Form::Encoding)))
        }
        _ => None,
    }
}

/// The type that a name stands for, if a value can have it.
fn kind_of(name: &[u8]) -> Option<Kind> {
    match name.to_ascii_lowercase().as_slice() {
        b"string" => Some(Kind::String),
        b"hash" => Some(Kind::Hash),
        b"list" => Some(Kind::List),
        b"set" => Some(Kind::Set),
        b"zset" => Some(Kind::SortedSet),
        b"stream" => Some(Kind::Stream),
        _ => None,
    }
}

/// A command on the keys of all shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Walk {
    /// A page of keys, and where to go on.
    Scan {
        from: Position,
        limit: u32,
        pattern: Option<Bytes>,
        /// None within if no value can have the type.
        kind: Option<Option<Kind>>,
    },
    /// All keys that match.
    Keys(Bytes),
    Random,
    Count,
    Clear,
    /// `CLUSTER COUNTKEYSINSLOT`
    CountIn(Slot),
    /// `CLUSTER GETKEYSINSLOT`
    KeysIn(Slot, u32),
}

/// As [`super::parse_keyed`], for commands on the keys of all shards.
pub(crate) fn parse_walk(name: &str, request: &[Bytes]) -> Option<Result<Walk, ErrorText>> {
    Some(match name {
        "scan" => scan(request),
        "keys" => Ok(Walk::Keys(request[1].clone())),
        "randomkey" => Ok(Walk::Random),
        "dbsize" => Ok(Walk::Count),
        "flushall" | "flushdb" => match request {
            [_] => Ok(Walk::Clear),
            [_, how] if how.eq_ignore_ascii_case(b"async") => Ok(Walk::Clear),
            [_, how] if how.eq_ignore_ascii_case(b"sync") => Ok(Walk::Clear),
            _ => Err(SYNTAX),
        },
        _ => return None,
    })
}

fn scan(request: &[Bytes]) -> Result<Walk, ErrorText> {
    let cursor = str::from_utf8(&request[1]).ok().and_then(|text| text.parse::<u64>().ok());
    let from = cursor.and_then(Position::from_number).ok_or("ERR invalid cursor")?;
    let (mut limit, mut pattern, mut kind) = (10, None, None);
    let mut options = request[2..].iter();
    while let Some(option) = options.next() {
        let argument = options.next().ok_or(SYNTAX)?;
        match option.to_ascii_lowercase().as_slice() {
            b"count" => match integer(argument)? {
                ..1 => return Err(SYNTAX),
                count => limit = u32::try_from(count).unwrap_or(u32::MAX),
            },
            b"match" => pattern = Some(argument.clone()).filter(|pattern| pattern != "*"),
            b"type" => kind = Some(kind_of(argument)),
            _ => return Err(SYNTAX),
        }
    }
    Ok(Walk::Scan { from, limit, pattern, kind })
}
