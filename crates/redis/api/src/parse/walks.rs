//! Commands on all keys.

use quorate_redis::command::Kind;
use quorate_redis::slot::Position;

use super::words::{Parsed, Request, SYNTAX, are_flush_options, integer};
use crate::eventual::CURSORS_FROM;
use crate::operation::Walk;

pub(crate) fn keys(request: &Request) -> Parsed<Walk> {
    Ok(Walk::Keys(request.word(1)))
}

pub(crate) fn randomkey(_: &Request) -> Parsed<Walk> {
    Ok(Walk::Random)
}

pub(crate) fn dbsize(_: &Request) -> Parsed<Walk> {
    Ok(Walk::Count)
}

pub(crate) fn flush(request: &Request) -> Parsed<Walk> {
    let walk = if request.name == "flushall" { Walk::ClearAll } else { Walk::Clear };
    if are_flush_options(&request[1..]) { Ok(walk) } else { Err(SYNTAX) }
}

pub(crate) fn scan(request: &Request) -> Parsed<Walk> {
    let cursor = str::from_utf8(&request[1]).ok().and_then(|text| text.parse::<u64>().ok());
    let is_valid = |it: &u64| {
        Position::from_number(*it).is_some() || (CURSORS_FROM..2 * CURSORS_FROM).contains(it)
    };
    let cursor = cursor.filter(is_valid).ok_or("ERR invalid cursor")?;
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
    Ok(match Position::from_number(cursor) {
        Some(from) => Walk::Scan { from, limit, pattern, kind },
        None => Walk::ScanEventual { cursor, limit, pattern, kind },
    })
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
        b"tasks" => Some(Kind::Tasks),
        _ => None,
    }
}
